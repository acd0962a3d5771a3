"""The history that `backup` and `record` store, with real restores.

In the diagrams, the numbers are revisions, B is a backup, and = are recorded changes.
"""

import json
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.recording import record
from support.stores.age import KEYS
from support.stores.backups import save
from support.waiting import wait_for_next_second


class Story:
    def __init__(self, cluster, directory):
        self.cluster, self.directory = cluster, directory
        self.member, self.path = cluster.members[0], directory / "backups"
        self.repository = dcos_etcd.Repository(self.path)

    def write(self, value, count=1):
        gateway = connect(self.cluster)
        return [gateway.put(b"key", value.encode()) for _ in range(count)][-1]

    def back_up(self, **options):
        wait_for_next_second()
        return save(self.repository, **self.cluster.access, **options)

    def save(self):
        self.cluster.etcdctl("snapshot", "save", str(self.directory / "saved.db"))

    def restore_with_etcdutl(self):
        """The cluster keeps all its ids."""
        self.cluster.stop()
        shutil.rmtree(self.member.data_dir)
        self._restore()
        self.cluster.start()

    def back_up_copy(self, *flags):
        """The copy has the name and the URLs of the member, but listens at other ports."""
        flag = f"--advertise-client-urls={self.member.client_url}"
        copy = Cluster(1, binaries=self.cluster.binaries, extra_args=[*QUICK_START, flag])
        self._restore(f"--data-dir={copy.members[0].data_dir}", *flags)
        with copy:
            for _ in range(40):
                connect(copy).put(b"key", b"copy")
            wait_for_next_second()
            save(self.repository, **copy.access)

    def _restore(self, *flags):
        words = ["snapshot", "restore", self.directory / "saved.db", *self.member.restore_flags, *flags]
        subprocess.run([self.cluster.binaries.etcdutl, *words], check=True, capture_output=True)

    def start_empty(self):
        self.cluster.stop()
        shutil.rmtree(self.member.data_dir)
        self.cluster.start()

    def read(self, **moment):
        done = call_main("get", self.path, "key", "--print-value-only", *(f"--{k}={v}" for k, v in moment.items()))
        assert done.returncode == 0, done.stderr
        return done.stdout.strip(), done.stderr

    def list(self):
        return self.repository.list().histories


@pytest.fixture
def story(scratch):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield Story(cluster, scratch)


@pytest.fixture
def forked(story):
    """old: 2 .. 21 B -- 22 B
    new:          `-- 22 -- 23 B
    """
    story.write("shared", 20)
    story.back_up()
    story.save()
    story.write("old")
    story.back_up()
    story.restore_with_etcdutl()
    story.write("new", 2)
    story.back_up()
    return story


@pytest.mark.slow
def test_backups_without_a_restore_have_one_history(story):
    """2 B -- 3 B -- compaction -- 5 B, with a restart"""
    for _ in range(2):
        story.write("one")
        story.back_up()
    connect(story.cluster).compact(story.write("one", 2))
    story.cluster.stop()
    story.cluster.start()
    story.back_up()

    [history] = story.list()
    assert (history.first_revision, history.last_revision, history.parent) == (2, 5, None)
    assert "TIMELINE" not in call_main("list", story.path).stdout


@pytest.mark.slow
def test_a_restore_that_overtakes_the_old_revision_begins_a_history(forked):
    old, new = forked.list()

    value, warning = forked.read(revision=22)

    assert (old.cluster_id, old.last_revision, new.last_revision) == (new.cluster_id, 22, 23)
    assert (new.parent, new.parent_revision) == (old.name, 21)
    assert (value, f"pass --revision 22 --at {old.name}" in warning) == ("new", True)
    assert forked.read(revision=22, at=old.name) == forked.read(at=old.name) == ("old", "")
    assert forked.read(revision=22, at=new.name) == ("new", "")
    assert forked.read(revision=21) == ("shared", "")
    assert re.search(rf"{new.name} .* 23 to 23 +{old.name} after revision 21", call_main("list", forked.path).stdout)


@pytest.mark.slow
def test_the_name_of_a_history_works_in_each_command(forked, scratch):
    old, new = (one.name for one in forked.list())

    restored = dcos_etcd.restore(forked.path, data_dir=scratch / "member", at=old, revision=22)
    difference = call_main("diff", forked.path, forked.path, f"--at-a={old}", f"--at-b={new}")
    drill = forked.repository.drill(at=old)

    assert (restored.revision, drill.ok, drill.revision) == (22, True, 22)
    assert not [warning for warning in restored.warnings if "histor" in warning]
    assert (difference.returncode, "key" in difference.stdout) == (1, True)
    for path, problem in ((forked.path, "has no backup of history-00000000"), (scratch / "saved.db", "a single file")):
        assert problem in call_main("get", path, "key", "--at=history-00000000").stderr


@pytest.mark.slow
def test_a_second_restore_of_the_same_file_is_seen_by_its_changes(story):
    """one: 2 -- 3 B
    two: `-- 3 .. 12 B     The raft index and the revision have both grown.
    """
    story.write("shared")
    story.save()
    for value, count in (("one", 1), ("two", 10)):
        story.restore_with_etcdutl()
        story.write(value, count)
        story.back_up()

    assert len(story.list()) == 2
    assert story.read(revision=3)[0] == "two"


@pytest.mark.slow
def test_a_restore_is_seen_by_its_raft_index_if_the_changes_are_encrypted(story):
    """old: 2 .. 21 -- 22 B
    new:        `-- 22 -- 23 B
    """
    story.write("shared", 20)
    story.save()
    story.write("old")
    story.back_up(recipients=KEYS[0].public)
    story.restore_with_etcdutl()
    story.write("new", 2)
    story.back_up(recipients=KEYS[0].public)

    entries = [json.loads(path.read_text())["history"] for path in sorted(story.path.glob("snapshots/*.json"))]
    assert [(one["number"], one["parent"], one["changes"]) for one in entries] == [(1, None, {}), (2, None, {})]


@pytest.mark.slow
def test_an_emptied_cluster_is_seen_by_its_version_numbers_if_the_changes_are_encrypted(story):
    """old: 2 .. 6 B
    new: 2 ....... 22 B
    """
    story.write("old", 5)
    story.back_up(recipients=KEYS[0].public)
    story.start_empty()
    connect(story.cluster).put(b"other", b"new")
    story.write("new", 20)
    story.back_up(recipients=KEYS[0].public)

    assert [one.last_revision for one in story.list()] == [6, 22]


@pytest.mark.slow
def test_a_backup_compares_the_cluster_with_the_recorded_end(story):
    """old: 1 B == 2 == 3
    new: 1 ---- 2 -- 3 -- 4 B     It has started empty, and no recorder runs.
    """
    with record(story.path, story.cluster.endpoints) as recorder:
        recorder.wait_for(story.write("old", 2))
    story.start_empty()
    story.write("new", 3)
    story.back_up()

    old, _ = story.list()
    assert (story.read(revision=3)[0], story.read(revision=3, at=old.name)[0]) == ("new", "old")


@pytest.mark.slow
def test_a_running_recorder_begins_a_history_and_backups_continue_it(story):
    """old: 1 B == 2 .. 6 == 7 == 8
    new:             `== B == 7 B
    """
    with record(story.path, story.cluster.endpoints) as recorder:
        story.write("shared", 5)
        story.save()
        recorder.wait_for(story.write("old", 2))
        story.restore_with_etcdutl()
        recorder.wait_for_message("(?s)backup: .*backup: ")
        story.write("new")
        story.back_up()

    old, new = story.list()
    assert (old.last_revision, new.first_revision, new.parent, new.parent_revision) == (8, 6, old.name, 6)


@pytest.mark.slow
def test_a_new_recorder_follows_a_restore_that_only_a_backup_has_noticed(story):
    """old: 1 B == 21
    new:        `-- B -- 61 B
    """
    with record(story.path, story.cluster.endpoints) as recorder:
        recorder.wait_for(story.write("shared", 20))
    story.save()
    story.restore_with_etcdutl()
    story.back_up()
    last = story.write("new", 40)

    with record(story.path, story.cluster.endpoints) as recorder:
        recorder.wait_for_message("(?s)a newer timeline.*backup: ")

    assert (story.list()[-1].last_revision, story.read(revision="latest")) == (last, ("new", ""))


@pytest.mark.slow
def test_a_bump_that_ends_at_a_revision_of_the_old_history_is_no_copy_of_it(story):
    """old: 2 -- 3 .. 52 B
    new: `-------- 52 B
    """
    story.write("shared")
    story.save()
    last = story.write("old", 50)
    story.back_up()
    story.cluster.stop()
    shutil.rmtree(story.member.data_dir)
    bump = {"bump_revision": 50}
    dcos_etcd.restore(story.directory / "saved.db", **story.member.restore_arguments | bump)
    story.cluster.start()
    story.back_up()

    value, warning = story.read(revision=last)

    assert (value, f"--at {story.list()[0].name}" in warning) == ("shared", True)


@pytest.mark.slow
def test_a_time_chooses_a_restore_that_was_undone_later(story):
    """old:    1 B == 2 == 3 ............. -- 4 B
    undone:        `-- 3 B    ^ this time
    """
    with record(story.path, story.cluster.endpoints) as recorder:
        story.write("shared")
        story.save()
        recorder.wait_for(story.write("old"))
    story.cluster.stop()
    kept = story.member.data_dir.rename(story.directory / "kept")
    dcos_etcd.restore(story.directory / "saved.db", **story.member.restore_arguments | {"initial_cluster_token": "new"})
    story.cluster.start()
    story.write("undone")
    moment = story.back_up().manifest.created_at
    story.cluster.stop()
    shutil.rmtree(story.member.data_dir)
    kept.rename(story.member.data_dir)
    story.cluster.start()
    story.write("later")
    story.back_up()

    assert (story.read(revision=3, at=moment.isoformat())[0], story.read(revision=3)[0]) == ("undone", "old")


@pytest.mark.slow
def test_a_recorder_follows_a_history_that_was_begun_in_doubt(story):
    with record(story.path, story.cluster.endpoints, "--backup-every=1s") as recorder:
        recorder.wait_for(story.write("value"))
        (story.path / "snapshots/20200101T000000Z-r1-000000.history-00000000-7").write_text("damaged")
        recorder.wait_for_message("(?s)a newer timeline.*backup: ")
        recorder.wait_for(revision := story.write("last"))

    assert story.list()[-1].last_revision == revision
    assert story.read(revision="latest")[0] == "last"


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 20])
def test_a_backup_after_a_reset_names_the_last_recorded_data(count, story):
    """old: 2 B == 42     or     21 B == 61
    new: 3 B
    """
    story.write("early", count)
    with record(story.path, story.cluster.endpoints) as recorder:
        recorder.wait_for_message("backup: ")
        recorder.wait_for(last := story.write("last", 40))
    story.start_empty()
    story.write("new", 2)

    [warning] = story.back_up().warnings

    assert f"For the old data, pass revision={last}, at=" in warning


@pytest.mark.slow
def test_a_copy_that_is_the_newest_history_has_a_warning(story):
    """cluster: 2 B == 3 ========= 4
    copy:       `-- 3 .. 42 B
    """
    story.write("shared")
    story.save()
    with record(story.path, story.cluster.endpoints) as recorder:
        recorder.wait_for_message("backup: ")
        recorder.wait_for(story.write("real"))
        story.back_up_copy("--initial-cluster-token=copy")
        wait_for_next_second()
        wait_for_next_second()
        recorder.wait_for(story.write("real"))

    value, warning = story.read(at="now")

    assert (value, f"pass --revision 4 --at {story.list()[0].name}" in warning) == ("copy", True)


@pytest.mark.slow
def test_a_copy_with_the_same_ids_is_not_advised_as_the_lost_data(story):
    """cluster: 2 -- 3 B ------- 4 B
    copy:    `-- 3 .. 42 B
    """
    story.write("shared")
    story.save()
    story.write("real")
    story.back_up()
    story.back_up_copy()
    story.write("real")

    [alarm] = story.back_up().warnings

    assert ("may be of a copy of the cluster" in alarm, "For the old data" in alarm) == (True, False)


@pytest.mark.slow
def test_a_lost_history_file_changes_no_answer_and_is_written_again(forked):
    before = forked.list()
    for path in forked.path.glob("snapshots/*.history-*"):
        path.unlink()

    assert (forked.list(), forked.read(revision=22)[0]) == (before, "new")
    forked.back_up()
    assert [path.suffix for path in forked.path.glob("snapshots/*.history-*")] == [f".{before[1].name}-2"]


@pytest.mark.slow
def test_writers_that_begin_at_once_agree_afterwards(story):
    story.write("value")
    with ThreadPoolExecutor() as pool:
        for started in [pool.submit(story.back_up) for _ in range(4)]:
            started.result()
    count = len(story.list())
    story.write("later")
    story.back_up()

    assert len(story.list()) == count
    assert (story.read(revision=2), story.read()) == (("value", ""), ("later", ""))


@pytest.mark.slow
def test_recorders_that_begin_at_once_stand_in_for_each_other(story):
    """first:  1 B == 2 == 3 == 4
    second:        2 == 3 == 4     Its backup is pruned.
    """
    other = story.directory / "other"
    with record(story.path, story.cluster.endpoints) as first:
        first.wait_for(story.write("early"))
        wait_for_next_second()
        with record(other, story.cluster.endpoints) as second:
            second.wait_for_message("backup: ")
            revision = story.write("last", 2)
            for recorder in (first, second):
                recorder.wait_for(revision)
    shutil.copytree(other, story.path, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.json", "*.tar.zst"))

    assert story.read(revision=revision) == ("last", "")


def test_the_newest_history_outlasts_a_wrong_clock_and_is_offered(forked):
    """The last backup is renamed as if the clock of its machine was years behind."""
    name = forked.repository.list().snapshots[-1].name
    for path in list(forked.path.glob(f"snapshots/{name}.*")):
        path.rename(path.with_name(f"2020{path.name[4:]}"))

    forked.repository.prune(keep_last=1, keep_within=0)

    refusal = call_main("get", forked.path, "key").stderr
    [at] = re.findall(r"For the last timeline .*, pass --at (\S+)", refusal)
    assert forked.read(at=at)[0] == "new"


def test_prune_deletes_the_file_of_a_history_that_has_no_data_left(forked):
    _, new = forked.list()

    forked.repository.prune(keep_last=1, keep_within=0)

    assert [path.suffix for path in forked.path.glob("snapshots/*.history-*")] == [f".{new.name}-2"]
