"""The kubelet and the container runtime of this machine: whether they can run pods, and the processes of pods."""

import os
import re
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from dcos_etcd._base import clock
from dcos_etcd._base.output.commands import Command
from dcos_etcd._calls.waiting import pause
from dcos_etcd._machine import server_log, system
from dcos_etcd._machine.data_dir import read_age
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.pods import KUBELET_CONFIG
from dcos_etcd._machine.processes import list_processes
from dcos_etcd.exceptions import DiscoveryError
from dcos_etcd.models import Finding
from dcos_etcd.models.advice import (
    Advice,
    format_inline,
    join,
    on_files,
)

UNIT = "kubelet.service"

_INSTANCE_CONFIG, _FLAGS = "/var/lib/kubelet/instance-config.yaml", "/var/lib/kubelet/kubeadm-flags.env"
_DEFAULT_RUNTIME = "unix:///run/containerd/containerd.sock"
_RUNTIME_UNITS = {"containerd": "containerd", "crio": "crio", "cri-dockerd": "cri-docker"}
"""The units by the names of their sockets."""
_HEALTH_PORT = 10248

_START_TIME = 30.0
"""Seconds for which a kubelet that runs may be without its health port."""
_POD_TIME = 60.0
"""Seconds in which a kubelet starts or ends a static pod. A request to an API server that lacks its etcd delays it."""
_LOG_AGE, _LOG_LINES, _MAX_LENGTH = 24 * 3600, 300, 400
_FATAL_LINE = re.compile(r"command failed|^F\d{4} |^containerd: |level=fatal")


def restart() -> None:
    """Restart the kubelet if it runs. It then has no back-off, and reads all objects again. Containers keep running."""
    with suppress(DiscoveryError):
        system.systemctl(Path("/"), "try-restart", UNIT)


def wait_for_etcd(manifest: Path, *, is_started: bool) -> bool:
    """Wait while etcd's pod ends, or while the kubelet or the manifest is new. Return whether this was needed."""

    def is_pending() -> bool:
        if any(one.is_static for one in list_processes("etcd")):
            return not is_started
        ages = [age for one in list_processes("kubelet") if (age := read_age(one.pid)) is not None]
        if not (is_started and ages):
            return False
        age = min(ages)
        with suppress(OSError):
            age = min(age, time.time() - manifest.stat().st_ctime)
        # An etcd that crashes at once leaves only its log.
        return age < _POD_TIME and not server_log.list_pod_logs(time.time() - age)

    deadline, was_pending = clock.monotonic() + _POD_TIME, is_pending()
    while is_pending() and clock.monotonic() < deadline:
        pause(0.2)
    return was_pending


def check() -> Finding | None:
    """Return why no pod can start. Only a refused connection counts, because a slow program may still work."""
    machine = Machine(Path("/"))
    try:
        config = machine.read_yaml(KUBELET_CONFIG)
        instance, flags = machine.read_yaml(_INSTANCE_CONFIG) or {}, machine.read_bytes(_FLAGS, 1 << 16) or b""
    except DiscoveryError:
        return None
    if config is None:
        return None
    flag = re.search(r"--container-runtime-endpoint=([^\s\"']+)", os.fsdecode(flags))
    endpoint = flag[1] if flag else (config | instance).get("containerRuntimeEndpoint") or _DEFAULT_RUNTIME
    return _check_runtime(str(endpoint).removeprefix("unix://")) or _check_kubelet(config)


def explain(fault: Finding) -> str:
    """Return a result of `check` as the reason for a refusal."""
    return f"{fault.message}: {fault.evidence}. {format_inline(fault.steps)}"


def _check_runtime(path: str) -> Finding | None:
    if not path.startswith("/") or not system.is_refused(path):
        return None
    unit = _RUNTIME_UNITS.get(Path(path).stem)
    return Finding(
        id="runtime-down",
        severity="critical",
        message="the container runtime of this machine does not run, so no pod can start",
        evidence=f"nothing listens at {path}{f'; {_describe(unit)}' if unit else ''}",
        steps=join(_restart(unit) if unit else "Start the container runtime."),
    )


def _check_kubelet(config: dict[str, Any]) -> Finding | None:
    host, port = str(config.get("healthzBindAddress") or "127.0.0.1"), config.get("healthzPort", _HEALTH_PORT)
    deadline = clock.monotonic() + _START_TIME
    # A kubelet that ends at each start is active for a moment, so only its port shows that it works.
    while (state := system.unit_state(Path("/"), UNIT)) == "active" and clock.monotonic() < deadline:
        if not isinstance(port, int) or not port or not system.is_refused((host, port)):
            return None
        pause(0.2)
    if state in (None, "active") or (isinstance(port, int) and port and not system.is_refused((host, port))):
        return None
    return Finding(
        id="kubelet-down",
        severity="critical",
        message="the kubelet of this machine does not run, so no pod can start",
        evidence=_describe(UNIT),
        steps=join(_restart("kubelet")),
    )


def _restart(unit: str) -> Advice:
    return join("Correct what its log names, and start it:", on_files(Command("systemctl", "restart", unit)))


def _describe(unit: str) -> str:
    """Return the state of a unit. One that was not stopped on purpose also gets the error with which it has ended."""
    state = system.unit_state(Path("/"), unit) or "unknown"
    lines = system.read_unit_log(unit, time.time() - _LOG_AGE, _LOG_LINES) if state != "inactive" else []
    fatal = [line for priority, line in lines if priority is not None and _FATAL_LINE.search(line)]
    return f"the unit {unit} is {state}" + (f", and its log says: {fatal[-1][:_MAX_LENGTH]}" if fatal else "")
