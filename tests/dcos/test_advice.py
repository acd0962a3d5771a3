"""Follows the advice of `diagnostic` on DC/OS masters with each problem.

Each scenario breaks a healthy cluster, runs the commands in the advice, and does the steps that the advice describes in
words. Afterwards the cluster must be healthy and contain all its data.
"""

from __future__ import annotations

import ast
import inspect
from functools import partial
from typing import TYPE_CHECKING

import pytest

from conftest import find_etcd
from dcos.bed import BACKUPS, CLUSTER_STATE, DATA_DIR, NODES, DcosTestBed
from dcos.procedures import (
    diagnose,
    diagnose_until,
    list_commands,
    repeat_diagnosis,
    retry_until_accepted,
    run_command,
    wait_for_finding,
    wait_until_healthy,
)
from dcos_etcd.dcos import _diagnostic
from test_advice import SCENARIOS as SCENARIOS_OF_OTHER_CLUSTERS
from wal_segment import WalSegment

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dcos.bed import Master
    from dcos.procedures import SavedCluster

    Scenario = Callable[[DcosTestBed], None]


MOVE_DATA_DIR = f"mv {DATA_DIR} "
"""The start of the command that an advice uses to replace the data of a master."""


def follow_advice(name: str, advised: Master, broken: Master, command_part: str = "") -> None:
    """Diagnoses the cluster on one master, and runs the commands of the advice on the broken master."""
    for command in list_commands(wait_for_finding(advised, name, command_part)):
        run_command(command, broken)


def restore_on_all_masters(bed: DcosTestBed, commands: list[str]) -> None:
    """Runs the backup commands of an advice, and restores the first backup on all masters."""
    *backups, stop, restore, start = commands
    for command in backups:
        run_command(command, bed.leader)
    archive = restore.split()[-1]
    if not bed.leader.path(archive).exists():
        bed.leader.path(archive.replace(".tar", "-1.tar")).rename(bed.leader.path(archive))
    bed.copy_to_other_masters(bed.leader, archive)
    for command in (stop, restore, start):
        bed.run_on_masters(partial(run_command, command))


def damage_database(master: Master) -> None:
    """Kills etcd, and cuts its database."""
    master.kill()
    with master.path(f"{DATA_DIR}/member/snap/db").open("r+b") as file:
        file.truncate(10_000)


def change_value_in_database(master: Master, new: bytes) -> None:
    """Changes a value in the database of one master, so that it differs from the other masters."""
    master.stop()
    file = master.path(f"{DATA_DIR}/member/snap/db")
    pages = file.read_bytes()
    assert b"changed after the backup" in pages
    file.write_bytes(pages.replace(b"changed after the backup", new))
    master.start(wait=True)


def remove_member(bed: DcosTestBed, master: Master) -> None:
    [gone] = [member for member in bed.leader.member_list() if member["name"] == master.name]
    retry_until_accepted(lambda: bed.leader.etcdctl("member", "remove", f"{gone['ID']:x}"))


SCENARIOS: list[tuple[tuple[str, ...], Scenario]] = []
"""The ids of the findings whose advice a scenario follows, and the scenario."""


def follows_advice_of(*names: str) -> Callable[[Scenario], Scenario]:
    def add_scenario(scenario: Scenario) -> Scenario:
        SCENARIOS.append((names, scenario))
        return scenario

    return add_scenario


# One master. The leading master of DC/OS is never the broken one, but etcd's leader can be.


@follows_advice_of("local-etcd-silent", "data-dir-write-cut-off")
def start_a_master_after_a_power_failure(bed: DcosTestBed) -> None:
    """This is the first scenario, because the log must contain a large record. After a restore it has none."""
    broken = bed.masters[2]
    broken.kill()
    WalSegment(broken.path(DATA_DIR)).append_torn_record()

    [cut_off] = [finding for finding in diagnose(broken)["findings"] if finding["id"] == "data-dir-write-cut-off"]
    assert cut_off["advice"].startswith("Nothing to do: etcd repairs it when it starts")
    follow_advice("local-etcd-silent", broken, broken)


@follows_advice_of("member-unreachable")
def replace_data_with_which_etcd_does_not_start(bed: DcosTestBed) -> None:
    damage_database(bed.masters[2])

    follow_advice("member-unreachable", bed.leader, bed.masters[2], MOVE_DATA_DIR)


@follows_advice_of("data-dir-damaged")
def replace_damaged_data(bed: DcosTestBed) -> None:
    damage_database(bed.masters[2])

    follow_advice("data-dir-damaged", bed.masters[2], bed.masters[2], MOVE_DATA_DIR)


@follows_advice_of("data-dir-missing")
def start_a_master_without_data(bed: DcosTestBed) -> None:
    bed.masters[2].kill()
    bed.masters[2].lose_data()

    follow_advice("data-dir-missing", bed.masters[2], bed.masters[2])


@follows_advice_of("start-file-missing")
def write_start_files_again(bed: DcosTestBed) -> None:
    broken = bed.masters[2]
    broken.kill()
    nodes, state = (broken.path(path) for path in (NODES, CLUSTER_STATE))
    before = nodes.read_text().strip()
    state.unlink()

    follow_advice("start-file-missing", broken, broken)
    assert [nodes.read_text().strip(), state.read_text().strip()] == [before, "existing"]


@follows_advice_of("expected-member-missing")
def add_a_removed_master(bed: DcosTestBed) -> None:
    remove_member(bed, bed.masters[2])

    follow_advice("expected-member-missing", bed.leader, bed.masters[2], MOVE_DATA_DIR)


@follows_advice_of("member-unstarted")
def add_a_master_whose_member_was_added_too_early(bed: DcosTestBed) -> None:
    broken = bed.masters[2]
    remove_member(bed, broken)
    broken.kill()
    broken.lose_data()
    retry_until_accepted(lambda: bed.leader.etcdctl("member", "add", broken.name, f"--peer-urls={broken.peer_url}"))

    follow_advice("member-unstarted", bed.leader, broken, "member remove")


@follows_advice_of("key-space-mismatch")
def replace_wrong_data(bed: DcosTestBed) -> None:
    change_value_in_database(bed.masters[2], b"CHANGED after the backup")

    follow_advice("key-space-mismatch", bed.leader, bed.masters[2], MOVE_DATA_DIR)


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
    repeat_diagnosis(findings["masters-not-members"], bed.leader)
    repeat_diagnosis(findings["not-a-master"], bed.masters[1])


# All masters


@follows_advice_of("key-space-mismatch")
def choose_data_without_a_majority(bed: DcosTestBed) -> None:
    change_value_in_database(bed.masters[1], b"CHANGED after the backup")
    change_value_in_database(bed.masters[2], b"changed AFTER the backup")

    restore_on_all_masters(bed, list_commands(wait_for_finding(bed.leader, "key-space-mismatch")))


@follows_advice_of("masters-split")
def unite_masters_of_different_clusters(bed: DcosTestBed) -> None:
    archive = f"{BACKUPS}/split.tar.gz"
    bed.leader.run_cli_checked("backup", archive)
    bed.copy_to_other_masters(bed.leader, archive)
    bed.stop()
    bed.run_on_masters(lambda master: master.run_cli_checked("restore", archive, "--masters", master.ip))
    bed.start()

    restore_on_all_masters(bed, list_commands(wait_for_finding(bed.leader, "masters-split")))


@follows_advice_of("quorum-lost")
def restore_after_most_masters_lost_their_data(bed: DcosTestBed) -> None:
    for master in bed.masters[1:]:
        master.kill()
        master.lose_data()
    finding = wait_for_finding(bed.leader, "quorum-lost")

    assert "etcdctl member" not in finding["advice"]
    start, *restore = list_commands(finding)
    for master in bed.masters[1:]:
        run_command(start, master)
    restore_on_all_masters(bed, restore)


@pytest.fixture(scope="module")
def healthy_bed(
    machines: type[DcosTestBed], past: Callable[..., SavedCluster], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[DcosTestBed]:
    """A healthy cluster, which each test breaks and repairs. DC/OS adds masters without data to it."""
    with machines(tmp_path_factory.mktemp("advice") / "bed", 3, find_etcd("3.4")) as bed:
        past().copy_to(bed)
        for master in bed.masters:
            # Otherwise a cluster must be healthy for five seconds before a member can join.
            master.configure(REGISTERED_MASTERS=" ".join(bed.ips), ETCD_STRICT_RECONFIG_CHECK="false")
        bed.start()
        yield bed


@pytest.mark.parametrize("scenario", [scenario for _, scenario in SCENARIOS], ids=lambda scenario: scenario.__name__)
def test_advice_repairs_the_masters(healthy_bed: DcosTestBed, scenario: Scenario) -> None:
    state = healthy_bed.leader.read_state()

    scenario(healthy_bed)

    healthy_bed.run_on_masters(lambda master: master.wait())
    wait_until_healthy(healthy_bed.leader)
    for found in healthy_bed.run_on_masters(lambda master: master.read_state()):
        assert found == state


FOLLOWED_BY_OTHER_TESTS = {"certificate-unreadable", "data-dir-unreadable", "master-not-restored", "unexpected-member"}
"""The ids of the findings whose advice `test_diagnostic.py` or `test_ghosts.py` follows."""

SAME_AS_ON_OTHER_CLUSTERS = {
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
    "key-space-not-compared",
    "linearizable-read-failed",
    "member-is-learner",
    "member-list-mismatch",
    "mixed-versions",
    "no-leader",
    "raft-index-lagging",
    "serializable-read-failed",
    "slow-read",
    "version-loses-data",
}
"""The ids of findings whose advice `tests/test_advice.py` follows.

On DC/OS, their commands are the same apart from endpoints and certificates, or they have no commands.
"""


def test_each_finding_has_a_scenario() -> None:
    """A new finding needs a scenario or an entry in one of the sets above."""
    of_other_clusters = {name for names, _ in SCENARIOS_OF_OTHER_CLUSTERS for name in names}
    of_dcos = set()
    for node in ast.walk(ast.parse(inspect.getsource(_diagnostic))):
        match node:
            case ast.Call(func=ast.Name("_make_finding"), args=[ast.Constant(str(name)), *_]):
                of_dcos.add(name)

    followed = {name for names, _ in SCENARIOS for name in names} | FOLLOWED_BY_OTHER_TESTS
    assert of_dcos <= followed
    assert followed | SAME_AS_ON_OTHER_CLUSTERS == of_dcos | of_other_clusters
