"""An operator who does what the emergency page says: run `diagnostic`, follow the first finding, and repeat."""

from __future__ import annotations

import json
import re
import shlex
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dcos_etcd._cluster.recover import api
from recover.sites import BACKUP
from support.command_line import check_diagnostic
from support.machines.hosts import as_operator
from support.waiting import TIMEOUT, wait_until

if TYPE_CHECKING:
    from recover.sites import Site

DIAGNOSTIC = "dcos-etcdctl diagnostic"

MAX_STEPS = 10

_FIREWALL = "there, and the firewall"


@dataclass
class Operator:
    """`steps` has the id of each finding that was followed, and its command. `log` has all that was printed."""

    site: Site
    steps: list[tuple[str, str]] = field(default_factory=list)
    log: list[str] = field(default_factory=list)
    messages: list[str] = field(default_factory=list)
    """The stderr of each pasted command. In `log`, the JSON repeats these warnings and errors."""
    has_named_loss: bool = False
    patience: float = TIMEOUT
    """Seconds for a step."""

    def diagnose(self, member, command=DIAGNOSTIC):
        """Return the first finding of an unhealthy cluster."""
        done = member.machine.run("sh", "-c", f"{command} -w json --command-timeout=2s --dial-timeout=2s")
        check_diagnostic(shlex.split(command), done)
        self.log.append(f"{member.name}$ {command}\n{done.stderr}")
        report = json.loads(done.stdout)
        assert done.returncode == (0 if report["healthy"] else 1), done.stderr
        first = next(iter(report["findings"]), None)
        self.log.append(json.dumps(first, indent=1))
        self.has_named_loss |= any(one["id"] == "started-empty" for one in report["findings"])
        # The operator has read of the loss, and restores no backup for it.
        if first and first["id"] == "started-empty" and not report["healthy"] and not self.choose(first):
            return self.diagnose(member, f"{command} --accept started-empty")
        # A cluster serves even if some of its members can't call each other, so that is only a warning.
        if any(one["id"] == "peers-would-fail" and _FIREWALL in one["evidence"] for one in report["findings"]):
            self._use_hands({"id": "peers-would-fail", "advice": "Check the network"})
        # A member that serves alone only gets a warning, which says to compare it with its old peers.
        is_alone = any(one["id"] == "old-peers-calling" for one in report["findings"])
        if report["healthy"] and is_alone and command == DIAGNOSTIC:
            hosts = ",".join(one.ip for one in self.site.members)
            return self.diagnose(member, f"{DIAGNOSTIC} --all-members --hosts {hosts}")
        return None if report["healthy"] else first

    def diagnose_all(self, member):
        """Return the first finding on a member, or that of the command which it advises."""
        finding = self.diagnose(member)
        commands = list_unconditional(finding["advice"]) if finding else []
        is_open = commands and "--all-members" in commands[0]
        return self.diagnose(member, commands[0]) if is_open and not self._use_hands(finding) else finding

    def repair(self, *first):
        """Follow the advice until each member says that the cluster is healthy. `first` are asked before the others."""
        members = list(dict.fromkeys((*first, *self.site.members)))

        def is_healthy():
            for member in (one for one in members if one.machine.is_on):
                if finding := self.diagnose_all(member):
                    self.follow(member, finding)
                    return False
            return True

        for _ in range(MAX_STEPS):
            count = len(self.steps)
            try:
                state = wait_until(
                    lambda old=count: "healthy" if is_healthy() else len(self.steps) > old, self.patience
                )
            except AssertionError as error:
                error.add_note("\n".join([f"after the steps {self.steps}:", *self.log[-4:]]))
                raise
            if state == "healthy":
                return [command for _, command in self.steps]
        raise AssertionError("\n".join(["there is no way out", *self.log]))

    def follow(self, member, finding):
        machine = self._find(finding.get("host"), member)
        if finding["id"] == "force-new-cluster":
            self.steps.append((finding["id"], "by hand"))
            machine.configure({"force-new-cluster": None})
        elif not self._use_hands(finding):
            for command in self.choose(finding):
                if "--all-members" not in command:
                    self.steps.append((finding["id"], command))
                    self._paste(machine, command)

    def choose(self, finding):
        """Return the commands to run."""
        if "Only you can say which copy is right" in finding["advice"]:  # the judge's own choice comes last
            return list_unconditional(finding["advice"].rpartition("Only if the keys of")[2])
        # No test can give a machine its old address back, and each machine of a site is meant to be a member.
        conditions = "Only if the listed addresses are wrong|belongs to this cluster"
        return list_unconditional(re.split(conditions, finding["advice"])[-1])

    def _use_hands(self, finding):
        """Switch the machines on, and repair the network, if the advice says so."""
        if "heck the network" not in finding["advice"]:
            return False
        off = [one for one in self.site.members if not one.machine.is_on]
        for member in off:
            self.site.power_on(member)
        cut = [one for one in self.site.members if one.machine.run_checked("ip", "route", "show", "type", "blackhole")]
        for member in cut:
            member.machine.run_checked("ip", "route", "flush", "type", "blackhole")
        one_way = [one for one in self.site.members if has_one_way_fault(one)]
        for member in one_way:
            while has_one_way_fault(member):
                member.machine.run_checked("ip", "rule", "delete", "blackhole")
        self.steps += [(finding["id"], "by hand")] if off or cut or one_way else []
        return bool(off or cut or one_way)

    def _paste(self, member, command):
        is_planned = re.match("dcos-etcdctl (recover|replace-member)", command)
        typed = f"{command} --yes -w json" if is_planned else command
        if " recover BACKUP" in command:  # only the workstation has it
            words = typed.replace("BACKUP", BACKUP).split()
            done = self.site.workstation.machine.run(*as_operator(*words), timeout=self.patience)
        else:
            # Such a command waits until its own time limit for members that have failed after its plan.
            patience = self.patience + (api.TIMEOUT if is_planned else 0)
            done = member.machine.run("sh", "-c", typed, timeout=patience)
        self.log.append(f"{member.name}$ {command}\n{done.stdout}{done.stderr}")
        self.messages.append(done.stderr)
        if is_planned:
            assert done.stdout, self.log[-1]
            # A person would answer yes to the risks of an advised command.
            if codes := re.findall(r"--accept (\S+)", done.stderr.partition("if this is intended, run: ")[2]):
                assert "--accept" not in command, self.log[-1]
                self._paste(member, " --accept ".join([command, *codes]))
                return
            self.has_named_loss |= names_loss(json.loads(done.stdout), done.stderr)
        for host, put_back in dict.fromkeys(re.findall(r'old data of (\S+) has, run there: "([^"]+)"', done.stderr)):
            self._paste(self._find(host, member), put_back.replace("--dry-run", "--yes"))
        if _FIREWALL in done.stderr:
            self._use_hands({"id": "refusal", "advice": "Check the network"})
        # One machine can't see that it has writes which the others lack. `replace-member` does, and refuses.
        refusal = re.search(r'"([^"]+)" says which timeline to keep', done.stderr)
        if refusal and "--hosts" not in command and (finding := self.diagnose(member, refusal[1])):
            self.follow(member, finding)
        if way_on := re.search(r'its old data is kept\. Run "([^"]+)"', done.stderr):
            self._keep_following(member, way_on[1])

    def _keep_following(self, member, command):
        """Repeat one diagnosis, as its advice says."""

        def is_done():
            assert len(self.steps) <= MAX_STEPS, "\n".join(["there is no way out", *self.log])
            if finding := self.diagnose(member, command):
                self.follow(member, finding)
            return not finding

        wait_until(is_done, self.patience + api.TIMEOUT)

    def _find(self, host, default):
        return next(one for one in self.site.members if host in (one.name, one.ip)) if host else default


def has_one_way_fault(member):
    return "blackhole" in member.machine.run_checked("ip", "rule", "show")


def names_loss(output, stderr):
    """Return whether `recover` or `replace-member` has said that writes are lost, or that the loss is unknown.

    The report counts after etcd was stopped, so it overrules the plan. A replacement has no count, and the JSON of a
    failed command has neither plan nor report: both name a loss only in a message.
    """
    lost_revisions = output.get("report", {}).get("lost_revisions", 0)
    is_in_message = re.search("stay in its old data|; the cluster has lost ", stderr)
    return lost_revisions is None or lost_revisions > 0 or bool(is_in_message)


def list_unconditional(advice):
    """Return the lines with commands, up to the first condition."""
    text = re.split(r"\n(?:Only if|Without SSH)", advice)[0]
    return [line.strip() for line in text.splitlines() if line.startswith("  ")]
