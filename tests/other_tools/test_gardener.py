"""Tests that Gardener's `Incr` files are read as recorded changes. Their events come from a watch on a real etcd."""

import gzip
import os
import random
import re
import shlex
import shutil
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.etcd.recording import write_randomly
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.gardener import History, time_of

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")]

BIG_LEASE = 2**63 - 25


@dataclass
class Histories:
    """A cluster with the revisions up to 40, and one that was restored from its revision 20 and has reached 30.

    `emptied` is the first cluster after a start without its data, up to revision 6. `built` has revision 20 of the
    first cluster as Gardener's compaction writes it: from a temporary member, without history and leases.
    """

    first: History
    restored: History
    emptied: History
    built: History


@pytest.fixture(scope="module")
def histories(tmp_path_factory):
    directory = tmp_path_factory.mktemp("gardener")
    with Cluster(1, extra_args=QUICK_START) as cluster:
        first, gateway, dice = History(cluster, directory / "first"), connect(cluster), random.Random(1)
        gateway.call("lease/grant", {"ID": str(BIG_LEASE), "TTL": "3600"})
        for revision in range(2, 41):
            if revision == 14:
                late_lease = int(gateway.call("lease/grant", {"ID": str(BIG_LEASE + 1), "TTL": "3600"})["ID"])
                gateway.transact([put_op(b"/late", b"", late_lease), put_op(b"/\xff", b"\0"), delete_op(b"/counter")])
            elif revision % 2:
                gateway.put(b"/counter", b"%d" % revision, BIG_LEASE)
            while gateway.read_revision() < revision:
                write_randomly(gateway, dice, 1)
            if revision in (10, 20, 26):
                first.take_snapshot()
        first.read_events(2)
        cluster.remove_data()
        cluster.restore(first.snapshots[20])
        cluster.start()
        restored = History(cluster, directory / "restored", delay=1000)
        restored.take_snapshot()
        for number in range(10):
            connect(cluster).put(b"/counter" if number else b"/new", b"restored")
        restored.read_events(21)
        cluster.remove_data()
        cluster.start()
        emptied = History(cluster, directory / "emptied", delay=1000)
        for number in range(5):
            emptied.take_snapshot()
            connect(cluster).put(b"/empty", b"%d" % number)
        emptied.read_events(2)
    cluster = Cluster(1, extra_args=QUICK_START)
    dcos_etcd.restore(first.snapshots[20], drop_leases=True, **cluster.members[0].restore_arguments)
    with cluster:
        cluster.etcdctl("compact", "--physical", "20")
        built = History(cluster, directory / "built")
        built.take_snapshot()
    return Histories(first, restored, emptied, built)


@pytest.fixture
def history(histories):
    return histories.first


@pytest.fixture
def store(history, tmp_path):
    """A directory with a `Full` of revision 10, and `Incr` files that end at 20, 30 and 40."""
    history.write(tmp_path / "store/v2", 10, (11, 20), (21, 30), (31, 40))
    return tmp_path / "store"


def read(path, **moment):
    """Returns the keys of a moment, and the warnings."""
    with dcos_etcd.open(path, **moment) as snapshot:
        warnings = tuple(warning for warning in snapshot.warnings if "can't be read in parts" not in warning)
        return dict(snapshot.items()), warnings


def boot(path, directory, **moment):
    """Restores a moment and starts etcd. Returns the report and the state of the server."""
    cluster = Cluster(1, directory=directory, extra_args=QUICK_START)
    report = dcos_etcd.restore(path, **moment, **cluster.members[0].restore_arguments)
    with cluster:
        return report, connect(cluster).read_state()


def find(directory, pattern):
    [file] = directory.rglob(pattern)
    return file


def list_alarms(path):
    return [alarm.id for alarm in dcos_etcd.Repository(path).check(max_age=10**10).alarms]


@pytest.mark.parametrize(
    ("moment", "revision"), [({}, 40), ({"revision": 14}, 14), ({"at": time_of(25) + timedelta(seconds=4)}, 25)]
)
def test_etcd_starts_with_the_keys_versions_and_revisions(moment, revision, history, store, scratch):
    report, state = boot(store, scratch / "cluster", **moment)

    assert (state.revision, state.keys) == (revision, history.keys[revision])
    assert (state.leases[BIG_LEASE].granted_ttl, state.leases[BIG_LEASE + 1].granted_ttl) == (3600, 60)
    assert any("Incr files have no leases" in warning and "drop_leases=True" in warning for warning in report.warnings)


def test_keys_of_unknown_leases_can_be_kept(history, store, scratch):
    report, state = boot(store, scratch / "cluster", drop_leases=True)

    assert (state.keys.keys(), state.leases) == (history.keys[40].keys(), {})
    assert not any("Incr" in warning for warning in report.warnings)


def test_each_revision_and_each_time_is_read(history, store):
    for revision in range(11, 41):
        expected = history.keys[revision], ()
        assert read(store, revision=revision) == expected
        assert read(store, at=time_of(revision)) == expected
        assert read(store, at=time_of(revision) - timedelta(seconds=1)) == (history.keys[revision - 1], ())


@pytest.mark.parametrize(
    ("directory", "suffix"), [("", ""), ("v2", ".zlib"), ("v2", ".Z"), ("v1/Backup-1700000000", ".gz.final")]
)
def test_each_layout_and_compression_is_read(directory, suffix, history, tmp_path):
    history.write(tmp_path / directory, 10, (11, 11), (12, 40), suffix=suffix)
    upload = tmp_path / directory / "Incr-00000041-00000050-1700009000.gz"
    upload.mkdir()
    (upload / "0000000001").write_bytes(b"a part")

    assert read(tmp_path) == (history.keys[40], ())
    assert list_alarms(tmp_path) == []


@pytest.mark.parametrize("error", [-5000, 5000])
def test_the_events_decide_the_time_and_not_the_names(error, history, tmp_path):
    history.write_full(tmp_path, 10, written=time_of(0, -5000))
    for first in (11, 21, 31):
        history.write_incr(tmp_path, first, first + 9, written=time_of(first, error))

    assert read(tmp_path) == (history.keys[40], ())
    for revision in (12, 20, 21, 39):
        assert read(tmp_path, at=time_of(revision))[0] == history.keys[revision]


def test_a_bucket_is_read(history, store, object_store, scratch):
    for file in store.glob("v2/*"):
        object_store.connect().upload_file(str(file), "backups", f"shoot/etcd-main/v2/{file.name}")
    url = f"{object_store.url}/shoot/etcd-main/"

    assert boot(url, scratch / "cluster")[1].keys == history.keys[40]
    assert read(url, at=time_of(33)) == (history.keys[33], ())
    assert list_alarms(url) == []
    assert f"pass {url}v2/ instead" in read(f"{url}v2/{find(store, 'Full-*').name}")[1][0]


def test_all_commands_use_the_files(store):
    [restorable] = dcos_etcd.Repository(store).list().restorable
    assert (restorable.first_revision, restorable.last_revision) == (11, 40)
    assert restorable.started_at < time_of(11) < time_of(40) <= restorable.ended_at
    assert dcos_etcd.verify(store).incr_revision == 40
    assert "checked up to revision 40" in call_main("verify", store).stdout
    assert dcos_etcd.status(store).revision == 40
    assert dcos_etcd.Repository(store).drill(members=1).revision == 40
    assert "39" in call_main("get", store, "/counter", "--history").stdout
    assert "/late" in call_main("diff", store, store, "--revision-a=13", "--revision-b=14").stdout
    with Cluster(1, extra_args=QUICK_START) as cluster:
        put = call_main("put-back", store, "--at=now", "--prefix=/\udcff", "--yes", *cluster_flags(cluster.access))
        assert connect(cluster).read_keys().keys() == {b"/\xff"}, put.stderr


def test_prune_and_record_leave_the_files_alone(store):
    before = {file: file.read_bytes() for file in store.glob("v2/*")}
    repository = dcos_etcd.Repository(store)

    repository.prune(keep_last=1, keep_within=0)
    with Cluster(1, extra_args=QUICK_START) as cluster:
        with repository.record_in_background(**cluster.access):
            cluster.put("key", "value")
        repository.backup(**cluster.access)
    repository.prune(keep_last=1, keep_within=0)

    assert {file: file.read_bytes() for file in store.glob("v2/*")} == before
    assert read(store, revision="latest")[0].keys() == {b"key"}


def test_a_single_file_names_the_command_for_the_changes(history, store):
    keys, [warning] = read(find(store, "Full-*"))
    assert keys == history.keys[10]
    assert read(re.search(r"pass (\S+) instead", warning)[1]) == (history.keys[40], ())
    assert read(find(store, "Full-*"), revision=25) == (history.keys[25], ())

    for command in ("verify", "status", "keys"):
        failed = call_main(command, find(store, "Incr-00000021-*"))
        assert "is an Incr file of Gardener" in failed.stderr
    advised = call_main("get", *shlex.split(failed.stderr.partition(", pass ")[2]), "/counter")
    assert "29" in advised.stdout

    find(store, "Full-*").unlink()
    with pytest.raises(dcos_etcd.EtcdError, match="but not the Full file"):
        read(store)


@pytest.mark.parametrize(
    ("incrs", "revision"),
    [
        ([(11, 15), (16, 25), (26, 40)], 40),
        ([(11, 15)], 20),
        ([(11, 20)], 20),
        ([(16, 25)], 25),
    ],
)
def test_a_full_can_be_later_than_its_name(incrs, revision, history, tmp_path):
    history.write(tmp_path, *incrs)
    history.write_full(tmp_path, 20, named=10)

    assert read(tmp_path) == (history.keys[revision], ())


@pytest.mark.parametrize(
    "incrs", [[(11, 25), (20, 40)], [(11, 20), (21, 30), (21, 40)], [(11, 20), (21, 40), (21, 30)], [(5, 40)]]
)
def test_files_can_overlap(incrs, history, tmp_path):
    history.write(tmp_path, 10)
    for number, (first, last) in enumerate(incrs):
        history.write_incr(tmp_path, first, last, written=time_of(41 + number))

    assert read(tmp_path) == (history.keys[40], ())
    assert read(tmp_path, revision=23) == (history.keys[23], ())
    assert list_alarms(tmp_path) == []


def test_overlapping_files_must_agree(histories, tmp_path):
    histories.first.write(tmp_path, 10, (11, 25))
    histories.restored.write(tmp_path, (23, 30))

    with pytest.raises(dcos_etcd.EtcdError, match=r"other changes with revision 23.*revision=25"):
        read(tmp_path)


def flip_value(file):
    file.write_bytes(gzip.compress(gzip.decompress(file.read_bytes()).replace(b'"value":"Mj', b'"value":"Mz', 1)))


@pytest.mark.parametrize(
    ("name", "damage", "cause", "alarm"),
    [
        ("Incr-00000021-*", Path.unlink, r"Incr-\*-00000030-\* is missing", "changes-without-backup"),
        ("Incr-00000011-*", Path.unlink, r"Incr-\*-00000020-\* is missing", "changes-without-backup"),
        ("Incr-00000021-*", flip_value, "do not have the SHA-256", "changes-damaged"),
        ("Incr-00000031-*", lambda file: file.write_bytes(file.read_bytes()[:-20]), "is corrupt", "changes-damaged"),
        ("Incr-00000031-*", lambda file: file.write_bytes(b""), "is corrupt", "changes-damaged"),
    ],
)
def test_nothing_is_restored_across_a_gap(name, damage, cause, alarm, history, store, tmp_path):
    last_good = int(name.split("-")[1]) - 1
    damage(find(store, name))

    with pytest.raises(dcos_etcd.EtcdError, match=f"{cause}.*use revision={last_good} "):
        dcos_etcd.restore(store, data_dir=tmp_path / "new")
    for moment in ({"revision": 40}, {"revision": "latest"}, {"at": time_of(last_good + 5)}, {"at": time_of(39)}):
        with pytest.raises(dcos_etcd.EtcdError, match=cause):
            read(store, **moment)
    for command in (["verify"], ["drill", "--members=1"]):
        assert call_main(*command, store).returncode != 0
    assert alarm in list_alarms(store)
    assert read(store, revision=last_good)[0] == history.keys[last_good]


def test_the_changes_before_a_full_can_be_missing(history, tmp_path):
    history.write(tmp_path, 10, (11, 20), 26, (27, 40))

    assert read(tmp_path) == (history.keys[40], ())
    assert read(tmp_path, revision=23) == (history.keys[23], ())
    assert read(tmp_path, at=time_of(20) + timedelta(seconds=2)) == (history.keys[20], ())
    with pytest.raises(dcos_etcd.EtcdError, match="revision=20"):
        read(tmp_path, at=time_of(23))
    assert [gap.revisions for gap in dcos_etcd.Repository(tmp_path).list().gaps] == [(21, 26)]
    assert "before a Full file" in call_main("list", tmp_path).stdout
    hole = re.search(r"21-26 .* no Incr file just before a Full file.* pass (\S+)", call_main("log", tmp_path).stderr)
    assert dcos_etcd.log(hole[1]).groups[-1].last_revision == 26
    assert list_alarms(tmp_path) == []


@pytest.mark.parametrize(
    "cut",
    [lambda packed: packed[:-100], lambda packed: gzip.compress(gzip.decompress(packed)[:-32])],
    ids=["in the stream", "before its hash"],
)
def test_an_older_full_replaces_a_damaged_one(history, store, cut):
    history.write(store / "v2", 20)
    damaged = find(store, "Full-00000000-00000020-*")
    damaged.write_bytes(cut(damaged.read_bytes()))

    keys, [warning] = read(store)

    assert keys == history.keys[40]
    assert damaged.name in warning


def list_versions(keys):
    return {key: (entry.value, entry.mod_revision) for key, entry in keys.items()}


@pytest.mark.parametrize("written", [35, 45, 400])
@pytest.mark.parametrize(
    ("files", "revision"),
    [
        ([10, (11, 20), (21, 30), (31, 40)], 40),
        ([(11, 20), (21, 30), (31, 40)], 40),
        ([(21, 30), (31, 40)], 40),
        ([10, (11, 20), 26], 26),
        ([10, 26], 26),
        ([10, 26, (27, 40)], 40),
    ],
)
def test_a_full_can_be_built_from_older_files(files, revision, written, histories, tmp_path):
    histories.built.write_full(tmp_path, 20, written=time_of(written))
    histories.first.write(tmp_path, *files)
    expected = list_versions(histories.first.keys[revision])

    for moment in ({}, {"revision": "latest"}, {"revision": revision}):
        keys, warnings = read(tmp_path, **moment)
        assert (list_versions(keys), warnings) == (expected, ())
    for at in (time_of(max(written, 41)), time_of(500)):
        assert list_versions(read(tmp_path, at=at)[0]) == expected
    assert list_alarms(tmp_path) == []


def test_check_and_drill_take_the_highest_full(histories, tmp_path):
    histories.first.write(tmp_path, 10, 26)
    histories.built.write_full(tmp_path, 20, written=time_of(45))

    assert dcos_etcd.Repository(tmp_path).drill(members=1).revision == 26
    assert dcos_etcd.verify(tmp_path).status.revision == 26

    damaged = find(tmp_path, "Full-00000000-00000026-*")
    damaged.write_bytes(damaged.read_bytes()[:-100])
    assert list_alarms(tmp_path) == ["backup-not-restorable"]
    with pytest.raises(dcos_etcd.EtcdError, match=r"pass \S+Full-00000000-00000020-"):
        dcos_etcd.restore(tmp_path, data_dir=tmp_path / "new")


def follow(advice, store):
    """Returns the keys that the advice in a warning gives."""
    if flags := re.match(r'pass revision=(\d+), at="(\S+Z)"', advice):
        return read(store, revision=int(flags[1]), at=flags[2])[0]
    return read(advice.split()[1])[0]


@pytest.mark.parametrize(("old", "highest"), [([10, (11, 20), (21, 40)], 40), ([10, 26], 26)])
@pytest.mark.parametrize(
    ("new", "newest"), [([1], 1), ([3], 3), ([1, 4], 4), ([1, (2, 6)], 6), ([2, (3, 4), 4, (5, 6)], 6)]
)
def test_a_cluster_that_has_lost_its_data_gives_its_highest_revision(old, highest, new, newest, histories, tmp_path):
    histories.first.write(tmp_path, *old)
    histories.emptied.write(tmp_path, *new)

    for moment in ({}, {"revision": "latest"}):
        keys, [warning] = read(tmp_path, **moment)
        assert keys == histories.first.keys[highest]
        assert f"gone back from revision {highest} to {new[0]} " in warning
    assert follow(warning.partition("For the old data, ")[2], tmp_path) == histories.first.keys[highest]
    assert follow(warning.partition("For the new data, ")[2], tmp_path) == histories.emptied.keys[newest]
    assert list_alarms(tmp_path) == ["cluster-reset"]
    assert "gone back" not in str(read(tmp_path, at=time_of(45))[1])
    assert any("gone back" in warning for warning in read(tmp_path, at=time_of(500))[1])


def test_all_commands_report_a_reset_until_it_is_undone(histories, tmp_path):
    store = tmp_path / "store"
    histories.first.write(store, 10, (11, 26))
    histories.emptied.write(store, 1, (2, 6))

    drill = dcos_etcd.Repository(store).drill(members=1)
    assert (drill.revision, str(drill.warnings).count("gone back")) == (26, 1)
    for command in (["restore", "--data-dir", tmp_path / "new"], ["verify"], ["status"], ["list"], ["log"]):
        done = call_main(*command, store)
        assert (done.returncode, (done.stdout + done.stderr).count("gone back")) == (0, 1), command

    histories.first.write_full(store, 26, written=time_of(200))
    assert read(store) == (histories.first.keys[26], ())
    assert list_alarms(store) == []


def test_a_full_with_other_changes_is_a_reset(histories, tmp_path):
    histories.first.write(tmp_path, (2, 40))
    histories.emptied.write_full(tmp_path, 1, written=time_of(1))
    histories.emptied.write(tmp_path, 5)

    keys, [warning] = read(tmp_path)

    assert keys == histories.first.keys[40]
    assert "gone back from revision 40 to 5 " in warning
    assert list_alarms(tmp_path) == ["cluster-reset"]


@pytest.mark.parametrize("object_store_server", ["moto_as_google_storage"], indirect=True)
@pytest.mark.parametrize(("excluded", "revision"), [("Incr-00000031", 30), ("Full-00000000-00000026", 40)])
def test_excluded_files_are_left_out(excluded, revision, history, store, object_store, monkeypatch):
    history.write(store / "v2", 26)
    for file in store.glob("v2/*"):
        metadata = {"x-etcd-snapshot-exclude": str(file.name.startswith(excluded)).lower()}
        object_store.connect().upload_file(str(file), "backups", f"{excluded}/v2/{file.name}", {"Metadata": metadata})
    url = f"{object_store.url}/{excluded}/"

    with FaultyHttpProxy(object_store.endpoint, lambda _: "google metadata") as proxy:
        monkeypatch.setenv("GOOGLE_BASE_URL", proxy.url)
        keys, [warning] = read(url)
        listed = dcos_etcd.Repository(url).list()
        named = read(f"{url}v2/{find(store, 'Full-00000000-00000026-*').name}")[1]

    assert keys == history.keys[revision]
    assert re.match(f"v2/{excluded}.* is left out, because it is excluded", warning)
    assert not any(excluded in backup.name for backup in listed.snapshots)
    assert ("this file is excluded" in named[0]) == excluded.startswith("Full")


def test_revisions_repeat_after_a_restore(histories, store):
    first, restored = histories.first, histories.restored
    restored.write(store / "v2", 20, (21, 25), (26, 30))

    assert read(store) == (restored.keys[30], ())
    assert read(store, at=time_of(28)) == (first.keys[28], ())
    assert read(store, at=time_of(28, restored.delay)) == (restored.keys[28], ())
    keys, [warning] = read(store, revision=28)
    assert keys == restored.keys[28]
    revision, at = re.search(r'pass revision=(\d+), at="(\S+)"', warning).groups()
    assert read(store, revision=int(revision), at=at)[0] == first.keys[28]
    assert [gap.reason for gap in dcos_etcd.Repository(store).list().gaps] == ["cluster-restored"]
    assert list_alarms(store) == []

    find(store, "Incr-00000021-00000025-*").unlink()
    with pytest.raises(dcos_etcd.EtcdError, match="is missing"):
        read(store)


def test_a_restore_without_later_changes_is_named(histories, store):
    histories.restored.write_full(store / "v2", 20, written=time_of(45))

    for moment in ({}, {"at": time_of(50)}):
        keys, warnings = read(store, **moment)
        assert keys == histories.first.keys[40]
        assert follow(warnings[-1].partition("restored in between, ")[2], store) == histories.restored.keys[20]
    assert list_alarms(store) == []


def test_a_newer_file_of_another_history_gets_a_warning(histories, store):
    histories.restored.write(store / "v2", (23, 28))

    keys, [warning] = read(store)

    assert keys == histories.first.keys[40]
    assert "Incr-00000023-00000028-1700001283 is left out" in warning


def test_users_are_those_of_the_full(tmp_path):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        history = History(cluster, tmp_path / "history")
        cluster.put("key", "value")
        history.read_events(2)
    with Cluster(1, auth=("root", "secret"), extra_args=QUICK_START) as cluster:
        dcos_etcd.backup(tmp_path / "auth.db", **cluster.access)
    history.snapshots[1] = tmp_path / "auth.db"
    history.write(tmp_path / "store", 1, (2, 2))

    report = dcos_etcd.restore(tmp_path / "store", data_dir=tmp_path / "new")

    assert report.revision == 2
    assert any("Incr files have no users or roles" in warning for warning in report.warnings)


def test_changes_of_another_cluster_are_refused(histories, tmp_path):
    histories.first.write(tmp_path, 26)
    histories.restored.write(tmp_path, (27, 30))

    with pytest.raises(dcos_etcd.EtcdError, match=r"revision 27: an earlier version.*use revision=26"):
        read(tmp_path)
    assert read(tmp_path, revision=26)[0] == histories.first.keys[26]


@pytest.mark.parametrize("ending", [".gz.part", " (1).gz", "-copy.gz", "_2"])
def test_a_newer_file_with_an_unknown_name_gets_a_warning(ending, history, store):
    file = find(store, "Incr-00000031-*")
    file = file.rename(file.with_name(file.stem + ending))

    keys, [warning] = read(store)

    assert keys == history.keys[30]
    assert f"{file.name} is left out" in warning


@pytest.mark.parametrize("form", ["gztar", "zip"])
def test_an_archive_of_the_directory_names_the_changes_in_it(form, history, store, tmp_path):
    keys, [warning] = read(shutil.make_archive(str(tmp_path / "one"), form, store))
    history.write(store / "v2", 20)

    assert keys == history.keys[10]
    assert re.search('recorded changes .* are left out.* unpack it.* revision="latest"', warning)
    with pytest.raises(dcos_etcd.EtcdError, match=r"several snapshots.*recorded changes .* are left out"):
        read(shutil.make_archive(str(tmp_path / "two"), form, store))
    assert read(store, revision="latest")[0] == history.keys[40]


def test_check_never_advises_to_delete_a_file_that_it_may_not_read(store, tmp_path):
    file = find(store, "Incr-00000031-*")
    # Root reads a file with any mode, but refuses the symbolic links of other users.
    file.chmod(0)
    if os.geteuid() == 0:
        file.symlink_to(file.rename(tmp_path / "elsewhere"))
        os.lchown(file, 65534, -1)

    [alarm] = dcos_etcd.Repository(store).check(max_age=10**10).alarms

    assert alarm.message.endswith("The file may be good, so keep it")
