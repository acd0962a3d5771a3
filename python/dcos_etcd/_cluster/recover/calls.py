"""The calls of the agent that only a recovery makes. `fleet/signatures.py` has the rules for declaring one."""

# mypy: disable-error-code="empty-body"

from dcos_etcd._base.model import model
from dcos_etcd._cluster.fleet.signatures import Call
lazy from dcos_etcd._calls.rewrite import Rewrite
lazy from dcos_etcd._cluster.recover.export import Export, Holder
lazy from dcos_etcd._machine.journal import Journal, Learner, Log, Recovery, Staged, State
lazy from dcos_etcd.models import MemberSetup


@model
class StopNeeds:
    """What decides whether and when a member is stopped."""

    is_leader: bool
    needs_exchange: bool
    has_dependents: bool


@model
class Past:
    """What the data of a member still has of an earlier revision.

    Attributes:
        digests: The keys that were written last up to that revision, in hexadecimal, each with a digest of its entry.
        count: The number of keys at that revision, unless it is compacted.
    """

    digests: tuple[tuple[str, str], ...]
    count: int | None


@Call
def journal(*, recovery_id: str | None) -> Journal | None:
    """Read the machine's journal."""


@Call
def export(*, setup: MemberSetup, changes: Rewrite, salvage: bool | str = False, has_base: bool = False) -> Export:
    """Copy the member's data for `fetch`."""


@Call
def moved_locks(*, setup: MemberSetup, holders: tuple[Holder, ...]) -> list[str]:
    """Return the keys that another lease has in the member's data."""


@Call
def traces(*, setup: MemberSetup) -> str:
    """Return the users, the roles and the origin of the member's data, as JSON."""


@Call
def count_written(*, setup: MemberSetup, after: int | None) -> dict[str, int]:
    """Count the keys that the member has written after a revision, or else all of its keys, by prefix."""


@Call
def past(*, setup: MemberSetup, revision: int) -> Past | None:
    """Read the member's data at an earlier revision, if possible."""


@Call
def open(*, recovery: Recovery, setup: MemberSetup, size: int, reuses_export: bool = False) -> bool:  # noqa: A001 - the name on the wire
    """Begin the journal, and open a file of `size` bytes for `receive`.

    With `reuses_export`, returns true instead if the agent still has the file of its `export`.
    """


@Call
def stage(*, revision: int | None, changes: Rewrite) -> Staged:
    """Restore the file next to the old data, while it arrives."""


@Call
def begin(*, absent: tuple[str, ...]) -> StopNeeds:
    """Choose the way forward."""


@Call
def reverse(*, failure: str | None) -> StopNeeds | None:
    """Choose the way back. A member that never got the journal has nothing to undo, and returns `None`."""


@Call
def hold() -> None:
    """Stop etcd, and keep the undo unfinished, until the old data has its raised revision."""


@Call
def call_off(*, state: State, was_started: bool) -> None:
    """Give up an undo that has swapped nothing, and start what it has stopped."""


@Call
def retire(*, learner: Learner, recovery_id: str) -> None:
    """Stop a learner of the old cluster, and move its data aside."""


@Call
def release() -> None:
    """End the journal of a member that can't get the wanted data."""


@Call
def discard(*, failure: str) -> None:
    """End a recovery that has stopped no member, and delete its data."""


@Call
def log() -> Log | None:
    """Return how far the member's data has got, if it can be read."""


@Call
def stop_dependents() -> None:
    """Stop the services that depend on etcd."""


@Call
def stop() -> None:
    """Stop etcd, unless the wanted data is in place."""


@Call
def exchange() -> None:
    """Put the wanted data in place."""


@Call
def start() -> None:
    """Start etcd."""


@Call
def wait_for_port() -> None:
    """Wait until etcd answers the other members."""


@Call
def halt() -> bool:
    """Stop the new member, and return whether it has ever had a leader."""


@Call
def finish() -> None:
    """Start the dependents, and end the journal."""
