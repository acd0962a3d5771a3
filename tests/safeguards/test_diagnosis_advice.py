"""The commands that a diagnosis prints do no harm, and have the login that the cluster needs."""

import shlex
import shutil

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.gateway import connect, wait_until_writes_are_applied
from support.etcd.releases import find_etcd
from support.waiting import wait_until


def list_commands(diagnosis):
    return [step.text for finding in diagnosis.findings for step in finding.steps if step.kind == "command"]


@pytest.mark.parametrize("release", ["3.5"])
def test_the_alarm_of_the_periodic_check_stays_while_the_keys_differ(release):
    with Cluster(3, binaries=find_etcd(release), extra_args="--experimental-corrupt-check-time=2s") as cluster:
        cluster.put("key", "GOODVALUE")
        wait_until_writes_are_applied(cluster)
        wrong = cluster.members[0]
        wrong.stop()
        wrong.db.write_bytes(wrong.db.read_bytes().replace(b"GOODVALUE", b"EVILVALUE"))
        wrong.start(wait=False)
        wait_until(lambda: connect(cluster, cluster.members[1].client_url).list_alarms())

        diagnosis = dcos_etcd.diagnose(**cluster.access)

    assert {"alarm-corrupt", "key-space-mismatch"} <= {finding.id for finding in diagnosis.findings}
    assert not [command for command in list_commands(diagnosis) if "disarm" in command]
    assert "not a member any more" not in str(diagnosis)


def test_the_commands_of_a_user_without_the_role_root_log_in_as_root(site):
    connect(site.cluster).call("maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": 7})
    site.cluster.etcdctl("user", "add", "reader:secret")
    site.cluster.enable_auth()

    [command] = list_commands(dcos_etcd.diagnose(site.cluster.endpoints, user=("reader", "secret")))

    assert command.endswith(" ETCDCTL_USER=root etcdctl alarm disarm")


def test_the_recovery_of_a_stopped_cluster_with_authentication_has_a_user(site):
    site.cluster.enable_auth()
    site.cluster.stop()
    for member in site.members[1:]:
        shutil.rmtree(member.data_dir / "member")

    [command] = list_commands(dcos_etcd.diagnose_all_members(containers=site.containers))

    words = [f"{word}:root" if word == "--user=root" else word for word in shlex.split(command)[1:]]
    done = call_main(*words, "--yes")
    assert done.returncode == 0, done.stderr
    assert site.read() == ["live"] * 3
