"""Measures how long `recover` leaves a cluster of kubeadm without an API server: `make bench NAME=control_plane`.

Three real control-plane nodes are recovered, and restarted by hand, first with a new cluster and then with more data.
In between, they are recovered once after etcd has crashed again and again.
"""

from __future__ import annotations

import itertools
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import pytest

from fill import KEYS
from report import Run, format_table
from runner import Benchmark, create_parser, open_benchmark
from support.machines.kubeadm.cluster import KubeadmCluster
from support.machines.kubeadm.node import ETCDCTL
from support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable

    from support.machines.kubeadm.node import Node

BACKUP = "/root/etcd.tar.zst"
NEW = "a new cluster"
FULL_MIB, CRASH_MINUTES = 1178, 20
"""The size of the filling, and the time of the crashes, with the default number of keys."""

STOP = """
mkdir -p /etc/kubernetes/stopped; mv /etc/kubernetes/manifests/*.yaml /etc/kubernetes/stopped/
while pkill -KILL -x 'etcd|kube-(apiserver|controller|scheduler)'; do sleep 0.05; done
"""
DAMAGE = "pkill -STOP -x etcd; truncate --size=8K /var/lib/etcd/member/snap/db; pkill -KILL -x etcd"
START = "mv /etc/kubernetes/stopped/*.yaml /etc/kubernetes/manifests/"
STARTS = {"by hand": START, "by hand, with the kubelet": f"systemctl restart kubelet; {START}"}


def is_ready(node: Node, context: ssl.SSLContext) -> bool:
    """Return whether the API server of a node serves, which it does only with its etcd."""
    with suppress(OSError):
        return node.machine.get(f"https://{node.ip}:6443/readyz", context, timeout=1) == "ok"
    return False


def measure(bench: Benchmark, cluster: KubeadmCluster, title: str, procedure: Callable[[], object]) -> None:
    """Record the longest time during a procedure in which no API server was ready."""
    context = ssl.create_default_context(cafile=cluster.planes[0].host_path("/etc/kubernetes/pki/ca.crt"))
    ended, successes = threading.Event(), [time.monotonic()]

    def watch(node: Node) -> None:
        while not ended.wait(0.1):
            successes.extend([time.monotonic()] * is_ready(node, context))

    with ThreadPoolExecutor(len(cluster.planes)) as pool:
        pool.map(watch, cluster.planes)
        try:
            procedure()
            for node in cluster.planes:
                wait_until(partial(is_ready, node, context), timeout=900)
            successes.append(time.monotonic())
        finally:
            ended.set()
    bench.record(title, Run(max(after - before for before, after in itertools.pairwise(sorted(successes)))))
    cluster.run_on_each(lambda node: node.run("rm -rf /var/lib/etcd/recovery-*"))


def restart(cluster: KubeadmCluster, start: str) -> None:
    """Kill the pods on all nodes at once, and start them at once."""
    for script in (STOP, start):
        cluster.run_on_each(lambda node, script=script: node.run(script))  # type: ignore[misc]


def fill(node: Node, mib: int) -> None:
    """Write values of one MiB next to the objects."""
    put = f"{ETCDCTL} put /filling/{{}} < <(head --bytes=1M /dev/urandom)"
    node.run(f"seq {mib} | xargs --max-procs=2 -I {{}} bash -c '{put}'")


def compare(bench: Benchmark, cluster: KubeadmCluster, size: str) -> list[str]:
    """Return one row of the table."""
    first = cluster.planes[0]
    first.run(f"rm -f {BACKUP}; dcos-etcdctl backup {BACKUP}")
    procedures: dict[str, Callable[[], object]] = {
        "recover": partial(first.run, f"dcos-etcdctl recover {BACKUP} --yes"),
        **{title: partial(restart, cluster, start) for title, start in STARTS.items()},
    }
    bench.repeat([partial(measure, bench, cluster, f"{size}: {title}", one) for title, one in procedures.items()])
    return describe(bench, size, size)


def recover_after_crashes(bench: Benchmark, cluster: KubeadmCluster, minutes: float) -> list[str]:
    """Return the row for a recovery while the kubelets pause before each start. The time counts from the command on."""
    row = f"after {minutes:g} minutes of `CrashLoopBackOff`"
    cluster.run_on_each(lambda node: node.run(DAMAGE))
    time.sleep(60 * minutes)
    measure(bench, cluster, f"{row}: recover", partial(cluster.planes[0].run, f"dcos-etcdctl recover {BACKUP} --yes"))
    return describe(bench, row, NEW)


def describe(bench: Benchmark, row: str, compared: str) -> list[str]:
    """Return the time of `recover` in a row, next to the restarts by hand in the row `compared`."""
    recover, by_hand = bench[f"{row}: recover"].wall, [bench[f"{compared}: {title}"].wall for title in STARTS]
    return [row, *(f"{seconds:.1f}" for seconds in (recover, *by_hand)), f"{recover / min(by_hand):.2f}"]


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__)
    try:
        with open_benchmark(parser, gib=14) as bench, KubeadmCluster(bench.directory, ("cp1", "cp2", "cp3")) as cluster:
            cluster.create()
            rows = [
                compare(bench, cluster, NEW),
                recover_after_crashes(bench, cluster, CRASH_MINUTES * bench.options.keys / KEYS),
            ]
            if mib := FULL_MIB * bench.options.keys // KEYS:
                fill(cluster.planes[0], mib)
                rows.append(compare(bench, cluster, f"{mib:,} MiB more"))
            print(format_table(["seconds without an API server", "`recover`", *STARTS, "ratio to the faster"], rows))
    except pytest.skip.Exception as missing:
        parser.exit(1, f"{missing}\n")


if __name__ == "__main__":
    main()
