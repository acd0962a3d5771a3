"""What `diagnose` says if it may not see a cluster completely, or is led to another one."""

import shutil

import pytest

from dcos_etcd.testing import ClusterFactory
from support.etcd.diagnosing import diagnose_cluster, diagnose_until, get_finding, list_commands
from support.etcd.flags import QUICK_START
from support.etcd.gateway import wait_until_writes_are_applied


@pytest.mark.parametrize("version", ["3.5"])
def test_a_denied_status_is_not_taken_for_a_member_that_has_stopped(etcd_cluster: ClusterFactory, version: str) -> None:
    """The other releases show the status to each user."""
    cluster = etcd_cluster(2, version, auth=True, extra_args=["--bcrypt-cost=4"])
    cluster.start()
    cluster.etcdctl("user", "add", "app:secret")
    wait_until_writes_are_applied(cluster)

    diagnosis = diagnose_cluster(cluster, endpoints=cluster.endpoints, user=("app", "secret"))

    assert [one.id for one in diagnosis.findings if one.severity == "critical"] == ["key-space-denied"], diagnosis
    assert get_finding(diagnosis, "peer-links-not-checked").evidence.count("may not read its status") == 2


def test_the_advice_for_a_stray_does_not_repeat_the_diagnosis_that_found_it(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(3)
    cluster.start()
    wait_until_writes_are_applied(cluster)
    stray = cluster.members[-1]
    stray.kill()
    shutil.rmtree(stray.data_dir)
    stray.extra_args = [*QUICK_START, f"--initial-cluster={stray.name}={stray.peer_url}"]
    stray.start()

    diagnosis = diagnose_until(cluster, lambda found: any(one.id == "cluster-id-mismatch" for one in found.findings))

    commands = list_commands(get_finding(diagnosis, "cluster-id-mismatch").advice)
    assert [command for command in commands if command.startswith("dcos-etcdctl diagnostic --endpoints")] == [
        f"dcos-etcdctl diagnostic --endpoints {stray.client_url}"
    ]
