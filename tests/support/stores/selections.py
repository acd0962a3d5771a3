"""The arguments that choose data in a repository, and those that a message advises."""

from __future__ import annotations

import re
import warnings
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import dcos_etcd

# The command line names flags, and Python names arguments.
_AT = r"(?P<at>\d{4}-[\d-]+T[\d:]+)Z|(?P<history>history-\w{8})"
_OPTIONS = rf"""(?:--revision |\brevision=)(?P<revision>\d+)|(?:--at |\bat=["'])(?:{_AT})["']?"""
_ADVICE = re.compile(rf"(?:(?P<path>/[^\s']+?)'?,? )?(?:(?:{_OPTIONS}),? ?)+")


@dataclass(frozen=True)
class Selection:
    """A repository or one of its backups, with `--at` and `--revision`."""

    path: Path
    at: datetime | str | None = None
    revision: int | str | None = None

    def __str__(self) -> str:
        return " ".join(self.arguments())

    def arguments(self) -> list[str]:
        at = [f"--at={self.at:{'' if isinstance(self.at, str) else '%Y-%m-%dT%H:%M:%SZ'}}"] if self.at else []
        return [str(self.path), *at, *([f"--revision={self.revision}"] if self.revision else [])]

    def open(self) -> dcos_etcd.Snapshot:
        """Opens the data. Warnings are only in `Snapshot.warnings`."""
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", dcos_etcd.SnapshotWarning)
            return dcos_etcd.open(self.path, at=self.at, revision=self.revision)

    def find_advice(self, message: str) -> list[Selection]:
        """Returns the selections that a message about this one advises. A repetition of its own flags is no advice."""
        advice = []
        for found in _ADVICE.finditer(message):
            at = datetime.fromisoformat(found["at"]).replace(tzinfo=UTC) if found["at"] else found["history"]
            revision = int(found["revision"]) if found["revision"] else None
            path = Path(found["path"] or self.path)
            if path != self.path or at not in (None, self.at) or revision not in (None, self.revision):
                advice.append(Selection(path, at, revision))
        return advice
