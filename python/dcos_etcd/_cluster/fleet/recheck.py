"""Compares a member with the survey on which a plan rests, just before the plan is carried out."""

from dataclasses import fields

lazy from dcos_etcd._cluster.examine.survey import Survey

_RUNNING = "etcd may stop or start meanwhile, and each step looks at the process itself"
_WRITES = "it changes with each write, and the caller compares the loss"

EXEMPT = {
    "status": _RUNNING,
    "is_started": _RUNNING,
    "dependents": _RUNNING,
    "stopped_dependents": _RUNNING,
    "unstarted": "only a running etcd reports it",
    "applied_index": _WRITES,
    "revision": _WRITES,
    "seen_revision": _WRITES,
    "log": _WRITES,
    "terms": "it changes with each election",
    "database_size": _WRITES,
    "evidence": "it repeats the other fields, with the state of the process",
    "free_space": "other programs change it, and a step that lacks space fails before etcd is stopped",
    "defects": "an unfinished write of a running etcd looks like one, and no step repairs the old data",
    "has_v2_keys": "it only causes a warning",
}
"""The fields of a `Survey` that are not compared, each with the reason. A new field is compared."""

_CHANGES = {
    "journal": "another run has worked on this member",
    "replacement": "another run has worked on this member",
    "inode": "its data was replaced",
    "auth_enabled": "authentication was turned on or off",
    "members": "its list of members has changed",
}
"""The words for a changed field. These fields are compared first, because a change in them changes others too."""


def find_changed_fact(then: Survey, now: Survey) -> str | None:
    """Return the first fact that differs, as the start of a sentence."""
    names = [*_CHANGES, *(field.name for field in fields(then) if field.name not in {*EXEMPT, *_CHANGES})]
    name = next((name for name in names if _read(then, name) != _read(now, name)), None)
    if name == "setup":
        compared = [field.name for field in fields(then.setup) if field.compare]
        changed = [one for one in compared if getattr(then.setup, one) != getattr(now.setup, one)]
        return f"its settings have changed ({', '.join(changed)})"
    return name and _CHANGES.get(name, f"its state has changed ({name})")


def _read(survey: Survey, name: str) -> object:
    if name == "members":
        # A member publishes its name and its client URLs each time that it starts.
        return {(member.id, member.peer_urls, member.is_learner) for member in survey.members}
    return getattr(survey, name)
