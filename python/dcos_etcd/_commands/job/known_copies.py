"""Remembers which copies this user has made, to notice one that has vanished.

If its disk is not mounted, a copy would begin again, and pass every check. So the note must be outside of the copy.
"""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.output.commands import Command
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models._warnings import make_warning
from dcos_etcd.models.problem import Problem


class KnownCopy:
    """The note about one copy, which may not exist."""

    def __init__(self, path: str) -> None:
        self._path = path
        # One URL can be on several servers.
        place = (
            f"{path} {os.environ.get('AWS_ENDPOINT_URL', '')}" if _core.is_object_url(path) else Path(path).absolute()
        )
        self._place = os.fsencode(place)
        home = os.path.expanduser("~")  # noqa: PTH111 - `Path.home` fails for a user without a name
        state = os.environ.get("XDG_STATE_HOME") or f"{home}/.local/state"
        self._note = Path(state, "dcos-etcd", "copies", hashlib.sha256(self._place).hexdigest()[:16])

    @property
    def is_noted(self) -> bool:
        return os.access(self._note, os.F_OK)

    def describe_loss(self) -> EtcdError:
        return EtcdError(
            f"the copy {self._path} had backups in an earlier run, and has none now: mount its disk, or find out who "
            f"has deleted them. To begin a new copy there, run: {Command('rm', str(self._note))}"
        )

    def note(self) -> list[Problem]:
        """Store that the copy has backups. Return a warning if that is not possible."""
        try:
            self._note.parent.mkdir(parents=True, exist_ok=True)
            self._note.write_bytes(self._place + b"\n")
        except OSError as error:
            message = (
                f"a later run won't notice if the copy vanishes, because {self._note.parent} can't be written "
                f"({error.strerror}): set XDG_STATE_HOME to a lasting directory"
            )
            return [make_warning("setting-doubtful", message)]
        return []
