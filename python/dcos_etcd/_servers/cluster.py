"""Starts and stops an etcd cluster on 127.0.0.1."""

import base64
import contextlib
import json
import shutil
import signal
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterable
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, Self

from dcos_etcd._base import clock
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls.arguments import Duration, StrPath, to_seconds
from dcos_etcd._calls.risks import list_risk_codes
from dcos_etcd._calls.signatures import check_arguments
from dcos_etcd._calls.waiting import pause
from dcos_etcd._commands.put_back import put_back
from dcos_etcd._commands.restore import restore as restore_member
from dcos_etcd._servers.binaries import CommandFailedError, EtcdBinaries, run_program
from dcos_etcd._servers.certificates import Certificates
from dcos_etcd._servers.member import START_TIMEOUT, Member, NotReadyError, split_flags
from dcos_etcd._servers.processes import ReservedPort, run_in_thread
from dcos_etcd._servers.snapshots import Keys, snapshot_path
lazy from dcos_etcd.models import Access

POLL_INTERVAL = 0.02
"""Seconds between two checks whether members are ready."""

RESET_ATTEMPTS = 3
"""Number of attempts to reset the keys while another client writes."""

ACCESS_TIMEOUT = 60.0
"""Timeout in seconds for a connection or a request with `Cluster.access`. Only a server that hangs reaches it."""

ELECTION_ERRORS = ("etcdserver: leader changed", "possibly due to previous leader failure")
"""Errors of a request that an election has interrupted. A cluster without a quorum fails with other errors."""

GATEWAY_TIMEOUT = 10.0
"""Seconds for one request to the JSON gateway of a member."""


class Cluster:
    """An etcd cluster on 127.0.0.1. Use it with `with` or `async with`, which start and close it.

    Args:
        members: The number of members.
        version: The etcd release, see `EtcdBinaries.find`.
        binaries: The programs, instead of `version`.
        tls: `True` to create certificates, or existing certificates. Clients and peers must then present one.
        auth: Name and password of a user with the role root; `True` means `("root", "root")`. A new cluster gets this
            user and enables authentication. Existing data directories must already have it.
        extra_args: Additional flags for every server. A string is split as in a shell.
        directory: The directory for data (`<name>/`) and logs (`<name>.log`). It is kept. With `None`, a temporary
            directory is used and deleted.
        token: `--initial-cluster-token`.
        names: The prefix of the member names `m1`, `m2`, ...
        log_level: `--log-level`.

    Raises:
        BinariesNotFoundError: The release is not installed.
        ValueError: `members` is less than 1, or `version` is not a version, a line or a range.

    Attributes:
        members: The members. `add_member` and `remove_member` change this list.
        binaries: The programs.
        token: `--initial-cluster-token`.
        initial_cluster: The names and peer URLs of the first members.
        user: The name and password that `etcdctl` uses, or `None`.
        certificates: The certificates, or `None` without TLS.
    """

    @check_arguments
    def __init__(
        self,
        members: int = 3,
        version: str | None = None,
        *,
        binaries: EtcdBinaries | None = None,
        tls: bool | Certificates = False,
        auth: bool | tuple[str, str] = False,
        extra_args: str | Iterable[str] = (),
        directory: StrPath | None = None,
        token: str = "etcd-cluster",  # noqa: S107 - a cluster token, not a secret
        names: str = "m",
        log_level: str = "warn",
    ) -> None:
        if members < 1:
            raise ValueError(f"members: {members} is not a valid number of members")
        self.binaries: EtcdBinaries = binaries or EtcdBinaries.find(version)
        self.token = token
        self.extra_args: list[str] = split_flags(extra_args)
        self._names = names
        self._log_level = log_level
        self.user = ("root", "root") if auth is True else auth or None
        self._enable_auth = self.user is not None
        self._closed = False
        self._created_members = 0
        self._is_alone = members == 1
        self.members: list[Member] = []
        self._temporary: tempfile.TemporaryDirectory[str] | None = None
        try:
            if directory is None:
                self._temporary = tempfile.TemporaryDirectory(prefix="dcos-etcd-")
            self.directory: Path = Path(
                self._temporary.name if self._temporary else clean_local_path("directory", directory or ".")
            )
            self.directory.mkdir(parents=True, exist_ok=True)
            self.certificates: Certificates | None = (
                Certificates.create(self.directory / "tls") if tls is True else tls or None
            )
            handlers: list[urllib.request.BaseHandler] = [urllib.request.ProxyHandler({})]
            if self.certificates:
                handlers.append(urllib.request.HTTPSHandler(context=self.certificates.context()))
            self.opener: urllib.request.OpenerDirector = urllib.request.build_opener(*handlers)
            for _ in range(members):
                self.members.append(self._make_member())
            self.initial_cluster: dict[str, str] = {member.name: member.peer_url for member in self.members}
        except BaseException:
            self.close()
            raise

    @classmethod
    def restored(
        cls,
        snapshot: StrPath | Keys,
        members: int = 1,
        version: str | None = None,
        **options: Any,  # noqa: ANN401 - arguments of the class
    ) -> Self:
        """Create a cluster and restore its data directories from a snapshot. The cluster is not started.

        Args:
            snapshot: A snapshot file, or keys as for `make_snapshot`.
            members: The number of members.
            version: The etcd release, see `EtcdBinaries.find`.
            options: The other arguments of the class. If the snapshot has authentication enabled, `auth` must be one of
                its users.

        Raises:
            EtcdError: The snapshot can't be restored; see `dcos_etcd.restore`.
        """
        made = cls(members, version, **options)
        try:
            made.restore(snapshot)
        except BaseException:
            made.close()
            raise
        return made

    def __repr__(self) -> str:
        running = sum(member.running for member in self.members)
        return f"<Cluster: etcd {self.binaries.version}, {running} of {len(self.members)} members are running>"

    def _make_member(self) -> Member:
        self._created_members += 1
        name = f"{self._names}{self._created_members}"
        ports = (ReservedPort(), ReservedPort())
        scheme = "https" if self.certificates else "http"
        client, peer = (f"{scheme}://127.0.0.1:{port.number}" for port in ports)
        return Member(
            name,
            client_url=client,
            peer_url=peer,
            data_dir=self.directory / name,
            log=self.directory / f"{name}.log",
            _cluster=self,
            _ports=ports,
        )

    def __enter__(self) -> Self:
        __tracebackhide__ = True  # pytest shows the line in the test instead
        self._closed = False
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        try:
            return await run_in_thread(self.__enter__)
        except BaseException:
            self.close()  # the start may have succeeded just before a cancellation
            raise

    async def __aexit__(self, *_exception: object) -> None:
        self.close()

    def start(self) -> None:
        """Start all stopped members in parallel, and wait until all members are ready and have a leader.

        Raises:
            NotReadyError: A member exited, or was not ready in time.
            PortTakenError: Another program uses a port of a member.
        """
        __tracebackhide__ = True
        fresh = not any(member.wal_dir.exists() for member in self.members)
        for member in self.members:
            if not member.running:
                member.start(wait=False)
        self.wait()
        for member in self.members:
            member._startup_log_size = member._startup_log_size or member.log.stat().st_size
        if fresh and self._enable_auth and self.user:
            self.enable_auth(*self.user)

    def wait(self, timeout: Duration = START_TIMEOUT) -> None:
        """Wait until all running members answer clients and have a leader.

        Raises:
            NotReadyError: A member exited, or was not ready in time.
        """
        __tracebackhide__ = True
        seconds = to_seconds("timeout", timeout, allow_zero=True)
        self._wait_for([member for member in self.members if member._process], seconds)

    def _wait_for(self, started: list[Member], timeout: float) -> None:
        __tracebackhide__ = True
        deadline = clock.monotonic() + timeout
        while True:
            # Every started member is checked in each round. If one member has exited, the cluster can lack a majority,
            # and the remaining members never become ready. Members that were ready can lose their leader again when
            # another member starts.
            for member in started:
                member._check_running()
            late = next((member for member in started if not member.ready()), None)
            if late is None:
                return
            self._check_open()
            if clock.monotonic() > deadline:
                raise NotReadyError(f"{late.name} was not ready within {timeout:g} s\n{late.log_tail()}")
            pause(POLL_INTERVAL)

    def stop(self) -> None:
        """Stop all members. The data directories are kept."""
        # The leader is stopped last. Otherwise it would try for several seconds to transfer its leadership.
        leaders = [member for member in self.members if member._is_leader()]
        followers = [member for member in self.members if member not in leaders]
        for members in (followers, leaders):
            for member in members:
                member._send_signal(signal.SIGTERM)
            for member in members:
                member.stop()

    def close(self) -> None:
        """Kill all servers, release the ports, and delete the temporary directory.

        After that, no server can be started, unless the cluster is used in a new `with` block.
        """
        self._closed = True
        self._kill_members()
        for member in self.members:
            for port in member._ports:
                port.release_port()
        if self._temporary:
            self._temporary.cleanup()

    def _check_open(self) -> None:
        __tracebackhide__ = True
        if self._closed:
            raise NotReadyError("the cluster was closed, or its start was cancelled")

    def _check_running(self) -> None:
        __tracebackhide__ = True
        if not any(member.running for member in self.members):
            raise NotReadyError("no member of the cluster is running: use 'with cluster:' or call cluster.start()")

    def _kill_members(self) -> None:
        # All members are killed at the same time, so that no member logs the loss of another member.
        for member in self.members:
            member._send_signal(signal.SIGKILL)
        for member in self.members:
            member.kill()

    def restart(self) -> None:
        """Stop all members, then start all members."""
        self.stop()
        self.start()

    def server_flags(self) -> list[str]:
        """Return the etcd flags that all members share."""
        # Short elections make tests faster. But a leader must not be replaced if it gets no CPU time for a moment.
        # With fsync, a slow disk needs longer timeouts.
        heartbeat, election = (50, 1000) if self.binaries._can_skip_fsync else (100, 1500)
        if self._is_alone:  # nobody can replace it, so it need not wait for its election
            heartbeat, election = 10, 100
        flags = [
            f"--heartbeat-interval={heartbeat}",
            f"--election-timeout={election}",
            "--logger=zap",
            "--log-outputs=stderr",
            f"--log-level={self._log_level}",
        ]
        if self.binaries._can_skip_fsync:
            flags.append("--unsafe-no-fsync")
        if self.binaries.line < (3, 5):
            # This is the default of later releases. Without it, a member that starts can force an election.
            flags.append("--pre-vote")
        if tls := self.certificates:
            for kind in ("", "peer-"):
                flags += [
                    f"--{kind}cert-file={tls.server_cert}",
                    f"--{kind}key-file={tls.server_key}",
                    f"--{kind}trusted-ca-file={tls.ca}",
                    f"--{kind}client-cert-auth",
                ]
        return [*flags, *self.extra_args]

    @property
    def endpoints(self) -> list[str]:
        """The client URLs of all running members, or of all members if none is running."""
        urls = [member.client_url for member in self.members if member.running]
        return urls or [member.client_url for member in self.members]

    @property
    def access(self) -> Access:
        """The arguments for functions that connect to a cluster, such as `backup`.

        They are `endpoints`, `tls`, `user`, `dial_timeout` and `command_timeout`. The timeouts are one minute, so that
        tests pass on a busy machine.
        """
        return {
            "endpoints": self.endpoints,
            "tls": self.certificates.tls if self.certificates else None,
            "user": self.user,
            "dial_timeout": ACCESS_TIMEOUT,
            "command_timeout": ACCESS_TIMEOUT,
        }

    @check_arguments
    def etcdctl(
        self,
        *args: str | bytes,
        endpoints: Iterable[str] | None = None,
        user: tuple[str, str] | None = None,
        stdin: bytes = b"",
    ) -> str:
        """Run etcdctl with this cluster and return its output.

        If an election interrupts the command, it runs a second time. In rare cases, a write is then applied twice.

        Args:
            args: The command and its arguments; `bytes` are passed unchanged. For zero bytes and large values, use
                `put` or `stdin`.
            endpoints: The endpoints to use instead of all running members.
            user: The name and password to use instead of those of the cluster.
            stdin: The standard input of the command.

        Raises:
            CommandFailedError: The command failed.
            NotReadyError: No member is running.
        """
        __tracebackhide__ = True
        if endpoints is None:
            self._check_running()
        command: list[str | bytes] = [
            str(self.binaries.etcdctl),
            f"--endpoints={','.join(endpoints or self.endpoints)}",
            "--dial-timeout=10s",
            "--command-timeout=30s",
        ]
        if tls := self.certificates:
            command += [f"--cacert={tls.ca}", f"--cert={tls.client_cert}", f"--key={tls.client_key}"]
        if user := user or self.user:
            command.append(f"--user={user[0]}:{user[1]}")
        shown = " ".join(a if isinstance(a, str) else repr(a) for a in args)
        run = partial(run_program, [*command, *args], command_in_errors=f"etcdctl {shown[:200]}", stdin=stdin)
        try:
            return run()
        except CommandFailedError as error:
            if not any(text in error.stderr for text in ELECTION_ERRORS):
                raise
        return run()

    @check_arguments
    def put(self, key: str | bytes, value: str | bytes) -> None:
        """Write a key. The key and the value can have any bytes; `str` is encoded as UTF-8."""
        __tracebackhide__ = True
        self._request("put", key, value)

    @check_arguments
    def get(self, key: str | bytes) -> str | None:
        """Return the value of a key as text, or `None` if the key does not exist."""
        __tracebackhide__ = True
        value = self.get_bytes(key)
        return None if value is None else value.decode(errors="replace")

    @check_arguments
    def get_bytes(self, key: str | bytes) -> bytes | None:
        """Return the value of a key, or `None` if the key does not exist."""
        __tracebackhide__ = True
        (response,) = self._request("get", key).values()
        return next((base64.b64decode(entry.get("value", "")) for entry in response.get("kvs", ())), None)

    @check_arguments
    def delete(self, key: str | bytes, *, prefix: bool = False) -> int:
        """Delete a key, or with `prefix` all keys that begin with it, and return their number."""
        __tracebackhide__ = True
        (response,) = self._request("del --prefix" if prefix else "del", key).values()
        return int(response.get("deleted", 0))

    def _request(self, command: str, *args: str | bytes) -> dict[str, Any]:
        """Run `put`, `get` or `del` as a transaction, which etcdctl reads from its input.

        The arguments of a program can't have a zero byte or more than 128 KiB.
        """
        __tracebackhide__ = True
        encoded = (arg.encode(errors="surrogateescape") if isinstance(arg, str) else arg for arg in args)
        quoted = " ".join('"' + "".join(f"\\x{byte:02x}" for byte in arg) + '"' for arg in encoded)
        output = self.etcdctl("--write-out=json", "txn", stdin=f"\n{command} -- {quoted}\n\n\n".encode())
        return dict(json.loads(output)["responses"][0]["Response"])

    def etcdctl_json(self, *args: str | bytes, endpoints: Iterable[str] | None = None) -> Any:  # noqa: ANN401 - JSON
        """Run etcdctl with `--write-out=json` and return the parsed output. Keys and values are in base64."""
        return json.loads(self.etcdctl("--write-out=json", *args, endpoints=endpoints))

    def member_list(self, endpoint: str | None = None) -> list[dict[str, Any]]:
        """Return the entries of `etcdctl member list`, from one endpoint if it is given."""
        endpoints = [endpoint] if endpoint else None
        if self.binaries.line < (3, 5):
            # A member of etcd 3.4 can return an outdated list. A read makes this member apply all earlier changes.
            endpoints = endpoints or self.endpoints[:1]
            self.etcdctl("get", "member-list", endpoints=endpoints)
        members: list[dict[str, Any]] = self.etcdctl_json("member", "list", endpoints=endpoints)["members"]
        return members

    def leader(self) -> Member:
        """Return the leader of the cluster. During an election, wait for the new leader.

        Raises:
            NotReadyError: No member is running, or there was no leader in time.
        """
        self._check_running()
        deadline = clock.monotonic() + START_TIMEOUT
        # Two members can be leaders for a moment, because an old leader notices late that there is a new one.
        while len(leaders := [member for member in self.members if member._is_leader()]) != 1:
            if clock.monotonic() > deadline:
                raise NotReadyError(f"the cluster had no leader within {START_TIMEOUT:g} s")
            pause(POLL_INTERVAL)
        return leaders[0]

    @check_arguments
    def enable_auth(self, name: str = "root", password: str = "root") -> None:  # noqa: S107 - only for tests
        """Add a user with the role root and enable authentication. The method `etcdctl` uses this user afterwards."""
        users = dict.fromkeys([name, "root"])  # `auth enable` needs a user named root
        self.user = None
        for command in (
            *(("user", "add", f"{user}:{password}") for user in users),
            ("role", "add", "root"),
            *(("user", "grant-role", user, "root") for user in users),
            ("auth", "enable"),
        ):
            self._check_open()
            expected = [CommandFailedError] if command[0] == "role" else []  # the role root may already exist
            with contextlib.suppress(*expected):
                self.etcdctl(*command)
        self.user = (name, password)

    @check_arguments
    def add_member(self, *, learner: bool = False) -> Member:
        """Add a member to the running cluster, start it, and wait until it is ready.

        In its first five seconds a cluster rejects new members, unless it runs with `--strict-reconfig-check=false`.
        A single member is restarted first, to get the election timeout of a cluster, unless `extra_args` sets one.
        """
        # With the short timeout of a single member, a busy machine would cause one election after the other.
        was_alone, self._is_alone = self._is_alone, False
        if was_alone and not any(flag.startswith("--election-timeout") for flag in self.extra_args):
            self.members[0].restart()
        member = self._make_member()
        flags = ["--learner"] if learner else []
        self.etcdctl("member", "add", member.name, f"--peer-urls={member.peer_url}", *flags)
        self._wait_listed(member)
        self.members.append(member)
        member._joining = True
        member.start()
        return member

    def _wait_listed(self, new: Member) -> None:
        """Wait until the running members list a new member. It exits at its start if it gets an old member list."""
        deadline = clock.monotonic() + START_TIMEOUT
        for member in self.members:
            while member.running and new.peer_url not in member._listed_peers():
                if clock.monotonic() > deadline:
                    raise NotReadyError(f"{member.name} did not list {new.name} within {START_TIMEOUT:g} s")
                pause(POLL_INTERVAL)

    @check_arguments
    def remove_member(self, member: Member) -> None:
        """Remove a member from the running cluster and stop it. Its data directory is kept."""
        others = [other for other in self.members if other is not member and other.running]
        if member.running and others and self.leader() is member:
            # If the leader is removed, another member becomes the leader first. Otherwise requests would fail until the
            # cluster elects a new leader.
            self.etcdctl("move-leader", f"{others[0].id:x}", endpoints=[member.client_url])
        # The request is sent to the remaining members, because the removed member may stop before it answers.
        self.etcdctl("member", "remove", f"{member.id:x}", endpoints=[other.client_url for other in others])
        member.kill()
        self.members.remove(member)
        for port in member._ports:
            port.release_port()
        self.wait()

    def reset(self, snapshot: StrPath | Keys) -> None:
        """Reset the keys of the running cluster to those of a snapshot, and revoke all leases.

        Keys that already have the right value are not written. These things are not reset: revisions and versions,
        which only grow, and users, roles, alarms and members. A key with a lease in the snapshot gets it again, with
        the full time to live.

        Args:
            snapshot: A snapshot file, or keys as for `make_snapshot`. An empty mapping deletes all keys.

        Raises:
            RuntimeError: Another client writes at the same time.
            OSError: The cluster does not answer, or has authentication enabled.
            EtcdError: See `dcos_etcd.put_back`.
        """
        # Leases are revoked before `put_back` runs. `put_back` does not write keys that already have the right value,
        # so a lease that is revoked later would delete such keys.
        self._revoke_leases()
        with snapshot_path(snapshot) as path:
            for _ in range(RESET_ATTEMPTS):
                # The keys of a test cluster are there to be replaced.
                report = put_back(
                    path, prefix="", delete_extra=True, force=True, accept=list_risk_codes(), **self.access
                )
                if not report.conflicts:
                    return
        raise RuntimeError("another client writes to the cluster while it is reset")

    def _revoke_leases(self) -> None:
        try:
            for lease in self._post("lease/leases").get("leases", []):
                self._revoke_lease(lease["ID"])
        except urllib.error.HTTPError as error:
            if self.user is not None and error.code < HTTPStatus.INTERNAL_SERVER_ERROR:
                error.msg += (
                    ": reset() can't revoke leases while authentication is enabled; to reset only the keys, call "
                    'dcos_etcd.put_back(path, prefix="", delete_extra=True, force=True, **cluster.access)'
                )
            raise

    def _revoke_lease(self, lease_id: str) -> None:
        try:
            self._post("lease/revoke", ID=lease_id)
        except urllib.error.HTTPError as error:
            if error.code != HTTPStatus.NOT_FOUND:  # the lease has expired
                raise

    def _reset_obstacle(self) -> str | None:
        """Describe a change that `reset` can't undo, or return `None` if there is none."""
        if [member.name for member in self.members] != list(self.initial_cluster):
            return "members were added or removed"
        if stopped := [member.name for member in self.members if member._is_paused or not member.running]:
            return f"{', '.join(stopped)} is stopped"
        try:
            for path, name in (("auth/user/list", "users"), ("auth/role/list", "roles")):
                if self._post(path).get(name):
                    return f"{name} were added"
            if self._post("maintenance/alarm", action="GET").get("alarms"):
                return "an alarm was raised"
        except OSError as error:
            return f"the cluster does not answer: {error}"
        return None

    def _post(self, path: str, **body: str) -> dict[str, Any]:
        """Send a request to the JSON gateway of etcd. This is much faster than starting etcdctl."""
        url, headers = f"{self.endpoints[0]}/v3/{path}", {"Content-Type": "application/json"}
        request = urllib.request.Request(url, json.dumps(body).encode(), headers)  # noqa: S310
        return dict(json.loads(self._fetch(request, GATEWAY_TIMEOUT)))

    def _fetch(self, request: urllib.request.Request | str, timeout: float) -> bytes:
        try:
            with self.opener.open(request, timeout=timeout) as answer:
                return bytes(answer.read())
        except urllib.error.HTTPError as error:
            error.close()  # its `ResourceWarning` would fail a later test of the user
            raise

    def restore(self, snapshot: StrPath | Keys) -> None:
        """Create the data directories of all members from a snapshot, without starting them.

        Args:
            snapshot: A snapshot file, or keys as for `make_snapshot`.

        Raises:
            RestoreDestinationNotEmptyError: A member already has a data directory.
            EtcdError: See `dcos_etcd.restore`.
        """
        with snapshot_path(snapshot) as path:
            for member in self.members:
                restore_member(path, **member.restore_arguments)

    def remove_data(self) -> None:
        """Kill all members and delete their data directories, to simulate a disaster."""
        self._kill_members()
        for member in self.members:
            shutil.rmtree(member.data_dir, ignore_errors=True)
