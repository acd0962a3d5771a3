"""Follows the advice of `diagnostic` on DC/OS masters with each problem.

Each scenario breaks a healthy cluster, runs the commands in the advice, and does the steps that the advice describes in
words. Afterwards the cluster must be healthy and contain all its data.
"""

from __future__ import annotations

import inspect
import os
import re
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import pytest

from dcos.machines.procedures import (
    diagnose_until,
    follow_advice,
    repeat_diagnosis,
    run_command,
    wait_for_finding,
    wait_until_healthy,
)
from dcos_etcd.dcos import _diagnostic
from support.etcd.diagnosing import Scenarios, list_core_finding_ids, list_manual_commands
from support.etcd.gateway import delete_op
from support.etcd.wal_segment import WalSegment
from support.machines.bed import BACKUPS, CLUSTER_STATE, DATA_DIR, NODES, DcosTestBed
from support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dcos.machines.procedures import SavedCluster
    from support.machines.bed import Master

SCENARIOS = Scenarios[DcosTestBed]()
follows_advice_of = SCENARIOS.follows_advice_of

MOVE_DATA_DIR = f"mv {DATA_DIR} "
"""A part of the advice that replaces the data of a master."""

BUMP = 1_000_000_000
"""The number that each advised restore adds to the revision."""

THIRD_BACKUP = "-3.tar.gz"
"""A part of the advice that saves the keys of all three masters."""


def restore_on_all_masters(bed: DcosTestBed, commands: list[str]) -> None:
    """Runs the backup commands of an advice, and restores the first backup on all masters."""
    *backups, stop, restore, start = commands
    for command in (one for one in backups if " diff " not in one):
        # Without a quorum, a backup waits for this timeout.
        run_command(f"ETCDCTL_COMMAND_TIMEOUT=2s {command}", bed.leader)
    archive = restore.split()[2].replace("/root/", f"{BACKUPS}/")
    if not bed.leader.path(archive).exists():
        bed.leader.path(archive.replace(".tar", "-1.tar")).rename(bed.leader.path(archive))
    bed.copy_to_all(archive)
    for command in (stop, restore, start):
        bed.run_on_each(partial(run_command, command))


def change_value_in_database(master: Master, new: bytes) -> None:
    """Changes a value in the database of one master, so that it differs from the other masters."""
    file, old = master.path(f"{DATA_DIR}/member/snap/db"), b"changed after the backup"
    wait_until(lambda: old in file.read_bytes())  # a new member has not written it yet
    master.stop()
    file.write_bytes(file.read_bytes().replace(old, new))
    master.start(wait=True)


def remove_member(bed: DcosTestBed, master: Master) -> None:
    [gone] = [member for member in bed.leader.member_list() if member["name"] == master.name]
    bed.leader.etcdctl("member", "remove", f"{gone['ID']:x}")


# One master. The leading master of DC/OS is never the broken one, but etcd's leader can be.


@follows_advice_of("local-etcd-silent", "data-dir-write-cut-off")
def start_a_master_after_a_power_failure(bed: DcosTestBed) -> None:
    broken = bed.masters[2]
    # The log needs a large record. The second request is answered only when the first one is in the log file.
    for key in (b"absent" * 1000, b"absent"):
        broken.connect().transact([delete_op(key)])
    broken.kill()
    WalSegment(broken.path(DATA_DIR)).append_torn_record()

    findings = {one["id"]: one for one in diagnose_until(broken, lambda _: True)["findings"]}
    assert findings["data-dir-write-cut-off"]["advice"].startswith("Nothing to do: etcd repairs it when it starts")
    follow_advice(findings["local-etcd-silent"], broken)


@follows_advice_of("data-dir-damaged", "member-unreachable")
def replace_damaged_data(bed: DcosTestBed) -> None:
    """The advice on the other masters first starts etcd, and then has the same commands."""
    broken = bed.masters[2]
    broken.kill()
    os.truncate(broken.path(f"{DATA_DIR}/member/snap/db"), 8192)
    local = list_manual_commands(wait_for_finding(broken, "data-dir-damaged", MOVE_DATA_DIR)["advice"])
    finding = wait_for_finding(bed.leader, "member-unreachable", MOVE_DATA_DIR)

    _, *remote = list_manual_commands(finding["advice"])
    assert [command.partition(".old-")[0] for command in remote] == [command.partition(".old-")[0] for command in local]
    follow_advice(finding, broken)


@follows_advice_of("data-dir-missing")
def start_a_master_without_data(bed: DcosTestBed) -> None:
    bed.masters[2].kill()
    bed.masters[2].lose_data()

    follow_advice(wait_for_finding(bed.masters[2], "data-dir-missing"), bed.masters[2])


@follows_advice_of("data-dir-damaged", "data-dir-missing")
def replace_the_data_on_a_volume(bed: DcosTestBed) -> None:
    broken = bed.masters[2]
    broken.kill()
    broken.mount_data_dir("500m")
    os.truncate(broken.path(f"{DATA_DIR}/member/snap/db"), 8192)
    follow_advice(wait_for_finding(broken, "data-dir-damaged", f"mv {DATA_DIR}/member "), broken)
    wait_until_healthy(bed.leader)

    broken.kill()
    broken.lose_data()
    follow_advice(wait_for_finding(broken, "data-dir-missing"), broken)


@follows_advice_of("start-file-missing")
def write_start_files_again(bed: DcosTestBed) -> None:
    broken = bed.masters[2]
    broken.kill()
    nodes, state = (broken.path(path) for path in (NODES, CLUSTER_STATE))
    before = nodes.read_text().strip()
    state.unlink()

    follow_advice(wait_for_finding(broken, "start-file-missing"), broken)
    assert [nodes.read_text().strip(), state.read_text().strip()] == [before, "existing"]


@follows_advice_of("expected-member-missing")
def add_a_removed_master(bed: DcosTestBed) -> None:
    remove_member(bed, bed.masters[2])

    follow_advice(wait_for_finding(bed.leader, "expected-member-missing", MOVE_DATA_DIR), bed.masters[2])


@follows_advice_of("member-unstarted")
def add_a_master_whose_member_was_added_too_early(bed: DcosTestBed) -> None:
    broken = bed.masters[2]
    remove_member(bed, broken)
    broken.kill()
    broken.lose_data()
    bed.leader.etcdctl("member", "add", broken.name, f"--peer-urls={broken.peer_url}")

    follow_advice(wait_for_finding(bed.leader, "member-unstarted", "etcdctl member remove"), broken)


@follows_advice_of("key-space-mismatch")
def replace_wrong_data(bed: DcosTestBed) -> None:
    change_value_in_database(bed.masters[2], b"CHANGED after the backup")

    follow_advice(wait_for_finding(bed.leader, "key-space-mismatch", MOVE_DATA_DIR), bed.masters[2])


# The list of masters


@follows_advice_of("masters-unclear", "masters-unknown")
def diagnose_all_masters_without_mesos_dns(bed: DcosTestBed) -> None:
    master = bed.masters[2]
    master.stop_mesos_dns()
    repeat_diagnosis(wait_for_finding(master, "masters-unclear"), master)
    master.path(NODES).unlink()
    repeat_diagnosis(wait_for_finding(master, "masters-unknown"), master)

    master.write_start_files(bed.masters, "existing")
    master.start_mesos_dns()


@follows_advice_of("masters-not-members", "not-a-master")
def correct_a_wrong_list_of_masters(bed: DcosTestBed) -> None:
    wrong_list = "127.0.0.2,127.0.0.3"  # no server listens there
    found = diagnose_until(bed.leader, lambda result: len(result["members"]) == 3, "--masters", wrong_list)

    findings = {finding["id"]: finding for finding in found["findings"]}
    assert not [finding for finding in findings.values() if "etcdctl member" in finding["advice"]]
    assert findings["masters-not-members"]["evidence"].startswith(f"--masters {wrong_list} ")
    repeat_diagnosis(findings["masters-not-members"], bed.leader)
    repeat_diagnosis(findings["not-a-master"], bed.masters[1])


# All masters


@follows_advice_of("key-space-mismatch")
def choose_data_without_a_majority(bed: DcosTestBed) -> None:
    change_value_in_database(bed.masters[1], b"CHANGED after the backup")
    change_value_in_database(bed.masters[2], b"changed AFTER the backup")

    finding = wait_for_finding(bed.leader, "key-space-mismatch", THIRD_BACKUP)
    restore_on_all_masters(bed, list_manual_commands(finding["advice"]))


@follows_advice_of("masters-split")
def unite_masters_of_different_clusters(bed: DcosTestBed) -> None:
    archive = f"{BACKUPS}/split.tar.gz"
    bed.leader.run_cli_checked("backup", archive)
    bed.copy_to_all(archive)
    bed.stop()
    bed.run_on_each(lambda master: master.run_cli_checked("restore", archive, "--masters", master.ip))
    bed.start()

    wait_for_finding(bed.leader, "masters-split")
    finding = wait_for_finding(bed.leader, "own-cluster", THIRD_BACKUP)
    restore_on_all_masters(bed, list_manual_commands(finding["advice"]))


@follows_advice_of("quorum-lost")
def restore_after_most_masters_lost_their_data(bed: DcosTestBed) -> None:
    for master in bed.masters[1:]:
        master.kill()
        master.lose_data()
    finding = wait_for_finding(bed.leader, "quorum-lost")

    assert "etcdctl member" not in finding["advice"]
    _, *restore = list_manual_commands(finding["advice"])
    assert "Never start a member whose data directory is empty" in finding["advice"]
    restore_on_all_masters(bed, restore)


@pytest.fixture(scope="module")
def healthy_bed(past: Callable[..., SavedCluster], tmp_path_factory: pytest.TempPathFactory) -> Iterator[DcosTestBed]:
    """A healthy cluster, which each test breaks and repairs."""
    with past().make_bed(tmp_path_factory.mktemp("advice")) as bed:
        bed.enable_discovery()
        bed.start()
        yield bed


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(one, marks=[] if one.__name__ == "correct_a_wrong_list_of_masters" else pytest.mark.slow)
        for one in SCENARIOS.functions
    ],
)
def test_advice_repairs_the_masters(healthy_bed: DcosTestBed, scenario: Callable[[DcosTestBed], None]) -> None:
    state = healthy_bed.leader.read_state()

    scenario(healthy_bed)

    healthy_bed.wait()
    wait_until_healthy(healthy_bed.leader)
    for found in healthy_bed.run_on_each(lambda master: master.read_state()):
        assert replace(found, revision=state.revision) == state
        assert found.revision == state.revision or found.revision >= state.revision + BUMP


FOLLOWED_BY_OTHER_TESTS = {"certificate-unreadable", "data-dir-unreadable", "master-not-restored", "unexpected-member"}
"""The ids of the findings whose advice `test_enterprise.py` or `test_ghosts.py` follows."""

SAME_AS_ON_OTHER_CLUSTERS = {
    "member-private",
    "peer-gauge-stale",
    "peer-link-broken",
    "peer-links-not-checked",
    "access-denied",
    "alarm-corrupt",
    "alarm-nospace",
    "alarm-unknown",
    "applied-index-lagging",
    "cluster-id-mismatch",
    "cluster-unreachable",
    "database-fragmented",
    "database-near-quota",
    "duplicate-member-id",
    "endpoint-unreachable",
    "even-voter-count",
    "facts-incomplete",
    "key-space-denied",
    "key-space-not-compared",
    "learner-not-compared",
    "linearizable-read-failed",
    "member-is-learner",
    "member-list-mismatch",
    "members-unknown",
    "mixed-versions",
    "name-unresolved",
    "no-leader",
    "peer-url-unused",
    "quorum-unknown",
    "raft-index-lagging",
    "requests-time-out",
    "serializable-read-failed",
    "slow-read",
    "version-loses-data",
}
"""The ids of findings whose advice `tests/diagnose/test_advice.py` follows.

On DC/OS, their commands are the same apart from endpoints and certificates, or they have no commands.
"""


def test_each_finding_has_a_scenario() -> None:
    """A new finding needs a scenario or an entry in one of the sets above."""
    of_dcos = set(re.findall(r'\bid="([a-z-]+)"', inspect.getsource(_diagnostic)))
    # They are the same on every machine.
    of_dcos |= {"data-dir-damaged", "data-dir-missing", "data-dir-unreadable", "data-dir-write-cut-off"}
    of_dcos |= {"local-etcd-silent", "start-file-missing"}

    followed = SCENARIOS.finding_ids | FOLLOWED_BY_OTHER_TESTS
    assert of_dcos <= followed
    assert followed | SAME_AS_ON_OTHER_CLUSTERS == of_dcos | list_core_finding_ids()
