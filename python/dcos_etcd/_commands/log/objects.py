"""Names the objects in a line of `log`, and writes the command that creates deleted ones again."""

from typing import TYPE_CHECKING, Any

from dcos_etcd._base.output.formats import escape_line, format_large_count
lazy from dcos_etcd._commands.log.request import Request

if TYPE_CHECKING:
    from dcos_etcd._core_types import FoundGroup, ObjectName, Subject, Teardown


def summarize(found: FoundGroup, subject: Subject) -> str:
    """Describe a group of the core that has a subject."""
    teardown = subject["teardown"]
    return escape_line(summarize_teardown(subject, teardown) if teardown else _summarize_objects(found, subject))


def summarize_teardown(subject: Subject, teardown: Teardown) -> str:
    count = teardown["objects"]
    objects = format_large_count(count, "object")
    if teardown["is_finished"]:
        return f"namespace {subject['namespace']} deleted{f' with {objects}' if count else ''}"
    return f"namespace {subject['namespace']} is being deleted, {objects} so far"


def _summarize_objects(found: FoundGroup, subject: Subject) -> str:
    namespace, changed = subject["namespace"], found["changed"]
    if found["kind"] == "routine" and not subject["resource"]:
        return (
            format_large_count(found["created"] + changed + found["deleted"], "internal write") + " of the API server"
        )
    kind = name_kind(subject)
    actions = [(action, found[action]) for action in ("created", "changed", "deleted") if found[action]]
    if found["is_one_key"] and subject["names"]:
        text = " and ".join(action if count == 1 else f"{action} {count:,} times" for action, count in actions)
        return f"{kind} {'/'.join(filter(None, (namespace, subject['names'][0])))} {text}"
    counted = [(action, count) for action, count in actions if action != "changed"]
    parts = [
        f"{count:,} {action}" if position else f"{count_objects(subject, count)} {action}"
        for position, (action, count) in enumerate(counted)
    ]
    if changed:
        parts.append(
            format_large_count(changed, "renewal" if kind == "Lease" else "change")
            + f" of {_name_many(subject)}" * (not parts)
        )
    runs = f" in {found['runs']:,} deletions" if found["kind"] == "deletion" and found["runs"] > 1 else ""
    return ", ".join(parts) + f" in {namespace}" * bool(namespace) + runs


def name_object(name: ObjectName, subjects: list[Subject]) -> str:
    """Return a text such as `Deployment shop/web`."""
    return f"{name_kind(subjects[name[0]])} {'/'.join(filter(None, name[1:]))}"


def name_kind(subject: Subject) -> str:
    return subject["kind"] or ".".join(filter(None, (subject["resource"], subject["group"]))) or "object"


def count_objects(subject: Subject, count: int) -> str:
    return f"{count:,} {name_kind(subject) if count == 1 else _name_many(subject)}"


def _name_many(subject: Subject) -> str:
    """Without a kind, the name of the resource is a plural already."""
    return _plural(name_kind(subject)) if subject["kind"] or not subject["resource"] else name_kind(subject)


def _plural(kind: str) -> str:
    if kind == "Endpoints":
        return kind
    if kind.endswith("y") and not kind.endswith(("ay", "ey")):
        return f"{kind[:-1]}ies"
    return f"{kind}es" if kind.endswith(("s", "x")) else f"{kind}s"


def name_resource(subject: Subject) -> str:
    return format_object(subject["resource"], subject["group"])


def format_found(name: ObjectName, subjects: list[Subject]) -> str:
    """Return the argument of `--object` for an object of the log."""
    tag, *place = name
    return format_object(subjects[tag]["resource"], subjects[tag]["group"], *place)


def format_object(resource: str, group: str, *place: str | None) -> str:
    """Return a text such as `deployments/shop/web`."""
    # A custom resource can have the name of a built-in one, so it gets its group.
    return "/".join(filter(None, (f"{resource}.{group}" if "." in group else resource, *place)))


def choose(namespace: str | None, root: str, request: Request) -> dict[str, Any]:
    """Return the arguments with which `plan_revert` finds and reads objects."""
    etcd_prefix = None if root == "/registry" else root or "/"
    return {"namespace": namespace, "etcd_prefix": etcd_prefix, "encryption_config": request.encryption_config}


def advise(found: FoundGroup, subject: Subject, request: Request) -> tuple[str, str | None]:
    """Return the command for the objects of one group, and a note. Programs run it as it is, so it does not ask."""
    selection = {} if subject["teardown"] else {"kind": name_resource(subject), "name": subject["names"]}
    selection |= choose(subject["namespace"], subject["root"], request)
    arguments = request.choose(found["began"], found, deleted=True, **selection)
    is_locked = (
        request.has_locked and not request.encryption_config and (subject["teardown"] or subject["kind"] == "Secret")
    )
    note = "for encrypted objects, add --encryption-config FILE" if is_locked else None
    return request.revert(arguments, found, "--yes"), note
