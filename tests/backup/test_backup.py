"""Tests of `backup` with real clusters: archive, choice of the endpoint, paths, progress and errors."""

from __future__ import annotations

import hashlib
import json
import os
import random
import subprocess
import sys
import threading
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import Progress
from dcos_etcd.testing import Cluster
from oracle import bbolt
from support.command_line import call_main, cluster_flags, environment
from support.etcd.background_writer import BackgroundWriter
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS, LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.releases import LINES, NEWEST, find_etcd
from support.etcd.sample_cluster import wait_for_versions
from support.etcd.trailer import HASH_LEN
from support.faults.faulty_servers import DisconnectingProxy
from support.needs import needs
from support.waiting import TIMEOUT

SUFFIXES = (".tar.gz", ".tar.zst")


@pytest.fixture(scope="module", params=[LINES[0], NEWEST])
def small_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A voting member with some keys, and a learner. Tests must not write to them.

    With one voting member there are no elections, which would change the raft index and the database.
    """
    with Cluster(
        1, binaries=find_etcd(request.param), directory=tmp_path_factory.mktemp("small_cluster"), extra_args=QUICK_START
    ) as cluster:
        for number in range(5):
            cluster.etcdctl("put", f"key{number}", stdin=random.Random(number).randbytes(50_000))
        cluster.etcdctl("del", "key0")
        cluster.etcdctl("put", "/calico/a", "")
        cluster.add_member(learner=True)
        wait_for_versions(cluster)
        yield cluster


def unpack(archive: Path, into: Path) -> dict[str, bytes]:
    """Unpacks an archive with GNU tar. Returns the content of each file."""
    into.mkdir()
    subprocess.run(["tar", "-xf", archive, "-C", into], check=True)
    return {path.name: path.read_bytes() for path in into.iterdir()}


# Archive


@pytest.mark.parametrize("suffix", SUFFIXES)
def test_manifest_agrees_with_etcdctl(small_cluster: Cluster, tmp_path: Path, suffix: str) -> None:
    archive = tmp_path / f"etcd{suffix}"
    report = dcos_etcd.backup(archive, endpoints=small_cluster.endpoints[:1], **LONG_TIMEOUTS)
    files = unpack(archive, tmp_path / "unpacked")
    manifest = json.loads(files["manifest.json"])
    database, trailer = files["etcd_snapshot.db"][:-HASH_LEN], files["etcd_snapshot.db"][-HASH_LEN:]
    [status] = [
        entry["Status"] for entry in small_cluster.etcdctl_json("endpoint", "status", endpoints=[report.endpoint])
    ]
    header = status["header"]

    assert report.endpoint == small_cluster.endpoints[0] == manifest["endpoint"]
    assert manifest["cluster_id"] == f"{header['cluster_id']:x}"
    assert manifest["member_id"] == f"{header['member_id']:x}"
    assert manifest["etcd_version"] == status["version"] == small_cluster.binaries.version
    assert manifest["storage_version"] == status.get("storageVersion", "")
    assert manifest["revision"] == header["revision"]
    assert manifest["raft_term"] == header["raft_term"]
    assert manifest["raft_index"] == status["raftIndex"]
    assert manifest["size"] == len(database)
    assert manifest["sha256"] == hashlib.sha256(database).hexdigest() == trailer.hex()
    assert manifest["tool"] == f"dcos-etcd {dcos_etcd.__version__}"
    assert manifest["format_version"] == 2
    # Members are in the order of etcdctl; only the field names differ.
    assert [
        (int(m["id"], 16), m["name"], m["peer_urls"], m["client_urls"], m["is_learner"]) for m in manifest["members"]
    ] == [
        (m["ID"], m["name"], m["peerURLs"], m["clientURLs"], m.get("isLearner", False))
        for m in small_cluster.member_list(report.endpoint)
    ]
    assert report.manifest == dcos_etcd.verify(archive).manifest
    assert report.archive_size == archive.stat().st_size
    assert report.compression == {".tar.gz": "gzip", ".tar.zst": "zstd"}[suffix]
    assert report.skipped == ()
    assert report.warnings == ()


def test_snapshot_equals_that_of_etcdctl(small_cluster: Cluster, tmp_path: Path) -> None:
    archive, saved = tmp_path / "etcd.tar.gz", tmp_path / "etcdctl.db"
    first = small_cluster.endpoints[:1]
    dcos_etcd.backup(archive, endpoints=first, **LONG_TIMEOUTS)
    small_cluster.etcdctl("snapshot", "save", str(saved), endpoints=first)
    database = unpack(archive, tmp_path / "unpacked")["etcd_snapshot.db"]

    assert dcos_etcd.status(archive) == dcos_etcd.status(saved)
    assert len(database) == saved.stat().st_size
    if small_cluster.binaries.etcdutl:
        (tmp_path / "backup.db").write_bytes(database)
        statuses = [
            small_cluster.binaries.run_etcdutl("snapshot", "status", path, "-w", "json")
            for path in (tmp_path / "backup.db", saved)
        ]
        assert statuses[0] == statuses[1]


def test_extension_chooses_the_format(etcd_state: Cluster, tmp_path: Path) -> None:
    etcd_state.etcdctl("put", "a", "b")
    kinds = {"b.tzst": "tar.zst", "b.zst": "tar.zst", "c.tar": "tar", "d.db": "db"}
    for name, kind in (kinds | dict.fromkeys(("a", "etcd.backup", "x.gz", "backup-10.0.0.1"), "tar.gz")).items():
        report = dcos_etcd.backup(tmp_path / name, **etcd_state.access)

        verified = dcos_etcd.verify(tmp_path / name)
        assert (verified.kind, verified.status.revision) == (kind, report.manifest.revision)
        assert (report.kind, report.warnings) == (kind, ())
    if etcd_state.binaries.etcdutl:
        etcd_state.binaries.run_etcdutl("snapshot", "status", tmp_path / "d.db")


def test_warns_about_a_name_that_promises_another_format(etcd_state: Cluster, tmp_path: Path) -> None:
    etcd_state.etcdctl("put", "a", "b")

    result = call_main("backup", tmp_path / "a.zip", *cluster_flags(etcd_state.access))
    saved = call_main("snapshot", "save", tmp_path / "b.snap", *cluster_flags(etcd_state.access))

    assert "warning: the name ends with .zip, but the file is a .tar.gz file" in result.stderr
    assert "tar archive, compressed with gzip" in result.stdout
    assert (result.returncode, saved.returncode, saved.stderr) == (0, 0, "")
    assert [dcos_etcd.verify(tmp_path / name).kind for name in ("a.zip", "b.snap")] == ["tar.gz", "db"]


def test_a_repository_gets_only_kinds_that_it_lists(etcd_state: Cluster, tmp_path: Path) -> None:
    repository = dcos_etcd.Repository(tmp_path)

    report = repository.backup(kind="tar.gz", **etcd_state.access)
    with pytest.raises((dcos_etcd.EtcdError, OSError)):
        repository.backup(kind="tar", **etcd_state.access)

    assert [one.path for one in repository.list().snapshots] == [report.path] == list(tmp_path.rglob("*.tar*"))
    assert dcos_etcd.verify(tmp_path).kind == "tar.gz"


def test_command_writes_the_archive_to_standard_output(etcd_state: Cluster, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "dcos_etcd", "backup", "-", *cluster_flags(etcd_state.access)]

    done = subprocess.run(command, capture_output=True, check=True)

    archive = tmp_path / "piped.tar.gz"
    archive.write_bytes(done.stdout)
    assert dcos_etcd.verify(archive).kind == "tar.gz"
    assert b"revision" in done.stderr


def test_backup_during_writes_is_valid(etcd_state: Cluster, tmp_path: Path) -> None:
    with BackgroundWriter(etcd_state) as writer:
        for number in range(4):
            archive = tmp_path / f"{number}{SUFFIXES[number % 2]}"
            report = dcos_etcd.backup(archive, **etcd_state.access)
            verified = dcos_etcd.verify(archive)
            assert verified.manifest == report.manifest
            assert verified.status.revision >= report.manifest.revision
            writer.wait_for_write()


# Choice of the endpoint: `tests/rust/client/choosing.rs` tests this with a simulated etcd


def test_reports_skipped_endpoints(etcd_state: Cluster, tmp_path: Path) -> None:
    etcd_state.put("key", "value")
    dead, alive = "http://127.0.0.1:1", etcd_state.endpoints[0]
    report = dcos_etcd.backup(
        tmp_path / "etcd.tar.gz",
        endpoints=f"{dead}, {alive}",
        dial_timeout=timedelta(seconds=TIMEOUT),
        command_timeout=TIMEOUT,
        max_rate=(1 << 64) - 1,  # the largest possible rate
    )

    assert report.endpoint == alive
    assert [(skipped.endpoint, "refused" in skipped.reason) for skipped in report.skipped] == [(dead, True)]

    result = call_main(
        "backup", tmp_path / "cli.tar.gz", "--endpoints", dead, "--endpoints", alive, *LONG_TIMEOUT_FLAGS
    )
    assert (result.returncode, result.stderr) == (0, "")
    assert any(line.startswith(f"skipped:       {dead}: ") for line in result.stdout.splitlines())


# Paths


def test_accepts_any_path(etcd_state: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    odd = os.fsdecode(b"\xff\xfe.tar.gz")
    paths: tuple[str | Path, ...] = (
        "relative.tar.gz",
        "./dot.tar.gz",
        tmp_path / "path.tar.gz",
        odd,
        "new\nline -x.tar.gz",
    )
    for path in paths:
        report = dcos_etcd.backup(path, **etcd_state.access)
        assert report.path == Path(path)
        assert dcos_etcd.verify(path).path == Path(path)
        assert Path(path).is_file()
    with pytest.raises(dcos_etcd.ArchiveExistsError) as caught:
        dcos_etcd.backup(odd, **etcd_state.access)
    assert caught.value.path == odd


def test_command_accepts_a_file_name_that_is_not_utf_8(etcd_state: Cluster, tmp_path: Path) -> None:
    etcd_state.put("key", "value")
    name = os.fsdecode(os.fsencode(tmp_path) + b"/\xff.tar.gz")
    flags = cluster_flags(etcd_state.access)
    command = ["-m", "dcos_etcd", "backup", name, *flags]
    for as_json in (False, True):
        more = ["-w", "json"] if as_json else []
        result = subprocess.run([sys.executable, *command, *more], capture_output=True, check=False, env=environment())
        assert (result.returncode, result.stderr) == (0, b"")
        # JSON output contains the byte as an escaped surrogate, as Python writes it.
        assert json.loads(result.stdout)["path"] == name if as_json else b"\xff.tar.gz\n" in result.stdout
        Path(name).unlink()


# Progress and threads


def test_progress_grows_up_to_the_total(member: Cluster, tmp_path: Path) -> None:
    events: list[Progress] = []
    threads = set()

    def callback(progress: Progress) -> None:
        events.append(progress)
        threads.add(threading.get_ident())

    report = dcos_etcd.backup(tmp_path / "etcd.tar.zst", **member.access, progress=callback)
    received = [step for step in events if step.stage == "receive"]

    assert [step.done for step in received] == sorted(step.done for step in received)
    assert {step.total for step in received if step.done} == {report.manifest.size + HASH_LEN}
    assert all(step.total is None or step.done <= step.total for step in events)
    assert received[-1].done == received[-1].total
    assert threads == {threading.get_ident()}
    assert [step.stage for step in events] == sorted((step.stage for step in events), key=["receive", "sync"].index)


# Errors


def test_existing_file_is_rejected_before_connecting(tmp_path: Path) -> None:
    existing = tmp_path / "etcd.tar.gz"
    existing.symlink_to("nowhere")
    closed_port = "http://127.0.0.1:1"
    with pytest.raises(dcos_etcd.ArchiveExistsError):
        dcos_etcd.backup(existing, endpoints=closed_port)
    result = call_main("backup", existing, "--endpoints", closed_port)

    assert (result.returncode, result.stdout) == (1, "")
    assert "exists" in result.stderr
    with pytest.raises(FileNotFoundError) as caught:
        dcos_etcd.backup(tmp_path / "absent" / "etcd.tar.gz", endpoints=closed_port)
    assert caught.value.filename == str(tmp_path / "absent")


def test_lost_connection_during_a_backup_is_an_error(member: Cluster, tmp_path: Path) -> None:
    """The partial archive is deleted, and the error has the number of received bytes."""
    with (
        DisconnectingProxy(member.endpoints[0], 10_000_000) as proxy,
        pytest.raises(dcos_etcd.SnapshotTransferError) as caught,
    ):
        dcos_etcd.backup(tmp_path / "a.tar.zst", endpoints=proxy.url, **LONG_TIMEOUTS)

    assert 0 < caught.value.received <= 10_000_000
    assert list(tmp_path.iterdir()) == []


def test_rejects_invalid_endpoints(tmp_path: Path) -> None:
    for endpoints in ("", [], ["ftp://a:1"], ["127.0.0.1"], ["http://u:p@a:1"]):
        with pytest.raises(dcos_etcd.InvalidArgumentError) as caught:
            dcos_etcd.backup(tmp_path / "a.tar.gz", endpoints=endpoints)
        assert "u:p" not in str(caught.value)
    assert list(tmp_path.iterdir()) == []


def test_error_while_printing_the_report_names_the_archive(etcd_state: Cluster, tmp_path: Path) -> None:
    path = tmp_path / "etcd.tar.gz"
    command = [sys.executable, "-u", "-m", "dcos_etcd", "backup", str(path), *cluster_flags(etcd_state.access)]
    with Path("/dev/full").open("w") as full:
        ran = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)

    assert ran.returncode == 1
    line = ran.stderr.splitlines()[-1]
    assert line == f"dcos-etcdctl: error: No space left on device (the archive {path} is complete)"
    dcos_etcd.verify(path)


@needs("releases")
def test_a_database_of_etcd_3_8_is_saved_but_not_read(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # etcd 3.4 serves a database with any storage version.
    with Cluster(1, binaries=find_etcd("3.4"), extra_args=QUICK_START) as cluster:
        cluster.etcdctl("put", "key", "value")
        cluster.stop()
        buckets = bbolt.read_buckets(cluster.members[0].db)
        buckets[b"meta"][b"storageVersion"] = b"3.8.0"
        bbolt.write_buckets(cluster.members[0].db, buckets)
        cluster.start()
        flags = cluster_flags(cluster.access)
        saved = call_main("backup", "etcd.tar.gz", *flags)
        jobs = [call_main("backup", "backups/", "--keep-last=1", "--keep-within=0s", *flags) for _ in range(2)]

    assert (saved.returncode, "storage version 3.8.0 is too new" in saved.stderr) == (0, True)
    assert [(job.returncode, "[backup-failed]" in job.stderr) for job in jobs] == [(1, True)] * 2
    assert call_main("list", "backups/").stdout.count("unchecked") == 2
    assert [alarm.id for alarm in dcos_etcd.Repository("backups/").check().alarms] == ["backup-unchecked"]
    for command, *more in (["verify"], ["keys"], ["drill"], ["export", "etcd.db"], ["restore", "--data-dir=data"]):
        done = call_main(command, "etcd.tar.gz", *more)
        assert (done.returncode, "storage version 3.8.0 is newer" in done.stderr) == (1, True), command
