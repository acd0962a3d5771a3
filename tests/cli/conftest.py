from __future__ import annotations

import os

import pytest

from support.fake_api import FakeApiFunction, replace_api_function
from support.sample_models import REPORTS


@pytest.fixture(autouse=True)
def unset_etcdctl_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in os.environ:
        if name.startswith("ETCDCTL_"):
            monkeypatch.delenv(name)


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
