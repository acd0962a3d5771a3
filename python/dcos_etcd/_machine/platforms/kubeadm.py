"""An etcd in a static pod, as kubeadm sets it up."""

import os
import shutil
import signal
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.paths import exists, sync_dir
from dcos_etcd._calls.waiting import pause
from dcos_etcd._machine import kubelet, server_log, system
from dcos_etcd._machine.discovery import pods
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.process import find_holder
from dcos_etcd._machine.platforms.base import (
    Condition,
    Platform,
    ServiceState,
    Ssh,
    build_controls,
    describe_expiry,
)
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import KEEP_RUNNING, Wording
from dcos_etcd._machine.processes import Process, list_processes
from dcos_etcd._machine.service import MAX_RESTARTS
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import Finding, MemberSetup
from dcos_etcd.models.advice import (
    Advice,
    join,
    on_files,
)

# Other static pods keep running. One of them, such as kube-vip, may hold the address that the operator uses.
_CONTROL_PLANE = tuple(f"{name}.yaml" for name in pods.CONTROL_PLANE)

_GRACE, _ETCD_GRACE = 1.0, 30.0
"""Seconds between SIGTERM and SIGKILL. The control plane has no state, and an API server waits for all watches."""


_API_CERTIFICATE = "/etc/kubernetes/pki/apiserver-etcd-client.crt"
_ADMIN_CONFIG, _INIT_TIME = Path("/etc/kubernetes/admin.conf"), 600
"""A file of `kubeadm init`, and the seconds after it within which etcd has started."""


class _Wording(Wording):
    def renew_certificate(self, *, is_expired: bool) -> Advice:
        return join(
            KEEP_RUNNING if is_expired else None,
            "Renew the certificates on each control-plane node, and then restart the pods of its control plane:",
            on_files(Command("kubeadm", "certs", "renew", "all")),
        )

    def reissue_peer_certificate(self) -> str:
        return (
            "'kubeadm certs renew' would keep the wrong names. Move the certificate and its key away, and run "
            "'kubeadm init phase certs etcd-peer', with the --config of this node if it has one."
        )

    def revive_dependents(self, names: Sequence[str]) -> str:
        return f"move their manifests to {pods.MANIFESTS}"

    def ask_unlisted(self, own: Controls | None) -> Advice:
        return join("If the cluster has other control-plane nodes, run this diagnosis on them.")

    def add(self, controls: Controls) -> Advice:
        return join("Add a node with 'kubeadm join --control-plane'.")


class Kubeadm(Platform):
    """The member of a control-plane node. The manifest of the first node never names another member."""

    is_driven = True
    ssh: Ssh = "usual"
    wording = _Wording()
    restarts_kubelet = True

    def read_state(self, setup: MemberSetup, root: Path) -> ServiceState:
        pod = self.service(setup)
        return ServiceState("active" if pod.is_started() else "inactive", pod.describe())

    def count_restarts(self, setup: MemberSetup) -> int:
        """The kubelet names each log after the number of restarts before it."""
        return next((int(log.stem) for log in server_log.list_pod_logs(0)[-1:] if log.stem.isdecimal()), 0)

    def read_log(self, setup: MemberSetup, since: float) -> str | None:
        return server_log.find_pod_cause(since)

    def list_logged_dirs(self, setup: MemberSetup) -> list[Path]:
        return server_log.list_pod_directories()

    def wait_for_manager(self, setup: MemberSetup) -> bool:
        return kubelet.wait_for_etcd(_manifest(setup), is_started=self.service(setup).is_started())

    def find_unlisted_peers(self, setup: MemberSetup) -> list[str]:
        """The machines that connect to the peer port of this member take it for one of their cluster."""
        found = []
        for url in map(urlsplit, setup.peer_urls):
            with suppress(ValueError):
                for address in system.list_callers(url.port or 0):
                    host = f"[{address}]" if ":" in address else address
                    found.append(f"{url.scheme}://{host}:{url.port}")
        return found

    def find_empty_start(self, setup: MemberSetup, member_id: str, since: float, *, is_new_single: bool) -> str | None:
        with suppress(OSError):
            created = system.read_creation(setup.data_dir / "member")
            if is_new_single and created > max(_ADMIN_CONFIG.stat().st_mtime + _INIT_TIME, since):
                return f"{setup.data_dir} is newer than {_ADMIN_CONFIG}, was not restored, and lists no other member"
        return None

    def check(self, setup: MemberSetup, condition: Condition) -> Iterator[Finding]:
        # A pod that runs outlives both of these faults, so they can wait.
        if fault := kubelet.check():
            yield replace(fault, severity="warning") if condition.is_running else fault
        if fault := check_manifests(setup):
            yield replace(fault, severity="warning") if condition.is_serving else fault
        if condition.is_running and (fault := _check_api_server()):
            yield fault

    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        pod, controls = self.service(setup), build_controls(setup)
        return replace(controls, start=pod.start_command(), stop=pod.stop_command(), may_have_peers=True)

    def service(self, setup: MemberSetup) -> StaticPod:
        return StaticPod(_manifest(setup), setup.data_dir)

    def find_obstacle(self) -> str | None:
        fault = kubelet.check()
        return kubelet.explain(fault) if fault else None


def _manifest(setup: MemberSetup) -> Path:
    return setup.manifest or Path(pods.MANIFESTS, "etcd.yaml")


def check_manifests(setup: MemberSetup) -> Finding | None:
    copies = pods.find_copies(setup)
    if setup.manifest is None or not copies:
        return None
    return Finding(
        id="several-manifests",
        severity="critical",
        message="several manifests start an etcd, and the kubelet may run any of them",
        evidence=f"besides {setup.source}, it reads {', '.join(copies)}",
        steps=join(
            f"If {setup.source} is the right one, move the others away. This can restart etcd:",
            on_files(Command("mv", "--backup=numbered", *copies, str(setup.manifest.parent.parent))),
        ),
    )


def _check_api_server() -> Finding | None:
    end = min(_core.read_expiries(_API_CERTIFICATE), default=None)
    if end is None or end > time.time():
        return None
    return Finding(
        id="client-certificate-expired",
        severity="warning",
        message="the certificate with which the API server reaches etcd has expired",
        evidence=describe_expiry(_API_CERTIFICATE, end),
        steps=join(
            "Renew it, and then restart the pod of the API server:",
            on_files(Command("kubeadm", "certs", "renew", "apiserver-etcd-client")),
        ),
    )


class StaticPod:
    """A static pod of kubeadm. The kubelet starts it while its manifest is in `manifests`, and not while in `stopped`.

    A kubelet that has not reached an API server since its start ends no pod. So the processes get signals from here.
    """

    def __init__(self, manifest: Path, data_dir: Path) -> None:
        self._name, self._data_dir = manifest.name, data_dir
        self._signalled: dict[int, float] = {}
        self._asked_at = 0.0
        self._logs: set[Path] = set()
        self._started, self._stopped = (manifest.parent.with_name(name) for name in ("manifests", "stopped"))

    def obstacles(self) -> list[str]:
        if fault := kubelet.check():
            return [kubelet.explain(fault)]
        return [
            _describe_twins(self._started / name, self._stopped / name)
            for name in dict.fromkeys((self._name, *_CONTROL_PLANE, *self.dependents()))
            if exists(self._started / name) and exists(self._stopped / name)
        ]

    def is_started(self) -> bool:
        return exists(self._started / self._name)

    def list_users(self) -> list[str]:
        return _core.find_users(str(self._data_dir))

    def has_failed(self) -> bool:
        self._asked_at = self._asked_at or time.time()
        self._logs.update(server_log.list_pod_logs(self._asked_at))
        return len(self._logs) > MAX_RESTARTS

    def dependents(self) -> tuple[str, ...]:
        # The kubelet runs a copy such as `kube-apiserver.yaml.bak` as soon as the original is gone.
        names = {*_CONTROL_PLANE, *pods.list_control_plane(Machine(Path("/")), str(self._started))} - {self._name}
        return tuple(name for name in sorted(names) if exists(self._started / name))

    def parked(self) -> tuple[str, ...]:
        return tuple(name for name in _CONTROL_PLANE if exists(self._stopped / name))

    def stopped_dependents(self, expected: Collection[str]) -> tuple[str, ...]:
        return tuple(name for name in dict.fromkeys((*expected, *self.parked())) if not exists(self._started / name))

    def stop_dependents(self, names: Collection[str]) -> None:
        self._stopped.mkdir(mode=0o700, exist_ok=True)
        _move(names, self._started, self._stopped)
        parked = pods.list_control_plane(Machine(Path("/")), str(self._stopped)).values()
        programs = [Path(launch.words[0]).name for launch in parked]
        while pids := [one.pid for one in list_processes(*programs) if one.is_static]:
            if all([self._end(pid, _GRACE) for pid in pids]):  # noqa: C419 - each one needs its signal
                break
            pause(0.1)

    def are_stopping(self, names: Collection[str]) -> bool:
        return bool(names) and any(list_processes(*pods.CONTROL_PLANE))

    def stop(self) -> None:
        self.stop_dependents((*self.dependents(), self._name))
        holder = find_holder(self._data_dir)
        for one in list_processes("etcd"):
            if one.is_static and (one.pid == holder or self._has_data_dir(one)):
                self._end(one.pid, _ETCD_GRACE)

    def _has_data_dir(self, process: Process) -> bool:
        """Return whether a process was started with the data directory. It may have lost its database."""
        with suppress(OSError):
            is_same = Path(f"/proc/{process.pid}/root{self._data_dir}").samefile(self._data_dir)
            return is_same and f"--data-dir={self._data_dir}" in process.words
        return False

    def _end(self, pid: int, grace: float) -> bool:
        """Send SIGTERM, or SIGKILL if that was done long enough ago. Return whether the process was killed."""
        is_new = pid not in self._signalled
        is_late = clock.monotonic() > self._signalled.setdefault(pid, clock.monotonic()) + grace
        if is_new or is_late:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL if is_late else signal.SIGTERM)
        return is_late

    def start(self) -> None:
        if not self.is_started():
            # Otherwise etcd would wait for the back-off of earlier crashes, and the kubelet would miss lower revisions.
            kubelet.restart()
        _move([self._name], self._stopped, self._started)
        self.start_dependents(())

    def start_command(self) -> str:
        # Without a restart, the kubelet pauses after a crash, and can wait for an API server that needs this etcd.
        move = Command("mv", str(self._stopped / self._name), str(self._started))
        restart = Command("systemctl", "restart", "kubelet")
        return str(restart) if self.is_started() else f"{move} && {restart}"

    def stop_command(self) -> str:
        stopped = str(self._stopped)
        move = f"{Command('mkdir', '-p', stopped)} && {Command('mv', str(self._started / self._name), stopped)}"
        # The etcd of a workload has a network of its own.
        return f"{move} && ({Command('pkill', '--ns', '1', '--nslist', 'net', '-x', 'etcd')} || true)"

    def describe(self) -> str:
        return f"its manifest is in {self._started if self.is_started() else self._stopped}"

    def start_dependents(self, names: Iterable[str]) -> None:
        for name in names:
            with suppress(RecoveryError, OSError):
                _move([name], self._stopped, self._started)
        with suppress(OSError):  # it is not empty
            self._stopped.rmdir()


def _move(names: Iterable[str], source: Path, target: Path) -> None:
    """Move the files that are still in `source`. A file is never replaced."""
    for name in names:
        if exists(source / name):
            if exists(target / name):
                raise RecoveryError(_describe_twins(source / name, target / name))
            # The directory of the manifests can be a file system of its own.
            shutil.move(source / name, target / name)
            sync_dir(target)


def _describe_twins(first: Path, second: Path) -> str:
    return f"{first} and {second} both exist; move the outdated one to another directory"
