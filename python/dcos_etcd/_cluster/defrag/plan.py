"""Decides which members are defragmented, and refuses what is not safe."""

import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._base.output.options import option
from dcos_etcd._base.paths import exists
from dcos_etcd._calls.arguments import StrPath
from dcos_etcd._cluster.defrag.cluster import DIAGNOSE, Cluster, Space
from dcos_etcd._cluster.defrag.members import find_data_dirs, find_quota, list_members
from dcos_etcd._cluster.examine.answers import ask_cluster
from dcos_etcd._machine.data_dir import WAL_SEGMENT
from dcos_etcd.exceptions import (
    AccessDeniedError,
    DefragError,
    EtcdError,
    InvalidArgumentError,
    NoEndpointAvailableError,
)
from dcos_etcd.models import DefragMember, DefragReport, Diagnosis, Finding
from dcos_etcd.models._problems import make_problem, omit_known
from dcos_etcd.models.problem import Problem

_TOLERATED = ("alarm-nospace", "database-near-quota", "peer-link-broken")
"""The critical findings that are no reason to refuse."""

_SILENT = ("member-unreachable", "member-unstarted", "endpoint-unreachable", "name-unresolved")
"""The critical findings about a member that does not answer here, while the others may serve."""


@model
class Request:
    """The checked arguments of `defrag`. `shown` is an earlier plan that a person has confirmed."""

    compact: bool
    repository: StrPath | None
    min_gain: int
    member: str | None
    shown: DefragReport | None = None

    def includes(self, member: DefragMember) -> bool:
        return self.member in (None, member.name, member.id)


@model
class Plan:
    """What the work needs beyond its report.

    etcd counts the pages that a compaction has freed only after more writes, which an idle or full member never gets.
    So after a compaction, the live keys are measured before a member is skipped or refused for its used size.

    Attributes:
        alarmed: The ids in the alarms `NOSPACE`. A member that was removed can have left one.
        data_dirs: The data directories on this machine, by the ids of their members.
        versions: The versions of etcd, by the same ids.
    """

    request: Request
    report: DefragReport
    alarmed: tuple[str, ...]
    data_dirs: dict[str, Path]
    versions: dict[str, str]

    def is_worthwhile(self, cluster: Cluster, member: DefragMember, space: Space) -> bool:
        if self.alarmed or space.size - space.used >= self.request.min_gain:
            return True
        return self.request.compact and space.size - cluster.measure_keys(member) >= self.request.min_gain

    def check_files(self, cluster: Cluster, member: DefragMember, used: int) -> None:
        """Refuse a defragmentation that could fill the disk, reuse an old file, or overwrite other data."""
        if used and self.request.compact and self._find_shortage(member, used):
            # The pages of a new database are at least about half full.
            used = min(used, 2 * cluster.measure_keys(member))
        if (
            reason := self._find_other_database(member)
            or self._find_leftover(member)
            or self._find_shortage(member, used)
        ):
            raise DefragError(reason)

    def _find_other_database(self, member: DefragMember) -> str | None:
        """Etcd replaces its database by path, whatever file has that path by now."""
        with suppress(KeyError, OSError):
            data_dir = self.data_dirs[member.id]
            if exists(data_dir / "member/snap/db") and not _core.find_lock_holder(str(data_dir), wal_dir=None):
                return (
                    f"{member.name} does not use the database in {data_dir}, and would overwrite it. Was a volume "
                    "mounted there after etcd had started? Take a backup, and restart etcd"
                )
        return None

    def _find_shortage(self, member: DefragMember, used: int) -> str | None:
        """Etcd writes a second database, and older releases crash if the disk gets full."""
        with suppress(KeyError, OSError):
            free, needed = shutil.disk_usage(self.data_dirs[member.id]).free, used + WAL_SEGMENT
            if free < needed:
                return (
                    f"the disk of {member.name} has {format_size(free)} free, and a defragmentation needs "
                    f"{format_size(needed)}; free some space next to {self.data_dirs[member.id]}, or enlarge the volume"
                )
        return None

    def _find_leftover(self, member: DefragMember) -> str | None:
        """A release that reuses `db.tmp` is safe only if its directory is seen to have no such file."""
        version = self.versions[member.id]
        if not _core.reuses_defrag_file(version):
            return None
        danger = (
            f"{member.name} has etcd {version}, which reuses the file db.tmp of an interrupted defragmentation, so "
            "that deleted keys come back"
        )
        with suppress(KeyError, OSError):
            leftover = self.data_dirs[member.id] / "member/snap/db.tmp"
            if leftover not in leftover.parent.iterdir():
                return None
            return (
                f'{danger}; unless a defragmentation is running, run "{Command("rm", str(leftover))}", and repeat this'
            )
        return (
            f"{danger}, and its files can't be checked from here; run this as root on the machine of each member, as "
            f"with {option('member', member.name)} on that of {member.name}, or upgrade to the newest 3.4 release"
        )


def list_voters(members: Iterable[DefragMember]) -> list[DefragMember]:
    """Return the voting members that answer."""
    return [member for member in members if member.action not in ("learner", "unreachable")]


def make_plan(cluster: Cluster, request: Request) -> Plan:
    # The hashes delay the clients. Only a compaction drops versions that the repair of a member may need.
    diagnosis = ask_cluster(cluster.access, compares_keys=request.compact).diagnosis
    _check_health(diagnosis)
    members = list_members(cluster, diagnosis)
    voters = list_voters(members)
    # Neither a learner nor a proxy lists the members.
    if not (voters and diagnosis.members):
        raise DefragError(
            "the endpoints lead only to proxies or learners, which don't list the members; give the address of a "
            f"voting member ({option('endpoints')})"
        )
    spaces = _read_as_root(cluster, voters)
    _check_choice(request, voters)
    alarmed = spaces[voters[0].id].alarmed
    # A full cluster already rejects writes, so a pause without a quorum is the smaller harm.
    if not alarmed:
        _check_silent(diagnosis, request, members, spaces[voters[0].id].peers)
    data_dirs = find_data_dirs(diagnosis, voters)
    reached = [facts for facts in diagnosis.endpoints if facts.reachable and not facts.is_proxy]
    members = [
        _choose(member, request, spaces[member.id], data_dirs.get(member.id)) if member in voters else member
        for member in members
    ]
    history = () if request.compact else _warn_of_history(cluster, voters[0], spaces[voters[0].id])
    report = DefragReport(
        members=tuple(members),
        compact_revision=max(facts.revision or 0 for facts in reached) if request.compact else None,
        alarm="active" if alarmed else "none",
        dry_run=True,
        problems=(*_warn_of_pauses(members, spaces), *_warn(members, request, data_dirs), *history),
    )
    if request.shown is not None:
        report = _hold_to(request.shown, report)
    versions = {facts.member_id or "": facts.version or "" for facts in reached}
    plan = Plan(request=request, report=report, alarmed=alarmed, data_dirs=data_dirs, versions=versions)
    for member in members:
        if member.action == "defragment":
            # What a compaction leaves is known only after it.
            plan.check_files(cluster, member, 0 if request.compact else spaces[member.id].used)
    return plan


def _hold_to(shown: DefragReport, report: DefragReport) -> DefragReport:
    """Return the new plan with the compaction that was shown. Refuse it if it has a further step or warning."""
    agreed = {member.id for member in shown.members if member.action == "defragment"}
    news = [
        *(["the alarm NOSPACE was raised"] if report.alarm == "active" != shown.alarm else []),
        *(
            f"{member.name} would be defragmented too"
            for member in report.members
            if member.action == "defragment" and member.id not in agreed
        ),
        *(problem.message for problem in omit_known(report.problems, shown.problems)),
    ]
    if news:
        raise DefragError(f"the cluster has changed since the plan: {news[0]}. Repeat the command for a new plan")
    return replace(report, compact_revision=shown.compact_revision)


def _read_as_root(cluster: Cluster, voters: list[DefragMember]) -> dict[str, Space]:
    """The sizes come first, because their requests open all connections at once."""
    try:
        spaces = cluster.read_spaces(voters)
        cluster.ask(voters[0], "check-root")
    except AccessDeniedError as error:
        message = f"a defragmentation needs a user with the role root ({option('user')}): {error.message}"
        raise AccessDeniedError(message, endpoint=error.endpoint) from None
    return spaces


def _check_health(diagnosis: Diagnosis) -> None:
    fault = _find_fault(diagnosis, ignored=_TOLERATED + _SILENT)
    if fault and fault.id == "cluster-unreachable":
        reasons = tuple((member.endpoint, member.error or "") for member in diagnosis.endpoints)
        raise NoEndpointAvailableError(f"{fault.message}: {fault.evidence}", tried=reasons)
    if fault and fault.id == "access-denied":
        raise AccessDeniedError(f"{fault.message}: {fault.evidence}", endpoint=fault.endpoint)
    if fault:
        raise _unhealthy(fault.message)
    if old := [
        f"{facts.name} has {facts.version}"
        for facts in diagnosis.endpoints
        if not _core.can_defragment(facts.version or "")
    ]:
        raise DefragError(
            f"etcd 3.5.0 to 3.5.5 can corrupt its data if it crashes in a defragmentation, and {', '.join(old)}; "
            "upgrade to the newest 3.5 release first"
        )


def _find_fault(diagnosis: Diagnosis, ignored: tuple[str, ...]) -> Finding | None:
    critical = (finding for finding in diagnosis.findings if finding.severity == "critical")
    return next((finding for finding in critical if finding.id not in ignored), None)


def _unhealthy(reason: str) -> DefragError:
    return DefragError(
        f"the cluster is not healthy: {reason}. If a member is still being defragmented, wait for it. "
        f'Otherwise repair this first, as "{DIAGNOSE}" advises'
    )


def _check_choice(request: Request, voters: list[DefragMember]) -> None:
    if not any(map(request.includes, voters)):
        names = ", ".join(member.name for member in voters)
        raise InvalidArgumentError(
            f"{option('member')}: {request.member!r} is not among the voting members that answer here: {names}"
        )


def _check_silent(diagnosis: Diagnosis, request: Request, members: list[DefragMember], peers: tuple[str, ...]) -> None:
    """A member that is among the connected `peers` votes, even if it accepts only the clients of its own machine."""
    silent = [member for member in members if member.action == "unreachable"]
    if down := [member.name for member in silent if member.id not in peers]:
        raise _unhealthy(f"member {down[0]} can't be reached")
    if request.member is not None:
        return
    if silent:
        raise DefragError(
            f"member {silent[0].name} is connected to the cluster, but does not answer here. If it is still being "
            f"defragmented, wait for it. Otherwise give the address of each member ({option('endpoints')}), or run "
            f"this on one machine after the other, here with {option('member', list_voters(members)[0].name)}"
        )
    if fault := _find_fault(diagnosis, ignored=_TOLERATED):
        raise _unhealthy(fault.message)


def _choose(member: DefragMember, request: Request, space: Space, data_dir: Path | None) -> DefragMember:
    """Return a voter with its quota and its action."""
    member = replace(member, quota=space.quota or find_quota(data_dir))
    if not request.includes(member):
        return replace(member, action="not-chosen")
    if not space.alarmed and not request.compact and space.size - space.used < request.min_gain:
        return replace(member, action="little-gain")
    return member


def _warn_of_history(cluster: Cluster, member: DefragMember, space: Space) -> Iterator[Problem]:
    """Say what a compaction would add, if a full database would otherwise stay more than half full."""
    if not space.alarmed or 2 * space.used <= space.size:
        return
    with suppress(EtcdError):  # an estimate must not keep the cluster full
        live = cluster.measure_keys(member)
        # Pages can be half empty, so a smaller difference shows no old versions.
        if 2 * live < space.used:
            message = (
                f"without {option('compact', value=True)}, {member.name} keeps {format_size(space.used)}, and can soon "
                f"be full again. Its live keys need about {format_size(live)}, so that option would free up to "
                f"{format_size(space.used - live)} more. It discards the history of all keys, so take a backup first"
            )
            yield make_problem("quota-exceeded", message, "history")


def _warn_of_pauses(members: list[DefragMember], spaces: dict[str, Space]) -> Iterator[Problem]:
    chosen = [member for member in members if member.action == "defragment"]
    if not chosen:
        return
    voters = {member.id for member in members if member.action != "learner"}
    running = voters & {*spaces, *spaces[chosen[0].id].peers}
    if len(voters) == 1:
        message = "the cluster has one voting member, so it does not answer while this one is defragmented"
        yield make_problem("member-paused", message, "single")
    elif any(member.is_leader for member in chosen):
        message = "the transfer of leadership resets every lease to its full TTL, so keys with a lease expire later"
        yield make_problem("leases-changed", message, "leader")
    if running != voters and len(running) - 1 <= len(voters) // 2:
        message = f"only {len(running)} of {len(voters)} voting members run, so the whole cluster can pause with each"
        yield make_problem("member-paused", message, f"{len(running)} running")
    if unseen := ", ".join(member.name for member in chosen if spaces[member.id].sends_snapshot is None):
        message = (
            f"the metrics of {unseen} can't be read, so make sure that no backup is running: a member would not "
            "answer until its backup ends"
        )
        yield make_problem("member-paused", message, unseen)


def _warn(members: list[DefragMember], request: Request, data_dirs: dict[str, Path]) -> Iterator[Problem]:
    chosen = [member for member in members if member.action == "defragment"]
    if request.compact:
        message = (
            "compaction discards the history of all keys for good: only a backup from before it still has the old "
            "versions that 'log' and 'revert' need. Clients that watch old revisions must read all keys again"
        )
        yield make_problem("data-left-out", message, "history")
    for member in members:
        if member.action == "learner":
            message = f"etcd defragments no learner; promote {member.name} first, or remove it"
            yield make_problem("member-left-out", message, f"learner {member.id}")
        if member.action == "unreachable" and request.member is None:
            message = f"{member.name} can't be reached; until it is defragmented too, it can raise the alarm again"
            yield make_problem("member-left-out", message, member.id)
    if unseen := ", ".join(member.name for member in chosen if member.id not in data_dirs):
        message = f"the free disk space of {unseen} is unknown here; each needs room for a copy of its used size"
        yield make_problem("file-access", message, unseen)
