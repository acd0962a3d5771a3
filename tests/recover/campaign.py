"""One round of a recovery with two faults, while clients write. Only printed advice is followed, and etcdctl judges.

The first fault interrupts the recovery at a random step. The second one is what people and machines do next.
"""

from __future__ import annotations

import itertools
import json
import random
import re
import shlex
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.client import HTTPException
from typing import TYPE_CHECKING

from recover.coordinators import Coordinator, Point
from recover.replacing import replace
from recover.sites import lose_data
from support.command_line import has_crashed
from support.docs.documents import group_code_blocks
from support.etcd.gateway import GatewayError, encode_base64
from support.machines.hosts import TEMPORARY
from support.machines.namespaces import MachineError
from support.paths import ROOT
from support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from subprocess import CompletedProcess

    from recover.sites import Site
    from support.machines.etcd_machines import ManagedMachine

BACKUP = f"{TEMPORARY}/round.tar.zst"
TIMEOUT = "--timeout=15s"
MAX_COMMANDS = 10

REPLACE_STEPS = [block.text for block in group_code_blocks(ROOT / "docs/guide/replace-member.md")["Without SSH"]]

FIRST_FAULTS = ("kill the coordinator", "kill the coordinator", "kill an agent", "cut a connection", "power off")
SECOND_FAULTS = ("start one", "start two", "start all", "reboot", "lose a volume", "move the data", "replace", "crash")


@dataclass
class Round:
    """The state of one round. `log` has what was done and printed, and `outcome` a summary for a table."""

    site: Site
    seed: int
    log: list[str] = field(default_factory=list)
    outcome: Counter[str] = field(default_factory=Counter)
    acknowledged: list[tuple[str, str]] = field(default_factory=list)
    """Each key with the id of the cluster that has acknowledged it."""
    named_loss: float = 0
    commands: int = 0

    def run(self) -> None:
        self.dice = random.Random(self.seed)
        self.site.back_up(BACKUP)
        with self._writing():
            self._interrupt(self._prepare())
            self._repair()
        self._judge()

    # The faults

    def _prepare(self) -> list[str]:
        """Choose what the operator does, and return the arguments of `recover`."""
        action = self.dice.choice(["backup", "backup", "survivor", "undo"])
        self._note(action)
        wait_until(lambda: len(self.acknowledged) > 5)
        if action == "survivor":
            survivor, *others = self.dice.sample(self.site.members, 3)
            self.site.group.run_on_each(lambda one: one.crash("etcd"), others)
            survivor.systemctl("stop", "etcd")
            # The others may have crashed with a write that had not reached the survivor. Its loss must then be named.
            return [f"--from-member={survivor.name}", "--accept=survivor-behind"]
        if action == "undo":
            assert self._recover(BACKUP, "--yes", self.site.hosts).returncode == 0, self.log
            return ["--undo"]
        return [BACKUP]

    def _interrupt(self, words: list[str]) -> None:
        calls = ["reverse"] if "--undo" in words else ["stage", "begin"]
        call = self.dice.choice([*calls, "stop", "exchange", "exchange", "start", "finish"])
        point = Point(call, self.dice.randrange(2 if call == "stop" else 3))
        first, second = self.dice.choice(FIRST_FAULTS), self.dice.choice(SECOND_FAULTS)
        victim = self.dice.choice(self.site.members)
        self.log.append(f"at {point}, on {victim.name}")
        self.commands += 1
        with Coordinator(self.site, point, *words, self.site.hosts, TIMEOUT) as coordinator:
            self._note(first)
            if first == "kill the coordinator":
                coordinator.kill()
            elif first == "kill an agent":
                victim.machine.run("pkill", "-KILL", "--full", "dcos_etcd agent$")
            elif first == "power off":
                self.site.power_off(victim)
            else:
                victim.machine.run("pkill", "-KILL", "--full", "^sshd.*admin")
            self._note(second)
            self._meddle(second)
            self._read(coordinator.finish())

    def _meddle(self, fault: str) -> None:
        members = self.dice.sample(self._running(), len(self._running()))
        victim = members[0]
        if fault.startswith("start") or fault == "replace":
            for member in members[: {"start one": 1, "start two": 2}.get(fault)]:
                member.systemctl("start", "--no-block", "etcd")
            self._let_clients_write()
        if fault == "reboot":
            self.site.power_off(victim)
            self.site.power_on(victim)
        elif fault == "lose a volume":
            lose_data(victim)
        elif fault == "move the data":
            victim.machine.run("sh", "-c", 'systemctl stop etcd; mv /var/lib/etcd/member "$(mktemp -d)"')
        elif fault == "crash":
            victim.crash("etcd")
        elif fault == "replace" and len(serving := self._find_serving(members[1:])) == 2:
            self._replace(victim, serving)
        self.log.append(f"second fault on {victim.name}")

    def _let_clients_write(self) -> None:
        """Give a cluster that may have a quorum the time to acknowledge some writes."""
        count = len(self.acknowledged)
        for _ in range(40):
            if len(self.acknowledged) < count + 5:
                self._ended.wait(0.1)

    # The operator

    def _repair(self) -> None:
        """Follow the advice of `diagnostic`, of the errors and of the emergency page, until the cluster is healthy."""
        is_patient = self.dice.random() < 0.5
        for _ in range(MAX_COMMANDS):
            if command := self._find_advice():
                self._follow(command, may_skip=not is_patient)
                is_patient = True
            elif not self._power_on() and self._use_emergency_page():
                return
        raise AssertionError("\n".join(["there is no way out", *self.log]))

    def _find_advice(self) -> list[str] | None:
        for member in self._running():
            done = member.machine.run("dcos-etcdctl", "diagnostic", "-w", "json", "--command-timeout=1s")
            for finding in json.loads(done.stdout)["findings"]:
                if finding["id"] == "recovery-unfinished":
                    commands = re.findall(r"(?m)^  dcos-etcdctl recover (.*)", finding["advice"])
                    return [*shlex.split(self.dice.choice(commands)), "--yes"]
        return None

    def _follow(self, words: list[str], *, may_skip: bool) -> None:
        """Run a command, and those that its errors name. No error may advise what has just failed in the same way."""
        errors: list[str] = []
        if not may_skip:
            self._power_on()
        while (done := self._recover(*words)).returncode != 0:
            error = done.stderr.partition("error: ")[2]
            assert error not in errors, "\n".join(["the advice repeats itself", *self.log])
            errors.append(error)
            if found := re.search(r"add --without ([\w,]+)", error):
                words = [*words, f"--without={found[1]}"]
            elif "Repeat this command with --undo" in error:
                words = ["--undo" if word == "--resume" else word for word in words]
            elif "Start a new recovery" in error:
                self._power_on()
                words = [BACKUP, "--yes", self.site.hosts]
            elif found := re.search(r'(?:run|end it with) "dcos-etcdctl recover (.*?)"', error):
                self._power_on()
                words = shlex.split(found[1])
            elif not re.search("says how to replace|has failed: |was undone|nothing was changed", error):
                raise AssertionError("\n".join(["the error has no advice", *self.log]))
            else:
                return

    def _use_emergency_page(self) -> bool:
        """Take the next step of the page. Returns true if the cluster is healthy."""
        members = self.site.members
        with_data = [one for one in members if one.host_path(f"{one.data_dir}/member/wal").exists()]
        for member in members:
            member.systemctl(*(("start", "--no-block") if member in with_data else ("stop",)), "etcd")
        self._let_clients_write()
        # A member that is only slow must not be replaced.
        for _ in range(3):
            if len(serving := self._find_serving(with_data)) == len(with_data):
                break
        if len(serving) == len(members):
            return True
        if len(serving) == 2:
            self._run_replacement(next(one for one in members if one not in serving))
        else:
            self._follow([BACKUP, "--yes", self.site.hosts], may_skip=False)
        return False

    def _run_replacement(self, member: ManagedMachine) -> None:
        """Run `replace-member`, and in some rounds kill it first."""
        self.log.append(f"$ replace-member {member.name}")
        self.outcome["replace-member"] += 1
        words = [member.name, self.site.hosts, TIMEOUT]
        if "has writes that the others lack" in (plan := replace(self.site, *words, "--dry-run")).stderr:
            words.append("--drop-writes")
        elif plan.returncode == 0 and self.dice.random() < 0.5:
            point = Point(self.dice.choice(["begin", "join", "start"]), 1)
            with Coordinator(self.site, point, *words, command="replace-member") as coordinator:
                coordinator.kill()
        self._read(replace(self.site, *words, "--yes"))

    def _replace(self, member: ManagedMachine, serving: list[ManagedMachine]) -> None:
        self.log.append(f"{member.name} is replaced")
        self.outcome["replaced members"] += 1
        exports = "\n".join(re.findall(r"(?m)^export ETCDCTL_C.*", REPLACE_STEPS[1]))
        endpoints = f"ETCDCTL_ENDPOINTS={','.join(f'https://{one.ip}:2379' for one in serving)}"
        for text in REPLACE_STEPS:
            script = text.replace("/var/lib/etcd/default", member.data_dir).replace(
                "10.0.0.3:2380", f"{member.ip}:2380"
            )
            script = re.sub(r"ETCDCTL_ENDPOINTS=.*", endpoints, script)
            script = f"{exports} {endpoints}\n{script.replace('add m3', f'add {member.name}')}"
            # etcd exits if the member that it asks does not list it yet. systemd then starts it again.
            with suppress(MachineError):
                (member if text.startswith("# on m3") else serving[0]).run(
                    script.replace("start etcd", "start etcd || :")
                )

    def _recover(self, *words: str) -> CompletedProcess[str]:
        self.commands += 1
        self.log.append(f"$ recover {shlex.join(words)}")
        return self._read(self.site.recover(*words, TIMEOUT))

    def _read(self, done: CompletedProcess[str]) -> CompletedProcess[str]:
        """Add up the loss that a command names after it has acted. Its plan counts only for an earlier recovery."""
        self.log.append(f"{done.stdout}{done.stderr}exit status {done.returncode}")
        assert not has_crashed(done.stderr), self.log
        report = "".join(re.findall(r"(?m)^lost revisions:.*", done.stdout)[1:]) or done.stderr.partition("error: ")[2]
        counts = re.findall(r"(?:at most|has lost up to) (\d+)", report)
        self.named_loss += float("inf") if "the timeline of" in report else max(map(int, counts), default=0)
        # The report of a resume counts the same loss again.
        if "--resume" not in " ".join(map(str, done.args)):
            for earlier in re.findall(r"has already dropped (?:up to (\d+))?", done.stderr):
                self.named_loss += float(earlier or "inf")
        return done

    def _power_on(self) -> bool:
        off = [member for member in self.site.members if not member.machine.is_on]
        for member in off:
            self.log.append(f"{member.name} is back")
            self.site.power_on(member)
        return bool(off)

    def _running(self) -> list[ManagedMachine]:
        return [member for member in self.site.members if member.machine.is_on]

    def _note(self, event: str) -> None:
        self.log.append(event)
        self.outcome[event] += 1

    # The clients and the judge

    @contextmanager
    def _writing(self) -> Iterator[None]:
        self._ended = threading.Event()
        with ThreadPoolExecutor(len(self.site.members)) as pool:
            writers = [pool.submit(self._write, member) for member in self.site.members]
            try:
                yield
            finally:
                self._ended.set()
        for writer in writers:
            writer.result()

    def _write(self, member: ManagedMachine) -> None:
        keys = (f"/{self.seed}/{member.name}/{number}" for number in itertools.count())
        while not self._ended.wait(0.2):
            # The thread that enters the network of a machine ends with that machine.
            with suppress(OSError, HTTPException, GatewayError, RuntimeError, ValueError):
                gateway = member.connect(timeout=1)
                while not self._ended.wait(0.1):
                    key = next(keys)
                    header = gateway.call("kv/put", {"key": encode_base64(key.encode())}, retries=0)["header"]
                    self.acknowledged.append((key, header["cluster_id"]))

    def _etcdctl(self, member: ManagedMachine, *words: str) -> CompletedProcess[str]:
        return member.machine.run("etcdctl", *self.site.access[:4], "--command-timeout=3s", *words)

    def _find_serving(self, members: list[ManagedMachine]) -> list[ManagedMachine]:
        answers = self.site.group.run_on_each(lambda one: self._etcdctl(one, "get", "key").returncode, members)
        return [member for member, status in zip(members, answers, strict=True) if status == 0]

    def _judge(self) -> None:
        def read(member: ManagedMachine) -> tuple[str, frozenset[str]] | None:
            keys = self._etcdctl(member, "get", "--prefix", f"/{self.seed}/", "--keys-only")
            listed = self._etcdctl(member, "member", "list")
            return None if keys.returncode or listed.returncode else (listed.stdout, frozenset(keys.stdout.split()))

        def agree() -> tuple[str, frozenset[str]] | None:
            first, *others = map(read, self.site.members)
            return first if others == [first] * len(others) else None

        story = "\n".join(self.log)
        members, keys = wait_until(agree)
        assert [line.split(", ")[1::4] for line in members.splitlines()] == [["started", "false"]] * 3, story
        # Each command can change the serving cluster, and can change it back.
        changes = sum(1 for _ in itertools.groupby(cluster for _, cluster in self.acknowledged)) - 1
        assert changes <= 2 * self.commands, f"two clusters have served at once\n{story}"
        lost = sum(key not in keys for key, _ in self.acknowledged)
        assert lost <= self.named_loss, (
            f"{lost} acknowledged writes are lost, and {self.named_loss} were named\n{story}"
        )
        self.outcome.update({"acknowledged writes": len(self.acknowledged), "lost and named": lost})
        self.outcome[f"{self.commands} commands"] += 1
