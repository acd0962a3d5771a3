"""The base classes of simulated clusters: machines with their own files and one etcd member each."""

from __future__ import annotations

import grp
import json
import os
import pwd
import secrets
import shutil
import subprocess
import sys
import sysconfig
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Self

import dcos_etcd
from dcos_etcd.testing import NotReadyError
from support.etcd.flags import GO_VARIABLES
from support.machines import ssh
from support.machines.namespaces import IMAGES, SUITE, Machine, Switch, skip_test_without_machines
from support.paths import ROOT
from support.waiting import TIMEOUT, wait_until

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Iterable, Mapping, Sequence


def find_unused_ids() -> list[int]:
    """Return numbers that this computer uses neither as user ids nor as group ids."""
    taken = {user.pw_uid for user in pwd.getpwall()} | {group.gr_gid for group in grp.getgrall()}
    return [number for number in range(61_000, 65_000) if number not in taken]


OWNER, OPERATOR_ID, SSHD_ID = find_unused_ids()[:3]
"""User and group ids of etcd, of the operator and of sshd on the machines."""

OPERATOR_HOME = f"/var/lib/{ssh.OPERATOR}"

BUNDLE = f"/opt/dcos-etcd-{dcos_etcd.__version__}-linux-x86_64"
"""The directory of our bundle. It contains the real launcher, and the Python that runs the tests."""

LINK = "/usr/local/bin/dcos-etcdctl"
"""The link to the bundle on all machines but DC/OS masters."""

PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

TEMPORARY = "/var/tmp"  # noqa: S108 - each machine has its own

JOB_MESSAGES = {
    "7d4958e842da4a758f6c1cdc7b36dcc5": "start",
    "39f53479d3a045ac8e11786248231fbf": "start",
    "de5b426a63be47a7b6ac3eaac82e2f6f": "stop",
    "7ad2d189f7e94e70a38c781354912448": "exit",
    "d9b373ed55a64feb8242e02dbe79a49c": "exit",
}
"""The action for the id of each message of systemd about a unit. A start has one or two messages."""


class Event(NamedTuple):
    """The `start`, the `stop` signal or the `exit` of a service. All machines have the same clock."""

    time: int
    action: str
    service: str


class Host:
    """A simulated machine with Debian and its systemd, our bundle, and an operator who may use sudo.

    Args:
        group: The network of the machine.
        ip: The address of the machine.
        name: The host name.
    """

    def __init__(self, group: MachineGroup[Any], ip: str, name: str) -> None:
        self.group = group
        self.directory = group.directory / name
        self.ip = ip
        self.name = name
        self.has_sshd = False
        self.directory.mkdir(parents=True)
        parts = [IMAGES / group.suite / part for part in ("bin", "etc", "lib", "lib64", "sbin", "tmp", "var")]
        subprocess.run(["cp", "-a", *filter(os.path.lexists, parts), self.directory], check=True)
        for directory in ("/root", "/run/sshd", "/usr/local/bin", OPERATOR_HOME):
            self.host_path(directory).mkdir(parents=True)
        shutil.rmtree(self.host_path("/var/lib/etcd"))
        self.write("/etc/machine-id", f"{secrets.token_hex(16)}\n")
        self.write("/etc/hostname", f"{name}\n")
        self.write("/etc/systemd/system/service.d/crash.conf", "[Service]\nRestartPreventExitStatus=SIGHUP\n")
        # The PrivateTmp of this unit would hide a checkout in /tmp, and so the stand-in for the bundle's Python.
        self.write("/etc/systemd/system/keep-etcd-copy.service.d/code.conf", f"[Service]\nBindReadOnlyPaths={ROOT}\n")
        os.chown(self.host_path(OPERATOR_HOME), OPERATOR_ID, OPERATOR_ID)
        self.write("/etc/resolv.conf", "")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{ip} {name}\n")
        self.write("/etc/sudoers", ssh.SUDO_DEFAULTS + ssh.SUDO_RULE, 0o440)
        self.install(ROOT / "tools" / "launcher.sh", f"{BUNDLE}/bin/dcos-etcdctl")
        self.install(ROOT / "client" / "dcos_etcd.py", f"{BUNDLE}/client/dcos_etcd.py", 0o644)
        # The source code belongs to the host, so Python must not write compiled files.
        self.write(f"{BUNDLE}/python/bin/python3", f'#!/bin/sh\nexec {sys.executable} -B "$@"\n', 0o755)
        self.host_path("/usr/lib/stand-ins").mkdir(parents=True)
        self.host_path("/usr/lib/stand-ins/python").symlink_to(Path(sys.executable).resolve())

    def boot(self, programs: Mapping[str, Path], path: str = PATH) -> None:
        """Start the machine for the first time, with programs of the host at other paths."""
        package = Path(dcos_etcd.__file__).parent.parent
        needed = [ROOT, package, Path(sys.prefix), Path(sys.base_prefix), Path(sysconfig.get_path("stdlib"))]
        needed += [Path(sys.executable).resolve(), *Path(sys.base_prefix, "lib").glob("libpython3*")]
        paths = {path for one in needed for path in (one, one.resolve())} - {Path("/usr"), Path("/usr/local")}
        self._binds = {str(path): path for path in paths if paths.isdisjoint(path.parents)} | dict(programs)
        python = {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONPATH": str(package)}
        self._environment = {"LANG": "C.UTF-8", "HOME": "/root", "PATH": path, **python, **GO_VARIABLES}
        self._start([])

    def power_on(self) -> None:
        """Start the machine again with its files. It starts all its units."""
        units = self.host_path("/etc/systemd/system").glob("*.service")
        self._start([unit.name for unit in units if not unit.is_symlink() and "@." not in unit.name])

    def power_off(self) -> None:
        """Remove the machine from the network, and kill its processes."""
        self.group.switch.disconnect(self.machine)
        self.machine.end()

    def _start(self, units: list[str]) -> None:
        for name in ("credentials", "dbus", "log", "systemd"):
            shutil.rmtree(self.host_path(f"/run/{name}"), ignore_errors=True)
        self.machine = Machine(self.name, self.directory, IMAGES / self.group.suite, self._binds, self._environment)
        self.group.switch.connect(self.machine, self.ip)
        wait_until(self.host_path("/run/systemd/private").exists)
        wait_until(lambda: self.machine.run("systemctl", "start", "basic.target").returncode == 0)
        self.start_daemons()
        if units:
            self.systemctl("start", "--no-block", *units)
        if self.has_sshd:
            self.start_sshd()

    def start_daemons(self) -> None:
        """Start the programs that run from the boot on, and are not units."""

    def systemctl(self, *words: str) -> str:
        """Run a command of systemctl, which must succeed, and return its output."""
        return self.machine.run_checked("systemctl", *words)

    def crash(self, unit: str) -> None:
        """Kill a service, which then stays stopped. etcd does not catch this signal."""
        self.machine.run("systemctl", "kill", "--signal=HUP", unit)
        self.systemctl("stop", unit)

    def read_journal(self, *words: str) -> str:
        return self.machine.run_checked("sh", "-c", 'journalctl --sync; exec journalctl --all "$@"', "sh", *words)

    def read_events(self) -> list[Event]:
        """Return the events of the services since the boot."""
        events = []
        last: dict[str, str] = {}
        for entry in map(json.loads, self.read_journal("--output=json", "_PID=1").splitlines()):
            unit, action = entry.get("UNIT", ""), JOB_MESSAGES.get(entry.get("MESSAGE_ID"))
            is_own = unit.endswith(".service") and not unit.startswith(("dbus", "systemd-"))
            if is_own and action not in (None, last.get(unit)) and entry.get("JOB_RESULT") in (None, "done"):
                last[unit] = action
                events.append(Event(1000 * int(entry["_SOURCE_REALTIME_TIMESTAMP"]), action, unit.rpartition(".")[0]))
        return events

    def write_ssh_files(self, hosts: Sequence[Host], user_key: ssh.KeyPair, host_key: ssh.KeyPair) -> None:
        """Let root and the operator log in to these hosts as the operator, by name and by address."""
        self.write("/etc/ssh/host_key", host_key.private, 0o600)
        self.write("/etc/ssh/sshd_config", ssh.SERVER_CONFIG)
        with self.host_path("/etc/hosts").open("a") as file:
            file.writelines(f"{host.ip} {host.name}\n" for host in hosts if host is not self)
        files = {
            "authorized_keys": user_key.public,
            "cluster_key": user_key.private,
            "config": ssh.CLIENT_CONFIG,
            "known_hosts": "".join(f"{host.name},{host.ip} {host_key.public}\n" for host in hosts),
        }
        for home, owner in (("/root", 0), (OPERATOR_HOME, OPERATOR_ID)):
            for name, text in files.items():
                self.write(f"{home}/.ssh/{name}", text, 0o600)
                os.chown(self.host_path(f"{home}/.ssh/{name}"), owner, owner)

    def start_sshd(self) -> None:
        self.has_sshd = True
        pid_file = self.host_path("/run/sshd.pid")
        pid_file.unlink(missing_ok=True)
        self.machine.run_checked("/usr/sbin/sshd", "-E", "/var/log/sshd.log")
        wait_until(pid_file.exists)  # sshd writes it when it listens

    def host_path(self, path: str) -> Path:
        """Return the path on the host for a file of the machine. Most of `/usr` can be changed only before the boot."""
        return Path(f"{self.directory}{path}")

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        # The file is not replaced, because it may be bound to another path.
        file = self.host_path(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def install(self, source: Path, path: str, mode: int = 0o755) -> None:
        self.write(path, source.read_text(), mode)

    def link_command(self, link: str = LINK) -> None:
        self.host_path(link).symlink_to(f"{BUNDLE}/bin/dcos-etcdctl")

    def write_users(self, etcd_user: str) -> None:
        """Write the users and groups. Nobody has a password."""
        users = [
            ("root", 0, "/root", "/bin/sh"),
            (ssh.OPERATOR, OPERATOR_ID, OPERATOR_HOME, "/bin/sh"),
            (etcd_user, OWNER, "/", "/bin/false"),
            ("sshd", SSHD_ID, "/run/sshd", "/bin/false"),
            ("messagebus", 101, "/", "/bin/false"),
            ("nobody", 65534, "/", "/bin/false"),
        ]
        self.write("/etc/passwd", "".join(f"{name}:*:{n}:{n}::{home}:{shell}\n" for name, n, home, shell in users))
        self.write("/etc/group", "".join(f"{name}:*:{number}:\n" for name, number, *_ in users))
        self.write("/etc/nsswitch.conf", "passwd: files systemd\ngroup: files systemd\nshadow: files\nhosts: files\n")


def as_operator(*words: str | Path) -> list[str | Path]:
    """Return a command that runs as the operator instead of root."""
    user = ("setpriv", f"--reuid={OPERATOR_ID}", f"--regid={OPERATOR_ID}", "--clear-groups")
    return [*user, "env", f"HOME={OPERATOR_HOME}", *words]


class EtcdMachine(Host):
    """A simulated machine with one etcd member, which has the name of the host."""

    unit: str
    """The name of etcd's unit or pod."""
    data_dir: str
    metrics_url: str
    tls_context: ssl.SSLContext | None = None

    def read_log(self) -> str:
        return self.read_journal("--output=cat", f"--unit={self.unit}")

    def mount_data_dir(self, size: str) -> None:
        """Move the data of the stopped etcd to a file system with a size such as `300m`. It is lost at `power_off`."""
        script = """
            mkdir -p "$0"; owner=$(stat -c uid=%u,gid=%g "$0"); mv "$0" "$0.moved"; mkdir "$0"
            mount -t tmpfs -o "size=$1,mode=700,$owner" tmpfs "$0"
            cp -a "$0.moved/." "$0"; rm -r "$0.moved"; mkdir -m 700 "$0/lost+found"
        """
        self.machine.run_checked("sh", "-ec", script, self.data_dir, size)

    def has_leader(self) -> bool:
        """Return whether etcd answers and has a leader."""
        return self._has_metric("etcd_server_has_leader 1")

    def is_leader(self) -> bool:
        return self._has_metric("etcd_server_is_leader 1")

    def _has_metric(self, line: str) -> bool:
        # The metrics need no user.
        try:
            return f"\n{line}\n" in self.machine.get(self.metrics_url, self.tls_context)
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
                lines = self.read_log().splitlines()
                raise NotReadyError("\n".join([f"{self.name} exited or has no leader", *lines[-30:]]))
            time.sleep(0.02)


class MachineGroup[M: EtcdMachine]:
    """Machines in one network. As a context manager, it stops them at the end. Skips the test without root.

    Args:
        directory: The directory for all files of the machines.
        count: The number of machines.
        make_machine: Creates the machine with a number from 1 to `count`.
        suite: The release of Debian.
    """

    def __init__(self, directory: Path, count: int, make_machine: Callable[[int], M], suite: str = SUITE) -> None:
        skip_test_without_machines(suite)
        self.directory, self.suite = directory, suite
        self.switch = Switch(directory / "switch")
        self.workstation: Host | None = None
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
        if self.workstation:
            self.workstation.machine.end()
        self.switch.machine.end()
        shutil.rmtree(self.directory, ignore_errors=True)

    def enable_ssh(self) -> Host:
        """Start sshd on all machines, and return a new workstation without etcd."""
        workstation = Host(self, f"{self.machines[0].ip.rpartition('.')[0]}.100", "workstation")
        workstation.write_users("etcd")
        workstation.link_command()
        workstation.boot({})
        self.workstation = workstation
        hosts: list[Host] = [*self.machines, workstation]
        user_key, host_key = ssh.generate_key(), ssh.generate_key()
        for host in hosts:
            host.write_ssh_files(hosts, user_key, host_key)
        self.run_on_each(Host.start_sshd)
        return workstation

    def run_on_each[T](self, action: Callable[[M], T], machines: Iterable[M] | None = None) -> list[T]:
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
