"""The function `defrag`."""

from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import TypeAlias, Unpack, cast

from dcos_etcd._base.output.commands import with_flags
from dcos_etcd._calls.arguments import (
    DEFAULT_ENDPOINTS,
    ClusterAccess,
    Duration,
    StrPath,
    check_integer,
    parse_argument,
    to_seconds,
)
from dcos_etcd._calls.job import Job
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Connection, Containers
from dcos_etcd._calls.progress import check_callback, open_line
from dcos_etcd._calls.quantities import parse_size
from dcos_etcd._calls.tasks import Task, make_blocking
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._commands.route import Route
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import DefragProgress, DefragReport
lazy from dcos_etcd._cluster.defrag import cluster, plan, run
lazy from dcos_etcd._cluster.defrag.plan import Request

ProgressArgument: TypeAlias = bool | Callable[[DefragProgress], object] | None

TIMEOUT = 600.0


class _Options(Connection, Containers, closed=True): ...


@make_blocking
@takes(_Options)
def defrag(
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    *,
    compact: bool = False,
    repository: StrPath | None = None,
    min_gain: int | str = 0,
    member: str | None = None,
    timeout: Duration = TIMEOUT,
    dry_run: bool = False,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[DefragReport]:
    """Free the unused space of each member while the cluster serves, and clear the alarm `NOSPACE` if there is room.

    >>> report = dcos_etcd.defrag("http://127.0.0.1:2379")
    >>> report.ok, len(report.members)
    (True, 1)

    One member at a time does not answer. The leader is the last, and first passes on its role. The work goes on only
    while all voting members serve, or a quorum during the alarm. After an error or an interruption, call
    the function again.

    Args:
        endpoints: Any member. The others are found through its list.
        user: Name and password. The user needs the role root.
        compact: First drop the old versions of all keys. Later backups then have no earlier change for `log`.
        repository: With `compact`, first wait until the recorder of this repository has saved all changes.
        min_gain: Skip a member with fewer free bytes, unless the alarm is active. Also text such as `"100 MiB"`.
        member: The name or id of the only member to defragment. The others need no reachable client URL.
        timeout: The timeout for each long step of a member, for a running backup, and for the recorder.
        dry_run: Return the plan, and change nothing.
        progress: `True` draws a line in a terminal. A function is called with each `DefragProgress`.
        **options: The shared options.

    Raises:
        DefragError: The cluster is not healthy, a disk on this machine is too full, or this etcd could corrupt data.
    """
    gain = parse_argument("min_gain", parse_size, min_gain) if isinstance(min_gain, str) else min_gain
    request = Request(
        compact=bool(compact), repository=repository, min_gain=check_integer("min_gain", gain), member=member
    )
    access = ClusterAccess.read(endpoints, options)
    route = Route(access, options)
    return defrag_task(route, request, timeout, dry_run=dry_run, progress=progress)


def defrag_task(
    route: Route, request: Request, timeout: Duration, *, dry_run: bool, progress: ProgressArgument
) -> Task[DefragReport]:
    def create(access: ClusterAccess) -> Job[DefragReport]:
        work = partial(_run, access, request, to_seconds("timeout", timeout), dry_run=dry_run)
        return Job(with_flags(access.to_flags(), work), _open_progress(progress))

    return route.run(create)


def _run(access: ClusterAccess, request: Request, timeout: float, caller: Caller, *, dry_run: bool) -> DefragReport:
    members = cluster.Cluster(access, timeout, caller)
    try:
        caller.report(DefragProgress(member=None, step="checking"))
        planned = plan.make_plan(members, request)
        return planned.report if dry_run else run.Run(members, planned).carry_out()
    except EtcdError as error:
        error.message = f"{error.message}; {caller.note}"
        raise


@contextmanager
def _open_progress(progress: object) -> Generator[Callable[[DefragProgress], object]]:
    if progress is not None and not isinstance(progress, bool):
        check_callback(progress)
        yield cast("Callable[[DefragProgress], object]", progress)
        return
    with open_line() if progress else nullcontext() as show:
        yield lambda event: show and show(describe(event))


def describe(event: DefragProgress) -> str:
    # The values of `step` are public, so they keep their older words.
    step = "transferring leadership" if event.step == "passing on the lead" else event.step
    return f"{event.member or 'cluster'}: {step}"
