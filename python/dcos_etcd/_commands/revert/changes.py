"""Reads the changes that `revert` undoes, and waits for a recorder that has not saved them yet."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.model import model
from dcos_etcd._calls.waiting import pause
from dcos_etcd._commands.revert.request import Request, run_core

if TYPE_CHECKING:
    from dcos_etcd._calls.moments import Moment, Window
    from dcos_etcd._calls.waiting import Caller
    from dcos_etcd._core_types import Log

_RECORDER_WAIT, _RECORDER_PAUSE = 6, 0.25


@model
class Changes:
    """The chosen changes of a repository or a backup.

    Attributes:
        filter: The prefixes and the whole keys.
        moment: The state to return to, instead of `window`.
    """

    path: str
    window: Window
    moment: Moment | None
    filter: tuple[list[bytes], list[bytes]]
    only_deleted: bool
    decoder: _core.KubernetesDecoder
    identities: _core.Identities

    @property
    def has_time(self) -> bool:
        """True if a time, or the name of a backup, chooses the changes."""
        choices = (self.moment.at, self.moment.backup) if self.moment else self.window[:2]
        return any(choice is not None for choice in choices)

    def find_span(self, request: Request, caller: Caller) -> _core.Span:
        if self.moment:
            homes = [namespace or "" for _, namespace, _ in request.objects]
            task = _core.find_state(
                self.moment.source(self.path),
                at=self.moment.at,
                key_filter=self.filter,
                only_deleted=self.only_deleted,
                namespaces=[*request.namespaces] or (homes if all(homes) else []),
                decoder=self.decoder,
                identities=self.identities,
            )
            return run_core(task, caller)
        task = _core.find_span(
            self.path,
            window=self.window,
            key_filter=self.filter,
            only_deleted=self.only_deleted,
            decoder=self.decoder,
            identities=self.identities,
        )
        return run_core(task, caller)

    def list_around(self, window: Window, caller: Caller) -> Log:
        """Return all that is not routine in another window, whatever the filter has chosen."""
        task = _core.list_changes(
            self.path,
            window=window,
            key_filter=([b""], []),
            only_deleted=False,
            limit=0,
            with_changes=False,
            with_strays=True,
            decoder=self.decoder,
            identities=self.identities,
        )
        return run_core(task, caller)

    def can_grow(self, caller: Caller) -> bool:
        """Return whether a recorder can still add changes to the window."""
        _, until, _, last = self.window
        is_open = last is None and (until is None or until >= int(clock.unix_time()))
        return is_open and self._is_recorded(0, caller) is not None

    def wait_for(self, revision: int, caller: Caller) -> bool:
        """Give the recorder time to save the cluster's revision. Return false if it stays behind."""
        deadline = clock.monotonic() + _RECORDER_WAIT
        while not self._is_recorded(revision, caller):
            if clock.monotonic() > deadline:
                return False
            pause(_RECORDER_PAUSE)
        return True

    def _is_recorded(self, revision: int, caller: Caller) -> bool | None:
        return run_core(_core.is_recorded(self.path, revision, identities=self.identities), caller)
