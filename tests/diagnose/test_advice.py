"""Follows the advice of each diagnosis finding on a real cluster with this problem.

Each scenario breaks a cluster, runs the commands in the advice, and does the steps that the advice describes in words.
Afterwards the cluster must be healthy and contain all its keys.
"""

from __future__ import annotations

import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from dcos_etcd._servers.processes import ReservedPort
from dcos_etcd.testing import CommandFailedError
from support.etcd.advice_tester import AdviceTester, put_keys
from support.etcd.diagnosing import (
    LONG_TIMEOUTS,
    SLOW_READ,
    Scenarios,
    list_commands,
    list_core_finding_ids,
    remove_wal,
)
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, open_connection, put_op, wait_until_writes_are_applied
from support.etcd.grpc_proxy import run_grpc_proxy
from support.etcd.releases import find_etcd
from support.faults.faulty_servers import InterceptingProxy, put_proxies_between_members
from support.waiting import repeat_until, wait_until

if TYPE_CHECKING:
    from collections.abc import Callable

    from dcos_etcd.testing import Cluster, ClusterFactory, Member

pytestmark = pytest.mark.slow


SCENARIOS = Scenarios[AdviceTester]()
follows_advice_of = SCENARIOS.follows_advice_of

UNUSED_URL = "http://127.0.0.1:1"

SLOW_READ_SECONDS = 0.5
"""The delay from which the diagnosis calls a read slow."""

SECOND_BACKUP = "-2.tar.gz --endpoints"
"""A part of the advice that saves the keys of two servers."""


def find_follower(cluster: Cluster) -> Member:
    leader = cluster.leader()
    return next(member for member in cluster.members if member is not leader)


# Quorum


@follows_advice_of("quorum-lost", "cluster-unreachable")
def start_the_stopped_members(tester: AdviceTester) -> None:
    cluster = tester.start_cluster()
    first, *others = cluster.members
    for member in others:
        member.kill()
    advice = tester.diagnose_until(lambda advice: {*advice} - tester.harmless == {"quorum-lost"})["quorum-lost"]

    assert "etcdctl member" not in advice
    assert "Do not run 'member remove'" in advice
    assert "Never start a member whose data directory is empty" in advice
    assert all(member.peer_url in advice for member in others)

    # After a start, a member does not answer until a majority runs.
    first.kill()
    first.start(wait=False)
    tester.wait_for_advice("cluster-unreachable", "Start etcd on all members")
    cluster.start()


@follows_advice_of("quorum-lost")
def restore_after_the_other_member_lost_its_data(tester: AdviceTester) -> None:
    """This happens twice. The second rescue must not restore the file of the first one."""
    cluster = tester.start_cluster(2)
    tester.harmless.add("even-voter-count")
    for value in (b"old", b"value 0"):
        connect(cluster).put(b"/key/0", value)
        cluster.members[1].kill()
        shutil.rmtree(cluster.members[1].data_dir)

        revision = connect(cluster).call("maintenance/status")["header"]["revision"]

        tester.back_up_and_restore(tester.wait_for_advice("quorum-lost", "dcos-etcdctl backup"))

        assert connect(cluster).read_revision() == int(revision) + 1_000_000_000


@follows_advice_of("requests-time-out")
def restore_after_the_wal_was_removed(tester: AdviceTester) -> None:
    cluster = tester.start_single_member(binaries=find_etcd("3.5"))
    remove_wal(cluster)

    # A WAL that etcd has begun again looks like one that was left behind when the WAL got its own directory.
    advice = tester.wait_for_advice("requests-time-out", "dcos-etcdctl backup")
    tester.back_up_and_restore(advice, "--accept wal-elsewhere")

    connect(cluster).put(b"/new", b"")


# Access and network


@follows_advice_of("access-denied", "facts-incomplete")
def diagnose_as_root(tester: AdviceTester) -> None:
    cluster = tester.start_single_member(binaries=find_etcd("3.5"), auth=("root", "password"))
    cluster.etcdctl("user", "add", "nobody:password")

    tester.wait_for_advice("access-denied", "a user with the role root (`user`)")
    tester.options = {"user": ("nobody", "password")}
    tester.wait_for_advice("facts-incomplete", "a user with the role root (`user`)")
    tester.options = {"user": cluster.user}


@follows_advice_of("facts-incomplete", "quorum-unknown")
def diagnose_all_members_instead_of_a_learner(tester: AdviceTester) -> None:
    learner = tester.start_cluster(1).add_member(learner=True)
    tester.harmless.add("even-voter-count")

    tester.options = {"endpoints": [learner.client_url]}
    for name in ("facts-incomplete", "quorum-unknown"):
        tester.wait_for_advice(name, "Give the endpoints of all members")
    tester.options = {}
    tester.follow_advice("member-is-learner", "etcdctl member promote")


@follows_advice_of("key-space-not-compared", "members-unknown")
def diagnose_the_members_instead_of_a_proxy(tester: AdviceTester) -> None:
    proxy = tester.resources.enter_context(run_grpc_proxy(tester.start_single_member(), tester.directory))

    tester.options = {"endpoints": [proxy]}
    tester.wait_for_advice("key-space-not-compared", "Give the address of a member")
    tester.expected_members = ["m1"]
    tester.wait_for_advice("members-unknown", "Give the endpoints of all members")
    tester.options = {}


@follows_advice_of("endpoint-unreachable")
def remove_an_endpoint_that_does_not_answer(tester: AdviceTester) -> None:
    member = tester.start_single_member().members[0]
    tester.options = {"endpoints": [member.client_url, UNUSED_URL]}
    tester.wait_for_advice("endpoint-unreachable", "Check the address")

    # Now the member has two client URLs, but listens on only one of them.
    member.extra_args = [f"--advertise-client-urls={member.client_url},{UNUSED_URL}"]
    member.restart()
    tester.wait_for_advice("endpoint-unreachable", "The member answers at another URL")
    tester.options = {}


LAGGING = ("linearizable-read-failed", "member-list-mismatch", "raft-index-lagging")
"""The ids of the findings for a member that gets heartbeats, but no log entries."""


@follows_advice_of(*LAGGING, "member-unstarted", "no-leader")
def repair_the_network_between_members(tester: AdviceTester) -> None:
    cluster = tester.make_cluster()
    proxies = put_proxies_between_members(cluster, tester.resources)
    cluster.start()
    put_keys(cluster)

    # Until a member has opened its streams for log entries, it gets them in other ways.
    streams = {member: f"/raft/stream/msgapp/{member.id:x}" for member in cluster.members}
    wait_until(lambda: all(sum(proxy.has_request(path) for proxy in proxies) == 2 for path in streams.values()))
    follower = find_follower(cluster)
    for proxy in proxies:
        proxy.cut(streams[follower])
    other = next(member.client_url for member in cluster.members if member is not follower)
    tester.run_command(f"ETCDCTL_ENDPOINTS={other} etcdctl member add late --learner --peer-urls={UNUSED_URL}")
    for _ in range(20):
        connect(cluster, other).put(b"/new", b"")
    text = "check the network between the members"
    tester.diagnose_until(lambda advice: all(text in advice.get(name, "") for name in LAGGING))
    for proxy in proxies:
        proxy.repair()
    tester.follow_advice("member-unstarted", "etcdctl member remove")

    for proxy in proxies:
        proxy.cut("/raft")
    tester.wait_for_advice("no-leader", "can reach each other's peer URLs")
    for proxy in proxies:
        proxy.repair()


# Load


@follows_advice_of("applied-index-lagging")
def stop_expensive_requests(tester: AdviceTester) -> None:
    """etcd 3.4 hashes a new password while it applies the request. With the highest cost, this takes days."""
    cluster = tester.start_single_member("--bcrypt-cost=31", binaries=find_etcd("3.4"))
    client = connect(cluster)

    def send_requests(path: str, body: dict[str, Any], number: int) -> None:
        """Sends requests until they are in the raft log, and does not wait until they are applied."""
        index = int(client.call("maintenance/status")["raftIndex"])
        with ExitStack() as connections:
            for _ in range(number):
                connection = connections.enter_context(closing(open_connection(cluster.endpoints[0])))
                connection.request("POST", f"/v3/{path}", json.dumps(body))
            wait_until(lambda: int(client.call("maintenance/status")["raftIndex"]) >= index + number)

    send_requests("auth/user/add", {"name": "expensive", "password": "password"}, 1)
    for _ in range(11):
        send_requests("kv/txn", {"success": [put_op(b"/new", b"")]}, 100)
    tester.wait_for_advice("applied-index-lagging", "expensive requests")

    [member] = cluster.members
    member.kill()
    member.extra_args = ["--bcrypt-cost=4"]
    member.start()


@follows_advice_of(SLOW_READ)
def use_a_faster_network(tester: AdviceTester) -> None:
    member = tester.start_single_member().members[0]
    slow_network = InterceptingProxy(member.client_url, b"health", lambda _: time.sleep(SLOW_READ_SECONDS))
    tester.options = {"endpoints": [tester.resources.enter_context(slow_network).url], **LONG_TIMEOUTS}

    tester.wait_for_advice(SLOW_READ, "network delay")
    tester.options = {}


# Members


@follows_advice_of("member-unreachable")
def restart_a_stopped_member_with_its_own_address(tester: AdviceTester) -> None:
    cluster = tester.start_cluster()
    first, _, stopped = cluster.members
    stopped.kill()
    tester.wait_for_advice("member-unreachable", "Start etcd there again")

    # The member lists the client URL of another member, so only the member list shows that it exists.
    stopped.extra_args = [f"--advertise-client-urls={first.client_url}"]
    stopped.start()
    tester.options = {"endpoints": [first.client_url]}
    tester.wait_for_advice("member-unreachable", "set its --advertise-client-urls")
    stopped.extra_args = []
    stopped.restart()


@follows_advice_of("name-unresolved")
def give_the_published_ports(tester: AdviceTester) -> None:
    cluster = tester.start_cluster()
    for member in cluster.members:
        # The name is too long for the resolver to ask a server.
        member.extra_args = [f"--advertise-client-urls=http://{member.name}{'x' * 64}.invalid:2379"]
        member.restart()
    tester.options = {"endpoints": cluster.endpoints[:1]}

    tester.wait_for_advice("name-unresolved", "published port")
    tester.options = {}


@follows_advice_of("peer-url-unused")
def listen_at_the_listed_peer_url_again(tester: AdviceTester) -> None:
    moved = find_follower(tester.start_cluster())
    port = ReservedPort()
    moved.extra_args = [f"--listen-peer-urls=http://127.0.0.1:{port.number}"]
    moved.restart()
    port.release_port()

    tester.wait_for_advice("peer-url-unused", "check its --listen-peer-urls")
    assert not tester.diagnose().healthy
    moved.extra_args = []
    moved.restart()


@follows_advice_of("member-unreachable", "member-is-learner")
def replace_a_member_without_data(tester: AdviceTester) -> None:
    lost = tester.start_cluster().members[2]
    lost.kill()

    tester.start_added_member(lost, tester.follow_advice("member-unreachable", "etcdctl member remove"))


@follows_advice_of("expected-member-missing", "even-voter-count")
def add_members(tester: AdviceTester) -> None:
    """The cluster has one member. It would lose its quorum if the new member was added as a voter."""
    cluster = tester.start_cluster(1)
    for name in ("expected-member-missing", "even-voter-count"):
        new = cluster._make_member()
        tester.expected_members = ["m1", new.peer_url] if name == "expected-member-missing" else []

        printed = tester.follow_advice(name, "etcdctl member add", NAME=new.name, URL=new.peer_url)
        wait_until_writes_are_applied(cluster)  # this needs a quorum
        cluster.members.append(new)
        tester.start_added_member(new, printed)


@follows_advice_of("unexpected-member")
def remove_an_unexpected_member(tester: AdviceTester) -> None:
    cluster = tester.start_cluster()
    leftover = find_follower(cluster)
    member_id = leftover.id
    tester.expected_members = [member.name for member in cluster.members if member is not leftover]
    tester.harmless.add("even-voter-count")

    running = tester.wait_for_advice("unexpected-member", "stop its etcd, and run this diagnosis again")
    assert list_commands(running) == []
    leftover.kill()
    tester.follow_advice("unexpected-member", f" etcdctl member remove {member_id:x}")


# Keys


def change_value_in_database(member: Member) -> None:
    """Changes a value in the database of one member, so that it differs from the other members."""
    member.stop()
    pages = member.db.read_bytes()
    assert b"value 7" in pages
    member.db.write_bytes(pages.replace(b"value 7", b"VALUE 7"))
    member.start()


@follows_advice_of("key-space-mismatch", "alarm-corrupt")
def replace_a_member_with_different_keys(tester: AdviceTester) -> None:
    cluster = tester.start_cluster()
    wrong = find_follower(cluster)
    change_value_in_database(wrong)
    connect(cluster).raise_alarm("CORRUPT")

    tester.start_added_member(wrong, tester.follow_advice("key-space-mismatch", "etcdctl member remove"))
    tester.follow_advice("alarm-corrupt", "etcdctl alarm disarm")


@follows_advice_of("key-space-mismatch")
def restore_chosen_keys_without_a_majority(tester: AdviceTester) -> None:
    cluster = tester.start_cluster(2)
    tester.harmless.add("even-voter-count")
    change_value_in_database(cluster.members[1])

    tester.back_up_and_restore(tester.wait_for_advice("key-space-mismatch", SECOND_BACKUP))


@follows_advice_of("duplicate-member-id")
def stop_a_copied_member(tester: AdviceTester) -> None:
    original, copy = tester.start_single_member(), tester.make_cluster(1, QUICK_START)
    original.stop()
    shutil.copytree(original.members[0].data_dir, copy.members[0].data_dir)
    original.start()
    copy.start()

    tester.wait_for_advice("duplicate-member-id", "stop the copy")
    tester.clusters.pop().stop()


@follows_advice_of("duplicate-member-id")
def merge_servers_with_the_same_member_id(tester: AdviceTester) -> None:
    identity = ["--initial-advertise-peer-urls=http://localhost:2380", "--initial-cluster=m1=http://localhost:2380"]
    servers = [tester.start_single_member(*identity) for _ in range(2)]
    tester.harmless.add("even-voter-count")
    restore = tester.back_up(tester.wait_for_advice("duplicate-member-id", SECOND_BACKUP))

    for server in servers:
        server.stop()
    members = {f"s{number}": server.members[0] for number, server in enumerate(servers, 1)}
    peers = {f"URL{name[1:]}": member.peer_url for name, member in members.items()}
    for server, (name, member) in zip(servers, members.items(), strict=True):
        tester.run_command(restore, NAME=name, DIR=member.data_dir, NAME1="s1", NAME2="s2", **peers)
        server.extra_args = [f"--name={name}"]
        member.start(wait=False)
    for server in servers:
        server.wait()


@follows_advice_of("cluster-id-mismatch")
def diagnose_two_clusters_separately(tester: AdviceTester) -> None:
    tester.start_single_member()
    tester.start_single_member(token="other")

    assert tester.follow_advice("cluster-id-mismatch", "dcos-etcdctl diagnostic").splitlines().count("healthy") == 2
    tester.clusters.pop()


# Disk space

LARGE = b"x" * 1_400_000

QUOTA = f"--quota-backend-bytes={8 << 20}"

NEAR_QUOTA = {"/large": [LARGE] * 5}
"""Versions of a key that need 83 % of the quota."""


def carry_out_plan(tester: AdviceTester, finding: str, part: str) -> None:
    [command] = list_commands(tester.wait_for_advice(finding, part))
    assert "--yes" not in command
    tester.run_command(f"{command} --yes")


@follows_advice_of("alarm-nospace")
def free_space_in_a_full_database(tester: AdviceTester) -> None:
    cluster = tester.start_single_member(QUOTA, keys=NEAR_QUOTA)
    while not connect(cluster).list_alarms():
        with suppress(CommandFailedError):  # etcd raises the alarm when it rejects a write
            cluster.etcdctl("put", "/large", stdin=LARGE)

    carry_out_plan(tester, "alarm-nospace", "dcos-etcdctl defrag --compact")
    cluster.etcdctl("put", "/large", stdin=LARGE)


@follows_advice_of("alarm-nospace")
def free_space_after_a_compaction(tester: AdviceTester) -> None:
    """etcd answers a second compaction with an error."""
    cluster = tester.start_single_member(QUOTA, keys=NEAR_QUOTA, binaries=find_etcd("3.4"))
    while not connect(cluster).list_alarms():
        with suppress(CommandFailedError):
            cluster.etcdctl("put", "/large", stdin=LARGE)
    connect(cluster).compact(connect(cluster).read_revision())

    carry_out_plan(tester, "alarm-nospace", "dcos-etcdctl defrag")


@follows_advice_of("alarm-nospace")
def disarm_alarm_restored_by_etcdutl(tester: AdviceTester) -> None:
    """The database is small, so the advice must not compact it. This would delete old revisions."""
    connect(tester.start_single_member(token="old")).raise_alarm("NOSPACE")
    saved = tester.directory / "saved.db"
    tester.clusters.pop().etcdctl("snapshot", "save", str(saved))
    cluster = tester.make_cluster(1, QUICK_START)
    cluster.binaries.run_etcdutl("snapshot", "restore", saved, *cluster.members[0].restore_flags)
    cluster.start()

    [disarm] = list_commands(tester.wait_for_advice("alarm-nospace", "is left over"))
    assert disarm == f"ETCDCTL_ENDPOINTS={cluster.endpoints[0]} etcdctl alarm disarm"
    tester.follow_advice("alarm-nospace", "is left over")


@follows_advice_of("alarm-unknown")
def disarm_an_unknown_alarm(tester: AdviceTester) -> None:
    """etcd 3.5 crashes if it gets this alarm."""
    connect(tester.start_single_member(binaries=find_etcd("3.7"))).raise_alarm(7)

    tester.follow_advice("alarm-unknown", "etcdctl alarm disarm")


@follows_advice_of("database-near-quota")
def shrink_a_database_near_its_quota(tester: AdviceTester) -> None:
    """etcd before 3.6 does not report its quota."""
    tester.start_single_member(QUOTA, keys=NEAR_QUOTA, binaries=find_etcd("3.6"))

    carry_out_plan(tester, "database-near-quota", "dcos-etcdctl defrag --compact")


@follows_advice_of("database-fragmented", "serializable-read-failed")
def defragment_a_database(tester: AdviceTester) -> None:
    cluster = tester.start_single_member(keys={"/large": [LARGE] * 84})
    assert "database-fragmented" not in tester.read_advice()

    # A defragmentation can't end while etcd sends a snapshot, and this snapshot is not read.
    with ThreadPoolExecutor() as pool, closing(open_connection(cluster.endpoints[0])) as snapshot:
        snapshot.request("POST", "/v3/maintenance/snapshot", "{}")
        response = snapshot.getresponse()
        assert response.status == 200
        defragmentation = pool.submit(connect(cluster).call, "maintenance/defragment")
        tester.wait_for_advice("serializable-read-failed", "while its database is defragmented")
    defragmentation.result()

    def write_and_read_advice() -> dict[str, str]:
        """etcd counts pages as free only at a write after the end of all reads that began before the compaction."""
        client.put(b"/new", b"")
        return tester.read_advice()

    tester.options = LONG_TIMEOUTS
    client = connect(cluster)
    client.compact(client.read_revision())
    repeat_until(write_and_read_advice, lambda advice: "database-fragmented" in advice)

    carry_out_plan(tester, "database-fragmented", "dcos-etcdctl defrag")


# Versions


@follows_advice_of("version-loses-data", "mixed-versions")
def upgrade_members_from_3_5_to_3_6(tester: AdviceTester) -> None:
    cluster = tester.start_cluster(version="3.5.1")
    cluster.binaries = find_etcd("3.5")
    cluster.members[0].restart()
    tester.wait_for_advice("version-loses-data", "Upgrade to the newest 3.5 release")
    tester.wait_for_advice("mixed-versions", "all of them must run 3.5.26 or later")

    for member in cluster.members[1:]:
        member.restart()
    cluster.binaries = find_etcd("3.6")
    for member in cluster.members:
        member.restart()


@follows_advice_of("mixed-versions")
def upgrade_members_to_one_version(tester: AdviceTester) -> None:
    cluster = tester.start_cluster(binaries=find_etcd("3.4"))
    # This version refuses to hash the keys at the compacted revision, so they are read.
    connect(cluster).compact(connect(cluster).read_revision())
    cluster.binaries = find_etcd("3.5")
    cluster.members[0].restart()
    tester.diagnose_until(lambda advice: {*advice} - tester.harmless == {"mixed-versions"})

    for member in cluster.members[1:]:
        member.restart()


@pytest.mark.damages
@pytest.mark.parametrize("scenario", SCENARIOS.functions)
def test_advice_repairs_the_cluster(
    etcd_cluster: ClusterFactory, tmp_path: Path, scenario: Callable[[AdviceTester], None]
) -> None:
    directory = tmp_path / "operator"
    directory.mkdir()
    with ExitStack() as resources:
        tester = AdviceTester(etcd_cluster, directory, resources)

        scenario(tester)

        tester.check_health_and_keys()


def test_each_finding_has_a_scenario() -> None:
    # A private member needs a network of its own. k0s in `test_healthy_setups.py` has one.
    # So do the links in `test_peer_links.py`. `test_grpc_proxy.py` has links that can't be checked.
    # `test_diagnose_keys.py` has the user without rights.
    elsewhere = {"member-private", "peer-link-broken", "peer-gauge-stale", "peer-links-not-checked", "key-space-denied"}
    elsewhere.add("learner-not-compared")  # in `test_diagnose_access.py`
    assert SCENARIOS.finding_ids | elsewhere == list_core_finding_ids()
