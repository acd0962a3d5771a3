"""Tests of the light requests and look-ups with which a recovery watches one member."""

from __future__ import annotations

import fcntl
import select
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import trustme

from dcos_etcd import Tls, _core, diagnose
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import run_quietly
from dcos_etcd.models import HashKv
from support.etcd.diagnosing import inspect_data_dir
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.releases import oldest_and_newest
from support.waiting import wait_until


def access(member, user=None):
    return ClusterAccess([member.client_url], None, user, 10, 10)


def probe(member, user=None):
    return run_quietly(dict, _core.request_status(access=access(member, user)))


@oldest_and_newest
def test_shows_a_quorum_with_and_without_permissions(etcd_cluster):
    cluster = etcd_cluster(2)
    member, other = cluster.members
    dead = probe(member)
    assert (dead["answers"], dead["has_quorum"], dead["denied"], dead["cluster_id"]) == (False, False, False, None)
    assert "refused" in dead["error"]
    cluster.start()
    revision = connect(cluster).put(b"key", b"value")

    found = probe(member)
    assert (found["answers"], found["has_quorum"], found["denied"], found["error"]) == (True, True, False, None)
    assert (found["member_id"], found["revision"]) == (f"{member.id:x}", revision)
    assert found["leader"] == f"{cluster.leader().id:x}"
    hashes = [run_quietly(HashKv, _core.request_hash_kv(access=access(member), revision=at)) for at in (0, revision)]
    assert hashes[0] == hashes[1]

    cluster.enable_auth()
    for user, denied in [(("root", "root"), False), (("root", "wrong"), True), (None, True)]:
        found = probe(member, user)
        assert (found["answers"], found["has_quorum"], found["denied"]) == (True, True, denied), found

    other.kill()
    impatient = ClusterAccess([member.client_url], None, None, 10, 1)
    assert not run_quietly(dict, _core.request_status(access=impatient))["has_quorum"]


def test_finds_an_etcd_that_waits_for_the_lock_of_its_database(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    [member] = cluster.members
    cluster.start()
    revision = connect(cluster).put(b"key", b"value")
    cluster.stop()
    stopped = inspect_data_dir(member.data_dir)
    assert (stopped.highest_revision, stopped.last_write_index) == (revision, stopped.last_index)

    with member.db.open("rb") as database:
        fcntl.flock(database, fcntl.LOCK_EX)
        assert _core.find_users(str(member.data_dir)) == []
        member.start(wait=False)
        wait_until(lambda: _core.find_users(str(member.data_dir)) == [f"etcd (pid {member.pid})"])
    member.wait()
    assert _core.find_users(str(member.data_dir / "absent")) == []


@pytest.fixture
def crashing(tmp_path):
    """The URL and `Tls` of a server that ends during the first handshake.

    etcd listens before it reads its data. A real one can't be made to crash at this moment.
    """
    trustme.CA().cert_pem.write_to_path(tmp_path / "ca.crt")
    listener = socket.create_server(("127.0.0.1", 0))
    url = f"https://127.0.0.1:{listener.getsockname()[1]}"

    def crash():
        with listener:
            select.select([listener], [], [], 60)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(crash)
        yield url, Tls(cacert=tmp_path / "ca.crt")


def test_server_that_crashes_during_the_handshake_has_not_denied_access(crashing):
    url, tls = crashing

    found = run_quietly(dict, _core.request_status(access=ClusterAccess([url], tls, None, 10, 10)))

    assert (found["answers"], found["denied"]) == (False, False)
    assert "refused" in found["error"]


def test_diagnosis_does_not_blame_the_certificate_for_such_a_crash(crashing):
    url, tls = crashing

    [found] = diagnose(endpoints=url, tls=tls).endpoints

    assert (found.reachable, found.denied) == (False, False)
    assert "refused" in found.error
