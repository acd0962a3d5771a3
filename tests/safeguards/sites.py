"""A local cluster that `recover` and `replace-member` reach through the stand-in for `docker`."""

import json
import shutil
from contextlib import closing, contextmanager
from functools import partial

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, get_tls_context, hash_kv, open_connection, wait_until_writes_are_applied
from support.file_trees import read_tree
from support.local_docker import local_docker
from support.waiting import TIMEOUT, repeat_until, wait_until

STATE_NAME = ".dcos-etcd"


class Site:
    """The containers are `a`, `b` and `c`. The only key is `saved` in the backup, and `live` in the cluster."""

    def __init__(self, cluster, docker, directory):
        self.cluster, self.members, self.docker = cluster, cluster.members, docker
        self.containers = ["a", "b", "c"][: len(self.members)]
        self.backup = directory / "etcd.tar.zst"
        docker.register(cluster, *self.containers)
        self.put("saved")
        dcos_etcd.backup(self.backup, **cluster.access)
        self.put("live")

    def put(self, value):
        connect(self.cluster).put(b"key", value.encode())
        wait_until_writes_are_applied(self.cluster)

    def read(self):
        """Returns the value that each running member serves."""
        self.cluster.wait()
        return [connect(self.cluster, url).range(b"key")[0].value.decode() for url in self.cluster.endpoints]

    def start(self, *members):
        for member in members:
            member.start(wait=False)
        self.cluster.wait()

    def stop(self, member):
        """Stops a member, and waits until the others serve without it."""
        member.stop()
        wait_until_writes_are_applied(self.cluster)

    def add_learner(self):
        connect(self.cluster).call("cluster/member/add", {"peerURLs": ["http://127.0.0.1:1"], "isLearner": True})
        self.cluster.restart()  # writes the list of members to the database

    def restart_alone(self, member, flag):
        """Stops the cluster, and starts one member once with a flag that makes it a cluster of its own."""
        self.cluster.stop()
        member.extra_args.append(flag)
        member.start()
        member.extra_args.remove(flag)

    def plan(self, **options):
        source = {} if "from_member" in options else {"path": self.backup}
        return dcos_etcd.plan_recovery(**source | {"containers": self.containers, "timeout": TIMEOUT} | options)

    def plan_resume(self, **options):
        return dcos_etcd.plan_resume(containers=self.containers, **options)

    def plan_undo(self, **options):
        return dcos_etcd.plan_undo(containers=self.containers, **options)

    def plan_replacement(self, **options):
        """Plans to replace the last member."""
        return dcos_etcd.plan_replacement(self.members[-1].name, containers=self.containers, **options)

    @contextmanager
    def refuses(self, message, error=dcos_etcd.RecoveryError):
        """Expects an error that leaves the processes, the keys, the members and the files as they were."""
        with self.unchanged():
            with pytest.raises(error, match=message) as failure:
                yield failure
            assert getattr(failure.value, "outcome", "unchanged") == "unchanged", failure.value

    @contextmanager
    def unchanged(self):
        """Expects the processes, the keys, the members and the files to be as they were before the block."""
        processes, served = [member.pid for member in self.members], self._read_served()
        stored, sides = self._read_stored(), self._list_sides()
        yield
        assert [member.pid for member in self.members] == processes
        assert self._read_stored() == stored
        assert self._list_sides() == sides
        # A member that was behind may be catching up with the others.
        repeat_until(self._read_served, served.issuperset)

    def _read_served(self):
        """Returns the hashes and the lists of members of the running members. Needs no quorum and no login."""
        context, served = get_tls_context(self.cluster), set()
        for member in self.members:
            if member.running:
                served.update(wait_until(partial(_ask_peer_port, member, context)))
        return served

    def _read_stored(self):
        stopped = [member.data_dir / "member" for member in self.members if not member.running]
        return {directory: read_tree(directory) for directory in stopped if directory.exists()}

    def _list_sides(self):
        """Returns the entries of the data directories, except for the one with the journals and the lock."""
        return {path for member in self.members for path in member.data_dir.glob("*") if path.name != STATE_NAME}


def _ask_peer_port(member, context):
    """Returns the hash of a member's keys and its list of members, or `None` while it is starting."""
    try:
        keys = hash_kv(open_connection(member.peer_url, context), 0)
        with closing(open_connection(member.peer_url, context)) as peer:
            peer.request("GET", "/members")
            listed = json.load(peer.getresponse())
    except ConnectionError:
        return None
    return keys, frozenset((entry["id"], entry.get("isLearner"), *entry["peerURLs"]) for entry in listed)


@contextmanager
def fails(message, outcome):
    with pytest.raises(dcos_etcd.RecoveryError, match=message) as failure:
        yield
    assert failure.value.outcome == outcome, failure.value


def outvote(site):
    """Leaves the last member stopped, with writes that the serving members lack."""
    lagging, wiped, _ = site.members
    site.cluster.start()
    site.stop(lagging)
    site.put("only here")
    site.put("saves the commit of the first")
    site.cluster.stop()
    shutil.rmtree(wiped.data_dir / "member")
    wiped.start(wait=False)
    wait_until(wiped.wal_dir.exists)
    site.start(lagging)
    for _ in range(10):
        site.put("later")


def put_at(site, member, key):
    """Writes a key through one member, whichever cluster it is in."""
    connect(site.cluster, member.client_url).put(key.encode(), b"1")


def fork(site):
    """Makes the last member a cluster of its own with the same id and one more write, while the others serve."""
    *others, last = site.members
    site.restart_alone(last, "--force-new-cluster")
    put_at(site, last, "only here")
    last.stop()
    site.start(*others)
    [entry] = [entry for entry in connect(site.cluster).call("cluster/member/list")["members"] if entry["name"] == "m3"]
    connect(site.cluster).call("cluster/member/remove", {"ID": entry["ID"]})
    site.put("live")
    last.start()


def find_side(member):
    """Returns the `member` directory that is not in use: the new data before the swap, and the old data after it."""
    [side] = member.data_dir.glob("recovery-*/member")
    return side


def list_risks(plan):
    assert plan.ok == (not plan.risks)
    return [risk.code for risk in plan.risks]


@contextmanager
def open_site(size, directory):
    with Cluster(size, extra_args=QUICK_START if size == 1 else ()) as cluster, local_docker(directory) as docker:
        yield Site(cluster, docker, directory)
