"""The base classes of simulated clusters: machines with their own files and one etcd member each."""

from __future__ import annotations

import grp
import pwd
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Generic, TypeVar

import dcos_etcd
from dcos.machines.namespaces import Machine, Switch, skip_test_without_namespaces
from dcos_etcd.testing import NotReadyError
from support.etcd_flags import GO_VARIABLES
from support.waiting import TIMEOUT

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from typing_extensions import Self

T = TypeVar("T")


def find_unused_id() -> int:
    """Return a number that this computer uses neither as a user id nor as a group id."""
    taken = {user.pw_uid for user in pwd.getpwall()} | {group.gr_gid for group in grp.getgrall()}
    return next(number for number in range(61_000, 65_000) if number not in taken)


OWNER = find_unused_id()
"""User and group id of etcd on the machines."""


class EtcdMachine:
    """A simulated machine with one etcd member.

    Args:
        directory: The directory for the files of the machine.
        ip: The address of the machine.
        name: The name of the member.
    """

    log: str
    """The path of etcd's log on the machine."""
    metrics_url: str
    tls_context: ssl.SSLContext | None = None

    def __init__(self, directory: Path, ip: str, name: str) -> None:
        self.directory = directory
        self.ip = ip
        self.name = name

    def boot(self, switch: Switch, own: Sequence[str], binds: Mapping[str, Path], **variables: str) -> None:
        """Start the machine and connect it. The arguments `own` and `binds` are those of `Machine`."""
        # The source code belongs to the host, so Python must not write compiled files.
        python = {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONPATH": str(Path(dcos_etcd.__file__).parent.parent)}
        for target in binds:
            if target.startswith("/opt/"):
                self.write(target, "")
        environment = {"LANG": "C.UTF-8", **python, **GO_VARIABLES, **variables}
        self.machine = Machine(self.name, self.directory, own, binds, environment)
        switch.connect(self.machine, self.ip)

    def host_path(self, path: str) -> Path:
        """Return the path on the host for a file that the machine does not share with the host."""
        return Path(f"{self.directory}{path}")

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        # The file is not replaced, because it may be bound to another path.
        file = self.host_path(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def write_users(self, etcd_user: str) -> None:
        """Write the users and groups of the host, and those of etcd."""
        self.write("/etc/passwd", f"{Path('/etc/passwd').read_text()}{etcd_user}:x:{OWNER}:{OWNER}::/:/bin/false\n")
        self.write("/etc/group", f"{Path('/etc/group').read_text()}{etcd_user}:x:{OWNER}:\n")
        self.write("/etc/nsswitch.conf", "passwd: files\ngroup: files\nshadow: files\nhosts: files\n")

    def has_leader(self) -> bool:
        """Return whether etcd answers and has a leader. The metrics need no user."""
        try:
            return "\netcd_server_has_leader 1\n" in self.machine.get(self.metrics_url, self.tls_context)
        except OSError:
            return False

    def has_exited(self) -> bool:
        """Return whether etcd is known to have exited."""
        return False

    def wait(self) -> None:
        """Wait until etcd has a leader.

        Raises:
            NotReadyError: etcd exited, or had no leader in time.
        """
        deadline = time.monotonic() + TIMEOUT
        while not self.has_leader():
            if self.has_exited() or time.monotonic() > deadline:
                lines = self.host_path(self.log).read_text(errors="replace").splitlines()
                raise NotReadyError("\n".join([f"{self.name} exited or has no leader", *lines[-30:]]))
            time.sleep(0.02)


M = TypeVar("M", bound=EtcdMachine)


class MachineGroup(Generic[M]):
    """Machines in one network. As a context manager, it stops them at the end. Skips the test without namespaces.

    Args:
        directory: The directory for all files of the machines.
        count: The number of machines.
        make_machine: Creates the machine with a number from 1 to `count`.
    """

    def __init__(self, directory: Path, count: int, make_machine: Callable[[int], M]) -> None:
        skip_test_without_namespaces()
        self.directory = directory
        self.switch = Switch(directory / "switch")
        with ThreadPoolExecutor(count) as pool:
            made = [pool.submit(make_machine, number) for number in range(1, count + 1)]
        self.machines = [one.result() for one in made if one.exception() is None]
        for one in made:
            if error := one.exception():
                self.close()
                raise error

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop all machines and delete their files."""
        self.run_on_each(lambda one: one.machine.end())
        self.switch.machine.end()
        shutil.rmtree(self.directory, ignore_errors=True)

    def run_on_each(self, action: Callable[[M], T], machines: Iterable[M] | None = None) -> list[T]:
        """Call a function for all machines in parallel, and return the results in the order of the machines."""
        with ThreadPoolExecutor(max(len(self.machines), 1)) as pool:
            return list(pool.map(action, self.machines if machines is None else machines))

    def wait(self, machines: Iterable[M] | None = None) -> None:
        """Wait until etcd has a leader on all machines."""
        self.run_on_each(EtcdMachine.wait, machines)

    def copy_to_all(self, path: str) -> None:
        """Copy a file from the first machine to all others."""
        first, *others = self.machines
        for other in others:
            shutil.copyfile(first.host_path(path), other.host_path(path))
