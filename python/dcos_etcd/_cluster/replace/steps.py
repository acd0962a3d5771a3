"""The steps of a replacement on one machine. Each of them can be repeated; `_machine/replacement.py` has the states."""

import warnings
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from dcos_etcd import _core
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd._cluster.examine.survey import local_access, request_status
from dcos_etcd._cluster.fleet.signatures import Handler
from dcos_etcd._cluster.replace import calls
from dcos_etcd._cluster.replace.seed import Seed
from dcos_etcd._commands import read
from dcos_etcd._machine import member_files, separate_wal
from dcos_etcd._machine.data_dir import inspect
from dcos_etcd._machine.hosting import locate
from dcos_etcd._machine.journal import SIDE_PREFIX, place_member, read_journal, side_root, write_journal
from dcos_etcd._machine.platforms.registry import find_platform, find_service
from dcos_etcd._machine.replacement import PATH, Replacement, read_replacement, write_replacement
from dcos_etcd._machine.service import halt
from dcos_etcd.exceptions import CompactedError, EtcdError, RecoveryError, SnapshotWarning
from dcos_etcd.models import HashKv, MemberSetup

_REQUEST_TIMEOUT = 15.0


class Steps:
    """The agent's part. It holds the lock. `find_snapshot` returns the path of the file that it has received."""

    def __init__(
        self,
        setup: MemberSetup,
        user: tuple[str, str] | None,
        pause: Callable[[], None],
        timeout: float,
        find_snapshot: Callable[[], str],
    ) -> None:
        self._setup, self._user, self._pause, self._timeout = setup, user, pause, timeout
        self._find_snapshot = find_snapshot
        self._service = find_service(setup)
        self._access = local_access(setup, user, _REQUEST_TIMEOUT)

    def bind_calls(self) -> dict[str, Handler]:
        """Return the handlers of the steps, by name."""
        handlers = [
            calls.note.bind(self.on_note),
            calls.remove.bind(self.on_remove),
            calls.add.bind(self.on_add),
            calls.promote.bind(self.on_promote),
            calls.begin.bind(self.on_begin),
            calls.halt.bind(self.on_halt),
            calls.join.bind(self.on_join),
            calls.start.bind(self.on_start),
            calls.probe.bind(self.on_probe),
            calls.hash_files.bind(self.on_hash_files),
            calls.finish.bind(self.on_finish),
        ]
        return dict(handlers)

    # On a member that stays.

    def on_note(self, name: str, host: str, cluster_id: str, *, has_failed_proof: bool = False) -> None:
        if (journal := read_replacement()) is None or journal.is_finished:
            note = Replacement(name=name, host=host, cluster_id=cluster_id, state="noted")
            write_replacement(replace(note, has_failed_proof=has_failed_proof))

    def on_remove(self, member_id: str) -> None:
        run_raw(_core.remove_member(int(member_id, 16), access=self._access))

    def on_add(self, peer_urls: Sequence[str]) -> None:
        run_raw(_core.add_learner(list(peer_urls), access=self._access))

    def on_promote(self, member_id: str) -> None:
        run_raw(_core.promote_member(int(member_id, 16), access=self._access))

    # On the machine of the new member.

    def on_begin(self, host: str, cluster_id: str) -> None:
        """Remember the dependents. A recovery that is unfinished only on this machine ends, and passes on its own."""
        journal, recovery = read_replacement(), read_journal()
        if journal is None or journal.is_finished or journal.cluster_id != cluster_id:
            member_files.check_space(self._setup)
            earlier = journal.dependents if journal and not journal.is_finished else ()
            journal = Replacement(
                name=self._setup.name, host=host, cluster_id=cluster_id, state="begun", dependents=earlier
            )
        unfinished = recovery if recovery and not recovery.is_finished else None
        inherited = unfinished.before.dependents if unfinished and unfinished.before else ()
        names = dict.fromkeys((*journal.dependents, *inherited, *self._service.dependents()))
        write_replacement(replace(journal, host=host, dependents=tuple(names)))
        if unfinished:
            write_journal(replace(unfinished, state="undone" if unfinished.is_reversed else "done"))

    def on_halt(self) -> None:
        halt(self._service, self._setup.data_dir, self._pause, self._timeout)

    def on_join(self, member_id: str, initial_cluster: str, seed: Seed | None = None) -> None:
        """Put the WAL of a listed learner in the place of the data, which is kept."""
        snapshot = self._find_snapshot() if seed else ""
        journal, setup = self._journal(), self._setup
        data_dir, root = str(setup.data_dir), side_root(setup)
        if journal.member_id != member_id or journal.state == "staging":
            if journal.state == "staging":
                _core.discard_side(str(root), journal.side_name)
            side_name = f"{SIDE_PREFIX}{_core.now_stamp()}-{member_id}"
            journal = self._update(state="staging", member_id=member_id, side_name=side_name, inode=None)
            side_dir, ids = str(root / side_name), (int(journal.cluster_id, 16), int(member_id, 16))
            find_platform(setup).forbid_new_cluster(setup)
            start = None
            if seed is not None:
                listed = [
                    (int(one.id, 16), one.name, one.peer_urls, one.client_urls, one.is_learner) for one in seed.members
                ]
                start = (snapshot, seed.index, seed.term, listed)
            _core.stage_join(side_dir, cluster_id=ids[0], member_id=ids[1], owner=setup.owner, seed=start)
            has_data = _core.member_inode(data_dir) is not None or separate_wal.measure(setup) > 0
            kept = journal.kept or (root / side_name if has_data else None)
            journal = self._update(state="staged", inode=_core.member_inode(side_dir), kept=kept)
        if journal.state == "staged":
            self.on_halt()
            separate_wal.pack(setup)
            place_member(setup, journal.side_name, journal.inode)
            separate_wal.unpack(setup)
            if _core.member_inode(str(root / journal.side_name)) is None:
                _core.discard_side(str(root), journal.side_name)
            find_platform(setup).describe_cluster(setup, initial_cluster, "existing")
            self._update(state="placed")

    def on_start(self) -> None:
        self._service.start()

    def on_probe(self) -> calls.ExplainedStartup:
        """Return the answer of etcd, and the gravest line of its log if it has none."""
        status = request_status(self._setup, self._user)
        cause = (
            None if status.answers else find_platform(self._setup).read_log(self._setup, locate(PATH).stat().st_mtime)
        )
        has_failed = not status.answers and self._service.has_failed()
        return calls.ExplainedStartup(status=status, has_failed=has_failed, cause=cause)

    def on_hash_files(self, index: int, revision: int, version: str | None) -> HashKv | None:
        setup = self._setup
        if (data := inspect(setup.data_dir, setup.wal_dir)) is None:
            return None
        has_entries = max(data.commit or 0, data.applied_index or 0) >= index
        if not has_entries and (data.highest_revision or 0) < revision:
            return None
        # A copy with the WAL is made only if the database in place lags or changes meanwhile.
        with suppress(EtcdError, OSError):
            if (in_place := _hash(setup.data_dir / "member/snap/db", version)).revision >= revision:
                return in_place
        with member_files.open_view(setup.data_dir, setup.wal_dir) as view:
            key_space = _hash(view.path, version)
        return key_space if has_entries or key_space.revision >= revision else None

    def on_finish(self) -> None:
        self._service.start_dependents({*self._journal().dependents, *self._service.parked()})
        self._update(state="done")

    def _journal(self) -> Replacement:
        if (journal := read_replacement()) is None:
            raise RecoveryError("the machine has no journal of this replacement")
        return journal

    def _update(self, **changes: Any) -> Replacement:  # noqa: ANN401 - fields of the journal
        write_replacement(journal := replace(self._journal(), **changes))
        return journal


def _hash(path: Path, version: str | None) -> HashKv:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", SnapshotWarning)
        with read.open(path) as snapshot:
            try:
                return snapshot.hash_kv(etcd_version=version)
            except CompactedError:
                return snapshot.hash_kv()  # this version hashes a compacted revision only as "the newest one"
