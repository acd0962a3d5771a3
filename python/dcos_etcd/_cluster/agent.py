"""The hidden command `dcos-etcdctl agent`: answers the calls of one coordinator on stdin and stdout.

A thread reads the connection, so that its end is noticed during a long step. The step then stops at its next pause.
"""

import errno
import os
import queue
import tempfile
import threading
import warnings
from collections.abc import Generator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import IO
lazy import socket
lazy import traceback
lazy from urllib.parse import urlsplit

from dcos_etcd import _core
from dcos_etcd._calls.waiting import pause
from dcos_etcd._cluster.examine.idle import LastSurvey, is_idle
from dcos_etcd._cluster.examine.kept import MAX_IDLE, KeptKeys
from dcos_etcd._cluster.fleet import calls, examination, session
from dcos_etcd._cluster.fleet.signatures import Handler
from dcos_etcd._cluster.fleet.wire import (
    CHUNK_SIZE,
    PROTOCOL,
    Channel,
    ChannelLostError,
    Message,
    choose_silence,
)
from dcos_etcd._cluster.recover import calls as recover_calls
from dcos_etcd._cluster.replace import calls as replace_calls
from dcos_etcd._machine.lock import SILENCE
from dcos_etcd.exceptions import EtcdError, RecoveryError, SnapshotWarning
lazy from dcos_etcd._base.bugs import describe_bug
lazy from dcos_etcd._base.output.commands import using
lazy from dcos_etcd._calls.arguments import as_local_path
lazy from dcos_etcd._calls.rewrite import Rewrite
lazy from dcos_etcd._calls.tasks import run_quietly, run_task
lazy from dcos_etcd._cluster.examine import peers
lazy from dcos_etcd._cluster.examine.local import Examination, Examiner, to_flags
lazy from dcos_etcd._cluster.examine.survey import (
    Status,
    Survey,
    check_setup,
    list_members,
    local_access,
    request_status,
    take_survey,
    to_log,
)
lazy from dcos_etcd._cluster.fleet.relay import Relay
lazy from dcos_etcd._cluster.fleet.transfer import Incoming
lazy from dcos_etcd._cluster.recover import locks, lost_keys, past
lazy from dcos_etcd._cluster.recover.export import ChosenData, Export, Holder, export_member
lazy from dcos_etcd._cluster.recover.member import LocalMember, retire_learner
lazy from dcos_etcd._cluster.replace.seed import Seed, take_seed
lazy from dcos_etcd._cluster.replace.steps import Steps
lazy from dcos_etcd._machine import hosting, lock
lazy from dcos_etcd._machine.data_dir import inspect, nearest_dir
lazy from dcos_etcd._machine.discovery.api import discover_member
lazy from dcos_etcd._machine.discovery.hosted import (
    describe_hosted,
    find_login,
    find_public_url,
    find_state_dir,
    list_client_flags,
    list_risks,
)
lazy from dcos_etcd._machine.discovery.machine import Machine
lazy from dcos_etcd._machine.hosting import Container
lazy from dcos_etcd._machine.journal import Journal, Learner, Log, Recovery, Staged, State, read_journal
lazy from dcos_etcd._machine.member_files import check_mounts, open_view
lazy from dcos_etcd._machine.platforms.registry import find_platform
lazy from dcos_etcd._machine.unfinished import find_unfinished
lazy from dcos_etcd.models import HashKv, Member, MemberSetup, Progress, Tls
lazy from dcos_etcd.models._convert import build_model

_PAUSE = 0.02


def serve() -> None:
    """Answer calls until the coordinator is gone."""
    output = os.dup(1)
    os.dup2(2, 1)  # nothing else may write to the connection
    warnings.simplefilter("ignore", SnapshotWarning)
    with closing(Channel(0, output, SILENCE)) as channel, ExitStack() as files, suppress(ChannelLostError):
        Agent(channel, files).run()


class Agent:
    """Each method whose name begins with `on_` answers a call. The declaration of the call says what it does."""

    def __init__(self, channel: Channel, files: ExitStack) -> None:
        self._channel, self._files = channel, files
        self._calls: queue.Queue[tuple[Message, bytes] | None] = queue.Queue(2)
        self._is_lost = self._has_examined = False
        self._lock: lock.MemberLock | None = None
        self._member: LocalMember | None = None
        self._file: IO[bytes] | None = None
        self._file_dir: Path | None = None
        self._incoming: Incoming | None = None
        self._chosen: ChosenData | None = None
        self._keys = KeptKeys()
        self._last_survey = LastSurvey()
        self._user: tuple[str, str] | None = None
        self._timeout = SILENCE
        self._relay: Relay | None = None

    def bind_calls(self) -> dict[str, Handler]:
        """Return the handlers by name. mypy checks here that each method fits its call."""
        handlers = [
            session.hello.bind(self.on_hello),
            session.lock.bind(self.on_lock),
            session.claim.bind(self.on_claim),
            session.fetch.bind(self.on_fetch),
            session.receive.bind(self.on_receive),
            session.received.bind(self.on_received),
            calls.survey.bind(self.on_survey),
            calls.ask_peer.bind(self.on_ask_peer),
            calls.chains.bind(self.on_chains),
            calls.check_peers.bind(self.on_check_peers),
            calls.expect.bind(self.on_expect),
            calls.probe.bind(self.on_probe),
            calls.explain.bind(self.on_explain),
            calls.prove.bind(self.on_prove),
            calls.forward.bind(self.on_forward),
            examination.examine.bind(self.on_examine),
            recover_calls.journal.bind(self.on_journal),
            recover_calls.export.bind(self.on_export),
            recover_calls.moved_locks.bind(self.on_moved_locks),
            recover_calls.traces.bind(self.on_traces),
            recover_calls.count_written.bind(self.on_count_written),
            recover_calls.past.bind(self.on_past),
            recover_calls.open.bind(self.on_open),
            recover_calls.stage.bind(self.on_stage),
            recover_calls.begin.bind(self.on_begin),
            recover_calls.reverse.bind(self.on_reverse),
            recover_calls.hold.bind(self.on_hold),
            recover_calls.call_off.bind(self.on_call_off),
            recover_calls.retire.bind(self.on_retire),
            recover_calls.release.bind(self.on_release),
            recover_calls.discard.bind(self.on_discard),
            recover_calls.log.bind(self.on_log),
            recover_calls.stop_dependents.bind(self.on_stop_dependents),
            recover_calls.stop.bind(self.on_stop),
            recover_calls.exchange.bind(self.on_exchange),
            recover_calls.start.bind(self.on_start),
            recover_calls.wait_for_port.bind(self.on_wait_for_port),
            recover_calls.halt.bind(self.on_halt),
            recover_calls.finish.bind(self.on_finish),
            replace_calls.members.bind(self.on_members),
            replace_calls.seed.bind(self.on_seed),
            replace_calls.replace.bind(self.on_replace),
        ]
        return dict(handlers)

    def run(self) -> None:
        handlers = self.bind_calls()
        threading.Thread(target=self._read, args=(handlers[session.receive.name],), daemon=True).start()
        while (call := self._next_call()) and not self._is_lost:
            arguments, payload = call
            if self._relay and arguments.get("call") == "data":
                self._relay.deliver(arguments, payload)
                continue
            try:
                handler = handlers[arguments.pop("call")]
                result = handler(arguments, payload)
            except ChannelLostError:
                raise
            except Exception as error:  # noqa: BLE001 - the coordinator reports it
                self._channel.send(_describe(error))
            else:
                if isinstance(result, bytes):
                    self._channel.send({"result": None}, result)
                else:
                    self._channel.send({"result": result})

    def _next_call(self) -> tuple[Message, bytes] | None:
        try:
            return self._calls.get(timeout=MAX_IDLE)
        except queue.Empty:
            self._keys.close()
            return self._calls.get()

    def _read(self, on_chunk: Handler) -> None:
        try:
            while True:
                message, payload = self._channel.receive(self._touch_lock)
                if message.get("call") == session.receive.name:
                    on_chunk({"offset": message["offset"]}, payload)
                else:
                    self._calls.put((message, payload))
        except ChannelLostError, OSError:
            self._is_lost = True
            if incoming := self._incoming:
                incoming.close()
            self._calls.put(None)

    def _touch_lock(self) -> None:
        if self._lock is not None:
            self._lock.touch()

    def _pause(self) -> None:
        if self._is_lost:
            raise ChannelLostError
        pause(_PAUSE)

    def _report(self, progress: Progress) -> None:
        if self._is_lost:
            raise ChannelLostError
        self._channel.send({"progress": [progress.done, progress.total]})

    # Calls that change nothing.

    def on_hello(
        self,
        user: tuple[str, str] | None,
        timeout: float,
        container: Container | None = None,
        **_of_other_protocol: object,
    ) -> session.Greeting:
        self._user = user
        self._timeout = timeout
        self._channel.silence = choose_silence(timeout)
        greeting = session.Greeting(protocol=PROTOCOL, version=_core.__version__, is_root=os.geteuid() == 0)
        return replace(greeting, hosted=self._enter(container)) if container else greeting

    def _enter(self, container: Container) -> session.Hosted:
        setup, login = describe_hosted(container), find_login(container)
        hosting.enter(hosting.Hosting(container, self._control, find_state_dir(setup)))
        self._user = self._user or login
        with suppress(OSError):  # the agent's own file system can be read-only
            os.environ["TMPDIR"] = str(nearest_dir(setup.data_dir))
        owners = map(Machine(Path("/")).owner, (setup.data_dir, *setup.data_dir.parents))
        needs_network = not container.shares_network and hosting.LOOPBACK_OBSTACLE in setup.obstacles
        return session.Hosted(
            owner=next(filter(None, owners)),
            login=login,
            needs_network=needs_network,
            client_flags=tuple(list_client_flags(container, setup)),
            public_url=find_public_url(container),
            risks=tuple(list_risks(container, setup)),
        )

    def _control(self, verb: hosting.Verb) -> hosting.ContainerState:
        """Ask the coordinator, which is waiting for the result of the current call."""
        self._channel.send({"call": "control", "verb": verb})
        if self._is_lost or (answer := self._calls.get()) is None:
            raise ChannelLostError
        if "error" in answer[0]:
            raise RecoveryError(answer[0]["error"])
        return build_model(hosting.ContainerState, answer[0]["result"])

    def on_journal(self, recovery_id: str | None) -> Journal | None:
        if self._lock is None:
            lock.wait_until_free(self._pause)
        return read_journal(recovery_id)

    def on_survey(
        self, unit: str | None, recovery_id: str | None, *, as_is: bool = False, is_deep: bool = False
    ) -> Survey:
        """Look at the member. For the recovery in the journal, the settings come from there."""
        self._keys.close()
        journal = self.on_journal(recovery_id)
        if journal is not None and journal.recovery.id == recovery_id:
            check_mounts(journal.setup)
            obstacle = find_platform(journal.setup).find_obstacle() if as_is else None
            return replace(take_survey(journal.setup, journal, self._user, is_for_plan=is_deep), obstacle=obstacle)
        setup, obstacle = _find_member(unit), None
        try:
            check_setup(setup, journal)
        except RecoveryError as error:
            if not as_is or not find_platform(setup).is_examinable:
                raise
            obstacle = error.message
        # A repair holds the lock, and a diagnosis only wants the newest log after its examination.
        is_for_plan = self._lock is None and not self._has_examined
        take = partial(take_survey, setup, journal, self._user, is_for_plan=is_for_plan, kept_keys=self._keys)
        found = self._last_survey.renew(setup, journal, take) if is_for_plan else take()
        return replace(found, obstacle=obstacle)

    def on_examine(self, unit: str | None, flags: Sequence[str], **timeouts: float) -> Examination:
        """Do what `diagnostic` does on this machine. `flags` are for the commands that reach all members."""
        setup = _find_member(unit)
        if not find_platform(setup).is_examinable:
            raise RecoveryError(". ".join(setup.obstacles))
        setup = find_platform(setup).connect(setup)
        with using(to_flags(setup, self._user)._replace(members=tuple(flags))):
            examiner = Examiner(setup, {"user": self._user, **timeouts})
            examiner.ignore_guessed_url()
            found = examiner.run(examiner.ask())
            self._has_examined = True
            return replace(found, unfinished=find_unfinished(found.answers.diagnosis))

    def on_forward(self) -> calls.Forwarding:
        setup = describe_hosted(hosting.current().container)
        reached = find_platform(setup).connect(setup)
        url, tls = urlsplit(reached.client_url), reached.tls or Tls()
        self._relay = Relay(self._channel, lambda: socket.create_connection((url.hostname, url.port or 0)))
        certificates = None
        if url.scheme == "https":
            certificates = hosting.read_certificates(replace(tls, server_name=tls.server_name or url.hostname))
        status = request_status(setup, self._user)
        if reason := find_platform(setup).explain_silence(reached):
            status = replace(status, answers=False, denied=False, error=reason)
        return calls.Forwarding(status=status, certificates=certificates)

    def on_ask_peer(self, setup: MemberSetup, urls: Sequence[str]) -> peers.Probe:
        return peers.ask(setup.peer, urls)

    def on_chains(self, setup: MemberSetup) -> peers.Chains:
        return peers.read_chains(setup)

    def on_check_peers(self, setup: MemberSetup, others: tuple[peers.Peer, ...]) -> list[str]:
        return peers.find_faults(setup, others)

    def on_export(
        self, setup: MemberSetup, changes: Rewrite, *, salvage: bool | str = False, has_base: bool = False
    ) -> Export:
        """With `has_base`, the file that was received last is the base of the salvage."""
        self._keys.close()
        data_dir = setup.data_dir
        if isinstance(salvage, str) and (path := as_local_path(salvage)) and not os.access(path, os.R_OK):
            fix = find_platform(setup).wording.name_base
            raise RecoveryError(f"the user {os.geteuid()} can't read the backup {salvage} there; {fix}")
        base = os.dup(self._current_file().fileno()) if has_base else None
        salvage = salvage if base is None else f"/proc/self/fd/{base}"
        # A salvage says itself which writes it lacks. Only later ones may stop the recovery.
        data = inspect(data_dir, setup.wal_dir) if salvage else None
        try:
            with _needing_space(data_dir):
                export = self._export(setup, self._create_file(data_dir), changes, salvage=salvage)
        finally:
            if base is not None:
                os.close(base)
        return replace(export, last_write_index=data.last_write_index) if data is not None else export

    def _export(self, setup: MemberSetup, target: IO[bytes], changes: Rewrite, *, salvage: bool | str) -> Export:
        with open_view(setup.data_dir, setup.wal_dir) as view:
            task = export_member(
                view.path,
                target,
                user=self._user,
                changes=changes,
                salvage=salvage,
                is_stopped=is_idle(setup),
                progress=self._report,
            )
            try:
                self._chosen = run_task(task)
            except EtcdError as error:
                if (message := view.translate(error.message)) == error.message:
                    raise
                raise RecoveryError(message) from None
            return self._chosen.export.reword(view.translate)

    def on_moved_locks(self, setup: MemberSetup, holders: tuple[Holder, ...]) -> list[str]:
        moved = self._keys.ask(partial(locks.find_moved, holders=holders))
        return locks.read_member(setup, holders) if moved is None else moved

    def on_traces(self, setup: MemberSetup) -> str:
        return _core.read_traces(setup.data_dir)

    def on_count_written(self, setup: MemberSetup, after: int | None) -> dict[str, int]:
        return self._keys.ask(partial(lost_keys.count_written, after=after)) or lost_keys.read_member(setup, after)

    def on_past(self, setup: MemberSetup, revision: int) -> recover_calls.Past | None:
        return self._keys.ask(partial(past.find_past, revision=revision)) or past.read_member(setup, revision)

    def on_members(self, setup: MemberSetup) -> tuple[Member, ...]:
        return list_members(setup, self._user)

    def on_seed(self, setup: MemberSetup) -> Seed:
        self._close_file()
        seed, file = take_seed(setup, self._user, self._report)
        self._file = self._files.enter_context(file)
        return seed

    def on_expect(self, setup: MemberSetup, size: int) -> None:
        self._incoming = Incoming(self._create_file(setup.data_dir), size, setup.data_dir)
        self._files.callback(self._incoming.close)

    def on_fetch(self, offset: int) -> bytes:
        if self._chosen is not None:
            with _needing_space(self._file_dir):
                self._chosen.pack()
        return os.pread(self._current_file().fileno(), CHUNK_SIZE, offset)

    # Calls that need the lock.

    def on_lock(self, recovery_id: str) -> str:
        self._keys.close()
        self._lock = self._lock or lock.MemberLock(self._pause)
        journal = read_journal(recovery_id)
        self._member = LocalMember(journal) if journal and journal.recovery.id == recovery_id else None
        return self._lock.owner

    def on_claim(self, coordinator: str) -> None:
        self._held_lock().claim(coordinator)

    def on_open(self, recovery: Recovery, setup: MemberSetup, size: int, *, reuses_export: bool = False) -> bool:
        self._held_lock()
        if self._member is None:
            self._member = LocalMember.create(recovery, setup)
        # After a lost connection, this is a new agent, which has no export.
        if reuses_export and self._chosen is not None:
            return True
        self.on_expect(self._member.journal.setup, size)
        return False

    def on_receive(self, chunk: bytes, /, *, offset: int) -> None:
        if incoming := self._incoming:
            incoming.write(chunk, offset)

    def on_received(self) -> None:
        if self._incoming is None:
            raise RecoveryError("no transfer has begun")
        try:
            self._incoming.wait(self._pause)
        except RecoveryError:
            self._close_file()
            raise

    def on_stage(self, revision: int | None, changes: Rewrite) -> Staged:
        snapshot, options = self._current_path(), {"revision": revision, **changes.to_arguments()}
        try:
            return self._own_member().stage(snapshot, options, self._report)
        except EtcdError, OSError:
            if self._incoming is not None:
                self._incoming.check()  # the restore shows only that the transfer has ended
            raise
        finally:
            self._close_file()

    def on_begin(self, absent: tuple[str, ...]) -> recover_calls.StopNeeds:
        status = self._status()
        self._own_member().begin(status, absent)
        return self._describe_stop(is_leader=status.is_leader)

    def on_reverse(self, failure: str | None) -> recover_calls.StopNeeds | None:
        if self._member is None:
            return None
        self._close_file()
        self._member.reverse(failure)
        return self._describe_stop(is_leader=self._member.needs_exchange() and self._status().is_leader)

    def on_hold(self) -> None:
        self._own_member().hold(self._pause, self._timeout)

    def on_call_off(self, state: State, *, was_started: bool) -> None:
        self._own_member().call_off(state, was_started=was_started)

    def on_retire(self, learner: Learner, recovery_id: str) -> None:
        self._lock = self._lock or lock.MemberLock(self._pause)
        retire_learner(learner, recovery_id, self._pause, self._timeout)

    def on_release(self) -> None:
        self._own_member().release(self._status(), self._pause, self._timeout)

    def on_stop_dependents(self) -> None:
        self._own_member().stop_dependents(self._pause, self._timeout)

    def on_log(self) -> Log | None:
        return to_log(self._own_member().inspect())

    def on_wait_for_port(self) -> None:
        self._own_member().wait_for_peer_port(self._pause)

    def on_explain(self) -> str | None:
        return self._own_member().find_cause()

    def on_discard(self, failure: str) -> None:
        if self._member is not None:
            self._close_file()
            self._member.discard(failure)

    def on_stop(self) -> None:
        self._own_member().stop(self._pause, self._timeout)

    def on_exchange(self) -> None:
        self._own_member().exchange(self._pause, self._timeout)

    def on_start(self) -> None:
        self._own_member().start()

    def on_probe(self) -> calls.Startup:
        status = self._status()
        return calls.Startup(status=status, has_failed=not status.answers and self._own_member().service.has_failed())

    def on_prove(self, revision: int, setup: MemberSetup | None = None) -> HashKv:
        own = setup or self._own_member().journal.setup

        def request() -> HashKv:
            access = local_access(own, self._user, self._timeout)
            return run_quietly(HashKv, _core.request_hash_kv(access=access, revision=revision))

        platform = find_platform(own)
        # The etcd that has just served may be one that a start script runs only for a moment.
        for _ in range(platform.brief_starts):
            try:
                return request()
            except EtcdError:
                platform.wait_for_manager(own)
        return request()

    def on_halt(self) -> bool:
        self._own_member().halt(self._pause, self._timeout)
        return self._own_member().has_led()

    def on_finish(self) -> None:
        self._own_member().finish()

    def on_replace(self, step: str, setup: MemberSetup, **arguments: object) -> object:
        self._held_lock()
        steps = Steps(setup, self._user, self._pause, self._timeout, self._current_path)
        return steps.bind_calls()[step](arguments, b"")

    def _describe_stop(self, *, is_leader: bool) -> recover_calls.StopNeeds:
        member = self._own_member()
        has_dependents = bool(member.journal.before and member.journal.before.dependents)
        return recover_calls.StopNeeds(
            is_leader=is_leader, needs_exchange=member.needs_exchange(), has_dependents=has_dependents
        )

    def _status(self) -> Status:
        return request_status(self._own_member().journal.setup, self._user)

    def _held_lock(self) -> lock.MemberLock:
        if self._lock is None:
            raise RecoveryError("the machine was not locked")
        return self._lock

    def _own_member(self) -> LocalMember:
        if self._member is None:
            raise RecoveryError("the machine has no journal of this recovery")
        return self._member

    def _create_file(self, data_dir: Path) -> IO[bytes]:
        """Create the file for a transfer, without a name, on the file system whose space the plan has checked."""
        self._close_file()
        self._file_dir = data_dir
        self._file = self._files.enter_context(tempfile.TemporaryFile(dir=nearest_dir(data_dir)))  # noqa: SIM115
        return self._file

    def _current_file(self) -> IO[bytes]:
        if self._file is None:
            raise RecoveryError("no transfer has begun")
        return self._file

    def _current_path(self) -> str:
        return f"/proc/self/fd/{self._current_file().fileno()}"

    def _close_file(self) -> None:
        self._file = self._chosen = self._incoming = None
        with suppress(OSError):  # the disk is full, and the content is not needed
            self._files.close()


@contextmanager
def _needing_space(data_dir: Path | None) -> Generator[None]:
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        raise RecoveryError(
            f"there is no space for a copy of the data in {data_dir}; free some space or enlarge the volume"
        ) from None


def _find_member(unit: str | None) -> MemberSetup:
    hosted = hosting.find()
    return describe_hosted(hosted.container) if hosted else discover_member(unit=unit)


def _describe(error: Exception) -> Message:
    if isinstance(error, EtcdError):
        return {"error": error.message}
    if isinstance(error, OSError) and error.strerror:
        return {"error": f"{error.filename}: {error.strerror}" if error.filename else error.strerror}
    return {"error": describe_bug(error), "traceback": "".join(traceback.format_exception(error))}
