"""Back up, verify, restore and inspect etcd v3 clusters. No `etcdctl` is needed.

    >>> import dcos_etcd
    >>> report = dcos_etcd.backup("etcd.tar.gz", endpoints=["http://127.0.0.1:2379"])
    >>> dcos_etcd.verify("etcd.tar.gz").status.revision
    6

- `backup` saves a cluster to one archive, and `plan_backup` is its dry run. `verify` and `status` check a snapshot.
- `restore` creates a data directory from a snapshot. `export` writes the same data as a snapshot for other tools.
- `files` lists or extracts the files that a backup includes, such as certificates.
- `diagnose` and `member_list` query a live cluster. `defrag` makes its databases smaller.
- `open` reads the keys of a snapshot. `compare` finds differences between snapshots or clusters. `put_back` writes keys
  of a snapshot to a live cluster.
- `log` lists the changes of a span of time, and `revert` undoes a mistake.
- `Repository` keeps all backups of a cluster in one directory or bucket. `drill` tests a restore.
- `check` shows for several repositories at once whether their clusters are protected.
- `install_etcd` downloads an etcd for drills and test servers.
- `diagnose_all_members` examines all members, and names the next step for a broken cluster.
- `plan_recovery` restores all members of a cluster. `resume_recovery` and `undo_recovery` continue it.
- `replace_member` replaces one member while the others serve.
- `discover_member` reads the settings of the etcd on this machine, and `diagnose_member` examines it.

The functions return the frozen dataclasses of `dcos_etcd.models`, and raise the errors of `dcos_etcd.exceptions`. The
verdict of each report is `ok`. The module `dcos_etcd.aio` has the same functions as coroutines.

Each name and submodule is imported when it is first used, so `import dcos_etcd` is fast.

Each function blocks until it is complete. It releases the GIL in the meantime, and Ctrl-C stops it at once. In a
coroutine these functions block the event loop; use the functions with the same names in `dcos_etcd.aio` instead.

Functions that connect to a cluster share these arguments:

* `endpoints`: the URLs of the members, with `http://` or `https://`. A list, or text with commas between the URLs.
* `containers`, `statefulset`, `context`, `image`: instead of `endpoints`, for members without a published port. See
  below. `tls` is then needed only if the containers lack a client certificate with the role root.
* `tls`: the certificates, see `Tls`.
* `user`: name and password, if the cluster has authentication enabled.
* `dial_timeout`, `command_timeout`: the timeouts for a connection and for a request.

A duration is a number of seconds, a `timedelta`, or text such as `"90s"`. The argument `at` is a `datetime`, a `date`,
an age as `timedelta`, text such as `"5 minutes ago"`, or the name of a backup. Text means the same as on the
command line. If the machine does not use UTC, a function that only reads takes a time without a zone, or a `date`, as
local time, and logs that. One that writes refuses it.

Functions that read a snapshot accept the path or URL of a file, or of a repository, from which they read the newest
data, with the recorded changes. A repository is a directory, or a path that ends with `/`. Each of them also takes a
`Repository`, a backup from `Repository.list`, or the report of `backup`, `verify` or `export`.
`~` at the start of a path is the home directory.

`prefix` is one prefix or a list. `None` and `""` mean all keys, and so does `limit=None`.

Each report can be printed, `to_html()` returns it as a page, and `to_dict()` as plain data for JSON.
A result with a verdict has it in `ok`. The result is false if it has
failed. `to_pandas()` returns the first table of a result, and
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

The functions for a whole cluster, such as `plan_recovery` and `replace_member`, share these arguments:

* `hosts`: the machines, as `ssh` accepts them. A list, or text with commas.
* `without`: the names or hosts of members that are skipped.
* `ssh`: the command that is run instead of `ssh`, such as `"ssh -F config"`. Text is split into words, and never run by
  a shell.
* `remote_command`: the command that runs `dcos-etcdctl` as root on a host. By default, it is searched, and run with
  `sudo -n`.
* `containers`: the names of Docker containers, instead of `hosts`. They are reached with the `docker` of this machine.
* `statefulset`: `"NAMESPACE/NAME"`, instead of `hosts`. Its pods are reached with the `kubectl` of this machine.
* `context`: the context of `kubectl` for `statefulset`. The default is its current one.
* `image`: the image of dcos-etcd that runs next to these containers. The default is `$DCOS_ETCD_IMAGE`, or else
  `localhost/dcos-etcd:VERSION`.
* `client_tls`: a client certificate on this machine, if those in the containers lack the role root.
* `user`: name and password of a user with the role root, if etcd has authentication enabled.
* `timeout`: the timeout for the stop of etcd, and again for its start.
* `progress`: `True` draws a line if stderr is a terminal. A function is called with each `RecoveryProgress`, on the
  calling thread.

Ctrl-C, a cancelled coroutine and an exception of `progress` take effect before etcd is stopped, or after it was started
again. A note of the exception says what is left to do.
"""

import sys as _sys
lazy from importlib import import_module as _import_module

lazy from dcos_etcd._cluster.defrag.api import defrag as defrag
lazy from dcos_etcd._cluster.diagnose.all_members import diagnose_all_members as diagnose_all_members
lazy from dcos_etcd._cluster.diagnose.endpoints import diagnose as diagnose
lazy from dcos_etcd._cluster.diagnose.endpoints import member_list as member_list
lazy from dcos_etcd._cluster.diagnose.member import diagnose_member as diagnose_member
lazy from dcos_etcd._cluster.fleet.tunnel import open_tunnel as open_tunnel
lazy from dcos_etcd._cluster.recover.api import RecoveryPlan as RecoveryPlan
lazy from dcos_etcd._cluster.recover.api import plan_recovery as plan_recovery
lazy from dcos_etcd._cluster.recover.api import plan_resume as plan_resume
lazy from dcos_etcd._cluster.recover.api import plan_undo as plan_undo
lazy from dcos_etcd._cluster.recover.api import resume_recovery as resume_recovery
lazy from dcos_etcd._cluster.recover.api import undo_recovery as undo_recovery
lazy from dcos_etcd._cluster.replace.api import ReplacementPlan as ReplacementPlan
lazy from dcos_etcd._cluster.replace.api import plan_replacement as plan_replacement
lazy from dcos_etcd._cluster.replace.api import replace_member as replace_member
lazy from dcos_etcd._commands.backup import BackupPlan as BackupPlan
lazy from dcos_etcd._commands.backup import backup as backup
lazy from dcos_etcd._commands.backup import plan_backup as plan_backup
lazy from dcos_etcd._commands.compare import compare as compare
lazy from dcos_etcd._commands.copy import copy as copy
lazy from dcos_etcd._commands.drill.api import drill as drill
lazy from dcos_etcd._commands.export import export as export
lazy from dcos_etcd._commands.files import files as files
lazy from dcos_etcd._commands.install_etcd import install_etcd as install_etcd
lazy from dcos_etcd._commands.log.api import log as log
lazy from dcos_etcd._commands.overview import check as check
lazy from dcos_etcd._commands.ping import ping as ping
lazy from dcos_etcd._commands.put_back import PutBackPlan as PutBackPlan
lazy from dcos_etcd._commands.put_back import plan_put_back as plan_put_back
lazy from dcos_etcd._commands.put_back import put_back as put_back
lazy from dcos_etcd._commands.read import Snapshot as Snapshot
lazy from dcos_etcd._commands.read import open as open
lazy from dcos_etcd._commands.repository import Repository as Repository
lazy from dcos_etcd._commands.restore import restore as restore
lazy from dcos_etcd._commands.revert.api import RevertPlan as RevertPlan
lazy from dcos_etcd._commands.revert.api import plan_revert as plan_revert
lazy from dcos_etcd._commands.revert.api import revert as revert
lazy from dcos_etcd._commands.verify import status as status
lazy from dcos_etcd._commands.verify import verify as verify
lazy from dcos_etcd._commands.view import SnapshotAtRevision as SnapshotAtRevision
lazy from dcos_etcd._core import __version__ as __version__
lazy from dcos_etcd._machine.discovery.api import discover_access as discover_access
lazy from dcos_etcd._machine.discovery.api import discover_member as discover_member

# The names above. The other public names are `aio`, and all names of `_MODULES_OF_CLASSES`.
# pytest adds names such as `@py_builtins` to the installed package of a plugin.
_NAMES = [name for name in globals() if name[0].isalpha()]

# pytest warns if the package of a plugin was imported before it started, which stops a run with `-W error`.
__doc__ = f"{__doc__}\nPYTEST_DONT_REWRITE\n"

# Type checkers treat a variable with the name `TYPE_CHECKING` as true. An import of `typing` would double the time that
# `import dcos_etcd` takes.
TYPE_CHECKING = False

if TYPE_CHECKING:
    from types import ModuleType

    from dcos_etcd import aio as aio
    from dcos_etcd import cli as cli
    from dcos_etcd import dcos as dcos
    from dcos_etcd import exceptions as exceptions
    from dcos_etcd import kubernetes as kubernetes
    from dcos_etcd import models as models
    from dcos_etcd import testing as testing
    from dcos_etcd.exceptions import *
    from dcos_etcd.models import *

    __all__: list[str]

_MODULES_OF_CLASSES = ("exceptions", "models")
# `pytest_plugin` is missing, because it can be imported only where pytest is installed.
_SUBMODULES = ("aio", "cli", "dcos", "exceptions", "kubernetes", "models", "testing")


def _import_submodule(name: str) -> ModuleType:
    return _import_module(f"{__name__}.{name}")


def _load_name(name: str) -> object:
    if name == "__all__":
        caller = _sys._getframe(1)
        # `help` would print 10,000 lines of classes before the first function.
        if caller.f_code.co_filename.endswith("/pydoc.py"):
            return [one for one in _NAMES if one[0].islower()]
        return __dir__()
    if name in _SUBMODULES:
        return _import_submodule(name)
    # `from dcos_etcd import _core` calls this function too, and must not import the modules of the classes.
    if name[:1].isupper():
        for module in map(_import_submodule, _MODULES_OF_CLASSES):
            if name in module.__all__:
                value = globals()[name] = getattr(module, name)
                return value
    if name in ("diagnostic", "diagnostics"):
        # With a `name` of its own, the error does not get Python's suggestion, which would be the class `Diagnosis`.
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}. Did you mean: 'diagnose'?", name=name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


if not TYPE_CHECKING:  # a type checker would accept every name
    __getattr__ = _load_name


def __dir__() -> list[str]:
    classes = (name for module in _MODULES_OF_CLASSES for name in _import_submodule(module).__all__)
    return sorted({"__version__", "aio", *_NAMES, *classes})
