"""Decrypted data stays private: no other user reaches a drill, and temporary plaintext is only in `$TMPDIR`."""

import os
import stat
from contextlib import suppress
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, run
from support.faults.small_disk import mount_tmpfs
from support.needs import needs
from support.stores.age import KEYS


@pytest.fixture
def encrypted(archive, tmp_path):
    """An encrypted archive, and the flag with its private key."""
    path = tmp_path / "nas" / "etcd.tar.zst.age"
    path.parent.mkdir()
    dcos_etcd.export(archive, path, recipients=KEYS[0].public)
    return path, f"--identity={KEYS[0].write(tmp_path / 'key')}"


def list_sockets(pid):
    """Returns the inodes of the sockets of a process."""
    inodes = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            found = descriptor.stat()
            inodes |= {str(found.st_ino)} if stat.S_ISSOCK(found.st_mode) else set()
    return inodes


def test_a_drill_listens_only_in_its_private_directory(archive, tmp_path, monkeypatch):
    """The directory has a path that is too long for a socket, and that no URL can have."""
    scratch, start, modes = tmp_path / ("long, odd% " * 12), Cluster.start, []
    scratch.mkdir()

    def start_and_look(cluster):
        start(cluster)
        tables = [table for name in ("tcp", "tcp6") if (table := Path("/proc/net", name)).exists()]
        ports = {line.split()[9] for table in tables for line in table.read_text().splitlines()}
        assert [list_sockets(member.pid) & ports for member in cluster.members] == [set()] * 2
        modes.extend(path.parent.stat().st_mode & 0o777 for path in scratch.glob("*/*") if path.is_socket())

    monkeypatch.setattr(Cluster, "start", start_and_look)
    monkeypatch.setenv("TMPDIR", str(scratch))
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")

    result = dcos_etcd.drill(archive, members=2)

    assert (result.ok, modes, list(scratch.iterdir())) == (True, [0o700] * 4, [])
    assert not any("hash" in warning for warning in result.warnings)


def test_plaintext_goes_nowhere_else_if_tmpdir_is_unusable(encrypted, archive, tmp_path):
    path, identity = encrypted
    environment = os.environ | {"TMPDIR": str(tmp_path / "missing")}
    copy, recipient = path.with_name("copy.zip.age"), f"--recipient={KEYS[0].public}"

    for command in (["status", path, identity], ["drill", path, identity], ["export", archive, copy, recipient]):
        done = run(*command, env=environment)
        assert (done.returncode, "set TMPDIR" in done.stderr) == (1, True), done.stderr

    assert list(path.parent.iterdir()) == [path]
    assert run("status", archive, env=environment).returncode == 0


@needs("root")
def test_a_full_tmpdir_is_named(encrypted, tmp_path):
    path, identity = encrypted

    with mount_tmpfs(tmp_path / "small", "4k") as small:
        for command in (
            ["status", path],
            ["drill", path],
            ["export", path, tmp_path / "a.zip"],
            ["restore", path, "--compact", f"--data-dir={tmp_path / 'new'}"],
        ):
            done = call_main(*command, identity, TMPDIR=str(small))
            assert (done.returncode, "set TMPDIR" in done.stderr) == (1, True), done.stderr
