"""What `diagnostic` reports about members that serve clients, but can't connect to each other."""

import json
import sys
from dataclasses import replace

import pytest

from support.etcd.deployment import Deployment, diagnose
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.etcd.releases import NEWEST, find_etcd
from support.etcd.setups import ANY, ON_VOLUME, Setup, clients, peers
from support.needs import needs
from support.sandboxes import Network
from support.waiting import repeat_until

pytestmark = needs("root")

FLAGS = ON_VOLUME | clients("http", ANY, "{ip}") | peers("http", "{ip}", "{ip}")
STABLE_LEADER = {"heartbeat-interval": "200", "election-timeout": "2000"}
SETUP = Setup(runs_as="service", size=3, flags=FLAGS | STABLE_LEADER)


@pytest.fixture
def deployment(tmp_path):
    """Three members, of which the first leads."""
    with Network(tmp_path) as network:
        deployment = Deployment(SETUP, network, find_etcd(NEWEST))
        deployment.start_all()
        lead(deployment)
        yield deployment


def lead(deployment):
    first, etcdctl = deployment.members[0], deployment.binaries.etcdctl
    [answer] = json.loads(first.run(etcdctl, "endpoint", "status", "-w", "json").stdout)
    endpoints = ",".join(deployment.url(member.address) for member in deployment.members)
    move = (etcdctl, f"--endpoints={endpoints}", "move-leader", f"{answer['Status']['header']['member_id']:x}")
    repeat_until(lambda: first.run(*move), lambda done: done.returncode == 0)


def block(member, rule):
    member.check("nft", f"table inet fault {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}")


def list_broken_links(report):
    findings = json.loads(report.done.stdout)["findings"]
    return sorted(finding["message"] for finding in findings if finding["id"] == "peer-link-broken")


def test_finds_a_follower_that_can_open_no_new_connection(deployment):
    """The old connections stay open, so the metrics show nothing."""
    leader, _, follower = deployment.members
    # A connection that etcd keeps for later requests would hide the fault, so only the streams of raft stay open.
    block(follower, "tcp dport 2380 tcp flags & (syn | psh) != 0 drop")

    report = diagnose(leader, *deployment.access_flags(), "--command-timeout=3s")

    assert (report.status, list_broken_links(report)) == (1, ["member etcd2 can't connect to etcd0"]), report.text
    assert "clients can't renew leases" in report.text
    report.check_keeps_data()


@pytest.mark.slow
def test_finds_followers_without_a_link_until_it_is_repaired(deployment):
    """Each follower reaches the leader, so the lease requests show nothing."""
    leader, second, third = deployment.members
    block(third, f"ip daddr {second.address} meta l4proto tcp reject with tcp reset")
    block(second, f"ip daddr {third.address} meta l4proto tcp reject with tcp reset")

    report = repeat_until(
        lambda: diagnose(leader, *deployment.access_flags()), lambda it: it.text.count("no active peer") == 2
    )
    defrag = leader.run(sys.executable, "-m", "dcos_etcd", "defrag", "--dry-run", *deployment.access_flags())
    for member in (second, third):
        member.check("nft", "delete table inet fault")

    assert list_broken_links(report) == ["the link between etcd1 and etcd2 is broken in at least one direction"]
    report.check_keeps_data()
    assert defrag.returncode == 0, defrag
    repeat_until(lambda: diagnose(leader, *deployment.access_flags()), lambda it: it.healthy).check_healthy()


def test_members_without_metrics_are_healthy_and_named(tmp_path):
    setup = replace(SETUP, flags=SETUP.flags | {"listen-client-http-urls": "http://127.0.0.1:2382"})
    with Network(tmp_path) as network:
        deployment = Deployment(setup, network, find_etcd(NEWEST))
        deployment.start_all()

        report = diagnose(deployment.members[0], *deployment.access_flags(), *LONG_TIMEOUT_FLAGS)

    report.check_healthy()
    assert "info peer-links-not-checked" in report.text
    assert report.text.count("does not serve its /metrics") == 3
