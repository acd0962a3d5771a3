from __future__ import annotations

import os
from typing import Any

import pytest

from dcos_etcd import api
from support.sample_models import REPORTS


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


@pytest.fixture(autouse=True)
def unset_etcdctl_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in os.environ:
        if name.startswith("ETCDCTL_"):
            monkeypatch.delenv(name)


def replace_api_function(monkeypatch: pytest.MonkeyPatch, name: str, answer: object) -> FakeApiFunction:
    function = FakeApiFunction(answer)
    monkeypatch.setattr(api, name, function)
    return function


@pytest.fixture
def backup(monkeypatch: pytest.MonkeyPatch) -> FakeApiFunction:
    return replace_api_function(monkeypatch, "backup", REPORTS["backup"])


@pytest.fixture
def restore(monkeypatch: pytest.MonkeyPatch) -> FakeApiFunction:
    return replace_api_function(monkeypatch, "restore", REPORTS["restore"])


@pytest.fixture
def diagnose(monkeypatch: pytest.MonkeyPatch) -> FakeApiFunction:
    return replace_api_function(monkeypatch, "diagnose", REPORTS["diagnosis"])


@pytest.fixture
def verify(monkeypatch: pytest.MonkeyPatch) -> FakeApiFunction:
    return replace_api_function(monkeypatch, "verify", REPORTS["verify"])
