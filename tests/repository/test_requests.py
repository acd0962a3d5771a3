"""Tests that the steps of a command share their listings, and that this hides no change that matters."""

import os
import re
import subprocess
import sys
import time
from contextlib import suppress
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


def run_job_with(act, moment, url, watch, cluster, tolerated=()):
    """Runs a job that keeps one backup. Another program acts once, before the first request that matches `moment`."""
    pending, settings = [act], dict(os.environ)

    def command(*words):
        return subprocess.run([sys.executable, "-m", "dcos_etcd", *words], env=settings, capture_output=True, text=True)  # noqa: PLW1510

    def interfere(request):
        if pending and re.match(moment, request):
            pending.pop()(command)

    cluster.put("/key", "later")
    with watch(interfere), suppress(*tolerated):
        dcos_etcd.backup(url, keep_last=1, keep_within=0, **cluster.access)
    os.environ["AWS_ENDPOINT_URL"] = settings["AWS_ENDPOINT_URL"]
    assert not pending


@pytest.mark.parametrize("moment", [r"DELETE .*uploading", r"PUT .*policy", r"PUT .*deleting"])
def test_prune_keeps_a_backup_that_is_pinned_during_the_job(url, watch, small_cluster, moment):
    [first] = dcos_etcd.Repository(url).list()

    run_job_with(lambda run: run("pin", url, first.name, "--reason=test"), moment, url, watch, small_cluster)

    assert [one.name for one in dcos_etcd.Repository(url).list() if one.pinned] == [first.name]


def test_a_pin_fails_if_prune_has_begun_to_delete_its_backup(url, watch, small_cluster):
    [first], results = dcos_etcd.Repository(url).list(), []

    def pin(run):
        results.append(run("pin", url, first.name, "--reason=test"))

    run_job_with(pin, rf"DELETE .*{first.name}\.tar", url, watch, small_cluster, [dcos_etcd.JobError])

    assert [(done.returncode != 0, "has already begun to delete" in done.stderr) for done in results] == [(True, True)]


@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted", "overwritten"])
def test_prune_keeps_the_older_backup_if_the_new_one_is_lost_after_its_plan(
    url, watch, small_cluster, object_store, is_deleted
):
    [first], client = dcos_etcd.Repository(url).list(), object_store.connect()

    def destroy(_run):
        prefix = f"{url.removeprefix('s3://backups/')}snapshots/"
        files = client.list_objects_v2(Bucket="backups", Prefix=prefix)["Contents"]
        [newest] = (file for file in files if file["Key"].endswith(".tar.zst") and first.name not in file["Key"])
        if is_deleted:
            client.delete_object(Bucket="backups", Key=newest["Key"])
        else:
            time.sleep(1)  # the store has its times in seconds
            client.put_object(Bucket="backups", Key=newest["Key"], Body=bytes(newest["Size"]))

    run_job_with(destroy, r"PUT .*policy", url, watch, small_cluster, [dcos_etcd.JobError])

    assert dcos_etcd.verify(first.path).ok


def test_a_status_that_gets_a_wrong_404_is_not_taken_for_missing(url, watch, small_cluster):
    repository, faults = dcos_etcd.Repository(url), [404]
    with repository.record_in_background(**small_cluster.access):
        small_cluster.put("/key", "recorded")
    expected = repository.list().changes_saved_until

    with watch(lambda request: faults.pop() if faults and request.endswith("recording-status.json") else None):
        assert (repository.list().changes_saved_until, faults) == (expected, [])
    assert expected is not None
