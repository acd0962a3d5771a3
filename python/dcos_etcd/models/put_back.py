"""The plan and the result of `put_back`, which writes keys of a snapshot to a live cluster."""

from typing import Literal

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import (
    escape_bytes,
)
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import TabularReport
from dcos_etcd.models._problems import WithProblems
from dcos_etcd.models.problem import Problem


@model
class PlannedKeyChange:
    """A planned change of a key in the cluster.

    Attributes:
        key: The key.
        action: `create`: the cluster does not have the key. `update`: the key gets the value of the snapshot.
            `delete`: the snapshot does not have the key.
        size: The size of the new value in bytes, or 0 for a deletion.
        mod_revision: The revision at which the cluster last changed the key, or 0 if it does not have the key. If this
            revision is different when the change is made, the key is skipped.
    """

    key: bytes
    action: Literal["create", "update", "delete"]
    size: int
    mod_revision: int


@model
class PutBackPlanCounts:
    """How many keys a put-back will create, update and delete, and how many keys stay as they are.

    Attributes:
        create: Keys that are created.
        update: Keys that get another value.
        delete: Keys that are deleted.
        unchanged: Keys that already have the correct value.
        extra: Keys that are not in the snapshot and are kept.
        leased: Keys that are left out, because the lease that they had has ended, or their lock was released.
        bytes: The size of all keys and values that are written, in bytes.
        held: Keys that differ, and stay as they are because another lease holds them.
    """

    create: int
    update: int
    delete: int
    unchanged: int
    extra: int
    leased: int
    bytes: int
    held: int = 0


@model
class PutBackConflict:
    """A key that another client changed after the plan was made, or holds with a lease. The key was skipped.

    Attributes:
        key: The key.
        action: The planned action: `create`, `update` or `delete`.
        planned: The revision of the key's last change in the plan, or 0 if the key did not exist.
        found: The revision of the key's last change when the key was skipped, or 0 if the key did not exist.
    """

    key: bytes
    action: str
    planned: int
    found: int

    @property
    def is_held(self) -> bool:
        """True if another lease holds the key, or an `exact_key` has lost its lease. Then `found` equals `planned`."""
        return self.found == self.planned


@model
class UnansweredWrites:
    """Write requests that got no answer from a member. The member can still execute them later.

    Attributes:
        endpoint: The endpoint that did not answer.
        creates: The number of keys that these requests create, if the keys do not exist then.
    """

    endpoint: str
    creates: int


@model
class PutBackReport(WithProblems, TabularReport):
    """The result of `put_back`.

    Attributes:
        endpoint: The endpoint from which the keys of the cluster were read.
        revision: The revision of the snapshot.
        cluster_revision: The revision of the cluster when its keys were read.
        planned: The number of planned changes.
        created: The number of created keys.
        updated: The number of keys that got another value.
        deleted: The number of deleted keys.
        already_correct: The number of planned changes that were no longer needed, because another client or an earlier
            request of this run had already made them.
        lost_lease: The number of updated keys that referred to a missing lease, and have none in the snapshot or now.
        transactions: The number of write transactions.
        conflicts: The keys that were skipped, because another client changed them or holds them with a lease.
            An `exact_key` whose lease has ended is one too.
        unanswered: The requests that got no answer. A member that was paused can still execute them. If you delete a
            key before that, such a request can create it again.
        problems: The warnings, each with its id.
    """

    endpoint: str
    revision: int
    cluster_revision: int
    planned: PutBackPlanCounts
    created: int
    updated: int
    deleted: int
    already_correct: int
    lost_lease: int
    transactions: int
    conflicts: tuple[PutBackConflict, ...]
    unanswered: tuple[UnansweredWrites, ...]
    problems: tuple[Problem, ...]

    @property
    def ok(self) -> bool:
        """True if all planned changes are complete, and no key was held."""
        planned = self.planned
        is_held = planned.held or any(conflict.is_held for conflict in self.conflicts)
        return not is_held and self.completed_changes == planned.create + planned.update + planned.delete

    @property
    def completed_changes(self) -> int:
        """The number of planned changes that are complete, including those that were already correct."""
        return self.created + self.updated + self.deleted + self.already_correct

    def _printable(self) -> PrintableReport:
        pairs = [
            ("created", self.created),
            ("updated", self.updated),
            ("deleted", self.deleted),
            ("already correct", self.already_correct),
            *([("had a lease, left out", self.planned.leased)] if self.planned.leased else ()),
            *([("lease no longer exists", self.lost_lease)] if self.lost_lease else ()),
            ("conflicts", len(self.conflicts)),
            *([("created without answer", sum(one.creates for one in self.unanswered))] if self.unanswered else ()),
            ("transactions", self.transactions),
        ]
        warnings = (*self.warnings, *conflict_warnings(self))
        return PrintableReport("Put-back result", (FieldList(pairs),), warnings)


def conflict_warnings(report: PutBackReport) -> list[str]:
    """Describe the keys that another client changed. The plan has one warning for all keys that are held."""
    return [conflict_warning(conflict) for conflict in report.conflicts if not conflict.is_held]


def conflict_warning(conflict: PutBackConflict) -> str:
    """Describe a key that was skipped, because another client changed it."""
    planned = f"had revision {conflict.planned}" if conflict.planned else "did not exist"
    found = f"has revision {conflict.found}" if conflict.found else "does not exist"
    return f"skipped {escape_bytes(conflict.key)}: another client changed it (it {planned} and now {found})"


def unanswered_warning(unanswered: UnansweredWrites) -> str:
    """Warn about write requests that got no answer and can still be executed."""
    return (
        f"a request to {unanswered.endpoint} got no answer and may still be executed. It creates {unanswered.creates} "
        "keys: if you delete one of them now, it can come back"
    )
