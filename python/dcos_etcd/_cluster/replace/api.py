"""`plan_replacement` and `replace_member`. `help(dcos_etcd)` describes their shared arguments."""

from collections.abc import Callable, Iterable
from dataclasses import field, replace
from functools import partial
from typing import Unpack

from dcos_etcd._base.model import model
from dcos_etcd._base.output.options import option
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd._calls.arguments import Duration
from dcos_etcd._calls.job import Job
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Machines
from dcos_etcd._calls.plans import AppliedTask
from dcos_etcd._calls.risks import check_risks, read_accepted
from dcos_etcd._calls.tasks import Task, make_blocking, task_factory
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.fleet.access import TIMEOUT, check_hosts, planning, read_access
from dcos_etcd._cluster.fleet.hosts import Access
from dcos_etcd._cluster.fleet.membership import find_own_member, host_of
from dcos_etcd._cluster.fleet.progress import ProgressArgument, open_progress
from dcos_etcd._cluster.fleet.target import refuse_hosts
from dcos_etcd._cluster.fleet.transport import check_host
from dcos_etcd._cluster.replace import checks
from dcos_etcd._cluster.replace.finding import Finder, Request, refuse_managed
from dcos_etcd._cluster.replace.run import carry_out
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import Member
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.recovery import RecoveryMember, ReplacementReport, WithRisks, recovery_table


@model
class ReplacementPlan(WithRisks, TabularReport):
    """The replacement of one member, for which all machines were checked.

    Attributes:
        name: The name of the new member.
        host: Its machine.
        peer_urls: Its peer URLs.
        cluster_id: The id of the cluster, which stays the same.
        removed: The ids of the members that are removed.
        summary: What `apply` does, as text.
        members: The machine of the new member, and those of the members that serve.
        problems: The risks and the other warnings. Read them before you apply the plan.
        removed_members: The entries of the member list whose ids are in `removed`.
    """

    name: str
    host: str
    peer_urls: tuple[str, ...]
    cluster_id: str
    removed: tuple[str, ...]
    summary: str
    members: tuple[RecoveryMember, ...]
    problems: tuple[Problem, ...]
    removed_members: tuple[Member, ...] = ()
    _work: Callable[..., ReplacementReport] = field(repr=False, compare=False, metadata={"json": False})

    @property
    def ok(self) -> bool:
        """True if the plan has no risks."""
        return not self.risks

    @make_blocking
    def apply(self, *, accept: str | Iterable[str] = (), progress: ProgressArgument = None) -> Job[ReplacementReport]:
        """Replace the member, and compare its hash with the others. Its old data is kept.

        All machines are checked again first. Nothing is changed if the plan no longer fits them, or if the member has
        writes that the plan has not given up.

        Args:
            accept: The codes of the `risks` that are intended.
            progress: See `help(dcos_etcd)`.

        Raises:
            RiskError: The plan has a risk whose code is not in `accept`.
            RecoveryError: The plan is outdated, or a step has failed. After the outcome `unfinished`, apply a new plan.
        """
        check_risks(self.problems, read_accepted(accept))
        return Job(self._work, open_progress(progress))

    def _printable(self) -> PrintableReport:
        stopping = next(one.dependents for one in self.members if one.host == self.host)
        removed = "; ".join(f"{member.id} at {', '.join(member.peer_urls)}" for member in self.removed_members)
        pairs = [
            *(("risk", risk.code) for risk in self.risks),
            ("member", f"{self.name} at {', '.join(self.peer_urls)}"),
            ("cluster", self.cluster_id),
            ("removes", removed or "no member"),
            ("plan", self.summary),
            *([(f"stops on {self.host}", ", ".join(("etcd", *stopping)))] if stopping else []),
        ]
        return PrintableReport("Replacement plan", (FieldList(pairs), recovery_table(self.members)), self.warnings)


class _Options(Machines, closed=True): ...


@make_blocking
@takes(_Options)
def plan_replacement(
    name: str,
    *,
    host: str | None = None,
    hosts: str | Iterable[str] | None = None,
    drop_writes: bool = False,
    skip_peer_check: bool = False,
    timeout: Duration = TIMEOUT,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Job[ReplacementPlan]:
    """Plan to replace one member while the others serve. Nothing is changed before `ReplacementPlan.apply`.

    >>> plan = dcos_etcd.plan_replacement("m3", hosts=["m1", "m2", "m3"])
    >>> plan.apply().ok
    True

    After an interruption, the same arguments plan the rest.

    Args:
        name: The name, the id or the address of the member.
        host: The machine of the new member, on which etcd is set up. By default, it is that of the old one.
        hosts: The machines of the members. By default, they are the masters of DC/OS, or else the members that the data
            of this machine lists.
        drop_writes: Give up the writes that the member has now, and that the others lack. The plan names them. If
            the member still takes writes, those until its stop are given up too.
        skip_peer_check: As in `plan_recovery`.
        timeout: The timeout for each step.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        RecoveryError: The others have no quorum or differ, the new member could not join, or the old one is
            healthy or has writes that they lack and that nobody has given up.
        InvalidArgumentError: There is no such member.
    """
    if not name:
        raise InvalidArgumentError("the name of the member is empty")
    request = Request(
        name=name,
        host=None if host is None else check_host(host, option("host")),
        hosts=check_hosts(hosts),
        unit=options["unit"],
        drop_writes=drop_writes,
        skip_peer_check=skip_peer_check,
    )
    access = read_access(hosts, options, timeout)
    return Job(partial(_plan, access, request), open_progress(progress))


@make_blocking
@takes(_Options)
def replace_member(
    name: str,
    *,
    host: str | None = None,
    hosts: str | Iterable[str] | None = None,
    drop_writes: bool = False,
    skip_peer_check: bool = False,
    timeout: Duration = TIMEOUT,
    accept: str | Iterable[str] = (),
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[ReplacementReport]:
    """Replace one member. This does the same as `plan_replacement` and then `apply`, and takes the arguments of both.

    >>> dcos_etcd.replace_member("m3", hosts=["m1", "m2", "m3"]).ok
    True

    The report has the warnings of the plan too.
    """
    accepted = read_accepted(accept)
    plan = task_factory(plan_replacement)(
        name,
        host=host,
        hosts=hosts,
        drop_writes=drop_writes,
        skip_peer_check=skip_peer_check,
        **options,
        timeout=timeout,
        progress=progress,
    )
    return AppliedTask(plan, progress, accept=accepted)


def _plan(access: Access, request: Request, caller: Caller) -> ReplacementPlan:
    request = replace(request, hosts=access.choose_hosts(request.hosts))
    if request.hosts is None:
        setup, data, _ = find_own_member(request.unit)
        refuse_managed(setup, request.name)
        listed = [host_of(member) for member in (data.members_at_start if data is not None else ())]
        refuse_hosts(access.named, listed, are_peer_addresses=True)
    with planning(access, caller, request.unit) as fleet:
        scene = Finder(fleet, request).find()
        checked = checks.check(fleet, request, scene)
    rest = "start it as a learner, compare the hashes, and promote it"
    is_joining = checks.is_joining(scene)
    removed = () if is_joining else (*scene.old, *scene.unstarted)
    return ReplacementPlan(
        name=scene.target.setup.name,
        host=scene.host,
        peer_urls=scene.peer_urls,
        cluster_id=scene.cluster_id,
        removed=tuple(member.id for member in removed),
        removed_members=removed,
        summary=f"go on with the new member: {rest}" if is_joining else f"stop etcd, and move its data aside; {rest}",
        members=tuple(survey.describe(host, "") for host, survey in scene.surveys.items()),
        problems=(*checked.risks, *checked.warnings),
        _work=partial(carry_out, access, request, scene, checked),
    )
