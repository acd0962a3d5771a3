"""What a result says to people and monitors, besides its data."""

from dataclasses import field
from typing import Literal

from dcos_etcd._base.model import model


@model
class Problem:
    """A failed step, an alert, a risk, or a warning.

    Attributes:
        id: The name of the problem, such as `prune-failed` or `keys-deleted`. It is stable, so scripts can use it.
        severity: A `failure` of a step, an `alert` of `check`, a `risk` that is not accepted yet, a `warning` that
            reaches the monitors of a job, or a `note`, which fails nothing.
        message: The description of the problem, and what to do.
        fails: True if the problem fails a run, as each failure, alert and risk does. Other warnings fail only a
            strict run.
    """

    id: str
    severity: Literal["failure", "alert", "risk", "warning", "note"]
    message: str
    fails: bool = False
    _subject: str = field(default="", repr=False, compare=False, metadata={"json": False})

    def __post_init__(self) -> None:
        if self.severity in ("failure", "alert", "risk"):
            object.__setattr__(self, "fails", True)

    def __str__(self) -> str:
        return self.message if self.severity == "note" else f"{self.message} [{self.id}]"
