"""Repositories: one directory or bucket with all backups of a cluster.

>>> import dcos_etcd
>>> repository = dcos_etcd.Repository("s3://backups/etcd")
>>> report = repository.backup(endpoints="http://127.0.0.1:2379")
>>> repository.list().snapshots[-1].revision
6
"""

from dcos_etcd._commands.check import check_backups
from dcos_etcd._commands.ping import ping
from dcos_etcd._commands.prune import prune_backups
from dcos_etcd._commands.record import (
    BACKGROUND_DOC,
    CHANGES_SAVED_NOTE,
    as_context,
    record_changes_and_back_up_regularly,
)
from dcos_etcd._commands.repository import (
    BACKUP_DOCUMENTATION,
    LOG_DOCUMENTATION,
    RESTORE_DOCUMENTATION,
    Repository,
    RepositoryPath,
    as_method,
    list_backups,
)

__all__ = ["Repository", "ping"]
