"""A plan shows what it drops, and never goes to another cluster than the one that the user has named."""

import pytest

import dcos_etcd
from dcos_etcd._cluster.fleet.target import NamedCluster, refuse_hosts
from dcos_etcd.models import Member
from recover.sites import BACKUP, check_error, list_risks, split_off

STAGING = NamedCluster(
    source="--endpoints",
    is_inherited=False,
    cluster_id="1",
    members=(Member(id="1", name="s1", peer_urls=("http://192.0.2.1:2380",)),),
)


def test_only_addresses_that_prove_another_cluster_are_refused_before_a_login():
    for hosts in (["root@192.0.2.1", "192.0.2.9"], ["198.51.100.1"], ["127.0.0.1"]):
        refuse_hosts(STAGING, hosts, are_peer_addresses=False)

    for host, is_peer_address in (("192.0.2.9", False), ("198.51.100.1", True)):
        with pytest.raises(dcos_etcd.RecoveryError, match=f"would change another one, on {host}"):
            refuse_hosts(STAGING, [host], are_peer_addresses=is_peer_address)


@pytest.mark.slow
def test_a_named_cluster_stops_the_plan_and_an_inherited_one_is_a_risk(new_site):
    *ours, other = new_site.members
    other.configure({"listen-client-urls": "https://0.0.0.0:2379,http://0.0.0.0:2479"})
    split_off(new_site, other)
    new_site.wait(ours)
    url, machine = f"http://{other.ip}:2479", ours[0].machine
    ours[0].run(f"echo ETCDCTL_ENDPOINTS={url} >/root/staging.env")
    command = ("dcos-etcdctl", "recover", "--from-member=m1", "--hosts=m1,m2", "--without=m3")

    with new_site.untouched():
        for flag in (f"--endpoints={url}", "--env-file=/root/staging.env"):
            check_error(machine.run(*command, flag, "--yes"), "names the running cluster")
            replacement = ("dcos-etcdctl", "replace-member", "m2", "--hosts=m1,m2", "--dry-run")
            check_error(machine.run(*replacement, flag), "names the running")
        assert "other-target" in machine.run("env", f"ETCDCTL_ENDPOINTS={url}", *command, "--dry-run").stdout


@pytest.mark.slow
def test_a_plan_lists_its_changes_and_counts_the_dropped_keys(new_site):
    with dcos_etcd.open(new_site.workstation.host_path(BACKUP)) as snapshot:
        last, total = max(snapshot).decode(), len(snapshot)

    plan = new_site.plan(BACKUP, f"--prefix={last}", "--drop-leases")["plan"]

    assert (list_risks(plan), plan["dropped_keys"]) == (["keys-dropped"], total - 1)
    assert [line.split()[0] for line in plan["changes"]] == ["--prefix", "--drop-leases"]
