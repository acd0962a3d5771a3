"""One round with two faults on a real cluster. Only printed advice repairs it, and etcdctl and the workloads judge.

In a third of the rounds, the first fault is a recovery that was killed at a random step.
"""

import random
import re
from dataclasses import dataclass, field

from kubeadm.steps import EMERGENCY, as_site, back_up, wait_for_health
from recover.coordinators import Coordinator, Point
from recover.following import Operator
from recover.sites import BACKUP
from support.machines.kubeadm.node import ETCDCTL, SLOW, wait_until

_FREEZE, _KILL = "pkill -STOP -x etcd", "pkill -KILL -x etcd"

SCRIPTS = {
    "stopped runtime": f"systemctl stop containerd; {_KILL}",
    "stopped kubelet": f"systemctl stop kubelet; {_KILL}",
    "restarted kubelet": "systemctl restart kubelet",
    "moved manifest": EMERGENCY["What differs on your platform"][0].text,
    "wiped": f"{_FREEZE}; rm -r /var/lib/etcd/member; {_KILL}",
    "cut database": f"{_FREEZE}; truncate --size=8K /var/lib/etcd/member/snap/db; {_KILL}",
    "no WAL": f"{_FREEZE}; rm -r /var/lib/etcd/member/wal; {_KILL}",
}

FAULTS = (*SCRIPTS, "stopped runtime", "reboot", "reboot", "off")


@dataclass
class NodeOperator(Operator):
    dice: random.Random = field(default_factory=random.Random)

    def choose(self, finding):
        if finding["id"] == "recovery-unfinished":
            self._use_hands({"id": finding["id"], "advice": "Check the network"})
            return [self.dice.choice(re.findall(r"(?m)^  (dcos-etcdctl recover .*)", finding["advice"]))]
        return super().choose(finding)

    def diagnose_all(self, member):
        """Go to another node if the advice says so."""
        finding = super().diagnose_all(member)
        if not finding or "other control-plane nodes" not in finding["advice"]:
            return finding
        self._use_hands({"id": finding["id"], "advice": "Check the network"})
        other = next(one for one in reversed(self.site.members) if one is not member)
        finding = super().diagnose_all(other)
        return finding and finding | {"host": finding.get("host") or other.ip}

    def _paste(self, member, command):
        """Also start the programs that a refusal names."""
        super()._paste(member, command)
        for host, start in re.findall(
            r'([\d.]+): the [\w ]+ does not run.*? it: "(systemctl restart \w+)"', self.messages[-1]
        ):
            self._find(host, None).run(start)


class Round:
    def __init__(self, cluster, seed):
        self.cluster, self.seed, self.dice = cluster, seed, random.Random(seed)
        self.site = as_site(cluster)
        self.operator = NodeOperator(self.site, patience=SLOW, dice=self.dice)
        self.faults, self.rebooted, self.acknowledged, self.count = [], [], set(), 0

    def run(self):
        cluster, first = self.cluster, self.cluster.planes[0]
        old = cluster.add_workload()
        processes = {node: node.list_workloads()[old] for node in cluster.nodes}
        self.write()
        saved = set(self.acknowledged)
        back_up(cluster)
        self.write()
        for cause in (self.kill_recovery if self.seed % 3 == 0 else self.break_nodes, self.break_nodes):
            cause()
            self.write()
        keeps_quorum = self.seed % 3 and len({fault.split()[-1] for fault in self.faults}) == 1
        has_damage = any(fault.startswith(("wiped", "cut", "no WAL")) for fault in self.faults)

        self.operator.repair(*self.dice.sample(cluster.planes, 3))

        commands = " ".join(command for _, command in self.operator.steps)
        assert not (keeps_quorum and " recover " in commands)
        assert has_damage or not re.search("recover --from|replace-member", commands)
        wait_for_health(cluster)
        for node in cluster.planes:
            keys = set(node.run(f"{ETCDCTL} get --prefix --keys-only /round/{self.seed}/").split())
            assert (saved if self.operator.has_named_loss else self.acknowledged) <= keys
        cluster.add_workload()
        # The first node starts an empty cluster by itself, and the kubelets that ask it end their pods.
        for node in (one for one in cluster.nodes if one not in self.rebooted and "wiped cp1" not in self.faults):
            assert node.list_workloads().get(old) == processes[node]
        first.run("kubectl delete deployments --all")
        wait_until(lambda: not any(node.list_workloads() for node in cluster.nodes))
        cluster.run_on_each(lambda node: node.run("rm -rf /var/lib/etcd/recovery-* /etc/kubernetes/stopped"))

    def kill_recovery(self):
        point = Point(self.dice.choice(["stop", "exchange", "start", "finish"]), self.dice.randrange(2))
        self.faults.append(f"recover killed at {point}")
        with Coordinator(self.site, point, BACKUP) as coordinator:
            coordinator.kill()

    def break_nodes(self):
        name, running = self.dice.choice(FAULTS), [one for one in self.cluster.planes if one.machine.is_on]
        # One node stays on, for `diagnostic`.
        count = min(self.dice.choice((1, 1, 2)), len(running) - (name == "off"))
        for node in self.dice.sample(running, count):
            self.faults.append(f"{name} {node.name}")
            if name in SCRIPTS:
                node.machine.run("sh", "-c", SCRIPTS[name])
                continue
            self.rebooted.append(node)
            node.power_off()
            if name == "reboot":
                node.power_on()

    def write(self):
        """Write through each member that accepts it."""
        for node in (one for one in self.cluster.planes if one.machine.is_on):
            self.count += 1
            key = f"/round/{self.seed}/{self.count}"
            if node.machine.run("sh", "-c", f"{ETCDCTL} --command-timeout=1s put {key} value").returncode == 0:
                self.acknowledged.add(key)
