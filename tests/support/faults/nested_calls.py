"""Calls functions of the package while other calls of the package run, for `test_reentrant_calls.py`.

    python nested_calls.py DIRECTORY ENDPOINT

A progress callback, a signal handler or a `__del__` makes the inner call, while the outer call waits for its task.
There are two kinds of pairs:

* Two calls with different files. All outer calls are made inside each other, and each inner call is made inside all of
  them. So an inner call that must wait for any outer call hangs.
* Two calls that read the same open snapshot. They share its index. So each of these pairs gets a new snapshot, whose
  index the outer call has to build.

The program prints each inner call before it makes it. A call that hangs ends the program with the traceback of each
thread.
"""

from __future__ import annotations

import asyncio
import faulthandler
import gzip
import inspect
import itertools
import os
import shutil
import signal
import sys
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pyarrow as pa  # type: ignore[import-untyped] # has no type information

import dcos_etcd
from dcos.fake_master.master import UNREACHABLE_URL, FakeMaster
from dcos_etcd import _core, aio, dcos
from dcos_etcd._machine.dcos import local_master
from dcos_etcd.testing import make_snapshot

HANG = 60
"""Seconds after which a call hangs. The slowest call, a drill, takes one second."""

KEYS = {f"/k/{number}": "value" for number in range(5000)}
"""More than the 4096 entries after which a task that builds an index reports its progress, and waits for Python."""

PREFIX = "/k/7"

ENDLESS = 3600

TIMEOUTS: dict[str, Any] = {"dial_timeout": ENDLESS, "command_timeout": ENDLESS}
"""Timeouts that never expire. An outer call can wait for an answer during all inner calls together."""

BACKUP_TIMEOUTS: dict[str, Any] = {**TIMEOUTS, "stall_timeout": ENDLESS}

NOT_CALLED = {
    "dcos.is_master",
    "defrag",  # it runs its tasks on a thread of its own
    # These need a machine with a member. A recovery runs its tasks on a thread of its own.
    "diagnose_all_members",
    "diagnose_member",
    "discover_access",
    "discover_member",
    "open_tunnel",
    "plan_recovery",
    "plan_replacement",
    "plan_resume",
    "plan_revert",
    "plan_undo",
    "replace_member",
    "resume_recovery",
    "revert",
    "undo_recovery",
    # `Repository.drill` calls this function.
    "drill",
    "copy",  # it runs the steps of the job of `backup`
    # It needs a monitoring service.
    "ping",
    "install_etcd",  # it needs a mirror
    "Repository.record",
    *(() if os.geteuid() == 0 else ("dcos.restore",)),
}
"""Public functions that run no task, that end only with an exception, or that need root."""

Calls = dict[str, Callable[[], Any]]
ProgressCallback = Callable[[dcos_etcd.Progress], object]


class CallTargets:
    """The files and the etcd that the calls use."""

    def __init__(self, directory: Path, endpoint: str) -> None:
        self._directory = directory
        self._numbers = itertools.count()
        self.endpoint = endpoint
        self.db = directory / "snapshot.db"
        make_snapshot(self.db, KEYS)
        self.small_db = directory / "small.db"
        make_snapshot(self.small_db, {PREFIX: "other"})
        self.compressed = directory / "snapshot.db.gz"
        self.compressed.write_bytes(gzip.compress(self.db.read_bytes()))
        self.archive = directory / "snapshot.tar.gz"
        dcos_etcd.backup(self.archive, endpoints=endpoint, **BACKUP_TIMEOUTS)
        self.repository = directory / "repository"
        dcos_etcd.Repository(self.repository).backup(endpoints=endpoint, **BACKUP_TIMEOUTS)
        self.plan = dcos_etcd.plan_put_back(self.db, endpoint, prefix=PREFIX, **TIMEOUTS)
        # The functions for DC/OS use this etcd, and no Mesos-DNS.
        local_master.CLIENT_PORT = int(endpoint.rpartition(":")[2])
        local_master.LEADER = "localhost"
        local_master.MESOS_DNS = UNREACHABLE_URL

    def new_path(self, suffix: str = "") -> Path:
        return self._directory / f"{next(self._numbers)}{suffix}"

    def copy_repository(self) -> dcos_etcd.Repository:
        """Copies the repository. Two drills of one repository can't end in the same second."""
        return dcos_etcd.Repository(shutil.copytree(self.repository, self.new_path()))

    def make_master(self) -> Path:
        """Makes the files of a DC/OS master. Returns their root directory."""
        return FakeMaster(self.new_path(), "127.0.0.1").root


# The tables of all calls


def list_reads(snapshot: dcos_etcd.Snapshot) -> Calls:
    """Lists the methods of an open snapshot that run a task."""
    return {
        "len": lambda: len(snapshot),
        "get": lambda: snapshot.get(PREFIX),
        "in": lambda: PREFIX.encode() in snapshot,
        "iterate": lambda: next(iter(snapshot)),
        "range": lambda: next(snapshot.range(prefix=PREFIX)),
        "history": lambda: snapshot.history(PREFIX),
        "hash_kv": snapshot.hash_kv,
        "stats": lambda: snapshot.stats(depth=1),
        "to_arrow": lambda: pa.table(snapshot.to_arrow(prefix=PREFIX)).num_rows,
        "size_in_use": lambda: snapshot.size_in_use,
        "leases": lambda: snapshot.leases,
    }


def list_short_reads(snapshot: dcos_etcd.Snapshot) -> Calls:
    """Lists the methods of an open snapshot that run no task, so that nothing can interrupt them."""
    return {
        "at_revision": lambda: snapshot.at_revision(7),
        "members": lambda: (snapshot.members, snapshot.alarms, snapshot.cluster_version),
        "users": lambda: (snapshot.users, snapshot.roles, snapshot.auth_enabled),
        "close": snapshot.close,
    }


def list_functions_with_snapshot(
    api: Any, targets: CallTargets, snapshot: dcos_etcd.Snapshot, progress: ProgressCallback | None = None
) -> Calls:
    """Lists the functions that read an open snapshot. `api` is `dcos_etcd` or `dcos_etcd.aio`."""
    return {
        "compare": lambda: api.compare(snapshot, targets.small_db, prefix=PREFIX, progress=progress),
        "plan_put_back": lambda: api.plan_put_back(
            snapshot, targets.endpoint, prefix=PREFIX, progress=progress, **TIMEOUTS
        ),
        "put_back": lambda: api.put_back(snapshot, targets.endpoint, prefix=PREFIX, progress=progress, **TIMEOUTS),
    }


def list_functions_with_progress(api: Any, targets: CallTargets, progress: ProgressCallback | None = None) -> Calls:
    """Lists the other functions with the argument `progress` that are in `dcos_etcd` and in `dcos_etcd.aio`."""
    apply = aio.apply if api is aio else dcos_etcd.PutBackPlan.apply
    repository = api.Repository(targets.repository)
    return {
        "log": lambda: api.log(targets.small_db, progress=progress),
        "Repository.log": lambda: repository.log(progress=progress),
        "backup": lambda: api.backup(
            targets.new_path(".tar.gz"), endpoints=targets.endpoint, progress=progress, **BACKUP_TIMEOUTS
        ),
        "restore": lambda: api.restore(targets.db, data_dir=targets.new_path(), progress=progress),
        "export": lambda: api.export(targets.db, targets.new_path(".db"), progress=progress),
        "status": lambda: api.status(targets.archive, progress=progress),
        "verify": lambda: api.verify(targets.archive, progress=progress),
        "PutBackPlan.apply": lambda: apply(targets.plan, progress=progress),
        "Repository.backup": lambda: repository.backup(
            endpoints=targets.endpoint, progress=progress, **BACKUP_TIMEOUTS
        ),
        "Repository.verify": lambda: repository.verify(progress=progress),
        "Repository.restore": lambda: repository.restore(data_dir=targets.new_path(), progress=progress),
    }


def list_blocking_functions_with_progress(targets: CallTargets, progress: ProgressCallback | None = None) -> Calls:
    """Lists the functions with the argument `progress` that are not in `dcos_etcd.aio`."""
    calls: Calls = {
        "open": lambda: dcos_etcd.open(targets.compressed, progress=progress).close(),
        "Repository.drill": lambda: targets.copy_repository().drill(members=1, progress=progress),
        "dcos.backup": lambda: dcos.backup(
            targets.new_path(".tar.gz"), root=targets.make_master(), progress=progress, **BACKUP_TIMEOUTS
        ),
        "dcos.restore": lambda: dcos.restore(
            targets.archive, masters="127.0.0.1", root=targets.make_master(), progress=progress
        ),
    }
    return {name: call for name, call in calls.items() if name not in NOT_CALLED}


def list_functions_without_progress(targets: CallTargets) -> Calls:
    repository = dcos_etcd.Repository(targets.repository)
    return {
        "diagnose": lambda: dcos_etcd.diagnose(targets.endpoint, **TIMEOUTS),
        "member_list": lambda: dcos_etcd.member_list(targets.endpoint, **TIMEOUTS),
        "plan_backup": lambda: dcos_etcd.plan_backup(
            targets.new_path(".tar.gz"), endpoints=targets.endpoint, **BACKUP_TIMEOUTS
        ),
        "files": lambda: dcos_etcd.files(targets.archive),
        "Repository.files": repository.files,
        "check": lambda: dcos_etcd.check(repository),
        "Repository.check": repository.check,
        "Repository.list": repository.list,
        "Repository.open": lambda: repository.open().close(),
        "Repository.pin": lambda: repository.pin(repository.list().snapshots[0].name, "reason"),
        "Repository.unpin": lambda: repository.unpin(repository.list().snapshots[0].name),
        "Repository.prune": lambda: repository.prune(keep_last=1000),
        "Repository.plan_backup": lambda: repository.plan_backup(endpoints=targets.endpoint, **BACKUP_TIMEOUTS),
        "dcos.plan_backup": lambda: dcos.plan_backup(
            targets.new_path(".tar.gz"), root=targets.make_master(), **BACKUP_TIMEOUTS
        ),
        "dcos.diagnostic": lambda: dcos.diagnostic(masters="127.0.0.1", root=targets.make_master(), **TIMEOUTS),
        "dcos.member_list": lambda: dcos.member_list(root=targets.make_master(), **TIMEOUTS),
    }


def list_recordings(targets: CallTargets, on_start: Callable[[], object] | None = None) -> Calls:
    """Lists the calls that wait for their task on another thread, where no signal handler runs."""

    def record() -> None:
        repository = dcos_etcd.Repository(targets.new_path())
        with repository.record_in_background(endpoints=targets.endpoint, on_start=on_start, **BACKUP_TIMEOUTS):
            pass

    return {"Repository.record_in_background": record}


def list_blocking_calls(targets: CallTargets, snapshot: dcos_etcd.Snapshot) -> Calls:
    """Lists all calls that run a task and block."""
    return {
        **list_reads(snapshot),
        **list_functions_with_snapshot(dcos_etcd, targets, snapshot),
        **list_functions_with_progress(dcos_etcd, targets),
        **list_blocking_functions_with_progress(targets),
        **list_functions_without_progress(targets),
    }


def list_calls_with_snapshot(targets: CallTargets, snapshot: dcos_etcd.Snapshot) -> Calls:
    """Lists all calls that read an open snapshot."""
    return {
        **list_reads(snapshot),
        **list_functions_with_snapshot(dcos_etcd, targets, snapshot),
        **list_short_reads(snapshot),
    }


def list_calls_in_event_loop(targets: CallTargets, snapshot: dcos_etcd.Snapshot) -> Calls:
    """Lists calls that run a coroutine in a new event loop."""
    coroutine_functions = {
        **list_functions_with_snapshot(aio, targets, snapshot),
        **list_functions_with_progress(aio, targets),
    }
    return {f"asyncio.run({name})": partial(run_coroutine, f) for name, f in coroutine_functions.items()}


def run_coroutine(coroutine_function: Callable[[], Coroutine[Any, Any, Any]]) -> None:
    coroutine = coroutine_function()
    try:
        asyncio.run(coroutine)
    finally:
        coroutine.close()


def list_missing_functions(calls: Calls) -> set[str]:
    """Lists the public functions that are not in the tables above."""
    owners = {"": dcos_etcd, "dcos.": dcos, "Repository.": dcos_etcd.Repository}
    public = {
        f"{prefix}{name}"
        for prefix, owner in owners.items()
        for name in dir(owner)
        if not name.startswith("_") and inspect.isfunction(getattr(owner, name))
    }
    return public - calls.keys() - NOT_CALLED


# Outer calls


class InnerCall:
    """Makes a call once, and stores its exception. It can be used as a progress callback."""

    def __init__(self, call: Callable[[], Any]) -> None:
        self._call = call
        self.error: Exception | None = None
        self.was_made = False

    def __call__(self, _progress: object = None) -> None:
        if self.was_made:
            return
        self.was_made = True
        try:
            self._call()
        except Exception as error:  # noqa: BLE001 - raised after the outer call
            self.error = error


class CallOnDeletion:
    """Makes the inner call when it is deleted."""

    def __init__(self, inner: InnerCall) -> None:
        self._inner = inner

    def __del__(self) -> None:
        self._inner()


def call_in_signal_handler(inner: InnerCall) -> None:
    signal.signal(signal.SIGALRM, lambda *_: inner())
    signal.raise_signal(signal.SIGALRM)


INTERRUPTIONS: dict[str, Callable[[InnerCall], object]] = {
    "a signal handler": call_in_signal_handler,
    "a __del__": CallOnDeletion,
}
"""Functions that interrupt the outer call and make the inner call."""

next_interruption: list[Callable[[], object]] = []
"""The function that interrupts the next task, or nothing."""


def interrupt_waits_for_tasks() -> None:
    """Changes the waits for tasks, so that `next_interruption` runs at the end of the next wait.

    Python handles a signal that arrives during a wait at the same point, because the wait is in the Rust core. But a
    signal from a timer can arrive after a fast outer call.
    """
    next_event, wait = _core.StartableTask.next_event, _core.StartableTask.wait

    def interrupt() -> None:
        if next_interruption:
            next_interruption.pop()()

    def wait_for_event_and_interrupt(task: _core.StartableTask, *, wait_briefly: bool) -> Any:
        event = next_event(task, wait_briefly=wait_briefly)
        interrupt()
        return event

    def interrupt_and_wait_for_result(task: _core.StartableTask) -> Any:
        interrupt()  # a task that ends at once is not asked for events
        return wait(task)

    patch.object(_core.StartableTask, "next_event", wait_for_event_and_interrupt).start()
    patch.object(_core.StartableTask, "wait", interrupt_and_wait_for_result).start()


def list_outer_calls(caller: str, targets: CallTargets, snapshot: dcos_etcd.Snapshot, inner: InnerCall) -> Calls:
    """Lists the calls during which `caller` can make the inner call."""
    if caller == "a callback":
        return {
            **list_functions_with_snapshot(dcos_etcd, targets, snapshot, inner),
            **list_functions_with_progress(dcos_etcd, targets, inner),
            **list_blocking_functions_with_progress(targets, inner),
            **list_recordings(targets, inner),
        }
    if caller == "an awaited callback":
        coroutine_functions = {
            **list_functions_with_snapshot(aio, targets, snapshot, inner),
            **list_functions_with_progress(aio, targets, inner),
        }
        return {name: partial(run_coroutine_in_new_thread, f) for name, f in coroutine_functions.items()}

    def call_and_interrupt(call: Callable[[], Any]) -> None:
        next_interruption.append(partial(INTERRUPTIONS[caller], inner))
        call()

    return {name: partial(call_and_interrupt, call) for name, call in list_blocking_calls(targets, snapshot).items()}


def run_coroutine_in_new_thread(coroutine_function: Callable[[], Coroutine[Any, Any, Any]]) -> None:
    """Runs a coroutine in a thread without an event loop, so that a callback of another coroutine can wait for it."""
    with ThreadPoolExecutor(1) as pool:
        pool.submit(run_coroutine, coroutine_function).result()


def make_nested_calls(
    caller: str, targets: CallTargets, outer: str, inner: Callable[[dcos_etcd.Snapshot], object]
) -> None:
    """Makes an outer call with a new snapshot. During this call, `caller` calls `inner` with the same snapshot."""
    with dcos_etcd.open(targets.db) as snapshot:
        call = InnerCall(lambda: inner(snapshot))
        try:
            list_outer_calls(caller, targets, snapshot, call)[outer]()
        except dcos_etcd.SnapshotClosedError:
            assert snapshot.closed, "only the inner call `close` causes this error"
        assert call.was_made, f"{outer} was not interrupted by {caller}"
        if call.error:
            raise call.error


# All pairs


def try_calls_with_different_files(caller: str, targets: CallTargets, outer_names: list[str]) -> None:
    """Makes all outer calls inside each other, and all inner calls inside the last one."""
    if outer_names:
        first, *others = outer_names
        start_watchdog(f"{first} in {caller} in other outer calls")
        make_nested_calls(caller, targets, first, lambda _: try_calls_with_different_files(caller, targets, others))
        return
    with dcos_etcd.open(targets.db) as snapshot:
        inner_calls = {
            **list_calls_in_event_loop(targets, snapshot),
            **list_blocking_calls(targets, snapshot),
            **list_recordings(targets),
            **list_short_reads(snapshot),
        }
        for name, call in inner_calls.items():
            start_watchdog(f"{name} in {caller} in all outer calls")
            try:
                call()
            except RuntimeError as error:
                is_expected = caller == "an awaited callback" and name.startswith("asyncio.run")
                if not is_expected or "cannot be called from a running event loop" not in str(error):
                    raise


def try_calls_with_same_snapshot(caller: str, targets: CallTargets, outer_names: list[str]) -> None:
    """Makes each call that reads an open snapshot inside each other one."""
    with dcos_etcd.open(targets.db) as snapshot:
        names = list_calls_with_snapshot(targets, snapshot).keys()

    def make_inner_call(name: str, snapshot: dcos_etcd.Snapshot) -> None:
        list_calls_with_snapshot(targets, snapshot)[name]()

    for outer, inner in itertools.product(outer_names, names):
        if outer in names:
            start_watchdog(f"{inner} in {caller} in {outer} with the same snapshot")
            make_nested_calls(caller, targets, outer, partial(make_inner_call, inner))


def start_watchdog(calls: str) -> None:
    """Prints the calls that begin now, and ends the program if they hang."""
    print(calls, flush=True)  # noqa: T201 - the test reports the last line
    faulthandler.dump_traceback_later(HANG, exit=True)


def main(directory: str, endpoint: str) -> None:
    sys.setrecursionlimit(3000)  # all outer calls are on the stack at once
    start_watchdog("the preparation")
    targets = CallTargets(Path(directory), endpoint)
    with dcos_etcd.open(targets.db) as snapshot:
        assert list_missing_functions(list_blocking_calls(targets, snapshot) | list_recordings(targets)) == set()
    interrupt_waits_for_tasks()
    for caller in ("a callback", "an awaited callback", *INTERRUPTIONS):
        with dcos_etcd.open(targets.db) as snapshot:
            outer_names = list(list_outer_calls(caller, targets, snapshot, InnerCall(int)))
        try_calls_with_different_files(caller, targets, outer_names)
        if caller != "a __del__":  # it interrupts these calls at the same points as a signal handler
            try_calls_with_same_snapshot(caller, targets, outer_names)


if __name__ == "__main__":
    main(*sys.argv[1:])
