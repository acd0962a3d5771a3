"""The argument `accept`, and the check of risks that Python finds. The core has the rule, in `src/base/risk.rs`."""

from collections.abc import Iterable

from dcos_etcd import _core
from dcos_etcd._calls.arguments import to_list
from dcos_etcd.exceptions import Risk


def read_accepted(accept: str | Iterable[str]) -> list[str]:
    """Return the codes, which can also be joined by commas. An unknown code is an error."""
    codes = [code for item in to_list(accept) for code in to_list(item)]
    check_risks((), codes)
    return codes


def check_risks(risks: Iterable[Risk], accepted: list[str]) -> list[str]:
    """Return a warning for each risk. Raise `RiskError` unless all are accepted."""
    return _core.check_risks([(risk.code, risk.message) for risk in risks], accepted)
