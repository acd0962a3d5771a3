"""Starts, stops and observes one etcd server of a `Cluster`."""

import json
import re
import shlex
import signal
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from http.client import HTTPException
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import urlsplit

from dcos_etcd._calls.arguments import Duration, to_seconds
from dcos_etcd._calls.programs import wait_for_exit
from dcos_etcd._calls.signatures import check_arguments
from dcos_etcd._servers.binaries import EtcdBinaries
from dcos_etcd._servers.processes import ReservedPort, spawn_process

START_TIMEOUT = 60.0
"""Seconds to wait until all members of a cluster are ready and have a leader."""

STOP_TIMEOUT = 20.0
"""Seconds to wait for a clean stop before a member is killed."""

READY_CHECK_TIMEOUT = 0.5
"""Seconds to wait for an answer when checking whether a member is ready. A starting server may not answer."""

METRICS_TIMEOUT = 5.0
"""Timeout in seconds for reading the metrics of a server."""

LOG_LINES = 30
"""Number of log lines in an error message."""

_PORT_IN_USE = re.compile(r"listen tcp (\S+): bind: address already in use")


class NotReadyError(RuntimeError):
    """A member did not become ready. The message ends with the last lines of its log."""


class ServerExitedError(NotReadyError):
    """A member exited by itself, for example because its data is corrupt or a flag is wrong."""


class PortTakenError(NotReadyError):
    """A member could not start, because another program uses its port."""


class DiskFullError(NotReadyError):
    """The disk of the members is full."""


def split_flags(flags: str | Iterable[str]) -> list[str]:
    """Return the words of `extra_args`. A string is split as in a shell."""
    return shlex.split(flags) if isinstance(flags, str) else list(flags)


class _Cluster(Protocol):
    """The part of a `Cluster` that its members use."""

    binaries: EtcdBinaries
    initial_cluster: dict[str, str]
    members: list[Member]
    token: str

    def member_list(self) -> list[dict[str, Any]]: ...
    def server_flags(self) -> list[str]: ...
    def _check_open(self) -> None: ...
    def _wait_for(self, started: list[Member], timeout: float) -> None: ...
    def _fetch(self, request: str, timeout: float) -> bytes: ...


@dataclass(eq=False)
class Member:
    """One etcd server of a `Cluster`.

    Attributes:
        name: `--name`.
        client_url: The URL for clients.
        peer_url: The URL for other members.
        data_dir: `--data-dir`. The server creates it when it starts.
        log: The log file.
        extra_args: Additional flags, after those of the cluster.
    """

    name: str
    client_url: str
    peer_url: str
    data_dir: Path
    log: Path
    extra_args: list[str] = field(default_factory=list)
    _cluster: _Cluster = field(repr=False, kw_only=True)
    _ports: tuple[ReservedPort, ...] = field(default=(), repr=False, kw_only=True)
    _socket: Path | None = field(default=None, repr=False, kw_only=True)
    """The Unix socket for clients, if the member has no ports. The server then runs in its directory."""
    _process: subprocess.Popen[bytes] | None = field(default=None, repr=False, kw_only=True)
    _is_paused: bool = field(default=False, repr=False, kw_only=True)
    _joining: bool = field(default=False, repr=False, kw_only=True)
    _startup_log_size: int = field(default=0, repr=False, kw_only=True)
    """Size of the log in bytes when the member was ready for the first time."""

    @property
    def host(self) -> str:
        """The host of `client_url`, for clients that take no URL."""
        return str(urlsplit(self.client_url).hostname)

    @property
    def port(self) -> int:
        """The port of `client_url`. It stays the same after a restart."""
        return int(self.client_url.rpartition(":")[2])

    @property
    def db(self) -> Path:
        """The database file."""
        return self.data_dir / "member" / "snap" / "db"

    @property
    def wal_dir(self) -> Path:
        """The directory of the write-ahead log."""
        return self.data_dir / "member" / "wal"

    @property
    def pid(self) -> int | None:
        """The process id of the server, or `None` if it is not running."""
        return self._process.pid if self._process and self._process.poll() is None else None

    @property
    def running(self) -> bool:
        """True if the server process is running."""
        return self.pid is not None

    @property
    def id(self) -> int:
        """The member id in the running cluster."""
        for entry in self._cluster.member_list():
            if self.peer_url in entry["peerURLs"]:
                return int(entry["ID"])
        raise LookupError(f"{self.name} is not in the member list")

    @property
    def restore_arguments(self) -> dict[str, Any]:
        """The arguments for `dcos_etcd.restore` to create the data directory of this member, as an exact copy."""
        return {
            "data_dir": self.data_dir,
            "name": self.name,
            "initial_cluster": self._cluster.initial_cluster,
            "initial_cluster_token": self._cluster.token,
            "bump_revision": 0,
        }

    @property
    def restore_flags(self) -> list[str]:
        """The flags for `etcdutl snapshot restore` to create the data directory of this member."""
        peers = ",".join(f"{name}={url}" for name, url in self._cluster.initial_cluster.items())
        return [
            f"--data-dir={self.data_dir}",
            f"--name={self.name}",
            f"--initial-cluster={peers}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster-token={self._cluster.token}",
        ]

    @check_arguments
    def start(self, *, wait: bool = True) -> None:
        """Start the server. It uses an existing data directory.

        Args:
            wait: Wait until the server is ready and has a leader, which needs a majority of the members.

        Raises:
            NotReadyError: The server exited, was not ready in time, or the cluster is closed.
        """
        __tracebackhide__ = True
        if self.running:
            raise RuntimeError(f"{self.name} is already running")
        self._cluster._check_open()
        self._process = spawn_process(self.command(), self.log, cwd=self._socket and self._socket.parent)
        if wait:
            self.wait()

    def stop(self) -> None:
        """Stop the server and wait until it has ended. Does nothing if it is not running."""
        self._shut_down(signal.SIGTERM)

    def kill(self) -> None:
        """Kill the server with SIGKILL."""
        self._shut_down(signal.SIGKILL)

    def pause(self) -> None:
        """Freeze the server. It keeps its connections, but answers nothing until `resume`, as in a test of timeouts.

        Raises:
            NotReadyError: The server is not running.
        """
        __tracebackhide__ = True
        self._check_running()
        if not self._is_paused:
            self._send_signal(signal.SIGSTOP)
        self._is_paused = True

    def resume(self) -> None:
        """Let a paused server go on. `wait` returns when it serves again."""
        self._is_paused = False
        self._send_signal(signal.SIGCONT)

    @check_arguments
    def restart(self, *, wait: bool = True) -> None:
        """Stop the server and start it again."""
        self.stop()
        self.start(wait=wait)

    def _send_signal(self, signal_number: signal.Signals) -> None:
        if process := self._process:
            process.send_signal(signal_number)
            if self._is_paused:
                self.resume()  # or it would not handle the signal

    def _shut_down(self, signal_number: signal.Signals) -> None:
        if (process := self._process) is None:
            return

        self._send_signal(signal_number)
        if signal_number == signal.SIGKILL or not wait_for_exit(process, STOP_TIMEOUT):
            process.kill()
            # A cancellation must not end this wait, because the clean-up after a cancellation relies on it.
            process.wait()
        self._process = None

    def command(self) -> list[str]:
        """Return the command line of the server."""
        cluster = self._cluster
        peers = {m.name: m.peer_url for m in cluster.members} if self._joining else cluster.initial_cluster
        client_url = f"unix://{self._socket.name}" if self._socket else self.client_url
        return [
            str(cluster.binaries.etcd.absolute()),
            f"--name={self.name}",
            f"--data-dir={self.data_dir}",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster={','.join(f'{name}={url}' for name, url in peers.items())}",
            f"--initial-cluster-state={'existing' if self._joining else 'new'}",
            f"--initial-cluster-token={cluster.token}",
            *cluster.server_flags(),
            *split_flags(self.extra_args),
        ]

    def wait(self, timeout: Duration = START_TIMEOUT) -> None:
        """Wait until the server answers clients and has a leader.

        Raises:
            NotReadyError: The server exited, or was not ready in time.
        """
        __tracebackhide__ = True
        self._cluster._wait_for([self], to_seconds("timeout", timeout, allow_zero=True))

    def _check_running(self) -> None:
        __tracebackhide__ = True  # pytest shows the line in the test instead
        if self._process is None:
            raise NotReadyError(f"{self.name} was not started")
        status = self._process.poll()
        if status is None:
            return
        log_text = self.log_tail()
        if port_in_use := _PORT_IN_USE.search(log_text):
            raise PortTakenError(
                f"{self.name} can't listen on {port_in_use[1]}, because another program uses this port\n{log_text}"
            )
        if "no space left on device" in log_text:
            raise DiskFullError(f"{self.name} exited, because the disk of {self.data_dir} is full\n{log_text}")
        # A negative status means that the member was killed.
        error_class = NotReadyError if status < 0 else ServerExitedError
        raise error_class(f"{self.name} exited with status {status}\n{log_text}")

    def ready(self) -> bool:
        """Return whether the server answers clients and has a leader.

        The answer comes from the metrics page, which needs no user and works during an alarm.
        """
        return self._has_metric("etcd_server_has_leader 1")

    def _is_leader(self) -> bool:
        return self._has_metric("etcd_server_is_leader 1")

    def _has_metric(self, line: str) -> bool:
        try:
            return f"\n{line}\n" in self.metrics(READY_CHECK_TIMEOUT)
        except OSError, HTTPException:  # the server is not running, or stops during the answer
            return False

    def _listed_peers(self) -> list[str]:
        """Return the peer URLs in the member list of the server, or none if it does not answer."""
        try:
            members = json.loads(self._cluster._fetch(f"{self.peer_url}/members", METRICS_TIMEOUT))
            return [url for member in members for url in member["peerURLs"]]
        except OSError, HTTPException:
            return []

    def metrics(self, timeout: Duration = METRICS_TIMEOUT) -> str:
        """Return the text of the `/metrics` page.

        Args:
            timeout: The timeout, in seconds or as another duration, see `help(dcos_etcd)`.

        Raises:
            OSError: The server does not answer.
        """
        seconds = to_seconds("timeout", timeout)
        return self._cluster._fetch(f"{self.client_url}/metrics", seconds).decode()

    def log_tail(self, lines: int = LOG_LINES, *, start: int = 0) -> str:
        """Return the last lines of the log, for error messages.

        Args:
            lines: The maximum number of lines.
            start: The position in bytes at which to start reading.
        """
        try:
            with self.log.open("rb") as log:
                log.seek(start)
                return "\n".join(log.read().decode(errors="replace").splitlines()[-lines:])
        except FileNotFoundError:
            return "(no log)"
