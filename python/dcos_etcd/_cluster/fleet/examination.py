"""The call `examine`. It is not in `calls.py`, because its result is slow to import and only one command needs it."""

# mypy: disable-error-code="empty-body"

from collections.abc import Sequence

from dcos_etcd._cluster.fleet.signatures import Call
lazy from dcos_etcd._cluster.examine.local import Examination


@Call
def examine(*, unit: str | None, flags: Sequence[str], dial_timeout: float, command_timeout: float) -> Examination:
    """Do what `diagnostic` does on the machine."""
