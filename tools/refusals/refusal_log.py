"""Logs each refusal that a Python process reaches, for `check_refusals.py`.

If `DCOS_ETCD_TEST_REFUSALS` names a directory, a `.pth` file in `.venv` calls `install` when an interpreter starts.
The guarded modules are then compiled with a call in each refusal, which appends a line to the log at once. So the
measurement follows subprocesses, survives a kill, and slows no other code down. A tracer would cost a third more CPU.
"""

from __future__ import annotations

import ast
import builtins
import marshal
import os
import sys
import zlib
from collections.abc import Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import source_hash
from pathlib import Path
from types import CodeType, ModuleType

VARIABLE = "DCOS_ETCD_TEST_REFUSALS"
LOG = "reached.log"
PACKAGE = Path(__file__).resolve().parents[2] / "python" / "dcos_etcd"

GUARDED = ("_cluster/", "_commands/", "_machine/", "cli/", "dcos/")
"""The folders whose code changes clusters or stored data. A new file in them is guarded by default."""

READ_ONLY = (
    *("_cluster/diagnose/", "_cluster/examine/", "_cluster/judge/", "_machine/discovery/"),
    *("_commands/compare.py", "_commands/drill/", "_commands/install_etcd.py", "_commands/ping.py"),
    *("_commands/read.py", "_commands/route.py", "_commands/view.py"),
    *("cli/_commands/diagnostic.py", "cli/_commands/get.py", "cli/_commands/objects/", "cli/_local_member.py"),
)
"""The files and folders among them that change neither."""

HOOK = "__log_refusal__"


def is_guarded(file: str) -> bool:
    """Returns whether each refusal of a file needs a test. The path is relative to the package."""
    return file.startswith(GUARDED) and not file.startswith(READ_ONLY)


def find_error(node: ast.Raise) -> ast.expr | None:
    """Returns the call or class with which a refusal makes its exception. Other `raise`s only pass an error on."""
    is_class = isinstance(node.exc, ast.Name) and node.exc.id.lstrip("_")[:1].isupper()
    return node.exc if is_class or isinstance(node.exc, ast.Call) else None


def name_place(file: str, source: bytes, line: int) -> str:
    """Returns the name of a refusal in the log. After an edit of its file, older lines of the log no longer fit."""
    return f"{file}@{zlib.crc32(source):x}:{line}"


def instrument(source: bytes, path: str, file: str) -> CodeType:
    """Compiles a module in which `raise Error()` has become `raise HOOK(Error(), PLACE)`."""
    tree = ast.parse(source, path)
    for node in ast.walk(tree):
        if isinstance(node, ast.Raise) and (error := find_error(node)):
            place = ast.Constant(name_place(file, source, node.lineno))
            node.exc = ast.Call(ast.Name(HOOK, ast.Load()), [error, place], [])
    return compile(ast.fix_missing_locations(tree), path, "exec", dont_inherit=True)


class Loader(SourceFileLoader):
    """Loads an instrumented module. Its code is cached beside the log, so that no other run gets it."""

    def __init__(self, name: str, file: str, directory: Path) -> None:
        super().__init__(name, str(PACKAGE / file))
        self.file, self.directory = file, directory

    def get_code(self, fullname: str) -> CodeType:
        """Returns the cached code, or compiles it."""
        source = self.get_data(self.path)
        # The hash also depends on the version of Python.
        cached = self.directory / f"{fullname}.{source_hash(source).hex()}"
        with suppress(OSError):
            code: CodeType = marshal.loads(cached.read_bytes())  # noqa: S302 - this class has written it
            return code
        code = instrument(source, self.path, self.file)
        with suppress(OSError):
            partial = self.directory / f"{cached.name}.{os.getpid()}"
            partial.write_bytes(marshal.dumps(code))
            partial.replace(cached)
        return code


class Finder:
    """Gives the guarded modules of this checkout a `Loader`. Other copies of the package have other line numbers."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Returns None for each module that is loaded as usual."""
        spec = PathFinder.find_spec(name, path, target) if name.startswith("dcos_etcd.") else None
        if spec and spec.origin and is_guarded(file := spec.origin.removeprefix(f"{PACKAGE}/")):
            spec.loader = Loader(name, file, self.directory)
        return spec


def install() -> None:
    """Starts the measurement in this process."""
    directory = Path(os.environ[VARIABLE]).absolute()
    os.environ[VARIABLE] = str(directory)  # a subprocess may have another working directory
    with suppress(OSError):
        directory.mkdir(parents=True, exist_ok=True)

    def log_refusal(error: object, place: str) -> object:
        test = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" (")[0]
        # A test may run as another user, or on a read-only system. The product must behave there as it always does.
        with suppress(OSError), (directory / LOG).open("ab", buffering=0) as log:
            log.write(f"{place} {test}\n".encode(errors="replace"))
        return error

    setattr(builtins, HOOK, log_refusal)
    sys.meta_path.insert(0, Finder(directory))
