from __future__ import annotations

import errno
import inspect
import pickle
import re
import subprocess
import sys
import typing

import pytest

from dcos_etcd import exceptions
from dcos_etcd.exceptions import ArchiveExistsError, DataDefect, EtcdError, RestoreDestinationNotEmptyError

DEFECTS = (DataDefect(code="hash-mismatch", message="another hash", page=3, offset=12288),)

REFUSAL = exceptions.PutBackRefusal(code="damaged", message="k: damaged", keys=(b"k",), count=1)

ONE_OF_EACH: list[tuple[EtcdError, type[Exception]]] = [
    (EtcdError("it failed"), Exception),
    (ArchiveExistsError("x exists", path="x"), FileExistsError),
    (RestoreDestinationNotEmptyError("x not empty", path="x"), FileExistsError),
    (exceptions.DataDirInUseError("x is locked", path="x"), OSError),
    (exceptions.NoDiskSpaceError("x has too little space", path="x", needed=7, free=3), OSError),
    (exceptions.UnsavedChangesError("x lacks changes", path="x", saved_revision=7, reason="no login"), OSError),
    (exceptions.SnapshotError("x is bad", path="x"), ValueError),
    (exceptions.NotASnapshotError("x is a poem", path="x", reason="a poem"), ValueError),
    (exceptions.MissingHashError("x has no hash", path="x"), ValueError),
    (exceptions.CorruptSnapshotError("x is damaged", path="x", defects=DEFECTS), ValueError),
    (exceptions.UnsupportedStorageVersionError("x is too new", path="x", found="3.8.0", supported="3.7.0"), ValueError),
    (exceptions.DatabaseChangedError("x changed", path="x", before=7, now=9), ValueError),
    (exceptions.SnapshotClosedError("x is closed", path="x"), ValueError),
    (exceptions.CompactedError("gone", revision=3, compact_revision=5), LookupError),
    (exceptions.FutureRevisionError("to come", revision=9, current_revision=5), LookupError),
    (exceptions.KeyNotFoundError("no such key", key=b"k", revision=5), KeyError),
    (exceptions.ObjectNotFoundError("no such pod"), LookupError),
    (exceptions.IncompleteManifestsError("shop was being deleted", revision=7), ValueError),
    (exceptions.NoKubernetesDataError("no objects"), LookupError),
    (exceptions.ObjectDecodeError("k is encrypted", key=b"k", reason="no-key"), ValueError),
    (exceptions.RiskError("a risk", risks=(exceptions.Risk(code="lock-moved", message="a risk"),)), ValueError),
    (exceptions.InitialClusterError("no such name"), ValueError),
    (exceptions.InvalidArgumentError("0 s is not a valid timeout"), ValueError),
    (exceptions.MissingDependencyError("needs x", package="x", extra="notebook"), ImportError),
    (
        exceptions.NoEndpointAvailableError("no endpoint answered", tried=[("a", "refused"), ("b", "timeout")]),
        ConnectionError,
    ),
    (exceptions.AccessDeniedError("a: no", endpoint="a"), PermissionError),
    (exceptions.RequestRefusedError("a: no space", endpoint="a"), RuntimeError),
    (exceptions.PutBackRefusedError("nothing was written", refusals=(REFUSAL,)), RuntimeError),
    (
        exceptions.PutBackStoppedError("stopped", completed_changes=1, planned_changes=2, conflicts=(b"k",)),
        RuntimeError,
    ),
    (exceptions.SnapshotTransferError("a: broken", endpoint="a", received=7, reason="end of file"), ConnectionError),
    (exceptions.StalledError("a: silent", endpoint="a", after=1.5, received=7, expected=None), TimeoutError),
    (exceptions.RestoredDataError("x is bad", path="x", defects=DEFECTS), RuntimeError),
    (exceptions.DcosError("10.0.0.1 is no master"), RuntimeError),
    (exceptions.RecoveryError("m3 is down", outcome="unfinished"), RuntimeError),
    (exceptions.DefragError("m3 does not serve"), RuntimeError),
    (exceptions.JobError("prune failed", report=None), RuntimeError),
    (exceptions.KubectlError("kubectl is missing"), RuntimeError),
    (exceptions.DiscoveryError("no etcd was found", is_absent=True), RuntimeError),
]


def list_exception_classes() -> set[type[EtcdError]]:
    return {value for value in vars(exceptions).values() if inspect.isclass(value) and issubclass(value, EtcdError)}


def test_the_examples_cover_all_exceptions() -> None:
    assert {type(error) for error, _ in ONE_OF_EACH} == list_exception_classes()


@pytest.mark.parametrize(("error", "builtin"), ONE_OF_EACH, ids=lambda value: getattr(value, "__name__", None))
def test_exceptions_have_a_builtin_base_and_can_be_pickled(error: EtcdError, builtin: type[Exception]) -> None:
    assert isinstance(error, EtcdError)
    assert isinstance(error, builtin)
    assert str(error) == error.message
    documented = "".join(inspect.getdoc(cls) or "" for cls in type(error).__mro__ if issubclass(cls, EtcdError))
    assert [name for name in vars(error) if f"{name}: " not in documented and name != "__notes__"] == []

    error.__dict__["seen_by"] = "a worker"
    copied = pickle.loads(pickle.dumps(error))  # noqa: S301 - the test pickled it itself

    assert type(copied) is type(error)
    assert str(copied) == str(error)
    assert vars(copied) == vars(error)
    for name in ("errno", "filename"):
        assert getattr(copied, name, None) == getattr(error, name, None)


def test_file_errors_have_errno_and_filename() -> None:
    for cls, number in ((ArchiveExistsError, errno.EEXIST), (RestoreDestinationNotEmptyError, errno.ENOTEMPTY)):
        error = cls("x exists already", path="x")
        assert (error.errno, error.filename, error.path) == (number, "x", "x")


def test_defects_print_their_page_and_offset() -> None:
    assert str(DataDefect(code="c", message="wrong")) == "wrong"
    assert str(DataDefect(code="c", message="wrong", page=3)) == "wrong (page 3)"
    assert str(DataDefect(code="c", message="wrong", offset=9)) == "wrong (byte 9)"
    assert str(DataDefect(code="c", message="wrong", page=3, offset=9)) == "wrong (page 3, byte 9)"


def test_the_documented_class_tree_is_correct() -> None:
    drawn = {}
    parents: list[str] = []
    for line in (exceptions.__doc__ or "").splitlines():
        match = re.fullmatch(r"    ([│├└─ ]*)(\w+Error)(?: +\((\w+)\))?", line)
        if match is None:
            continue
        depth = len(match[1]) // 4
        parents[depth:] = [match[2]]
        drawn[match[2]] = parents[depth - 1] if depth else "Exception"
        if match[3]:
            assert match[3] in {base.__name__ for base in getattr(exceptions, match[2]).__mro__}

    assert drawn == {cls.__name__: cls.__bases__[0].__name__ for cls in list_exception_classes()}


def test_the_module_imports_almost_nothing_from_the_package() -> None:
    program = "import sys, dcos_etcd.exceptions; sys.exit(sorted(m for m in sys.modules if m.startswith('dcos_etcd.')))"
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)

    loaded = ("_base", "_base.errors", "_base.model", "exceptions")
    assert result.stderr == f"{[f'dcos_etcd.{name}' for name in loaded]}\n"


def test_tracebacks_and_pickles_name_the_public_module() -> None:
    assert {cls.__module__ for cls in list_exception_classes()} == {"dcos_etcd.exceptions"}


@pytest.mark.parametrize("name", exceptions.__all__)
def test_the_annotations_can_be_evaluated(name):
    assert isinstance(typing.get_type_hints(getattr(exceptions, name)), dict)
