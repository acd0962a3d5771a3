"""Gives the tests the marks by which `make quick`, `make test` and `make test-all` choose among them."""

from __future__ import annotations

import os
from collections import defaultdict

import pytest

from support.paths import TESTS

MARKS = {
    "machines": "the test boots machines; `make test-all` runs it",
    "covering": "`make test` runs this test, although it boots machines",
    "slow": "`make quick` leaves the test out, because it is in tests/slow.txt or starts an object store",
}

MACHINES = ("dcos/machines", "discovery/test_machines.py", "docs/test_procedures.py", "recover")

WITHOUT_MACHINES = ("dcos/machines/test_advice.py::test_each_finding_has_a_scenario", "recover/test_arguments.py")

COVERING = (
    # Each set-up, each release of etcd, and both releases of Debian.
    "recover/test_services.py::test_recovers_and_undoes_without_flags[debian-3.4]",
    "recover/test_services.py::test_recovers_and_undoes_without_flags[hardway-3.5]",
    "recover/test_services.py::test_recovers_and_undoes_without_flags[rhel-3.7-trixie]",
    "recover/test_services.py::test_members_that_compare_hashes_start_one_by_one[kubespray]",
    "recover/test_set_ups.py::test_enterprise_master_needs_no_flags[enterprise]",
    "dcos/machines/test_guide.py",
    "discovery/test_machines.py",
    # Each command that acts on machines, and each way of `recover`.
    "docs/test_procedures.py::test_replace_a_lost_member[hardway]",
    "recover/test_advice.py::test_the_writes_in_the_wal_of_a_damaged_member_are_kept",
    "recover/test_causes.py::test_a_damaged_member_of_three_is_replaced[database-truncated]",
    "recover/test_causes.py::test_the_only_member_is_salvaged",
    "recover/test_evidence.py::test_deposed_leader_is_behind_although_its_revision_is_higher",
    "recover/test_evidence.py::test_survivor_that_has_missed_writes_is_behind_by_their_number",
    "recover/test_kills.py::test_another_machine_ends_a_killed_recovery[systemd-exchange-on-1---resume]",
    "recover/test_kills.py::test_another_machine_ends_a_killed_recovery[systemd-exchange-on-1---undo]",
    "recover/test_platforms.py::test_each_step_is_the_smallest_one_of_the_distribution[k3s]",
    "recover/test_python.py::test_coroutines_recover_and_undo",
    "recover/test_replace.py::test_refuses_a_member_that_has_the_only_new_writes",
)

STARTING_A_STORE = (
    "docs/test_docs.py::test_every_code_block_runs",
    "docs/test_docstrings.py",
    "other_tools/test_directories.py::test_names_the_directories_below_a_path",
    "other_tools/test_directories.py::test_reads_the_directory_of_each_tool",
)
"""The tests that start an object store without naming its fixture as an argument."""

SLOW_LIST = TESTS / "slow.txt"

MAX_SECONDS, MAX_SECONDS_PER_CASE = 2.0, 0.5
"""A test function that takes longer is written to `SLOW_LIST`."""


def list_scopes(node: str) -> set[str]:
    """Returns the names by which a list can choose a test: those of its case, function, file and directories."""
    case = node.removeprefix("tests/")
    parts = case.partition("::")[0].split("/")
    return {case, function_of(node), *("/".join(parts[:end]) for end in range(1, len(parts) + 1))}


def function_of(node: str) -> str:
    return node.removeprefix("tests/").partition("[")[0]


def add_marks(config: pytest.Config, items: list[pytest.Item]) -> None:
    slow = {*SLOW_LIST.read_text().splitlines(), *STARTING_A_STORE}
    unused = {*MACHINES, *WITHOUT_MACHINES, *COVERING, *STARTING_A_STORE}
    for item in items:
        scopes = list_scopes(item.nodeid)
        unused -= scopes
        marks = {
            "machines": scopes.intersection(MACHINES) and scopes.isdisjoint(WITHOUT_MACHINES),
            "covering": scopes.intersection(COVERING),
            "slow": scopes & slow or "object_store_server" in item.fixturenames,
        }
        for name in filter(marks.get, marks):
            item.add_marker(name)
    if unused and config.args_source == config.ArgsSource.TESTPATHS and not config.getoption("ignore"):
        raise pytest.UsageError(f"{__file__} names tests that don't exist: {', '.join(sorted(unused))}")


def update_slow_list(reports: list[pytest.TestReport]) -> None:
    """With `DCOS_ETCD_UPDATE_SLOW=1`, decides anew about each test function that has run."""
    if not os.environ.get("DCOS_ETCD_UPDATE_SLOW"):
        return
    seconds, cases = defaultdict(float), defaultdict(set)
    for report in reports:
        if "machines" not in report.keywords:
            seconds[function_of(report.nodeid)] += report.duration
            cases[function_of(report.nodeid)].add(report.nodeid)
    slow = {name for name in seconds if seconds[name] > min(MAX_SECONDS, MAX_SECONDS_PER_CASE * len(cases[name]))}
    kept = set(SLOW_LIST.read_text().splitlines()) - seconds.keys()
    SLOW_LIST.write_text("".join(f"{name}\n" for name in sorted(kept | slow)))
