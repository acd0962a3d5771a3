"""A plugin for pytest that lets the tests of a release import private names which today's package has moved.

A name is taken from the one module that defines it today. If there is none, the import still succeeds, and each test
that uses the name fails, so it needs an entry in the list of expected failures.
"""

import ast
import re
import sys
import warnings
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import NoReturn

import pytest

import dcos_etcd

PACKAGE = Path(dcos_etcd.__file__).parent


class Gone:
    """Stands for a private name that the package lacks."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __call__(self, *_arguments: object, **_options: object) -> NoReturn:
        """Ends the test."""
        pytest.fail(f"the private name {self._name} is gone")

    def __getattr__(self, attribute: str) -> NoReturn:
        if attribute.startswith("_"):  # pytest examines each global of a test file
            raise AttributeError(attribute)
        self()


def list_imports(tests: Path) -> Iterator[tuple[str, str]]:
    """Yields the module and the name of each import from the package. Other tests guard the public names."""
    # The files for the type checker are never run, and import a wrong name on purpose.
    for path in sorted({*tests.rglob("*.py")} - {*tests.glob("typing/*.py")}):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.ImportFrom) and node.module and node.module.startswith("dcos_etcd"):
                yield from ((node.module, one.name) for one in node.names)


def find_today(module: str, name: str, sources: dict[Path, str]) -> object:
    """Returns the only definition or module of this name. Of several, that in a file like `module` counts."""
    definition = re.compile(rf"^((def|class) {name}\b|{name}(: .*)? = )", re.MULTILINE)
    defining = [path for path, text in sources.items() if definition.search(text)]
    match [path for path in defining if module.endswith(path.stem)] or defining:
        case [path]:
            return getattr(load(path), name)
    match [path for path in sources if path.stem.lstrip("_") == name.lstrip("_")]:
        case [path]:
            return load(path)
    return Gone(name)


def load(path: Path) -> ModuleType:
    """Imports a file of the package."""
    return import_module(".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__"))


def provide(name: str) -> ModuleType:
    """Returns a module of the package, which is created empty if it is gone."""
    try:
        return import_module(name)
    except ModuleNotFoundError:
        return sys.modules.setdefault(name, ModuleType(name))


def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Adds the missing names before the first file of the release is imported."""
    sources = {path: path.read_text() for path in PACKAGE.rglob("*.py")}
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        for module, name in list_imports(early_config.rootpath / "tests"):
            if not hasattr(__import__(provide(module).__name__, fromlist=[name]), name):
                setattr(sys.modules[module], name, find_today(module, name, sources))
