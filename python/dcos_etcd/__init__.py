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
- `install_etcd` downloads an etcd for drills and test servers.
- `diagnose_all_members` examines all members, and names the next step for a broken cluster.
- `plan_recovery` restores all members of a cluster. `resume_recovery` and `undo_recovery` continue it.
- `replace_member` replaces one member while the others serve.
- `discover_member` reads the settings of the etcd on this machine, and `diagnose_member` examines it.

The functions return the frozen dataclasses of `dcos_etcd.models`, and raise the errors of `dcos_etcd.exceptions`. The
verdict of each report is `ok`. The module `dcos_etcd.aio` has the same functions as coroutines.

Each name and submodule is imported when it is first used, so `import dcos_etcd` is fast.
"""

from __future__ import annotations

import sys as _sys

# pytest warns if the package of a plugin was imported before it started, which stops a run with `-W error`.
__doc__ = f"{__doc__}\nPYTEST_DONT_REWRITE\n"

# Type checkers treat a variable with the name `TYPE_CHECKING` as true. An import of `typing` would double the time that
# `import dcos_etcd` takes.
TYPE_CHECKING = False

if TYPE_CHECKING:
    from types import ModuleType

    from dcos_etcd import aio as aio
    from dcos_etcd import api as api
    from dcos_etcd import change_log as change_log
    from dcos_etcd import cli as cli
    from dcos_etcd import comparing as comparing
    from dcos_etcd import dcos as dcos
    from dcos_etcd import discovery as discovery
    from dcos_etcd import display as display
    from dcos_etcd import drilling as drilling
    from dcos_etcd import exceptions as exceptions
    from dcos_etcd import kubernetes as kubernetes
    from dcos_etcd import models as models
    from dcos_etcd import plots as plots
    from dcos_etcd import putting_back as putting_back
    from dcos_etcd import reader as reader
    from dcos_etcd import recovering as recovering
    from dcos_etcd import repository as repository
    from dcos_etcd import reverting as reverting
    from dcos_etcd import testing as testing
    from dcos_etcd._core import __version__ as __version__
    from dcos_etcd.api import *
    from dcos_etcd.change_log import *
    from dcos_etcd.comparing import *
    from dcos_etcd.discovery import *
    from dcos_etcd.drilling import *
    from dcos_etcd.exceptions import *
    from dcos_etcd.models import *
    from dcos_etcd.putting_back import *
    from dcos_etcd.reader import *
    from dcos_etcd.recovering import *
    from dcos_etcd.repository import *
    from dcos_etcd.reverting import *

    __all__: list[str]

# Maps public names to their modules. The other public names are `aio`, and all names of `_MODULES_OF_CLASSES`.
_MODULE_OF_NAME = {
    "__version__": "_core",
    **dict.fromkeys(("backup", "defrag", "diagnose", "export", "member_list", "restore", "status", "verify"), "api"),
    **dict.fromkeys(("Snapshot", "SnapshotAtRevision", "open"), "reader"),
    **dict.fromkeys(("BackupPlan", "files", "plan_backup"), "api"),
    "log": "change_log",
    "compare": "comparing",
    **dict.fromkeys(("diagnose_member", "discover_access", "discover_member"), "discovery"),
    **dict.fromkeys(("drill", "install_etcd"), "drilling"),
    **dict.fromkeys(("RecoveryPlan", "plan_recovery", "plan_undo", "resume_recovery", "undo_recovery"), "recovering"),
    **dict.fromkeys(("ReplacementPlan", "diagnose_all_members", "plan_replacement", "plan_resume"), "recovering"),
    **dict.fromkeys(("Repository", "ping"), "repository"),
    **dict.fromkeys(("RevertPlan", "plan_revert", "revert"), "reverting"),
    "open_tunnel": "recovering",
    "replace_member": "recovering",
    **dict.fromkeys(("PutBackPlan", "plan_put_back", "put_back"), "putting_back"),
}
_MODULES_OF_CLASSES = ("exceptions", "models")
# `pytest_plugin` is missing, because it can be imported only where pytest is installed.
_SUBMODULES = (
    "aio", "api", "change_log", "cli", "comparing", "dcos", "discovery", "display", "drilling", "exceptions",
    "kubernetes", "models", "plots", "putting_back", "reader", "recovering", "repository", "reverting", "testing",
)  # fmt: skip


def _import_submodule(name: str) -> ModuleType:
    from importlib import import_module  # noqa: PLC0415 - keeps `import dcos_etcd` fast

    return import_module(f"{__name__}.{name}")


def _load_name(name: str) -> object:
    if name == "__all__":
        caller = _sys._getframe(1)
        # `help` would print 10,000 lines of classes before the first function.
        if caller.f_code.co_filename.endswith("/pydoc.py"):
            return [one for one in _MODULE_OF_NAME if one[0].islower()]
        return _import_submodule("_base.compat").extend_star_import(__name__, __dir__(), caller)
    if name in _SUBMODULES:
        return _import_submodule(name)
    module = _MODULE_OF_NAME.get(name)
    # `from dcos_etcd import _core` calls this function too, and must not import the modules of the classes.
    if module is None and name[:1].isupper():
        module = next((one for one in _MODULES_OF_CLASSES if name in _import_submodule(one).__all__), None)
        if module is None:
            return _import_submodule("_base.compat").get_old_class(__name__, name, _sys._getframe(1))
    if name in ("diagnostic", "diagnostics"):
        # With a `name` of its own, the error does not get Python's suggestion, which would be the class `Diagnosis`.
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}. Did you mean: 'diagnose'?", name=name)
    if module is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = globals()[name] = getattr(_import_submodule(module), name)
    return value


if not TYPE_CHECKING:  # a type checker would accept every name
    __getattr__ = _load_name


def __dir__() -> list[str]:
    classes = (name for module in _MODULES_OF_CLASSES for name in _import_submodule(module).__all__)
    return sorted({"aio", *_MODULE_OF_NAME, *classes})
