"""The coordinator's connections to the agents. A lost connection is made again, and its step is repeated."""

import getpass
import os
import secrets
import socket
import subprocess
import tempfile
import threading
from collections.abc import Callable, Collection, Generator, Iterable, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import field
from typing import IO, Literal, Self, TypeAlias

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import PROGRAM, USER_FLAGS, Command, UserFlags, hosts_flag, using
from dcos_etcd._base.output.options import option
from dcos_etcd._calls import log
from dcos_etcd._calls.programs import wait_for_exit
from dcos_etcd._calls.waiting import CALLER, Caller, CancelledError, pause
from dcos_etcd._cluster.fleet import session
from dcos_etcd._cluster.fleet.calls import expect
from dcos_etcd._cluster.fleet.runtime import Runtime
from dcos_etcd._cluster.fleet.signatures import Call
from dcos_etcd._cluster.fleet.target import NamedCluster, refuse_hosts
from dcos_etcd._cluster.fleet.transfer import Outgoing, measure
from dcos_etcd._cluster.fleet.transport import SSH_FAILED, Transport, is_refusal
from dcos_etcd._cluster.fleet.wire import PROTOCOL, Channel, ChannelLostError, choose_silence
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import MemberSetup, RecoveryProgress

Step: TypeAlias = Literal[
    "reading", "checking", "receiving", "staging", "stopping", "exchanging", "starting", "proving"
]

_RECONNECT_TIME = 15.0
_MAX_LOSSES = 3
"""Number of times that one step is repeated."""
_GREETING_TIME = 60.0
_EXIT_TIME = 2.0


@model(kw_only=False, repr=False)
class Access:
    """How the members are reached. `user` has the password for etcd, and `kept` is from `keep_connections`."""

    transport: Transport | Runtime
    user: tuple[str, str] | None
    timeout: float
    named: NamedCluster | None = None
    kept: dict[str, Host] | None = None
    answer: str = field(default_factory=lambda: USER_FLAGS.get().answer)

    @property
    def runtime(self) -> Runtime | None:
        """The transport, if the members are containers."""
        return self.transport if isinstance(self.transport, Runtime) else None

    @property
    def login(self) -> tuple[str, str] | None:
        """The user with which the agents talk to etcd."""
        return self.user or (self.runtime.login if self.runtime else None)

    @property
    def given_cert(self) -> str | os.PathLike[str] | None:
        """The operator's client certificate. Only the agents of containers take one."""
        return self.runtime.given_cert if self.runtime else None

    def choose_hosts(self, given: list[str] | None, without: Collection[str] = ()) -> list[str] | None:
        refuse_hosts(self.named, given or (), are_peer_addresses=False)
        if self.runtime is None:
            return given
        # Nothing shows which member a removed container had. A plan still refuses a member that nobody has named.
        skipped = set(self.runtime.list_missing()) - set(without) if without else set()
        return [host for host in self.runtime.list_hosts() if host not in skipped]

    def flags(self) -> tuple[str, ...]:
        """Return the flags with which another command reaches the members."""
        return (*self.transport.flags(), *([f"--user={self.user[0]}"] if self.user else []))

    def command(self, action: str, hosts: Iterable[str], without: Iterable[str], recovery_id: str) -> str:
        """Return the command line that continues a recovery. Whoever has been asked gets to see its plan too."""
        values = {"--without": ",".join(without), "--user": self.user and self.user[0]}
        given = [word for flag, value in values.items() if value for word in (flag, value)]
        with using(UserFlags(members=self.flags())):
            flags = [*hosts_flag(hosts), *given, *self.transport.flags()]
        return str(Command(PROGRAM, "recover", action, self.answer, *flags, "--id", recovery_id))


class TakenOverError(RecoveryError):
    """Another coordinator has acted on a member, so this one must not."""


class OtherProtocolError(RecoveryError):
    """An agent is from a release that this coordinator can't work with. Its member may still have the newest data."""


class Host:
    """The agent of one machine.

    Attributes:
        name: The host, as `ssh` gets it.
        caller: Gets the progress, and can cancel a call.
        is_lost: True if `ssh` can't reach the machine. Later steps then fail at once.
        is_refusing: True if the machine has answered, but `ssh` has not logged in.
    """

    def __init__(self, name: str, access: Access, caller: Caller) -> None:
        self.name = name
        self.is_lost = self.is_refusing = False
        self._access, self.caller = access, caller
        self._resources = ExitStack()
        self._channel: Channel | None = None
        self._outgoing: Outgoing | None = None
        self._step: Step = "checking"
        self._lock: tuple[str, set[str]] | None = None

    def run[R](self, step: Callable[[Host], R]) -> R:
        """Run a step of one or more calls, again if the connection is lost."""
        if self.is_lost:
            raise RecoveryError("the connection is lost")
        try:
            if self._channel is None:
                self._connect()
            for _ in range(_MAX_LOSSES):
                try:
                    return step(self)
                except ChannelLostError as error:
                    self._reconnect(str(error))
            return step(self)
        except RecoveryError:
            raise
        except ChannelLostError as error:
            self.close()
            raise RecoveryError(f"the connection was lost again ({error})") from None
        except BaseException:
            self.close()  # the answer to the last call is still on its way
            raise

    @property
    def channel(self) -> Channel:
        if self._channel is None:
            raise ChannelLostError("it is closed")
        return self._channel

    def call[**P, R](self, call: Call[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Send a call to the agent, and wait for its result."""
        self._post(call, *args, **kwargs)
        while True:
            answer, data = self.channel.receive(self._check, skip_text=call.name == session.hello.name)
            if "error" in answer:
                for line in str(answer.get("traceback", "")).splitlines():
                    log.debug("agent", line)
                raise RecoveryError(str(answer["error"]))
            if "result" in answer:
                return call.read_result(answer["result"], data)
            if "progress" in answer and not (self._outgoing and self._step == "receiving"):
                self.report(self._step, *answer["progress"])
            if answer.get("call") == "control" and self._access.runtime:
                try:
                    self.channel.send({"result": self._access.runtime.control(self.name, answer["verb"])})
                except RecoveryError as error:
                    self.channel.send({"error": error.message})

    def fetch(self, file: IO[bytes]) -> None:
        """Copy the file that the last call has written."""
        file.seek(0)
        file.truncate()
        while chunk := self.call(session.fetch, offset=file.tell()):
            file.write(chunk)
        file.flush()

    def send(self, file: IO[bytes], setup: MemberSetup) -> None:
        """Copy a file to the agent, for its next call."""
        self.call(expect, setup=setup, size=measure(file))
        with self.sending(file, "receiving"):
            self.call(session.received)

    @contextmanager
    def sending(self, file: IO[bytes], next_step: Step) -> Generator[None]:
        """Copy a file into the one that the last call has opened, during the calls of the block."""

        def report(done: int, size: int) -> None:
            self.report(*(("receiving", done, size) if done < size else (next_step, 0, None)))

        try:
            with Outgoing(file, self._post_chunk, report) as self._outgoing:
                yield
        finally:
            self._outgoing = None

    def _post_chunk(self, chunk: bytes, offset: int) -> None:
        self._post(session.receive, chunk, offset=offset)

    def _post[**P, R](self, call: Call[P, R], /, *args: P.args, **kwargs: P.kwargs) -> None:
        arguments, payload = call.write_arguments(*args, **kwargs)
        self.channel.send({"call": call.name, **arguments}, payload)

    def _check(self) -> None:
        self.caller.check()
        if self._outgoing is not None:
            self._outgoing.check()

    def report(self, step: Step, done: int = 0, total: int | None = None) -> None:
        self._step = step
        self.caller.report(RecoveryProgress(host=self.name, step=step, done=done, total=total))

    def lock(self, recovery_id: str, coordinator: str) -> None:
        """Lock the machine, now and after each lost connection."""
        owner = self.call(session.lock, recovery_id=recovery_id)
        self._lock = self._lock or (recovery_id, {owner, coordinator})

    def turn_to(self, recovery_id: str) -> None:
        """Keep the lock, and let the next calls act on another recovery."""
        self._lock = self._lock and (recovery_id, self._lock[1])
        self.call(session.lock, recovery_id=recovery_id)

    def close(self) -> None:
        self._channel = None
        self._resources.close()

    def _reconnect(self, reason: str) -> None:
        deadline = clock.monotonic() + min(_RECONNECT_TIME, self._access.timeout)
        self.close()
        while True:
            try:
                return self._connect()
            except TakenOverError, OtherProtocolError:
                raise
            except (RecoveryError, ChannelLostError) as error:
                if clock.monotonic() > deadline:
                    self.is_lost = True
                    raise RecoveryError(f"the connection was lost ({reason}), and a new one failed: {error}") from None
            pause(0.5)

    def _connect(self) -> None:
        try:
            self._greet()
            if self._lock is not None:
                recovery_id, owners = self._lock
                if (owner := self.call(session.lock, recovery_id=recovery_id)) not in owners:
                    self.is_lost = True
                    raise TakenOverError(f"another coordinator ({owner}) has taken over")  # noqa: TRY301
        except BaseException:
            self.close()
            raise

    def _greet(self) -> None:
        process, errors = self._spawn()
        assert process.stdin is not None and process.stdout is not None  # noqa: S101, PT018 - both are pipes
        self._channel = channel = Channel(process.stdout.fileno(), process.stdin.fileno(), _GREETING_TIME)
        self._resources.callback(channel.close)
        access = self._access
        container = access.runtime.describe(self.name) if access.runtime else None
        try:
            greeting = self.call(session.hello, user=access.user, timeout=access.timeout, container=container)
        except ChannelLostError as error:
            message = self._explain(error, process, errors)
            self.is_lost = process.returncode in (None, SSH_FAILED)
            raise RecoveryError(message) from None
        self.is_lost = self.is_refusing = False
        if greeting.protocol != PROTOCOL:
            raise OtherProtocolError(f"it has dcos-etcdctl {greeting.version or 'of an unknown version'}")
        if access.runtime and not access.runtime.accept(self.name, greeting):
            self.close()
            self._greet()
            return
        if not (greeting.is_root or greeting.hosted):
            raise RecoveryError(
                f"dcos-etcdctl does not run as root there; begin {option('remote_command')} with 'sudo -n'"
            )
        channel.silence = choose_silence(self._access.timeout)

    def _spawn(self) -> tuple[subprocess.Popen[bytes], IO[bytes]]:
        command = self._access.transport.command(self.name)
        errors = self._resources.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        # Python imports modules from its working directory, which another user may own.
        cwd, pipe = "/" if self._access.transport.is_direct(self.name) else None, subprocess.PIPE
        try:
            process = subprocess.Popen(  # noqa: S603
                command,
                stdin=pipe,
                stdout=pipe,
                stderr=errors,
                bufsize=0,
                cwd=cwd,
                start_new_session=bool(self._access.runtime),
            )
        except OSError as error:
            raise RecoveryError(
                f"{command[0]} can't be run: {error.strerror}; install the client of OpenSSH, or name another program "
                f"with {option('ssh')}"
            ) from None
        self._resources.callback(_end, process)
        return process, errors

    def _explain(self, error: ChannelLostError, process: subprocess.Popen[bytes], errors: IO[bytes]) -> str:
        wait_for_exit(process, _EXIT_TIME)
        size = os.fstat(errors.fileno()).st_size
        lines = os.pread(errors.fileno(), 600, max(size - 600, 0)).decode(errors="replace").splitlines()
        said = " ".join([line.strip() for line in lines if line.strip()][-2:])
        cause = said or (str(error) if process.returncode is None else f"exit status {process.returncode}")
        problem = "can't log in" if process.returncode == SSH_FAILED else "can't run dcos-etcdctl"
        self.is_refusing = process.returncode == SSH_FAILED and is_refusal(" ".join(lines))
        return f"{problem} ({cause}); {self._access.transport.advise(self.name, process.returncode, said)}"


def _end(process: subprocess.Popen[bytes]) -> None:
    """Close the connection. The agent then releases its lock, and the process ends."""
    for pipe in filter(None, (process.stdin, process.stdout)):
        pipe.close()
    with suppress(CancelledError):
        wait_for_exit(process, _EXIT_TIME)
    with suppress(PermissionError):  # such as sudo
        process.kill()
        process.wait()


class Fleet:
    """The agents of all machines. As a context manager, it ends the connections."""

    def __init__(self, access: Access, caller: Caller) -> None:
        self.access, self.caller = access, caller
        self._hosts = dict(access.kept or {})
        for host in self._hosts.values():
            host.caller = caller
        if access.kept:
            access.kept.clear()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for host in self._hosts.values():
            host.close()

    def keep(self) -> None:
        """Leave the connections to the next fleet, if the command has asked for that."""
        if self.access.kept is not None:
            self.access.kept.update(self._hosts)
            self._hosts = {}

    def is_lost(self, name: str) -> bool:
        return name in self._hosts and self._hosts[name].is_lost

    def is_silent(self, name: str) -> bool:
        """Return whether a machine has not answered at all, so that it may be gone."""
        return self.is_lost(name) and not self._hosts[name].is_refusing

    def report(self, names: Iterable[str], step: Step) -> None:
        """Announce a step in the order of the hosts, before any of them is connected."""
        for name in names:
            self.caller.report(RecoveryProgress(host=name, step=step))

    def attempt[R](
        self, names: Iterable[str], step: Callable[[Host], R], *, is_optional: bool = False
    ) -> tuple[dict[str, R], dict[str, str]]:
        """Run a step on several hosts at the same time. Returns the results and the error messages, by host.

        Agents with another protocol raise an error, because callers may take a host that has failed for lost, and go on
        without its data. Only for a step that `is_optional` are they failures like any other.
        """
        hosts = [self._hosts.setdefault(name, Host(name, self.access, self.caller)) for name in names]
        results: dict[str, R] = {}
        errors: dict[str, BaseException] = {}

        def run(host: Host) -> None:
            CALLER.set(self.caller)
            try:
                results[host.name] = host.run(step)
            except BaseException as error:  # noqa: BLE001 - raised or returned below
                errors[host.name] = error

        # The threads of an executor would keep the process alive after a second Ctrl-C.
        threads = [threading.Thread(target=run, args=(host,), daemon=True) for host in hosts]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        for error in errors.values():
            if isinstance(error, TakenOverError) or not isinstance(error, RecoveryError):
                raise error
        failures = {host.name: str(errors[host.name]) for host in hosts if host.name in errors}
        others = {name: text for name, text in failures.items() if isinstance(errors[name], OtherProtocolError)}
        if others and not is_optional:
            raise RecoveryError(f"{describe_failures(others)}. {self._advise_upgrade()}")
        failures |= {name: f"{text}. {self._advise_upgrade()}" for name, text in others.items()}
        return {host.name: results[host.name] for host in hosts if host.name in results}, failures

    def _advise_upgrade(self) -> str:
        way_out = (
            f"Name an image of this version with {option('image')}"
            if self.access.runtime
            else f"Install this version there, or unpack its bundle there and name it with {option('remote_command')}"
        )
        return f"Version {_core.__version__} on this machine has another protocol. {way_out}; etcd needs no restart"

    def run[R](self, names: Iterable[str], step: Callable[[Host], R]) -> dict[str, R]:
        """Run a step that must succeed on all these hosts."""
        results, failures = self.attempt(names, step)
        if failures:
            raise RecoveryError(describe_failures(failures))
        return results

    def lock(self, names: Iterable[str], recovery_id: str) -> Callable[[], None]:
        """Lock the hosts in the given order, so that one of two coordinators gets them all.

        Returns the function that shuts out all earlier coordinators. It must be called before the first change.
        """
        names, coordinator = list(names), _describe_coordinator()
        self.run(names, lambda _: None)
        for name in names:
            self.run([name], lambda host: host.lock(recovery_id, coordinator))

        def claim() -> None:
            self.run(names, lambda host: host.call(session.claim, coordinator=coordinator))

        return claim


def announce[R](step: Step, call: Call[[], R]) -> Callable[[Host], R]:
    """Return a step that reports its progress and makes one call."""

    def run(host: Host) -> R:
        host.report(step)
        return host.call(call)

    return run


def describe_failures(failures: Mapping[str, str]) -> str:
    """Join the error messages of hosts. A message that differs only in the host is given once."""
    hosts_by_text: dict[str, list[str]] = {}
    for host, message in failures.items():
        hosts_by_text.setdefault(message.replace(host, ""), []).append(host)
    return ". ".join(f"{', '.join(hosts)}: {failures[hosts[0]].rstrip('.')}" for hosts in hosts_by_text.values())


def _describe_coordinator() -> str:
    try:
        user = getpass.getuser()
    except KeyError, OSError:
        user = str(os.getuid())
    return ascii(f"{user} on {socket.gethostname()}, pid {os.getpid()}, run {secrets.token_hex(4)}").strip("'")
