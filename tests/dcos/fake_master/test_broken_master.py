"""A restore changes nothing on a master whose scripts or files are broken."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

from dcos.fake_master.master import FakeMaster, restore_on_master
from dcos_etcd import DcosError, InvalidArgumentError
from dcos_etcd._machine.dcos import local_master
from support.needs import needs

pytestmark = needs("root")


@pytest.fixture
def machine(machine: FakeMaster) -> FakeMaster:
    machine.write_old_member()
    return machine


def check_refused(
    machine: FakeMaster, archive: Path, message: str, error: type[Exception] = DcosError, **options: Any
) -> None:
    before = machine.read_state_dir()

    with pytest.raises(error, match=message):
        restore_on_master(machine, archive, **options)

    assert machine.read_state_dir() == before


def test_detect_ip_hangs(machine: FakeMaster, archive: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    machine.write(local_master.DETECT_IP, "#!/bin/sh\nexec sleep 600\n", 0o755)
    monkeypatch.setattr(local_master, "_DETECT_IP_TIMEOUT", 0.01)

    check_refused(machine, archive, "detect_ip did not finish within")


def test_detect_ip_is_not_executable(machine: FakeMaster, archive: Path) -> None:
    (machine.root / local_master.DETECT_IP).chmod(0o644)

    check_refused(machine, archive, "detect_ip could not be run: Permission denied")


def test_the_configuration_is_missing(machine: FakeMaster, archive: Path) -> None:
    (machine.root / local_master.CONFIG).unlink()

    check_refused(machine, archive, "config.json: No such file.*open or enterprise")


def test_the_user_of_etcd_is_missing(machine: FakeMaster, archive: Path) -> None:
    machine.write("etc/passwd", "root:x:0:0::/:/bin/sh\n")

    check_refused(machine, archive, "etc/passwd has no user dcos_etcd")


def test_only_root_restores(machine: FakeMaster, archive: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)

    check_refused(machine, archive, "only root can restore", PermissionError)


def test_old_data_is_either_kept_or_discarded(machine: FakeMaster, archive: Path) -> None:
    check_refused(machine, archive, "'refuse' is not possible on a master", InvalidArgumentError, existing="refuse")
