"""The arguments `keep_*` and the default age, which `prune`, `check` and the scheduled job share."""

import math
from datetime import timedelta

from dcos_etcd._calls.arguments import Duration, check_integer, parse_argument, to_seconds
from dcos_etcd._calls.keywords import list_options
from dcos_etcd._calls.options import Keep
from dcos_etcd._calls.quantities import parse_window
from dcos_etcd.exceptions import InvalidArgumentError

MAX_AGE = "26h"
"""The default of `max_age`: a daily job, and time for a late or slow run."""

_DEFAULT_WINDOW = timedelta(days=2)
"""A count alone would delete the last backup before a mistake, often before anybody has noticed that mistake."""


def to_rules(keep: Keep) -> dict[str, int]:
    """Check the options `keep_*`, and return them as the core takes them. An omitted one keeps nothing."""
    counts = (name for name in list_options(Keep) if name != "keep_within")
    rules = {name.removeprefix("keep_"): check_integer(name, keep.get(name, 0), bits=32) for name in counts}
    if (window := keep.get("keep_within")) is None:
        window = _DEFAULT_WINDOW if any(rules.values()) else 0
    return {**rules, "within_seconds": math.ceil(_read_window(window))}


def _read_window(window: Duration) -> float:
    """Return `keep_within` in seconds. Unlike other durations, it needs a unit: the arguments beside it count days."""
    if isinstance(window, str):
        return parse_argument("keep_within", parse_window, window)
    seconds = to_seconds("keep_within", window, allow_zero=True)
    if seconds and not isinstance(window, timedelta):
        raise InvalidArgumentError(
            f'keep_within: {seconds:g} has no unit; write "{seconds:g}d" for days, "{seconds:g}s" for seconds, or a '
            "timedelta"
        )
    return seconds
