"""A recovery gives no learner a vote, and leaves none that serves the old keys."""

import shutil
from contextlib import suppress

import pytest

import dcos_etcd
from dcos_etcd import RecoveryError
from dcos_etcd._machine.data_dir import read_data
from dcos_etcd.testing import Cluster
from safeguards.sites import Site
from support.etcd.gateway import GatewayError, connect
from support.faults.agent_calls import before, failing, kill_at
from support.local_docker import local_docker
from support.waiting import wait_until


@pytest.fixture
def standby(single):
    """The learner of `single`, in the container `b`."""
    learner = single.cluster.add_member(learner=True)
    single.members = single.cluster.members
    single.containers = ["a", "b"]
    single.docker.register(single.cluster, "a", "b")
    wait_until(lambda: read_local(single, learner) == b"live")
    return learner


def read_local(site, member):
    found = connect(site.cluster, member.client_url).range(b"key", serializable=True)
    return found and found[0].value


def list_members(site):
    listed = connect(site.cluster, site.members[0].client_url).call("cluster/member/list", {})["members"]
    return sorted(bool(member.get("isLearner")) for member in listed)


@pytest.mark.parametrize(("options", "value"), [({}, b"saved"), ({"from_member": "b"}, b"live")])
def test_a_learner_is_stopped_and_can_be_added_again(single, standby, options, value):
    voter = single.members[0]

    report = single.plan(**options).apply()

    assert [member.host for member in report.members] == ["a"]
    assert (list_members(single), read_local(single, voter), standby.running) == ([False], value, False)
    assert [path.parent.name for path in standby.data_dir.glob("**/member")] == [f"recovery-{report.id}"]
    assert f"member add {standby.name} --learner --peer-urls {standby.peer_url}" in " ".join(report.warnings)

    request = {"peerURLs": [standby.peer_url], "isLearner": True}
    connect(single.cluster, voter.client_url).call("cluster/member/add", request)
    standby.start()
    single.plan_resume().apply()
    wait_until(lambda: read_local(single, standby) == value)
    assert list_members(single) == [False, True]


def test_a_write_after_the_copy_of_a_learner_counts_as_lost(single, standby):
    def write():
        connect(single.cluster, single.members[0].client_url).put(b"key", b"late")
        wait_until(lambda: read_local(single, standby) == b"late")

    with before("fetch", write):
        assert single.plan(from_member="b").lost_revisions == 1


def test_a_resume_stops_the_learner(single, standby):
    kill_at("retire", single.plan())

    with failing("retire"):
        assert "outdated keys if it runs (retire has failed)" in " ".join(single.plan_resume().apply().warnings)
    single.plan_resume().apply()

    assert not standby.running


def test_only_a_learner_that_runs_must_be_among_the_hosts(single, standby):
    with pytest.raises(RecoveryError, match=f"the old cluster also has {standby.name}"):
        single.plan(containers=["a"])
    standby.stop()

    assert "it was not reached" in " ".join(single.plan(containers=["a"]).warnings)
    single.docker.register(single.cluster, "a", standby.name)
    with failing("survey", [standby.name]):
        assert [member.host for member in single.plan(containers=["a", standby.name]).members] == ["a"]


def test_a_learner_that_is_the_only_host_is_recovered(single, standby):
    voter = single.members[0]
    voter.stop()

    single.plan(from_member="b", containers=["b"], without=voter.name).apply()

    assert connect(single.cluster, standby.client_url).put(b"key", b"new")


def test_an_undo_gives_the_learner_no_vote(single, standby):
    single.plan().apply()

    plan = single.plan_undo()
    report = plan.apply()

    assert report.hash is not None
    assert "does not bring back the learner" in " ".join(plan.warnings)
    assert "The undo does not start it" in " ".join(report.warnings)
    assert (list_members(single), read_local(single, single.members[0]), standby.running) == ([False], b"live", False)


def lose_all_data(site):
    site.cluster.stop()
    for member in site.members:
        shutil.rmtree(member.data_dir / "member")


def save_snapshot(site, path):
    site.cluster.etcdctl("snapshot", "save", str(path), endpoints=[site.members[0].client_url])
    return path


def list_learners(members):
    return [member.name for member in members if member.is_learner]


def add_promoted(cluster):
    learner = cluster.add_member(learner=True)
    gateway = connect(cluster, cluster.members[0].client_url)
    [listed] = [entry for entry in gateway.call("cluster/member/list")["members"] if entry.get("isLearner")]

    def promote():
        with suppress(GatewayError):  # it has not caught up yet
            return gateway.call("cluster/member/promote", {"ID": listed["ID"]})

    wait_until(promote)
    return learner


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("release", ["3.5.1"])
def test_promoted_members_vote_although_the_database_lists_them_as_learners(release, tmp_path):
    with Cluster(1, release, extra_args="--strict-reconfig-check=false") as cluster, local_docker(tmp_path) as docker:
        for _ in range(2):
            add_promoted(cluster)
        site = Site(cluster, docker, tmp_path)
        snapshot = save_snapshot(site, tmp_path / "snapshot.db")
        assert snapshot.read_bytes().count(b'"isLearner":true') >= 2
        cluster.stop()
        assert not list_learners(read_data(site.members[0].data_dir, None).members)
        lose_all_data(site)

        with dcos_etcd.open(snapshot) as opened:
            assert not list_learners(opened.members)
        report = site.plan(path=snapshot).apply()

        assert "learner" not in " ".join(report.warnings)
        assert (list_members(site), site.read()) == ([False] * 3, ["live"] * 3)


def test_a_snapshot_shows_the_learners_of_raft(single, standby, tmp_path):
    snapshot = save_snapshot(single, tmp_path / "snapshot.db")
    lose_all_data(single)

    with dcos_etcd.open(snapshot) as opened:
        assert list_learners(opened.members) == [standby.name]
    assert f"the learner {standby.name} is left out" in " ".join(single.plan(path=snapshot, containers="a").warnings)


@pytest.mark.parametrize("tool", ["etcdctl", "dcos-etcdctl"])
def test_a_named_host_is_recovered_if_only_the_backup_calls_it_a_learner(single, standby, tool, tmp_path):
    path = tmp_path / "snapshot.db"
    if tool == "etcdctl":
        save_snapshot(single, path)
    else:
        path = dcos_etcd.backup(tmp_path / "later.tar.zst", endpoints=single.members[0].client_url).path
    lose_all_data(single)

    plan = single.plan(path=path)
    plan.apply()

    assert f"{standby.name} is a learner in the backup, and gets a vote" in " ".join(plan.warnings)
    assert (list_members(single), single.read()) == ([False, False], ["live", "live"])


@pytest.mark.parametrize("release", ["3.4"])
def test_a_snapshot_without_votes_equals_its_cluster(release, tmp_path):
    with Cluster(1, release, extra_args="--strict-reconfig-check=false") as cluster:
        learner, voter = cluster.add_member(learner=True), cluster.members[0]
        cluster.etcdctl("snapshot", "save", str(tmp_path / "snapshot.db"), endpoints=[voter.client_url])

        assert not dcos_etcd.compare(tmp_path / "snapshot.db", voter.client_url).state
        cluster.stop()
        assert list_learners(read_data(voter.data_dir, None).members) == [learner.name]
