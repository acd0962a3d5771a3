"""Tests a restore by root into a directory of another user, who replaces files by links and directories."""

from __future__ import annotations

import fcntl
import os
import sys
from pathlib import Path

import pytest

import dcos_etcd
from dcos.fake_master.master import MASTERS, OWNER, UNREACHABLE_URL, FakeMaster, FakeMesosDns, restore_on_master
from dcos_etcd import dcos
from support.faults.kill_points import run_on_host, skip_test_without_tracer
from support.needs import needs
from support.paths import TESTS

pytestmark = needs("root")

ATTACK = TESTS / "support" / "faults" / "attack.py"


def attack_restore(directory: Path, trap: str, restore_code: str, part_of_path: str = "") -> None:
    """Gives a directory to the user of etcd and runs `attack.py`. Some restores must fail, and some must succeed."""
    skip_test_without_tracer()
    for path in (directory, *directory.rglob("*")):
        os.chown(path, *OWNER)
    for parent in directory.parents:
        if parent == Path("/tmp"):  # noqa: S108 - pytest's own directory may be below it
            break
        parent.chmod(parent.stat().st_mode | 0o011)

    done = run_on_host(sys.executable, ATTACK, directory, trap, part_of_path, restore_code)

    assert done.returncode == 0, done.stderr
    assert set(done.stdout.split()) == {"0", "1"}


@pytest.mark.parametrize(
    ("state", "trap"),
    [("absent", "own directory"), ("empty", "link"), ("filled", "link"), ("filled", "directory of root")],
)
def test_restore_does_not_change_or_leak_files_of_root(archive: Path, tmp_path: Path, state: str, trap: str) -> None:
    home = tmp_path / "home"
    data_dir = home / "data"
    home.mkdir()
    if state == "filled":
        (data_dir / "fixtures/client").mkdir(parents=True)
        (data_dir / "fixtures/client/key.pem").write_text("key")
    elif state == "empty":
        data_dir.mkdir()
    options = {"data_dir": str(data_dir), "existing": "keep", "copy_entries": ["fixtures"], "owner": OWNER}
    options["accept"] = ["data-elsewhere"]  # the trap looks like a member, and the restore must get past it

    attack_restore(home, trap, f"dcos_etcd.restore({str(archive)!r}, **{options})")


def test_user_of_etcd_gets_no_files_of_root_by_replacing_start_files(machine: FakeMaster, archive: Path) -> None:
    machine.write_old_member()
    options = {"root": str(machine.root), "masters": MASTERS}
    restore_code = (
        f"dcos_etcd._machine.dcos.local_master.MESOS_DNS = {UNREACHABLE_URL!r}\n"
        f"dcos_etcd.dcos.restore({str(archive)!r}, **{options})"
    )

    attack_restore(machine.state_dir, "link", restore_code, "initial-")


@pytest.mark.parametrize("name", ["initial-nodes", "initial-state"])
@pytest.mark.parametrize("kind", ["pipe", "link to /dev/zero", "large file"])
def test_special_or_large_files_are_errors_and_do_not_block(
    machine: FakeMaster, archive: Path, name: str, kind: str
) -> None:
    machine.write_old_member()
    path = machine.state_dir / name
    path.unlink(missing_ok=True)
    if kind == "pipe":
        os.mkfifo(path)
    elif kind == "large file":
        path.write_bytes(b"x" * 100_000)
    else:
        path.symlink_to("/dev/zero")
    os.lchown(path, *OWNER)

    with pytest.raises(dcos_etcd.DcosError, match=f"{name}: .*; remove it, and restore again"):
        restore_on_master(machine, archive)

    assert path.lstat().st_uid == OWNER[0]


def test_a_pipe_as_initial_nodes_does_not_block_a_diagnosis(machine: FakeMaster, mesos_dns: FakeMesosDns) -> None:
    mesos_dns.set_masters("127.93.0.1")
    machine.write("opt/mesosphere/bin/detect_ip", "#!/bin/sh\necho 127.93.0.1\n", 0o755)
    os.mkfifo(machine.state_dir / "initial-nodes")
    os.chown(machine.state_dir / "initial-nodes", *OWNER)

    found = dcos.diagnostic(root=machine.root)

    assert "cluster-unreachable" in {finding.id for finding in found.findings}


@pytest.mark.parametrize("tag", ["restore", "exchange"])
def test_a_locked_directory_of_another_user_does_not_block_a_restore(archive: Path, tmp_path: Path, tag: str) -> None:
    foreign = tmp_path / f".data.{tag}-{1:016x}"
    (foreign / "member").mkdir(parents=True)
    os.chown(foreign, *OWNER)
    descriptor = os.open(foreign, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        dcos_etcd.restore(archive, data_dir=tmp_path / "data")
    finally:
        os.close(descriptor)

    assert (tmp_path / "data/member/snap/db").exists()
    assert (foreign / "member").exists()
