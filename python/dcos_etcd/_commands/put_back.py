"""Plans and writes a put-back."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Unpack

from dcos_etcd import _core
from dcos_etcd._base.output.commands import identity_flags, path_word, quote
from dcos_etcd._base.output.formats import escape_bytes, format_size
from dcos_etcd._base.output.frames import rows_frame
from dcos_etcd._base.output.options import either, option, switch
from dcos_etcd._base.output.printable import FieldList, PrintableReport
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd._calls.arguments import (
    DEFAULT_ENDPOINTS,
    ClusterAccess,
    IdentityFiles,
    Key,
    ProgressArgument,
    StrPath,
    core_path,
    encode_filter,
    encode_keys,
    list_identities,
)
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.moments import Revision, Revisions, Time, check_revisions
from dcos_etcd._calls.options import Connection, Containers
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._calls.tasks import StartableTask, Task, make_blocking
from dcos_etcd._commands.read import Snapshot
from dcos_etcd._commands.route import Route
from dcos_etcd._commands.view import SnapshotAtRevision, core_snapshot
from dcos_etcd._core import PutBackPlan as CorePlan
from dcos_etcd.exceptions import InvalidArgumentError, PutBackRefusal
from dcos_etcd.models import PlannedKeyChange, PutBackPlanCounts, PutBackReport
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import WithProblems, make_problem, make_problems, read_problems
from dcos_etcd.models.put_back import unanswered_warning

if TYPE_CHECKING:
    from dcos_etcd._core_types import PutBackResult


_COMPLETION_NOTE = "all changes were written to the cluster"


class _Options(Connection, Containers, closed=True): ...


@make_blocking
@takes(_Options)
def put_back(
    path: StrPath | SnapshotAtRevision,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    *,
    prefix: Key | Iterable[Key] | None = None,
    exact_key: Key | Iterable[Key] | None = None,
    revision: Revision = None,
    at: Time = None,
    revisions: Revisions | None = None,
    deleted: bool | Revisions | None = False,
    delete_extra: bool = False,
    missing: bool = False,
    force: bool = False,
    accept: str | Iterable[str] = (),
    encryption_config: StrPath | None = None,
    skip_hash_check: bool = False,
    identity: IdentityFiles = None,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[PutBackReport]:
    """Write keys of a snapshot to a live cluster. This does the same as `plan_put_back` and then `apply`.

    >>> report = dcos_etcd.put_back("monday.tar.gz", "http://127.0.0.1:2379", prefix="/calico/")
    >>> report.created, report.updated
    (1, 0)

    Args:
        path: The path of a snapshot or a repository, an open `Snapshot`, or a view of it.
        endpoints: The members of the cluster. If one stops answering, the next one is used.
        prefix: Write only keys that begin with this prefix, or with one of a list. An empty prefix writes all keys.
        exact_key: Write this key, or those of a list. This or `prefix` is required.
        revision: Use the keys as they were at this revision. `None` uses the newest revision of the snapshot, or that
            of the view. `"latest"` is the newest recorded data of a repository.
        at: If `path` is a repository, use the keys as they were at this time. See `open`. This or `revision` is
            required if changes were recorded after the newest backup, because the newest data has the mistake.
        revisions: The first and the last revision of a deletion, as in `log`. It needs `deleted=True`.
        deleted: Create only the keys that `revisions` have deleted, with the values from before the first one. Keys
            that exist again or whose lease has ended are left out. `deleted="38-45"` is short for both arguments.
        delete_extra: Delete keys with this prefix that are not in the snapshot. No prefix may then be inside another.
        missing: Create only the keys that the cluster lacks, and change no value.
        force: Also write keys whose lease has ended. That lease is granted again, with its id and its time to live.
        accept: The codes of the risks and of the refusals that do not stop the call. See `Risk` and `PutBackRefusal`.
        encryption_config: The `EncryptionConfiguration` that the Kubernetes API servers use now. It proves that they
            can read the values, and lets encrypted objects be checked.
        skip_hash_check: Accept a `.db` file of `etcdctl snapshot save` with a wrong SHA-256. Archives are always
            checked.
        identity: The file with the private key, if the snapshot is encrypted.
        user: Name and password. The user must be able to read and write all keys with this prefix. If a changed key has
            a lease, the user must also be able to write all other keys of that lease.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        RiskError: The put-back has a risk that is not in `accept`. Nothing was written.
        PutBackRefusedError: The changes would harm a Kubernetes cluster. Nothing was written.
        PutBackStoppedError: Not all changes were made. Run it again to make the others.
    """
    deleted_from, revision = _choose_revisions(revisions, deleted, revision, delete_extra=delete_extra)
    given = None if prefix is None else encode_keys("prefix", prefix)
    key_filter = _choose_keys(given, exact_key, delete_extra=delete_extra)
    source, moment = core_snapshot(path, at, revision, identity)
    access = ClusterAccess.read(endpoints, options)
    route = Route(access, options)
    plan = partial(
        _core.plan_put_back,
        source,
        key_filter=key_filter,
        given_prefixes=given or [],
        accept=read_accepted(accept),
        revision=moment.revision,
        deleted_from=deleted_from,
        delete_extra=delete_extra,
        only_missing=missing,
        force=force,
        encryption_config=None if encryption_config is None else core_path(encryption_config),
        shown_path=format_source(path, identity),
        skip_hash_check=skip_hash_check,
        apply_plan=True,
    )

    def build_report(applied_plan: _core.PutBackPlan) -> PutBackReport:
        report: Any = applied_plan.last_report()
        return _build_plan(route, applied_plan)._build_report(report)

    return route.run(
        lambda access: StartableTask(plan(access=access), build_report, progress, completion_note=_COMPLETION_NOTE)
    )


@make_blocking
@takes(_Options)
def plan_put_back(
    path: StrPath | SnapshotAtRevision,
    endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
    *,
    prefix: Key | Iterable[Key] | None = None,
    exact_key: Key | Iterable[Key] | None = None,
    revision: Revision = None,
    at: Time = None,
    revisions: Revisions | None = None,
    deleted: bool | Revisions | None = False,
    delete_extra: bool = False,
    missing: bool = False,
    force: bool = False,
    accept: str | Iterable[str] = (),
    encryption_config: StrPath | None = None,
    skip_hash_check: bool = False,
    identity: IdentityFiles = None,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[PutBackPlan]:
    """Plan what `put_back` would write, with the same arguments. Nothing is written.

    >>> plan = dcos_etcd.plan_put_back("monday.tar.gz", "http://127.0.0.1:2379", prefix="/calico/")
    >>> [(change.action, change.key) for change in plan]
    [('create', b'/calico/ready')]
    >>> plan.apply().ok
    True

    The plan contains the keys and the revisions at which the cluster last changed them, but no values. If
    `put_back` would refuse the changes, `PutBackPlan.refusals` has the reasons.
    """
    deleted_from, revision = _choose_revisions(revisions, deleted, revision, delete_extra=delete_extra)
    given = None if prefix is None else encode_keys("prefix", prefix)
    key_filter = _choose_keys(given, exact_key, delete_extra=delete_extra)
    source, moment = core_snapshot(path, at, revision, identity)
    access = ClusterAccess.read(endpoints, options)
    route = Route(access, options)
    plan = partial(
        _core.plan_put_back,
        source,
        key_filter=key_filter,
        given_prefixes=given or [],
        accept=read_accepted(accept),
        revision=moment.revision,
        deleted_from=deleted_from,
        delete_extra=delete_extra,
        only_missing=missing,
        force=force,
        encryption_config=None if encryption_config is None else core_path(encryption_config),
        shown_path=format_source(path, identity),
        skip_hash_check=skip_hash_check,
        apply_plan=False,
    )
    return route.run(lambda access: StartableTask(plan(access=access), partial(_build_plan, route), progress))


def format_source(snapshot: StrPath | SnapshotAtRevision, identity: IdentityFiles | _core.Identities) -> str:
    """Write the path and its keys for the shell commands in messages. A view of a snapshot has no path."""
    path = snapshot.path if isinstance(snapshot, Snapshot) else snapshot
    word = "PATH" if isinstance(path, SnapshotAtRevision) else path_word(core_path(path))
    key_files = [] if isinstance(identity, _core.Identities) else list_identities(identity)
    return " ".join(map(quote, [word, *identity_flags(key_files)]))


def _choose_keys(
    given: list[bytes] | None, exact_key: Key | Iterable[Key] | None, *, delete_extra: bool
) -> tuple[list[bytes], list[bytes]]:
    """One prefix inside another may be meant to replace it, so nothing is deleted on a guess."""
    if given is None and exact_key is None:
        raise InvalidArgumentError(f"choose the keys with {option('prefix')} or {option('exact_key')}")
    prefixes, keys = encode_filter(given, exact_key)
    if delete_extra and (inner := min(set(given or ()) - set(prefixes), default=None)):
        outer = next(one for one in prefixes if inner.startswith(one))
        raise InvalidArgumentError(
            f'the prefix "{escape_bytes(inner)}" is inside the prefix "{escape_bytes(outer)}". Prefixes add up, so '
            f"{switch('delete_extra')} would delete keys in all of the wider one; give only the prefix that you mean"
        )
    return prefixes, keys


def _choose_revisions(
    revisions: Revisions | None, deleted: Revisions | None, revision: Revision, *, delete_extra: bool
) -> tuple[int | None, Revision]:
    """Return the first revision of a deletion, and the revision that is opened."""
    if (deleted is True) != (revisions is not None):
        raise InvalidArgumentError('to undo a deletion, pass deleted=True and its revisions, as in revisions="38-45"')
    name, span = ("deleted", deleted) if revisions is None else ("revisions", revisions)
    if span is None or span is False:
        return None, revision
    if revision is not None or delete_extra:
        raise InvalidArgumentError(
            f"{option('deleted')} cannot be used with {option('delete_extra' if delete_extra else 'revision')}"
        )
    first, last = check_revisions(name, span)
    if last is None or first == 1:
        raise InvalidArgumentError(
            f"{option(name)} needs the revisions of a deletion, as 'log' prints them, such as "
            f"{either('38-45', '(38, 45)')}"
        )
    return first, last


def _build_plan(route: Route, core_plan: _core.PutBackPlan) -> PutBackPlan:
    plan = PutBackPlan(core_plan)
    plan._route = route
    issue_problems(read_problems(plan._properties["problems"]))
    return plan


class PutBackPlan(WithProblems, ReportDisplay):
    """The planned changes of a live cluster. Iterating over it returns a `PlannedKeyChange` for each changed key.

    `apply` reads the snapshot again, even if it was closed in the meantime.
    """

    __slots__ = (
        "_core",
        "_held",
        "_properties",
        "_refusals",
        "_route",
        "cluster_revision",
        "counts",
        "endpoint",
        "problems",
        "revision",
    )

    def __init__(self, core: CorePlan) -> None:
        """Use `plan_put_back` instead."""
        self._core = core
        self._route: Route | None = None
        self._properties = core.properties()
        self.problems = read_problems((*self._properties["problems"], *self._properties.pop("effects")))
        """The warnings about this plan, each with its id. The report of `apply` can have more."""
        self._refusals: tuple[PutBackRefusal, ...] = self._properties.pop("refusals")
        self._held: list[dict[str, Any]] = self._properties.pop("held")
        self.endpoint: Final[str] = self._properties["endpoint"]
        """The endpoint from which the keys of the cluster were read."""
        self.revision: Final[int] = self._properties["revision"]
        """The revision of the snapshot."""
        self.cluster_revision: Final[int] = self._properties["cluster_revision"]
        """The revision of the cluster when its keys were read."""
        self.counts: Final = build_model(PutBackPlanCounts, self._properties["planned"])
        """The number of keys, by planned action."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {len(self)} changes for {self.endpoint}>"

    def __len__(self) -> int:
        counts = self.counts
        return counts.create + counts.update + counts.delete

    def __iter__(self) -> Iterator[PlannedKeyChange]:
        return (build_model(PlannedKeyChange, change) for change in self._list_changes())

    def _list_changes(self) -> Iterator[Any]:  # its fields as a dictionary
        first = 0
        while batch := self._core.changes_from(first):
            first += len(batch)
            yield from batch

    @property
    def ok(self) -> bool:
        """True if nothing is refused, no key is held by another lease, and no `exact_key` has lost its lease."""
        return not self._refusals and not self._held

    @property
    def refusals(self) -> tuple[PutBackRefusal, ...]:
        """The reasons why `apply` will write nothing. Only Kubernetes objects are refused, unless accepted."""
        return self._refusals

    @property
    def report(self) -> PutBackReport | None:
        """The changes that the last `apply` has made so far, or `None` if `apply` was never called.

        It contains the changes that etcd has confirmed. If `apply` was interrupted, the last transaction can still be
        executed.
        """
        report = self._core.last_report()
        return None if report is None else self._build_report(report)

    def _content(self) -> object:
        names = ("endpoint", "revision", "cluster_revision", "counts", "problems", "warnings", "refusals")
        return {name: getattr(self, name) for name in names} | {"changes": list(self)}

    def to_pandas(self) -> Any:  # noqa: ANN401 - pandas has no types
        """Return the planned changes as a `pandas.DataFrame`."""
        return rows_frame(PlannedKeyChange, self)

    def _build_report(self, core_report: PutBackResult) -> PutBackReport:
        fields = {**self._properties, **core_report, "conflicts": [*core_report["conflicts"], *self._held]}
        report, problems = build_model(PutBackReport, fields), list(self.problems)
        if report.lost_lease:
            message = f"the leases of {report.lost_lease} keys no longer exist; these keys have no lease now"
            problems.append(make_problem("leases-changed", message))
        problems += make_problems("write-unanswered", map(unanswered_warning, report.unanswered))
        return replace(report, problems=tuple(problems))

    def _printable(self, *, with_refusals: bool = True) -> PrintableReport:
        counts = self.counts
        pairs = [
            ("cluster", f"{self.endpoint} at revision {self.cluster_revision}"),
            ("snapshot", f"revision {self.revision}"),
            ("to create", counts.create),
            ("to update", counts.update),
            ("to delete", counts.delete),
            ("to write", f"{counts.bytes} bytes ({format_size(counts.bytes)})"),
            ("unchanged", counts.unchanged),
            ("not in the snapshot, kept", counts.extra),
            *[("had a lease, left out", counts.leased)] * bool(counts.leased),
            *[("held by another lease", counts.held)] * bool(counts.held),
        ]
        refused = [FieldList((), f"refused: {one.message}", "critical") for one in self.refusals if with_refusals]
        return PrintableReport("Put-back plan", (FieldList(pairs), *refused), self.warnings)

    @make_blocking
    def apply(self, *, progress: ProgressArgument = None) -> Task[PutBackReport]:
        """Write the planned changes, in transactions of at most 128 keys and about 1 MiB.

        A key is only written if it was not changed since the plan was made. If another client has changed it, the key
        is skipped and reported as a conflict, unless it already has the correct value. If a run is interrupted, run it
        again: keys that are already correct are skipped.

        A key keeps its lease, or gets that of the snapshot. If that lease has ended, the key is left out, so it never
        becomes permanent. Recent etcd versions reject a write to a key with a lease if the user can't write all keys of
        that lease. Such a key is not changed. After all other keys are written, an error names it.

        If a transaction gets no answer, it is sent again up to three times, also to other endpoints. Its conditions
        prevent that it is executed twice. A member that was paused can execute it much later. This has no effect on
        keys that it updates or deletes, but a key that it creates can come back if it was deleted in the meantime.
        `PutBackReport.unanswered` and a warning list such transactions.

        Args:
            progress: See `help(dcos_etcd)`.

        Raises:
            PutBackRefusedError: The plan has `refusals`, or would have some now. Nothing was written.
            PutBackStoppedError: Not all changes were made. The exception contains their number, and its cause the
                reason.
            NoEndpointAvailableError: No endpoint could be used. Nothing was written.
            AccessDeniedError: etcd rejected the certificate or the user. Nothing was written.
            InvalidArgumentError: The endpoints now belong to another cluster.
        """
        task = StartableTask(self._core.apply(), self._build_report, progress, completion_note=_COMPLETION_NOTE)
        return self._route.run(lambda _: task) if self._route else task
