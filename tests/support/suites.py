"""Sorts the tests into suites, of which `--suite` chooses one. Each suite has a goal in the Makefile."""

from __future__ import annotations

import re

import pytest

from dcos_etcd.testing._releases import ReleaseChoice
from support.etcd.releases import NEWEST, find_etcd
from support.paths import TESTS

SUITES = {
    "basic": {"basic"},
    "versions": {"versions", "basic"},
    "safeguards": {"safeguards"},
    "long": {"long"},
    "integrations": {"integrations"},
    "root": {"root"},
    "machines-sample": {"machines-sample"},
    "machines": {"machines", "machines-sample"},
}
"""The lists in `tests/suites` from which each suite takes tests. They name directories, files, functions and cases."""

VERSION = re.compile(r"3\.[4-7](\.\d+)?")


def read_list(name: str) -> list[str]:
    lines = (TESTS / "suites" / f"{name}.txt").read_text().splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def read_entries() -> dict[str, str]:
    """Returns the suite of each entry of the lists."""
    entries = {}
    for suite in SUITES:
        for line in read_list(suite):
            if entries.setdefault(line, suite) != suite:
                raise pytest.UsageError(f"{line} is in the suites {entries[line]} and {suite}")
    return entries


ENTRIES = read_entries()

CI_ENTRIES = set(read_list("ci"))
"""The suite `ci` chooses among the tests of all other suites."""


def list_scopes(node: str) -> list[str]:
    """Returns the names by which a list can choose a test: those of its case, function, file and directories."""
    case = node.removeprefix("tests/")
    parts = case.partition("::")[0].split("/")
    return [case, case.partition("[")[0], *("/".join(parts[:end]) for end in range(len(parts), 0, -1))]


def find_list(node: str) -> str:
    """Returns the list that has the most specific entry for a test or file."""
    return next((ENTRIES[scope] for scope in list_scopes(node) if scope in ENTRIES), "basic")


def list_releases(item: pytest.Item) -> list[str]:
    """Returns the releases of etcd that the parameters of a test, or its mark `etcd`, ask for."""
    values = list(item.callspec.params.values()) if hasattr(item, "callspec") else []
    values += [mark.kwargs.get("version") for mark in item.iter_markers("etcd")]
    chosen = [value.name for value in values if isinstance(value, ReleaseChoice)]
    return chosen + [value for value in values if isinstance(value, str) and VERSION.fullmatch(value)]


def has_test(suite: str, item: pytest.Item) -> bool:
    if suite == "ci":
        return not CI_ENTRIES.isdisjoint(list_scopes(item.nodeid))
    listed = find_list(item.nodeid)
    if listed == "basic" and suite == "versions":
        return bool(list_releases(item))
    if listed == "basic" and suite == "basic":
        # Of a test for several releases, this is the case for the one release that `make test` runs with.
        return all(find_etcd(NEWEST).fits(release) for release in list_releases(item))
    return listed in SUITES[suite]


def needs_file(suite: str, path: str) -> bool:
    """Returns whether a file can have tests of a suite. The others may import packages that are missing."""
    if suite == "ci":
        return any(entry.partition("::")[0] in list_scopes(path) for entry in CI_ENTRIES)
    lists = {name for entry, name in ENTRIES.items() if entry.startswith(f"{path}::")}
    return not SUITES[suite].isdisjoint({find_list(path), *lists})


def check_entries(items: list[pytest.Item]) -> None:
    """Refuses an entry that names nothing, because a renamed test would silently move to the basic suite."""
    known = {scope for item in items for scope in list_scopes(item.nodeid)}
    for entry, suite in [*ENTRIES.items(), *((entry, "ci") for entry in CI_ENTRIES)]:
        path = entry.partition("::")[0]
        if not (TESTS / path).exists() or (path in known and entry not in known):
            raise pytest.UsageError(f"tests/suites/{suite}.txt names {entry}, which does not exist")
