"""Lets a replacement drop only the writes that a recovery or the operator has given up."""

from collections.abc import Iterator

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import DIAGNOSE, PROGRAM, Command, Need, hosts_flag
from dcos_etcd._base.output.options import switch
from dcos_etcd._cluster.judge.copies import Gap, needs_consent
from dcos_etcd._cluster.judge.evidence import Unknown
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._cluster.replace.finding import Request, Scene


@model
class Loss:
    """What the others lack of the writes of the old member.

    Attributes:
        write: The position of its last write, unless its log is that of the others.
        is_open: True if it has a quorum of its own, and so takes writes until its stop.
    """

    name: str
    gap: Gap | Unknown | None
    write: tuple[int, int] | None
    revision: int | None
    is_open: bool

    def describe(self) -> Iterator[Problem]:
        """A loss that has only grown keeps its subject, so that the operator reads of it once."""
        name, gap = self.name, self.gap
        if isinstance(gap, Unknown):
            message = f"it is unknown whether {name} has writes that the others lack, because {gap.reason}"
            yield make_problem("old-data", f"{message}. Its data is kept", f"uncompared {name}")
        elif gap is not None:
            message = f"writes that only {name} has stay in its old data, and are not in the cluster: {gap.evidence}"
            yield make_problem("writes-given-up", message, name)
            if self.is_open:
                message = f"{name} still takes writes. All writes until its stop are given up too"
                yield make_problem("cluster-running", message, f"open {name}")

    def check_growth(self, planned: Loss) -> None:
        """Refuse writes that the plan has not given up."""
        is_covered = needs_consent(planned.gap) and (planned.is_open or self.write == planned.write)
        if isinstance(self.gap, Gap) and needs_consent(self.gap) and not is_covered:
            raise RecoveryError(
                f"{self.name} has writes that the plan has not given up: {self.gap.evidence}; make a new plan"
            )

    def count_late(self, planned: Loss) -> list[str]:
        if not planned.is_open or self.write == planned.write:
            return []
        count = (self.revision or 0) - (planned.revision or 0)
        late = "writes" if count <= 0 else "up to 1 revision" if count == 1 else f"up to {count} revisions"
        return [f"{self.name} has taken {late} between the plan and its stop, which only its old data has"]


def find_loss(scene: Scene) -> Loss:
    """Compare the member with the others, which must have been surveyed after it."""
    target = scene.target
    gap = next((step.loss for step in scene.judge().steps if step.action == "replace"), None)
    is_hidden = isinstance(gap, Gap) and gap.is_hidden
    # The log of a member that follows the leader has no other writes. It is compared after its stop all the same.
    if isinstance(gap, Gap) and not is_hidden and _is_following(scene):
        gap = None
    return Loss(
        name=target.setup.name,
        gap=gap,
        write=target.log.write if target.log and not is_hidden else None,
        revision=target.revision,
        is_open=needs_consent(gap) and not is_hidden and target.status.has_quorum,
    )


def _is_following(scene: Scene) -> bool:
    """A member that was forced into a cluster of its own has the same cluster id, and is its own leader."""
    status = scene.target.status
    leaders = {other.status.leader for other in scene.others.values()} - {None}
    is_listed = any(member.id == status.member_id for member in scene.members)
    return status.cluster_id == scene.cluster_id and is_listed and status.leader in leaders


def check_consent(request: Request, scene: Scene, loss: Loss) -> None:
    """Refuse a member that has writes which the others lack, unless they may be dropped."""
    if isinstance(loss.gap, Gap) and needs_consent(loss.gap) and not request.drop_writes:
        recover = Command(PROGRAM, "recover", "--from-member", scene.host, *hosts_flag(scene.surveys), Need.MEMBERS)
        raise RecoveryError(
            f'{loss.name} has writes that the others lack: {loss.gap.evidence}. "{DIAGNOSE}" says which timeline to '
            f'keep. To give its data to all members instead, see the plan of "{recover}". To give up these writes, add '
            f"{switch('drop_writes')}"
        )
