"""Examines the files and the process of this machine's member. Changes nothing.

`diagnostic` and the plans of `recover` and `replace-member` all get this evidence here. Otherwise a plan could trust a
copy that the diagnosis has just called corrupt.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from dcos_etcd import _core
from dcos_etcd._cluster.examine import causes, clues, lost_log, restart, sources
from dcos_etcd._cluster.examine.search import Search
from dcos_etcd._cluster.judge.evidence import Evidence, Process, Settings, Unknown
from dcos_etcd._machine import data_dir, server_log, system
from dcos_etcd._machine.discovery.process import read_holder_age
from dcos_etcd._machine.journal import Recovery, read_journal
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import DataDirInspection, Finding, MemberSetup
lazy from dcos_etcd._cluster.examine.held import read_keys

_START_TIME, _START_RATE = 20.0, 30 << 20
"""The seconds that a start may take, and the bytes of the database that make it one second longer."""

_SMALL_SIZE = 64 << 20
"""Only for a smaller database, the log is searched for a start without data."""


class MemberExaminer:
    """Adds to the evidence that the answer of etcd has given.

    Attributes:
        data: The data directory, if it was read.
        keys: The open keys of a stopped member without defects.
        search: The search for data in other directories.
        findings: What was found besides the evidence.
        is_here: False for a mounted file system, about which users, disks and ports say nothing.
    """

    def __init__(self, setup: MemberSetup, root: Path = Path("/")) -> None:
        self._setup, self._root = setup, root
        self.is_here = root == Path("/")
        self.data: DataDirInspection | None = None
        self.keys: _core.SnapshotReader | None = None
        self.search = Search(setup)
        self.findings: list[Finding] = []

    def add_data(self, own: Evidence) -> Evidence:
        """Add the database and the log. The pages are checked only if no etcd can change them meanwhile."""
        setup = self._setup
        if setup.data_doubt:
            return replace(sources.add_data(own, Unknown(setup.data_doubt)), is_hidden=True)
        try:
            if self.data is None and (own.is_running or _core.find_users(str(setup.data_dir))):
                self.data = data_dir.read_data(setup.data_dir, setup.wal_dir)
            elif self.data is None:
                self.data, self.keys = data_dir.open_stopped(setup.data_dir, setup.wal_dir)
        except OSError as error:
            return sources.add_data(own, Unknown(f"{error.filename}: {error.strerror}"))
        found = sources.add_data(own, self.data, _read_origin(self.data) if self.is_here else None)
        if found.database == "deleted" and not self.data.exists and data_dir.find_deleted_database() is None:
            return sources.add_data(own, Unknown(f"etcd answers, but does not use {setup.data_dir}"))
        return lost_log.add_signs(found, setup) if self.is_here else found

    def add_process(self, own: Evidence, *, is_alone: bool) -> Evidence:
        """Add the state of an etcd that does not serve, and the faults that keep it from starting."""
        if own.answer in ("serves", "follows"):
            return own
        setup, settings = self._setup, own.settings
        process, state = self.read_process(is_answering=own.is_running)
        # After a regular stop, the log has no cause.
        line = causes.read_log(setup) if self.is_here and process != "stopped" else None
        version = own.version if isinstance(own.version, tuple) or not self.is_here else causes.read_version(setup)
        if self.is_here and not (own.is_running or own.is_hidden) and isinstance(settings, Settings):
            self.findings += [*restart.check_certificates(setup), *restart.check_forcing(setup, is_alone=is_alone)]
            settings = replace(settings, faults=tuple(causes.check_machine(setup, self.data, version, line)))
        state = f"{state}; data: {'unknown' if own.is_hidden else setup.data_dir}; settings: {setup.source}"
        is_alive = process in ("running", "starting")
        if self.is_here and is_alive and not is_alone:
            self.findings += filter(None, [restart.check_peer_name(setup)])
        if not own.is_running:
            own = replace(own, answer="hangs" if is_alive else "refuses")
        return replace(
            own,
            process=process,
            version=version,
            settings=settings,
            has_crashed=not is_alive and server_log.is_crash(line, own.log_end[1]),
            differs_at_start=not own.is_running and server_log.is_hash_mismatch(line),
            has_logged=line is not None,
            state=f"{state}; its log says: {line}" if line else state,
        )

    def add_keys(self, own: Evidence, serving: Sequence[str], access: Mapping[str, Any]) -> Evidence:
        """Read the keys of a member that is in doubt, and look for its last writes at the `serving` endpoints."""
        if self.data is None:
            return own
        self.findings += filter(None, [causes.check_cut_write(self.data)])
        if not (own.is_running or serving) and (alarm := causes.check_stored_alarm(self.data, own)):
            self.findings.append(alarm)
            own = replace(own, clues=(*own.clues, alarm))
        is_doubted = own.answer != "serves" or not isinstance(own.keys, Unknown)
        # An etcd that starts is replaying its WAL, so its files would look inconsistent.
        if own.database not in ("whole", "unchecked") or not is_doubted or own.process == "starting":
            return own
        reading = read_keys(self.data, serving, access, self.keys)
        if reading.damage is not None:
            return replace(own, database="damaged", damage=own.damage or reading.damage)
        if not reading.is_read:
            return own
        return replace(
            own, database="whole", is_held=reading.is_held, key_count=reading.key_count, stored_hash=reading.hash
        )

    def add_clues(self, own: Evidence) -> Evidence:
        """Add what can be measured while etcd runs, whether it answers or not."""
        setup = self._setup
        if not (self.is_here and own.is_running):
            return own
        found = [None if setup.data_doubt else clues.check_sync(setup)]
        if (age := find_platform(setup).read_age(setup)) is not None:
            found.append(clues.check_restarts(setup, age))
            own = replace(own, newer_files=tuple(clues.list_newer_files(setup, age)))
        self.findings += filter(None, found)
        return replace(own, clues=(*own.clues, *filter(None, found)))

    def add_empty_start(self, own: Evidence, database_size: int | None) -> Evidence:
        """Add the sign of a recent start without data."""
        if not self.is_here or self._setup.data_doubt or database_size is None or database_size >= _SMALL_SIZE:
            return own
        return replace(own, empty_start=causes.find_empty_start(self._setup, own, self.search) or "")

    def read_process(self, *, is_answering: bool) -> tuple[Process, str]:
        state, text = find_platform(self._setup).read_state(self._setup, self._root)
        if is_answering or (self.data is not None and self.data.in_use):
            age = read_holder_age(self._setup.data_dir)
            limit = _START_TIME + (0 if self.data is None else self.data.database_size or 0) / _START_RATE
            return ("starting" if age is not None and age < limit else "running"), text
        if state in system.RUNNING:
            return "restarting", text
        return ("failed" if state == "failed" else "stopped"), text


def _read_origin(data: DataDirInspection) -> Recovery | None:
    try:
        journal = read_journal()
    except EtcdError, OSError:
        return None
    return journal.recovery if journal and journal.staged and journal.staged.cluster_id == data.cluster_id else None
