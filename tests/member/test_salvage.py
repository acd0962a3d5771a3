"""Salvages data directories that were made from the commits of a real member, and compares them with what it served."""

import os
import random
import shutil
import struct
from collections import Counter

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from member.salvaging import erase, record, salvage, served
from oracle.bbolt import PAGE_SIZE
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.member_history import all_requests, damage_wal, kubernetes_writes, plain_writes
from support.etcd.releases import LINES, find_etcd
from support.etcd.wal_segment import find_frames

pytestmark = [pytest.mark.damages, pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")]

WORKLOADS = (plain_writes, kubernetes_writes, all_requests)
DIRECTORIES = int(os.environ.get("DCOS_ETCD_TEST_DIRECTORIES", "120"))


def find_root(database):
    """Returns the root page of the last commit."""
    return max(struct.unpack_from("<32xQ24xQ", database, meta)[::-1] for meta in (0, PAGE_SIZE))[1]


def lose_last_commit(history, at):
    """Returns the database in which only the meta page of the last commit was written."""
    old, new = (history.moments[index].database for index in (at - 1, at))
    return new[: 2 * PAGE_SIZE] + old[2 * PAGE_SIZE :].ljust(len(new) - 2 * PAGE_SIZE, b"\0")


@pytest.mark.slow
@pytest.mark.parametrize("line", LINES)
def test_a_lost_last_commit_is_saved_exactly(line, tmp_path):
    history = record(line)
    for at in range(30, 150, 8):
        database = history.moments[at].database
        for damaged in (lose_last_commit(history, at), erase(database, {find_root(database)})):
            found, report = salvage(history.write(tmp_path, damaged, history.wal_at(at)))

            assert (found, report.is_exact) == (served(history.moments[at]), True), (at, report)
        # An old page can be a valid root, depending on which free page bbolt took. Zeros never are.
        assert report.way == "earlier-commit", at


@pytest.mark.parametrize("line", LINES)
@pytest.mark.parametrize("database", [b"", bytes(8 * PAGE_SIZE), None], ids=["empty", "zeros", "missing"])
def test_a_wal_from_the_first_entry_needs_no_database(database, line, tmp_path):
    history = record(line, kubernetes_writes)
    history.write(tmp_path, database or b"", history.wal_at(149))
    if database is None:
        (tmp_path / "member/snap/db").unlink()

    found, report = salvage(tmp_path)

    assert (found, report.way, report.is_exact) == (served(history.moments[149]), "wal", True)
    for command in (["verify"], ["keys"], ["restore", "--data-dir", tmp_path / "new"]):
        assert "--salvage" in call_main(command[0], tmp_path, *command[1:]).stderr


@pytest.mark.slow
def test_a_new_wal_does_not_replace_the_keys_from_before_it(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    [member] = cluster.members
    databases = []
    for name, count in ((b"old", 20), (b"new", 40)):
        shutil.rmtree(member.data_dir / "member", ignore_errors=True)
        cluster.start()
        for number in range(count):
            connect(cluster).put(b"/%s/%d" % (name, number), b"value")
        cluster.stop()
        databases.append(member.db.read_bytes())
    member.db.write_bytes(databases[0])

    (_, found, _), report = salvage(member.data_dir)

    assert {b"/old/0", b"/old/19", b"/new/39"} <= found.keys()
    assert not report.is_exact


@pytest.mark.slow
def test_the_database_of_another_member_does_not_replace_the_wal(tmp_path):
    history = record("3.6", kubernetes_writes)

    found, report = salvage(history.write(tmp_path, record().moments[40].database, history.wal_at(149)))

    assert (found, report.way, report.is_exact) == (served(history.moments[149]), "wal", True)


@pytest.mark.slow
def test_an_old_root_page_is_not_trusted(tmp_path):
    history = record("3.4", kubernetes_writes)
    for at in range(30, 150):
        database = bytearray(history.moments[at].database)
        root = find_root(database)
        page = slice(root * PAGE_SIZE, (root + 1) * PAGE_SIZE)
        older = (moment.database[page] for moment in reversed(history.moments[:at]))
        database[page] = next((one for one in older if one and one != database[page]), bytes(PAGE_SIZE))

        found, report = salvage(history.write(tmp_path, database, history.wal_at(at)))

        assert found == served(history.moments[at]) or not report.is_exact, at


@pytest.mark.slow
def test_the_wal_corrects_a_changed_value(tmp_path):
    history = record("3.4", all_requests)
    moment = history.moments[146]
    starts = [at for at in range(0, len(moment.database), PAGE_SIZE) if moment.database[at : at + 16] == b"z" * 16]
    for at in starts:
        database = moment.database[:at] + b"y" + moment.database[at + 1 :]

        found, report = salvage(history.write(tmp_path, database, history.wal_at(146)))

        assert (found, report.is_exact) == (served(moment), True), at
    assert starts


def damage(history, seed, data_dir):
    """Returns the outcome for one damaged directory."""
    moments, dice = history.moments, random.Random(seed)
    end = dice.randrange(30, len(moments))
    stored = end - dice.choice([0, 0, 1, 5, 25])
    database = history.lose_pages(stored, dice) if dice.random() < 0.5 else moments[stored].database
    database = erase(database, dice.sample(range(len(database) // PAGE_SIZE), dice.choice([0, 1, 1, 3])))
    wal = history.wal_at(end)
    damaged = damage_wal(wal, moments[end].wal_end, dice) if dice.random() < 0.5 else None
    try:
        found, report = salvage(history.write(data_dir, database, wal))
    except dcos_etcd.SnapshotError:
        return "refused"
    if not report.is_exact:
        assert report.doubts or report.missing_revisions, seed
        return f"not exact, {'right' if found == served(moments[end]) else 'with a loss'}"
    if found == served(moments[end]):
        return f"exact by {report.way}"
    # Nothing shows that a WAL had further records, unless the database has their writes.
    is_erased = damaged and not any(wal[damaged.start :]) and sum(size for _, size in find_frames(wal)) == damaged.start
    return "whole records erased" if is_erased else "wrongly exact"


@pytest.mark.slow
@pytest.mark.parametrize("line", LINES)
@pytest.mark.parametrize("workload", WORKLOADS)
def test_only_the_right_data_is_called_exact(workload, line, tmp_path):
    share = LINES.index(line) * len(WORKLOADS) + WORKLOADS.index(workload)
    seeds = range(share, DIRECTORIES, len(LINES) * len(WORKLOADS))

    outcomes = {seed: damage(record(line, workload), seed, tmp_path / "etcd") for seed in seeds}

    print(dict(Counter(outcomes.values())))  # noqa: T201 (the result of a long run)
    assert [seed for seed, outcome in outcomes.items() if outcome == "wrongly exact"] == []


@pytest.mark.slow
def test_a_directory_of_zeros_gets_one_error(tmp_path):
    data_dir = record().write(tmp_path / "etcd", bytes(8 * PAGE_SIZE), bytes(PAGE_SIZE))

    plain, done = (call_main("restore", data_dir, "--data-dir", tmp_path / "new", *x) for x in ([], ["--salvage"]))

    assert "--salvage" not in plain.stderr
    assert (done.returncode, done.stderr.count("error: ")) == (1, 1)
    assert "nothing can be saved" in done.stderr
    assert not (tmp_path / "new").exists()


@pytest.mark.slow
def test_a_directory_without_a_member_is_refused(tmp_path):
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="needs the data directory of a member"):
        salvage(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("line", LINES)
def test_verify_remarks_on_a_database_that_is_older_than_its_snap_file(line):
    with Cluster(1, binaries=find_etcd(line), extra_args=(*QUICK_START, "--snapshot-count=10")) as cluster:
        [member] = cluster.members
        connect(cluster).put(b"/first", b"")
        member.stop()
        old = member.db.read_bytes()
        cluster.start()
        for number in range(30):
            connect(cluster).put(b"/key/%d" % number, b"")
        member.stop()
        whole = dcos_etcd.verify(member.data_dir, skip_hash_check=True)
        member.db.write_bytes(old)

        report = dcos_etcd.verify(member.data_dir, skip_hash_check=True)

        assert not any("would not start" in warning for warning in whole.warnings)
        assert "would not start on this directory" in report.warnings[-1]
        assert "older than the .snap file" in report.warnings[-1]
        assert len(salvage(member.data_dir)[0][1]) == 31
