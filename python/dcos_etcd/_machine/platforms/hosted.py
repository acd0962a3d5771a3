"""An etcd in a Docker container or a pod of a StatefulSet, which the coordinator stops and starts for its agent."""

import os
import re
import tempfile
import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.paths import exists
from dcos_etcd._calls.waiting import pause
from dcos_etcd._machine import hosting, server_log, system
from dcos_etcd._machine.platforms.base import Condition, Platform, ServiceState, Ssh, build_controls
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import Successor, Wording
from dcos_etcd._machine.service import MAX_RESTARTS, Service
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import Finding, MemberSetup, Tls
from dcos_etcd.models.advice import (
    Advice,
    AdviceStep,
    in_shell,
    join,
)

_BLOCK_SIZE, _MAX_MATCH = 4 << 20, 1024
_SCRIPT_TIME = 10.0
_NOWHERE = "/etcd-does-not-run"
"""A socket that does not exist. It stands in for the address of a member while another program listens there."""


class _Wording(Wording):
    name_base = (
        "copy it into etcd's volume, let etcd's user read it, and add --salvage-base with its path in the container"
    )
    hidden_data = "A stopped container keeps its files: do not remove or recreate it before you have a backup."

    def control(self, command: str) -> AdviceStep:
        return in_shell(command)

    def start(self, controls: Controls, where: str) -> Advice:
        if controls.kind == "docker":
            return super().start(controls, where)
        return join("The kubelet starts it again by itself, within five minutes.")

    def prepare_successor(self, controls: Controls, name: str) -> Successor:
        if controls.kind == "docker":
            return Successor(f"Set up etcd in a new container NEW_HOST, and give it the place of {name}.")
        return Successor(
            f"If the volume of {name} is lost for good, delete its PVC and its pod. When the new pod has started, give "
            "it the data of the others.",
            flags=(),
        )

    def reach(self) -> str:
        return "It may still be starting, or wait for the other members."

    def place_only_copy(self, name: str) -> tuple[str, str]:
        return name, ""


class Hosted(Platform):
    """The member next to the agent's own container."""

    is_driven = True
    keeps_address = False
    brief_starts = 2  # Bitnami's script checks the membership, and sets the password
    wording = _Wording()
    ssh: Ssh = "none"
    default_dirs = ()

    def connect(self, setup: MemberSetup) -> MemberSetup:
        url, tls = urlsplit(setup.client_url), _choose_tls(setup)
        if self.shares_network():
            nowhere = f"{'unixs' if url.scheme == 'https' else 'unix'}://{_NOWHERE}"
            return replace(setup, client_url=nowhere if _is_taken(setup) else setup.client_url, tls=tls)
        # A container can get another address at each start. Without one, the agent's own loopback refuses at once.
        address = hosting.current().control("state").address or "127.0.0.1"
        if url.scheme == "https" and tls:
            tls = replace(tls, server_name=tls.server_name or url.hostname)
        return replace(setup, client_url=f"{url.scheme}://{address}:{url.port}", tls=tls)

    def explain_silence(self, reached: MemberSetup) -> str | None:
        if not reached.client_url.endswith(_NOWHERE):
            return None
        state = hosting.current().control("state")
        return f"{reached.source} is {state.text}, and the program at its client port is not its etcd"

    def shares_network(self) -> bool:
        return hosting.current().container.shares_network

    def read_state(self, setup: MemberSetup, root: Path) -> ServiceState:
        state = hosting.current().control("state")
        return ServiceState(state.name, f"{setup.source} is {state.text}")

    def read_age(self, setup: MemberSetup) -> float | None:
        with suppress(ValueError):
            started = datetime.fromisoformat(f"{hosting.current().control('state').started_at[:19]}+00:00")
            return time.time() - started.timestamp()
        return None

    def count_restarts(self, setup: MemberSetup) -> int:
        return hosting.current().control("state").restarts

    def read_log(self, setup: MemberSetup, since: float) -> str | None:
        return server_log.find_output_cause(hosting.current().control("log").log)

    def wait_for_manager(self, setup: MemberSetup) -> bool:
        """A start script can run for seconds before etcd serves.

        With a password, Bitnami's script first runs etcd on loopback and stops it again, at every start. So the lock
        on the data does not show that the script has ended.
        """
        deadline, has_waited = clock.monotonic() + _SCRIPT_TIME, False
        with suppress(OSError):
            while hosting.current().control("state").text == "running" and self._refuses(setup):
                if clock.monotonic() > deadline:
                    break
                has_waited = True
                pause(0.5)
        return has_waited

    def _refuses(self, setup: MemberSetup) -> bool:
        url = urlsplit(self.connect(setup).client_url)
        return system.is_refused(url.path if url.path == _NOWHERE else (url.hostname or "", url.port or 0))

    def check(self, setup: MemberSetup, condition: Condition) -> Iterable[Finding]:
        if reason := self.explain_silence(setup):
            yield Finding(
                id="other-etcd-answers",
                severity="warning",
                message="another program listens at the client port, so its answer was ignored",
                evidence=reason,
                steps=join(
                    "This etcd can't start until that port is free. If you meant the other, name its container."
                ),
            )

    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        container = hosting.current().container
        controls = build_controls(setup, start=container.start, stop=container.stop, log=container.log)
        return replace(controls, obstacles=tuple(self.service(setup).obstacles()))

    def service(self, setup: MemberSetup) -> Service:
        return _Container(setup)


def _choose_tls(setup: MemberSetup) -> Tls | None:
    """Return the operator's certificates, and the container's for those that were not given."""
    container, tls, is_secure = hosting.current().container, setup.tls, setup.client_url.startswith("https:")
    if is_secure and (given := container.certificates):
        own = tls or Tls()
        cert, key = (_to_file(given.cert), _to_file(given.key or "")) if given.cert else (own.cert, own.key)
        cacert = _to_file(given.cacert) if given.cacert else own.cacert
        tls = Tls(cacert=cacert, cert=cert, key=key, server_name=given.server_name or own.server_name)
    paths = {name: path for name in hosting.TLS_FILES if (path := getattr(tls, name, None))}
    hidden = [str(path) for path in paths.values() if container.hides(path)]
    if hidden and is_secure:
        raise RecoveryError(
            f"the agent sees only the volumes of {container.label}, and these files are on none: {', '.join(hidden)}; "
            f"pass copies on your machine with {', '.join(f'--{name}' for name in paths)}, and add --server-name if "
            f"etcd's certificate is not for {urlsplit(setup.client_url).hostname}"
        )
    return None if hidden else tls


def _is_taken(setup: MemberSetup) -> bool:
    """Return whether another program listens at the client URL of a member whose network outlives its etcd.

    The ids can't show this, because every etcd with default settings has the same. A container also runs while its
    start script does, or until etcd finds the port taken. So its database must be locked too, unless that is deleted.
    """
    url = urlsplit(setup.client_url)
    if url.scheme not in ("http", "https") or system.is_refused((url.hostname or "", url.port or 0)):
        return False
    if not hosting.current().control("state").is_running:
        return True
    with suppress(OSError):
        return exists(setup.data_dir / "member/snap/db") and not _Container(setup).list_users()
    return False


@cache
def _to_file(content: str) -> str:
    """Return the path of a file in memory that has no name, and ends with this process."""
    # Some builds of Python have no `memfd_create`.
    with tempfile.TemporaryFile(dir="/dev/shm") as file:
        file.write(content.encode())
        return f"/proc/self/fd/{os.dup(file.fileno())}"


class _Container:
    """A container has no dependents. Its clients connect again by themselves."""

    def __init__(self, setup: MemberSetup) -> None:
        self._setup, self._control = setup, hosting.current().control
        self._first_restarts: int | None = None

    def obstacles(self) -> list[str]:
        container = hosting.current().container
        try:
            if not (container.mark and _stores_pod(self._setup, container.mark, container.pod_key)):
                return []
        except OSError as error:
            reason = (
                "this may be the etcd of the API server that kubectl uses, because its data can't be "
                f"read ({error.filename}: {error.strerror}); give the files to etcd's user, or restore its volumes on "
                "their nodes with 'dcos-etcdctl restore'"
            )
            return [reason]
        reason = (
            "this is the etcd of the API server that kubectl uses, so nothing could start it again; "
            "restore its volumes on their nodes with 'dcos-etcdctl restore'"
        )
        return [reason]

    def is_started(self) -> bool:
        return self._control("state").name == "active"

    def list_users(self) -> list[str]:
        """The processes of another container are not visible, but their locks are."""
        setup = self._setup
        holder = _core.find_lock_holder(str(setup.data_dir), wal_dir=str(setup.wal_dir) if setup.wal_dir else None)
        return [holder] if holder else []

    def has_failed(self) -> bool:
        state = self._control("state")
        if self._first_restarts is None or state.restarts < self._first_restarts:
            self._first_restarts = state.restarts
        return state.name == "failed" or state.restarts - self._first_restarts > MAX_RESTARTS

    def stop(self) -> None:
        self._control("stop")

    def start(self) -> None:
        # Bitnami's script caches the member's id here, and fails with that of the data before.
        (self._setup.data_dir / "member_id").unlink(missing_ok=True)
        self._control("start")

    def dependents(self) -> tuple[str, ...]:
        return ()

    def parked(self) -> tuple[str, ...]:
        return ()

    def stopped_dependents(self, expected: Collection[str]) -> tuple[str, ...]:
        return ()

    def stop_dependents(self, names: Collection[str]) -> None:
        pass

    def are_stopping(self, names: Collection[str]) -> bool:
        return False

    def start_dependents(self, names: Iterable[str]) -> None:
        pass


def _stores_pod(setup: MemberSetup, mark: str, key: str) -> bool:
    """Return whether the data has the member's own pod. Raises `OSError` if there are files, and none can be read.

    An encrypted pod hides the mark, but not its key. The end of the WAL has the pod even if the database is corrupt.
    """
    # In the database and in the WAL, only a few numbers stand between a key and its value.
    encrypted = re.escape(key.encode()) + rb"[\x10\x12].{1,40}k8s:enc:"
    patterns = (re.escape(mark.encode()), *([encrypted] if key else []))
    segments = sorted((setup.wal_dir or setup.data_dir / "member/wal").glob("*.wal"))
    errors, is_read = [], False
    for path in (setup.data_dir / "member/snap/db", *segments[-2:]):
        try:
            if _contains(path, patterns):
                return True
            is_read = True
        except FileNotFoundError:
            pass
        except OSError as error:
            errors.append(error)
    if errors and not is_read:
        raise errors[0]
    return False


@cache
def _contains(path: Path, patterns: tuple[bytes, ...]) -> bool:
    with path.open("rb") as file:
        text = b""
        while block := file.read(_BLOCK_SIZE):
            text = text[-_MAX_MATCH:] + block
            if any(re.search(pattern, text, re.DOTALL) for pattern in patterns):
                return True
    return False
