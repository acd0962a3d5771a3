"""The calls of systemctl and journalctl, as CentOS 7 answers them."""

import json
import shlex
import sys

import pytest

from dcos_etcd._machine import server_log, system
from dcos_etcd._machine.discovery import units
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.platforms.base import Condition
from dcos_etcd._machine.platforms.dcos import Dcos
from dcos_etcd._machine.platforms.systemd import Systemd, Unit
from support import systemd_219

ETCD = "etcd.service"


@pytest.fixture
def centos(tree, monkeypatch):
    """Returns a function that sets the units and the journal. An entry is a time, a pid and a message."""
    for name in ("systemctl", "journalctl"):
        command = shlex.join([sys.executable, "-I", "-S", systemd_219.__file__, str(tree / "state"), name])
        tree.write(name, f'#!/bin/sh\nexec {command} "$@"\n').chmod(0o755)
    monkeypatch.setattr(system, "_find_program", lambda _, name: tree / name)
    monkeypatch.setattr(system, "_SEARCH_TIME", 3600)
    return lambda **state: tree.write("state", json.dumps(state))


def test_dependents_are_found_although_properties_are_unknown(centos, tmp_path):
    centos(units={ETCD: {"RequiredBy": "app.service idle.service"}, "app.service": {"ActiveState": "active"}})

    assert Unit(ETCD, tmp_path).dependents() == ("app.service",)


def test_an_unloaded_unit_is_stopped(centos, tmp_path):
    centos(units={ETCD: {}})
    unit = Unit(ETCD, tmp_path)

    assert (unit.obstacles(), unit.is_started()) == ([], False)


def test_a_restart_loop_is_a_failure(centos, tmp_path):
    unit, failures = Unit(ETCD, tmp_path), []
    for pid in (0, 10, 10, 11, 12, 13):
        centos(units={ETCD: {"ActiveState": "activating", "ExecMainPID": pid}})
        failures.append(unit.has_failed())

    assert failures == [False] * 5 + [True]


def test_variables_have_no_quotes_and_commands_keep_specifiers(centos, tree, monkeypatch):
    monkeypatch.setattr(Machine, "is_local", True)
    tree.service('Environment="FLAGS=--initial-cluster a=http://a:2380"', 'ExecStart=/bin/etcd --data-dir "/a b/%p"')
    shown = {
        "Environment": "FLAGS=--initial-cluster a=http://a:2380 OLD=it's gone LAST=1",
        "ExecStart": "{ path=/bin/etcd ; argv[]=/bin/etcd --data-dir /a b/%p ; ignore_errors=no }",
    }
    centos(units={ETCD: shown})
    unit = units.read_unit(Machine(tree.root), ETCD)

    assert unit.variables == {"FLAGS": "--initial-cluster a=http://a:2380", "OLD": "it's gone", "LAST": "1"}
    assert unit.commands == [["/bin/etcd", "--data-dir", "/a b/etcd"]]


def test_the_newest_lines_are_read_unchanged(centos):
    messages = ["took 5µs", r"\uffffffc2", "\x1b[31mred"]
    centos(journal=[(1, 9, "old"), *((2, 9, message) for message in messages), (3, 1, "Stopped")])
    newest = [*((6, message) for message in messages), (None, "Stopped")]

    assert system.read_unit_log(ETCD, 0, 4) == system.read_unit_log(ETCD, 2, 1000) == newest


def test_a_search_counts_only_matches(centos):
    starts = [(1, 9, "restarting member ab12"), (2, 9, "starting member ab12")]
    centos(journal=starts + [(3, 9, "slow request")] * 2000)

    assert system.read_unit_log(ETCD, 0, 1, "starting (local )?member") == [(6, "starting member ab12")]
    assert server_log.has_begun_anew(ETCD, "ab12", 0)


@pytest.mark.usefixtures("centos")
def test_an_endless_journal_ends_at_the_count_or_the_timeout(tree, monkeypatch):
    tree.write("journalctl", "#!/bin/sh\nexec yes line\n")

    assert system.read_unit_log(ETCD, 0, 2, "line") == [(6, "line")] * 2
    monkeypatch.setattr(system, "_SEARCH_TIME", 0.01)
    assert system.read_unit_log(ETCD, 0, 2, "other") == []


@pytest.mark.parametrize(
    ("platform", "mask", "state", "severity", "command"),
    [
        (Systemd(), "masked", "inactive", "critical", "systemctl unmask etcd.service"),
        (Dcos(), "masked-runtime", "active", "warning", "systemctl unmask --runtime etcd.service"),
    ],
)
def test_unmasking_is_a_step_of_its_own(centos, tree, platform, mask, state, severity, command):
    tree.service("ExecStart=/bin/etcd")
    centos(units={ETCD: {"LoadState": "masked", "UnitFileState": mask, "ActiveState": state}})
    setup = tree.discover()
    (finding,) = platform.check(setup, Condition(is_running=state == "active", is_serving=False, hosts=()))

    assert (finding.id, finding.severity, finding.advice.split("\n  ")[1]) == ("unit-masked", severity, command)
    assert platform.read_state(setup, tree.root) == (state, f"the unit {ETCD} is {state} and masked")
    assert "unmask" not in platform.read_controls(setup).start
