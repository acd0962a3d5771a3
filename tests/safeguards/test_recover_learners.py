"""A recovery gives no learner a vote, and leaves none that serves the old keys."""

import pytest

from dcos_etcd import RecoveryError
from support.etcd.gateway import connect
from support.faults.agent_calls import before, failing, kill_at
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
