"""Says what a choice misses: its selectors that match nothing, and the related objects that were not compared."""

import os
from collections.abc import Iterator, Sequence

from dcos_etcd import _core
from dcos_etcd._base.output.commands import flag
from dcos_etcd._base.output.formats import escape_bytes, list_some, unescape_bytes
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._commands.revert.cases import CLAIMS, NAMESPACES
from dcos_etcd._commands.revert.kubectl import Api, Ref
from dcos_etcd._commands.revert.owners import list_owned_claims
from dcos_etcd._commands.revert.request import Request, run_core
from dcos_etcd._commands.view import SnapshotAtRevision
from dcos_etcd.exceptions import ObjectNotFoundError
from dcos_etcd.kubernetes._manifests.rules import DEFINITIONS
from dcos_etcd.models import RevertStep
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._commands.revert.casebook import Casebook


def check_selectors(request: Request, steps: Sequence[RevertStep], book: Casebook | None) -> Iterator[str]:
    """Yield a warning for each selector that matches nothing.

    A return to a state refuses an unknown name, unless an earlier run can have deleted its key or object.
    """
    keys = _list_keys(steps, book)
    matched = book.selectors if book else set()
    names = [escape_bytes(key) for key in sorted(request.exact_keys - keys)]
    names += (name for name in request.names if ("name", name) not in matched)
    is_strict = request.state is not None and not request.delete_created
    for parts in (parts for parts in request.objects if ("object", parts) not in matched):
        name = "/".join(filter(None, parts))
        if request.namespaces and parts[1] not in (None, *request.namespaces):
            fault = f"{name} is outside of {option('namespace')}, and an object must match both; leave out one of them"
            if is_strict or not keys:
                raise ObjectNotFoundError(fault)
            yield fault
        else:
            names.append(name)
    if names and is_strict:
        older = ". Except for PVCs and volumes, an object that was already being deleted in it needs an older backup"
        raise ObjectNotFoundError(
            f"the backup has no {list_some(names)} to restore; 'keys' and 'objects' list what it has"
            + older * bool(request.objects or request.names)
        )
    groups = [option("prefix", escape_bytes(prefix)) for prefix in _list_idle(request, keys)]
    groups += (option("namespace", name) for name in request.namespaces if ("namespace", name) not in matched)
    groups += (f"the kind {kind}" for kind in request.kinds if ("kind", kind) not in matched)
    if request.state is None:
        yield from (f"{selector} matches no change to undo in these revisions" for selector in (*names, *groups))
        return
    for name in names:
        yield f"neither the backup nor the cluster has {name}; if no earlier run has deleted it, check the name"
    yield from (f"{selector} matches nothing to restore; check its spelling" for selector in groups)


def find_unmatched(
    span: _core.Span, request: Request, steps: Sequence[RevertStep], book: Casebook | None, caller: Caller
) -> Iterator[Problem]:
    """Yield a problem for each prefix that matches no key. One whose keys have nothing to undo is not mistyped."""
    if not (idle := _list_idle(request, _list_keys(steps, book))):
        return
    last = span.properties()["last"]
    data = SnapshotAtRevision(run_core(span.open(last), caller), last)
    unmatched = {prefix for prefix in idle if next(data._keys(prefix), None) is None}
    # The command line passes both meanings of a prefix with escapes, and one match is enough.
    for prefix in set(request.prefixes) - unmatched:
        unmatched -= {one for one in unmatched if unescape_bytes(one) == prefix or unescape_bytes(prefix) == one}
    for prefix in sorted(unmatched):
        message = f"{option('prefix', escape_bytes(prefix))} matches no key, so it undoes nothing; check its spelling"
        yield make_problem("prefix-unmatched", message)


def _list_keys(steps: Sequence[RevertStep], book: Casebook | None) -> set[bytes]:
    return {step.key for step in steps} | (book.keys if book else set())


def _list_idle(request: Request, keys: set[bytes]) -> list[bytes]:
    """Return the prefixes with which none of the keys begins."""
    return [prefix for prefix in request.prefixes if prefix and not any(key.startswith(prefix) for key in keys)]


def check_related(request: Request, steps: Sequence[RevertStep], book: Casebook) -> Iterator[str]:
    """Yield a warning if a namespace, a CRD or a Helm release returns to a state, and other objects do not."""
    root = book.store.resource(NAMESPACES).prefix.removesuffix(b"namespaces/")
    is_whole = root.startswith(request.prefixes) and not request.is_only_objects
    if request.state is not None and not is_whole and any(map(_has_relatives, steps)):
        command = request.command("", *flag("--prefix", os.fsdecode(root)), "--dry-run")
        yield (
            "objects outside of this choice were not compared, such as the ClusterRoles of a namespace or Helm "
            f"release, and the objects of a CRD in other namespaces; this lists them: {command}"
        )


def check_claims(request: Request, steps: Sequence[RevertStep], book: Casebook, api: Api) -> Iterator[str]:
    """Yield a warning if an owner returns without its claims, because the chosen keys or revisions lack them."""
    store, resource = book.store, book.store.resource(CLAIMS)
    if not (created := {step.key: step.namespace for step in steps if step.action in ("create", "wait")}):
        return
    homes = set(created.values())
    places = (store.split_key(resource, key) for key in store.snapshot._keys(resource.prefix) if key not in book.keys)
    owned = list_owned_claims(store, (place for place in places if homes & {None, place[0]}), set(created))
    found = api.read([Ref("v1", CLAIMS, *place) for place, _ in owned])
    if missing := sorted(f"{ref.namespace}/{ref.name}" for ref, live in found if live is None):
        command = request.widen(
            store.revision + 1, *(word for name in missing for word in flag("--object", f"pvc/{name}"))
        )
        yield (
            f"an owner returns without its deleted PVCs ({list_some(missing)}), and can START ON AN EMPTY DISK. To "
            f"bring them back, first run: {command}"
        )


def _has_relatives(step: RevertStep) -> bool:
    if step.resource == NAMESPACES:
        return step.action in ("create", "rescue", "wait")
    is_release = step.resource == "secrets" and (step.name or "").startswith("sh.helm.release.")
    # An earlier run can have created a CRD without its objects.
    return step.resource == DEFINITIONS or (is_release and step.action != "unchanged")
