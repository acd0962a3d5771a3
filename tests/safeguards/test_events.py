"""An event reaches the scheduled job despite a kill, a retry or a run by hand. A settled one is not repeated."""

import json
import re
import shlex
import socket
import subprocess
import sys
from datetime import timedelta
from uuid import uuid4

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards.jobs import Site
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.faults.faulty_servers import FaultyHttpProxy
from support.waiting import wait_for_next_second


def put_keys(cluster, prefix, names=range(100)):
    connect(cluster).transact([put_op(b"%s%02d" % (prefix, name), b"value") for name in names])


def delete_keys(cluster, start=b"/app/40", end=b"/app0"):
    connect(cluster).transact([delete_op(start, end)])


def list_ids(done):
    return [problem["id"] for problem in json.loads(done.stdout)["problems"]]


@pytest.fixture
def site(tmp_path):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        put_keys(cluster, b"/app/")
        site = Site(cluster, tmp_path / "repo")
        for _ in range(2):
            site.assert_quiet()
        yield site


def test_a_job_that_is_cut_off_after_its_manifest_leaves_its_event(site, object_store):
    flags = [f"{object_store.url}/{uuid4()}/", "--strict", "--json", *cluster_flags(site.cluster.access)]
    manifests = []

    def cut_off(request):
        if manifests:
            return "403 AccessDenied"
        manifests.extend(re.findall(r"^PUT \S+/snapshots/\S+\.json$", request))
        return None

    for _ in range(2):
        assert call_main("backup", *flags).returncode == 0
        wait_for_next_second()
    delete_keys(site.cluster)
    with FaultyHttpProxy(object_store.endpoint, cut_off) as proxy:
        call_main("backup", *flags, AWS_ENDPOINT_URL=proxy.url)
    wait_for_next_second()

    assert len(manifests) == 1
    assert list_ids(call_main("backup", *flags)) == ["keys-deleted"]


@pytest.mark.parametrize("is_denied", [False, True], ids=["stored", "denied"])
def test_a_hold_is_written_before_the_manifest(site, object_store, is_denied):
    """Once the manifest is there, `prune` may delete an older backup that has no hold."""
    url, writes = f"{object_store.url}/{uuid4()}/", []
    flags = [url, "--strict", "--json", *cluster_flags(site.cluster.access)]

    def note_write(request):
        if re.match(r"PUT \S+/snapshots/[^.]+\.json$", request):
            writes.append("manifest")
        elif re.match(r"PUT \S+/snapshots/[^.]+\.keys-deleted", request):
            writes.append("hold")
            return "403 AccessDenied" if is_denied else None
        return None

    assert call_main("backup", *flags).returncode == 0
    wait_for_next_second()
    delete_keys(site.cluster)
    with FaultyHttpProxy(object_store.endpoint, note_write) as proxy:
        done = call_main("backup", *flags, AWS_ENDPOINT_URL=proxy.url)

    assert writes == ["hold", "manifest"]
    assert list_ids(done) == ["hold-not-stored" if is_denied else "keys-deleted"]
    dcos_etcd.Repository(url).prune(keep_last=1, keep_within=0)
    assert len(dcos_etcd.Repository(url).list().snapshots) == 2


def test_a_job_that_ends_during_its_report_leaves_its_event(site):
    def interrupt(_):
        raise KeyboardInterrupt

    delete_keys(site.cluster)
    with pytest.raises(KeyboardInterrupt):
        site.repository.backup(strict=True, on_report=interrupt, **site.cluster.access)
    wait_for_next_second()

    assert [site.run_job(), site.run_job()] == [["keys-deleted"], []]


def test_a_command_that_is_killed_during_its_ping_leaves_its_event(site):
    delete_keys(site.cluster)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        flags = [f"--ping-url=http://127.0.0.1:{silent.getsockname()[1]}", *cluster_flags(site.cluster.access)]
        command = [sys.executable, "-m", "dcos_etcd", "backup", site.path, *flags]
        with subprocess.Popen(command) as job, silent.accept()[0]:
            job.kill()
    wait_for_next_second()

    assert list_ids(site.back_up(f"--textfile={site.path}.prom")) == ["keys-deleted"]


def test_a_strict_run_by_hand_takes_no_event_from_the_monitored_job(site):
    delete_keys(site.cluster)
    assert site.run_job() == ["keys-deleted"]

    monitored = [list_ids(site.back_up(f"--textfile={site.path}.prom")) for _ in range(2)]

    assert monitored == [["keys-deleted"], []]


def test_a_retry_does_not_hide_an_event_that_fails_the_job(site):
    connect(site.cluster).raise_alarm("CORRUPT")
    assert "etcd-alarm" in list_ids(site.back_up("--keep-last=9"))
    site.cluster.etcdctl("alarm", "disarm")

    retry = site.back_up("--keep-last=9")

    assert (retry.returncode, list_ids(retry)) == (1, ["etcd-alarm"])
    assert site.back_up().returncode == 0, "a backup by hand after the repair"


def test_one_mark_holds_the_backup_before_a_deletion_until_it_is_released(site):
    delete_keys(site.cluster)
    for _ in range(2):
        site.back_up("--keep-last=1", "--keep-within=0")
    held, _ = site.repository.list()
    assert [mark.suffix for mark in site.path.glob(f"snapshots/{held.name}.keys-deleted*")] == [".60"]

    site.repository.unpin(held.name)
    site.repository.prune(keep_last=1, keep_within=0)

    assert not held.path.exists()


def test_an_event_whose_hold_was_released_fails_no_strict_job(site):
    delete_keys(site.cluster)
    assert list_ids(site.back_up("--keep-last=9")) == ["keys-deleted"]
    [held] = [backup for backup in site.repository.list() if backup.held]

    site.repository.unpin(held.name)

    assert site.run_job("--keep-last=9") == []


@pytest.mark.parametrize(("days", "problems"), [(6, ["mark-not-stored"]), (8, [])])
def test_an_event_that_was_shown_expires_after_a_week_of_backups(site, days, problems):
    time = site.repository.list().backups[0].created_at - timedelta(days=days)
    name = site.path / "snapshots" / f"{time:%Y%m%dT%H%M%SZ}-r1-abcdef"
    name.with_suffix(".event.mark-not-stored").write_text('[{"message": "a write was denied", "fails": false}]')
    name.with_suffix(".shown.mark-not-stored").touch()

    assert site.run_job("--keep-last=9") == problems


@pytest.mark.parametrize(("names", "problems"), [(range(100), []), (range(40, 140), ["keys-deleted"])])
def test_keys_that_were_written_again_are_no_loss(site, names, problems):
    delete_keys(site.cluster, b"/app/10")
    put_keys(site.cluster, b"/app/", names)

    assert site.run_job() == problems


def test_one_command_accepts_all_resets(site):
    for prefix in (b"/blue/", b"/green/"):
        site.cluster.remove_data()
        site.cluster.start()
        put_keys(site.cluster, prefix)
        for _ in range(2):
            assert site.run_job() == ["cluster-reset"]
    [alert] = site.repository.check().alarms

    [flags] = re.findall(r"dcos-etcdctl check \S+ ((?:--accept [\w-]+ ?)+)", alert.message)

    assert "2 times" in alert.message
    assert site.check(*shlex.split(flags)).returncode == 0
    assert site.run_job() == []
