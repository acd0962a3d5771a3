"""Tests of calls inside a progress callback, a signal handler or a `__del__` while another call runs."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd._commands import view
from dcos_etcd.testing import Cluster, make_snapshot
from support.needs import needs
from support.paths import TESTS

pytestmark = needs("root")


@pytest.mark.slow
def test_every_call_works_inside_every_other_call(etcd_state: Cluster, tmp_path: Path) -> None:
    command = [
        sys.executable,
        "-W",
        "ignore",
        "-m",
        "support.faults.nested_calls",
        str(tmp_path),
        etcd_state.endpoints[0],
    ]

    ran = subprocess.run(command, capture_output=True, text=True, check=False, cwd=TESTS)

    tried = ran.stdout.splitlines()
    assert ran.returncode == 0, f"hangs or fails: {tried[-1] if tried else 'the start'}\n{ran.stderr}"


def test_iterator_rejects_a_nested_next_and_loses_no_item() -> None:
    batches = [[1, 2], [3]]
    errors: list[str] = []

    def next_batch() -> list[int]:
        with pytest.raises(ValueError, match="already executing") as caught:
            next(items)
        errors.append(str(caught.value))
        return batches.pop(0) if batches else []

    items: Iterator[int] = view._flatten(next_batch)

    assert list(items) == [1, 2, 3]
    assert len(errors) == 3


def test_nested_apply_of_a_plan_returns_its_own_report(etcd_state: Cluster, tmp_path: Path) -> None:
    path = tmp_path / "snapshot.db"
    make_snapshot(path, {"/a": "1", "/b": "2"})
    plan = dcos_etcd.plan_put_back(path, prefix="", **etcd_state.access)
    inner: list[dcos_etcd.PutBackReport] = []

    def callback(_event: dcos_etcd.Progress) -> None:
        if not inner:
            inner.append(plan.apply())

    outer = plan.apply(progress=callback)

    assert (inner[0].created, inner[0].already_correct) == (2, 0)
    assert (outer.created, outer.already_correct) == (0, 2)
