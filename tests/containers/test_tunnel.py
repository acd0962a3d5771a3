"""The commands that reach containers through the tunnel, with the stand-in for `docker`."""

import asyncio

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.diagnosing import LONG_TIMEOUT_VARIABLES
from support.etcd.gateway import wait_until_writes_are_applied
from support.local_docker import local_docker

ALL = {"containers": "a,b,c", "dial_timeout": 30, "command_timeout": 30}


@pytest.fixture
def cluster(tmp_path, request):
    with Cluster(3, tls=getattr(request, "param", False)) as started, local_docker(tmp_path) as docker:
        docker.register(started, "a", "b", "c")
        started.put("key", "old")
        wait_until_writes_are_applied(started)
        yield started


def run(*words, status=0):
    done = call_main(*words, "--containers=a,b,c", **LONG_TIMEOUT_VARIABLES)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
def test_compares_puts_back_and_reverts(cluster, tmp_path):
    before, after = tmp_path / "before.db", tmp_path / "after.db"
    dcos_etcd.backup(before, **cluster.access)
    cluster.put("key", "wrong")
    dcos_etcd.backup(after, **cluster.access)

    assert "+ wrong" in run("diff", before, "--values", status=1)
    run("revert", after, "--revisions=3", "--yes")
    assert cluster.get("key") == "old"
    run("put-back", after, "--prefix=key", "--yes")
    assert cluster.get("key") == "wrong"


@pytest.mark.slow
@pytest.mark.parametrize("cluster", [False, True], indirect=True)
def test_defragments_each_member_through_its_own_socket(cluster):
    report = dcos_etcd.defrag(**ALL)

    assert sorted(member.name for member in report.members if member.size_after) == [
        member.name for member in cluster.members
    ]
    assert {member.endpoint[-2:] for member in report.members} == {".a", ".b", ".c"}
    assert [warning for warning in report.warnings if "metrics" in warning] == []


def test_a_backup_names_the_member_that_is_left_out(cluster, tmp_path):
    cluster.members[0].stop()

    report = asyncio.run(aio.backup(tmp_path / "backup.db", **ALL))

    assert report.warnings[0].startswith("a was left out")
    with dcos_etcd.open(report.path) as snapshot:
        assert snapshot.get("key").value == b"old"


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ({"containers": "a b"}, "commas"),
        ({"containers": "a", "endpoints": "http://127.0.0.1:1"}, "endpoints"),
        ({"containers": "a", "context": "prod"}, "statefulset"),
        ({"statefulset": "apps/etcd", "context": ""}, "context"),
    ],
)
def test_refuses_arguments_that_contradict_each_other(tmp_path, arguments, named):
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=named):
        dcos_etcd.backup(tmp_path / "backup.db", **arguments)


def test_a_wrong_type_is_named():
    with pytest.raises(TypeError, match="client_tls"):
        dcos_etcd.open_tunnel(containers="a", client_tls="ca.crt")
