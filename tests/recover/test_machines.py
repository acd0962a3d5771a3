"""Checks that the simulated machines are as strict as real ones, where the other tests rely on it."""

from __future__ import annotations

from pathlib import Path

import pytest

from support.machines.etcd_machines import ManagedMachines
from support.machines.hosts import as_operator
from support.needs import needs
from support.waiting import wait_until

pytestmark = [needs("machines"), pytest.mark.slow]


def test_machines_behave_like_servers_with_systemd(tmp_path: Path) -> None:
    with ManagedMachines(tmp_path / "machines", "m") as cluster:
        workstation = cluster.enable_ssh().machine
        first, second, _ = cluster.machines

        def read(name: str) -> str:
            return first.machine.run_checked("systemctl", "show", "--value", "-p", name, "etcd").strip()

        assert workstation.run_checked("ssh", "m1", "id -un; sudo -n id -un") == "admin\nroot\n"
        assert "backup" in workstation.run_checked(*as_operator("ssh", second.ip, "dcos-etcdctl --help"))
        assert "Access denied" in workstation.run("ssh", "m1", "systemctl start etcd").stderr

        first.systemctl("start", "--no-block", "etcd")
        wait_until(lambda: first.host_path("/var/lib/etcd/member/wal").exists())
        assert read("ActiveState") == "activating"
        second.systemctl("start", "etcd")
        first.connect().put(b"key", b"value")

        first.systemctl("kill", "--signal=KILL", "etcd")
        wait_until(lambda: (read("NRestarts"), read("ActiveState")) == ("1", "active"))

        first.power_off()
        first.power_on()
        workstation.run_checked("ssh", "m1", "sudo -n systemctl start etcd")
        assert first.connect().read_keys().keys() == {b"key"}
