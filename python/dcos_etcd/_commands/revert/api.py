"""The functions `plan_revert` and `revert`, and the plan."""

import os
from collections.abc import Callable, Iterable
from contextvars import copy_context
from dataclasses import field, replace
from functools import partial
from typing import Any, Unpack

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import USER_FLAGS, flag, with_flags
from dcos_etcd._base.output.formats import format_large_count, format_time
from dcos_etcd._base.output.frames import table_frame
from dcos_etcd._base.output.options import option
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd._base.paths import expand_path
from dcos_etcd._base.settings import carry_settings
from dcos_etcd._calls.arguments import (
    DEFAULT_ENDPOINTS,
    ClusterAccess,
    Duration,
    IdentityFiles,
    Key,
    ProgressArgument,
    StrPath,
    core_path,
    encode_filter,
    encode_key,
    is_repository,
    list_identities,
    read_identities,
    to_names,
    to_seconds,
)
from dcos_etcd._calls.decoder import find_decoder, place_window
from dcos_etcd._calls.job import Job
from dcos_etcd._calls.keywords import select, takes
from dcos_etcd._calls.moments import Moment, Revisions, Time, choose_moment, choose_window
from dcos_etcd._calls.options import Connection, Containers
from dcos_etcd._calls.plans import apply_at_once
from dcos_etcd._calls.progress import forward_progress
from dcos_etcd._calls.risks import check_risks, find_risks, read_accepted
from dcos_etcd._calls.tasks import Task, make_blocking
from dcos_etcd._calls.waiting import CALLER, Caller
from dcos_etcd._commands.log.request import to_time
from dcos_etcd._commands.put_back import format_source
from dcos_etcd._commands.revert.cases import CLAIMS, VOLUMES
from dcos_etcd._commands.revert.changes import Changes
from dcos_etcd._commands.revert.coverage import find_unmatched
from dcos_etcd._commands.revert.edges import find_edges
from dcos_etcd._commands.revert.kubectl import Kubectl
from dcos_etcd._commands.revert.request import ETCD_FINDER, Request, run_core
from dcos_etcd._commands.revert.work import make_work
from dcos_etcd._commands.route import Route
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import Mistake, NearbyChanges, RevertReport, RevertStep
from dcos_etcd.models._problems import WithProblems, read_problems
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.revert import FAULTS, WRITES, count_actions, nearby_blocks, steps_table

TIMEOUT = 60


@model
class RevertPlan(WithProblems, ReportDisplay):
    """What undoes a span of changes. It shows no value of a Secret, and those of plain keys only on request.

    Attributes:
        path: The repository, or the backup that was read.
        first_revision: The first revision of the span.
        last_revision: Its last revision. For a return to a state, it is that of the state, and the span is empty.
        steps: A step for each key and object, urgent ones first.
        routine: The number of Events, renewed Leases and own keys of the API server, which are never undone.
        problems: The warnings, each with its id. Read them before you apply the plan.
        nearby: The changes next to the chosen ones that are not routine, and that this plan does not undo.
        wider: The shell commands that undo the closest of these together with the chosen ones. They can undo
            the work of others, so prefer `NearbyChanges.revert`.
        unchecked: Why some changes next to the chosen ones could not be read, and so are missing from `nearby`.
    """

    path: str
    first_revision: int
    last_revision: int
    steps: tuple[RevertStep, ...]
    routine: int
    problems: tuple[Problem, ...]
    nearby: tuple[NearbyChanges, ...] = ()
    wider: tuple[str, ...] = ()
    unchecked: tuple[str, ...] = ()
    _work: Callable[[ProgressArgument], Task[RevertReport]] = field(repr=False, compare=False, metadata={"json": False})

    @property
    def ok(self) -> bool:
        """True if no step is a conflict or blocked."""
        return not any(one.action in FAULTS for one in self.steps)

    @make_blocking
    def apply(self, *, progress: ProgressArgument = None) -> Task[RevertReport]:
        """Carry out the steps, and read everything back. What another client has changed meanwhile is left alone.

        If the report is not complete, or the work is interrupted, a new plan for the same revisions does the rest.

        Args:
            progress: See `help(dcos_etcd)`.

        Raises:
            KubectlError: The API server can't be reached. No object was written.
            InvalidArgumentError: kubectl now reaches another cluster. Nothing was written.
        """
        return self._work(progress)

    def to_pandas(self, table: str | None = None) -> Any:  # noqa: ANN401 - pandas has no types
        """Return `steps` or `nearby` as a `pandas.DataFrame`. The default is `steps`.

        Raises:
            MissingDependencyError: pandas is not installed.
        """
        return table_frame(self, table)

    def _printable(self) -> PrintableReport:
        table = steps_table("Steps", self.steps)
        first, last = self.first_revision, self.last_revision
        pairs = [
            ("revisions", f"{first}-{last}") if first <= last else ("back to", f"{self.path}, revision {last}"),
            ("steps", count_actions(self.steps) or None),
        ]
        if self.routine:
            pairs.append(
                ("left out", f"{format_large_count(self.routine, 'key')} of Events, Leases and the API server")
            )
        if any(one.resource and one.action in ("create", "wait") for one in self.steps):
            pairs.append(("new objects", "get new UIDs and a new status, and are linked to their owners again"))
        edges = nearby_blocks(self.nearby, self.unchecked)
        blocks = (*[table] * bool(table.rows), FieldList(pairs), *edges)
        return PrintableReport("Revert plan", blocks, self.warnings)


class _Options(Connection, Containers, closed=True): ...


@make_blocking
@takes(_Options)
def plan_revert(
    path: StrPath | Mistake,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    *,
    revisions: Revisions | None = None,
    since: Time = None,
    until: Time = None,
    to: Time = None,
    prefix: Key | Iterable[Key] | None = None,
    exact_key: Key | Iterable[Key] | None = None,
    deleted: bool = False,
    namespace: str | Iterable[str] | None = None,
    kind: str | None = None,
    name: str | Iterable[str] | None = None,
    object: str | Iterable[str] | None = None,  # noqa: A002 - the name of the flag
    delete_created: bool = False,
    force: bool = False,
    accept: str | Iterable[str] = (),
    values: bool = False,
    new_addresses: bool = False,
    kubeconfig: StrPath | None = None,
    allow_other_cluster: bool = False,
    encryption_config: StrPath | None = None,
    etcd_prefix: Key | None = None,
    timeout: Duration = TIMEOUT,
    identity: IdentityFiles = None,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[RevertPlan]:
    """Plan to undo the changes in a range of revisions or times, called the span. Nothing is written yet.

    >>> plan = dcos_etcd.plan_revert("tuesday.tar.gz", "http://127.0.0.1:2379", revisions=6)
    >>> [(step.action, step.key) for step in plan.steps]
    [('create', b'/calico/ready')]
    >>> plan.apply().ok
    True

    Each key that was changed or deleted in the span gets its previous value back.

    Plain keys are written into etcd. Kubernetes objects go through the API server, with the system's `kubectl`. Only
    those that are still being deleted need etcd.

    Args:
        path: A repository or a backup that has the span or the state. You can also pass a `Mistake` from `log`: it
            supplies the path, the revisions and the keys, so you add only the arguments for the connection.
        endpoints: The members of the cluster.
        revisions: The first and the last revision, as in `log`.
        since: The first second, as in `log`.
        until: The last second.
        to: Instead of a span: return the chosen keys or objects to their state at this time, as `at` in `open`. A
            backup file without a span needs no `to`. What was created since is listed, and kept.
        prefix: Undo only keys that begin with this prefix, or with one of a list.
        exact_key: Undo only this key, or those of a list. With `prefix`, the keys of both are undone.
        deleted: Undo only deletions, each with the value from just before it.
        namespace: Undo only the objects of this namespace, or of a list, with their volumes.
        kind: Undo only objects of these types, such as `deploy,svc`.
        name: Undo only the objects of `kind` with this name, or with one of a list.
        object: Undo only this object, or a list, as `KIND/NAME` or `KIND/NAMESPACE/NAME`. A deleted namespace or
            CRD brings its content. A return to a state writes running Jobs, owned pods and existing volumes, and
            creates or deletes Nodes, only if they are named.
        delete_created: Also delete what was created in the span. Namespaces and CRDs are kept, and so are objects
            whose deletion could delete a disk, such as bound PVCs, their volumes, and their unnamed owners.
        force: Also restore a key that the span has overwritten with another lease. It keeps the new lease, so never
            use this for a lock. In a return to a state, also write the keys that have a lease.
        accept: The codes of the risks that do not stop the call. See `Risk`.
        values: Put the present and the restored value of each plain key into `RevertStep.fields`.
        new_addresses: Create Services with new cluster IPs and node ports, because others have taken the old ones.
        kubeconfig: The file for kubectl. `None` leaves the choice to it.
        context: The context in that file. Both also apply to `statefulset`.
        allow_other_cluster: Accept a cluster with other member ids, or another UID of `kube-system`, than the data has.
        encryption_config: The `EncryptionConfiguration` of Kubernetes, if the backups do not include it.
        etcd_prefix: The API server's `--etcd-prefix`. It is needed only if etcd has several clusters.
        timeout: How long `apply` waits for deletions to end and for new kinds, and then for volumes and pods.
        identity: The file with the private key, if the files are encrypted.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        InvalidArgumentError: Changes of the span were not recorded, or the cluster is another one.
        CompactedError: The values from before the span are compacted.
        ObjectNotFoundError: The span has no change that the other arguments choose.
        RiskError: One of several prefixes matches no key.
        KubectlError: kubectl is missing, or can't reach the API server.
    """
    access = ClusterAccess.read(endpoints, options)
    config = None if kubeconfig is None else expand_path(kubeconfig)
    context, containers = options["context"], select(Containers, options)
    route = Route(access, containers | {"context": options["statefulset"] and context}, config)
    if isinstance(path, Mistake):
        if any((revisions, since, until, to, prefix, exact_key, deleted, namespace, kind, name, object)):
            raise InvalidArgumentError(
                "a Mistake chooses its changes itself; to choose others, pass the path of the log"
            )
        given = path._choose()
        source, revisions, until, deleted = (given[one] for one in ("path", "revisions", "until", "deleted"))
        prefix, exact_key = given.get("prefix"), given.get("exact_key")
        namespace, kind, objects, etcd_prefix = (
            given.get(one) for one in ("namespace", "kind", "object", "etcd_prefix")
        )
        encryption_config, identity = encryption_config or given["encryption_config"], identity or given["identity"]
        delete_created |= given.get("delete_created", False)
    else:
        source, objects = path, object
    has_span = revisions is not None or since is not None
    if to is not None and (has_span or until is not None):
        raise InvalidArgumentError(f"{option('to')} names a state, and no span; leave out one of them")
    has_selector = prefix is not None or any((exact_key, namespace, kind, objects))
    moment = None if has_span else _choose_state(source, to, is_state=has_selector and until is None)
    if kind is not None and not kind:
        raise InvalidArgumentError("the kind is empty; to undo the changes of all kinds, leave it out")
    if name is not None and kind is None:
        raise InvalidArgumentError("name needs kind")
    window = choose_window(since, until, revisions, only_reads=False)
    prefixes, exact_keys = encode_filter(prefix, exact_key)
    identities = read_identities(identity)
    places = [(moment.source(source), moment.at, None)] if moment else place_window(core_path(source), window)
    decoder = find_decoder(encryption_config, places, identities)
    build_request = partial(
        Request,
        source=format_source(source, identity),
        key_files=list_identities(identity),
        reading=(
            *(flag("--encryption-config", expand_path(encryption_config)) if encryption_config else ()),
            *(flag("--etcd-prefix", os.fsdecode(encode_key("etcd_prefix", etcd_prefix))) if etcd_prefix else ()),
        ),
        state=_to_flags(moment, to) if moment else None,
        is_by_time=has_span and revisions is None,
        prefixes=tuple(prefixes),
        shows_values=values,
        decoder=decoder,
        etcd_prefix=etcd_prefix,
        namespaces=to_names("namespace", namespace),
        kind=kind,
        names=to_names("name", name),
        exact_keys=frozenset(exact_keys),
        objects=tuple(map(_split_object, to_names("object", objects))),
        only_deleted=deleted,
        delete_created=delete_created,
        force=force,
        accepted=read_accepted(accept),
        new_addresses=new_addresses,
        allow_other_cluster=allow_other_cluster,
        kubectl=Kubectl(config, context),
        timeout=to_seconds("timeout", timeout, allow_zero=True),
    )
    changes = Changes(
        path=core_path(source),
        window=window,
        moment=moment,
        filter=(prefixes, exact_keys),
        only_deleted=deleted,
        decoder=decoder,
        identities=identities,
    )

    def create(access: ClusterAccess) -> Job[RevertPlan]:
        request = build_request(find_etcd=partial(ETCD_FINDER.get(), access))
        return _start(with_flags(access.to_flags(), partial(_plan, changes, request, route)), progress)

    return route.run(create)


revert = apply_at_once(
    plan_revert,
    "revert",
    RevertReport,
    """Undo a span of changes. This does the same as `plan_revert` and then `apply`, with the same arguments.

    >>> dcos_etcd.revert("tuesday.tar.gz", "http://127.0.0.1:2379", revisions=6).ok
    True

    The report is `ok` only if everything is back. It has the warnings of the plan too.
    """,
)


def _choose_state(source: StrPath, to: Time, *, is_state: bool) -> Moment:
    """Nothing returns to a state by default, because that would drop all work since then."""
    if not is_state or (to is None and is_repository(source)):
        raise InvalidArgumentError(
            f"choose the changes with {option('revisions')} or {option('since')}; 'log' lists them. Or return to the "
            f"state of a backup file, or of a repository at {option('to', 'TIME')}: for that, choose what returns with "
            f"{option('prefix')}, {option('exact_key')}, {option('namespace')} or {option('object')}"
        )
    return choose_moment(to, None, name="to")


def _to_flags(moment: Moment, to: Time) -> tuple[str, ...]:
    """A time such as `2h` would mean another state later."""
    is_time = moment.at not in (None, _core.LATEST) and not moment.is_history
    time = to_time(moment.at * 1000) if is_time and moment.at else None
    return () if to is None else (*flag("--to", format_time(time) if time else to),)


def _start[R](work: Callable[[Caller], R], progress: ProgressArgument) -> Job[R]:
    def run(caller: Caller) -> R:
        context.run(CALLER.set, caller)
        return context.run(work, caller)

    context = copy_context()
    return Job(run, forward_progress(progress))


def _plan(changes: Changes, request: Request, route: Route, caller: Caller) -> RevertPlan:
    # All steps and all printed commands must mean the same source, with or without a time.
    path, warnings = run_core(_core.locate_url(changes.path, "read-at" if changes.has_time else "read"), caller)
    if path != changes.path:
        if changes.moment and not changes.has_time:
            _choose_state(path, None, is_state=True)
        changes = replace(changes, path=path)
        request = replace(request, source=format_source(path, request.key_files))
    work = make_work(changes, request, caller)
    unmatched = find_unmatched(work.span, request, work.steps, work.book, caller)
    problems = check_risks(find_risks((*read_problems(warnings), *work.problems, *unmatched)), request.accepted)
    found = work.span.properties()
    if changes.moment is None:
        work.edges = find_edges(work.span, work.steps, changes, request, caller)
    edges = work.edges
    carry_out = carry_settings(with_flags(USER_FLAGS.get(), work.carry_out))
    return RevertPlan(
        path=found["path"],
        first_revision=found["first"],
        last_revision=found["last"],
        steps=tuple(sorted(map(edges.explain, work.steps), key=_urgency)),
        routine=work.routine,
        # The plan has its own warning for each selector that matches nothing.
        problems=tuple(problem for problem in dict.fromkeys(problems) if problem.id != "prefix-unmatched"),
        nearby=edges.nearby,
        wider=edges.wider,
        unchecked=edges.unchecked,
        _work=lambda progress: route.run(lambda _: _start(carry_out, progress)),
    )


def _split_object(text: str) -> tuple[str, str | None, str]:
    kind, *place = parts = text.split("/")
    if len(place) not in (1, 2) or not all(parts):
        raise InvalidArgumentError(f"the object {text!r} is neither KIND/NAME nor KIND/NAMESPACE/NAME")
    return kind, place[0] if len(place) > 1 else None, place[-1]


def _urgency(step: RevertStep) -> int:
    is_urgent = step.resource in (CLAIMS, VOLUMES) and step.action in ("rescue", "protect", "wait")
    return 0 if is_urgent else 1 if step.action in WRITES else 2 if step.action in FAULTS else 3
