"""The arguments of `log` that its commands repeat."""

from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any

from dcos_etcd._base.output.commands import PROGRAM, Command, Need, path_word
from dcos_etcd._base.output.formats import format_time

Found = dict[str, Any]
"""A group or a mistake as the core returns it."""

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


def to_time(millis: int | None) -> datetime | None:
    return None if millis is None else _EPOCH + timedelta(milliseconds=millis)


@dataclass(frozen=True)
class Request:
    """What was listed.

    Attributes:
        path: The repository or the backup.
        prefixes: The prefixes that were listed.
        identities: The words of the flags for the files with private keys.
        encryption_config: The file with the keys of Kubernetes.
        has_locked: True if some Kubernetes objects could not be decrypted.
    """

    path: str
    prefixes: list[bytes]
    identities: list[str]
    encryption_config: str | None
    has_locked: bool

    def put_back(self, found: Found, *words: str) -> str:
        """Return the `put-back` command for a deletion."""
        return self._command("put-back", ["--deleted", _span(found["first_revision"], found), *words], "--at", found)

    def revert(self, first: int, found: Found, *words: str) -> str:
        """Return the `revert` command for the revisions from `first` to the last one of `found`."""
        return self._command("revert", ["--revisions", _span(first, found), *words], "--until", found)

    def _command(self, name: str, words: list[str], time_flag: str, found: Found) -> str:
        """After a restore, revisions repeat. Then a time selects their history."""
        at = [] if found["at"] is None else [time_flag, format_time(_EPOCH + timedelta(seconds=found["at"]))]
        return str(
            Command(PROGRAM, name, path_word(self.path), *words, *at, *self.identities, Need.ENV_FILES, Need.CLUSTER)
        )


def _span(first: int, found: Found) -> str:
    return f"{first}-{found['last_revision']}" if first < found["last_revision"] else f"{first}"
