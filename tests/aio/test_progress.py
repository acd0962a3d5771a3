"""Tests of progress callbacks in an event loop."""

from __future__ import annotations

import asyncio
import contextvars
import gc
import threading
import weakref
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from aio.tasks import list_names
from dcos_etcd import aio
from dcos_etcd._base.notes import get_notes
from dcos_etcd.testing import Cluster
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.waiting import wait_until


def test_the_callback_runs_on_the_event_loops_thread_in_the_tasks_context(archive: Path) -> None:
    caller = contextvars.ContextVar("caller", default="unknown")
    calls: list[tuple[int, str, object, dcos_etcd.Progress]] = []

    async def check() -> None:
        loop = asyncio.get_running_loop()
        caller.set("the test")

        def callback(event: dcos_etcd.Progress) -> None:
            calls.append((threading.get_ident(), caller.get(), asyncio.get_running_loop() is loop, event))

        await aio.verify(archive, progress=callback)

    asyncio.run(check())

    assert {one[:3] for one in calls} == {(threading.get_ident(), "the test", True)}
    assert {one[3].stage for one in calls} == {"read", "check"}
    assert calls[-1][3].done == calls[-1][3].total


@pytest.mark.parametrize("function", ["backup", "restore", "verify", "compare", "put_back"])
def test_an_exception_in_the_callback_stops_the_work(
    member: Cluster, archive: Path, tmp_path: Path, function: str
) -> None:
    class CallbackError(Exception):
        pass

    error = CallbackError()
    events: list[dcos_etcd.Progress] = []

    def callback(event: dcos_etcd.Progress) -> None:
        events.append(event)
        raise error

    works: dict[str, Callable[[], Coroutine[Any, Any, object]]] = {
        "backup": lambda: aio.backup(tmp_path / "etcd.tar.gz", **member.access, progress=callback),
        "restore": lambda: aio.restore(archive, data_dir=tmp_path / "m.etcd", progress=callback),
        "verify": lambda: aio.verify(archive, progress=callback),
        "compare": lambda: aio.compare(archive, member.endpoints, progress=callback, **LONG_TIMEOUTS),
        "put_back": lambda: aio.put_back(archive, prefix="/", **member.access, progress=callback),
    }
    with pytest.raises(CallbackError) as caught:
        asyncio.run(works[function]())

    assert caught.value is error
    assert len(events) == 1
    # A fast backup or restore can be complete before the event loop gets the first event. A note says this.
    assert get_notes(caught.value) or list_names(tmp_path) == []


def test_an_exception_in_the_last_callback_is_raised(archive: Path) -> None:
    def callback(event: dcos_etcd.Progress) -> None:
        if event.stage == "check" and event.done == event.total:
            raise LookupError("too late")

    with pytest.raises(LookupError, match="too late"):
        asyncio.run(aio.verify(archive, progress=callback))


@pytest.mark.parametrize("function", ["backup", "restore"])
def test_an_exception_after_the_work_has_a_note(member: Cluster, archive: Path, tmp_path: Path, function: str) -> None:
    path = tmp_path / function

    def callback(_event: dcos_etcd.Progress) -> None:
        wait_until(path.exists)
        raise LookupError

    works: dict[str, Callable[[], Coroutine[Any, Any, object]]] = {
        "backup": lambda: aio.backup(path, **member.access, progress=callback),
        "restore": lambda: aio.restore(archive, data_dir=path, progress=callback),
    }
    with pytest.raises(LookupError) as caught:
        asyncio.run(works[function]())

    (note,) = get_notes(caught.value)
    assert "complete" in note
    assert str(path) in note


def test_a_coroutine_function_is_rejected_as_callback(archive: Path) -> None:
    async def callback(_event: dcos_etcd.Progress) -> None: ...

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="coroutine function"):
        asyncio.run(aio.verify(archive, progress=callback))


def test_the_callback_is_released_after_the_work(archive: Path) -> None:
    class Callback:
        def __call__(self, event: dcos_etcd.Progress) -> None: ...

    async def check() -> weakref.ref[Callback]:
        callback = Callback()
        await aio.verify(archive, progress=callback)
        return weakref.ref(callback)

    reference = asyncio.run(check())
    gc.collect()

    assert reference() is None
