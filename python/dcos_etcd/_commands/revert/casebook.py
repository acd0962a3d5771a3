"""Sorts the chosen objects of a span by what they need."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from dcos_etcd import _core
from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.formats import list_some
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._commands.revert import fields, state
from dcos_etcd._commands.revert.cases import DISKS, Case
from dcos_etcd._commands.revert.choice import Choice
from dcos_etcd._commands.revert.dependents import is_expected
from dcos_etcd._commands.revert.kubectl import Api, Ref
from dcos_etcd._commands.revert.request import Request
from dcos_etcd._commands.view import SnapshotAtRevision
from dcos_etcd.exceptions import NoKubernetesDataError, ObjectDecodeError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._managers import is_rollback
from dcos_etcd.kubernetes._manifests import advice, rules
from dcos_etcd.kubernetes._resources import Resource, from_definition
from dcos_etcd.kubernetes._store import Store
from dcos_etcd.models import RevertStep
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.revert import Code

_ADDRESSES = tuple(("spec", name) for name in ("clusterIP", "clusterIPs", "ports", "healthCheckNodePort"))
_NO_REPEAT = "Another run with the same choice can't change this"


class Casebook:
    """The chosen objects of a span.

    Attributes:
        store: The cluster before the span.
        cases: The objects that must be compared with the live cluster.
        settled: The steps of the others.
        dependents: Those of the others that were deleted, and are left to a controller.
        short_lived: The number of chosen objects that the span has both created and deleted.
        keys: The keys of all chosen objects, even if they need no step.
        selectors: The selectors that have matched these objects.
        namespaces: Those of all objects of the span, even if they are not chosen.
    """

    def __init__(
        self,
        span: _core.Span,
        request: Request,
        open_at: Callable[[int], _core.SnapshotReader],
        connect: Callable[[], Api],
    ) -> None:
        self._request, self._connect, properties = request, connect, span.properties()
        try:
            start = properties["start"]
            self.store = Store(SnapshotAtRevision(open_at(start), start), request.decoder, request.etcd_prefix)
        except NoKubernetesDataError:
            start = properties["last"]
            self.store = Store(SnapshotAtRevision(open_at(start), start), request.decoder, request.etcd_prefix)
        self._resources = {(one.group, one.plural): one for one in self.store.resources()}
        self.cases: list[Case] = []
        self.settled: list[RevertStep] = []
        self.dependents: list[Case] = []
        self.short_lived = 0
        found = list(filter(None, map(self._build, filter(None, map(span.object, range(properties["objects"]))))))
        self.namespaces = {case.home for case in found if case.home and not case.is_short_lived}
        self.problems: list[Problem] = []
        # Only a deleted object brings its parents and its content, so the objects are chosen again afterwards.
        if request.state is not None:
            found = state.compare(connect(), self.store, request, found, self.problems)
        choice = Choice(request, self.store, found)
        chosen = list(choice.choose())
        self.keys = {case.key for case in chosen}
        self.selectors = {selector for case in chosen for selector in choice.list_selectors(case)}
        for case in chosen:
            is_named = choice.is_named(case)
            is_wanted = case.code == "finished" and case.old is not None and is_named
            if case.is_short_lived:
                self.short_lived += 1
            elif case.is_deleted or request.state is None or not request.only_deleted:
                self._add(replace(case, is_named=is_named, reason=None if is_wanted else case.reason))

    def _build(self, found: dict[str, Any]) -> Case | None:
        parts = found["parts"]
        if not self.store.has_root(parts["root"]):
            return None
        group, plural, namespace = parts["group"], parts["resource"], parts["namespace"]
        resource = self._resources.get((group, plural)) or Resource(
            group=group, version="", kind="", plural=plural, namespaced=bool(namespace), prefix=b"", definition={}
        )
        if (
            resource.name == "endpoints"
            and found["before"]
            and advice.has_selector(self.store, namespace, parts["name"])
        ):
            found |= {"reason": "managed by a Service", "code": "routine"}
        case = Case(
            **{
                name: found[name]
                for name in ("key", "revision", "is_deleted", "is_recreated", "is_touched", "reason", "code", "owner")
            },
            resource=resource,
            ref=Ref(resource.api_version, plural, namespace, parts["name"]),
            old=found["before"],
            new=found["after"],
            request=self._request,
            kept=_ADDRESSES * (self._request.new_addresses and resource.name == "services" and found["is_deleted"]),
        )
        if self._request.state is not None and resource.name in DISKS:
            with suppress(ObjectDecodeError):  # the plan says so
                return replace(case, was_terminating=bool(Field(case.read(case.old))["metadata.deletionTimestamp"]))
        return case

    def _add(self, case: Case) -> None:
        if case.reason and not case.is_default_account:
            return self._skip(case, case.reason)
        try:
            versions = [
                self.store.decoder.decode(case.key, *one, managed_fields=False) for one in (case.old, case.new) if one
            ]
        except ObjectDecodeError as error:
            return self.settled.append(case.step("blocked", error.message))
        case = replace(case, ref=case.ref._replace(api_version=versions[0].api_version))
        if case.resource.name == "secrets" and case.new and _is_unfinished_release(Field(case.read(case.old))):
            case = replace(case, old=None)  # the span begins inside of the upgrade that has created it
        if case.old and (unknown := versions[0].unknown):
            detail = f"this version of dcos-etcd can't decode {list_some(unknown)}; use a newer one"
            self.settled.append(case.step("blocked", detail))
        elif case.old and case.new and (step := self._settle_change(case)):
            self.settled.append(step)
        elif case.reason and not (case.old and (case.new or advice.find_settings(Field(case.read(case.old))))):
            self._skip(case, case.reason)
        else:
            self.cases.append(case)
        return None

    def _skip(self, case: Case, reason: str) -> None:
        is_asked = case.is_named and self._request.state is not None and not is_expected(case)
        if is_asked and dict(self._connect().read([case.ref]))[case.ref] is None:
            detail = f"it is missing, but is not created because it is {reason}"
            if is_job := case.resource.name == "jobs.batch":
                detail += f". To run it again, {_advise_new_job(case)}. {_NO_REPEAT}"
            self.settled.append(case.step("blocked", detail, code="final" if is_job else ""))
            return
        name = "name and namespace" if case.ref.namespace else "name"
        way = f"; to create it anyway, choose it by its {name}" * (case.code == "finished" and case.old is not None)
        self.settled.append(case.step("skip", reason + way * case.is_deleted, code=case.code))
        self.dependents += [case] * (case.is_deleted and case.code != "finished")

    def _settle_change(self, case: Case) -> RevertStep | None:
        """Return the step of a changed object that needs no write."""
        old, new = case.read(case.old), case.read(case.new)
        if fields.uid(old) != fields.uid(new) or case.is_orphan:
            return None
        if not case.find_changes(old, new):
            if kept := fields.describe_kept(case.resource, old, new):
                return case.step("keep", kept)
            step = case.step("skip", "only controllers have changed it", code="routine")
            return step if self._request.state is None else None
        if advice.is_release(Field(new)) and not self._request.delete_created:
            way = f"{switch('delete_created')} deletes that revision too"
            code: Code = ""
            if self._request.state is not None:
                code = "final"
                way = (
                    "run 'helm rollback' if you have not yet, and then choose what is still wrong with "
                    f"{option('object')}. {_NO_REPEAT}"
                )
            return case.step("blocked", f"Helm keeps its newest revision; {way}", code=code)
        # A span of time moves on, and can then have only the writes of an earlier revert.
        if self._request.is_by_time and is_rollback(old, new):
            return case.step(
                "conflict", f"it was already undone; to undo that revert, choose it with {option('revisions')}"
            )
        return None

    def find_definition(self, name: str) -> Case | None:
        """Return a CRD of the data, as if the span had deleted it."""
        resource, store = self.store.resource(rules.DEFINITIONS), self.store
        entry = store.snapshot.get(store.key(resource, None, name))
        if entry is None or from_definition(b"", store.decode(entry).to_dict()) is None:
            return None
        ref, old = Ref(resource.api_version, resource.plural, None, name), (entry.value, entry.mod_revision)
        return Case(
            key=entry.key,
            resource=resource,
            ref=ref,
            revision=store.revision,
            old=old,
            new=None,
            request=self._request,
            is_touched=False,
        )

    def locate(self, owner: Field, namespace: str | None) -> Ref | None:
        """Return the address of an item of `ownerReferences`, or `None` if its kind is unknown."""
        api_version, kind = owner["apiVersion"].text, owner["kind"].text
        group = api_version.rpartition("/")[0]
        for one in self._resources.values():
            if (one.group, one.kind) == (group, kind):
                return Ref(api_version, one.plural, namespace if one.namespaced else None, owner["name"].text)
        return None


def _advise_new_job(case: Case) -> str:
    if case.owner and case.owner[0] == "CronJob":
        source = (f"--from=cronjob/{case.owner[1]}", f"--namespace={case.home}", *case.request.kubectl.flags)
        return f"use `{Command('kubectl', 'create', 'job', case.ref.name or '', *source)}`"
    return "apply its manifest with kubectl; 'dcos-etcdctl objects' shows the old spec"


def _is_unfinished_release(secret: Field) -> bool:
    return advice.is_release(secret) and secret["metadata.labels.status"].text.startswith("pending-")
