"""Compares the data of a repository with the histories of its cluster."""

# ruff: noqa: T201 - a script that prints

from __future__ import annotations

import json
import random
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import dcos_etcd
from record.soak.history import History, fingerprint, read_entries
from support.command_line import call_main
from support.stores.selections import Selection

MAX_AGE = 3.5
"""Seconds by which the data of a time may be too old. A recorder does not notice a stall of up to three seconds."""

MAX_LEAD = 1.0
"""Seconds by which it may be too new. The time of a backup is rounded down."""


@dataclass(frozen=True)
class Range:
    """Revisions and seconds that `list` calls restorable."""

    revisions: range
    seconds: range


@dataclass(frozen=True)
class Answer:
    revision: int
    histories: list[History]
    """The histories that had this data."""
    warnings: tuple[str, ...]


def to_time(second: float) -> datetime:
    return datetime.fromtimestamp(int(second), UTC)


class Audit:
    """Asks for random revisions and times, and collects the wrong answers."""

    def __init__(self, repository: Path, etcd_version: str, dice: random.Random) -> None:
        self.repository = repository
        self.etcd_version = etcd_version
        self.dice = dice
        self.histories = [History()]
        self.observe: Callable[[], object] = lambda: None
        """Adds the new revisions of the cluster to the last history."""
        self.counts: Counter[str] = Counter()
        self.faults: list[str] = []
        self.largest_error = 0.0

    def expect(self, holds: object, fault: str) -> None:
        if not holds:
            print(f"FAULT: {fault}", flush=True)
            self.faults.append(fault)

    def list_ranges(self) -> list[Range]:
        # The recorders write more files in a minute than `list` reads by default.
        listed = call_main("list", self.repository, "--read-all", "-w", "json")
        assert listed.returncode == 0, listed.stderr
        ranges = []
        for one in json.loads(listed.stdout)["restorable"]:
            times = (one[key] for key in ("started_at", "ended_at"))
            start, end = (int(datetime.fromisoformat(text).timestamp()) for text in times)
            ranges.append(Range(range(one["first_revision"], one["last_revision"] + 1), range(start, end + 1)))
        return ranges

    def run(self, samples: int) -> None:
        """Compares listed revisions and seconds, and also asks for some that may be refused."""
        ranges = self.list_ranges()
        self.expect(ranges, "nothing is restorable")
        for one in self.dice.choices(ranges, k=samples) if ranges else ():
            histories = [
                it for it in self.histories if it.started_at < one.seconds.stop and one.seconds[0] < it.ended_at
            ]
            hashed = [revision for it in histories for revision in it.hashes if revision in one.revisions]
            revision = self.dice.choice(hashed) if hashed and self.dice.random() < 0.4 else self._pick(one.revisions)
            self._compare_revision(revision, histories)
            self._compare_second(self._pick(one.seconds), is_listed=True)
            if self.dice.random() < 0.3:
                self.ask(Selection(self.repository, revision=one.revisions[-1] + self.dice.choice((1, 50))))
                self._compare_second(self.dice.choice((one.seconds[0] - 1, one.seconds.stop)), is_listed=False)
                self._compare_second(self.dice.uniform(self.histories[0].started_at, time.time()), is_listed=False)
        self.ask(Selection(self.repository))

    def ask(self, selection: Selection) -> Answer | str:
        """Returns the answer or the error, after it has followed their advice."""
        answer = self._read(selection)
        for message in [answer] if isinstance(answer, str) else answer.warnings:
            for advice in selection.find_advice(message):
                followed = self._read(advice)
                self.counts["followed advice"] += 1
                self.expect(isinstance(followed, Answer), f"{selection} says: {message}\nbut that fails: {followed}")
        return answer

    def _pick(self, values: range) -> int:
        return self.dice.choice((values[0], values[-1]) if self.dice.random() < 0.3 else values)

    def _read(self, selection: Selection) -> Answer | str:
        try:
            with selection.open() as snapshot:
                revision, found = snapshot.revision, fingerprint(read_entries(snapshot))
                if revision > self.histories[-1].revision:
                    # A lease can have expired since the last observation.
                    self.observe()
                histories = [it for it in self.histories if it.fingerprints.get(revision) == found]
                if len(histories) == 1 and revision in histories[0].hashes:
                    self._compare_hash(snapshot, *histories[0].hashes[revision])
                self.expect(histories, f"no cluster had the data of {selection} (revision {revision})")
                return Answer(revision, histories, tuple(snapshot.warnings))
        except dcos_etcd.EtcdError as error:
            return str(error)

    def _compare_hash(self, snapshot: dcos_etcd.Snapshot, expected: int, compact_revision: int) -> None:
        found = snapshot.hash_kv(etcd_version=self.etcd_version)
        # A compaction can be recorded later than the revision for which the hash was requested.
        if found.compact_revision == compact_revision:
            self.counts["hashes"] += 1
            self.expect(found.hash == expected, f"{found} is wrong: the cluster had {expected}")

    def _compare_revision(self, revision: int, histories: list[History]) -> None:
        """Compares a listed revision of a range that was recorded during `histories`."""
        selection = Selection(self.repository, revision=revision)
        answer = self.ask(selection)
        self.counts["listed revisions"] += 1
        if isinstance(answer, str):
            # An abandoned history is not taken for the present one, unless the user chooses it.
            offers = [self._read(advice) for advice in selection.find_advice(answer) if advice.revision == revision]
            offered = {one for offer in offers if isinstance(offer, Answer) for one in offer.histories}
            self.counts["revisions that need a history"] += 1
            is_offered = offered & {*histories} and self.histories[-1] not in histories
            self.expect(is_offered, f"the listed {selection} fails: {answer}")
        elif answer.histories and not {*histories} & {*answer.histories} and revision > histories[0].inherited:
            self.counts["revisions of two histories"] += 1
            self.expect(answer.warnings, f"{selection} gives another history than the listed one, without a warning")
            selection = Selection(self.repository, to_time(min(histories[-1].ended_at - 1, time.time())), revision)
            answer = self.ask(selection)
            is_right = isinstance(answer, Answer) and (not answer.histories or {*histories} & {*answer.histories})
            self.expect(is_right, f"{selection} does not give the history of this time")

    def _compare_second(self, second: float, *, is_listed: bool) -> None:
        selection = Selection(self.repository, to_time(second))
        answer = self.ask(selection)
        self.counts["listed seconds" if is_listed else "other seconds"] += 1
        if isinstance(answer, str):
            self.expect(not is_listed, f"the listed {selection} fails: {answer}")
        elif answer.histories and (is_listed or not answer.warnings):
            error = min((history.find_error(answer.revision, int(second)) for history in answer.histories), key=abs)
            self.largest_error = max(self.largest_error, abs(error))
            self.expect(-MAX_AGE <= error <= MAX_LEAD, f"{selection} gives revision {answer.revision}: {error:+.1f} s")
