"""Looks at the member on this machine. Changes nothing."""

import shutil
from dataclasses import replace
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import run_quietly
from dcos_etcd._cluster.examine import login, sources
from dcos_etcd._cluster.judge import evidence
from dcos_etcd._cluster.judge.evidence import Evidence
from dcos_etcd._machine.data_dir import inspect, nearest_dir
from dcos_etcd._machine.discovery.access import current_tls, leads_here
from dcos_etcd._machine.discovery.units import is_absent_credential
from dcos_etcd._machine.journal import SIDE_PREFIX, Before, Journal, Log, Recovery, side_root
from dcos_etcd._machine.member_files import check_mounts
from dcos_etcd._machine.platforms.registry import find_platform, find_service
from dcos_etcd._machine.replacement import Replacement, read_replacement
from dcos_etcd._machine.unfinished import advise_ending
from dcos_etcd.exceptions import EtcdError, RecoveryError
from dcos_etcd.models import DataDirInspection, Member, MemberList, MemberSetup, RecoveryMember
from dcos_etcd.models._convert import build_model
lazy from dcos_etcd._cluster.examine.causes import read_version
lazy from dcos_etcd._cluster.examine.kept import KeptKeys
lazy from dcos_etcd._cluster.examine.member import MemberExaminer

_STATUS_TIMEOUT = 2.0

_MAX_TERMS = 10_000

LATE_WRITES = (
    "etcd has got writes since its data was copied, and they would be lost; before a new recovery, stop its clients, "
    "or stop etcd on the other members"
)


@model
class Status:
    """The answer of the member's etcd.

    Attributes:
        denied: True if it has rejected the certificate or the user.
        cert_names: The user in the certificate, for a plan without a login. Empty if it is unknown.
    """

    answers: bool
    cluster_id: str | None
    member_id: str | None
    leader: str | None
    revision: int | None
    has_quorum: bool
    denied: bool
    error: str | None
    is_learner: bool = False
    version: str | None = None
    applied_index: int | None = None
    cert_names: tuple[str, ...] = ()

    @property
    def is_leader(self) -> bool:
        return self.leader is not None and self.leader == self.member_id


@model
class Survey:
    """The state of a member.

    Attributes:
        member_id: From the data directory, like `cluster_id`, `members` and `applied_index`.
        revision: The revision that etcd reports, or else an upper limit from the data directory.
        seen_revision: The highest revision that clients may have seen, also in data that a recovery has kept.
        inode: The inode of `DATA_DIR/member`.
        side_inode: The inode of the `member` that the recovery in `journal` has put aside.
        side_revision: The revision of that `member`.
        has_side_dir: True if the directory for it exists.
        unstarted: The ids of the members that the running cluster has never heard from.
        log: The log of the data in place.
        side_log: The log of the `member` that is put aside.
        kept_ids: The ids of the clusters and the members in all data that recoveries have kept.
        has_staged: False if the new data of the recovery in `journal` is corrupt, or neither in place nor aside.
        has_before: The same for the old data.
        moved_urls: The member's peer URLs in its data, if they lead to this machine and the configured ones don't.
        dependents: As in `RecoveryMember`, like `stopped_dependents`.
        terms: As in `DataDirInspection`, like `database_size`.
        defects: The codes of the defects that were found without a check of all pages.
        replacement: The journal of the last replacement of a member.
        evidence: The member for the judge. `to_evidence` adds the host.
        obstacle: Why a recovery can't stop and start this member. Only a survey that takes it as it is has one.
        has_v2_keys: As in `DataDirInspection`, like `is_unused`. `None` if the data is lost or corrupt and shows
            no key.
        auth_enabled: True if the data in place has authentication enabled.
        side_auth_enabled: The same for the `member` that is put aside.
    """

    setup: MemberSetup
    journal: Journal | None
    status: Status
    is_started: bool
    member_id: str | None
    cluster_id: str | None
    members: tuple[Member, ...]
    applied_index: int | None
    revision: int | None
    seen_revision: int
    free_space: int | None
    inode: int | None
    side_inode: int | None
    side_revision: int | None
    has_side_dir: bool
    unstarted: tuple[str, ...]
    log: Log | None = None
    side_log: Log | None = None
    kept_ids: tuple[str, ...] = ()
    has_staged: bool = True
    has_before: bool = True
    moved_urls: tuple[str, ...] = ()
    dependents: tuple[str, ...] = ()
    stopped_dependents: tuple[str, ...] = ()
    terms: tuple[tuple[int, int], ...] = ()
    database_size: int = 0
    defects: tuple[str, ...] = ()
    replacement: Replacement | None = None
    evidence: Evidence
    obstacle: str | None = None
    has_v2_keys: bool | None = None
    is_unused: bool = False
    auth_enabled: bool = False
    side_auth_enabled: bool = False

    @property
    def is_empty(self) -> bool:
        """True if no data is in place. The remains of a failed first start have an inode, but are no data."""
        return self.inode is None or self.is_unused

    @property
    def own(self) -> Member | None:
        """This member, as its data lists it."""
        return next((member for member in self.members if member.id == self.own_id), None)

    @property
    def server_id(self) -> str | None:
        """The member id with which etcd runs, or would start. The data of a running member can be out of sight."""
        return self.status.member_id or self.member_id

    @property
    def own_id(self) -> str | None:
        """The `server_id`, unless the data is a copy of another member's."""
        return None if self.to_evidence("").has_foreign_data else self.server_id

    def holds(self, member: Member) -> bool:
        """Return whether an entry of a member list belongs to this machine. A clone does not hold its source."""
        return member.id == self.own_id or not self.peer_urls.isdisjoint(member.peer_urls)

    @property
    def peer_urls(self) -> set[str]:
        """The peer URLs in the settings and in the data."""
        return {*self.setup.peer_urls, *(self.own.peer_urls if self.own else ())}

    @property
    def ids(self) -> tuple[str, ...]:
        """The ids of the cluster and of its members."""
        return (*filter(None, [self.cluster_id]), *sorted(self.member_ids))

    @property
    def has_keys(self) -> bool:
        """True if a key was ever stored."""
        return (self.revision or 0) > 1

    @property
    def present_log(self) -> Log | None:
        """The log in place, with the revision that etcd reports."""
        if self.revision is None:
            return None
        log = self.log or Log(cluster_id=self.cluster_id, member_id=self.member_id, revision=0)
        return replace(log, revision=self.revision)

    @property
    def origin(self) -> Recovery | None:
        """The recovery with which the data in place has begun, if it is the last one."""
        return self.journal.recovery if self.journal and self.has_new_data else None

    def has_data_of(self, recovery: Recovery) -> bool:
        """Return whether the data of this recovery is in place. For a new plan, `journal` is that of an earlier one."""
        return self.origin is not None and self.origin.id == recovery.id

    @property
    def has_led(self) -> bool:
        """True if the new data is in place, and a leader has added to it."""
        staged = self.journal.staged if self.journal and self.has_new_data else None
        return staged is not None and (self.log is None or self.log.end[1] > staged.last_index)

    @property
    def member_ids(self) -> set[str]:
        return {member.id for member in self.members}

    @property
    def has_new_data(self) -> bool:
        """True if the data of the recovery in `journal` is in place."""
        return self.journal is not None and self.journal.staged is not None and self.inode == self.journal.staged.inode

    @property
    def before(self) -> Before | None:
        return self.journal.before if self.journal else None

    @property
    def has_old_data(self) -> bool:
        """True if the data in place is that from before the recovery in `journal`, as far as the member had any."""
        if self.before is None or self.before.inode is None:
            return not self.has_new_data
        return self.inode == self.before.inode

    @property
    def can_go_back(self) -> bool:
        if self.journal is None or self.before is None or self.before.inode is None:
            # A member without old data may have joined the new cluster in another way.
            return not self.has_new_data or self.side_inode is None
        if self.inode is None:
            return self.has_side_dir and self.has_before
        return self.has_old_data or (self.has_new_data and self.side_inode == self.before.inode)

    def to_evidence(self, host: str) -> Evidence:
        return replace(self.evidence, host=host)

    def describe(self, host: str, recovery_id: str) -> RecoveryMember:
        journal = self.journal
        has_kept = journal and journal.recovery.id == recovery_id and journal.is_finished and self.side_inode
        return RecoveryMember(
            host=host,
            name=self.setup.name,
            data_dir=self.setup.data_dir,
            state=self._state(),
            revision=self.revision,
            kept=journal.side_dir if journal and has_kept else None,
            dependents=self.dependents,
            stopped_dependents=self.stopped_dependents,
        )

    def _state(self) -> Literal["serving", "no quorum", "no answer", "stopped", "no data"]:
        if self.status.answers:
            is_following = self.status.is_learner and self.status.leader is not None
            return "serving" if self.status.has_quorum or is_following else "no quorum"
        if self.is_empty:
            return "no data"
        return "no answer" if self.is_started else "stopped"


def check_setup(setup: MemberSetup, journal: Journal | None) -> None:
    """Raise `RecoveryError` if a new recovery can't stop and start this member."""
    check_mounts(setup)
    service = find_service(setup)
    if obstacles := setup.obstacles or service.obstacles():
        raise RecoveryError(". ".join(obstacles))
    # A repair would overwrite the journal, and the other cluster could then be neither resumed nor undone.
    if journal is not None and not journal.is_finished and not journal.is_of(setup):
        raise RecoveryError(
            f"the recovery {journal.recovery.id} of {journal.setup.unit or journal.setup.source} is unfinished on this "
            f"machine; {advise_ending(journal)}"
        )
    is_stopping = any(one is not None and not one.is_finished for one in (journal, read_replacement()))
    if not is_stopping and not service.is_started() and (users := service.list_users()):
        raise RecoveryError(
            f"{users[0]} uses {setup.data_dir}, but {setup.source} has not started it; stop it. If a 'recover --ask' "
            "is waiting for an answer, this process may belong to that command: answer its question first"
        )


def take_survey(
    setup: MemberSetup,
    journal: Journal | None,
    user: tuple[str, str] | None,
    *,
    is_for_plan: bool = False,
    kept_keys: KeptKeys | None = None,
) -> Survey:
    """Only a plan checks all pages and keys. The later surveys of a repair would make its downtime longer."""
    status, data = request_status(setup, user), inspect(setup.data_dir, setup.wal_dir)
    if is_for_plan and user is None:
        status = _check_root(setup, status)
    inode, log, service = _core.member_inode(str(setup.data_dir)), to_log(data), find_service(setup)
    journal = journal and journal.reconcile(inode, log)
    before, present = journal.before if journal else None, (inode, *_list_aside(journal))
    revision = status.revision or (data.highest_revision if data is not None else None)
    inspected = {path: inspect(path) for path in side_root(setup).glob(f"{SIDE_PREFIX}*")}
    kept = {path: one.highest_revision or 0 for path, one in inspected.items() if one is not None}
    # The data directories may have been lost since the last recovery.
    raised = journal.recovery.new_revision if journal and journal.before else 0
    side = inspected.get(journal.side_dir) if journal else None
    space = shutil.disk_usage(nearest_dir(setup.data_dir))
    listed, is_started = _list_live(setup, user) if status.has_quorum else (), service.is_started()
    answered = replace(
        _from_status(setup, status, is_started=False),
        ids=sources.to_ids(status.cluster_id, status.member_id, listed, is_live=True),
    )
    own = _examine(setup, answered, data, kept_keys, is_for_plan=is_for_plan)
    is_new = journal is not None and journal.staged is not None and journal.staged.inode == inode
    # All surveys of a repair must agree about this, so the checks of a plan don't count.
    is_ruined = is_new and data is not None and sources.add_data(answered, data).is_damaged and not status.answers
    return Survey(
        setup=setup,
        journal=journal,
        status=status,
        is_started=is_started,
        evidence=own,
        member_id=data.member_id if data is not None else None,
        cluster_id=data.cluster_id if data is not None else None,
        members=data.members_at_start if data is not None else (),
        applied_index=data.applied_index if data is not None else None,
        revision=revision,
        seen_revision=max(revision or 0, raised, *kept.values()),
        free_space=space.free if space.total else None,
        inode=inode,
        side_inode=_core.member_inode(str(journal.side_dir)) if journal else None,
        side_revision=kept.get(journal.side_dir) if journal else None,
        has_side_dir=journal is not None and journal.side_dir in inspected,
        unstarted=tuple(member.id for member in listed if not member.client_urls),
        log=log,
        side_log=to_log(side),
        kept_ids=tuple(one for data in inspected.values() if data is not None for one in _list_ids(data)),
        has_staged=journal is None
        or (journal.staged is not None and journal.staged.inode in present and not is_ruined),
        has_before=before is None or before.inode in present,
        moved_urls=_find_moved_urls(setup, data),
        dependents=service.dependents(),
        stopped_dependents=service.stopped_dependents(before.dependents if before else ()),
        terms=data.terms[-_MAX_TERMS:] if data is not None else (),
        defects=tuple(dict.fromkeys(defect.code for defect in data.defects)) if data is not None else (),
        database_size=data.database_size or 0 if data is not None else 0,
        replacement=read_replacement(),
        has_v2_keys=data.has_v2_keys if data is not None and (data.has_v2_keys or data.ok) else None,
        is_unused=data is not None and data.is_unused,
        auth_enabled=data is not None and data.auth_enabled,
        side_auth_enabled=side is not None and side.auth_enabled,
    )


def _check_root(setup: MemberSetup, status: Status) -> Status:
    """The proof of a repair needs the role root."""
    if setup.tls is None or setup.tls.cert is None:
        return status
    if status.answers and not status.denied and login.lacks_root(local_access(setup, None, _STATUS_TIMEOUT)):
        status = replace(status, denied=True, error=f"{setup.tls.cert} is not for a user with the role root")
    return replace(status, cert_names=login.read_cert_names(setup))


def _examine(
    setup: MemberSetup, own: Evidence, data: DataDirInspection | None, kept_keys: KeptKeys | None, *, is_for_plan: bool
) -> Evidence:
    examiner = MemberExaminer(setup)
    if own.is_running or not is_for_plan:
        examiner.data = data
    own = examiner.add_data(own)
    if kept_keys is not None:
        kept_keys.keep(setup, examiner.keys)
    if not is_for_plan:
        return own if own.is_running else replace(own, version=read_version(setup))
    own = examiner.add_process(own, is_alone=data is None or len(data.members_at_start) <= 1)
    return examiner.add_keys(examiner.add_empty_start(own, data.database_size if data is not None else None), (), {})


def to_log(data: DataDirInspection | None) -> Log | None:
    if data is None or (data.highest_revision is None and data.cluster_id is None):
        return None
    return Log(
        cluster_id=data.cluster_id,
        member_id=data.member_id,
        revision=data.highest_revision or 0,
        end=(data.end_term or 0, data.end_index or 0),
        write=(data.last_write_term or 0, data.last_write_index or 0),
        committed=max(data.commit or 0, data.applied_index or 0),
    )


def _list_ids(data: DataDirInspection) -> list[str]:
    return [*filter(None, [data.cluster_id]), *(member.id for member in data.members_at_start)]


def _list_aside(journal: Journal | None) -> list[int]:
    """Return the inodes in the side directory. An exchange that is half done leaves data there under another name."""
    try:
        return [path.lstat().st_ino for path in journal.side_dir.iterdir()] if journal else []
    except OSError:
        return []


def _find_moved_urls(setup: MemberSetup, data: DataDirInspection | None) -> tuple[str, ...]:
    """Find `moved_urls`. `etcdctl member update` outdates the configured URLs, which etcd then ignores."""
    urls = (
        next((one.peer_urls for one in data.members_at_start if one.id == data.member_id), ())
        if data is not None
        else ()
    )
    if setup.peer is None or not urls or set(urls) == set(setup.peer_urls):
        return ()
    return urls if leads_here(urls, setup.peer) and not leads_here(setup.peer_urls, setup.peer) else ()


def _from_status(setup: MemberSetup, status: Status, *, is_started: bool) -> Evidence:
    answer: evidence.Answer = "hangs" if is_started else "refuses"
    if status.answers:
        is_following = status.is_learner and status.leader is not None
        answer = "serves" if status.has_quorum else "follows" if is_following else "no-quorum"
    own = sources.from_setup(setup)
    return replace(
        own,
        answer=answer,
        process="running" if status.answers or is_started else "stopped",
        version=sources.parse_version(status.version),
        revision=own.revision if status.revision is None else status.revision,
        applied=own.applied if status.applied_index is None else status.applied_index,
    )


def _list_live(setup: MemberSetup, user: tuple[str, str] | None) -> tuple[Member, ...]:
    try:
        return list_members(setup, user)
    except EtcdError:
        return ()


def list_members(setup: MemberSetup, user: tuple[str, str] | None) -> tuple[Member, ...]:
    return run_quietly(MemberList, _core.request_member_list(access=local_access(setup, user, _STATUS_TIMEOUT))).members


def local_access(setup: MemberSetup, user: tuple[str, str] | None, timeout: float) -> ClusterAccess:
    setup = find_platform(setup).connect(setup)
    return ClusterAccess([setup.client_url], current_tls(setup.tls), user, _STATUS_TIMEOUT, timeout)


def request_status(setup: MemberSetup, user: tuple[str, str] | None) -> Status:
    if is_absent_credential(setup.tls):
        unknown = dict.fromkeys(("cluster_id", "member_id", "leader", "revision"))
        return build_model(
            Status, unknown | {"answers": False, "has_quorum": False, "denied": False, "error": "stopped"}
        )
    return run_quietly(Status, _core.request_status(access=local_access(setup, user, _STATUS_TIMEOUT)))
