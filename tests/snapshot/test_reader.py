"""Tests of `dcos_etcd.open`: it reads the same data from a snapshot as etcdctl read from the cluster."""

from __future__ import annotations

import gzip
import json
import shutil
import signal
import subprocess
import sys
import tarfile
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import (
    CorruptSnapshotError,
    InvalidArgumentError,
    KeyNotFoundError,
    NotASnapshotError,
    SnapshotClosedError,
    SnapshotWarning,
    UnsupportedStorageVersionError,
    _core,
)
from dcos_etcd.testing import make_snapshot
from oracle import bbolt
from support.command_line import call_main, run_program
from support.etcd.releases import LINES, NEWEST
from support.etcd.sample_cluster import SampleSnapshot


@pytest.fixture(params=LINES)
def sample_of_each_line(request: pytest.FixtureRequest, source: Callable[[str], SampleSnapshot]) -> SampleSnapshot:
    """A snapshot of the sample cluster, for each release line."""
    return source(request.param)


@pytest.fixture
def sample(source: Callable[[str], SampleSnapshot]) -> SampleSnapshot:
    return source(NEWEST)


def test_snapshot_contains_the_data_of_the_cluster(sample_of_each_line: SampleSnapshot) -> None:
    state = sample_of_each_line.state
    for path in (sample_of_each_line.archive, sample_of_each_line.db):
        with dcos_etcd.open(path) as snapshot:
            assert state.keys == dict(snapshot.items())
            assert (state.revision, sample_of_each_line.compacted) == (snapshot.revision, snapshot.compact_revision)
            assert {lease.id: (lease.ttl, frozenset(lease.keys)) for lease in snapshot.leases} == {
                number: (lease.granted_ttl, lease.keys) for number, lease in state.leases.items()
            }
            assert {user.name: user.roles for user in snapshot.users} == state.users
            assert {(int(alarm.member_id, 16), alarm.name) for alarm in snapshot.alarms} == sample_of_each_line.alarms
            assert {int(member.id, 16) for member in snapshot.members} < sample_of_each_line.old_members
            assert snapshot.auth_enabled
            hashed = snapshot.hash_kv()
            assert (sample_of_each_line.hash, sample_of_each_line.compacted) == (hashed.hash, hashed.compact_revision)
            assert not snapshot.warnings


def test_single_keys_are_read_without_the_index(sample: SampleSnapshot) -> None:
    expected = sample.state.keys
    keys = [*expected]

    # After 100 searches the index is built.
    for start in range(0, len(keys), 100):
        with dcos_etcd.open(sample.archive) as snapshot:
            assert all(snapshot[key] == expected[key] for key in keys[start : start + 100])
            assert not snapshot._core.has_index()
            assert snapshot.get(b"deleted") is None


def test_reads_users_and_permissions(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.archive) as snapshot:
        roles = {role.name: role.permissions for role in snapshot.roles}
        carol = next(user for user in snapshot.users if user.name == "carol")

    assert [(one.kind, one.key, one.range_end) for one in roles["reader"]] == [("READ", b"/calico/", b"/calico0")]
    assert [(one.kind, one.key, one.range_end) for one in roles["writer"]] == [
        ("WRITE", b"a", b"z"),
        ("READWRITE", b"empty", b""),
    ]
    assert carol.no_password


def test_reads_versions_and_sizes(sample_of_each_line: SampleSnapshot) -> None:
    meta = bbolt.read_buckets(sample_of_each_line.db)[b"meta"]
    with dcos_etcd.open(sample_of_each_line.db) as snapshot:
        expected = meta.get(b"storageVersion")
        assert snapshot.storage_version == (expected and expected.decode())
        assert snapshot.cluster_version == ".".join([*sample_of_each_line.version.split(".")[:2], "0"])
        assert snapshot.size == sample_of_each_line.db.stat().st_size - 32
        assert 0 < snapshot.size_in_use <= snapshot.size


def test_view_is_a_mapping_of_its_revision(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.db) as snapshot:
        newest = snapshot.revision
        view = snapshot.at_revision(newest - 1)
        assert view.revision == newest - 1
        assert [*view] == sorted(view)
        assert view["empty"].value == b""
        assert "nothing" not in view  # type: ignore[comparison-overlap] # strings also work
        assert 5 not in view  # type: ignore[comparison-overlap]
        assert view.get("nothing") is None
        with pytest.raises(KeyNotFoundError) as missing:
            view["nothing"]
        assert (missing.value.key, missing.value.revision) == (b"nothing", newest - 1)


def test_rejects_invalid_arguments(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.db) as snapshot:
        for wrong in (
            lambda: snapshot.at_revision(0),
            lambda: snapshot.at_revision(-1),
            lambda: snapshot.at_revision(1 << 63),
            lambda: snapshot.at_revision("five"),  # type: ignore[arg-type]
            lambda: snapshot.range(limit=-1),
            lambda: snapshot.range(limit="three"),  # type: ignore[arg-type]
            lambda: snapshot.stats("a"),  # type: ignore[arg-type]
            lambda: snapshot.range(prefix="a", start="b"),
            lambda: snapshot.get("\ud800"),
            lambda: snapshot.range(prefix="\ud800"),
            lambda: snapshot.hash_kv(etcd_version="new"),
            lambda: snapshot.stats(-1),
            lambda: snapshot.stats(1 << 63),
            lambda: snapshot.stats(top=1 << 64),
            lambda: snapshot.stats(spans=-1),
            lambda: snapshot.stats(spans=1 << 63),
        ):
            with pytest.raises(InvalidArgumentError):
                wrong()


def test_keys_are_bytes_or_strings(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.db) as snapshot:
        for spelling in ("back", b"back", bytearray(b"back"), memoryview(b"-back-")[1:-1]):
            assert spelling in snapshot
            assert snapshot[spelling] == snapshot.get(spelling) == snapshot.history(spelling)[-1]
            assert [entry.key for entry in snapshot.range(prefix=spelling)] == [b"back"]
            assert next(snapshot.range(start=spelling)).key == b"back"
            assert snapshot.stats(prefix=spelling).total.keys == 1
        # A lone surrogate can't be encoded, so no key has this name.
        assert "\ud800" not in snapshot  # type: ignore[comparison-overlap]
        for use in (lambda key: snapshot[key], snapshot.history, lambda key: snapshot.range(prefix=key)):
            with pytest.raises(InvalidArgumentError, match="int is neither bytes nor str"):
                use(5)  # type: ignore[arg-type]


def test_closed_snapshot_raises(sample: SampleSnapshot) -> None:
    with dcos_etcd.open(sample.archive) as snapshot:
        view = snapshot.at_revision(snapshot.revision)
        assert view["empty"].value == b""
    snapshot.close()

    assert snapshot.closed
    for use in (lambda: len(snapshot), lambda: view["empty"], lambda: snapshot.members, snapshot.to_arrow):
        with pytest.raises(SnapshotClosedError, match="is closed"):
            use()


def test_threads_can_share_a_snapshot(sample: SampleSnapshot) -> None:
    expected = {key: value.value for key, value in sample.state.keys.items()}
    found: list[dict[bytes, bytes]] = []
    with dcos_etcd.open(sample.archive) as snapshot:
        readers = [
            threading.Thread(target=lambda: found.append({key: entry.value for key, entry in snapshot.items()}))
            for _ in range(4)
        ]
        for reader in readers:
            reader.start()
        for reader in readers:
            reader.join()

    assert [expected] * 4 == found


def test_stats_count_keys_and_bytes(sample: SampleSnapshot) -> None:
    keys = sample.state.keys
    with dcos_etcd.open(sample.archive) as snapshot:
        stats = snapshot.stats(top=3)
        calico = snapshot.stats(2, prefix="/calico/")

    assert stats.total.keys == len(keys) == sum(group.keys for group in stats.prefixes)
    assert stats.total.key_bytes == sum(map(len, keys))
    assert stats.total.value_bytes == sum(len(key.value) for key in keys.values())
    assert (b"large", 1 << 20) == stats.largest[0]
    assert len(stats.largest) == len(stats.most_rewritten) == 3
    churned = next(group for group in stats.prefixes if group.prefix == b"churn/")
    assert churned.keys == sum(key.startswith(b"churn/") for key in keys)
    assert [group.prefix for group in stats.prefixes] == sorted(group.prefix for group in stats.prefixes)
    assert (calico.total.keys, calico.prefixes[0].prefix) == (1, b"/calico/")


def test_notebook_shows_the_file_and_the_first_level_with_several_prefixes(tmp_path: Path) -> None:
    path = tmp_path / "a.db"
    make_snapshot(path, {"/registry/pods/a": "1", "/registry/secrets/a": "2"})
    with dcos_etcd.open(path) as snapshot:
        shown = snapshot._repr_html_()

    for text in (f"<h3>Snapshot {path}</h3>", "<td>/registry/pods/</td>", "<td>/registry/secrets/</td>"):
        assert text in shown
    assert f"<h3>Snapshot {path}</h3>" in snapshot._repr_html_(), "a closed snapshot is also shown"


# File formats


@pytest.fixture
def foreign_archive(sample: SampleSnapshot, scratch: Path) -> Path:
    """A foreign archive with the snapshot: gzip without a block index."""
    path = scratch / "foreign.tar.gz"
    with tarfile.open(path, "w:gz") as archive:
        archive.add(sample.db, "etcd_snapshot.db")
    return path


def test_decompresses_a_foreign_archive_with_a_warning(foreign_archive: Path, sample: SampleSnapshot) -> None:
    before = sorted(foreign_archive.parent.iterdir())
    with pytest.warns(SnapshotWarning, match="was copied to a temporary file"):
        snapshot = dcos_etcd.open(foreign_archive)
    with snapshot:
        assert len(snapshot) == len(sample.state.keys)
        assert len(snapshot.warnings) == 1
        assert before == sorted(foreign_archive.parent.iterdir())


def test_warns_in_code_without_a_file_name(foreign_archive: Path) -> None:
    with pytest.warns(SnapshotWarning, match="was copied to a temporary file"):
        exec("import dcos_etcd; dcos_etcd.open(path).close()", {"path": foreign_archive})  # noqa: S102 - code without a file name


def test_reads_a_plain_tar_and_a_compressed_database(sample: SampleSnapshot, scratch: Path) -> None:
    bare = scratch / "bare.tar"
    with tarfile.open(bare, "w") as archive:
        archive.add(sample.db, "etcd_snapshot.db")
    packed = scratch / "etcd.db.gz"
    packed.write_bytes(gzip.compress(sample.db.read_bytes(), 1))

    for path, kind in ((bare, "tar"), (packed, "db.gz")):
        with pytest.warns(SnapshotWarning):
            snapshot = dcos_etcd.open(path)
        with snapshot:
            assert snapshot.kind == kind
            assert len(snapshot) == len(sample.state.keys)


def test_reads_our_archive_without_temporary_files(sample: SampleSnapshot, scratch: Path) -> None:
    archive = scratch / sample.archive.name
    shutil.copy(sample.archive, archive)
    program = (
        "import sys, resource, dcos_etcd\n"
        "resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))\n"
        "with dcos_etcd.open(sys.argv[1]) as snapshot:\n"
        "    print(len(list(snapshot.range())))\n"
    )
    result = run_program(program, archive)

    assert result.stdout == f"{len(sample.state.keys)}\n", result.stderr


@pytest.mark.etcd(version="3.6")
def test_rejects_a_snapshot_of_a_newer_etcd(source: Callable[[str], SampleSnapshot], scratch: Path) -> None:
    path = scratch / "later.db"
    database = source("3.6").db.read_bytes()
    later = database.replace(b"storageVersion3.6.0", b"storageVersion3.9.0")
    assert later != database
    path.write_bytes(later)

    with pytest.raises(UnsupportedStorageVersionError) as error:
        dcos_etcd.open(path)

    assert (error.value.found, error.value.supported) == ("3.9.0", "3.7.0")
    with pytest.raises(UnsupportedStorageVersionError):
        dcos_etcd.verify(path, skip_hash_check=True)


def test_rejects_files_that_are_not_snapshots(scratch: Path) -> None:
    path = scratch / "poem.txt"
    path.write_text("shall I compare thee\n" * 500, encoding="utf-8")

    with pytest.raises(NotASnapshotError):
        dcos_etcd.open(path)
    with pytest.raises(FileNotFoundError):
        dcos_etcd.open(scratch / "absent")


def test_reports_a_damaged_page_and_reads_the_others(sample: SampleSnapshot, scratch: Path) -> None:
    path = scratch / "damaged.db"
    page = bbolt.damage_leaf(sample.db, b"back", path)

    with dcos_etcd.open(path) as snapshot:
        with pytest.raises(CorruptSnapshotError) as error:
            snapshot["back"]
        assert len(snapshot.members) == 2

    [defect] = error.value.defects
    assert defect.page == page
    assert defect.code == "page-type"


@pytest.mark.parametrize("read", [len, dcos_etcd.Snapshot.hash_kv])
def test_ctrl_c_interrupts_reading(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, read: Callable[[dcos_etcd.Snapshot], object]
) -> None:
    """The signal arrives at the first progress event. A task sends it after some thousand keys, and then waits."""
    make_snapshot(tmp_path / "etcd.db", {f"/{number}": "" for number in range(5000)})
    next_event = _core.StartableTask.next_event
    interrupted: list[_core.StartableTask] = []

    def send_signal_at_event(task: _core.StartableTask, *, wait_briefly: bool) -> None:
        if next_event(task, wait_briefly=wait_briefly):
            interrupted.append(task)
            signal.raise_signal(signal.SIGINT)

    with dcos_etcd.open(tmp_path / "etcd.db") as snapshot:
        with monkeypatch.context() as patch:
            patch.setattr(_core.StartableTask, "next_event", send_signal_at_event)
            with pytest.raises(KeyboardInterrupt):
                read(snapshot)
        [task] = interrupted
        assert not task.is_running()
        assert not task.shut_down(), "the task has read all keys"
        assert len(snapshot) == 5000


# Command line


def test_keys_command_prints_json_with_text_or_base64(sample: SampleSnapshot) -> None:
    result = call_main("keys", sample.archive, "-w", "json")
    rows = [json.loads(line) for line in result.stdout.splitlines()]

    assert (result.returncode, result.stderr) == (0, "")
    assert len(rows) == len(sample.state.keys)
    assert {row["key"].encode() for row in rows if "key" in row} == {
        key for key in sample.state.keys if key.decode(errors="replace").encode() == key
    }
    assert all(("key" in row) != ("key_base64" in row) for row in rows)
    versioned = next(row for row in rows if row.get("key") == "/calico/versioned")
    assert (versioned["version"], versioned["size"]) == (3, len("version 2"))


def test_keys_command_lists_by_prefix_limit_and_revision(sample: SampleSnapshot) -> None:
    listed = call_main("keys", sample.db, "--prefix", "leased/", "--limit", "3", "-w", "simple").stdout
    table = call_main("keys", sample.db, "--prefix", "leased/", "--revision", str(sample.compacted)).stdout.splitlines()

    assert listed == "leased/3600/0\nleased/3600/1\nleased/90000/0\n"
    assert table[0].split() == ["REVISION", "VERSION", "SIZE", "KEY"]
    assert len(table) == 5
    assert max(map(len, table)) <= 80


def test_get_command_prints_values_history_and_json(sample: SampleSnapshot) -> None:
    command = [sys.executable, "-m", "dcos_etcd", "get", str(sample.db), "large", "--print-value-only"]
    assert subprocess.run(command, capture_output=True, check=True).stdout == bytes(range(256)) * 4096
    document = json.loads(call_main("get", sample.db, "large", "-w", "json").stdout)
    assert set(document) == {"key", "value_base64", "create_revision", "mod_revision", "version", "lease"}
    assert "again" in call_main("get", sample.db, "back").stdout
    history = call_main("get", sample.db, "back", "--history", "-w", "json").stdout
    assert json.loads(history.splitlines()[-1])["value"] == "again"
    for flags in ((), ("--history",)):
        missing = call_main("get", sample.db, "nothing", *flags)
        assert (missing.returncode, missing.stdout) == (1, "")
        assert 'error: key "nothing" ' in missing.stderr
    for more in (("--history",), ("-w", "json")):
        assert call_main("get", sample.db, "back", "--print-value-only", *more).returncode == 2


def test_stats_command_prints_text_json_and_html(sample: SampleSnapshot, tmp_path: Path) -> None:
    page = tmp_path / "stats.html"
    printed = call_main("stats", sample.archive, "--html", page).stdout
    document = json.loads(call_main("stats", sample.archive, "-w", "json", "--depth", "1").stdout)

    assert max(map(len, printed.splitlines())) <= 80
    [cells] = [line.split() for line in printed.splitlines() if line.endswith(" churn/")]
    html = page.read_text(encoding="utf-8")
    assert f'<td class="right">{cells[0]}</td>' in html
    assert "<td>churn/</td>" in html
    assert f"<title>Snapshot statistics of {sample.archive}</title>" in html
    assert document["total"]["keys"] == len(sample.state.keys) == sum(group["keys"] for group in document["prefixes"])
    assert document["largest"][0] == {"key": "large", "value_bytes": 1 << 20}


def test_closed_pipe_ends_the_output_without_an_error(sample: SampleSnapshot) -> None:
    command = [sys.executable, "-m", "dcos_etcd", "get", str(sample.db), "large", "-w", "json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout
        assert process.stderr
        assert process.stdout.read(10) == b'{"key":"la'
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(30) == 128 + signal.SIGPIPE
