"""A running cluster with a backup and a workstation, and checks of the data that it serves."""

from __future__ import annotations

import json
import secrets
import shutil
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import pytest

from support.command_line import has_crashed
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS, run_until_accepted
from support.etcd.gateway import GatewayError
from support.etcd.releases import LINES
from support.machines.bed import DCOS_SHELL, Certificates, DcosTestBed, Master
from support.machines.etcd_machines import PKI, ManagedMachine, ManagedMachines
from support.machines.hosts import OWNER, TEMPORARY, EtcdMachine, Host, as_operator
from support.machines.namespaces import SUITE
from support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from subprocess import CompletedProcess

Kind = Literal["systemd", "debian", "kubespray", "hardway", "rhel", "dcos", "enterprise"]
Member = ManagedMachine | Master

OTHER = f"{TEMPORARY}/other.tar.zst"
BACKUP = f"{TEMPORARY}/etcd.tar.zst"
"""The backup. Only the workstation has it."""

SAVED = {b"marker": b"saved", b"deleted later": b"value"}
"""The keys in the backup."""

BUMP = 1_000_000_000

JOURNAL = "/var/lib/dcos-etcd/recovery.json"

# Without pre-vote, a member that starts can cause an election.
SETTINGS = {"pre-vote": "true", "bcrypt-cost": "4"}


def on_sites(*names: str) -> pytest.MarkDecorator:
    """Mark a test that runs on sites such as `dcos` or `rhel-3.7-trixie`. The default is `systemd-3.6`."""
    return pytest.mark.parametrize("site_name", names)


each_release = on_sites(*(f"systemd-{line}" for line in LINES))


@dataclass(frozen=True)
class View:
    """The answer of a member to a linearizable read."""

    cluster_id: str
    revision: int
    keys: dict[bytes, bytes]


def read_view(member: Member) -> View:
    gateway = member.connect()
    header = gateway.call("kv/range", {"key": "AA=="})["header"]
    keys = {key: entry.value for key, entry in gateway.read_keys().items()}
    return View(f"{int(header['cluster_id']):x}", int(header["revision"]), keys)


def wait_for_view(member: Member) -> View:
    def attempt() -> View | None:
        with suppress(OSError, HTTPException, GatewayError):
            return read_view(member) if member.has_leader() else None
        return None

    return wait_until(attempt)


def build_command(host: Host, *words: str | Path) -> list[str | Path]:
    """Return the command line of `dcos-etcdctl`. The operator runs it on the workstation, and root on a member."""
    if isinstance(host, Master):
        return [DCOS_SHELL, "dcos-etcdctl", *words]
    return ["dcos-etcdctl", *words] if isinstance(host, EtcdMachine) else as_operator("dcos-etcdctl", *words)


def check_error(done: CompletedProcess[str], *texts: str) -> str:
    """Check that a command has failed with one error that contains these texts, and return the error."""
    errors = [line for line in done.stderr.splitlines() if line.startswith("dcos-etcdctl: error: ")]
    assert (done.returncode != 0, len(errors), has_crashed(done.stderr)) == (True, 1, False), done.stderr
    error = done.stderr[done.stderr.index(errors[0]) :]
    for text in texts:
        assert text in error, error
    return error


def list_sides(member: Member) -> list[Path]:
    """Return the directories in which recoveries stage new data, and keep old data."""
    return sorted(member.machine.path(member.data_dir).glob("recovery-*"))


def lose_data(member: Member) -> None:
    """Kill etcd, which then stays stopped, and empty its data directory."""
    member.crash(member.unit)
    member.machine.run_checked("find", member.data_dir, "-mindepth", "1", "-delete")


def age_journals(site: Site) -> None:
    for member in site.members:
        journal = json.loads(member.host_path(JOURNAL).read_text())
        journal["recovery"]["planned_at"] = "2020-01-01T00:00:00Z"
        member.host_path(JOURNAL).write_text(json.dumps(journal))


def is_stopped(member: Member) -> bool:
    actions = [event.action for event in member.read_events() if event.service == member.unit]
    return actions.count("start") == actions.count("exit") and "stop" in actions[-2:]


class Site:
    """Three members with a backup of `SAVED`. `old` is what they serve before the recovery of a test."""

    def __init__(self, directory: Path, kind: Kind, release: str = "3.6", suite: str = SUITE) -> None:
        self.kind, self.release = kind, release
        self.group: DcosTestBed | ManagedMachines
        if kind in {"dcos", "enterprise"}:
            self.group = DcosTestBed(directory, 3, Certificates() if kind == "enterprise" else None)
        else:
            self.group = ManagedMachines(directory, "m", release, SETTINGS, layout=kind, suite=suite)
        self.members: Sequence[Member] = self.group.machines
        try:
            self.workstation = self.group.enable_ssh()
            self._start()
            self._save()
        except BaseException:
            self.group.close()
            raise

    def _save(self) -> None:
        gateway = self.members[0].connect()
        gateway.call("kv/deleterange", {"key": "AA==", "range_end": "AA=="})
        for key, value in SAVED.items():
            self.saved_revision = gateway.put(key, value)
        self._saved_id = read_view(self.members[0]).cluster_id
        self.back_up()

    def _start(self) -> None:
        if self.kind == "enterprise":
            self.group.create_cluster()
        else:
            for member in self.members:
                if isinstance(member, Master):
                    member.write_start_files(self.members, "new")
                member.systemctl("start", "--no-block", member.unit)
        self.wait()
        if isinstance(self.group, DcosTestBed):
            self.group.enable_discovery()

    @property
    def access(self) -> list[str]:
        """The flags with which a command on the first member reaches its etcd."""
        if isinstance(self.group, DcosTestBed):
            return [*LONG_TIMEOUT_FLAGS]
        tls = [f"--cacert={PKI}/ca.crt", f"--cert={PKI}/client.crt", f"--key={PKI}/client.key"]
        return ["--endpoints=https://127.0.0.1:2379", *tls, *LONG_TIMEOUT_FLAGS]

    @property
    def hosts(self) -> str:
        return f"--hosts={','.join(member.name for member in self.members)}"

    def back_up(self, path: str = BACKUP, *flags: str) -> None:
        first = self.members[0]
        run_until_accepted(lambda: first.machine.run(*build_command(first, "backup", path, *self.access, *flags)))
        self.fetch(path)

    def fetch(self, path: str) -> None:
        """Move a file or a repository from the first member to the workstation, where the operator can read it."""
        self.members[0].host_path(path).rename(self.workstation.host_path(path))
        self.workstation.machine.run_checked("chown", "-R", "admin:", path)

    def reset(self) -> None:
        """Remove the traces of earlier recoveries, and write data that the backup does not have."""
        for member in self.members:
            for path in (*list_sides(member), member.host_path(JOURNAL).parent):
                shutil.rmtree(path, ignore_errors=True)
        # Without its journals, a recovered cluster is another one than that of the backup.
        if read_view(self.members[0]).cluster_id != self._saved_id:
            self._save()
        self.diverge()

    def diverge(self) -> None:
        gateway = self.members[0].connect()
        gateway.call("kv/deleterange", {"key": "AA==", "range_end": "AA=="})
        gateway.put(b"marker", b"live")
        gateway.put(b"written later", secrets.token_bytes(8))
        self.old = self.read()

    # The command

    def recover(self, *words: str | Path, on: Host | None = None) -> CompletedProcess[str]:
        """Run `recover`, by default on the workstation."""
        host = on or self.workstation
        return host.machine.run(*build_command(host, "recover", *words))

    def succeed(self, *words: str | Path, on: Host | None = None) -> dict[str, Any]:
        """Run `recover`, which must succeed, and return its JSON."""
        done = self.recover(*words, "-w", "json", on=on)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def plan(self, *words: str | Path, on: Host | None = None) -> dict[str, Any]:
        """Run `recover --dry-run`, which only a risk may fail, and return its JSON."""
        done = self.recover(*words, "--dry-run", "-w", "json", on=on)
        found: dict[str, Any] = json.loads(done.stdout)
        assert "plan" in found, done.stderr
        assert done.returncode == bool(found["plan"]["risks"]), done.stderr
        return found

    def power_off(self, member: Member) -> None:
        member.power_off()
        self._forget_neighbors()

    def power_on(self, member: Member) -> None:
        member.power_on()
        self._forget_neighbors()

    def _forget_neighbors(self) -> None:
        # With old entries, a connection to a dead machine hangs, and one to a machine that is back can still fail.
        for host in (*self.members, self.workstation):
            if host.machine.is_on:
                host.machine.run_checked("ip", "neighbor", "flush", "all")

    # Checks

    def wait(self, members: Sequence[Member] | None = None) -> None:
        self.group.run_on_each(wait_for_view, members)

    def read(self, members: Sequence[Member] | None = None) -> View:
        """Return the answer of the members, which must all give the same one."""
        first, *others = map(read_view, members or self.members)
        assert others == [first] * len(others)
        return first

    def check_new(self, keys: dict[bytes, bytes] = SAVED, members: Sequence[Member] | None = None) -> View:
        """Check that the members are one new cluster with these keys, whose revision no client has seen."""
        view = self.read(members)
        assert view.keys == keys
        assert view.cluster_id != self.old.cluster_id
        assert view.revision >= self.old.revision + BUMP
        self._check_running(members or self.members)
        return view

    def check_old(self, members: Sequence[Member] | None = None) -> None:
        """Check that the members are the cluster from before the recovery, with all its data."""
        assert self.read(members) == self.old
        self._check_running(members or self.members)

    def check_raised(self, members: Sequence[Member] | None = None) -> View:
        """Check that the members have their old keys, above the revisions of the recovery that was undone."""
        view = self.check_new(self.old.keys, members)
        assert view.revision >= self.old.revision + 2 * BUMP
        return view

    def _check_running(self, members: Sequence[Member]) -> None:
        for member in members:
            owners = {path.lstat().st_uid for path in member.machine.path(f"{member.data_dir}/member").glob("snap/db")}
            assert owners == {OWNER}

    @contextmanager
    def untouched(self) -> Iterator[None]:
        """Check that the block stops no etcd, and leaves no data and no process behind."""

        def look() -> list[object]:
            running = [member for member in self.members if member.machine.is_on]
            return [(one.read_events(), sorted(one.machine.path(one.data_dir).glob("*"))) for one in running]

        before = look()
        yield
        for member in self.members:
            if member.machine.is_on:
                wait_until(lambda member=member: not count_agents(member))
        assert look() == before


def count_agents(host: Host) -> int:
    count = 0
    for path in host.machine.path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            count += path.read_bytes().endswith(b"\0dcos_etcd\0agent\0")
    return count


def list_risks(plan):
    assert plan["warnings"][: len(plan["risks"])] == [risk["message"] for risk in plan["risks"]]
    return [risk["code"] for risk in plan["risks"]]


def split_off(site: Site, member) -> None:
    """Make a member the only one of another cluster with one key. It gets another peer URL, and keeps its name."""
    lose_data(member)
    url = f"https://{member.ip}:2390"
    member.configure(
        {"initial-cluster": f"{member.name}={url}", "listen-peer-urls": url, "initial-advertise-peer-urls": url}
    )
    member.systemctl("start", "etcd")
    member.connect().put(b"other cluster", b"value")
    member.machine.run_checked("dcos-etcdctl", "backup", OTHER)
    member.host_path(OTHER).rename(site.workstation.host_path(OTHER))
    site.workstation.machine.run_checked("chown", "admin:", OTHER)


def stop_all(site):
    for member in site.members:
        member.systemctl("stop", member.unit)
