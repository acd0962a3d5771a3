"""What the tests of restores by hand share: a running cluster with a backup, and the shortest commands."""

import shlex
from contextlib import contextmanager

import dcos_etcd
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.file_trees import read_tree

BILLION = 1_000_000_000
THREE = "m1=http://127.0.0.1:1380,m2=http://127.0.0.1:2380,m3=http://127.0.0.1:3380"


class Scene:
    """A running cluster whose key `/app/owner` is `alice`."""

    def __init__(self, etcd_cluster, directory, size=1, flags=()):
        self.cluster, self.directory = etcd_cluster(size, extra_args=[*QUICK_START, *flags]), directory
        self.members, self.file, self.repository = self.cluster.members, directory / "etcd.tar.zst", directory / "repo"
        self.cluster.start()
        self.put("/app/owner", "alice")

    def put(self, key, value, lease=0):
        return connect(self.cluster).put(key.encode(), value.encode(), lease)

    def hold(self, key, value):
        """Writes a key with a new lease, and returns that lease. `{lease}` in the key stands for its id."""
        lease = connect(self.cluster).grant_lease(600)
        self.put(key.format(lease=f"{lease:x}"), value, lease)
        return lease

    def release(self, lease):
        self.cluster.etcdctl("lease", "revoke", f"{lease:x}")

    def save(self, path=None):
        return dcos_etcd.backup(path or self.file, **self.cluster.access).path

    def restore(self, *flags, path=None, member=None):
        """Runs `restore --replace` for one member, by default the first."""
        member = member or self.members[0]
        peers = ",".join(f"{name}={url}" for name, url in self.cluster.initial_cluster.items())
        place = ["--data-dir", member.data_dir, "--replace", "--name", member.name, "--initial-cluster", peers]
        return call_main("restore", path or self.file, *place, *flags)

    def restore_all(self, *flags, path=None):
        """Stops the cluster, and restores each member, which must succeed."""
        self.cluster.stop()
        for member in self.members:
            done = self.restore(*flags, path=path, member=member)
            assert done.returncode == 0, done.stderr

    def read_owner(self):
        self.cluster.start()
        return self.cluster.get("/app/owner")


@contextmanager
def unchanged(directory):
    before = read_tree(directory)
    yield
    assert read_tree(directory) == before


def list_risks(done):
    """Returns the codes of the risks that have stopped a command."""
    lines = [line for line in done.stderr.splitlines() if line.startswith("dcos-etcdctl: risk: ")]
    assert done.returncode == (1 if lines else 0), done.stderr
    return [line.rpartition("[")[2].removesuffix("]") for line in lines]


def follow_hint(done):
    """Runs the command that accepts the risks."""
    return call_main(*shlex.split(done.stderr.rpartition("if this is intended, run: dcos-etcdctl ")[2]))
