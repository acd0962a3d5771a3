"""`replace-member` leaves no client waiting for the revisions of a member that was restored alone."""

import pytest

import dcos_etcd
from support.etcd.gateway import connect


@pytest.fixture(autouse=True)
def related(monkeypatch):
    """The settings of real hosts show that they belong together. Loopback URLs don't."""
    monkeypatch.setattr("dcos_etcd._cluster.fleet.relatives.may_be_unrelated", lambda: False)


def restore_alone(site):
    """Restores the last member as a cluster of its own, and leaves it stopped."""
    member = site.members[-1]
    site.stop(member)
    alone = {"initial_cluster": {member.name: member.peer_url}, "existing": "keep", "bump_revision": None}
    dcos_etcd.restore(site.backup, **member.restore_arguments | alone)
    return member


@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_member_that_has_served_far_higher_revisions_is_a_risk(site, is_stopped):
    member = restore_alone(site)
    member.start()
    seen = connect(site.cluster, member.client_url).read_revision()
    if is_stopped:
        member.stop()

    with site.refuses(f"has served revision {seen}, ", dcos_etcd.RiskError):
        site.plan_replacement(drop_writes=True).apply()

    assert site.plan_replacement(drop_writes=True).apply(accept="revision-not-raised").revision < seen


def test_restored_data_that_has_never_served_is_no_risk(site):
    restore_alone(site)

    assert site.plan_replacement(drop_writes=True).risks == ()
