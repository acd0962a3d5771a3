"""The argument `accept`, and the way from Python to the core's rules for risks."""

from collections.abc import Iterable, Mapping
from dataclasses import asdict
from typing import TYPE_CHECKING, Final
lazy import json

from dcos_etcd import _core
from dcos_etcd._base.output.options import either, option
from dcos_etcd._calls.arguments import to_list
from dcos_etcd.models._problems import read_problems
from dcos_etcd.models.problem import Problem

if TYPE_CHECKING:
    from dcos_etcd._core_types import RewriteOptions

REVIEWED: Final[list[str]] = []
"""The value of `accept` for a restore that is a step of another command, which has already judged its risks."""


def split_codes(accept: str | Iterable[str]) -> list[str]:
    """Return the codes, which can also be joined by commas."""
    return [code for item in to_list(accept) for code in to_list(item)]


def read_accepted(accept: str | Iterable[str]) -> list[str]:
    """Return the codes of the accepted risks. An unknown code is an error."""
    codes = split_codes(accept)
    check_risks((), codes)
    return codes


def list_risk_codes() -> list[str]:
    return [code for code, (kind, _) in _core.problem_table().items() if kind == "risk"]


def accept_option(*codes: str) -> str:
    """Return the flags or the argument that accept these risks."""
    unique = list(dict.fromkeys(codes))
    return either(" ".join(option("accept", code) for code in unique), f"accept={json.dumps(unique)}")


def find_risks(
    problems: Iterable[Problem],
    new: Mapping[str, object] | None = None,
    old: Iterable[Mapping[str, object]] = (),
    changes: RewriteOptions | None = None,
) -> tuple[Problem, ...]:
    """Return the problems with all risks of a write: of a whole cluster with `changes`, and otherwise of keys.

    `src/commands/risks.rs` has the rules, and describes `new` and `old`.
    """
    facts = {"problems": list(map(asdict, problems)), "new": new or {}, "old": list(old)}
    return read_problems(_core.find_risks(_to_json(facts), changes))


def check_risks(problems: Iterable[Problem], accepted: list[str]) -> tuple[Problem, ...]:
    """Return the problems with a note in place of each risk. Raise `RiskError` unless all risks are accepted."""
    return read_problems(_core.check_risks(_to_json(list(map(asdict, problems))), accepted))


def _to_json(facts: object) -> str:
    """A message can have a path that is not UTF-8."""
    return json.dumps(facts, ensure_ascii=False).encode(errors="replace").decode()
