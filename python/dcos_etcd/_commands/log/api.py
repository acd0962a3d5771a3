"""Lists the changes in a repository or a backup."""

from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Literal

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, Command, Need, path_word
from dcos_etcd._base.output.formats import format_time
from dcos_etcd._base.output.options import either, option
from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    Key,
    ProgressArgument,
    StrPath,
    check_integer,
    core_path,
    encode_filter,
    is_repository,
    list_identities,
    read_identities,
)
from dcos_etcd._calls.decoder import find_decoder, place_window
from dcos_etcd._calls.moments import Revisions, Time, choose_window
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.tasks import StartableTask, make_blocking
from dcos_etcd._calls.urls import is_bare_url
from dcos_etcd._commands.log.groups import build_groups
from dcos_etcd._commands.log.last_deletion import undo_last_deletion
from dcos_etcd._commands.log.mistakes import build_entries
from dcos_etcd._commands.log.request import Request, to_time
from dcos_etcd._commands.lost_logins import compare_backups
from dcos_etcd.models import ChangeCounts, ChangeGroup, ChangeLog, LoggedChange
from dcos_etcd.models._problems import make_problems, read_problems

if TYPE_CHECKING:
    from dcos_etcd._core_types import ChangeFields, Log


DEFAULT_LIMIT = 50
_FRESH = timedelta(minutes=1)


@make_blocking
def log(
    path: StrPath,
    *,
    since: Time = None,
    until: Time = None,
    revisions: Revisions | None = None,
    prefix: Key | Iterable[Key] | None = None,
    exact_key: Key | Iterable[Key] | None = None,
    deleted: bool = False,
    limit: int | None = DEFAULT_LIMIT,
    on_change: Callable[[LoggedChange], object] | None = None,
    encryption_config: StrPath | None = None,
    identity: IdentityFiles = None,
    progress: ProgressArgument = None,
) -> StartableTask[ChangeLog]:
    """List what has changed, in groups such as `8 keys deleted below /team/`. Each operation comes with its `revert`.

    >>> for group in dcos_etcd.log("tuesday.tar.gz", deleted=True).groups:
    ...     print(group.first_revision, group.summary)
    6 /calico/ready deleted

    The memory does not grow with the number of changes. Kubernetes objects are named by their kind, and judged by their
    last value, for which the backup before the span is read too. No value is returned.

    Args:
        path: A repository with recorded changes. Any other snapshot, and the newest backup of a repository without
            them, has the changes since its last compaction, dated only by the earlier backups.
        since: The first second, such as `"30m"` for half an hour ago. It has the forms of `at` in `open`.
        until: The last second.
        revisions: The first and the last revision, as a pair or as text such as `"38-45"`. `"38-"` has no end.
        prefix: List only keys that begin with this prefix, or with one of a list.
        exact_key: List only this key, or those of a list. With `prefix`, the keys of both are listed.
        deleted: List only deletions. The commands then write only keys that were deleted.
        limit: The number of groups above which similar ones are summed up. The largest and the newest deletions stay.
            With `None` or 0, nothing is summed up, and the memory is not limited.
        on_change: A function that is called with each single change, in order.
        encryption_config: The `EncryptionConfiguration` of Kubernetes, if the backups do not include it. The commands
            in the result use it too.
        identity: The file with the private key, if the files are encrypted.
        progress: See `help(dcos_etcd)`.

    Raises:
        InvalidArgumentError: `since` or `until` is given for a single snapshot.

    Warns:
        SnapshotWarning: Changes of the span are missing, because they were not recorded, were compacted, or their file
            is corrupt. `ChangeLog.gaps` and `ChangeLog.damaged` contain the same texts.
    """
    window = choose_window(since, until, revisions, only_reads=True)
    prefixes, keys = encode_filter(prefix, exact_key)
    key_files = list_identities(identity)
    identities = read_identities(key_files)
    config = None if encryption_config is None else expand_path(encryption_config)
    core_task = _core.list_changes(
        core_path(path),
        window=window,
        key_filter=(prefixes, keys),
        only_deleted=deleted,
        limit=0 if limit is None else check_integer("limit", limit),
        with_changes=on_change is not None,
        with_strays=False,
        decoder=find_decoder(config, place_window(core_path(path), window), identities),
        identities=identities,
    )

    def build_log(found: Log) -> ChangeLog:
        request = Request(
            core_path(found["path"]), prefixes + keys, key_files, config, found["has_locked"], deleted, found["backups"]
        )
        return _build_log(found, request, core_path(path))

    handlers = {"found": None if on_change is None else partial(_pass_changes, on_change)}
    return StartableTask(core_task, build_log, progress, handlers)


def _pass_changes(on_change: Callable[[LoggedChange], object], batch: list[ChangeFields]) -> None:
    for millis, is_late, revision, key, version, size in batch:
        action: Literal["created", "changed", "deleted"] = (
            "deleted" if version == 0 else "created" if version == 1 else "changed"
        )
        on_change(LoggedChange(to_time(millis), is_late, revision, action, key, size))


def _build_log(found: Log, request: Request, source: str) -> ChangeLog:
    gaps, damaged = make_problems("changes-missing", found["gaps"]), make_problems("changes-damaged", found["damaged"])
    problems = (*read_problems(found["problems"]), *gaps, *damaged)
    issue_problems(problems)
    groups, step = build_groups(found["groups"], request), found["step"]
    entries = build_entries(found, request)
    ends_at = to_time(found["backups"][-1][1] * 1000) if found["backups"] else None
    return ChangeLog(
        path=found["path"],
        has_times=found["has_times"],
        groups=groups,
        operations=entries.operations,
        hidden_operations=entries.hidden_operations,
        hidden_mistakes=entries.hidden_mistakes,
        undo=undo_last_deletion(found, groups, request),
        step=step,
        counts=tuple(
            ChangeCounts(start=number * step, created=created, changed=changed, deleted=deleted)
            for number, (created, changed, deleted) in found["steps"].items()
        ),
        compact_revision=found["compact_revision"],
        problems=(*problems, *make_problems("logins-changed", compare_backups(found["logins"], request.key_files))),
        ends_at=ends_at,
        _ending=None if found["has_times"] else _describe_end(ends_at, source, request),
        _hints=tuple(_list_hints(groups, request)),
    )


def _describe_end(ends_at: datetime | None, source: str, request: Request) -> tuple[str, str | None]:
    if ends_at is None:
        return "This log ends when the backup was taken. For later changes, take a new backup.", None
    text = f"This log ends with the backup of {format_time(ends_at)}."
    in_repository = is_repository(source) or (is_bare_url(source) and request.path != source)
    if datetime.now(UTC) - ends_at < _FRESH or not in_repository:
        return text, None
    recipient = ["--recipient", "PUBLIC_KEY"] * request.path.endswith(".age")
    command = Command(PROGRAM, "backup", path_word(source), *recipient, Need.ENV_FILES, Need.CLUSTER)
    return f"{text} For later changes, take a backup before etcd compacts them, and repeat this:", str(command)


def _list_hints(groups: tuple[ChangeGroup, ...], request: Request) -> Iterator[str]:
    if not any(one.kind == "write" and one.changed for one in groups):
        return
    same = f" and the same {option('prefix')}" * any(request.prefixes)
    yield f"To undo any other change, pass its revisions{same} to {either('revert', '`plan_revert`')}."
    if request.has_locked and request.encryption_config is None:
        yield f"Changes of encrypted objects get a command only with {option('encryption_config')}."
