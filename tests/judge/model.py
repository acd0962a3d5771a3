"""A cluster without servers, to which the steps of the judge are applied. It shares no rule with the judge.

Its etcd is as harmful as raft allows: of the members that could be elected, the one with the shortest log wins. Each
new leader gets a write from a client at once.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field, replace

from dcos_etcd._cluster.judge.evidence import Elsewhere, Evidence, Ids, Keys, Log, Run, Settings, Unknown
from dcos_etcd.models import Finding, Member

FULL_DISK = Finding(id="disk-full", severity="critical", message="", evidence="", steps=())

BOOTSTRAP = ((1, None),)
"""An entry is its term, and the name of its write."""
BEHIND = (*BOOTSTRAP, (2, None), (2, "a"), (2, "b"))
CURRENT = (*BEHIND, (2, "c"), (2, "d"))
OLD_WRITES = frozenset("abcd")
"""The writes that were acknowledged before the fault."""

STATES = {
    "running": {"is_running": True},
    "stopped": {},
    "behind": {"log": BEHIND},
    "old copy runs": {"log": BEHIND, "is_running": True},
    "unanswered write": {"log": (*CURRENT, (2, "unanswered")), "commit": len(CURRENT)},
    "no data": {"log": ()},
    "began anew": {"log": BOOTSTRAP, "is_running": True, "has_heard": frozenset()},
    "damaged database": {"damage": "database"},
    "damaged and behind": {"damage": "database", "log": BEHIND},
    "no WAL": {"damage": "wal"},
    "deleted files": {"damage": "deleted", "is_running": True},
    "forced": {"is_running": True},
    "full disk": {"is_full": True},
    "cut off": {"is_running": True, "is_cut": True},
    "other directory": {"is_misplaced": True},
    "fails": {"mystery": "exits"},
    "does not join": {"mystery": "hangs"},
    "off": {"power": "off"},
    "gone": {"power": "gone"},
}

RARE_STATES = {
    "starting": {"is_starting": True},
    "moved": {"is_moved": True},
    "older program": {"log": (), "has_older_program": True},
    "other password": {"is_running": True, "denies": True},
    "other keys": {"is_running": True},
    "learner": {"is_running": True, "is_learner": True},
    "never added": {"log": ()},
}
"""States that are combined only with a few others."""


@dataclass
class Machine:
    """`listed` has the id and the name of each member. `has_heard` is `None` if all have published their URLs."""

    name: str
    id: str
    listed: tuple[tuple[str, str], ...]
    log: tuple[tuple[int, str | None], ...] = CURRENT
    commit: int | None = None
    cluster: str = "c1"
    former: tuple[str, ...] = ()
    has_heard: frozenset[str] | None = None
    damage: str | None = None
    power: str = "on"
    is_running: bool = False
    is_serving: bool = False
    is_full: bool = False
    is_cut: bool = False
    is_starting: bool = False
    is_moved: bool = False
    is_misplaced: bool = False
    is_learner: bool = False
    has_older_program: bool = False
    denies: bool = False
    mystery: str | None = None
    """What its etcd does because of a fault that no examination finds."""
    keys: int = 0
    """Machines with different numbers have different values after the same writes."""

    @property
    def writes(self):
        return {write for _, write in self.log if write}

    @property
    def rank(self):
        return (self.log[-1][0], len(self.log))

    def lists(self, other):
        return self.cluster == other.cluster and (other.id, other.name) in self.listed


@dataclass
class World:
    machines: list[Machine]
    version: tuple[int, int, int]
    numbers: itertools.count = field(default_factory=lambda: itertools.count(1))
    without: frozenset[str] = frozenset()
    acknowledged: set[str] = field(default_factory=lambda: set(OLD_WRITES))

    @classmethod
    def create(cls, states, version):
        names = [f"m{number}" for number in range(1, len(states) + 1)]
        named = dict(zip(names, states, strict=True))
        listed = tuple((name, name) for name, state in named.items() if state != "never added")
        machines = [Machine(name, name, listed, **(STATES | RARE_STATES)[state]) for name, state in named.items()]
        for machine, state in zip(machines, states, strict=True):
            if state == "forced":
                machine.listed = ((machine.id, machine.name),)
            if state == "other keys":
                machine.keys = int(machine.name[1:])
        world = cls(machines, version)
        world.settle()
        return world

    def copy(self):
        return replace(self, machines=[replace(one) for one in self.machines], acknowledged={*self.acknowledged})

    def find(self, evidence):
        return next(one for one in self.machines if one.name == evidence.name)

    @property
    def stored(self):
        """The acknowledged writes that a machine still has."""
        return {write for one in self.machines if one.power != "gone" for write in one.writes} & self.acknowledged

    @property
    def is_healthy(self):
        alive = [one for one in self.machines if one.power != "gone"]
        is_whole = all(one.is_serving and not one.damage and not one.is_full for one in alive)
        is_whole = is_whole and not any(one.is_learner or one.denies or one.keys != alive[0].keys for one in alive)
        return is_whole and all(one.log == alive[0].log and len(one.listed) == len(alive) for one in alive)

    def is_usable(self, machine, source):
        """True if a machine could go on with its own data in the cluster of `source`."""
        has_data = machine.power != "gone" and not machine.damage and bool(machine.writes & OLD_WRITES)
        is_member = source.lists(machine) and len(machine.listed) >= min(len(source.listed), 2)
        has_no_fork = machine.writes & self.acknowledged <= source.writes and machine.keys == source.keys
        return has_data and is_member and has_no_fork

    def can_go_on(self):
        """True if a majority of all machines could serve all stored writes, without any data being replaced."""
        for source in self.machines:
            team = [one for one in self.machines if self.is_usable(one, source)]
            if source in team and self.stored <= source.writes and 2 * len(team) > len(self.machines):
                return True
        return False

    # What etcd does

    def settle(self):
        running = [one for one in self.machines if one.is_running]
        followed = set()
        for leader in sorted(running, key=lambda one: (not one.is_serving, one.rank)):
            reached = [one for one in running if one is leader or not (one.is_cut or leader.is_cut)]
            peers = [one for one in reached if leader.lists(one) and one.name not in followed]
            peers = [one for one in peers if one is leader or len(one.listed) > 1]
            votes = [one for one in peers if leader.is_serving or one.rank <= leader.rank]
            votes = [one for one in votes if not one.is_learner]
            if leader in votes and 2 * len(votes) > self._count_voters(leader):
                self._lead(leader, peers)
                followed |= {one.name for one in peers}
        for one in self.machines:
            one.is_serving = one.name in followed

    def _count_voters(self, machine):
        return len(machine.listed) - sum(one.is_learner and machine.lists(one) for one in self.machines)

    def _lead(self, leader, peers):
        if not leader.is_serving:
            term, write = max(one.rank[0] for one in peers if one.rank <= leader.rank) + 1, f"w{next(self.numbers)}"
            leader.log += ((term, None), (term, write))
            self.acknowledged.add(write)
        heard = leader.has_heard if leader.has_heard is None else leader.has_heard | {one.id for one in peers}
        for one in peers:
            one.log, one.commit, one.listed, one.has_heard = leader.log, None, leader.listed, heard

    # What the operator does

    def start(self, machine):
        assert (bool(machine.log), machine.damage, machine.is_full) == (True, None, False), "etcd can't start here"
        assert not machine.is_misplaced, "it would start without its data"
        assert not machine.is_moved, "nobody reaches it"
        machine.is_running, machine.mystery = True, None  # the step says to correct what the log names

    def investigate(self, _machine):
        assert any(one.mystery for one in self.machines), "there is nothing to find"
        for one in self.machines:
            if one.mystery == "hangs":
                self.start(one)

    def repair(self, machine):
        machine.is_full = False

    def reconnect(self, _machine):
        for one in self.machines:
            one.is_cut = False

    def relocate(self, machine):
        machine.is_misplaced = False

    def wait(self, machine):
        assert machine.is_starting, "waiting changes nothing"
        machine.is_starting, machine.is_running = False, True

    def upgrade(self, machine):
        machine.has_older_program = False

    def log_in(self, machine):
        machine.denies = False

    def update(self, machine, helper):
        assert helper.is_serving
        machine.is_moved = False

    def promote(self, machine, helper):
        assert helper.is_serving
        assert machine.log == helper.log, "it has not caught up"
        machine.is_learner = False

    def stop(self, machine):
        machine.is_running = machine.is_serving = machine.is_starting = False
        machine.mystery = None
        if machine.damage == "deleted":
            machine.log, machine.damage = (), None

    def remove(self, machine, helper):
        listed = tuple(one for one in helper.listed if one[1] != machine.name)
        for one in self.machines:
            if one.is_serving and helper.lists(one) and one.lists(helper) and one is not machine and one is not helper:
                one.listed = listed
        if machine.lists(helper):
            self.stop(machine)
        helper.listed = listed

    def replace(self, machine, helper):
        self.stop(machine)
        self.remove(machine, helper)
        serving = [one for one in self.machines if one.is_serving and helper.lists(one) and one.lists(helper)]
        assert 2 * len(serving) > len(helper.listed), "the others have no quorum"
        assert len(serving) == len(helper.listed) or self.version >= (3, 5, 30), "etcd refuses the learner"
        assert not any(one.is_learner for one in serving), "etcd allows only one learner"
        assert not machine.is_full
        assert not machine.has_older_program, "its etcd is too old for the cluster"
        new = replace(helper, name=machine.name, id=f"id{next(self.numbers)}", damage=None, former=())
        self.machines[self.machines.index(machine)] = new
        for one in (*serving, new):
            one.listed = (*new.listed[: len(helper.listed) - (helper.listed[-1][0] == new.id)], (new.id, new.name))

    def recover(self, writes):
        assert all(one.power == "on" or one.name in self.without for one in self.machines), "a host does not answer"
        self.machines = [one for one in self.machines if one.name not in self.without]
        assert not any(one.is_full for one in self.machines)
        number = next(self.numbers)
        listed = tuple((f"{one.name}-{number}", one.name) for one in self.machines)
        log, former = (*BOOTSTRAP, *((2, write) for write in sorted(writes))), ("c1",)
        self.machines = [
            Machine(name, member, listed, log, cluster=f"r{number}", former=former, is_running=True)
            for member, name in listed
        ]

    # What the tool sees

    def see_all(self):
        return [self._examine(one) if one.power == "on" else self._ask(one, None) for one in self.machines]

    def see_endpoints(self):
        return [self._ask(one, None) for one in self.machines]

    def see_from(self, machine):
        others = [self._ask(one, machine) for one in self.machines if one is not machine]
        groups = [one for one in self.machines if one.is_serving and one.lists(machine) and one is not machine]
        is_held = not machine.is_cut and any(machine.writes <= one.writes for one in groups)
        return [replace(self._examine(machine), is_held=is_held and not machine.is_running), *others]

    def _ask(self, machine, asking):
        found = Evidence(host=machine.name, name=machine.name, peer_urls=(machine.name,))
        if machine.power != "on" or (asking and machine is not asking and (machine.is_cut or asking.is_cut)):
            return replace(found, answer="times-out", is_gone=asking is None and machine.name in self.without)
        if not machine.is_running:
            return replace(found, answer="hangs" if machine.mystery == "hangs" else "refuses")
        if machine.denies:
            return replace(found, answer="denies", process="running")
        answer = "follows" if machine.is_learner else "serves"
        are_keys_different = len({one.keys for one in self.machines if one.is_serving}) > 1
        return replace(
            found,
            endpoint=f"http://{machine.name}",
            answer=answer if machine.is_serving else "no-quorum",
            keys=Keys(machine.keys) if machine.is_serving and are_keys_different else found.keys,
            process="running",
            version=self.version,
            ids=self._ids(machine),
            revision=1 + len(machine.writes),
            applied=len(machine.log) + 2,
        )

    def _ids(self, machine):
        learners = {one.id for one in self.machines if one.is_learner}
        members = tuple(
            Member(id=member, name=name, peer_urls=(name,), is_learner=member in learners)
            for member, name in machine.listed
        )
        heard = machine.has_heard if machine.is_running else None
        unstarted = () if heard is None else tuple(one.id for one in members if one.id not in {machine.id, *heard})
        return Ids(
            cluster=machine.cluster, member=machine.id, members=members, unstarted=unstarted, former=machine.former
        )

    def _examine(self, machine):
        cut = [one.name for one in self.machines if one is not machine and (machine.is_cut or one.is_cut)]
        process = "running" if machine.is_running else "starting" if machine.is_starting else "stopped"
        found = replace(
            self._ask(machine, machine),
            process={"exits": "failed", "hangs": "running"}.get(machine.mystery, process),
            version=(3, 3, 27) if machine.has_older_program else self.version,
            settings=Settings(faults=(FULL_DISK,) if machine.is_full else (), is_moved=machine.is_moved),
            unreached=tuple(cut),
        )
        if machine.is_misplaced:
            data = Elsewhere(path="/old", member=machine.id, is_in_place=True)
            return replace(found, database="none", log=Log(), elsewhere=(data,))
        if not machine.log:
            return replace(found, database="none", log=Log())
        if machine.damage == "deleted":
            return replace(found, database="deleted", log=Unknown("deleted"))
        end, is_readable = len(machine.log), machine.damage != "database"
        log = Log(runs=(Run(end, end, machine.rank[0], None),), write=end, committed_write=end, is_whole=False)
        return replace(
            found,
            ids=Unknown("no WAL") if machine.damage == "wal" else self._ids(machine),
            database="whole" if is_readable else "damaged",
            log=log if machine.damage == "wal" else read_log(machine),
            revision=1 + len(machine.writes) if is_readable else Unknown("damaged"),
            applied=end + 2 if is_readable else Unknown("damaged"),
        )


def read_log(machine):
    numbered, runs = list(enumerate(machine.log, 1)), []
    for term, group in itertools.groupby(numbered, key=lambda pair: pair[1][0]):
        entries = list(group)
        mark = next((int.from_bytes(write.encode(), "big") for _, (_, write) in entries if write), 0)
        runs.append(Run(entries[0][0], entries[-1][0], term, mark))
    writes = [index for index, (_, write) in numbered if write]
    committed = [index for index in writes if index <= (machine.commit or len(numbered))]
    return Log(runs=tuple(runs), write=max(writes, default=0), committed_write=max(committed, default=0))
