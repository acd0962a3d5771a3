"""Deletes the backups that a retention policy does not keep."""

from collections.abc import Iterable

from dcos_etcd import _core
from dcos_etcd._calls.arguments import (
    Duration,
    IdentityFiles,
    StrPath,
    core_store,
    read_identities,
)
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._calls.tasks import (
    StartableTask,
    make_blocking,
    model_task,
)
from dcos_etcd._commands.retention import Retention
from dcos_etcd.models import PruneReport


@make_blocking
def prune_backups(  # noqa: D417 - the method of `Repository` has no path
    path: StrPath,
    *,
    keep_last: int = 0,
    keep_hourly: int = 0,
    keep_daily: int = 0,
    keep_weekly: int = 0,
    keep_monthly: int = 0,
    keep_yearly: int = 0,
    keep_within: Duration | None = None,
    dry_run: bool = False,
    identity: IdentityFiles = None,
    accept: str | Iterable[str] = (),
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
        keep_last: Keep so many of the newest backups.
        keep_hourly: Keep the newest backup of each hour, for so many hours. Hours without a backup are not counted.
        keep_daily: Keep the newest backup of each day, for so many days. Days without a backup are not counted. All
            times are in UTC.
        keep_weekly: Keep the newest backup of each week, for so many weeks. Weeks begin on Monday. Weeks without a
            backup are not counted.
        keep_monthly: Keep the newest backup of each month, for so many months. Months without a backup are not counted.
        keep_yearly: Keep the newest backup of each year, for so many years. Years without a backup are not counted.
        keep_within: Keep all backups that are at most so much older than the newest one, such as `"2d"`, and the last
            one before them, with their recorded changes. With any other rule, the default is two days, and 0 turns that
            off. Any other number needs a unit, and minutes are `"min"`.
        dry_run: Delete nothing. The report shows which backups would be deleted.
        identity: The file with the private key. Without it, an encrypted backup is checked by its stored hash.
        accept: With `"shorter-policy"`, these rules replace all earlier ones.

    Raises:
        InvalidArgumentError: No rule is set.
    """
    retention = Retention(keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly, keep_within)
    return prune_task(path, retention, identity=identity, dry_run=dry_run, accept=accept)


def prune_task(
    path: StrPath | _core.Store,
    retention: Retention,
    *,
    identity: IdentityFiles = None,
    dry_run: bool = False,
    confirmed: str | None = None,
    shown: list[str] | None = None,
    accept: str | Iterable[str] = (),
) -> StartableTask[PruneReport]:
    """`confirmed` names a backup that was just read back, and need not be read again. Only files in `shown` go."""
    rules, identities = retention.to_rules(), read_identities(identity)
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
