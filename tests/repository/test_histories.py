"""Tests repositories with a restored cluster, a second cluster, lost or damaged files, and wrong clocks."""

import json
import os
import re
import shutil
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, put_op
from support.stores.backups import save
from support.stores.selections import Selection
from support.waiting import wait_for_next_second, wait_for_time_between_changes, wait_until

THREE_MEMBERS = [
    "--name=a",
    "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3",
    "--initial-advertise-peer-urls=http://127.0.0.1:1",
]


class Site:
    """A cluster with one member, and its repository."""

    def __init__(self, cluster, path):
        self.cluster, self.path, self.repository = cluster, path, dcos_etcd.Repository(path)

    def put(self, value, key=b"k", count=1):
        gateway = connect(self.cluster)
        return [gateway.put(key, value) for _ in range(count)][-1]

    def save(self, value):
        """Writes a value, and waits for a new change file that ends with it."""
        known = {*self.change_files()}
        revision = self.put(value)
        wait_until(lambda: any(f"-r{revision}." in file.name for file in {*self.change_files()} - known))
        return revision

    def back_up(self):
        return save(f"{self.path}/", **self.cluster.access).path

    @contextmanager
    def record(self):
        """Runs a recorder. The block begins when it has saved a change."""
        with self.repository.record_in_background(max_delay=0.005, **self.cluster.access):
            self.save(b"recording")
            yield

    def change_files(self):
        return sorted(self.path.glob("changes/*.zst"), key=revisions_of)

    def restore(self, selection, *flags):
        """Replaces the data of the cluster, which gets a new id. Returns the warnings."""
        self.cluster.remove_data()
        own_flags = [flag for flag in self.cluster.members[0].restore_flags if "-token" not in flag]
        restored = call_main("restore", *selection.arguments(), *own_flags, "--bump-revision=0", *flags)
        assert restored.returncode == 0, restored.stderr
        wait_for_next_second()
        self.cluster.start()
        return restored.stderr

    def plan(self, *arguments):
        """Simulates the restore of one of three members."""
        return call_main(
            "restore", *arguments, *THREE_MEMBERS, f"--data-dir={self.path}.new", "--dry-run", "-w", "json"
        )

    def select(self, at=None, revision=None):
        return Selection(self.path, at, revision)

    def list_restorable(self):
        return json.loads(call_main("list", self.path, "-w", "json").stdout)["restorable"]


@pytest.fixture
def site(scratch):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield Site(cluster, scratch / "backups")


pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


def revisions_of(file):
    first, last = re.search(r"\.r(\d+)-r(\d+)\.", file.name).groups()
    return int(first), int(last)


def read(selection):
    """Returns the value of the key `k`, and the warnings. If the data is refused, returns `None` and the error."""
    try:
        with selection.open() as snapshot:
            return snapshot["k"].value, "\n".join(snapshot.warnings)
    except dcos_etcd.EtcdError as error:
        return None, str(error)


def follow(selection, message):
    """Returns the values that the advice in a message leads to."""
    return {read(advice)[0] for advice in selection.find_advice(message)}


def list_seconds(restorable):
    start, end = (datetime.fromisoformat(restorable[key]) for key in ("started_at", "ended_at"))
    return [start + timedelta(seconds=second) for second in range(int((end - start).total_seconds()) + 1)]


def set_clock_back(files, seconds):
    """Changes the names and headers of files as if the clock of their recorder had been behind."""

    def shift(found):
        moment = datetime.strptime(found[0], "%Y%m%dT%H%M%S%z") - timedelta(seconds=seconds)
        return f"{moment:%Y%m%dT%H%M%SZ}"

    for file in files:
        content = file.read_bytes()
        header_len = content.index(content[:4], 4)  # both zstd frames begin with the same bytes
        header = json.loads(pa.input_stream(pa.py_buffer(content[:header_len]), compression="zstd").read())
        header["arrivals"] = [(revision, at - seconds * 1000) for revision, at in header["arrivals"]]
        frame = pa.compress(f"{json.dumps(header)}\n".encode(), "zstd", asbytes=True)
        file.with_name(re.sub(r"\d{8}T\d{6}Z", shift, file.name)).write_bytes(frame + content[header_len:])
        file.unlink()


@pytest.mark.slow
def test_adds_no_changes_to_a_backup_of_the_restored_cluster(site):
    site.put(b"password", b"/secrets/db")
    with site.record():
        site.put(b"before the backup", count=40)
        backup = site.back_up()
        last = site.save(b"after the backup")
    site.restore(Selection(backup), "--exclude-prefix=/secrets/")
    site.back_up()

    site.restore(site.select(revision=last))

    keys = connect(site.cluster).read_keys()
    assert {key: entry.value for key, entry in keys.items()} == {b"/secrets/db": b"password", b"k": b"after the backup"}


@pytest.mark.slow
def test_revision_of_two_histories_has_a_warning_that_leads_to_the_other(site):
    with site.record():
        last = site.save(b"lost")
    site.restore(Selection(site.repository.list().snapshots[0].path))
    with site.record():
        while site.save(b"new") <= last:
            pass

    selection = site.select(revision=last)
    value, warning = read(selection)

    assert value == b"new"
    assert b"lost" in follow(selection, warning)
    assert b"lost" in follow(selection, site.plan(*selection.arguments()).stderr)


@pytest.mark.slow
def test_time_in_a_missing_first_file_is_not_answered_with_the_backup(site):
    site.put(b"backup")
    with site.record():
        lost = site.save(b"lost")
        moment = wait_for_time_between_changes(site.cluster)
        site.save(b"later")
    assert read(site.select(moment)) == (b"lost", "")

    for file in site.change_files():
        if revisions_of(file)[0] <= lost:
            file.unlink()

    value, error = read(site.select(moment))
    assert value is None
    assert follow(site.select(moment), error) == {b"backup"}


@pytest.fixture(scope="module")
def merged_repository(tmp_path_factory):
    """A repository with a merged file and its small files. The last value is `last`."""
    with Cluster(1, extra_args=QUICK_START) as cluster:
        site = Site(cluster, tmp_path_factory.mktemp("merged"))
        with site.record():
            while len({revisions_of(file)[1] for file in site.change_files()}) == len(site.change_files()):
                site.save(b"value")
            return site.path, site.save(b"last")


DAMAGES = {
    "empty": lambda content: content[:0],
    "cut": lambda content: content[:-5],
    "flipped": lambda content: content[:-9] + bytes([content[-9] ^ 1]) + content[-8:],
}


@pytest.mark.slow
@pytest.mark.parametrize("damage", DAMAGES)
def test_prune_keeps_the_small_files_of_a_damaged_merged_file(merged_repository, damage, tmp_path):
    original, last = merged_repository
    site = Site(None, shutil.copytree(original, tmp_path / "copy"))
    merged = max(site.change_files(), key=lambda file: len(range(*revisions_of(file))))
    merged.write_bytes(DAMAGES[damage](merged.read_bytes()))
    for file in site.change_files():
        os.utime(file, (time.time() - 3600,) * 2)
    assert read(site.select(revision=last))[0] == b"last"

    assert call_main("prune", site.path, "--keep-last=100", "--yes").returncode == 0

    assert read(site.select(revision=last))[0] == b"last"
    assert site.list_restorable()[-1]["last_revision"] == last


@pytest.mark.slow
def test_empty_file_without_a_copy_ends_what_is_restorable(merged_repository, tmp_path):
    original, last = merged_repository
    site = Site(None, shutil.copytree(original, tmp_path / "copy"))
    assert call_main("check", site.path).returncode == 0
    empty = site.change_files()[-1]
    empty.write_bytes(b"")

    checked = call_main("check", site.path)

    assert checked.returncode != 0
    assert empty.name in checked.stdout + checked.stderr
    assert site.list_restorable()[-1]["last_revision"] == last - 1
    value, error = read(site.select(revision=last))
    assert value is None
    assert empty.name in error
    assert follow(site.select(revision=last), error) == {b"value"}


@pytest.mark.slow
def test_advises_no_revision_of_a_truncated_backup(merged_repository, tmp_path):
    original, last = merged_repository
    site = Site(None, shutil.copytree(original, tmp_path / "copy"))
    [backup] = site.path.glob("snapshots/*.zst")
    os.truncate(backup, 100)
    selection = site.select(revision=last)

    restored = site.plan(*selection.arguments())

    assert restored.returncode != 0
    assert backup.name.partition(".")[0] in restored.stderr
    assert selection.find_advice(restored.stderr) == []
    assert site.list_restorable() == []


@pytest.mark.slow
def test_second_cluster_with_the_same_member_names_is_reported(site):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        # The second recorder would stop if it saw the first one. A copy, or an older release, mixes the files anyway.
        staging = Site(cluster, site.path.with_name("staging"))
        staging.put(b"staging", count=20)
        with site.record(), staging.record():
            site.save(b"production")
            moment = wait_for_time_between_changes(site.cluster)
            wait_for_next_second()
            wait_for_next_second()
            for one in (site, staging, site):
                one.save(b"later")
    shutil.copytree(staging.path, site.path, dirs_exist_ok=True)

    assert call_main("check", site.path).returncode != 0
    value, message = read(site.select(moment))
    assert message
    assert value != b"later"


@pytest.mark.slow
def test_time_while_the_clock_was_behind_gives_no_later_data_silently(site):
    site.put(b"first")
    with site.record():
        pass
    right_files = site.change_files()
    with site.record():
        site.save(b"good")
        moment = wait_for_time_between_changes(site.cluster)
        site.save(b"mistake")
    wrong_files = {*site.change_files()} - {*right_files}
    with site.record():
        pass
    assert read(site.select(moment)) == (b"good", "")

    set_clock_back(wrong_files, 3 * 3600)

    value, message = read(site.select(moment))
    assert value == b"good" or message
    assert None not in follow(site.select(moment), message)


def test_prune_keeps_the_newest_data_of_a_recorder_whose_clock_is_behind(site):
    with site.record():
        site.put(b"before the backup", count=20)
        wait_for_next_second()
        site.back_up()
        last = site.save(b"last")
    set_clock_back(site.change_files(), 3 * 3600)

    assert call_main("prune", site.path, "--keep-last=1", "--keep-within=0", "--yes").returncode == 0

    assert read(site.select(revision=last))[0] == b"last"
    assert read(site.select())[0] == b"last"


@pytest.mark.slow
def test_lists_only_seconds_that_can_be_restored(site):
    with site.record():
        pass
    site.put(b"while stopped")
    wait_for_next_second()
    unknown = wait_for_next_second()
    with site.record():
        known = wait_for_time_between_changes(site.cluster)
        site.save(b"last")

    listed = [second for one in site.list_restorable() for second in list_seconds(one)]

    assert known in listed
    assert unknown not in listed
    for second in listed:
        site.select(second).open().close()


@pytest.mark.slow
def test_uses_the_second_recorder_for_the_time_that_the_first_has_missed(site):
    with site.record():
        # The recorder of this copy is stopped here, and receives the next changes late.
        other = Site(site.cluster, site.path.with_name("other"))
        shutil.copytree(site.path, other.path, ignore=shutil.ignore_patterns(".*"))
        site.save(b"wanted")
        moment = wait_for_time_between_changes(site.cluster)
        site.save(b"later")
    with other.record():
        pass
    assert read(other.select(moment))[0] is None

    shutil.copytree(other.path, site.path, dirs_exist_ok=True)

    assert read(site.select(moment)) == (b"wanted", "")
    assert any(moment in list_seconds(one) for one in site.list_restorable())


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--drop-leases", "--exclude-prefix=/events/"])
def test_late_member_gets_the_same_cluster_id(site, flag):
    gateway = connect(site.cluster)
    with site.record():
        gateway.put(b"/events/1", b"", gateway.grant_lease(600))
        selection = site.select(revision=site.save(b"last"))
    early = json.loads(site.plan(*selection.arguments(), flag).stdout)

    site.restore(selection, flag)
    with site.record():
        late = json.loads(site.plan(*selection.arguments(), flag).stdout)

    assert late["cluster_id"] == early["cluster_id"]


@pytest.mark.slow
def test_time_after_a_quick_restore_gives_the_restored_data(site):
    with site.record():
        good = site.save(b"good")
        site.save(b"mistake")
    site.restore(site.select(revision=good))
    site.back_up()
    backup = site.repository.list().snapshots[-1]

    for moment in (backup.created_at, wait_for_next_second()):
        assert read(site.select(moment))[0] == b"good"


@pytest.mark.slow
def test_age_for_several_members_has_a_warning_with_the_fixed_time(site):
    with site.record():
        moment = wait_for_time_between_changes(site.cluster)
        wait_for_next_second()
        before = datetime.now(UTC).replace(microsecond=0)
        by_age = site.plan(site.path, "--at=1s")
        site.save(b"later")

    [fixed] = {advice for advice in site.select().find_advice(by_age.stderr) if advice.at}

    assert moment <= before - timedelta(seconds=1) <= fixed.at
    by_time = site.plan(*fixed.arguments())
    assert json.loads(by_time.stdout)["cluster_id"] == json.loads(by_age.stdout)["cluster_id"]
    assert not fixed.find_advice(by_time.stderr)


@pytest.mark.slow
def test_records_a_cluster_that_was_restored_without_a_part_of_a_transaction(site):
    connect(site.cluster).transact([put_op(b"/events/1", b""), put_op(b"k", b"old")])
    site.back_up()
    site.restore(site.select(), "--exclude-prefix=/events/")

    with site.record():
        last = site.save(b"new")

    assert read(site.select(revision=last)) == (b"new", "")
