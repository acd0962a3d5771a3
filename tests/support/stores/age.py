"""Keys for encrypted backups, and the real programs `age`, `age-keygen` and `ssh-keygen`."""

from __future__ import annotations

import shutil
import subprocess
from typing import TYPE_CHECKING, NamedTuple

import pytest

if TYPE_CHECKING:
    from pathlib import Path

    from dcos_etcd import Repository
    from dcos_etcd.testing import Cluster


class Key(NamedTuple):
    """A key pair of `age-keygen` that protects only test data."""

    private: str
    public: str

    def write(self, path: Path) -> Path:
        """Write the private key as `age-keygen` does, and return the path."""
        path.touch(0o600)
        path.write_text(f"# public key: {self.public}\n{self.private}\n")
        return path


KEYS = (
    Key(
        "AGE-SECRET-KEY-1297ZR9RCJJQPCSGKJFGM7SN0J85U5WM6S6MPXA4DMK43JMHDK5WS4UU33C",
        "age1qzkj65jx7c9rg3yx68x4cxz3watv2nenk267glp78kw2xjry2f3q02cmmw",
    ),
    Key(
        "AGE-SECRET-KEY-1LG2WWNKQP4M7FU55JC3VK5PV6VE9JMTYCQF028UP3NK9DAD8P3YQ77F0QD",
        "age1l8jyd3tu996lxkvqx5h57n2zxd7js474xtdlgtrks2u7k23s9a6sykq9l6",
    ),
    Key(
        "AGE-SECRET-KEY-1A9AYTE237S5GCSK965K4LGRYAEHJ55G005DYX8QGQ550S3SCV6USR77FSU",
        "age1qgafefesw9zs0l53j7avyscwzrdwq25tz0cfrrgjd258nld39p7qtc7lsa",
    ),
)


def call(program: str, *arguments: str | Path) -> bytes:
    """Return the output of a program. Skip the test if the program is missing."""
    if not shutil.which(program):
        pytest.skip(f"the program {program} is not installed")
    return subprocess.run([program, *arguments], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, check=True).stdout


def decrypt(path: Path, identity: Path) -> bytes:
    """Return the content of a file, as the program `age` decrypts it."""
    return call("age", "--decrypt", "--identity", identity, path)


def back_up_by_mistake(repository: Repository, cluster: Cluster) -> Path:
    """Adds a plaintext backup that nobody has asked for, as 0.7.0 would."""
    archive = repository.backup(no_encryption=True, **cluster.access).path
    archive.with_name(f"{archive.name.partition('.')[0]}.acceptance.no-encryption").unlink()
    return archive
