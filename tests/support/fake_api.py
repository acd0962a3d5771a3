"""Replaces a function of the API, for tests of the command line."""

from typing import Any

import pytest

import dcos_etcd
from dcos_etcd._commands import verify
from dcos_etcd._commands.backup import BackupTask


class FakeApiFunction:
    """A replacement for a function of the API. It records its arguments, and returns or raises `answer`."""

    def __init__(self, answer: object) -> None:
        self.answer = answer
        self.arguments: tuple[Any, ...] = ()
        self.options: dict[str, Any] = {}

    def __call__(self, *arguments: Any, **options: Any) -> object:
        self.arguments = arguments
        self.options = options
        if isinstance(self.answer, BaseException):
            raise self.answer
        return self.answer


def replace_api_function(monkeypatch: pytest.MonkeyPatch, name: str, answer: object) -> FakeApiFunction:
    function = FakeApiFunction(answer)
    if name == "backup":  # its command makes the task itself

        def run(task: BackupTask) -> object:
            return function(task.path, **task.read_options().core, **vars(task.find_route()._access))

        monkeypatch.setattr(BackupTask, "run", run)
        return function
    monkeypatch.setattr(verify if name in ("status", "verify") else dcos_etcd, name, function)
    return function
