"""`diagnose` tells a link that etcd only counts as inactive from one that is cut."""

import re
import socket
from contextlib import ExitStack, suppress

import pytest

from support.etcd.diagnosing import ALLOW_EARLY_RECONFIG, diagnose_until, finding_ids, get_finding
from support.etcd.releases import LINES, NEWEST
from support.faults.faulty_servers import TcpProxy
from support.waiting import wait_until

NOTHING = b"(?!)"


class PeerPort(TcpProxy):
    """Stands at the peer URL of a member. It can refuse requests, and let single raft messages fail late."""

    def __init__(self, member):
        super().__init__(member.peer_url)
        member.extra_args = [f"--listen-peer-urls={member.peer_url}"]
        member.peer_url = self.url
        self.refused, self.holds, self.held = NOTHING, False, []

    def _connect(self):
        with suppress(ConnectionRefusedError):
            return super()._connect()
        # A raft message for a member that is down is held too, as at the old address of a pod.
        own, other = socket.socketpair()
        self._sockets.append(other)
        return own

    def is_lost(self, client, target, data):
        if target is client:
            return False
        if self.holds and data.startswith(b"POST /raft "):
            self.held.append(client)
        elif client not in self.held and (target.family == socket.AF_UNIX or re.search(self.refused, data)):
            client.shutdown(socket.SHUT_RDWR)
            return True
        return client in self.held

    def fail_held(self):
        for client in self.held:
            with suppress(OSError):
                client.sendall(b"HTTP/1.1 502 Bad Gateway\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")

    def refuse(self, pattern):
        self.refused = pattern
        self.disconnect()


@pytest.fixture
def start(etcd_cluster):
    """Starts a cluster whose first member leads. The last one has a `PeerPort`, and may be a learner."""

    def start(size, version=NEWEST, *, learner=False, **options):
        flags = ["--election-timeout=3000", *ALLOW_EARLY_RECONFIG, "--bcrypt-cost=4"]
        cluster = etcd_cluster(size - learner, version, extra_args=flags, **options)
        last = cluster._make_member() if learner else cluster.members[-1]
        port = resources.enter_context(PeerPort(last))
        if not learner:
            cluster.initial_cluster[last.name] = port.url
        cluster.start()
        if (leader := cluster.leader()) is not cluster.members[0]:
            cluster.etcdctl("move-leader", f"{cluster.members[0].id:x}", endpoints=[leader.client_url])
        if learner:
            cluster._make_member = lambda: last
            cluster.add_member(learner=True)
        return cluster, port

    with ExitStack() as resources:
        yield start


def is_active(member, peer_id):
    return bool(re.search(rf'etcd_network_active_peers.*Remote="{peer_id:x}"}} 1', member.metrics()))


def make_stale(cluster, port):
    """Fails a message that the leader has sent to the stopped member, after their streams have connected again."""
    leader, last = cluster.members[0], cluster.members[-1]
    last_id, port.holds = last.id, True
    last.kill()
    port.disconnect()
    wait_until(lambda: port.held)
    opened = count_streams(leader, last_id)
    last.start()
    wait_until(lambda: count_streams(leader, last_id) >= opened + 4)
    # The messages that have waited behind the held ones fail too, since a success would end the state.
    port.holds, port.refused = False, b"^POST /raft "
    port.fail_held()
    wait_until(lambda: not is_active(leader, last_id))


def count_streams(member, peer_id):
    return len(re.findall(rf"established .*streaming connection.*{peer_id:x}", member.log_tail(100_000)))


@pytest.mark.slow_with_older_etcd
@pytest.mark.parametrize(("size", "version"), [*((3, line) for line in LINES), (5, NEWEST)])
def test_a_stale_gauge_is_a_warning_until_the_advised_restart(start, size, version):
    cluster, port = start(size, version)
    make_stale(cluster, port)

    found = diagnose_until(cluster, lambda it: "peer-gauge-stale" in dict(map(reversed, finding_ids(it))))

    assert (found.healthy, finding_ids(found)) == (True, [("warning", "peer-gauge-stale")])
    assert f"restart etcd on m{size}," in get_finding(found, "peer-gauge-stale").advice
    port.refused = NOTHING
    # The connections end with the process. A cut after its start would be a new fault of the links.
    cluster.members[-1].stop()
    port.disconnect()
    cluster.members[-1].start()
    diagnose_until(cluster, lambda it: finding_ids(it) == [])


@pytest.mark.slow_with_older_etcd
@pytest.mark.parametrize(("size", "version"), [*((3, line) for line in LINES), (5, NEWEST)])
def test_a_link_between_followers_that_is_cut_in_one_direction_is_critical(start, size, version):
    cluster, port = start(size, version)
    port.refuse(f"(?i)X-Server-From: {cluster.members[1].id:x}".encode())

    found = diagnose_until(cluster, lambda it: finding_ids(it) == [("critical", "peer-link-broken")])

    assert get_finding(found, "peer-link-broken").message == f"member m2 can't connect to m{size}"


@pytest.mark.slow_with_older_etcd
@pytest.mark.parametrize(("version", "auth"), [(LINES[0], None), (NEWEST, None), (NEWEST, ("root", "password"))])
def test_a_learner_that_cannot_be_reached_is_not_promoted(start, version, auth):
    cluster, port = start(2, version, learner=True, auth=auth)
    port.refuse(b"^(GET|POST) ")

    found = diagnose_until(cluster, lambda it: ("critical", "peer-link-broken") in finding_ids(it))
    port.refused = NOTHING

    assert "member promote" not in str(found), str(found)
    repaired = diagnose_until(cluster, lambda it: it.healthy)
    assert "member promote" in str(repaired)
