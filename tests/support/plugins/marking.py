"""Gives each test the markers of its needs, and installs what the chosen tests need."""

import fcntl
import json
import os
import re
import subprocess
import sys

import pytest

from dcos_etcd.testing._releases import ReleaseChoice
from support import needs
from support.etcd.releases import NEWEST, find_etcd
from support.needs import NEEDS
from support.paths import ROOT

VERSION = re.compile(r"3\.[4-7](\.\d+)?")

NEWEST_ETCD = find_etcd(NEWEST)

FAILED_GOALS = pytest.StashKey[set]()

# The tests of one group run in one process. Two cores carry one set of machines, and one shared control plane.
GROUPS = ("machines", "kubernetes")


def pytest_addoption(parser):
    parser.addoption("--install", action="store_true", help="let make install what the chosen tests need")


def pytest_configure(config):
    config.addinivalue_line("markers", "slow: runs only in `make test-all`")
    config.addinivalue_line("markers", "slow_with_older_etcd: only the cases with the newest etcd are not slow")
    config.addinivalue_line("markers", "extra: has one of the following needs, so `make test` leaves it out")
    for name, need in NEEDS.items():
        config.addinivalue_line("markers", f"{name}: needs {need.description}")
    if hasattr(config, "workerinput"):
        config.option.loadgroup = True  # the worker then reports the group of each test


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    from support.workers import WorkerScheduling  # noqa: PLC0415 - a run without workers needs no pytest-xdist

    # Keep the order of the files, so that slow tests do not start last.
    config.option.loadscopereorder = False
    return WorkerScheduling(config, log)


def make_fixture(name):
    @pytest.fixture(scope="session", name=f"needs_{name}")
    def need():
        """Only marks the tests that depend on it."""

    return need


globals().update({f"needs_{name}": make_fixture(name) for name in NEEDS})


def list_releases(item):
    """Returns the releases of etcd that the parameters of a test, or its mark `etcd`, ask for."""
    values = list(item.callspec.params.values()) if hasattr(item, "callspec") else []
    values += [mark.kwargs.get("version") for mark in item.iter_markers("etcd")]
    chosen = [value.name for value in values if isinstance(value, ReleaseChoice)]
    return chosen + [value for value in values if isinstance(value, str) and VERSION.fullmatch(value)]


def has_older_etcd(item):
    return not all(map(NEWEST_ETCD.fits, list_releases(item)))


def find_needs(item):
    """A single case of a test can't ask for a fixture, so its parameter has the marker itself."""
    found = {name for name in NEEDS if f"needs_{name}" in item.fixturenames or item.get_closest_marker(name)}
    if has_older_etcd(item):
        found.add("releases")
    return needs.expand(found)


def pytest_itemcollected(item):
    found = find_needs(item)
    for name in (*sorted(found), *(["extra"] if found else [])):
        item.add_marker(name)
    if item.get_closest_marker("slow_with_older_etcd") and has_older_etcd(item):
        item.add_marker("slow")
    if not found.isdisjoint(("kubeadm", "docker")):
        item.add_marker(pytest.mark.timeout(1800))
    group = next((name for name in GROUPS if name in found), None)
    if group and item.config.pluginmanager.hasplugin("xdist"):
        item.add_marker(pytest.mark.xdist_group(group))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """The groups take longest, so they start first."""
    items.sort(key=lambda item: [not item.get_closest_marker(name) for name in GROUPS])


def list_goals(items):
    found = {name for item in items for name in NEEDS if item.get_closest_marker(name)}
    return list(dict.fromkeys(goal for name in NEEDS if name in found for goal in NEEDS[name].goals))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session):
    config = session.config
    if config.getoption("install") and not config.getoption("collectonly"):
        goals = list_goals(item for item in session.items if not lacks_root(item))
        config.stash[FAILED_GOALS] = install_once(config, goals)


def install_once(config, goals):
    """Returns the goals that have failed. The first worker makes them, and the others wait for its result."""
    run = getattr(config, "workerinput", {}).get("testrunuid")
    with (config.cache.mkdir("needs") / "installed.json").open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        result = json.loads(file.read() or "{}")
        if run is None or result.get("run") != run:
            result = {"run": run, "failed": [goal for goal in goals if not make(goal, config)]}
            file.truncate(0)
            json.dump(result, file)
    return set(result["failed"])


def make(goal, config):
    with config.pluginmanager.getplugin("capturemanager").global_and_fixture_disabled():
        # Only the error stream of a worker reaches the terminal.
        command = [ROOT / "tools/timed_make.sh", goal]
        return subprocess.run(command, cwd=ROOT, stdout=sys.__stderr__, check=False).returncode == 0


def lacks_root(item):
    return item.get_closest_marker("root") is not None and os.geteuid() != 0


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    needs.declared = {name for name in NEEDS if item.get_closest_marker(name)}
    if lacks_root(item):
        pytest.skip("needs root")
    for goal in list_goals([item]):
        if goal in item.config.stash.get(FAILED_GOALS, ()):
            pytest.skip(f"`make {goal}` has failed; its output is above")
