"""Plans the plain keys and the objects of a span together, and carries them out."""

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import cache

from dcos_etcd import _core
from dcos_etcd._base.output.formats import format_large_count, list_some
from dcos_etcd._base.output.options import option, switch
from dcos_etcd._calls.waiting import Caller, pause
from dcos_etcd._commands.revert.casebook import Casebook
from dcos_etcd._commands.revert.cases import Case, Version
from dcos_etcd._commands.revert.coverage import check_claims, check_related, check_selectors
from dcos_etcd._commands.revert.dependents import is_expected
from dcos_etcd._commands.revert.edges import Edges
from dcos_etcd._commands.revert.keys import KeyPlan, add_values, apply_keys, plan_keys
from dcos_etcd._commands.revert.kubectl import Api
from dcos_etcd._commands.revert.ledger import Ledger
from dcos_etcd._commands.revert.logins import check_logins
from dcos_etcd._commands.revert.request import Request, run_core
from dcos_etcd._commands.revert.run import Run
from dcos_etcd._commands.revert.scene import Scene
from dcos_etcd.exceptions import EtcdError, FutureRevisionError, InvalidArgumentError, ObjectNotFoundError
from dcos_etcd.kubernetes._manifests.rules import rank
from dcos_etcd.models import RevertReport, RevertStep
from dcos_etcd.models._problems import make_problem, make_problems, read_problems
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.revert import advise_repeating
lazy from dcos_etcd._commands.revert.changes import Changes

_EMPTY_SPAN = (FutureRevisionError, InvalidArgumentError, ObjectNotFoundError)
"""The errors for a span whose changes are not recorded yet."""
_RECORDER_DELAY = 2
"""The seconds within which a recorder saves a change."""
_UNKNOWN_END = (
    "the revision of the cluster can't be read, so it is unknown whether its newest changes are recorded. Check that "
    "'dcos-etcdctl record' is running"
)
_RECORD_AGAIN = "Start 'dcos-etcdctl record' again, or pass a new backup"


@dataclass
class Work:
    """The parts of a plan.

    Attributes:
        seen: The live versions that the plan has read.
        cluster: The UID of `kube-system`, if objects are written.
        revision: The revision of the live cluster, if it was read.
        gap: Which changes of the span are not recorded.
    """

    span: _core.Span
    request: Request
    steps: list[RevertStep] = field(default_factory=list)
    problems: list[Problem] = field(default_factory=list)
    routine: int = 0
    short_lived: int = 0
    keys: KeyPlan | None = None
    book: Casebook | None = None
    objects: dict[Case, RevertStep] = field(default_factory=dict)
    seen: dict[Case, Version] = field(default_factory=dict)
    cluster: str | None = None
    revision: int | None = None
    gap: str | None = None
    edges: Edges = field(default_factory=Edges)
    login_problems: list[Problem] = field(default_factory=list)

    def warn(self, problem_id: str, message: str) -> None:
        self.problems.append(make_problem(problem_id, message))

    def plan(self, connect: Callable[[], Api], caller: Caller) -> None:
        found, request = self.span.properties(), self.request
        self.problems += read_problems(found["problems"])
        is_only_objects = request.is_only_objects
        # Only the cluster shows what was created since a state, so it is asked even if the state has no such keys.
        roots = tuple(f"{root}/".encode() for root in found["roots"])
        starts = () if request.state is None else request.starts
        plain = [start for start in starts if not any(start.startswith(root[: len(start)]) for root in roots)]
        is_below_root = any(start.startswith(roots) for start in starts)
        if found["objects"] or (is_below_root and not found["keys"]):
            self._plan_objects(connect, caller)
        if is_only_objects and found["raw"] and not request.objects:
            detail = (
                f"{format_large_count(found['raw'], 'object')} like this bypassed the API server, and can be restored "
                "only "
                f"as keys: choose them with {option('prefix')}, and without a namespace or a kind"
            )
            self.steps.append(RevertStep(key=found["first_raw"], action="blocked", detail=detail))
        if (found["keys"] or plain) and not is_only_objects:
            self.keys = plan_keys(self.span, request, caller)
            steps = add_values(self.keys, caller) if request.shows_values else self.keys.steps
            self.steps += sorted(steps, key=lambda one: one.key)
            self.problems += self.keys.put_back.problems
            self.revision = self.keys.put_back.cluster_revision
        signed = {one.key for one in self.objects.values() if one.action in ("update", "delete")} & set(found["signed"])
        if count := len(signed) + (self.keys.returned if self.keys else 0):
            self.warn(
                "earlier-revert",
                f"{format_large_count(count, 'change')} may be the work of an earlier revert that has left no note in "
                f"the repository. Undoing it repeats the mistake, so read the plan, and prefer {option('revisions')}",
            )
        if found["reverted"]:
            self.warn(
                "earlier-revert",
                f"the span has {format_large_count(found['reverted'], 'write')} of an earlier revert, which are left "
                "out",
            )
        self.short_lived = (0 if is_only_objects else found["short_lived"]) + (
            self.book.short_lived if self.book else 0
        )
        if self.short_lived:
            self.warn("not-reverted", _describe_short_lived(self.short_lived))
        self.routine = 0 if is_only_objects else found["routine"]
        logins = check_logins(self.span, request, caller, uses_etcd=self.keys is not None)
        self.login_problems = [make_problem("logins-changed", message, "revert") for message in logins]
        self.problems += self.login_problems

    def _plan_objects(self, connect: Callable[[], Api], caller: Caller) -> None:
        span = self.span
        book = self.book = Casebook(span, self.request, lambda revision: run_core(span.open(revision), caller), connect)
        self.problems += book.problems
        if book.cases:
            scene = Scene(span, self.request, book, connect(), caller, seen=self.seen)
            self.cluster, doubts = scene.identify()
            self.revision = scene.read_revision() if span.properties()["is_open"] else None
            self.objects, protected, obstacles = scene.plan()
            self.steps += protected
            claims = check_claims(self.request, [*self.objects.values()], book, scene.api)
            self.problems += make_problems("other-cluster", doubts)
            self.problems += make_problems("not-reverted", [*obstacles, *claims])
        self.steps += (
            self.objects[case] for case in sorted(self.objects, key=lambda one: (rank(one.resource), one.key))
        )
        self.steps += book.settled
        self.problems += make_problems("not-reverted", check_related(self.request, self.steps, book))

    def check_choice(self) -> None:
        """Warn of each selector that matches nothing, and refuse a choice that is empty as a whole."""
        self.problems += make_problems("not-reverted", check_selectors(self.request, self.steps, self.book))
        if self.steps or self.routine or (self.request.state is not None and self.book and self.book.keys):
            return
        found = self.span.properties()
        if self.request.state is not None:
            raise ObjectNotFoundError(
                f"{found['path']} has nothing that matches these arguments; 'keys' and 'objects' list what it has"
            )
        others = sorted(self.book.namespaces) if self.book and self.request.namespaces else []
        way = f"their objects are in: {list_some(others)}" if others else "'log' shows what they have changed"
        way = "the writes of an earlier revert are left out" if found["reverted"] else way
        way = _describe_short_lived(self.short_lived) if self.short_lived else way
        raise ObjectNotFoundError(
            f"the revisions {found['first']}-{found['last']} have no change to undo that matches these arguments; {way}"
        )

    def carry_out(self, caller: Caller) -> RevertReport:
        ledger, found = Ledger(self.steps), self.span.properties()
        span = (found["first"], found["last"])
        expected = list(filter(is_expected, self.book.dependents if self.book else ()))
        for case in expected:
            ledger.refuse(case.step("blocked"), "its owner does not seem to have recreated it")
        if self.book and (self.objects or expected):
            with self.request.kubectl.connect(caller.check) as api:
                scene = Scene(self.span, self.request, self.book, api, caller, seen=dict(self.seen))
                if self.cluster not in (scene.identify()[0], None):
                    raise InvalidArgumentError("kubectl now reaches another cluster than for the plan")
                Run.carry_out(scene, self.objects, ledger)
        if self.keys:
            caller.note = f"some changes may have been made; {advise_repeating(*span)}"
            apply_keys(self.span, self.request, caller, self.keys, ledger)
        # The gap can hide further keys of the mistake. An unrecorded change of a named key shows as a conflict.
        if self.gap and (self.request.is_by_time or not self.request.is_by_name):
            ledger.refuse(RevertStep(key=b"", action="blocked"), self.gap)
        ledger.problems += self.login_problems
        ledger.warn("earlier-revert", self._leave_note(ledger, caller, is_complete=ledger.is_complete))
        edges = self.edges
        return replace(ledger.report(span), nearby=edges.nearby, wider=edges.wider, unchecked=edges.unchecked)

    def _leave_note(self, ledger: Ledger, caller: Caller, *, is_complete: bool) -> str | None:
        """Return a warning if that fails."""
        if not ledger.written:
            return None
        cause = "the revisions of the cluster can't be read"
        try:
            if ledger.revisions:
                during = (min(ledger.revisions) + 1, max(ledger.revisions))
                run_core(self.span.add_note(during, list(ledger.written), complete=is_complete), caller)
                return None
        except (EtcdError, OSError) as error:
            cause = getattr(error, "message", str(error))
        return f"a later run with {option('since')} could undo these writes, because no note of them was saved: {cause}"


def make_work(changes: Changes, request: Request, caller: Caller) -> Work:
    """Make the plan. If its span ends now, wait until the changes up to now are recorded."""
    with ExitStack() as stack:
        connect = cache(lambda: stack.enter_context(request.kubectl.connect(caller.check)))

        def plan() -> Work:
            work = Work(changes.find_span(request, caller), request)
            work.plan(connect, caller)
            work.check_choice()
            return work

        # Another cluster has other revisions, and a state has no end to wait for.
        if request.allow_other_cluster or changes.moment:
            return plan()
        try:
            work = plan()
        except _EMPTY_SPAN:
            if not changes.can_grow(caller):
                raise
            now = None
        else:
            found, now = work.span.properties(), work.revision
            if not found["is_open"] or (now is not None and now <= found["last"]):
                return work
        return _plan_again(plan, changes, now or _read_revision(request, caller), caller)


def _plan_again(plan: Callable[[], Work], changes: Changes, now: int | None, caller: Caller) -> Work:
    """Plan once the revision `now` is recorded, or say that it is not."""
    if now is None:
        # A plan with objects reads the revision from the API server.
        pause(_RECORDER_DELAY)
        work = plan()
        if (now := work.revision) is None:
            work.warn("changes-unproven", _UNKNOWN_END)
            return work
    if changes.wait_for(now, caller):
        return plan()
    try:
        work = plan()
    except _EMPTY_SPAN as error:
        error.message += f"; the recording has not reached the cluster's revision {now}. {_RECORD_AGAIN}"
        raise
    last = work.span.properties()["last"]
    if last < now:
        missing = f"the later changes up to {now} are missing"
        work.gap = f"the recording ends with revision {last}, so {missing}. {_RECORD_AGAIN}"
        work.warn("changes-not-recorded", work.gap)
    return work


def _read_revision(request: Request, caller: Caller) -> int | None:
    """Ask etcd for its revision. Kubernetes objects need no access to etcd, so a failure is no error."""
    if request.is_only_objects:
        return None
    try:
        return run_core(_core.request_status(access=request.find_etcd()), caller)["revision"]
    except EtcdError:
        return None


def _describe_short_lived(count: int) -> str:
    keys = format_large_count(count, "key")
    return f"the span has both created and deleted {keys}, which only {switch('deleted')} brings back"
