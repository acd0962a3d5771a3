"""Tests of `Snapshot.to_arrow`: tables for all libraries that support Arrow's PyCapsule interface."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow as pa  # type: ignore[import-untyped] # has no type information
import pytest
lazy import duckdb
lazy import polars as pl

import dcos_etcd
from dcos_etcd import Entry
from dcos_etcd.testing import make_snapshot
from oracle import bbolt
from support.command_line import run_program
from support.etcd.sample_cluster import SampleSnapshot
from support.needs import needs

pytestmark = needs("programs")

COLUMNS = ["key", "value", "create_revision", "mod_revision", "version", "lease"]


@pytest.fixture
def sample(source: Callable[[str], SampleSnapshot]) -> SampleSnapshot:
    return source("3.6")


def to_entries(table: Any) -> list[Entry]:
    return [Entry(**{name: row[name] for name in COLUMNS}) for row in table.to_pylist()]


def test_table_contains_live_keys_by_revision(sample: SampleSnapshot) -> None:
    for path in (sample.archive, sample.db):
        with dcos_etcd.open(path) as snapshot:
            table = pa.table(snapshot.to_arrow())
            older = snapshot.at_revision(sample.compacted)
            revisions = table["mod_revision"].to_pylist()
            assert revisions == sorted(revisions)
            assert sorted(to_entries(table)) == [*snapshot.values()]
            assert sorted(to_entries(pa.table(older.to_arrow()))) == [*older.values()]
            assert table.column_names == COLUMNS
            assert {str(table.schema.field(name).type) for name in COLUMNS} == {"binary", "int64"}
            assert not any(table.schema.field(name).nullable for name in COLUMNS)
            table.validate(full=True)


def test_history_table_contains_each_version(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.db) as snapshot:
        table = pa.table(snapshot.to_arrow(history=True))
        back = snapshot.history("back")
        older = pa.table(snapshot.at_revision(sample.compacted).to_arrow(history=True, prefix="back"))

    rows = table.to_pylist()
    assert table.column_names == [*COLUMNS, "deleted"]
    assert [row["mod_revision"] for row in rows] == sorted(row["mod_revision"] for row in rows)
    assert [Entry(**{name: row[name] for name in COLUMNS}) for row in rows if row["key"] == b"back"] == back
    assert {row["deleted"] for row in rows} == {True, False}
    assert all(row["deleted"] == (row["version"] == 0) for row in rows)
    assert {row["key"] for row in older.to_pylist()} == {b"back"}


def test_table_of_a_prefix_without_values(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.archive) as snapshot:
        table = pa.table(snapshot.to_arrow(prefix="leased/", keys_only=True))
        expected = [entry.key for entry in snapshot.range(prefix="leased/")]
        between = pa.table(snapshot.to_arrow(start="leased/", end="leased/4"))

    assert table.column_names == [name for name in COLUMNS if name != "value"]
    assert table["key"].to_pylist() == expected
    assert between["key"].to_pylist() == [key for key in expected if key < b"leased/4"]


def test_stream_can_be_read_twice_and_after_close(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.db) as snapshot:
        stream = snapshot.to_arrow()
        first = pa.table(stream)
    second = pa.RecordBatchReader.from_stream(stream).read_all()

    assert first.equals(second)


def test_batches_have_limited_rows_and_bytes(scratch: Path) -> None:
    path = scratch / "etcd.tar.zst"
    small = {f"small/{number}": b"x" for number in range(70_000)}
    make_snapshot(path, small | {f"large/{number}": bytes(1_000_000) for number in range(20)})
    with dcos_etcd.open(path) as snapshot:
        batches = list(pa.RecordBatchReader.from_stream(snapshot.to_arrow()))

    assert [batch.num_rows for batch in batches[:1]] == [65536]
    assert sum(batch.num_rows for batch in batches) == 70_020
    assert max(batch.nbytes for batch in batches) < 10 << 20
    assert len(batches) >= 4


def test_reports_the_damaged_page(sample: SampleSnapshot, scratch: Path) -> None:
    path = scratch / "damaged.db"
    page = bbolt.damage_leaf(sample.db, b"back", path)

    with dcos_etcd.open(path) as snapshot, pytest.raises(Exception, match=f"page {page}: invalid type"):
        pa.table(snapshot.to_arrow(history=True))


def test_to_pandas_converts_keys_to_text(tmp_path: Path) -> None:
    pytest.importorskip("pandas")
    make_snapshot(tmp_path / "a.db", {"/text": "1", b"/\xff": "2"})

    with dcos_etcd.open(tmp_path / "a.db") as snapshot:
        frame = snapshot.to_pandas()
        without_values = snapshot.to_pandas(prefix="/t", keys_only=True)

    assert dict(zip(frame["key"], frame["value"], strict=True)) == {"/text": b"1", b"/\xff": b"2"}
    assert list(without_values["key"]) == ["/text"]
    assert list(without_values["size"]) == [1]
    assert "value" not in without_values


def test_polars_reads_a_table(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.archive) as snapshot:
        frame = pl.DataFrame(snapshot.to_arrow())
        series = pl.from_arrow(snapshot.to_arrow())

    assert isinstance(series, pl.Series)
    assert series.struct.unnest().equals(frame)
    assert frame.height == len(sample.state.keys)
    assert dict(frame.select("key", "value").rows()) == {key: found.value for key, found in sample.state.keys.items()}


def test_duckdb_reads_a_table(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.archive) as snapshot:
        stream = snapshot.to_arrow()  # noqa: F841 - DuckDB finds the variable by its name
        answer = duckdb.sql("SELECT count(*), sum(octet_length(value)) FROM stream")
        assert answer is not None
        [(count, size)] = answer.fetchall()

    assert (count, size) == (len(sample.state.keys), sum(len(key.value) for key in sample.state.keys.values()))


def test_imports_no_table_library(sample: SampleSnapshot) -> None:
    program = (
        "import sys, dcos_etcd\n"
        "with dcos_etcd.open(sys.argv[1]) as snapshot:\n"
        "    snapshot.to_arrow().__arrow_c_stream__()\n"
        "sys.exit(sorted({'pyarrow', 'pandas', 'polars', 'numpy'} & set(sys.modules)))\n"
    )
    result = run_program(program, sample.db)

    assert result.stderr == "[]\n"


PEAK_MEMORY = r"""
import pathlib, re, sys
import dcos_etcd, pyarrow


def read_peak():
    # ru_maxrss also counts the memory of the process that started this one.
    return int(re.search(r"VmHWM:\s*(\d+) kB", pathlib.Path("/proc/self/status").read_text())[1]) << 10


base = read_peak()
with dcos_etcd.open(sys.argv[1]) as snapshot:
    total = sum(batch.nbytes for batch in pyarrow.RecordBatchReader.from_stream(snapshot.to_arrow()))
print(total, read_peak() - base)
"""


def test_memory_of_a_stream_is_limited(scratch: Path) -> None:
    path = scratch / "etcd.tar.zst"
    make_snapshot(path, {f"large/{number}": bytes([number]) * 1_400_000 for number in range(160)})

    result = run_program(PEAK_MEMORY, path)
    assert result.returncode == 0, result.stderr
    total, grown = map(int, result.stdout.split())

    assert total > 200 << 20
    assert grown < total / 2


DROPPED_STREAM = """
import os, pathlib, sys
import dcos_etcd
from support.waiting import wait_until


def count_read_bytes():
    return int(pathlib.Path("/proc/self/io").read_text().split()[1])


def is_dropped_stream_stopped():
    before, threads = count_read_bytes(), {*os.listdir("/proc/self/task")}
    snapshot.to_arrow(history=True, prefix="none begins so").__arrow_c_stream__()
    wait_until(lambda: {*os.listdir("/proc/self/task")} <= threads)
    return count_read_bytes() - before < os.path.getsize(sys.argv[1]) / 2


with dcos_etcd.open(sys.argv[1]) as snapshot:
    # On a busy machine, a stream can reach its end before it is dropped.
    wait_until(is_dropped_stream_stopped)
"""


def test_dropped_stream_stops_reading(tmp_path: Path) -> None:
    path = tmp_path / "many.db"
    make_snapshot(path, dict.fromkeys((b"/%06d" % number for number in range(50_000)), bytes(400)))

    result = run_program(DROPPED_STREAM, path)

    assert result.returncode == 0, result.stderr


def test_to_pandas_has_the_history(tmp_path):
    pytest.importorskip("pandas")
    make_snapshot(tmp_path / "a.db", {"/a": ["1", None, "3"], "/b": "other"})

    with dcos_etcd.open(tmp_path / "a.db") as snapshot:
        frame = snapshot.to_pandas(history=True, prefix="/a")
        earlier = snapshot.to_pandas(history=True, prefix="/a", revision=int(frame["mod_revision"][1]))

    assert list(zip(frame["value"], frame["deleted"], strict=True)) == [(b"1", False), (b"", True), (b"3", False)]
    assert len(earlier) == 2


@pytest.mark.parametrize("history", [False, True])
@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"prefx": "/a"}, TypeError, r"to_pandas\(\) got an unexpected keyword argument 'prefx'"),
        ({"revision": 1000}, dcos_etcd.FutureRevisionError, "1000"),
        ({"revision": 2}, dcos_etcd.CompactedError, "compacted"),
    ],
)
def test_to_pandas_rejects_what_it_cannot_answer(tmp_path, history, options, error, message):
    pytest.importorskip("pandas")
    make_snapshot(tmp_path / "a.db", {"/a": ["1", "2", "3"]})
    dcos_etcd.export(tmp_path / "a.db", tmp_path / "compacted.db", bump_revision=10)

    with dcos_etcd.open(tmp_path / "compacted.db") as snapshot, pytest.raises(error, match=message):
        snapshot.to_pandas(history=history, **options)
