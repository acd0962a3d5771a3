"""Deletes the backups that a retention policy does not keep."""

from collections.abc import Iterable
from typing import Unpack

from dcos_etcd import _core
from dcos_etcd._calls.arguments import (
    IdentityFiles,
    StrPath,
    core_store,
    read_identities,
)
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.options import Keep
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._calls.tasks import (
    StartableTask,
    make_blocking,
    model_task,
)
from dcos_etcd._commands.retention import to_rules
from dcos_etcd.models import PruneReport


class _Options(Keep, closed=True): ...


@make_blocking
@takes(_Options)
def prune_backups(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath,
    *,
    dry_run: bool = False,
    identity: IdentityFiles = None,
    accept: str | Iterable[str] = (),
    **options: Unpack[_Options],
) -> StartableTask[PruneReport]:
    """Delete the backups that no rule keeps, and what interrupted backups and deletions have left.

    The newest good backup is always kept. No rule keeps a backup whose last test restore has failed, whose time is in
    the future, or whose archive is incomplete. Such a backup is deleted if there is a newer good one. There is one
    exception: another program may still copy an incomplete archive, so it is not deleted if a rule would keep the
    complete archive. If the repository can't be listed completely, nothing is deleted.

    A backup that later ones may not replace is kept, such as the last one before a reset. See `StoredBackup.held`.

    While the alert `cluster-reset` is open, no data is deleted. Such backups are kept by `open-reset`.

    The repository stores each policy that has pruned it, and their backups stay too, until you pass
    `accept="shorter-policy"`. If it has stored none, the backups stay that are much older than the rules reach.

    Pinned backups and the files of other tools are never deleted. No rule counts those files.

    Before older backups are deleted, the newest good one is read. If it is corrupt, it is marked so that `check`
    reports it, and the one before it is kept.

    Args:
        dry_run: Delete nothing. The report shows which backups would be deleted.
        identity: The file with the private key. Without it, an encrypted backup is checked by its stored hash.
        accept: With `"shorter-policy"`, these rules replace all earlier ones.
        **options: The shared options.

    Raises:
        InvalidArgumentError: No rule is set.
    """
    return prune_task(path, options, identity=identity, dry_run=dry_run, accept=accept)


def prune_task(
    path: StrPath | _core.Store,
    retention: Keep,
    *,
    identity: IdentityFiles = None,
    dry_run: bool = False,
    confirmed: str | None = None,
    shown: list[str] | None = None,
    accept: str | Iterable[str] = (),
) -> StartableTask[PruneReport]:
    """`confirmed` names a backup that was just read back, and need not be read again. Only files in `shown` go."""
    rules, identities = to_rules(retention), read_identities(identity)
    core_task = _core.prune_backups(
        core_store(path),
        rules,
        identities=identities,
        dry_run=dry_run,
        confirmed=confirmed,
        shown=shown,
        accept=read_accepted(accept),
    )
    return model_task(PruneReport, core_task)
