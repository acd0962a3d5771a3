"""Plans the rest of an earlier recovery, or its undo, from the journals of the members. Changes nothing."""

import socket
from collections.abc import Collection, Iterable, Mapping
from dataclasses import field, replace

from dcos_etcd._base.model import model
from dcos_etcd._base.output.options import either, option
from dcos_etcd._cluster.examine.survey import LATE_WRITES, Survey
from dcos_etcd._cluster.fleet import membership
from dcos_etcd._cluster.fleet.hosts import Fleet, Host, describe_failures
from dcos_etcd._cluster.fleet.surveys import ask_peer, survey_hosts
from dcos_etcd._cluster.fleet.transport import check_host
from dcos_etcd._cluster.recover import calls
from dcos_etcd._cluster.recover.backward import needs_raise, warn_about_undo
from dcos_etcd._cluster.recover.learners import warn_about_retired
from dcos_etcd._cluster.recover.old_data import review_undo
from dcos_etcd._cluster.recover.risks import warn_about_members
from dcos_etcd._machine.journal import PATH, Journal, Recovery, Target, newest_journals
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import Member
from dcos_etcd.models._problems import make_problems
from dcos_etcd.models.problem import Problem


@model
class Pending:
    """An earlier recovery.

    Attributes:
        failure: Why the way back is taken, unless the operator has asked for it. `--resume` then ends with an error.
        surveys: The members that have its journal, by host, in the order of their names.
        absent: The names of the members that are skipped.
        released: The members that can't get the wanted data any more, by host. They are not in `surveys`.
        successor: The id of a later recovery that has left the `released` members out.
        problems: What the checks have found.
    """

    recovery: Recovery
    is_forward: bool
    failure: str | None
    surveys: dict[str, Survey]
    absent: tuple[str, ...]
    released: dict[str, Survey] = field(default_factory=dict)
    successor: str | None = None
    problems: tuple[Problem, ...] = ()

    @property
    def journals(self) -> dict[str, Journal]:
        return {host: survey.journal for host, survey in self.surveys.items() if survey.journal}

    @property
    def is_begun(self) -> bool:
        """True if etcd may have been stopped."""
        return any(survey.before for survey in self.surveys.values())

    @property
    def is_finished(self) -> bool:
        return all(journal.is_finished for journal in self.journals.values())

    @property
    def is_undo(self) -> bool:
        """True if the members end with their old data, raised or not."""
        return not self.is_forward or self.recovery.undoes is not None

    def list_risks(self) -> list[Problem]:
        """The risks of the way forward were accepted when the recovery began."""
        if self.is_forward:
            return []
        recovered = {host: one for host, one in self.surveys.items() if one.has_new_data and one.side_inode}
        return [*review_undo(recovered, has_auth=any(one.side_auth_enabled for one in self.surveys.values()))]

    def describe_released(self) -> str:
        hosts, wanted = ", ".join(self.released), "new" if self.is_forward else "old"
        if self.successor:
            return f"{hosts} was left out of the later recovery {self.successor}, so its data is outdated"
        return f"{hosts} has lost its {wanted} data, or was removed from the cluster, and is left out"

    def summarize(self) -> str:
        """Say what the plan does."""
        if not self.surveys:
            return f"end this recovery on {', '.join(self.released)}, and stop etcd there"
        raises = not self.is_forward and self.failure is None and needs_raise(self.surveys.values())
        is_ended = all(one.state == ("done" if self.is_forward else "undone") for one in self.journals.values())
        if is_ended and not raises:
            return f"this recovery is already {'undone' if self.is_undo else 'finished'}; check the members again"
        if self.is_forward or self.recovery.undoes:
            return "finish the undo, and raise the old data's revision" if self.is_undo else "finish this recovery"
        if not self.is_begun:
            return "remove the data of this recovery; etcd keeps running"
        old = [one.side_revision if one.has_new_data else one.revision for one in self.surveys.values()]
        revision = max(filter(None, old), default=None)
        summary = f"undo this recovery; the old data has {f'up to revision {revision}' if revision else 'no revision'}"
        if not raises:
            return summary
        without = f", without {', '.join(self.absent)}" if self.absent else ""
        return (
            f"{summary}. While etcd is stopped, raise that above all revisions that clients have seen, in a cluster "
            f"with new ids{without}. If that is impossible or could lose writes, put the old data back as it was"
        )


def find_pending(
    fleet: Fleet,
    hosts: list[str] | None,
    without: Collection[str],
    recovery_id: str | None,
    unit: str | None,
    *,
    is_undo: bool,
) -> Pending:
    recovery, journals, found = _collect(fleet, hosts or _default_hosts(without), without, recovery_id)
    # The undo of the recovery before may have reached only some members.
    is_passed = any(one.recovery.id == recovery.earlier and one.is_reversed for one in found.values())
    if recovery_id is None and is_passed and all(one.is_undone for one in journals.values()):
        return find_pending(fleet, hosts, without, recovery.earlier, unit, is_undo=is_undo)
    if recovery_id not in (None, recovery.id):
        stale = {host: one for host, one in found.items() if one.recovery.id == recovery_id and not one.is_finished}
        if recovery_id == recovery.shown_id and not (stale and all(one.is_undone for one in journals.values())):
            return find_pending(fleet, hosts, without, recovery.id, unit, is_undo=is_undo)
        if stale:
            earlier, released = next(iter(stale.values())).recovery, _survey(fleet, stale, without, recovery_id)
            return Pending(
                recovery=earlier,
                is_forward=not is_undo,
                failure=None,
                surveys={},
                absent=(),
                released=released,
                successor=recovery.id,
            )
        raise InvalidArgumentError(f"{_name_id(recovery_id)}: the last recovery is {recovery.shown_id}")
    setup = next(iter(journals.values())).setup
    if unit is not None and setup.unit not in (unit, f"{unit}.service"):
        raise InvalidArgumentError(f"{option('unit', unit)}: the last recovery was of {setup.unit or setup.source}")
    known = (*recovery.left_out, *(hosts or ()))
    for name in without:
        if name not in known and not any(_is_named(target, [name]) for target in recovery.members):
            names = ", ".join(target.name for target in recovery.members)
            raise InvalidArgumentError(f"{option('without', name)}: the members of the recovery are {names}")
    present = {journal.setup.name for journal in journals.values()}
    absent = tuple(one.name for one in recovery.members if one.name not in present and _is_named(one, without))
    is_begun = any(journal.before for journal in journals.values())
    blank = [target for target in recovery.members if target.name not in (*present, *absent)]
    # A member has the journal of the undo again as soon as it has given up the raise.
    is_abandoned = recovery.undoes is not None and any(one.is_reversed for one in journals.values())
    if blank and is_begun and not is_abandoned:
        skip = option("without", ",".join([*without, *(target.name for target in blank)]))
        raise RecoveryError(
            f"{', '.join(target.host for target in blank)} has no journal of the recovery {recovery.id} in {PATH}: "
            f"give all machines with {option('hosts')}, or add {skip} if it was reinstalled"
        )
    surveys = _survey(fleet, journals, without, recovery.id)
    is_forward, failure = _choose_way(recovery, surveys, is_complete=not blank, is_undo=is_undo)
    pending = Pending(recovery=recovery, is_forward=is_forward, failure=failure, surveys=surveys, absent=absent)
    if recovery_id is None and (is_forward or is_undo):
        _check_age(pending)
    pending = _check_forward(fleet, pending) if is_forward else _check_back(fleet, pending, without)
    _refuse_obstacles(pending, without)
    return pending


def _refuse_obstacles(pending: Pending, without: Collection[str]) -> None:
    """Refuse a member that must be started, and whose node can run no pod."""

    def needs_start(survey: Survey) -> bool:
        return not (survey.status.answers and (survey.has_new_data if pending.is_forward else survey.has_old_data))

    stuck = {host: one.obstacle for host, one in pending.surveys.items() if one.obstacle and needs_start(one)}
    if stuck and (pending.is_forward or pending.is_begun):
        raise RecoveryError(f"{describe_failures(stuck)}. {_advise_skip(without, stuck)}")


def _survey(fleet: Fleet, hosts: Iterable[str], without: Collection[str], recovery_id: str | None) -> dict[str, Survey]:
    hosts = list(hosts)
    fleet.report(hosts, "checking")
    surveys, failures = survey_hosts(fleet, hosts, recovery_id=recovery_id, as_is=True)
    if failures:
        raise RecoveryError(f"{describe_failures(failures)}. {_advise_skip(without, failures)}")
    return surveys


def _advise_skip(without: Iterable[str], names: Iterable[str]) -> str:
    return f"To go on with the other members, add {option('without', ','.join([*without, *names]))}"


def _start_again() -> str:
    undo = either("Repeat this command with --undo instead of --resume", "Call undo_recovery instead")
    return f"{undo}, and then start a new recovery"


def _name_id(recovery_id: str | None) -> str:
    return either(option("id", recovery_id), option("recovery_id", recovery_id))


def _default_hosts(without: Collection[str]) -> list[str]:
    if masters := membership.find_masters(without):
        return masters
    if PATH.parent.exists():
        return [check_host(socket.gethostname(), "the name of this machine")]
    raise InvalidArgumentError(
        f"this machine was in no recovery; give one or more of its members with {option('hosts')}"
    )


def _collect(
    fleet: Fleet, hosts: list[str], without: Collection[str], recovery_id: str | None
) -> tuple[Recovery, dict[str, Journal], dict[str, Journal]]:
    """Return the newest recovery, its journals, and all journals. They lead to members that are not among `hosts`."""

    def read(host: Host) -> Journal | None:
        return host.call(calls.journal, recovery_id=recovery_id)

    found: dict[str, Journal | None] = {}
    failures: dict[str, str] = {}
    wanted = [host for host in hosts if host not in without]
    while True:
        answers, failed = fleet.attempt(wanted, read)
        found |= answers
        failures |= failed
        journals = newest_journals(found)
        if not journals:
            raise RecoveryError(
                describe_failures(failures) or f"no recovery has reached {', '.join(found)}, so there is nothing to end"
            )
        recovery = next(iter(journals.values())).recovery
        hosts_by_name = {journal.setup.name: host for host, journal in reversed(journals.items())}
        missing = [one for one in recovery.members if one.name not in hosts_by_name and not _is_named(one, without)]
        wanted = [check_host(one.host, str(PATH)) for one in missing if one.host not in (*found, *failures)]
        if not wanted:
            break
    if lost := [target.name for target in missing if target.host in failures]:
        raise RecoveryError(f"{describe_failures(failures)}. {_advise_skip(without, lost)}")
    chosen = (one.name for one in recovery.members if one.name in hosts_by_name and not _is_named(one, without))
    if not (journals := {hosts_by_name[name]: journals[hosts_by_name[name]] for name in chosen}):
        raise InvalidArgumentError(f"{option('without')} leaves no member")
    return recovery, journals, {host: journal for host, journal in found.items() if journal}


def _is_named(target: Target, names: Collection[str]) -> bool:
    return target.host in names or membership.is_named(
        Member(id="", name=target.name, peer_urls=target.peer_urls), names
    )


def _choose_way(
    recovery: Recovery, surveys: Mapping[str, Survey], *, is_complete: bool, is_undo: bool
) -> tuple[bool, str | None]:
    """Return whether the run goes forward, and the failure that prevents it."""
    if recovery.undoes is None:
        return (False, None) if is_undo else _choose_resume(recovery, surveys, is_complete=is_complete)
    # Once clients may have used the raised data, the undo can only be finished. Until then, `--undo` begins it again.
    is_used = any(one.has_led or (one.journal and one.journal.state == "done") for one in surveys.values())
    return (is_used or not is_undo) and _choose_resume(recovery, surveys, is_complete=is_complete)[0], None


def _choose_resume(recovery: Recovery, surveys: Mapping[str, Survey], *, is_complete: bool) -> tuple[bool, str | None]:
    """Return whether `--resume` goes forward, and the failure that prevents it."""
    journals = [survey.journal for survey in surveys.values() if survey.journal]
    # A member that the others have gone on without does not decide, because they may have served clients since.
    outvoted = {name for journal in journals if not journal.is_reversed for name in journal.absent}
    for journal in journals:
        if journal.is_reversed and journal.setup.name not in outvoted:
            return False, journal.failure
    if any(survey.has_led for survey in surveys.values()) or any(one.state == "done" for one in journals):
        return True, None
    if not is_complete or not all(journal.staged for journal in journals):
        return False, "it was interrupted before the new data had reached all members"
    for host, survey in surveys.items():
        is_survivor = survey.setup.name == recovery.survivor and survey.has_old_data
        if is_survivor and survey.log and recovery.lacks_write_of_survivor(survey.log):
            return False, f"{host}: {LATE_WRITES}"
    return True, None


def _release(pending: Pending, hosts: Collection[str]) -> Pending:
    surveys = {host: survey for host, survey in pending.surveys.items() if host not in hosts}
    return replace(pending, surveys=surveys, released={host: pending.surveys[host] for host in hosts})


def _find_outdated(surveys: Mapping[str, Survey]) -> list[str]:
    """Return the hosts whose new data is lost, or belongs to a member that the new cluster has removed."""
    led = [survey for survey in surveys.values() if survey.has_led and survey.members]
    newest = max(led, key=lambda survey: survey.applied_index or 0, default=None)

    def is_removed(survey: Survey) -> bool:
        log = survey.log if survey.has_new_data else survey.side_log
        is_serving = survey.has_new_data and survey.status.has_quorum
        return bool(newest and log and log.member_id and log.member_id not in newest.member_ids and not is_serving)

    return [host for host, survey in surveys.items() if not survey.has_staged or is_removed(survey)]


def _check_forward(fleet: Fleet, pending: Pending) -> Pending:
    """Refuse to go on without a quorum of the new cluster, or with a second cluster."""
    recovery, outdated = pending.recovery, _find_outdated(pending.surveys)
    if outdated and (not pending.is_begun or len(pending.surveys) - len(outdated) < recovery.quorum):
        way_on = "Start a new recovery" if pending.is_begun else _start_again()
        raise RecoveryError(f"the new data is missing on {', '.join(outdated)}. {way_on}")
    if len(pending.surveys) < recovery.quorum:
        raise RecoveryError(
            f"the new cluster has no quorum without {', '.join(pending.absent)}. "
            f"{_start_again()} with the same {option('without')}"
        )
    if pending.absent and not pending.is_begun:
        raise RecoveryError(
            f"it is not certain that {', '.join(pending.absent)} has got the new data, and etcd was not stopped yet. "
            f"{_start_again()} with the same {option('without')}"
        )
    old = {host: one for host, one in pending.surveys.items() if not one.has_new_data and host not in outdated}
    skipped = make_problems("member-left-out", _check_skipped(fleet, pending))
    running = make_problems("cluster-running", warn_about_members(old))
    return replace(_release(pending, outdated), problems=(*skipped, *running))


def recheck_skipped(fleet: Fleet, pending: Pending) -> None:
    """Repeat the plan's check of the skipped members, which may have come back since."""
    with_released = replace(pending, surveys={**pending.surveys, **pending.released})
    (_check_skipped if pending.is_forward else _check_skipped_back)(fleet, with_released)


def _check_skipped_back(fleet: Fleet, pending: Pending) -> None:
    """Refuse skipped members that are a quorum of the recovered cluster and answer."""
    if pending.is_begun and len(pending.absent) >= pending.recovery.quorum:
        for target in pending.recovery.members:
            if target.name in pending.absent and ask_peer(fleet, pending.surveys, target.peer_urls).is_listening:
                raise RecoveryError(
                    f"{target.name} is skipped, but its etcd still answers. The skipped members could keep the "
                    "recovered cluster running: stop their etcd, or do not skip them"
                )


def _check_skipped(fleet: Fleet, pending: Pending) -> list[str]:
    """Refuse skipped members that are a quorum of the old cluster and answer. Return a warning if they are silent."""
    befores = [survey.before for survey in pending.surveys.values() if survey.before and survey.before.voters]
    voters = max((before.voters for before in befores), default=0)
    if not pending.absent or (befores and voters - len(befores) <= voters // 2):
        return []
    new_ids = {journal.staged.cluster_id for journal in pending.journals.values() if journal.staged}
    for target in (one for one in pending.recovery.members if one.name in pending.absent):
        found = ask_peer(fleet, pending.surveys, target.peer_urls)
        is_quorum = found.voters is None or 2 * len(pending.absent) > found.voters
        if found.is_listening and found.cluster_id not in new_ids and is_quorum:
            raise RecoveryError(
                f"{target.name} is skipped, but its etcd still answers with the old data, so there would be two "
                f"clusters. Stop its etcd first, or repeat this command without {option('without')} when it can be "
                "reached"
            )
    warning = (
        f"{', '.join(pending.absent)} may be a quorum of the old cluster: etcd must not start there before this "
        f"command was repeated without {option('without')}, or there are two clusters"
    )
    return [warning]


def _check_age(pending: Pending) -> None:
    """Refuse an old recovery whose end or undo would replace the writes since then, or would only seem to."""
    recovery = pending.recovery
    is_used = any(one.has_led or pending.journals[host].state == "done" for host, one in pending.surveys.items())
    if (is_used or pending.is_forward) and recovery.is_old:
        raise RecoveryError(
            f"the last recovery is from {recovery.planned_at:%Y-%m-%d %H:%M} UTC, and the cluster may have been in use "
            f"since then; if you mean this one, add {_name_id(recovery.shown_id)}"
        )


def _check_back(fleet: Fleet, pending: Pending, without: Collection[str]) -> Pending:
    """Refuse an undo after which the recovered cluster would still serve, or a member would lack its old data."""
    recovery, surveys = pending.recovery, pending.surveys
    lost = [host for host, survey in surveys.items() if not survey.can_go_back]
    others = [journal for host, journal in pending.journals.items() if host not in lost]
    if lost and not (others and all(journal.is_reversed for journal in others) and len(lost) < recovery.quorum):
        gone = {host: f"the old data is no longer in {pending.journals[host].side_dir}" for host in lost}
        is_possible = len(surveys) - len(lost) >= recovery.quorum
        way_on = _advise_skip(without, lost) if is_possible else "Start a new recovery from a backup instead"
        raise RecoveryError(f"{describe_failures(gone)}. {way_on}")
    listed = {member for survey in surveys.values() if survey.has_new_data for member in survey.members}
    urls = {url for target in recovery.members for url in target.peer_urls}
    urls |= {url for survey in surveys.values() for url in survey.peer_urls}
    if added := [member for member in listed if urls.isdisjoint(member.peer_urls)]:
        names = ", ".join(sorted({member.name or member.id for member in added}))
        raise RecoveryError(
            f"{names} joined the cluster after the recovery, and would keep its data; first remove them with 'etcdctl "
            "member remove', or recover from a backup"
        )
    _check_skipped_back(fleet, pending)
    needs_login = any(survey.status.denied and survey.status.has_quorum for survey in surveys.values())
    if needs_login and fleet.access.login is None and pending.failure is None and needs_raise(surveys.values()):
        raise RecoveryError(
            f"etcd needs a user to check the old data after its revision is raised; give {option('user')} with the "
            "role root, and the password that the old data has"
        )
    limits = make_problems("undo-limited", (*warn_about_undo(surveys), *warn_about_retired(recovery)))
    return replace(_release(pending, lost), problems=tuple(limits))
