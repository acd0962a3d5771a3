"""What a cluster has answered from its start or restore to its end. No watch and no recorded change is used."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable
from dataclasses import dataclass, field

import dcos_etcd
from dcos_etcd.models import Entry
from support.etcd.gateway import Gateway, GatewayError
from support.etcd.recording import Hashes

COMPARED_KEYS = (b"/", b"/l")
"""The range of the keys that are read for each revision. Only the hashes cover the large value after it."""


def fingerprint(entries: Iterable[Entry]) -> int:
    fields = ((it.key, it.value, it.create_revision, it.mod_revision, it.version, it.lease) for it in entries)
    return hash(tuple(fields))


def read_entries(snapshot: dcos_etcd.Snapshot) -> list[Entry]:
    start, end = COMPARED_KEYS
    return [entry for entry in snapshot.values() if start <= entry.key < end]


@dataclass(eq=False)
class History:
    """All times are Unix times."""

    inherited: int = 1
    """The revision at the start."""
    started_at: float = field(default_factory=time.time)
    ended_at: float = math.inf
    """The start of the next history."""
    fingerprints: dict[int, int] = field(default_factory=dict)
    written: dict[int, tuple[float, float]] = field(default_factory=dict)
    """For each revision, two times between which it was written."""
    hashes: Hashes = field(default_factory=dict)
    """The results of `HashKV` for some revisions."""
    observed_at: float = 0

    @property
    def revision(self) -> int:
        """The last revision that was observed."""
        return self.inherited + len(self.written) - 1

    def observe(self, gateway: Gateway) -> None:
        """Reads all new revisions. They must not be compacted yet."""
        asked_at, newest, answered_at = time.time(), gateway.read_revision(), time.time()
        for revision in range(self.revision + 1, newest + 1):
            self.fingerprints[revision] = fingerprint(gateway.range(*COMPARED_KEYS, revision=str(revision)))
            self.written[revision] = (self.observed_at, answered_at)
        self.observed_at = asked_at

    def observe_past(self, gateway: Gateway) -> None:
        """Reads the inherited revisions, back to the last compaction. A restore can have changed them."""
        try:
            for revision in range(self.inherited - 1, 0, -1):
                self.fingerprints[revision] = fingerprint(gateway.range(*COMPARED_KEYS, revision=str(revision)))
        except GatewayError as error:
            if "compacted" not in str(error):
                raise

    def find_error(self, revision: int, at: float) -> float:
        """Returns the seconds by which a revision is certainly too new for a time, or as a negative number too old."""
        if revision < self.inherited:
            return -math.inf
        start, end = self.written[revision][0], self.written.get(revision + 1, (0, self.ended_at))[1]
        start = max(start, self.started_at)
        return start - at if at < start else min(end - at, 0)
