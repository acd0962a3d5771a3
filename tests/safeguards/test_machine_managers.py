"""A member is stopped and started only through a manager that answers, and whose files are unambiguous."""

import os
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from dcos_etcd import DiscoveryError, MemberSetup, RecoveryError
from dcos_etcd._cluster import agent
from dcos_etcd._cluster.examine.survey import check_setup
from dcos_etcd._machine import system
from dcos_etcd._machine.platforms.kubeadm import StaticPod
from dcos_etcd._machine.platforms.systemd import Unit
from dcos_etcd._machine.service import halt
from support.file_trees import read_tree

SETUP = MemberSetup(
    kind="container",
    source="the container etcd",
    name="a",
    data_dir=Path("/no-data"),
    peer_urls=(),
    client_url="",
    tls=None,
    owner=(os.geteuid(), os.getegid()),
)


def write_systemctl(root, code, mode=0o755):
    program = root / "usr/bin/systemctl"
    program.parent.mkdir(parents=True)
    program.write_text(f"#!/bin/sh\n{code}\n")
    program.chmod(mode)
    return program


def test_a_missing_systemctl_is_named(tmp_path):
    with pytest.raises(DiscoveryError, match=f"{tmp_path}/usr/bin/systemctl does not exist"):
        system.systemctl(tmp_path, "stop", "etcd")


@pytest.mark.parametrize(
    ("mode", "message"),
    [(0o755, "'systemctl stop etcd' failed: Access denied"), (0o644, "could not be run: Permission denied")],
)
def test_a_failed_systemctl_is_no_stop(tmp_path, mode, message):
    write_systemctl(tmp_path, "echo Access denied >&2; exit 1", mode)

    with pytest.raises(DiscoveryError, match=message):
        system.systemctl(tmp_path, "stop", "etcd")


def test_the_wait_for_systemctl_has_an_end(tmp_path, monkeypatch):
    write_systemctl(tmp_path, "exec sleep 600")
    monkeypatch.setattr(system, "_TIMEOUT", 0.01)

    with pytest.raises(DiscoveryError, match=r"'systemctl stop etcd' did not finish within 0\.01 s"):
        system.systemctl(tmp_path, "stop", "etcd")


def test_a_unit_whose_state_is_unknown_does_not_count_as_stopped(tmp_path, monkeypatch):
    program = write_systemctl(tmp_path, "echo Failed to connect to bus >&2; exit 1")
    monkeypatch.setattr(system, "_find_program", lambda *_: program)
    unit, message = Unit("etcd.service", tmp_path), "systemctl does not show the state of etcd.service"

    with pytest.raises(DiscoveryError, match=message):
        unit.is_started()
    assert unit.obstacles() == [f"etcd can't be stopped and started: {message}"]


def test_a_manifest_is_never_replaced_by_its_twin(tmp_path):
    for folder in ("manifests", "stopped"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "etcd.yaml").write_text(folder)
    files = read_tree(tmp_path)

    with pytest.raises(RecoveryError, match="both exist; move the outdated one"):
        StaticPod(tmp_path / "manifests/etcd.yaml", tmp_path / "data").start()

    assert read_tree(tmp_path) == files


def test_a_member_without_a_manager_is_not_recovered():
    with pytest.raises(RecoveryError, match="the etcd of the container etcd can't be stopped and started"):
        check_setup(SETUP, None)


def test_a_container_is_not_recovered_from_its_host():
    with pytest.raises(RecoveryError, match="reach it with --containers or --statefulset"):
        check_setup(replace(SETUP, kind="docker"), None)


def test_a_distribution_that_hides_its_settings_is_not_examined(monkeypatch):
    setup = replace(SETUP, kind="k0s", obstacles=("k0s manages this etcd",))
    monkeypatch.setattr(agent, "discover_member", Mock(return_value=setup))

    with pytest.raises(RecoveryError, match="k0s manages this etcd"):
        agent.Agent(Mock(), ExitStack()).on_examine(None, ())


def test_an_etcd_between_two_restarts_does_not_count_as_stopped():
    service = Mock(**{"list_users.return_value": [], "is_started.return_value": True})

    with pytest.raises(RecoveryError, match="it is still being started"):
        halt(service, SETUP.data_dir, Mock(), timeout=0)
