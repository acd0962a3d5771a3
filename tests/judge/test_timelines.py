"""Of two timelines, an empty start and the number of hosts decide. A higher revision alone does not."""

from dataclasses import replace

import pytest

from dcos_etcd._cluster.judge.evidence import Log, Run
from dcos_etcd._cluster.judge.steps import judge
from dcos_etcd._cluster.recover.risks import check_survivor
from judge.cases import list_steps, see
from judge.operators import advise, list_unconditional


def split(*states, wiped=1, revision=99, cluster="new", **facts):
    """Return members with 4 keys at revision 5, of which the first `wiped` ones have formed a cluster with one key."""
    members = [replace(member, key_count=4) for member in see(*states)]
    log = Log(runs=(Run(1, 1, 1, 0), Run(2, revision + 2, 2, 77)), write=revision + 2, committed_write=revision + 2)
    for position, member in enumerate(members[:wiped]):
        ids = replace(member.ids, cluster=cluster, members=member.ids.members[:wiped])
        answer = "serves" if member.is_running else member.answer
        data = {"log": log, "revision": revision, "applied": revision + 2, "key_count": 1}
        members[position] = replace(member, ids=ids, answer=answer, **data | facts)
    return members


@pytest.mark.parametrize("revision", [2, 99])
@pytest.mark.parametrize("empty_start", ["", "logged"])
@pytest.mark.parametrize("state", ["running", "stopped"])
def test_a_wiped_member_loses_against_most_hosts_whatever_its_revision_is(state, empty_start, revision):
    members = split(state, "stopped", "stopped", revision=revision, empty_start=empty_start)

    [command] = list_unconditional(advise(members))

    assert command.startswith("dcos-etcdctl recover --from-member m2 ")


def test_of_the_old_copies_the_one_with_all_their_writes_survives():
    assert list_steps(split("running", "behind", "stopped")) == [("recover", "m3")]


def test_an_empty_start_counts_before_the_hosts_but_the_operator_chooses():
    members = split("running", "running", "stopped", wiped=2, empty_start="logged")

    assert (list_steps(members), list_unconditional(advise(members))) == ([("recover", "m3")], [])


@pytest.mark.parametrize("revision", [2, 99])
def test_most_hosts_do_not_simply_replace_a_cluster_with_more_keys(revision):
    advice = advise(split("running", "running", "stopped", wiped=2, revision=revision))

    assert list_unconditional(advice) == []
    assert f"m3 has revision 5 and 4 keys; m1 has revision {revision} and 1 key" in advice


@pytest.mark.parametrize("revision", [2, 99])
def test_between_two_clusters_of_one_host_each_the_operator_chooses(revision):
    members = split("stopped", "stopped", "no data", revision=revision)

    assert (judge(members).survivor.name, list_unconditional(advise(members))) == ("m2", [])


def test_a_longer_fork_of_one_host_is_only_offered():
    members = split("running", "stopped", "stopped", cluster="c1")

    assert (list_steps(members), list_unconditional(advise(members))) == ([("recover", "m2")], [])


@pytest.mark.parametrize(
    ("empty_start", "reason"), [("logged", "has started without its data"), ("", "has the timeline of fewer hosts")]
)
def test_the_plan_of_a_recovery_from_the_wiped_member_names_the_risk(empty_start, reason):
    members = split("stopped", "stopped", "stopped", empty_start=empty_start)

    [risk] = check_survivor(members[0], judge(members))

    assert risk.id == "survivor-behind"
    assert risk.message.startswith(f"m1 {reason}, and lacks the writes of m2, m3")
    assert "m1 has revision 99 and 1 key; m2 has revision 5 and 4 keys" in risk.message


@pytest.mark.parametrize(
    ("state", "command"), [("running", "replace-member m1"), ("stopped", "recover --from-member m2")]
)
def test_a_host_that_has_left_gets_other_data_only_on_a_condition(state, command):
    left, *others = split("running", state, state)
    others = [replace(member, ids=replace(member.ids, members=member.ids.members[1:])) for member in others]

    advice = advise([left, *others])

    before, _, after = advice.partition("Only if m1 belongs to this cluster")
    assert (list_unconditional(advice), "--without m1" in before, command in after) == ([], True, True)
