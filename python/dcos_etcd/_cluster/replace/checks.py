"""Refuses a replacement that would do harm, or is not needed. Changes nothing."""

from collections.abc import Iterator
from dataclasses import replace

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import DIAGNOSE, PROGRAM, Command, Need, etcdctl, hosts_flag, using
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._cluster.examine.local import to_flags
from dcos_etcd._cluster.fleet import membership
from dcos_etcd._cluster.fleet.hosts import Fleet, describe_failures
from dcos_etcd._cluster.fleet.proof import compare_members
from dcos_etcd._cluster.fleet.relatives import refuse_unrelated_containers
from dcos_etcd._cluster.fleet.surveys import check_peers, refuse_loopback, survey_hosts
from dcos_etcd._cluster.fleet.target import check_members
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Unknown
from dcos_etcd._cluster.replace.loss import Loss, check_consent, find_loss
from dcos_etcd._machine.data_dir import WAL_SPACE
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models._problems import make_problem, make_risk
from dcos_etcd.models.advice import (
    on_etcd,
)
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._cluster.judge.verdict import Step, Verdict
lazy from dcos_etcd._cluster.replace.finding import Request, Scene

_FAR_AHEAD = 500_000_000
"""A lead in revisions that only a restore gives. The cluster soon makes up for a smaller one."""


@model(kw_only=False)
class Checked:
    """A replacement that can be carried out.

    Attributes:
        old_losses: What the others lack of the writes on each of `Scene.old_hosts`.
        warnings: Each has a subject, because the checks are repeated.
    """

    risks: tuple[Problem, ...]
    loss: Loss
    old_losses: dict[str, Loss]
    warnings: list[Problem]


def check(fleet: Fleet, request: Request, scene: Scene) -> Checked:
    """Refuse an unsafe replacement."""
    risks = _find_risks(fleet, scene)
    refuse_unrelated_containers(scene.surveys)
    _check_journals(fleet, scene)
    _check_place(fleet, scene)
    if failures := compare_members(fleet, scene.others, scene.setups).failures:
        raise RecoveryError(
            f'the other members must have the same keys. {describe_failures(failures)}. Run "{DIAGNOSE}"'
        )
    if _seems_healthy(scene) and not compare_members(fleet, scene.setups, scene.setups).failures:
        raise RecoveryError(
            f"{scene.target.setup.name} is healthy: it serves the same keys as the others. To replace it anyway, first "
            "stop its etcd"
        )
    _check_join(fleet, scene)
    _check_log(scene)
    if not request.skip_peer_check:
        urls = {host: one.own.peer_urls if one.own else one.setup.peer_urls for host, one in scene.others.items()}
        check_peers(fleet, scene.surveys, urls | {scene.host: scene.peer_urls}, "the new member")
    if isinstance((loss := find_loss(scene)).gap, copies.Gap):
        scene = survey_again(fleet, request, scene)  # it may be slow, and only ahead of their survey
        loss = find_loss(scene)
    check_consent(request, scene, loss)
    old_losses = {host: _check_old_host(fleet, request, scene, host) for host in scene.old_hosts}
    warnings = [*loss.describe(), *_warn(scene, loss)]
    for host, old_loss in old_losses.items():
        warnings += old_loss.describe()
        warnings += _warn_about_old_host(scene, host, old_loss)
    return Checked(risks, loss, old_losses, warnings)


def _check_old_host(fleet: Fleet, request: Request, scene: Scene, host: str) -> Loss:
    """Refuse to remove a member whose old machine has writes that the others lack, as if it were replaced there."""
    in_place = replace(scene, host=host, target=scene.old_hosts[host])
    if isinstance(find_loss(in_place).gap, copies.Gap):
        in_place = _survey_others(fleet, request, in_place)
    check_consent(request, in_place, loss := find_loss(in_place))
    return loss


def survey_again(fleet: Fleet, request: Request, scene: Scene) -> Scene:
    """The others come last, so that their logs are not older than that of the member."""
    target, failures = survey_hosts(fleet, [scene.host], request.unit)
    return replace(_survey_others(fleet, request, scene, failures), target=target[scene.host])


def _survey_others(fleet: Fleet, request: Request, scene: Scene, earlier: dict[str, str] | None = None) -> Scene:
    """Raise the `earlier` failures together with those of the others."""
    others, failures = survey_hosts(fleet, scene.others, request.unit, as_is=True)
    if failures := (earlier or {}) | failures:
        raise RecoveryError(describe_failures(failures))
    return replace(scene, others=others)


def _find_risks(fleet: Fleet, scene: Scene) -> tuple[Problem, ...]:
    return (
        *check_members(fleet.access.named, scene.surveys),
        *fleet.access.transport.list_risks([scene.host]),
        *_check_revision(scene),
    )


def _check_revision(scene: Scene) -> Iterator[Problem]:
    """Find a member that was restored alone. Its clients would wait for revisions that the cluster never reaches."""
    # A restore writes only entries of the first term, so a later one shows that the data has had a leader.
    served = [one.revision or 0 for one in (scene.target, *scene.old_hosts.values()) if one.log and one.log.end[0] > 1]
    seen, revision = max(served, default=0), max(one.revision or 0 for one in scene.others.values())
    if seen > revision + _FAR_AHEAD:
        yield make_risk(
            "revision-not-raised",
            f"{scene.target.setup.name} has served revision {seen}, and the cluster has only {revision}, so clients "
            "that have watched this member would miss all further writes. Restart them after the replacement. On "
            "Kubernetes, restart the API server, controller manager and scheduler of each node, and then all kubelets",
        )


def advise_salvage(scene: Scene) -> str:
    """Return the command that repairs a cluster whose log does not lead to its keys."""
    source = next(iter(scene.others))
    return str(
        Command(PROGRAM, "recover", "--from-member", source, "--salvage", *hosts_flag(scene.surveys), Need.MEMBERS)
    )


def _check_log(scene: Scene) -> None:
    for host, survey in scene.others.items():
        if sign := survey.to_evidence(host).lost_log:
            raise RecoveryError(
                f"a new member would lack the older keys, because {host} has started without its log: {sign}. Give "
                f'its database to all members instead, with "{advise_salvage(scene)}"'
            )


def _check_join(fleet: Fleet, scene: Scene) -> None:
    """Refuse a replacement whose new member could not join."""
    verdict, name = scene.judge(), scene.target.setup.name
    if first := [step for step in verdict.steps if step.action != "replace"]:
        # A learner that is listed already only needs a program that can start.
        if first := [step for step in first if step.action == "upgrade" or not is_joining(scene)]:
            steps = ". Then ".join(_explain(fleet, scene, verdict, step) for step in first)
            raise RecoveryError(f"{name} could not join. First {steps}. Then repeat this command")
    elif not verdict.steps:
        raise RecoveryError(
            f'{name} can\'t be replaced, because the others do not agree on one timeline. Run "{DIAGNOSE}"'
        )
    if outdated := scene.outdated:
        # A snapshot lacks the keys of the v2 API.
        serves_v2 = any(survey.setup.peer and survey.setup.peer.serves_v2 for survey in scene.surveys.values())
        if serves_v2 or any(survey.has_v2_keys for survey in scene.others.values()):
            raise RecoveryError(
                f"{name} could not find the leader, because the initial-advertise-peer-urls of {', '.join(outdated)} "
                "is not its peer URL in the member list; correct this setting there, and restart one member after the "
                "other"
            )


def _explain(fleet: Fleet, scene: Scene, verdict: Verdict, step: Step) -> str:
    member = step.problem.member  # the step for a member that was not examined has none itself
    listed = member and verdict.cluster and member.find_in(verdict.cluster)
    if step.action == "upgrade" or not listed:
        return f"install the etcd of the other members on {scene.host}, because {step.problem.evidence}"
    host, survey = next(iter(scene.others.items()))
    with using(to_flags(survey.setup, fleet.access.user)):
        steps = [on_etcd(etcdctl("member", verb, listed.id)) for verb in ("remove", "promote")]
    remove, promote = (fleet.access.transport.mention(step, fleet.access.user, host) for step in steps)
    who = f"{listed.name or listed.id} at {', '.join(listed.peer_urls)}"
    if listed.is_learner:
        return (
            f"give the learner {who} a vote with {promote}, because etcd allows only one learner. If it is broken, "
            f"remove it with {remove}"
        )
    return (
        f'bring back {who}, because this etcd adds no member while a voter is down; "{DIAGNOSE}" says how. If it is '
        f"gone or broken too, remove it with {remove}, and replace it after this one"
    )


def _check_journals(fleet: Fleet, scene: Scene) -> None:
    for survey in scene.others.values():
        if survey.journal is not None and not survey.journal.is_finished:
            recovery = survey.journal.recovery
            command = fleet.access.command("--resume", (one.host for one in recovery.members), (), recovery.id)
            raise RecoveryError(f'the recovery {recovery.id} is unfinished; first end it with "{command}"')


def _check_place(fleet: Fleet, scene: Scene) -> None:
    """Refuse a machine that can't become this member."""
    setup, host = scene.target.setup, scene.host
    refuse_loopback(fleet, scene.surveys, {host: scene.peer_urls})
    is_new_name = all(old.name != setup.name for old in scene.old)
    # The list can have the name of a clone for its source, so the settings count.
    names = {survey.status.member_id: survey.setup.name for survey in scene.others.values()}
    for other in (one for one in scene.members if one not in (*scene.old, *scene.unstarted)):
        is_name_taken = is_new_name and names.get(other.id, other.name) == setup.name
        if is_name_taken or set(other.peer_urls) & set(scene.peer_urls):
            raise RecoveryError(f"{host} is set up as the member {other.name}; check the host, and {setup.source}")
    needed = WAL_SPACE + (2 if scene.outdated else 1) * max(one.database_size for one in scene.others.values())
    if not is_joining(scene) and (free := scene.target.free_space) is not None and free < needed:
        raise RecoveryError(
            f"{host} has only {format_size(free)} free in {setup.data_dir}, and needs {format_size(needed)} next to "
            "the old data; free some space or enlarge the volume"
        )


def is_joining(scene: Scene) -> bool:
    """Return whether the cluster lists the member of an interrupted replacement, whose data is still there."""
    journal, target = scene.target.replacement, scene.target
    if journal is None or journal.is_finished or [one.id for one in scene.old] != [journal.member_id]:
        return False
    # Before its first start, the member has no database.
    is_whole = target.member_id == journal.member_id and (target.status.answers or not scene.old[0].name)
    return journal.state in ("staging", "staged") or is_whole


def _seems_healthy(scene: Scene) -> bool:
    target = scene.target
    is_listed = [(one.id, set(one.peer_urls)) for one in scene.old] == [(target.status.member_id, set(scene.peer_urls))]
    has_files = not {"database-missing", "wal-missing", "wal-behind-database"} & set(target.defects)
    is_finished = target.replacement is None or target.replacement.is_finished
    is_ours = target.status.has_quorum and target.status.cluster_id == scene.cluster_id
    return is_ours and is_listed and has_files and is_finished and target.inode is not None


def _warn_about_old_host(scene: Scene, host: str, loss: Loss) -> Iterator[Problem]:
    if loss.gap is not None:
        data_dir = scene.old_hosts[host].setup.data_dir
        message = f"keep {data_dir} on {host}: 'dcos-etcdctl put-back' can copy keys from there into the cluster"
        yield make_problem("old-data", message, host)
    if loss.is_open:
        message = f"stop etcd on {host} yourself, because this command leaves it running"
        yield make_problem("cluster-running", message, host)


def _warn(scene: Scene, loss: Loss) -> Iterator[Problem]:
    target = scene.target
    own = target.to_evidence(scene.host)
    yield from (make_problem("setting-doubtful", message, scene.host) for message in target.setup.warnings)
    if isinstance(own.version, Unknown):
        message = f"the version of etcd on {scene.host} is unknown. If it is older than the others, it can't join"
        yield make_problem("etcd-outdated", message, scene.host)
    for one in scene.unstarted:
        message = (
            f"the learner {one.id} at {', '.join(one.peer_urls)} has never started. It is removed, because etcd allows "
            "only one"
        )
        yield make_problem("member-left-out", message, one.id)
    is_left_out = any(copies.is_left_out(own, one.to_evidence(host)) for host, one in scene.others.items())
    if is_left_out and not copies.needs_consent(loss.gap):
        message = f"{scene.host} has data from before the last recovery. It is kept, and not used"
        yield make_problem("old-data", message, scene.host)
    for old in scene.old:
        if not target.holds(old):
            if not membership.is_covered(old, scene.old_hosts):
                place = f"{old.name or old.id} was at {', '.join(old.peer_urls)}"
                yield make_problem("old-data", f"{place}. Its data was not compared with the cluster", old.id)
            if step := find_platform(target.setup).wording.forget_machine(membership.host_of(old)):
                yield make_problem("member-left-out", step, old.id)
