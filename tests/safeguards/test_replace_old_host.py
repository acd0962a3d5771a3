"""`replace-member --host` compares the machine that the member leaves, as it does for a replacement in place."""

from contextlib import closing

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards.sites import outvote, put_at
from support.faults.agent_calls import failing

LACKING = "m3 has writes that the others lack"


@pytest.fixture(autouse=True)
def spare(site):
    """The container `d`, whose member has never run."""
    with closing(Cluster(1, names="spare")) as cluster:
        cluster.members[0].data_dir.mkdir(parents=True, exist_ok=True)
        site.docker.register(cluster, "d")
        yield


def plan_move(site, **options):
    return dcos_etcd.plan_replacement("m3", host="d", containers=[*site.containers, "d"], **options)


def test_the_writes_on_the_old_host_need_the_flag(site):
    outvote(site)

    with site.refuses(f"{LACKING}.*--from-member c "):
        plan_move(site)
    warnings = " ".join(plan_move(site, drop_writes=True).apply().warnings)

    assert "writes that only m3 has" in warnings
    assert f"keep {site.members[2].data_dir} on c" in warnings


def test_writes_on_the_old_host_after_the_plan_are_not_given_up(site):
    *others, old = site.members
    site.stop(old)
    plan = plan_move(site, drop_writes=True)
    site.restart_alone(old, "--force-new-cluster")
    put_at(site, old, "only here")
    old.stop()
    site.start(*others)

    with site.refuses("m3 has writes that the plan has not given up"):
        plan.apply()


@pytest.mark.slow
@pytest.mark.parametrize("state", ["serving", "lagging"])
def test_an_old_host_without_writes_of_its_own_needs_no_flag(site, state):
    if state == "lagging":
        site.stop(site.members[2])
        site.put("later")

    plan = plan_move(site)

    assert [text for text in plan.warnings if "m3" in text] == []
    assert plan.apply().ok


def test_a_dead_old_host_is_not_refused_and_not_tried_again(site):
    site.stop(site.members[2])
    with failing("survey", ["c"]):
        plan = plan_move(site)

    report = plan.apply()

    assert "Its data was not compared with the cluster" in " ".join(report.warnings)
