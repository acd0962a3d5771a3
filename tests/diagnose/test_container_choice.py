"""What the commands conclude from the containers that are listed. A stand-in for `docker` runs the agents here."""

import shutil

import pytest

import dcos_etcd
from dcos_etcd.exceptions import RecoveryError
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.local_docker import local_docker


@pytest.fixture
def register(tmp_path):
    with local_docker(tmp_path) as docker:
        yield docker.register


def put(cluster, key, value=b""):
    connect(cluster, cluster.members[0].client_url).put(key, value)


def test_unrelated_containers_are_refused(etcd_cluster, register):
    with etcd_cluster(1, extra_args=QUICK_START) as first, etcd_cluster(1, extra_args=QUICK_START) as second:
        put(first, b"key")
        register(first, "a")
        register(second, "b")
        refusal = "a and b are different clusters"

        with pytest.raises(RecoveryError, match=refusal), dcos_etcd.open_tunnel(containers="a,b"):
            pass
        with pytest.raises(RecoveryError, match=refusal):
            dcos_etcd.diagnose_all_members(containers="a,b")


@pytest.mark.damages
def test_a_removed_container_is_named_and_left_out_of_the_advice(etcd_cluster, register):
    with etcd_cluster(3, extra_args=QUICK_START) as cluster:
        put(cluster, b"key")
        for member in cluster.members[1:]:
            member.kill()
        register(cluster, "a", "b")
        survivor, _, removed = cluster.members

        advice = "\n".join(finding.advice for finding in dcos_etcd.diagnose_all_members(containers="a,b,c").findings)
        plan = dcos_etcd.plan_recovery(from_member=survivor.name, without=removed.name, containers="a,b,c")
        with pytest.raises(RecoveryError, match="docker compose up --no-start"):
            dcos_etcd.plan_recovery(from_member=survivor.name, containers="a,b,c")

    assert "a,b,c" not in advice
    assert [member.host for member in plan.members] == ["a", "b"]


@pytest.mark.damages
def test_a_member_with_a_loopback_url_can_be_replaced_on_a_shared_network(etcd_cluster, register):
    with etcd_cluster(3, extra_args=QUICK_START) as cluster:
        put(cluster, b"key")
        cluster.members[2].stop()
        register(cluster, "a", "b", "c")

        assert dcos_etcd.plan_replacement(cluster.members[2].name, containers="a,b,c").host == "c"


def test_the_advice_for_a_full_database_uses_the_tunnel(etcd_cluster, register):
    with etcd_cluster(1, extra_args=[*QUICK_START, "--quota-backend-bytes=100000"]) as cluster:
        with pytest.raises(Exception, match=r"space|429"):
            put(cluster, b"key", bytes(200_000))
        register(cluster, "full")

        finding = dcos_etcd.diagnose_all_members(containers="full", image="ours").findings[0]

    assert (finding.id, finding.host) == ("alarm-nospace", None)
    [command] = [step for step in finding.steps if step.kind == "command"]
    assert (command.needs, command.words[:2]) == ("etcd", ("dcos-etcdctl", "defrag"))
    assert command.text.endswith(" --containers full --image ours")


@pytest.mark.damages
@pytest.mark.parametrize("is_repository", [False, True])
def test_lost_revisions_are_counted_only_on_the_timeline_of_the_backup(etcd_cluster, register, tmp_path, is_repository):
    backup = f"{tmp_path}/backups/" if is_repository else tmp_path / "backup.tar.zst"
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        [member] = cluster.members
        put(cluster, b"saved")
        dcos_etcd.backup(backup, endpoints=member.client_url)
        put(cluster, b"later")
        register(cluster, "etcd")
        continued = dcos_etcd.plan_recovery(backup, containers="etcd")
        member.stop()
        shutil.rmtree(member.data_dir / "member")
        member.start()
        put(cluster, b"after the wipe")
        wiped = dcos_etcd.plan_recovery(backup, containers="etcd")

    assert (continued.lost_revisions, continued.risks) == (1, ())
    assert (wiped.lost_revisions, wiped.risks) == (None, ())
    assert "the timeline of etcd" in wiped.replaced


@pytest.mark.damages
def test_a_base_that_the_container_lacks_is_refused_with_the_remedy(etcd_cluster, register, tmp_path):
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        put(cluster, b"key")
        cluster.members[0].stop()
        register(cluster, "etcd")

        with pytest.raises(RecoveryError, match="its path in the container"):
            dcos_etcd.plan_recovery(from_member="etcd", salvage=tmp_path / "missing.db", containers="etcd")


@pytest.mark.damages
def test_a_member_that_has_started_empty_is_no_other_cluster(etcd_cluster, register):
    with etcd_cluster(3, extra_args=QUICK_START) as cluster:
        put(cluster, b"key")
        emptied = cluster.members[2]
        emptied.stop()
        shutil.rmtree(emptied.data_dir / "member")
        register(cluster, "a", "b", "c")

        finding = dcos_etcd.diagnose_all_members(containers="a,b,c").findings[0]

    assert f"replace-member {emptied.name} " in finding.advice


def test_lost_revisions_are_counted_from_an_earlier_revision_of_the_backup(etcd_cluster, register, tmp_path):
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        for value in (b"2", b"3", b"4"):
            put(cluster, b"key", value)
        dcos_etcd.backup(tmp_path / "backup.db", endpoints=cluster.members[0].client_url)
        register(cluster, "etcd")

        assert dcos_etcd.plan_recovery(tmp_path / "backup.db", revision=2, containers="etcd").lost_revisions == 2
