"""Restores data directories with lost page writes and damaged WALs, and compares them with what etcd has served."""

import os
import random
import re
import shutil
from collections import Counter

import pytest

import dcos_etcd
from support.etcd.member_history import History, all_requests, damage_wal, kubernetes_writes, plain_writes
from support.etcd.releases import LINES, find_etcd
from support.etcd.wal_segment import find_frames

pytestmark = [pytest.mark.slow, pytest.mark.damages, pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")]

WORKLOADS = (plain_writes, kubernetes_writes, all_requests)
DIRECTORIES = int(os.environ.get("DCOS_ETCD_TEST_DIRECTORIES", "120"))
"""The number of damaged directories of all tests together."""

NAMED_LOSS = re.compile(r"writes after entry \d+,? (they )?are missing|may be missing|newer writes, which are missing")
LIMIT = "A write that the disk has dropped is noticed only if"


def restore(data_dir):
    """Returns the revision, the keys and the leases after a restore, and its warnings."""
    target = data_dir.with_name("restored")
    shutil.rmtree(target, ignore_errors=True)
    report = dcos_etcd.restore(
        data_dir, data_dir=target, skip_hash_check=True, bump_revision=0, accept=["wal-unread", "data-doubtful"]
    )
    with dcos_etcd.open(target / "member/snap/db") as snapshot:
        keys, leases = {entry.key: entry for entry in snapshot.range()}, {lease.id for lease in snapshot.leases}
        return (snapshot.revision, keys, leases), "\n".join(report.warnings)


def served(moment):
    return moment.revision, moment.keys, moment.leases


def try_damage(history, seed, data_dir):
    """Returns the outcome for one damaged directory."""
    moments, dice = history.moments, random.Random(seed)
    end = dice.randrange(30, len(moments))
    stored = end - dice.choice([0, 0, 1, 5, 25])
    has_lost_pages, has_damaged_wal = dice.choice([(True, False), (True, False), (True, True), (False, True)])
    database = history.lose_pages(stored, dice) if has_lost_pages else moments[stored].database
    wal = history.wal_at(end)
    damaged = damage_wal(wal, moments[end].wal_end, dice) if has_damaged_wal else None
    try:
        found, warnings = restore(history.write(data_dir, database, wal))
    except dcos_etcd.SnapshotError:
        assert has_lost_pages, seed
        return "refused"
    if not has_lost_pages and "etcd 3.4 has rejected" not in warnings:
        is_before = damaged.stop <= moments[stored - 2].wal_end
        whole = [at for at in range(stored, end + 1) if is_before or moments[at].wal_end <= damaged.start]
        assert found in map(served, moments[max(whole, default=stored) : end + 1]), (seed, warnings)
    if found == served(moments[end]):
        return "exact"
    if NAMED_LOSS.search(warnings):
        return "named loss"
    if damaged and not any(wal[damaged.start :]) and sum(size for _, size in find_frames(wal)) == damaged.start:
        return "whole records erased"
    # The comparison with the database ends at damage in the entries that the database has applied.
    is_unproven = has_lost_pages and damaged is not None and damaged.start < moments[stored].wal_end
    return "stated limit" if is_unproven and LIMIT in warnings else "silently wrong"


@pytest.mark.parametrize("line", LINES)
@pytest.mark.parametrize("workload", WORKLOADS)
def test_a_damaged_directory_is_exact_or_names_its_loss(workload, line, tmp_path):
    history = History.record(find_etcd(line), workload, 150, seed=line)
    share = LINES.index(line) * len(WORKLOADS) + WORKLOADS.index(workload)
    seeds = range(share, DIRECTORIES, len(LINES) * len(WORKLOADS))
    for at in range(149, 0, -max(1, 750 // len(seeds))):
        data_dir = history.write(tmp_path / "etcd", history.moments[at - 1].database, history.wal_at(at))
        found, warnings = restore(data_dir)
        assert found == served(history.moments[at]) or (line == "3.4" and "etcd 3.4 has rejected" in warnings)

    outcomes = {seed: try_damage(history, seed, tmp_path / "etcd") for seed in seeds}

    print(dict(Counter(outcomes.values())))  # noqa: T201 (the result of a long run)
    assert [seed for seed, outcome in outcomes.items() if outcome == "silently wrong"] == []
