"""Asks the core whether a bucket URL without its slash means a repository, for steps that Python takes itself."""

from typing import Literal

from dcos_etcd import _core
from dcos_etcd._calls.arguments import StrPath, core_path, core_store, is_repository
from dcos_etcd._calls.tasks import StartableTask
from dcos_etcd.models._problems import read_problems
from dcos_etcd.models.problem import Problem

Purpose = Literal["backup", "read", "read-at", "repository"]


def locate_url(path: StrPath, purpose: Purpose) -> StartableTask[tuple[str, tuple[Problem, ...]]]:
    """Return the path, with a slash if it is the URL of a repository, and warnings."""
    return _locate(core_path(path), purpose)


def locate_repository(path: StrPath | _core.Store) -> StartableTask[tuple[str, tuple[Problem, ...]]]:
    """Return the path of a job's repository, and warnings."""
    return _locate(core_store(path), "repository")


def _locate(path: str | _core.Store, purpose: Purpose) -> StartableTask[tuple[str, tuple[Problem, ...]]]:
    return StartableTask(_core.locate_url(path, purpose), lambda found: (found[0], read_problems(found[1])))


def is_bare_url(path: StrPath) -> bool:
    """Return whether a bucket URL ends with neither a slash nor the extension of a backup. Sends no request."""
    return _core.is_bare_url(core_path(path))


def may_be_repository(path: StrPath) -> bool:
    """Return whether a job can use a path as its repository. Sends no request."""
    return is_repository(path) or is_bare_url(path)
