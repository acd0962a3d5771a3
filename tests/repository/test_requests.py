"""Tests that the steps of a command share their listings, and that this hides no change that matters."""

import os
import subprocess
import sys
from uuid import uuid4

import pytest

import dcos_etcd
from support.faults.faulty_servers import FaultyHttpProxy
from support.needs import needs

pytestmark = needs("programs")


@pytest.fixture
def url(object_store, small_cluster):
    """A repository with one backup."""
    small_cluster.put("/key", "value")
    dcos_etcd.backup(url := f"{object_store.url}/{uuid4()}/", **small_cluster.access)
    return url


@pytest.fixture
def watch(object_store, monkeypatch):
    """Returns a proxy that the next calls use."""

    def start(choose_fault):
        proxy = FaultyHttpProxy(object_store.endpoint, choose_fault)
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        return proxy

    return start


def count_listings(requests, folder):
    return sum("list-type" in one and f"%2F{folder}%2F" in one.replace("/", "%2F") for one in requests)


def test_a_drill_lists_each_folder_once(url, watch):
    with watch((requests := []).append):
        assert dcos_etcd.drill(url, members=1).ok

    assert [count_listings(requests, folder) for folder in ("snapshots", "changes", "drills")] == [1, 1, 1]


def test_a_job_lists_its_backups_before_and_after_the_upload_and_for_prune(url, watch, small_cluster):
    with watch((requests := []).append):
        dcos_etcd.backup(url, keep_last=5, **small_cluster.access)
        requests.clear()  # the first run stores its policy
        dcos_etcd.backup(url, keep_last=5, **small_cluster.access)

    assert count_listings(requests, "snapshots") == 3


def test_prune_sees_a_pin_from_the_middle_of_its_job(url, watch, small_cluster):
    [first], requests = dcos_etcd.Repository(url).list(), []
    settings = dict(os.environ)
    small_cluster.put("/key", "later")

    def pin_during_the_confirmation(request):
        requests.append(request)
        if any(one.startswith("DELETE") for one in requests) and request.startswith("GET") and ".tar.zst" in request:
            subprocess.run(
                [sys.executable, "-m", "dcos_etcd", "pin", url, first.name, "--reason=test"], env=settings, check=True
            )

    with watch(pin_during_the_confirmation):
        dcos_etcd.backup(url, keep_last=1, **small_cluster.access)
        assert [one.name for one in dcos_etcd.Repository(url).list() if one.pinned] == [first.name]


def test_a_status_that_gets_a_wrong_404_is_not_taken_for_missing(url, watch, small_cluster):
    repository, faults = dcos_etcd.Repository(url), [404]
    with repository.record_in_background(**small_cluster.access):
        small_cluster.put("/key", "recorded")
    expected = repository.list().changes_saved_until

    with watch(lambda request: faults.pop() if faults and request.endswith("recording-status.json") else None):
        assert (repository.list().changes_saved_until, faults) == (expected, [])
    assert expected is not None
