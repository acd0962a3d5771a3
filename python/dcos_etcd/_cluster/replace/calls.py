"""The calls and steps of a replacement. `fleet/signatures.py` has the rules for declaring one."""

# mypy: disable-error-code="empty-body"

from collections.abc import Sequence

from dcos_etcd._base.model import model
from dcos_etcd._cluster.fleet.calls import Startup
from dcos_etcd._cluster.fleet.signatures import Call, Signature
lazy from dcos_etcd._cluster.replace.seed import Seed
lazy from dcos_etcd.models import HashKv, Member, MemberSetup


class StepCall[**P, R](Signature[P, R]):
    """A request inside the call `replace`, which a method of `Steps` answers.

    It is no `Call`: sent by itself, a step such as `halt` would run the recovery's call of the same name.
    """


@model
class ExplainedStartup(Startup):
    """`cause` is the gravest line in the log of an etcd that does not answer."""

    cause: str | None


@Call
def members(*, setup: MemberSetup) -> tuple[Member, ...]:
    """Ask etcd for the members of its cluster."""


@Call
def seed(*, setup: MemberSetup) -> Seed:
    """Save a snapshot for a new member, which `fetch` then returns."""


@Call
def replace(*, step: str, setup: MemberSetup, **arguments: object) -> object:
    """Take one of the steps below, which declares the other arguments and the result."""


@StepCall
def note(*, name: str, host: str, cluster_id: str, has_failed_proof: bool = False) -> None:
    """Record the replacement on a member that stays."""


@StepCall
def remove(*, member_id: str) -> None:
    """Remove a member from the cluster."""


@StepCall
def add(*, peer_urls: Sequence[str]) -> None:
    """Add a learner to the cluster."""


@StepCall
def promote(*, member_id: str) -> None:
    """Make a learner a voting member."""


@StepCall
def begin(*, host: str, cluster_id: str) -> None:
    """Begin the journal on the machine of the new member."""


@StepCall
def halt() -> None:
    """Stop etcd."""


@StepCall
def join(*, member_id: str, initial_cluster: str, seed: Seed | None = None) -> None:
    """Give the machine the data of a listed learner. `seed` describes the received file."""


@StepCall
def start() -> None:
    """Start etcd."""


@StepCall
def probe() -> ExplainedStartup:
    """Ask etcd for its status."""


@StepCall
def hash_files(*, index: int, revision: int, version: str | None) -> HashKv | None:
    """Hash the keys in the member's files as this version of etcd would. A learner answers no request for its hash.

    Returns `None` while the member has reached neither this raft index nor this revision.
    """


@StepCall
def finish() -> None:
    """Start the dependents, and end the journal."""
