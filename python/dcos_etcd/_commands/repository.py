"""Lists, verifies and pins the backups of a repository, and offers the other commands as its methods."""

import os
from collections.abc import Callable, Iterable
from functools import wraps
from types import MethodType
from typing import TYPE_CHECKING, Concatenate, Final, cast

from dcos_etcd import _core
from dcos_etcd._base.paths import clean_repository_path
from dcos_etcd._base.settings import Settings, find_settings
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    ProgressArgument,
    StrPath,
    check_text,
    core_path,
    list_includes,
    read_identities,
)
from dcos_etcd._calls.defaults import read_access
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.tasks import (
    StartableTask,
    hide_frames,
    make_blocking,
    model_task,
)
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import Access, BackupList, RepositoryVerification, StoredBackup
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import make_problem, make_problems
from dcos_etcd.models.problem import Problem
from dcos_etcd.models.repository import NOTES_BY_PROBLEM
lazy from dcos_etcd._commands import read
lazy from dcos_etcd._commands.backup import backup, plan_backup
lazy from dcos_etcd._commands.check import check_backups
lazy from dcos_etcd._commands.drill.api import drill
lazy from dcos_etcd._commands.files import files
lazy from dcos_etcd._commands.log.api import log
lazy from dcos_etcd._commands.prune import prune_backups
lazy from dcos_etcd._commands.record import as_context, record_changes_and_back_up_regularly
lazy from dcos_etcd._commands.restore import restore

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data


_CHOOSING_METHODS = ("drill", "open", "restore", "verify")
"""These methods choose the backup themselves, whereas the function of the same name is given one."""


class RepositoryPath:
    """The path or URL of a repository. The base class of `dcos_etcd.Repository` and `dcos_etcd.aio.Repository`."""

    __slots__ = ("_settings", "path")
    _is_repository = True

    @hide_frames
    def __init__(
        self,
        path: StrPath | None = None,
        *,
        env_file: StrPath | Iterable[StrPath] | None = None,
        identity: IdentityFiles = None,
    ) -> None:
        """Use the repository in a directory or at a URL such as `s3://bucket/etcd`. It is not read or created yet.

        Its settings apply to its methods, and to each function that gets it or one of its results. An argument of
        that call beats them. The environment of the process is not changed.

        Args:
            path: The directory or URL. The default is `REPOSITORY` in `env_file`, or else `DCOS_ETCD_REPOSITORY`.
            env_file: The settings file of the job, as for `--env-file`, or a list. It can have the key of the store,
                the recipients, the included files, the private key, and the `ETCDCTL_` settings of the cluster.
            identity: The file with the private key, or a list of such files.
        """
        files = list_includes(env_file or ())  # absolute, because the working directory can change
        settings = Settings.load(files) if files else find_settings(path) or Settings()
        if files and settings.doubts:
            issue_problems(make_problems("setting-doubtful", settings.doubts))
        self._settings = settings._replace(identity=tuple(list_includes(identity or ())) or settings.identity)
        if path is None and (path := settings.read_repository()) is None:
            raise InvalidArgumentError("Repository() needs a path, or an env_file that sets REPOSITORY")
        self.path: Final = clean_repository_path(path)
        """The path or URL, with a slash at the end. It is only text: to keep the settings, pass the repository."""

    @property
    def access(self) -> Access:
        """The `ETCDCTL_` settings of `env_file` as arguments, as in `dcos_etcd.diagnose(**repository.access)`."""
        self._settings.check()
        return cast("Access", read_access(self._settings))

    def __fspath__(self) -> str:
        """Return `path`, so that each function that takes a path takes the repository."""
        return self.path

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.path!r})"


def as_method[**P, R](
    load: Callable[[], Callable[Concatenate[StrPath, P], R]], documentation: str | None = None
) -> Callable[Concatenate[RepositoryPath, P], R]:
    """Turn a function whose first argument is a path into a method that passes its repository.

    `load` returns the function. It is called at the first use of the method, so that no other module is imported. The
    method has the documentation of the function, unless `documentation` replaces it.
    """
    return cast("Callable[Concatenate[RepositoryPath, P], R]", _LazyMethod(load, documentation))


class _LazyMethod:
    """Replaces itself with the method when it is first read."""

    def __init__(self, load: Callable[[], Callable[..., object]], documentation: str | None) -> None:
        self._load, self._documentation = load, documentation

    def __set_name__(self, cls: type, name: str) -> None:
        self._cls, self._name = cls, name

    def __get__(self, instance: object, owner: type | None = None) -> object:
        function, name = self._load(), self._name

        @wraps(function)
        @hide_frames
        def method(repository: RepositoryPath, /, *args: object, **kwargs: object) -> object:
            __tracebackhide__ = True  # notebooks and pytest leave this function out of a traceback
            if args and name in _CHOOSING_METHODS:
                raise TypeError(
                    f"{method.__qualname__}() takes only keyword arguments; to name a backup, call "
                    f"dcos_etcd.{name}(backup, ...)"
                )
            return function(repository, *args, **kwargs)

        # The public names are for `help`, pickles and errors.
        method.__name__, method.__qualname__ = name, f"{self._cls.__name__}.{name}"
        method.__module__, method.__doc__ = self._cls.__module__, self._documentation or function.__doc__
        # Python blames a wrong argument on the innermost function. A function such as `backup` is public itself.
        innermost = _unwrap(method)
        if innermost.__name__ != name and "." not in innermost.__qualname__:
            innermost.__qualname__ = method.__qualname__
        setattr(self._cls, name, method)
        return method if instance is None else MethodType(method, instance)


def _unwrap(function: Callable[..., object]) -> Callable[..., object]:
    """`inspect` has this too, but takes a tenth of a short command to load."""
    return _unwrap(function.__wrapped__) if hasattr(function, "__wrapped__") else function


@make_blocking
def list_backups(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath, *, identity: IdentityFiles = None, read_all: bool = False
) -> StartableTask[BackupList]:
    """List all complete backups, and the revisions and times that can be restored from the recorded changes.

    A directory without backups of ours lists those of other tools, and the newest one is verified up to 64 MiB.

    Interrupted backups and unknown files are ignored. The newest change files are read to find corruption: up to 1,000
    files and 64 MiB. `BackupList.unchecked_files` counts the others.

    Args:
        identity: The file with the private key. Without it, encrypted change files are not read.
        read_all: Read all change files, and all backups of other tools.
    """
    identities = read_identities(identity)
    return model_task(BackupList, _core.list_repository(core_path(path), identities=identities, read_all=read_all))


@make_blocking
def verify_backups(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath,
    *,
    all_backups: bool = False,
    mark_bad: bool = True,
    identity: IdentityFiles = None,
    skip_hash_check: bool = False,
    progress: ProgressArgument = None,
) -> StartableTask[RepositoryVerification]:
    """Check the newest backup and the changes after it. A corrupt file is reported, and raises no exception.

    An encrypted backup needs no private key: it is then compared with the hash that `backup` stored. The result says
    how far each backup was checked. The check also fails if a restore would refuse the newest data.

    Args:
        all_backups: Check every backup and every change file.
        mark_bad: Mark each corrupt backup, so that `check` reports it, and `prune` keeps a good one in its place. With
            `False`, nothing is written, as with `--dry-run`.
        identity: The file with the private key, or a list of such files.
        skip_hash_check: Accept the backups of another tool that have no SHA-256.
        progress: See `help(dcos_etcd)`.
    """
    core_task = _core.verify_backups(
        core_path(path),
        identities=read_identities(identity),
        skip_hash_check=skip_hash_check,
        all_backups=all_backups,
        mark_bad=mark_bad,
    )
    return model_task(RepositoryVerification, core_task, progress)


@make_blocking
def pin_backup(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath, name: StrPath, reason: str, *, dry_run: bool = False
) -> StartableTask[StoredBackup]:
    """Keep a backup from `prune`, whatever its rules are, and return the backup.

    Args:
        name: The name of the backup, the path of its archive, an item of `list`, or the report of `backup`.
        reason: Why it is kept, in up to 200 characters. It is not encrypted, and replaces an earlier reason.
        dry_run: Only check that the backup exists.

    Warns:
        SnapshotWarning: The backup is known to be bad. It is pinned anyway.
    """
    check_text("name", os.fspath(name))
    check_text("reason", reason)
    # The core takes `None` for the removal of the pin.
    return StartableTask(_core.set_pin(core_path(path), os.fspath(name), reason or "", dry_run=dry_run), _build_pinned)


def _build_pinned(found: Data[StoredBackup]) -> StoredBackup:
    backup = build_model(StoredBackup, found)
    issue_problems(warn_about_pinned(backup))
    return backup


def warn_about_pinned(backup: StoredBackup) -> list[Problem]:
    """A bad backup can be pinned, because it may be the last copy. But nobody must rely on it."""
    if backup.problem is None:
        return []
    message = f"{backup.name} is a bad backup ({NOTES_BY_PROBLEM[backup.problem]}): pin a good one too"
    return [make_problem("backup-bad", message)]


@make_blocking
def unpin_backup(path: StrPath, name: StrPath, *, dry_run: bool = False) -> StartableTask[StoredBackup]:
    """Remove the pin of a backup, so that the rules of `prune` decide again. The arguments are those of `pin`.

    This also releases a backup that is `held`, unless it is the last one before an open reset.
    """
    check_text("name", os.fspath(name))
    return model_task(StoredBackup, _core.set_pin(core_path(path), os.fspath(name), None, dry_run=dry_run))


_BACKGROUND_DOCUMENTATION = """Record all changes of a cluster during a `with` block, for example in a test.

The arguments are those of `record`. The block begins as soon as changes are recorded. At its end, the last
changes are saved, and the recording stops. Then `open` and `restore` can go back to any revision that the cluster had
in the block. Inside the block, they can do this for changes that are already saved; see `max_delay`.

`on_start`, `on_notice` and `progress` are called on another thread. If one of them raises an exception, the recording
stops, and the end of the block raises the exception. It raises `UnsavedChangesError` if the last changes can't be
saved. If the cluster was stopped or killed in the block, the changes that were received until then are saved, and
the log has a warning: a write just before its end can be missing.

Ten minutes after the block, `check` reports that changes are no longer recorded. The alert gives the name with which
`accept` ends it.
"""

BACKUP_DOCUMENTATION = "Add a backup. The arguments are those of `dcos_etcd.backup` after the path."
PLAN_DOCUMENTATION = "Check what `backup` would do, and write nothing. The arguments are those of `backup`."
DRILL_DOCUMENTATION = "Test a restore. The arguments are those of `dcos_etcd.drill` after the path."
LOG_DOCUMENTATION = "List what has changed. The arguments are those of `dcos_etcd.log` after the path."
FILES_DOCUMENTATION = "List or extract the included files. The arguments are those of `dcos_etcd.files` after the path."
RESTORE_DOCUMENTATION = """Restore the newest data. The arguments are those of `dcos_etcd.restore` after the path.

With the changes that `record` has saved, `at` and `revision` restore the data of any time or revision. If you
pass neither of them, all recorded changes are restored. For one backup alone, pass its name as `at`.

The newest data is refused if it is cut short, or follows a reset that nobody has accepted. The `SnapshotError` lists
the choices.

Without recorded changes, `at` selects the newest backup that started at this time or earlier, and `revision` selects
the oldest backup that has this revision.

A restored cluster uses old revisions again. `revision` selects the newest timeline that has the revision. If another
timeline has it too, the report has a warning with the value of `at` that selects the other one.
"""


class Repository(RepositoryPath):
    """A directory or a bucket with all backups of a cluster.

    >>> repository = dcos_etcd.Repository("backups")
    >>> report = repository.backup(endpoints="http://127.0.0.1:2379")
    >>> repository.pin(report, "before the upgrade").pinned
    True
    >>> for backup in repository.list():
    ...     print(backup.revision, dcos_etcd.verify(backup).ok)
    6 True

    `dcos_etcd.aio.Repository` has the same methods as coroutines, except for `open` and `record_in_background`.
    """

    __slots__ = ()

    backup: Final = as_method(lambda: backup, BACKUP_DOCUMENTATION)
    plan_backup: Final = as_method(lambda: plan_backup, PLAN_DOCUMENTATION)
    record: Final = as_method(lambda: record_changes_and_back_up_regularly)
    list: Final = as_method(lambda: list_backups)
    prune: Final = as_method(lambda: prune_backups)
    pin: Final = as_method(lambda: pin_backup)
    unpin: Final = as_method(lambda: unpin_backup)
    check: Final = as_method(lambda: check_backups)
    verify: Final = as_method(lambda: verify_backups)
    log: Final = as_method(lambda: log, LOG_DOCUMENTATION)
    drill: Final = as_method(lambda: drill, DRILL_DOCUMENTATION)
    files: Final = as_method(lambda: files, FILES_DOCUMENTATION)
    restore: Final = as_method(lambda: restore, RESTORE_DOCUMENTATION)
    open: Final = as_method(
        lambda: read.open,
        "Open the newest data for reading. The arguments are those of `dcos_etcd.open` after the path.",
    )
    record_in_background: Final = as_method(
        lambda: as_context(record_changes_and_back_up_regularly), _BACKGROUND_DOCUMENTATION
    )
