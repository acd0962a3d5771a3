"""The functions that recover a cluster. `help(dcos_etcd)` describes their shared arguments."""

import os
import weakref
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import field, replace
from datetime import UTC, datetime
from functools import partial
from typing import Literal, Unpack

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd._calls.arguments import Duration, IdentityFiles, StrPath, as_local_path, check_salvage, to_list
from dcos_etcd._calls.job import Job
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.moments import Revision, Time
from dcos_etcd._calls.options import Changes, Machines
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._calls.risks import check_risks, read_accepted
from dcos_etcd._calls.tasks import make_blocking
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet.access import TIMEOUT, check_hosts, planning, read_access
from dcos_etcd._cluster.fleet.hosts import Access
from dcos_etcd._cluster.fleet.membership import find_own_member, refuse_server
from dcos_etcd._cluster.fleet.progress import ProgressArgument, open_progress
from dcos_etcd._cluster.fleet.target import check_members
from dcos_etcd._cluster.recover import changes, coordinator, loss, lost_keys, past
from dcos_etcd._cluster.recover.forward import warn_about_left_out
from dcos_etcd._cluster.recover.pending import find_pending
from dcos_etcd._cluster.recover.planning import Request, make_draft
from dcos_etcd._cluster.recover.run import warn_about_absent
from dcos_etcd._cluster.recover.undo import require_raise
from dcos_etcd._machine.journal import Recovery
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import Survivor, Wording
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import RecoveryReport, Salvage
from dcos_etcd.models._problems import make_problem, make_problems
from dcos_etcd.models.advice import (
    Advice,
    join,
)
from dcos_etcd.models.needs import RestoreNeeds, needs_fields
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.recovery import (
    LostKeys,
    RecoveryMember,
    WithRisks,
    lost_field,
    recovery_fields,
    recovery_table,
)
from dcos_etcd.models.restore import LeasedKeys, leased_fields


@model
class RecoveryPlan(WithRisks, TabularReport):
    """A recovery for which all members were checked. The plan holds its data, so `apply` restores exactly this data.

    Attributes:
        action: `recover` for a new recovery, `resume` for `plan_resume`, and `undo` for `plan_undo`.
        summary: What `apply` does, as text.
        id: The id of the recovery.
        source: The backup, the repository or the member from which the data comes.
        revision: The revision of the data.
        time: When the cluster had this data, or `None` if this is unknown.
        lost_revisions: The number of revisions that the members have after `revision`. It is an upper limit if their
            etcd does not answer. It is `None` if the logs that could have more were not compared, or if the data has
            another timeline.
        gives_up_writes: True if the cluster serves, and its writes until the stop are lost too. The report counts them.
            Otherwise a write after the plan stops `apply`.
        gives_up_users: True if the replaced data has authentication enabled. Changes of users and roles have no
            revisions, so `lost_revisions` does not count them.
        lost_keys: The keys of the lost revisions by prefix.
        uncounted: The hosts whose lost keys are not in `lost_keys`, because their data could not be read.
        keys: The number of keys in the data of a new recovery. `None` for an earlier revision within a backup.
        file_time: When a local snapshot was last modified, if `time` is unknown. Its data can be older.
        new_revision: The revision at which the new cluster starts. It is higher than any that clients have seen.
        members: The members of the new cluster.
        problems: The risks and the other warnings. Read them before you apply the plan.
        replaced: The members and the cluster whose other timeline is replaced, as text, or `None`.
        salvage: How the data of a corrupt member was saved, or `None` without `salvage`.
        leased_keys: The keys of a new recovery that have a lease, by prefix.
        changes: A line for each option that changes the data of a new recovery.
        dropped_keys: The number of its keys that `prefix` and `exclude_prefix` leave out.
        needs: What a restored cluster needs besides the data. `None` unless the recovery is new.
    """

    action: Literal["recover", "resume", "undo"]
    summary: str
    id: str
    source: str
    revision: int
    time: datetime | None
    lost_revisions: int | None
    new_revision: int
    members: tuple[RecoveryMember, ...]
    problems: tuple[Problem, ...]
    replaced: str | None = None
    salvage: Salvage | None = None
    leased_keys: tuple[LeasedKeys, ...] = ()
    changes: tuple[str, ...] = ()
    dropped_keys: int = 0
    needs: RestoreNeeds | None = None
    gives_up_writes: bool = False
    gives_up_users: bool = False
    lost_keys: tuple[LostKeys, ...] = ()
    uncounted: tuple[str, ...] = ()
    keys: int | None = None
    file_time: datetime | None = None
    _work: Callable[[Caller], RecoveryReport] = field(repr=False, compare=False, metadata={"json": False})

    @property
    def ok(self) -> bool:
        """True if the plan has no risks, and its salvage is exact."""
        return not self.risks and (self.salvage is None or self.salvage.ok)

    @make_blocking
    def apply(self, *, accept: str | Iterable[str] = (), progress: ProgressArgument = None) -> Job[RecoveryReport]:
        """Check the members again, carry out the plan, and prove the result on every member. The old data is kept.

        Args:
            accept: The code of each of the `risks`. For an undo, also `revision-not-raised`.
            progress: See `help(dcos_etcd)`.

        Raises:
            RiskError: A risk is not in `accept`. Nothing was changed.
            RecoveryError: A step has failed, or the members have changed since the plan was made, or would lose more.
        """
        return Job(partial(self._carry_out, read_accepted(accept)), open_progress(progress))

    def _carry_out(self, accepted: list[str], caller: Caller) -> RecoveryReport:
        check_risks(self._list_risks(), accepted)
        return require_raise(self._work(caller), accepted)

    def _printable(self, *, is_complete: bool = True) -> PrintableReport:
        """Return the report. The command line prints the messages of the risks itself, as warnings."""
        is_exact = all(member.state in ("serving", "no quorum", "no data") for member in self.members)
        fields = recovery_fields(self.id, self.source, self.revision, self.time, self.new_revision)
        stopping = [(f"stops on {one.host}", ", ".join(("etcd", *one.dependents))) for one in self.members]
        pairs = [
            *(("risk", risk.message if is_complete else risk.code) for risk in self.risks),
            *([fields[0], ("was from", self.source)] if self.action == "undo" else fields),
            *([("file modified", to_json_value(self.file_time))] if self.file_time else []),
            *([("keys in the data", self.keys)] if self.replaced and self.keys is not None else []),
            lost_field(self.lost_revisions, self.replaced, is_exact=is_exact),
            *([("also lost", "all writes from now until etcd is stopped")] if self.gives_up_writes else []),
            *([("also lost", "any later change of users, passwords and roles")] if self.gives_up_users else []),
            *(lost._field() for lost in self.lost_keys),
            *(("lost keys", f"not counted on {host}, whose data could not be read") for host in self.uncounted),
            *(("change", line) for line in self.changes),
            *([("dropped keys", self.dropped_keys)] if self.dropped_keys else []),
            *leased_fields(self.leased_keys),
            *needs_fields(self.needs),
            ("target", ", ".join(member.host for member in self.members)),
            ("plan", self.summary),
            *(stopping if any(member.dependents for member in self.members) else ()),
        ]
        blocks = (FieldList(pairs), recovery_table(self.members))
        return PrintableReport("Recovery plan", blocks, self._omit_risks())


class _NewOptions(Changes, Machines, closed=True): ...


@make_blocking
@takes(_NewOptions)
def plan_recovery(
    path: StrPath | None = None,
    *,
    hosts: str | Iterable[str] | None = None,
    from_member: str | None = None,
    salvage: bool | StrPath = False,
    without: str | Iterable[str] = (),
    at: Time = None,
    revision: Revision = None,
    identity: IdentityFiles = None,
    skip_hash_check: bool = False,
    skip_peer_check: bool = False,
    dry_run: bool = False,
    timeout: Duration = TIMEOUT,
    progress: ProgressArgument = None,
    **options: Unpack[_NewOptions],
) -> Job[RecoveryPlan]:
    """Choose the data for a whole cluster, and check all its members. Nothing is changed before `RecoveryPlan.apply`.

    >>> plan = dcos_etcd.plan_recovery("etcd.tar.zst", hosts=["m1", "m2", "m3"])
    >>> plan.risks
    ()
    >>> plan.apply().outcome
    'recovered'

    Args:
        path: A snapshot, or a repository. Of a repository, the newest data that can be restored is used.
        hosts: The machines. By default, they are the masters of DC/OS, or else the members that the data lists.
        from_member: The host or name of a member whose data is used instead of a backup, with the writes in its WAL.
        salvage: As in `restore`, for `from_member`. The path of a backup is one on that member, or in its container.
        without: Members that are gone for good. The new cluster is smaller.
        at: As in `restore`.
        revision: As in `restore`.
        identity: As in `verify`. The members don't need the key.
        skip_hash_check: As in `restore`.
        skip_peer_check: Do not check that the members can listen, and can reach each other with their certificates.
        dry_run: Make a plan that is only read, and can't be applied. That saves the time to pack and fetch the data.
        timeout: See `help(dcos_etcd)`.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        RecoveryError: A host can't be reached or is not ready, or a member of the old cluster is on none of the hosts.
        SnapshotError: The backup can't be restored.
    """
    choice = {"at": at, "revision": revision, "identity": identity, "skip_hash_check": skip_hash_check}
    if (path is None) == (from_member is None):
        raise InvalidArgumentError(f"give either the path of a backup, or a member with {option('from_member')}")
    if from_member is not None and (given := [name for name, value in choice.items() if value]):
        raise InvalidArgumentError(f"{option(given[0])} needs a backup, and not {option('from_member')}")
    if salvage and from_member is None:
        raise InvalidArgumentError(f"{switch('salvage')} needs {option('from_member')}, the corrupt member")
    request = Request(
        path=path,
        survivor=from_member,
        hosts=check_hosts(hosts),
        without=to_list(without),
        unit=options["unit"],
        choice=choice,
        changes=Rewrite.read(options),
        skip_peer_check=skip_peer_check,
        salvage=check_salvage(salvage),
        dry_run=dry_run,
    )
    access = read_access(hosts, options, timeout)
    return Job(partial(_plan_new, access, request), open_progress(progress))


class _Options(Machines, closed=True): ...


@make_blocking
@takes(_Options)
def resume_recovery(
    hosts: str | Iterable[str] | None = None,
    *,
    without: str | Iterable[str] = (),
    recovery_id: str | None = None,
    accept: str | Iterable[str] = (),
    timeout: Duration = TIMEOUT,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Job[RecoveryReport]:
    """Finish an interrupted recovery, or an interrupted undo, from any machine. The backup is not needed.

    >>> dcos_etcd.resume_recovery(hosts=["m1", "m2", "m3"]).outcome
    'recovered'

    It is enough to name one of the `hosts`. On the host of a member, you can omit `hosts`. `without` names members that
    are down at the moment. `recovery_id` is needed after a day. `accept` is as in `RecoveryPlan.apply`, and `unit` as
    in `plan_recovery`. `help(dcos_etcd)` describes the other arguments.

    Raises:
        RecoveryError: A step has failed, or the recovery can only end with the old data, for example because the new
            data had not reached all members.
    """
    access = read_access(hosts, options, timeout)
    plan = _prepare(hosts, without, recovery_id, access, is_undo=False, unit=options["unit"])
    accepted = read_accepted(accept)
    return Job(lambda caller: plan(caller)._carry_out(accepted, caller), open_progress(progress))


@make_blocking
@takes(_Options)
def undo_recovery(
    hosts: str | Iterable[str] | None = None,
    *,
    without: str | Iterable[str] = (),
    recovery_id: str | None = None,
    accept: str | Iterable[str] = (),
    timeout: Duration = TIMEOUT,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Job[RecoveryReport]:
    """Bring back the data that the members had before the last recovery, finished or not. The recovered data is kept.

    >>> dcos_etcd.undo_recovery(hosts=["m1", "m2", "m3"]).outcome
    'undone'

    If clients may have used the recovered cluster, the old data gets new ids, and a revision above all that they have
    seen. If that is impossible or could lose writes, it is put back as it was. Then `RecoveryError` is raised
    with the outcome `undone`, unless you accept `revision-not-raised`.

    The arguments are those of `resume_recovery`. After an undo, `recovery_id` can also name the recovery before.

    Raises:
        RecoveryError: A step has failed, or the old data was deleted.
    """
    access = read_access(hosts, options, timeout)
    plan = _prepare(hosts, without, recovery_id, access, is_undo=True, unit=options["unit"])
    accepted = read_accepted(accept)
    return Job(lambda caller: plan(caller)._carry_out(accepted, caller), open_progress(progress))


@make_blocking
@takes(_Options)
def plan_undo(
    hosts: str | Iterable[str] | None = None,
    *,
    without: str | Iterable[str] = (),
    recovery_id: str | None = None,
    timeout: Duration = TIMEOUT,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Job[RecoveryPlan]:
    """Return the plan that `undo_recovery` would carry out with these arguments. Nothing is changed.

    >>> plan = dcos_etcd.plan_undo(hosts=["m1", "m2", "m3"])
    >>> plan.lost_revisions  # written since the recovery
    1

    Raises:
        RecoveryError: A host can't be reached, or the old data was deleted.
    """
    access = read_access(hosts, options, timeout)
    return Job(
        _prepare(hosts, without, recovery_id, access, is_undo=True, unit=options["unit"]), open_progress(progress)
    )


@make_blocking
@takes(_Options)
def plan_resume(
    hosts: str | Iterable[str] | None = None,
    *,
    without: str | Iterable[str] = (),
    recovery_id: str | None = None,
    timeout: Duration = TIMEOUT,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Job[RecoveryPlan]:
    """Return the plan that `resume_recovery` would carry out with these arguments. Nothing is changed.

    >>> plan = dcos_etcd.plan_resume(hosts=["m1", "m2", "m3"])
    >>> plan.action
    'resume'

    Raises:
        RecoveryError: A host can't be reached, or the recovery can only end with the old data.
    """
    access = read_access(hosts, options, timeout)
    return Job(
        _prepare(hosts, without, recovery_id, access, is_undo=False, unit=options["unit"]), open_progress(progress)
    )


def _write_steps(request: Request, wording: Wording, controls: Controls) -> Advice:
    first = "While most servers work, a broken one only needs to rejoin; 'dcos-etcdctl diagnostic' says which is right."
    if request.survivor:
        return join(first, wording.spread(controls, Survivor(request.survivor, is_damaged=bool(request.salvage)), ""))
    steps = wording.restore(controls, os.fspath(request.path or "BACKUP"), "")
    return join(first, "Add the flags that choose the data to 'export'.", steps)


def _summarize(surveys: Collection[Survey]) -> str:
    if any(survey.status.answers for survey in surveys):
        return "send the data to all members while etcd runs; then stop etcd, swap the data, and start it"
    if any(survey.is_started for survey in surveys):
        return "send the data to all members; then stop etcd, swap the data, and start it"
    return "send the data to all members; then swap the data, and start etcd"


def _plan_new(access: Access, request: Request, caller: Caller) -> RecoveryPlan:
    request = replace(request, hosts=access.choose_hosts(request.hosts, request.without))
    if request.hosts is None:
        refuse_server(find_own_member(request.unit).setup, partial(_write_steps, request))
    with planning(access, caller, request.unit) as fleet:
        draft = make_draft(fleet, request)
        draft.recovery = past.check_timeline(fleet, draft)
        lost, uncounted = lost_keys.find(fleet, draft.recovery, draft.surveys, is_undo=False)
        dropped = changes.count_dropped(request.changes, draft.data)
        problems = [*draft.problems, *access.transport.list_risks(draft.surveys)]
    work = partial(coordinator.carry_out, access, draft)
    weakref.finalize(work, draft.data.file.close)
    summary = _summarize(draft.surveys.values())
    problems += warn_about_left_out(draft.recovery, draft.surveys)
    return replace(
        _build_plan("recover", summary, draft.recovery, draft.surveys, problems, work),
        changes=tuple(changes.describe(request.changes)),
        dropped_keys=dropped,
        lost_keys=lost,
        uncounted=uncounted,
        keys=draft.data.export.key_count,
        file_time=None if draft.recovery.time else _read_file_time(request.path),
        salvage=draft.data.export.salvage,
        needs=draft.data.export.needs,
        leased_keys=draft.data.export.leased_keys,
    )


def _read_file_time(path: StrPath | None) -> datetime | None:
    """A snapshot of another tool has no manifest, so only its file has a date."""
    local = None if path is None else as_local_path(path)
    return datetime.fromtimestamp(int(local.stat().st_mtime), UTC) if local and local.is_file() else None


def _prepare(
    hosts: str | Iterable[str] | None,
    without: str | Iterable[str],
    recovery_id: str | None,
    access: Access,
    *,
    is_undo: bool,
    unit: str | None,
) -> Callable[[Caller], RecoveryPlan]:
    """Check the arguments, and return the function that plans the rest of an earlier recovery."""
    listed, skipped = check_hosts(hosts), to_list(without)

    def plan(caller: Caller) -> RecoveryPlan:
        with planning(access, caller) as fleet:
            pending = find_pending(fleet, access.choose_hosts(listed), skipped, recovery_id, unit, is_undo=is_undo)
            surveys = pending.surveys or pending.released
            risks = (
                *check_members(access.named, surveys),
                *access.transport.list_risks(surveys),
                *pending.list_risks(),
            )
            replaced = {} if pending.recovery.undoes else surveys
            lost, uncounted = lost_keys.find(fleet, pending.recovery, replaced, is_undo=pending.is_undo)
        work = partial(coordinator.go_on, access, pending)
        problems = [*risks, *pending.problems, *warn_about_absent(pending.absent)]
        if pending.released:
            problems.append(make_problem("member-left-out", pending.describe_released()))
        if not pending.is_undo:
            setups = (survey.setup for survey in surveys.values())
            dropped = loss.warn_about_dropped(pending.recovery, surveys, setups, is_undo=False)
            problems += make_problems("recovery-unfinished", dropped)
        action: Literal["resume", "undo"] = "undo" if pending.is_undo else "resume"
        return replace(
            _build_plan(action, pending.summarize(), pending.recovery, surveys, problems, work),
            lost_keys=lost,
            uncounted=uncounted,
        )

    return plan


def _build_plan(
    action: Literal["recover", "resume", "undo"],
    summary: str,
    recovery: Recovery,
    surveys: Mapping[str, Survey],
    problems: Iterable[Problem],
    work: Callable[[Caller], RecoveryReport],
) -> RecoveryPlan:
    # An undo that only has its raise left has already dropped the recovered data.
    shown = recovery.undoes or recovery
    lost = loss.Loss(0) if recovery.undoes else loss.count_planned(recovery, surveys, is_undo=action == "undo")
    return RecoveryPlan(
        action=action,
        summary=summary,
        id=shown.id,
        source=shown.source,
        revision=shown.revision,
        time=shown.time,
        lost_revisions=lost.revisions,
        replaced=lost.replaced,
        gives_up_writes=not recovery.undoes and loss.gives_up_writes(recovery, surveys, is_undo=action == "undo"),
        gives_up_users=not recovery.undoes and loss.gives_up_users(recovery, surveys, is_undo=action == "undo"),
        new_revision=recovery.new_revision,
        members=tuple(survey.describe(host, recovery.id) for host, survey in surveys.items()),
        problems=tuple(sorted(problems, key=lambda problem: problem.severity != "risk")),
        _work=work,
    )
