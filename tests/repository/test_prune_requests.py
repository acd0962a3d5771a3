"""A job reads only the manifests that decide something."""

import re
import shutil
from datetime import timedelta
from uuid import uuid4

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.fake_backups import format_time


@pytest.fixture
def hourly(small_cluster, tmp_path):
    """A repository with a backup in the middle of each of the last 100 hours."""
    small_cluster.put("key", "value")
    dcos_etcd.backup(f"{tmp_path}/backups/", **small_cluster.access)
    for file in [*tmp_path.glob("backups/snapshots/*")]:
        for hours in range(100):
            shutil.copy(file, file.with_name(format_time(timedelta(hours=hours, minutes=30)) + file.name[16:]))
    return dcos_etcd.Repository(tmp_path / "backups")


def test_the_backups_within_the_period_are_not_read(hourly, small_cluster, object_store):
    url, requests = f"{object_store.url}/{uuid4()}/", []
    dcos_etcd.copy(hourly.path, url)

    with FaultyHttpProxy(object_store.endpoint, requests.append) as proxy:
        flags = ["--keep-within=98h", *cluster_flags(small_cluster.access)]
        done = call_main("backup", url, *flags, AWS_ENDPOINT_URL=proxy.url)

    assert (done.returncode, "1 deleted" in done.stdout) == (0, True), done
    assert len([request for request in requests if re.match(r"GET \S+\.json", request)]) < 50


def test_a_bad_backup_at_the_start_of_the_period_is_replaced(hourly):
    oldest, base, *_ = hourly.list()
    base.path.write_bytes(base.path.read_bytes()[:100])

    hourly.prune(keep_within="98h")

    assert oldest.path.exists()
