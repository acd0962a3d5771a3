"""A local cluster that `recover` and `replace-member` reach through the stand-in for `docker`."""

from contextlib import contextmanager

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, wait_until_writes_are_applied
from support.local_docker import local_docker
from support.waiting import TIMEOUT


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
    def refuses(self, message):
        """Expects an error before any member is stopped or started."""
        processes = [member.pid for member in self.members]
        with fails(message, "unchanged"):
            yield
        assert [member.pid for member in self.members] == processes


@contextmanager
def fails(message, outcome):
    with pytest.raises(dcos_etcd.RecoveryError, match=message) as failure:
        yield
    assert failure.value.outcome == outcome, failure.value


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
