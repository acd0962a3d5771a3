"""What a test does with etcd in containers, whichever runtime has started them."""

from __future__ import annotations

import re
import shlex
from abc import ABC, abstractmethod
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Self

import trustme

from support.waiting import repeat_until, wait_until

if TYPE_CHECKING:
    from collections.abc import Sequence
    from subprocess import CompletedProcess

    from support.machines.hosts import Host

SET_UPS = Path(__file__).with_name("set_ups")

PASSWORD = "seen-by-nobody"

COMMAND_TIMEOUT = 300


@dataclass(frozen=True)
class Member:
    """A member in the container or pod `container`. The paths are those on the machine `host`."""

    name: str
    container: str
    host: Host
    volume: Path
    data_dir: Path

    @property
    def database(self) -> Path:
        return self.host.machine.path(self.data_dir / "member/snap/db")

    def find_process(self) -> str | None:
        """Return the id of the etcd that has the database open, unless a start script runs it only for a moment."""
        for process in self.host.machine.path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                is_first = re.match(r"Name:\tetcd\n(?s:.*)\nNSpid:.*\t1\n", (process / "status").read_text())
                if is_first and any(map(self._is_database, process.glob("fd/*"))):
                    return process.name
        return None

    def _is_database(self, descriptor: Path) -> bool:
        with suppress(OSError):
            return descriptor.samefile(self.database)
        return False

    def crash(self, *, corrupt: bool = False) -> None:
        """Kill etcd. With `corrupt`, it also crashes at each later start."""
        process = wait_until(self.find_process)
        damage = f"truncate --size=8K {self.data_dir}/member/snap/db" if corrupt else ":"
        self.host.machine.run_checked("sh", "-ec", f"kill -STOP {process}; {damage}; kill -KILL {process}")
        wait_until(lambda: self.find_process() != process)


class SetUp(ABC):
    """One file of `set_ups/`. As a context manager, it runs until the end of the block, and prints logs on a failure.

    Attributes:
        workstation: The machine that runs `dcos-etcdctl`.
        directory: The place for backups and other files there.
        flags: The flags of `dcos-etcdctl` that choose the members.
        variables: Its environment variables.
        login: The flags with which etcdctl is root.
    """

    client: str
    """The path of docker or kubectl."""

    def __init__(self, workstation: Host, name: str) -> None:
        self.workstation, self.name = workstation, name
        self.directory = f"/srv/{name}"
        self.members: list[Member] = []
        self.flags: list[str] = []
        self.variables: list[str] = []
        self.login: list[str] = []

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException as error:
            self.__exit__(type(error))
            raise
        return self

    def __exit__(self, error: object, *_: object) -> None:
        try:
            if error:
                print(self.describe())  # noqa: T201
        finally:
            self.remove()

    @abstractmethod
    def start(self) -> None:
        """Create the containers, and wait until each member serves."""

    @abstractmethod
    def remove(self) -> None:
        """Delete the containers, including those of agents."""

    @abstractmethod
    def describe(self) -> str:
        """Return the states of the containers, and the ends of their logs."""

    def run(self, *words: str, status: int = 0) -> str:
        """Run `dcos-etcdctl` for these members."""
        return self.paste(shlex.join(["dcos-etcdctl", *words, *self.flags]), status=status)

    def paste(self, command: str, *, status: int = 0) -> str:
        """Run a shell command as the operator, check its exit status, and return all its output."""
        on_terminal = ["--foreground"] if "--ask" in command else []  # a background job can't read the answer
        words = ["timeout", *on_terminal, "--kill-after=5", str(COMMAND_TIMEOUT), "env", *self.variables]
        done = self.workstation.machine.run(*words, "sh", "-c", f"exec 2>&1; {command}", timeout=2 * COMMAND_TIMEOUT)
        assert done.returncode == status, f"{command}: exit status {done.returncode}\n{done.stdout}{done.stderr}"
        assert PASSWORD not in done.stdout, done.stdout
        return done.stdout

    def enter(self, member: Member) -> list[str]:
        """Return the command that runs etcdctl in the network of a member."""
        return ["nsenter", "--net", f"--target={wait_until(member.find_process, timeout=120)}", "etcdctl", *self.login]

    def etcdctl(self, member: Member, *words: str) -> str:
        """Repeat a command of etcdctl until it succeeds."""

        def attempt() -> CompletedProcess[str]:
            return member.host.machine.run(*self.enter(member), "--command-timeout=2s", *words)

        return repeat_until(attempt, lambda done: done.returncode == 0).stdout.strip()

    def put(self, value: str) -> None:
        """Write a value, and wait until all members have it."""
        self.etcdctl(self.members[0], "put", "mark", value)
        assert self.read() == {value}

    def read(self) -> set[str]:
        """Return the values that the members serve."""
        return {self.etcdctl(member, "get", "mark", "--print-value-only") for member in self.members}

    def write_certificates(self, hosts: Sequence[Host], names: Sequence[str]) -> None:
        """Write the members' files to `pki/`, and those of the user root next to it."""
        authority = trustme.CA()
        files = {"pki/ca.crt": authority.cert_pem}
        for path, issued in (
            ("pki/member", authority.issue_cert(*names, "127.0.0.1", common_name="member")),
            ("root", authority.issue_cert("root", common_name="root")),
        ):
            files |= {f"{path}.crt": issued.cert_chain_pems[0], f"{path}.key": issued.private_key_pem}
        for host in hosts:
            for path, pem in files.items():
                host.write(f"{self.directory}/{path}", pem.bytes().decode())
