"""The functions `backup`, `verify`, `status`, `restore`, `export`, `files`, `defrag`, `diagnose` and `member_list`.

Each function blocks until it is complete. It releases the GIL in the meantime, and Ctrl-C stops it at once. In a
coroutine these functions block the event loop; use the functions with the same names in `dcos_etcd.aio` instead.

Functions that connect to a cluster share these arguments:

* `endpoints`: the URLs of the members, with `http://` or `https://`. A list, or text with commas between the URLs.
* `containers`, `statefulset`, `context`, `image`: instead of `endpoints`, for members without a published port. See
  `dcos_etcd.recovering`. `tls` is then needed only if the containers lack a client certificate with the role root.
* `tls`: the certificates, see `Tls`.
* `user`: name and password, if the cluster has authentication enabled.
* `dial_timeout`, `command_timeout`: the timeouts for a connection and for a request.

A duration is a number of seconds, a `timedelta`, or text such as `"90s"`. The argument `at` is a `datetime`, a `date`,
an age as `timedelta`, text such as `"5 minutes ago"`, or the name of a backup. Text means the same as on the
command line. If the machine does not use UTC, a time without a zone is refused, and so is a `date`.

Functions that read a snapshot accept the path or URL of a file, or of a repository, from which they read the newest
backup. A repository is an existing directory, or a path that ends with `/`. Each of them also takes a
`Repository`, a backup from `Repository.list`, or the report of `backup`, `verify` or `export`.
`~` at the start of a path is the home directory.

`prefix` is one prefix or a list. `None` and `""` mean all keys, and so does `limit=None`.

Each report can be printed, `to_html()` returns it as a page, and `to_dict()` as plain data for JSON.
A result with a verdict has it in `ok`. A check, a
drill and a diagnosis that have failed are false. `to_pandas()` returns the first table of a result, and
`to_pandas("gaps")` the attribute of that name. Keys are text there if they are valid UTF-8, and a nested field gets a
column such as `backup_name`. It raises `MissingDependencyError` if pandas is not installed.

Slow functions have the argument `progress`. `True` draws a progress bar if stderr is a terminal. A function is called
with a `Progress` object at most every 50 ms. If it raises an exception, the work is cancelled and cleaned up, and the
exception is raised unchanged. It is called on the calling thread. The callback, like a signal handler, can itself call
the functions of this module.

The documentation of a function lists only the exceptions that are special to it. These can be raised by any function
that needs the arguments, files or servers:

* `InvalidArgumentError` for invalid arguments, and `OSError` for files that can't be read or written
* `NotASnapshotError`, `CorruptSnapshotError`, `UnsupportedStorageVersionError` and `DatabaseChangedError` for snapshots
* `CompactedError` and `FutureRevisionError` for revisions that a snapshot or a cluster does not have
* `NoEndpointAvailableError`, `AccessDeniedError` and `RequestRefusedError` for clusters
"""

from dcos_etcd._cluster.defrag.api import defrag
from dcos_etcd._cluster.diagnose.endpoints import diagnose, member_list
from dcos_etcd._commands.backup import BackupPlan, backup, plan_backup
from dcos_etcd._commands.export import export
from dcos_etcd._commands.files import files
from dcos_etcd._commands.restore import restore
from dcos_etcd._commands.verify import status, verify

__all__ = [
    "BackupPlan",
    "backup",
    "defrag",
    "diagnose",
    "export",
    "files",
    "member_list",
    "plan_backup",
    "restore",
    "status",
    "verify",
]
