"""Tests of a restore that fails or is killed at each of its steps, and of simultaneous restores."""

from __future__ import annotations

import fcntl
import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos.fake_master.master import OWNER, FakeMaster, restore_on_master
from dcos_etcd import _core
from dcos_etcd._machine.dcos import start_files
from dcos_etcd.dcos import _restore
from support.needs import needs

pytestmark = needs("root")

STEPS = 4
"""Number of calls that write or rename `initial-nodes` or `initial-state` in a restore of a master with old data."""


@pytest.mark.parametrize("step", range(STEPS))
@pytest.mark.parametrize("failure", [OSError(28, "No space left on device"), KeyboardInterrupt()], ids=["full", "^C"])
def test_undoes_all_steps_after_an_error(
    machine: FakeMaster,
    archive: Path,
    monkeypatch: pytest.MonkeyPatch,
    step: int,
    failure: BaseException,
) -> None:
    machine.write_old_member()
    before = machine.read_state_dir()
    calls = 0

    def fail_at_step(real: Callable[..., None]) -> Callable[..., None]:
        def call(*arguments: Any, **options: Any) -> None:
            nonlocal calls
            calls += 1
            if calls == step + 1:
                raise failure
            real(*arguments, **options)

        return call

    monkeypatch.setattr(_core, "replace_file", fail_at_step(_core.replace_file))
    monkeypatch.setattr(start_files, "commit_file", fail_at_step(start_files.commit_file))

    with pytest.raises(type(failure)):
        restore_on_master(machine, archive)

    after = machine.read_state_dir()
    assert after == before
    assert signal.getsignal(signal.SIGINT) is not _restore._ignore_signal


def test_state_is_existing_until_the_data_dir_is_restored(machine: FakeMaster, archive: Path) -> None:
    machine.write("var/lib/dcos/etcd/initial-state", "new")
    seen = []

    def record_state(_progress: dcos_etcd.Progress) -> None:
        seen.append((machine.data_dir.exists(), machine.read_text("initial-state")))

    restore_on_master(machine, archive, progress=record_state)

    assert seen == [(False, "existing")] * len(seen) != []
    assert (machine.data_dir.exists(), machine.read_text("initial-state")) == (True, "new")


@pytest.mark.parametrize("lost", ["nothing", "data", "home"])
def test_only_one_of_two_simultaneous_restores_succeeds(machine: FakeMaster, archive: Path, lost: str) -> None:
    """The second restore starts while the first one builds its directory.

    Without a state directory, the first restore can lock only the parent, so the second one wins.
    """
    machine.write_old_member()
    if lost != "nothing":
        shutil.rmtree(machine.data_dir if lost == "data" else machine.state_dir)
    outcomes: list[object] = []

    def start_second_restore(_progress: dcos_etcd.Progress) -> None:
        if not outcomes:
            outcomes.append(None)
            outcomes[0] = try_restore()

    def try_restore(**options: Any) -> object:
        try:
            return restore_on_master(machine, archive, **options).revision
        except dcos_etcd.EtcdError as error:
            return error

    outcomes.append(try_restore(progress=start_second_restore))

    failed, won = sorted(outcomes, key=lambda outcome: isinstance(outcome, int))
    assert won == dcos_etcd.verify(archive).status.revision
    assert outcomes.index(won) == (0 if lost == "home" else 1)
    if lost == "home":
        assert isinstance(failed, dcos_etcd.RestoreDestinationNotEmptyError)
    else:
        assert isinstance(failed, dcos_etcd.DataDirInUseError)
        assert "another restore is running on this master" in failed.message
        assert "restore again only if it failed" in failed.message
        assert failed.path == str(machine.state_dir)
    assert machine.read_text("initial-state") == "new"
    assert len(machine.read_text("initial-nodes").split(",")) == 3
    assert (machine.data_dir / "member/snap/db").stat().st_uid == OWNER[0]
    assert len(machine.list_old_data_dirs()) == (1 if lost == "nothing" else 0)


def test_restore_changes_nothing_while_another_one_runs(machine: FakeMaster, archive: Path) -> None:
    machine.write_old_member()
    shutil.rmtree(machine.data_dir)
    before = machine.read_state_dir()
    holder = ["flock", "--exclusive", str(machine.state_dir), "sh", "-c", "echo locked; read end"]
    with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdin is not None
        assert other.stdout is not None
        assert other.stdout.readline() == b"locked\n"

        with pytest.raises(dcos_etcd.DataDirInUseError, match="wait until it ends"):
            restore_on_master(machine, archive)
        other.stdin.close()

    assert machine.read_state_dir() == before
    restore_on_master(machine, archive)
    assert machine.read_text("initial-state") == "new"


def test_keeps_files_of_another_restore_in_a_new_state_dir(machine: FakeMaster, archive: Path) -> None:
    shutil.rmtree(machine.state_dir)
    written = {"initial-nodes": "of the other", "initial-state": "existing", ".initial-state.restore": "new"}
    descriptors: list[int] = []

    def start_other_restore(_progress: dcos_etcd.Progress) -> None:
        if not descriptors:
            machine.state_dir.mkdir(parents=True, exist_ok=True)
            descriptors.append(os.open(machine.state_dir, os.O_RDONLY))
            fcntl.flock(descriptors[0], fcntl.LOCK_EX | fcntl.LOCK_NB)
            for name, text in written.items():
                (machine.state_dir / name).write_text(text)

    try:
        with pytest.raises(dcos_etcd.DataDirInUseError, match="another restore is running"):
            restore_on_master(machine, archive, progress=start_other_restore)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)

    assert {path.name: path.read_text() for path in machine.state_dir.iterdir()} == written
