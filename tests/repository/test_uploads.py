"""Tests that a backup is saved although the store has an outage, or refuses to be read."""

from __future__ import annotations

import re
from collections import Counter
from datetime import UTC, datetime
from functools import partial
from uuid import uuid4

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.http_server import FixedAnswerServer


@pytest.fixture
def url(object_store) -> str:
    return f"{object_store.url}/{uuid4()}/"


@pytest.mark.slow
def test_outlasts_outages(object_store, etcd_state, url) -> None:
    """Other commands give up after nine attempts. Only the longest of these outages gets a warning for certain."""
    outages = [(r"GET .*list-type", 503, 13), (r"PUT .*partNumber", "lose answer", 9), (r"PUT .*\.json", 500, 9)]
    attempts, request_times = Counter(), []

    def choose_fault(request: str) -> str | int | None:
        request_times.append(datetime.now(UTC))
        for pattern, fault, length in outages:
            if re.match(pattern, request):
                attempts[pattern] += 1
                return fault if attempts[pattern] <= length else None
        return None

    with FaultyHttpProxy(object_store.endpoint, choose_fault) as proxy:
        done = call_main("backup", url, *cluster_flags(etcd_state.access), AWS_ENDPOINT_URL=proxy.url)

    assert done.returncode == 0, done.stderr
    assert "is unavailable: 503 Service Unavailable; trying again for up to 90 s" in done.stderr
    assert "can't check" not in done.stderr
    assert all(attempts[pattern] > length for pattern, _, length in outages)
    assert dcos_etcd.verify(url).hash_checked
    # The data is from before the outage, so the name must be too.
    assert dcos_etcd.Repository(url).list().snapshots[0].created_at <= request_times[0]


def test_each_step_of_a_job_outlasts_an_outage(object_store, etcd_state, url, monkeypatch) -> None:
    """Each outage is longer than the nine attempts of other commands."""
    left = Counter()

    def begin_outage(step, *arguments, **options):
        left["faults"] = 10
        left["steps"] += 1
        return step(*arguments, **options)

    def choose_fault(_: str) -> int | None:
        left["faults"] -= 1
        return 503 if left["faults"] >= 0 else None

    for name in ("confirm_backup", "prune_backups", "check_repository"):
        monkeypatch.setattr(dcos_etcd._core, name, partial(begin_outage, getattr(dcos_etcd._core, name)))
    with FaultyHttpProxy(object_store.endpoint, choose_fault) as proxy:
        done = call_main("backup", url, "--keep-last=1", *cluster_flags(etcd_state.access), AWS_ENDPOINT_URL=proxy.url)

    assert (done.returncode, left["steps"]) == (0, 3), done.stderr


@pytest.mark.parametrize("denied", ["GET |HEAD ", r"(GET|HEAD) (?!.*list-type)"], ids=["write", "write and list"])
def test_a_key_that_cannot_read_fails_only_for_flags_that_need_it(object_store, etcd_state, url, denied) -> None:
    with (
        FaultyHttpProxy(object_store.endpoint, lambda line: 403 if re.match(denied, line) else None) as proxy,
        FixedAnswerServer() as service,
    ):
        command = ("backup", url, "--no-encryption", *cluster_flags(etcd_state.access), f"--ping-url={service.url}/job")
        runs = [call_main(*command, *flags, AWS_ENDPOINT_URL=proxy.url) for flags in ([], [], ["--max-age=2h"])]

    assert [done.returncode for done in runs] == [0, 0, 1], [done.stderr for done in runs]
    assert [path for _, path, _ in service.requests] == ["/job", "/job", "/job/fail"]


@pytest.mark.parametrize(("fault", "variables"), [("403 InvalidAccessKeyId", {}), (503, {"AWS_MAX_ATTEMPTS": "1"})])
def test_does_not_wait_with_a_wrong_key_or_limited_attempts(object_store, etcd_state, url, fault, variables) -> None:
    requests = []
    with FaultyHttpProxy(object_store.endpoint, lambda request: requests.append(request) or fault) as proxy:
        flags = cluster_flags(etcd_state.access)
        done = call_main("backup", f"{url}x.tar.zst", *flags, AWS_ENDPOINT_URL=proxy.url, **variables)

    assert (done.returncode, len(set(requests))) == (1, len(requests)), requests


@pytest.mark.parametrize(("command", "name"), [("backup", ""), ("backup", "x.tar.zst"), ("export", "x.db")])
def test_warns_if_it_may_only_write(object_store, etcd_state, archive, url, command, name) -> None:
    def allow_only_writes(request: str) -> str | None:
        return None if request.startswith(("PUT", "POST")) else "403 AccessDenied"

    source = cluster_flags(etcd_state.access) if command == "backup" else [archive]
    flags = [] if name else ["--no-encryption"]
    with FaultyHttpProxy(object_store.endpoint, allow_only_writes) as proxy:
        done = call_main(command, *source, url + name, *flags, AWS_ENDPOINT_URL=proxy.url)

    assert done.returncode == 0, done.stderr
    assert "whether the store has the data that was sent" in done.stderr
    assert call_main("verify", url + name).returncode == 0
