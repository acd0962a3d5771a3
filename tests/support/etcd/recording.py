"""Runs the recorder, writes changes for it, and reads what it has recorded."""

from __future__ import annotations

import os
import random
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import dcos_etcd
from dcos_etcd.testing import Member
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.etcd.gateway import Gateway, delete_op, hash_kv, open_connection, put_op
from support.forks import Fork
from support.waiting import wait_until

Hashes = dict[int, tuple[int, int]]
"""The hash of the key space and the compact revision for some revisions, as a server has returned them."""


class Recorder:
    """A running `dcos-etcdctl record`."""

    def __init__(self, repository: Path, endpoints: list[str], *flags: str) -> None:
        self.repository = repository
        self.log = repository.with_suffix(".log")
        delay = [] if any(flag.startswith("--max-delay") for flag in flags) else ["--max-delay=50ms"]
        command = ["record", str(repository), *delay, *flags]
        with self.log.open("a") as output:
            self._log_start = output.tell()
            self.process = Fork([*command, f"--endpoints={','.join(endpoints)}"], stderr=output)

    def read_last_revision(self) -> int:
        """Returns the last revision in the repository."""
        assert self.process.poll() is None, self.log.read_text()
        names = [path.name for path in self.repository.glob("changes/*") if path.suffix in {".zst", ".age"}]
        return max((int(found[1]) for name in names if (found := re.search(r"-r(\d+)\.", name))), default=0)

    def wait_for_message(self, pattern: str) -> None:
        """Waits until this recorder has printed a message that matches a regular expression."""

        def has_printed_message() -> bool:
            status, printed = self.process.poll(), self.log.read_bytes()[self._log_start :].decode()
            is_found = bool(re.search(pattern, printed))
            assert is_found or status is None, printed
            return is_found

        wait_until(has_printed_message)

    def wait_for(self, revision: int) -> None:
        wait_until(lambda: self.read_last_revision() >= revision)

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait() == 0, self.log.read_text()


@contextmanager
def record(repository: Path, endpoints: list[str], *flags: str) -> Iterator[Recorder]:
    """Records the changes of a cluster within the `with` block.

    The block begins when the first backup is complete, or when the recorder continues the changes of an earlier one.
    """
    given = {flag.partition("=")[0] for flag in flags}
    recorder = Recorder(
        repository, endpoints, *(flag for flag in LONG_TIMEOUT_FLAGS if flag.partition("=")[0] not in given), *flags
    )
    try:
        recorder.wait_for_message("backup: |recording continues after")
        yield recorder
    finally:
        recorder.process.kill()
        recorder.process.wait()


def set_directory_available(path: Path, *, available: bool) -> None:
    """Makes `path` a link to a directory, or to a file, so that it can't be read or written.

    The link is replaced in one step, because a recorder would create a missing directory.
    """
    directory, link = path.with_suffix(".store"), path.with_suffix(".link")
    directory.mkdir(parents=True, exist_ok=True)
    link.symlink_to(directory if available else os.devnull)
    link.replace(path)


def write_randomly(gateway: Gateway, dice: random.Random, transactions: int) -> int:
    """Writes and deletes random keys. Returns the last revision."""
    leases = [0, 0, gateway.grant_lease(600)]
    revision = 0
    for _ in range(transactions):
        numbers = dice.sample(range(40), dice.randint(1, 6))
        operations = [
            put_op(b"/%d" % number, dice.randbytes(dice.choice((0, 9, 2000))), dice.choice(leases))
            if dice.random() < 0.7
            else delete_op(b"/%d" % number)
            for number in numbers
        ]
        if dice.random() < 0.02:
            operations = [delete_op(b"/1", b"/3")]
        revision = gateway.transact(operations)
    return revision


def count_backups(repository: Path) -> int:
    return len([*repository.glob("snapshots/*.json")])


def read_hashes(member: Member, revisions: list[int]) -> Hashes:
    return {revision: hash_kv(open_connection(member.peer_url), revision) for revision in revisions}


def hash_kv_of_archive(repository: Path, revision: int) -> tuple[int, int]:
    with dcos_etcd.open(repository, revision=revision) as snapshot:
        found = snapshot.hash_kv()
        return found.hash, found.compact_revision


def read_value(repository: Path, revision: int) -> bytes:
    with dcos_etcd.open(repository, revision=revision) as snapshot:
        return snapshot["key"].value
