"""Names the objects in a line of `log`, and writes the command that creates deleted ones again.

The command goes through the API server, because controllers undo or misread keys that are put back into etcd.
"""

from collections.abc import Sequence
from typing import Any

from dcos_etcd._base.output.commands import (
    PROGRAM,
    Command,
    Need,
    flag,
)
from dcos_etcd._base.output.formats import escape_line, format_large_count


def summarize(found: dict[str, Any]) -> str:
    """Describe a group of the core that has a subject."""
    subject = found["subject"]
    return escape_line(_summarize_teardown(subject) if subject["teardown"] else _summarize_objects(found, subject))


def _summarize_teardown(subject: dict[str, Any]) -> str:
    count = subject["teardown"]["objects"]
    objects = format_large_count(count, "object")
    if subject["teardown"]["is_finished"]:
        return f"namespace {subject['namespace']} deleted{f' with {objects}' if count else ''}"
    return f"namespace {subject['namespace']} is being deleted, {objects} so far"


def _summarize_objects(found: dict[str, Any], subject: dict[str, Any]) -> str:
    namespace, changed = subject["namespace"], found["changed"]
    if found["kind"] == "routine" and not subject["resource"]:
        return (
            format_large_count(found["created"] + changed + found["deleted"], "internal write") + " of the API server"
        )
    kind = subject["kind"] or ".".join(filter(None, (subject["resource"], subject["group"]))) or "object"
    actions = [(action, found[action]) for action in ("created", "changed", "deleted") if found[action]]
    if found["is_one_key"] and subject["names"]:
        text = " and ".join(action if count == 1 else f"{action} {count:,} times" for action, count in actions)
        return f"{kind} {'/'.join(filter(None, (namespace, subject['names'][0])))} {text}"
    # Without a kind, the name of the resource is a plural already.
    many = _plural(kind) if subject["kind"] or not subject["resource"] else kind
    counted = [(action, count) for action, count in actions if action != "changed"]
    parts = [
        f"{count:,} {action}" if position else f"{count:,} {kind if count == 1 else many} {action}"
        for position, (action, count) in enumerate(counted)
    ]
    if changed:
        parts.append(
            format_large_count(changed, "renewal" if kind == "Lease" else "change") + f" of {many}" * (not parts)
        )
    runs = f" in {found['runs']:,} deletions" if found["kind"] == "deletion" and found["runs"] > 1 else ""
    return ", ".join(parts) + f" in {namespace}" * bool(namespace) + runs


def _plural(kind: str) -> str:
    if kind == "Endpoints":
        return kind
    if kind.endswith("y") and not kind.endswith(("ay", "ey")):
        return f"{kind[:-1]}ies"
    return f"{kind}es" if kind.endswith(("s", "x")) else f"{kind}s"


def advise(
    found: dict[str, Any], path: str, flags: Sequence[str], encryption_config: str | None, *, has_locked: bool
) -> tuple[str, str | None]:
    """Return the command for a single deletion, and a note."""
    subject, notes = found["subject"], list[str]()
    teardown, names = subject["teardown"], subject["names"]
    words = ["objects", path]
    if teardown is None:
        # The name of a custom resource can be that of a built-in one.
        kind = subject["resource"] + f".{subject['group']}" * ("." in subject["group"])
        has_dash = any(word.startswith("-") for word in names)
        words += [f"{kind}/{name}" for name in names] if has_dash else [kind, *names]
        if not names:
            notes.append("it has all objects of this kind, and kubectl refuses those that still exist")
    else:
        if not teardown["is_finished"]:
            notes.append("first wait until the namespace is gone")
        if teardown["earlier"]:
            earlier = format_large_count(teardown["earlier"], "object")
            notes.append(f"it includes {earlier} deleted just before, unlike --revision {teardown['requested'] - 1}")
        if not teardown["has_start"]:
            notes.append("the start of the deletion was not found, so more objects may have been deleted before")
    if subject["namespace"]:
        words += flag("-n", subject["namespace"])
    words += [*flag("--revision", found["began"] - 1), *flags]
    if subject["root"] != "/registry":
        words += flag("--etcd-prefix", subject["root"] or "/")
    if encryption_config is not None:
        words += flag("--encryption-config", encryption_config)
    elif has_locked and (teardown or subject["kind"] == "Secret"):
        notes.append("for encrypted objects, add --encryption-config FILE before the |")
    return f"{Command(PROGRAM, *words, Need.ENV_FILES, '--manifests')} | kubectl create -f -", "; ".join(notes) or None
