"""The function `plan_revert`, and its plan."""

from __future__ import annotations

from contextvars import copy_context
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from dcos_etcd import _core
from dcos_etcd._base.output.formats import format_large_count
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls.arguments import (
    COMMAND_TIMEOUT,
    DEFAULT_ENDPOINTS,
    DIAL_TIMEOUT,
    ClusterAccess,
    core_path,
    encode_prefixes,
    read_identities,
    to_names,
    to_seconds,
)
from dcos_etcd._calls.job import Job
from dcos_etcd._calls.moments import choose_window
from dcos_etcd._calls.progress import forward_progress
from dcos_etcd._calls.tasks import StartableTask, make_blocking
from dcos_etcd._commands.put_back import format_source
from dcos_etcd._commands.revert.cases import CLAIMS, VOLUMES, Casebook
from dcos_etcd._commands.revert.keys import apply_keys, plan_keys
from dcos_etcd._commands.revert.kubectl import Kubectl
from dcos_etcd._commands.revert.request import ETCD_FINDER, Request
from dcos_etcd._commands.revert.run import Run
from dcos_etcd._commands.revert.scene import Scene
from dcos_etcd.exceptions import InvalidArgumentError, ObjectNotFoundError
from dcos_etcd.kubernetes._errors import list_some
from dcos_etcd.kubernetes._manifests.rules import rank
from dcos_etcd.models import RevertReport, RevertStep
from dcos_etcd.models.revert import FAULTS, WRITES, advise_repeating, count_actions, steps_frame, steps_table

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dcos_etcd._calls.arguments import Duration, IdentityFiles, Key, ProgressArgument, StrPath
    from dcos_etcd._calls.job import Caller
    from dcos_etcd._calls.moments import Revisions, Time
    from dcos_etcd._commands.put_back import PutBackPlan
    from dcos_etcd._commands.revert.cases import Case
    from dcos_etcd.models import Tls

R = TypeVar("R")

TIMEOUT = 60


@dataclass(frozen=True, kw_only=True)
class RevertPlan(ReportDisplay):
    """What takes back a span of changes. It shows no value of a Secret or of a plain key.

    Attributes:
        path: The repository, or the backup that was read.
        first_revision: The first revision of the span.
        last_revision: Its last revision.
        steps: A step for each key and object, urgent ones first.
        routine: The number of Events, renewed Leases and own keys of the API server, which are never taken back.
        warnings: The warnings. Read them before you apply the plan.
    """

    path: str
    first_revision: int
    last_revision: int
    steps: tuple[RevertStep, ...]
    routine: int
    warnings: tuple[str, ...]
    _work: Callable[[Caller], RevertReport] = field(repr=False, compare=False, metadata={"json": False})

    @make_blocking
    def apply(self, *, progress: ProgressArgument = None) -> Job[RevertReport]:
        """Carry out the steps, and read everything back. What another client has changed meanwhile is left alone.

        If the report is not complete, or the work is interrupted, a new plan for the same revisions does the rest.

        Args:
            progress: See `dcos_etcd.api`.

        Raises:
            KubectlError: The API server can't be reached. No object was written.
            InvalidArgumentError: kubectl now reaches another cluster. Nothing was written.
        """
        return _start(self._work, progress)

    def to_pandas(self) -> Any:  # noqa: ANN401 - pandas has no types
        """Return `steps` as a `pandas.DataFrame`.

        Raises:
            MissingDependencyError: pandas is not installed.
        """
        return steps_frame(self.steps)

    def _printable(self) -> PrintableReport:
        table = steps_table("Steps", self.steps)
        pairs = [
            ("revisions", f"{self.first_revision}-{self.last_revision}"),
            ("steps", count_actions(self.steps) or None),
        ]
        if self.routine:
            pairs.append(
                ("left out", f"{format_large_count(self.routine, 'key')} of Events, Leases and the API server")
            )
        if any(one.resource and one.action in ("create", "wait") for one in self.steps):
            pairs.append(("new objects", "get new UIDs and a new status, and are linked to their owners again"))
        return PrintableReport("Revert plan", (*[table] * bool(table.rows), FieldList(pairs)), self.warnings)


@make_blocking
def plan_revert(
    path: StrPath,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    *,
    revisions: Revisions | None = None,
    since: Time = None,
    until: Time = None,
    prefix: Key | Iterable[Key] | None = None,
    deleted: bool = False,
    namespace: str | Iterable[str] | None = None,
    kind: str | None = None,
    name: str | Iterable[str] | None = None,
    delete_created: bool = False,
    kubeconfig: StrPath | None = None,
    context: str | None = None,
    allow_other_cluster: bool = False,
    encryption_config: StrPath | None = None,
    etcd_prefix: Key | None = None,
    timeout: Duration = TIMEOUT,
    identity: IdentityFiles = None,
    tls: Tls | None = None,
    user: tuple[str, str] | None = None,
    dial_timeout: Duration = DIAL_TIMEOUT,
    command_timeout: Duration = COMMAND_TIMEOUT,
    progress: ProgressArgument = None,
) -> Job[RevertPlan]:
    """Plan to give each key that a span has changed or deleted its value from before. Nothing is written yet.

    Plain keys are written into etcd. Kubernetes objects go through the API server, with the system's `kubectl`. Only
    those that are still being deleted need etcd.

    Args:
        path: A repository with recorded changes, or a backup that has the span.
        endpoints: The members of the cluster.
        revisions: The first and the last revision, as in `log`. This or `since` is required.
        since: The first second, as in `log`.
        until: The last second.
        prefix: Take back only keys that begin with this prefix, or with one of a list.
        deleted: Take back only deletions, each with the value from just before it.
        namespace: Take back only the objects of this namespace, or of a list, with their volumes.
        kind: Take back only objects of these types, such as `deploy,svc`.
        name: Take back only the objects of `kind` with this name, or with one of a list.
        delete_created: Also delete what the span has created, except for namespaces and CRDs.
        kubeconfig: The file for kubectl. `None` leaves the choice to it.
        context: The context in that file.
        allow_other_cluster: Accept a cluster with other member ids, or another UID of `kube-system`, than the data has.
        encryption_config: The `EncryptionConfiguration` of Kubernetes. Encrypted objects need it.
        etcd_prefix: The API server's `--etcd-prefix`. It is needed only if etcd has several clusters.
        timeout: How long `apply` waits for deletions to end and for new kinds, and then for volumes.
        identity: The file with the private key, if the files are encrypted.
        tls: The certificates for etcd.
        user: Name and password for etcd.
        dial_timeout: The time limit for a connection to etcd.
        command_timeout: The time limit for a request to etcd.
        progress: See `dcos_etcd.api`.

    Raises:
        InvalidArgumentError: Changes of the span were not recorded, or the cluster is another one.
        CompactedError: The values from before the span are compacted.
        ObjectNotFoundError: The span has no change that the other arguments choose.
        KubectlError: kubectl is missing, or can't reach the API server.
    """
    access = ClusterAccess(endpoints, tls, user, dial_timeout, command_timeout)
    if revisions is None and since is None:
        raise InvalidArgumentError(
            f"choose the changes with {option('revisions')} or {option('since')}; 'log' lists them"
        )
    if name is not None and kind is None:
        raise InvalidArgumentError("name needs kind")
    window, notes = choose_window(since, until, revisions)
    request = Request(
        source=format_source(path, identity),
        is_by_time=revisions is None,
        decoder=_core.KubernetesDecoder(None if encryption_config is None else expand_path(encryption_config)),
        etcd_prefix=etcd_prefix,
        namespaces=to_names("namespace", namespace),
        kind=kind,
        names=to_names("name", name),
        delete_created=delete_created,
        allow_other_cluster=allow_other_cluster,
        find_etcd=partial(ETCD_FINDER.get(), access),
        kubectl=Kubectl(None if kubeconfig is None else expand_path(kubeconfig), context),
        timeout=to_seconds("timeout", timeout, allow_zero=True),
    )
    task = _core.find_span(
        core_path(path),
        window=window,
        prefixes=encode_prefixes(b"" if prefix is None else prefix),
        only_deleted=deleted,
        decoder=request.decoder,
        identities=read_identities(identity),
    )
    return _start(partial(_plan, task, request, notes), progress)


def _start(work: Callable[[Caller], R], progress: ProgressArgument) -> Job[R]:
    context = copy_context()
    return Job(lambda caller: context.run(work, caller), forward_progress(progress))


@dataclass
class _Work:
    """The parts of a plan."""

    span: _core.Span
    request: Request
    keys: tuple[PutBackPlan, list[RevertStep]] | None = None
    book: Casebook | None = None
    objects: dict[Case, RevertStep] = field(default_factory=dict)
    settled: list[RevertStep] = field(default_factory=list)
    cluster: str = ""

    def __call__(self, caller: Caller) -> RevertReport:
        parts: list[tuple[list[RevertStep], list[RevertStep], list[str]]] = []
        revisions = (self.span.properties()["first"], self.span.properties()["last"])
        parts.append(([], [one for one in self.settled if one.action in FAULTS], []))
        if self.book and self.objects:
            with self.request.kubectl.connect(caller.check) as api:
                scene = Scene(self.span, self.request, self.book, api, caller)
                if scene.identify()[0] != self.cluster:
                    raise InvalidArgumentError("kubectl now reaches another cluster than for the plan")
                parts.append(Run.carry_out(scene, self.objects))
        if self.keys:
            caller.note = f"some changes may have been made; {advise_repeating(*revisions)}"
            parts.append(apply_keys(self.span, self.request, caller, *self.keys))
        left = tuple(one for part in parts for one in part[1])
        return RevertReport(
            complete=not left,
            done=tuple(one for part in parts for one in part[0]),
            left=left,
            warnings=tuple(dict.fromkeys(one for part in parts for one in part[2])),
            revisions=revisions,
        )


def _plan(task: _core.StartableTask, request: Request, notes: tuple[str, ...], caller: Caller) -> RevertPlan:
    def run(core_task: _core.StartableTask) -> Any:  # noqa: ANN401 - an object of the core
        return StartableTask(core_task, lambda result: result, caller.report).run()

    span: _core.Span = run(task)
    found, work = span.properties(), _Work(span, request)
    steps: list[RevertStep] = []
    warnings = [*notes, *found["warnings"]]
    is_only_objects = bool(request.namespaces or request.kind)
    if found["objects"]:
        book = work.book = Casebook(span, request, lambda revision: run(span.open(revision)))
        if book.cases:
            with request.kubectl.connect(caller.check) as api:
                scene = Scene(span, request, book, api, caller)
                work.cluster, doubts = scene.identify()
                work.objects, steps, obstacles = scene.plan()
            warnings += [*doubts, *obstacles]
        steps += (work.objects[case] for case in sorted(work.objects, key=lambda one: (rank(one.resource), one.key)))
        work.settled += book.settled
    if is_only_objects and found["raw"]:
        detail = (
            f"{format_large_count(found['raw'], 'object')} like this went past the API server, and can come back only "
            f"as keys: choose them with {option('prefix')}, and without a namespace or a kind"
        )
        work.settled.append(RevertStep(key=found["first_raw"], action="blocked", detail=detail))
    steps += work.settled
    if found["keys"] and not is_only_objects:
        work.keys = plan_keys(span, request, caller)
        steps += sorted(work.keys[1], key=lambda one: one.key)
        warnings += work.keys[0].warnings
    if found["short_lived"]:
        warnings.append(_describe_short_lived(found["short_lived"]))
    routine = 0 if is_only_objects else found["routine"]
    if not steps and not routine:
        others = sorted(work.book.namespaces) if work.book and request.namespaces else []
        way = f"their objects are in: {list_some(others)}" if others else "'log' shows what they have changed"
        way = _describe_short_lived(found["short_lived"]) if found["short_lived"] else way
        raise ObjectNotFoundError(
            f"the revisions {found['first']}-{found['last']} have left no change that these arguments choose; {way}"
        )
    return RevertPlan(
        path=found["path"],
        first_revision=found["first"],
        last_revision=found["last"],
        steps=tuple(sorted(steps, key=_urgency)),
        routine=routine,
        warnings=tuple(dict.fromkeys(warnings)),
        _work=work,
    )


def _describe_short_lived(count: int) -> str:
    keys = format_large_count(count, "key")
    return f"the span has both created and deleted {keys}, which only {switch('deleted')} brings back"


def _urgency(step: RevertStep) -> int:
    is_urgent = step.resource in (CLAIMS, VOLUMES) and step.action in ("rescue", "protect", "wait")
    return 0 if is_urgent else 1 if step.action in WRITES else 2 if step.action in FAULTS else 3
