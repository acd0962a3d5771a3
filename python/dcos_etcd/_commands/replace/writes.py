"""Decides whether a member has writes that its cluster lacks.

A quorum proves nothing about this: an emptied member votes for one that lags behind.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dcos_etcd._commands.recover.membership import find_empty_cluster

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dcos_etcd._commands.recover.survey import Survey
    from dcos_etcd._machine.journal import Log


def find_own_writes(host: str, member: Survey, others: Mapping[str, Survey]) -> str | None:
    """Return the evidence for such writes. `others` serve one cluster, and must have been surveyed after `member`."""
    log, newest = (
        member.present_log or member.log,
        max(others.values(), key=lambda one: one.log.end if one.log else (0, 0)),
    )
    if log is None or (not member.has_keys and log.write == (0, 0)):
        return None
    if log.cluster_id not in (None, newest.cluster_id):
        if is_left_out(member, others):
            return None
        return f"it is in the cluster {log.cluster_id}, and the others are in {newest.cluster_id}"
    if host in find_empty_cluster({host: member, **others}).values():
        return "the others have never heard from it, so they may have formed a new cluster without data"
    return _compare_logs(log, newest, max(one.revision or 0 for one in others.values()))


def _compare_logs(log: Log, newest: Survey, revision: int) -> str | None:
    term, index = log.write
    if index and newest.log is not None:
        known = [one for first, one in newest.terms if first <= index]
        if index > newest.log.end[1] or (known and known[-1] != term):
            kind = "a committed write" if index <= log.committed else "a write that may have been acknowledged"
            return f"its log has {kind} at index {index} of term {term}, and theirs does not"
        if known:
            return None
    # One of the logs no longer shows this position.
    if log.revision > revision:
        return f"it may have reached revision {log.revision}, and the others have {revision}"
    return None


def is_left_out(member: Survey, others: Mapping[str, Survey]) -> bool:
    """Return whether the data of a member is of a cluster that a recovery of the others has replaced."""
    return any(one.origin is not None and member.cluster_id in one.origin.former_ids for one in others.values())
