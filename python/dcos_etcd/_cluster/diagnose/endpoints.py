"""Checks the health of a live cluster, and lists its members."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Unpack

from dcos_etcd import _core
from dcos_etcd._base.output.commands import using
from dcos_etcd._base.output.options import either
from dcos_etcd._calls.arguments import (
    DEFAULT_ENDPOINTS,
    ClusterAccess,
    to_list,
)
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Connection
from dcos_etcd._calls.tasks import StartableTask, Task, make_blocking, model_task
from dcos_etcd._cluster.diagnose.doubts import read_doubts, require_certainty
from dcos_etcd._cluster.examine.answers import DiagnosisTask, choose_flags, to_answers, to_diagnosis
from dcos_etcd._machine.unfinished import add_recovery_finding
from dcos_etcd.models import Diagnosis, MemberList
lazy from dcos_etcd._cluster.diagnose.repairs import add_repairs

if TYPE_CHECKING:
    from dcos_etcd._core_types import DiagnosisResult


class _Options(Connection, closed=True): ...


@make_blocking
@takes(_Options)
def diagnose(
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    *,
    expected_members: str | Iterable[str] = (),
    accept: str | Iterable[str] = (),
    **options: Unpack[_Options],
) -> Task[Diagnosis]:
    """Check the health of a cluster. All members are queried at the same time.

    >>> diagnosis = dcos_etcd.diagnose("http://127.0.0.1:2379")
    >>> diagnosis.ok
    True

    One endpoint is enough: the others are found through its member list. `expected_members` lists the names, IP
    addresses or peer URLs of the members that the cluster should have. `help(dcos_etcd)` describes the other arguments.

    A diagnosis that can't compare the keys of the voters is not `ok`, and neither is that of a cluster that has started
    empty. `accept` takes the ids of these findings: `key-space-denied`, `key-space-not-compared` and `started-empty`.

    An unreachable member does not raise an exception. It is one of the findings in the result. So is a recovery that is
    unfinished on this machine. `diagnose_member` also examines the member of this machine.
    """
    access = ClusterAccess.read(endpoints, options)
    accepted = read_doubts(accept)
    core_task = _core.diagnose_cluster(
        access=access,
        expected_members=to_list(expected_members),
        expect_flag=either("--expect", "`expected_members`"),
    )

    def build(result: DiagnosisResult) -> Diagnosis:
        with using(access.to_flags()):
            return require_certainty(add_recovery_finding(build_diagnosis(result)), accepted)

    return DiagnosisTask(core_task, build, access.command_timeout)


def build_diagnosis(result: DiagnosisResult) -> Diagnosis:
    """Convert the result of the core, and add the repairs to its findings."""
    if not (result["findings"] and result.get("details")):
        return to_diagnosis(result)
    with using(choose_flags(result)):
        return add_repairs(to_answers(result))


@make_blocking
@takes(_Options)
def member_list(
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    **options: Unpack[_Options],
) -> StartableTask[MemberList]:
    """List the members of a cluster, like `etcdctl member list`. The first endpoint that returns them is used.

    >>> members = dcos_etcd.member_list("http://127.0.0.1:2379").members
    >>> [member.client_urls for member in members]
    [('http://127.0.0.1:2379',)]

    `help(dcos_etcd)` describes the arguments.
    """
    access = ClusterAccess.read(endpoints, options)
    return model_task(MemberList, _core.request_member_list(access=access))
