"""Lives of healthy clusters, in which the scheduled job must never fail.

Each life changes its cluster, and yields whenever the job is due. It can yield flags for that run.
"""

import json
import re
import shlex
import subprocess
import sys
from datetime import timedelta

from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags, environment
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.stores.age import KEYS
from support.waiting import wait_for_next_second

ROUNDS = 12
LIVES = {}


class Life:
    """A cluster and its job. With the library `faketime`, `interval` passes between two runs."""

    def __init__(self, cluster, directory, faketime, interval):
        self.cluster, self.directory, self.repository = cluster, directory, f"{directory}/backups/"
        self._faketime, self._interval, self._elapsed = faketime, interval, timedelta()
        self.runs, self.failures = 0, []
        self._last = None

    def put(self, prefix, names, value="value", lease=0):
        operations = [put_op(f"{prefix}{name}".encode(), value.encode(), lease) for name in names]
        for first in range(0, len(operations), 100):
            connect(self.cluster).transact(operations[first : first + 100])

    def delete(self, prefix):
        connect(self.cluster).transact([delete_op(prefix.encode(), prefix.encode() + b"\xff")])

    def call(self, *arguments):
        if self._faketime is None:
            return call_main(*arguments)
        clock = environment(LD_PRELOAD=str(self._faketime), FAKETIME=f"+{self._elapsed.total_seconds():.0f}")
        command = [sys.executable, "-m", "dcos_etcd", *arguments]
        return subprocess.run(command, env=clock, capture_output=True, text=True, check=False)

    def run_job(self, flags):
        if self._faketime is None:
            wait_for_next_second()
        self._elapsed += self._interval
        self._last = self.call(
            "backup", self.repository, "--keep-daily=14", *cluster_flags(self.cluster.access), *flags or ()
        )
        self.runs += 1
        if self._last.returncode:
            self.failures.append((self.runs, self._last.stderr))

    def accept(self):
        """Runs the one command that the last run has advised. That run is meant to fail."""
        assert self._last.returncode == 1
        [flags] = set(re.findall(r"dcos-etcdctl check \S+ ((?:--accept\S* [\w-]+ ?)+)", self.failures.pop()[1]))
        done = self.call("check", self.repository, *shlex.split(flags))
        assert done.returncode == 0, done.stdout + done.stderr


def play(name, directory, faketime=None, interval=timedelta(hours=1), max_runs=None):
    """Returns the life after its last run, and after a final `check`."""
    story, members = LIVES[name]
    with Cluster(members, extra_args=QUICK_START if members == 1 else ["--strict-reconfig-check=false"]) as cluster:
        life = Life(cluster, directory, faketime, interval)
        for flags in story(life):
            if life.runs == max_runs:
                break
            life.run_job(flags)
        if (check := life.call("check", life.repository)).returncode:
            life.failures.append(("check", check.stdout + check.stderr))
    return life


def life_of(members):
    def add(story):
        LIVES[story.__name__] = (story, members)
        return story

    return add


def put_objects(life, resource, kind, names, lease=0):
    value = json.dumps({"kind": kind, "apiVersion": "v1", "metadata": {"name": "name"}})
    life.put(f"/registry/{resource}/", names, value, lease)


@life_of(1)
def five_keys(life):
    for number in range(ROUNDS):
        life.put("/config/", range(5), f"version {number // 4}")
        yield


@life_of(1)
def no_keys(_):
    yield from [None] * 4


@life_of(1)
def kubernetes_jobs_and_events(life):
    put_objects(life, "configmaps/kube-system", "ConfigMap", range(60))
    for number in range(ROUNDS):
        life.delete("/registry/pods/")
        put_objects(life, "pods/default", "Pod", (f"job-{number}-{pod}" for pod in range(15)))
        lease = connect(life.cluster).grant_lease(3600)
        put_objects(life, "events/default", "Event", (f"{number}-{n}" for n in range(300 * (number % 2))), lease)
        yield
        connect(life.cluster).call("lease/revoke", {"ID": lease})


@life_of(1)
def namespace_churn(life):
    put_objects(life, "configmaps/kube-system", "ConfigMap", range(60))
    for number in range(ROUNDS):
        life.delete(f"/registry/secrets/preview-{number - 3}/")
        put_objects(life, f"secrets/preview-{number}", "Secret", range(20 + 30 * (number % 3)))
        yield


@life_of(1)
def patroni(life):
    life.put("/service/pg/", ["config", "initialize", "history", "status"])
    for number in range(ROUNDS):
        lease = connect(life.cluster).grant_lease(3600)
        life.put("/service/pg/", ["leader", "members/a", "members/b"], f"term {number}", lease)
        life.put("/service/pg/", ["status"], str(number))
        yield
        connect(life.cluster).call("lease/revoke", {"ID": lease})


@life_of(1)
def discovery(life):
    for number in range(ROUNDS):
        lease = connect(life.cluster).grant_lease(3600)
        life.put("/services/", (f"{number}-{instance}" for instance in range(40)), lease=lease)
        yield
        connect(life.cluster).call("lease/revoke", {"ID": lease})


@life_of(1)
def calico_rollouts(life):
    life.put("/calico/resources/nodes/", range(20))
    for number in range(ROUNDS):
        if number % 3 == 0:
            life.delete("/calico/resources/workloadendpoints/")
            life.put("/calico/resources/workloadendpoints/", (f"{number}-{pod}" for pod in range(120)))
        yield


@life_of(1)
def nightly_scale_down(life):
    life.put("/config/", range(20))
    for number in range(ROUNDS):
        life.delete("/workers/") if number % 4 == 3 else life.put("/workers/", range(150))
        yield


@life_of(1)
def queue(life):
    life.put("/config/", range(10))
    for number in range(ROUNDS):
        life.delete(f"/queue/{number - 2}/")
        life.put(f"/queue/{number}/", range(200 if number % 3 == 0 else 5))
        yield


@life_of(1)
def bare_queue_with_backlog(life):
    """If a cluster has nothing but a queue, the end of a backlog looks like a wipe."""
    for number in range(ROUNDS):
        if is_drained := number % 4 == 3:
            life.delete("/queue/")
        life.put(f"/queue/{number}/", range(50))
        yield
        if is_drained:
            life.accept()


@life_of(1)
def clean_up(life):
    life.put("/config/", range(30))
    for number in range(ROUNDS):
        life.delete("/sessions/") if number % 5 == 4 else life.put(f"/sessions/{number}/", range(40))
        yield


@life_of(1)
def same_keys_rewritten(life):
    for number in range(ROUNDS):
        if number % 3 == 0:
            life.delete("/config/")
            life.put("/config/", range(100))
        yield


@life_of(1)
def blue_green_with_overlap(life):
    for number in range(0, ROUNDS, 4):
        life.put(f"/release-{number}/", range(100))
        yield from [None] * 2
        life.delete(f"/release-{number - 4}/")
        yield from [None] * 2


@life_of(1)
def blue_green_at_once(life):
    life.put("/blue/", range(100))
    yield from [None] * 4
    life.put("/green/", range(100))
    life.delete("/blue/")
    yield
    # One run fails, so that a person looks. The later ones pass without a command.
    assert "[keys-replaced]" in life.failures.pop()[1]
    yield from [None] * 4


@life_of(1)
def new_age_key(life):
    life.put("/config/", range(30))
    old, new = (f"--recipient={key.public}" for key in KEYS[:2])
    yield from [[old], [old], [old, new], [old, new], [new]]
    life.accept()
    yield from [[new]] * 4


@life_of(1)
def stray_file_removed(life):
    life.put("/config/", range(30))
    (folder := life.directory / "pki").mkdir()
    for name in ("ca.crt", "ca.key", "ca.key.bak"):
        (folder / name).write_text(name)
    flags = [f"--recipient={KEYS[0].public}", f"--include={folder}"]
    yield from [flags] * 2
    (folder / "ca.key.bak").unlink()
    yield from [flags] * 4


@life_of(1)
def maintenance(life):
    life.put("/config/", range(100))
    for number in range(ROUNDS // 3):
        life.put("/config/", range(50), str(number))
        connect(life.cluster).compact(connect(life.cluster).read_revision())
        yield
        life.cluster.etcdctl("defrag")
        yield
        life.cluster.restart()
        yield


@life_of(1)
def intended_restores(life):
    life.put("/config/", range(100))
    for number in range(ROUNDS // 4):
        life.put(f"/before-{number}/", range(5))
        yield
        life.put(f"/mistake-{number}/", range(5))
        yield
        life.cluster.remove_data()
        life.cluster.restore(sorted((life.directory / "backups/snapshots").glob("*.tar.zst"))[-2])
        life.cluster.start()
        yield from [None] * 2


@life_of(3)
def member_replacement(life):
    life.put("/config/", range(100))
    yield from [None] * 2
    life.cluster.members[2].stop()
    life.cluster.wait()
    yield
    life.cluster.remove_member(life.cluster.members[2])
    yield
    life.cluster.add_member()
    yield from [None] * 2


@life_of(3)
def hosts_take_turns(life):
    life.put("/config/", range(100))
    for number in range(ROUNDS):
        life.put("/counter", [""], str(number))
        yield [f"--endpoints={life.cluster.endpoints[number % 3]}"]
