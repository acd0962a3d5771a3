"""Describes the data that a recovery replaces, for the function that finds the risks of every write."""

import json
from collections.abc import Mapping, Sequence

from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._calls.risks import find_risks
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet.hosts import Fleet, Host
from dcos_etcd._cluster.fleet.relatives import list_lineage
from dcos_etcd._cluster.recover import calls, locks
from dcos_etcd._cluster.recover.export import Export
from dcos_etcd.models import Problem


def review_backup(
    fleet: Fleet, export: Export, changes: Rewrite, surveys: Mapping[str, Survey], best: str | None
) -> list[Problem]:
    """Return the problems of a backup, and its risks for these members. The host `best` has the newest data."""

    def read_traces(host: Host) -> object:
        return json.loads(host.call(calls.traces, setup=surveys[host.name].setup))

    # Data that can't be read must not stop the plan: it may be the reason for the recovery.
    traces, _ = fleet.attempt([host for host, survey in surveys.items() if survey.has_keys], read_traces)
    moved = locks.find_moved_locks(fleet, export, surveys, best)
    old = [
        _describe(host, survey, traces.get(host), moved if host == best else None) for host, survey in surveys.items()
    ]
    problems = find_risks(export.problems, json.loads(export.facts), old, changes.to_core(None))
    return [*problems, *([locks.warn_about_unknown()] if moved is None else [])]


def review_survivor(export: Export, changes: Rewrite, surveys: Mapping[str, Survey]) -> tuple[Problem, ...]:
    """The same for the data of a member. Its log shows whether the others are of its cluster, and have later writes."""
    new = json.loads(export.facts) | {"identity": {"ids": [], "members": []}}
    old = (_describe(host, survey) for host, survey in surveys.items())
    return find_risks(export.problems, new, old, changes.to_core(None))


def review_undo(recovered: Mapping[str, Survey], *, has_auth: bool) -> tuple[Problem, ...]:
    """Return the risks of replacing the recovered data by data that has authentication enabled, or has not."""
    old = (_describe(host, survey) for host, survey in recovered.items())
    return find_risks((), {"rights": {"is_enabled": has_auth}}, old, Rewrite().to_core(None))


def _describe(
    host: str, survey: Survey, traces: object = None, moved_locks: Sequence[str] | None = None
) -> dict[str, object]:
    """Return the fields of `OldData` in `src/commands/risks.rs`."""
    ids = [*list_lineage(survey), *survey.kept_ids, *(survey.origin.source_ids if survey.origin else ())]
    members = [{"name": member.name, "peer_urls": member.peer_urls} for member in survey.members]
    return {
        "place": f"on {host}",
        "identity": {"ids": ids, "members": members},
        "has_journal": survey.origin is not None,
        "revision": survey.revision or 0,
        "has_keys": survey.has_keys,
        "auth_enabled": survey.auth_enabled,
        "moved_locks": moved_locks or [],
        **({"traces": traces} if traces else {}),
    }
