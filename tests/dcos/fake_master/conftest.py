"""Fixtures for a fake master and a fake Mesos-DNS. All tests use the fake Mesos-DNS."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from dcos.fake_master.master import MASTERS, UNREACHABLE_URL, FakeMaster, FakeMesosDns
from dcos_etcd._machine.dcos import local_master


@pytest.fixture(autouse=True)
def mesos_dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeMesosDns]:
    # The proxy does not exist, so a request through it fails.
    monkeypatch.setenv("http_proxy", UNREACHABLE_URL)
    with FakeMesosDns() as server:
        monkeypatch.setattr(local_master, "MESOS_DNS", f"{server.url}/v1/hosts/master.mesos")
        server.set_masters(*MASTERS)
        yield server


@pytest.fixture
def no_mesos_dns(mesos_dns: FakeMesosDns, monkeypatch: pytest.MonkeyPatch) -> None:
    mesos_dns.answer = ""
    monkeypatch.setattr(local_master, "MESOS_DNS", UNREACHABLE_URL)


@pytest.fixture
def machine(tmp_path: Path) -> FakeMaster:
    return FakeMaster(tmp_path / "root")
