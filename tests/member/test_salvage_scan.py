"""Salvages a database whose WAL is missing or corrupt, mostly by a scan of its pages."""

import json
import shutil

import pytest

from member.salvaging import erase, erase_entry, record, salvage, served
from oracle.bbolt import PAGE_SIZE
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.member_history import kubernetes_writes, plain_writes

pytestmark = [pytest.mark.slow, pytest.mark.damages, pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")]


def read_files(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize("lost", ["files", "directory", "meta pages too"])
def test_a_small_database_is_saved_without_its_wal(lost, etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    for key in (b"/a", b"/b\n\x1b\xff"):
        connect(cluster).put(key, b"1")
    keys, [member] = connect(cluster).read_keys(), cluster.members
    cluster.stop()
    shutil.rmtree(member.wal_dir)
    if lost == "files":
        member.wal_dir.mkdir()
    if lost == "meta pages too":
        member.db.write_bytes(erase(member.db.read_bytes(), {0, 1}))

    (_, found, _), report = salvage(member.data_dir)

    assert (found, report.way) == (keys, "scan" if lost == "meta pages too" else "last-commit")
    assert (report.is_exact, report.is_complete) == (False, False)
    assert report.unchecked_keys == ("/a", r"/b\n\x1b\xff")


@pytest.mark.parametrize("workload", [plain_writes, kubernetes_writes])
def test_a_scan_names_the_revisions_and_keys_that_it_may_have_wrong(workload, tmp_path):
    history = record("3.6", workload)
    moment, losses = history.moments[149], 0
    pages = len(moment.database.rstrip(b"\0")) // PAGE_SIZE
    for erased in [{0, 1}, *({page} for page in range(2, pages))]:
        shutil.rmtree(history.write(tmp_path, erase(moment.database, erased), b"") / "member/wal")

        (_, keys, _), report = salvage(tmp_path)

        assert not report.is_exact
        missing = {one for first, last in report.missing_revisions for one in range(first, last + 1)}
        for key, entry in moment.keys.items():
            assert keys.get(key) == entry or entry.mod_revision in missing or entry.mod_revision > report.revision
        for key in keys.keys() - moment.keys.keys():
            is_named = key.decode() in report.uncertain_keys or report.revision < moment.revision
            assert is_named or max(missing, default=0) > keys[key].mod_revision, (erased, key)
        assert (keys, report.way) == (moment.keys, "scan") or erased != {0, 1}
        losses += keys != moment.keys
    assert losses > 0


def test_a_scan_survives_a_small_bucket_whose_keys_are_out_of_order(tmp_path):
    history = record()
    moment = history.moments[149]
    shutil.rmtree(history.write(tmp_path, moment.database.replace(b"confState", b"zonfState"), b"") / "member/wal")

    found, report = salvage(tmp_path)

    assert (found, report.way, report.is_exact) == (served(moment), "scan", False)


def test_the_whole_part_of_a_wal_fills_the_holes_of_a_scan(tmp_path):
    history = record()
    moment = history.moments[149]
    key, entry = min(moment.keys.items(), key=lambda pair: abs(pair[1].mod_revision - 50))
    data_dir = history.write(tmp_path, erase_entry(moment.database, entry), history.wal_at(120))

    (revision, keys, _), report = salvage(data_dir)

    assert (report.way, report.is_exact, report.missing_revisions) == ("scan", False, ())
    assert (revision, keys[key], keys) == (moment.revision, entry, moment.keys)


def test_etcd_starts_with_a_scan_and_the_later_writes_of_the_wal(etcd_cluster, tmp_path):
    history = record()
    wal, database = history.wal_at(149), history.moments[140].database
    wal[600:700] = bytes(100)
    key, entry = min(history.moments[149].keys.items(), key=lambda pair: abs(pair[1].mod_revision - 50))
    data_dir = history.write(tmp_path / "etcd", erase_entry(database, entry), wal)
    before, cluster = read_files(data_dir), etcd_cluster(1, extra_args=QUICK_START)

    done = call_main(
        "restore", data_dir, "--salvage", "--accept=salvage-inexact", *cluster.members[0].restore_flags, "-w", "json"
    )

    report = json.loads(done.stdout)["salvage"]
    assert (done.returncode, report["way"], report["is_exact"], report["wal_writes"] > 0) == (0, "scan", False, True)
    assert any(first <= entry.mod_revision <= last for first, last in report["missing_revisions"])
    assert "The result is NOT exact; missing revisions: " in done.stderr
    assert read_files(data_dir) == before
    cluster.start()
    keys = connect(cluster).read_keys()
    assert key not in keys
    assert len(keys) > 0.7 * len(history.moments[149].keys)
