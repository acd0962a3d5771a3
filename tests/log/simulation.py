"""Simulates the writes of programs and of one operation on plain keys, and stores them as recorded changes."""

import random
from datetime import UTC, datetime
from itertools import count

from dcos_etcd import _core
from support.etcd.gateway import encode_base64
from support.stores.gardener import store_events, store_full

START = 1_700_000_000


class Timeline:
    """Requests with made-up times. `keys` exist before the recording begins.

    Attributes:
        states: The value and the lease of each key, after each revision.
        touched: The keys that each revision has written or deleted.
    """

    def __init__(self, keys=()):
        self.keys, self._requests = list(keys), []
        self.states, self.touched = {}, {}

    def put(self, second, key, lease=0):
        self._requests.append((second, [key], lease))

    def delete(self, second, *keys):
        self._requests.append((second, keys, None))

    def store(self, directory):
        """Write the files. Each put has its revision as its value."""
        snapshot, revision = directory.with_suffix(".db"), len(self.keys) + 1
        _core.make_snapshot(str(snapshot), [(key.encode(), b"old") for key in self.keys])
        store_full(directory, revision, _to_time(-1), snapshot.read_bytes())
        state = self.states[revision] = dict.fromkeys(self.keys, ("old", 0))
        versions, events = {key: (number + 2, 1) for number, key in enumerate(self.keys)}, []
        for second, keys, lease in sorted(self._requests, key=lambda request: request[0]):
            revision, state = revision + 1, dict(state)
            self.states[revision], self.touched[revision] = state, keys
            for key in keys:
                kv = {"key": encode_base64(key.encode()), "mod_revision": revision}
                if lease is None:
                    del state[key], versions[key]
                    events.append(({"type": 1, "kv": kv}, _to_time(second)))
                    continue
                created, version = versions.get(key, (revision, 0))
                state[key], versions[key] = (str(revision), lease), (created, version + 1)
                kv |= {"create_revision": created, "version": version + 1, "lease": lease}
                events.append(({"kv": kv | {"value": encode_base64(b"%d" % revision)}}, _to_time(second)))
        store_events(directory, events, events[-1][1])
        return directory

    def list_writes(self, arguments):
        """Return the values that `revert` writes with these arguments, if nobody has changed the keys since."""
        (first, last), writes = arguments["revisions"], {}
        prefixes, keys = ([name.decode() for name in arguments[choice] or ()] for choice in ("prefix", "exact_key"))
        for revision in range(first, last + 1):
            for key in self.touched[revision]:
                if not (key in keys or key.startswith(tuple(prefixes))):
                    continue
                if not arguments["deleted"]:
                    writes[key] = self.states[first - 1].get(key)
                elif key not in self.states[revision]:
                    writes[key] = self.states[revision - 1][key]
        return {key: old[0] for key, old in writes.items() if old}


def _to_time(second):
    return datetime.fromtimestamp(START + second, UTC)


class Accident(Timeline):
    """One operation of several steps, while one to four programs do their normal work.

    Attributes:
        victims: The keys that the operation has overwritten or deleted.
        routine: The keys of the programs.
    """

    def __init__(self, seed):
        super().__init__()
        self._dice, self._numbers = random.Random(seed), count()
        self.victims, self.routine, self._busy_folders = set(), set(), []
        self._top = self._dice.choice(["/app/", "/calico/v3/", "by-dev/meta/"])
        self._now = self._dice.uniform(90, 200)
        self._end = self._now + self._dice.uniform(60, 90)
        programs = (self._run_queue, self._run_containers, self._run_locks, self._run_heartbeat)
        for program in self._dice.choices(programs, k=self._dice.randint(1, 4)):
            program(f"{self._dice.choice([self._top, self._top, '/other/'])}work{next(self._numbers)}/")
        # Most operations are scripts, and some are typed by hand.
        self._longest_pause = self._dice.choices([0.02, 1, 8, 18], [5, 3, 1.5, 0.5])[0]
        steps = (self._delete_in_steps, self._overwrite, self._delete_range, self._rename, self._delete_singly)
        for step in self._dice.choices(steps, k=self._dice.randint(1, 3)):
            step()

    def _list_ticks(self, period):
        second = self._dice.uniform(0, period)
        while second < self._end:
            yield second
            second += period * self._dice.uniform(0.7, 1.3)

    def _add_short_lived(self, key, second, lifetime, lease=0):
        self.routine.add(key)
        self.put(second, key, lease)
        if second + lifetime < self._end:
            self.delete(second + lifetime, key)

    def _run_queue(self, folder):
        suffix, has_states = self._dice.choice(["", "", "/state"]), self._dice.random() < 0.5
        for second in self._list_ticks(self._dice.uniform(1, 8)):
            key, lifetime = f"{folder}{next(self._numbers)}{suffix}", self._dice.uniform(0.2, 15)
            self._add_short_lived(key, second, lifetime)
            if has_states:
                self.put(second + lifetime / 2, key)
        self._busy_folders.append(folder)

    def _run_containers(self, folder):
        """Each start and end writes a shared key. The first containers are older than the recording."""
        running, block = [f"{folder}endpoints/{next(self._numbers)}" for _ in range(3)], f"{folder}blocks/1"
        self.keys += [*running, block]
        self.routine |= {*running, block}
        for second in self._list_ticks(self._dice.uniform(2, 8)):
            running.append(f"{folder}endpoints/{next(self._numbers)}")
            self.routine.add(running[-1])
            self.put(second, block)
            self.put(second + 0.01, running[-1])
            self.put(second + 0.5, block)
            self.delete(second + 0.51, running.pop(self._dice.randrange(3)))

    def _run_locks(self, folder):
        """The lease of the session outlives each lock."""
        for second in self._list_ticks(self._dice.uniform(2, 10)):
            self._add_short_lived(f"{folder}lock", second, self._dice.uniform(0.1, 1), lease=7)

    def _run_heartbeat(self, folder):
        key = f"{folder}status"
        self.keys.append(key)
        self.routine.add(key)
        for second in self._list_ticks(self._dice.uniform(1, 20)):
            self.put(second, key)
        self._busy_folders.append(folder)

    def _add_victims(self, most):
        """Return old keys of one folder, which is that of a program for one in four."""
        shared = [folder for folder in self._busy_folders if folder.startswith(self._top)]
        is_shared = shared and self._dice.random() < 0.25
        folder = self._dice.choice(shared) if is_shared else f"{self._top}data{next(self._numbers)}/"
        keys = [f"{folder}setting{next(self._numbers)}" for _ in range(self._dice.randint(1, most))]
        self.keys += [*keys, f"{keys[0]}-bystander"]
        self.victims.update(keys)
        return keys

    def _pause(self):
        """Return the time of the next step. Within a loop, steps follow each other at once."""
        self._now += self._dice.uniform(0, self._longest_pause)
        return self._tick()

    def _tick(self):
        self._now += self._dice.uniform(0.001, 0.1)
        return self._now

    def _delete_in_steps(self):
        [owner], parts = self._add_victims(1), self._add_victims(6)
        self.put(self._pause(), owner)
        for key in parts:
            self.put(self._tick(), key)
            self.delete(self._tick(), key)
        self.delete(self._pause(), owner)

    def _overwrite(self):
        self._pause()
        for key in self._add_victims(8) * self._dice.choice([1, 1, 6]):
            self.put(self._tick(), key)

    def _delete_range(self):
        self.delete(self._pause(), *self._add_victims(30))

    def _delete_singly(self):
        self._pause()
        for key in self._add_victims(25):
            self.delete(self._tick(), key)

    def _rename(self):
        self._pause()
        for key in self._add_victims(10):
            self.put(self._tick(), f"{key}-renamed")
            self.delete(self._tick(), key)
