"""What the scheduled job reports to people and monitors."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, kw_only=True, slots=True)
class Problem:
    """A failed step, an alert, or a warning.

    Attributes:
        id: The name of the problem, such as `prune-failed` or `keys-deleted`. It is stable, so scripts can use it.
        severity: A `failure` of a step, an `alert` of `check`, a `warning`, or a `note`. A note fails nothing, and is
            only in the field `notes` of a report.
        message: The description of the problem, and what to do.
        fails: True if the problem fails a run, as each failure and alert does. Other warnings fail only a strict run.
    """

    id: str
    severity: Literal["failure", "alert", "warning", "note"]
    message: str
    fails: bool = False

    def __post_init__(self) -> None:
        if self.severity in ("failure", "alert"):
            object.__setattr__(self, "fails", True)

    def __str__(self) -> str:
        return self.message if self.severity == "note" else f"{self.message} [{self.id}]"
