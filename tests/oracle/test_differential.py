"""Compares the results of `dcos_etcd` with those of `etcdutl` for the same snapshots.

docs/development/formats.md lists the intended differences.
`expected_buckets` contains those of the database. `oracle.raft` adds the
fields that etcd 3.7 omits.
"""

from __future__ import annotations

import filecmp
import itertools
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.testing import EtcdBinaries
from oracle import bbolt, raft
from support.etcd.releases import LINES, find_etcd
from support.etcd.sample_cluster import SampleSnapshot

UTILITY_LINES = LINES[1:]
"""Release lines with etcdutl. Later releases can't start from a restore by etcdctl 3.4."""

SEGMENT_SIZE = 64_000_000

CLUSTERS = {
    1: {"m1": "http://127.0.0.1:42700"},
    3: {f"m{n}": f"http://127.0.0.1:4290{n}" for n in (1, 2, 3)},
}

BUMP = 1_000_000


CASES = [
    (*lines, *options)
    for lines, options in zip(
        itertools.product(LINES, UTILITY_LINES),
        itertools.cycle(itertools.product(CLUSTERS, (False, True))),
        strict=False,
    )
]
"""All pairs of release lines. The number of members and `bumped` take turns."""


@pytest.mark.parametrize(("origin", "utility", "size", "bumped"), CASES)
def test_restore_writes_the_same_files_as_etcdutl(
    origin: str,
    utility: str,
    size: int,
    bumped: bool,  # noqa: FBT001 - a parameter
    source: Callable[[str], SampleSnapshot],
    scratch: Path,
) -> None:
    etcdutl = find_etcd(utility)
    snapshot = source(origin)
    name, cluster, token = "m1", CLUSTERS[size], "tok"
    ours, theirs = scratch / "ours", scratch / "theirs"
    report = dcos_etcd.restore(
        snapshot.db,
        data_dir=ours,
        name=name,
        initial_cluster=cluster,
        initial_cluster_token=token,
        bump_revision=BUMP if bumped else 0,
    )
    etcdutl.run_etcdutl(
        "snapshot",
        "restore",
        snapshot.db,
        f"--data-dir={theirs}",
        f"--name={name}",
        f"--initial-cluster={','.join(f'{n}={url}' for n, url in cluster.items())}",
        f"--initial-advertise-peer-urls={cluster[name]}",
        f"--initial-cluster-token={report.initial_cluster_token}",
        *([f"--bump-revision={BUMP}", "--mark-compacted"] if bumped else []),
    )
    assert list_files(ours) == list_files(theirs) | {"member/restored-from.json": 0}
    ids = assert_same_log(ours, theirs, etcdutl)
    assert int(report.member_id, 16) == ids["node"]
    assert int(report.cluster_id, 16) == ids["cluster"]
    assert_same_v2_store(ours, theirs, etcdutl)
    found, reference = (bbolt.read_buckets(side / "member" / "snap" / "db") for side in (ours, theirs))
    assert found.keys() == reference.keys()
    for bucket, expected in expected_buckets(reference, found).items():
        assert found[bucket] == expected, bucket


def list_files(data_dir: Path) -> dict[str, int]:
    """Returns the files in a data directory with the sizes of WAL segments. Other sizes are 0."""
    return {
        str(path.relative_to(data_dir)): path.stat().st_size if path.suffix == ".wal" else 0
        for path in data_dir.rglob("*")
    }


def assert_same_log(ours: Path, theirs: Path, etcdutl: EtcdBinaries) -> dict[str, Any]:
    """Compares two WALs: all bytes for etcd before 3.7, else all records. Returns the metadata record."""
    segment = "member/wal/0000000000000000-0000000000000000.wal"
    records = raft.read_wal(ours / segment)
    assert (ours / segment).stat().st_size == SEGMENT_SIZE
    if etcdutl.line < (3, 7):
        assert filecmp.cmp(ours / segment, theirs / segment, shallow=False)
    else:
        assert records == raft.read_wal(theirs / segment)
    return next(content for kind, content in records if kind == raft.METADATA)


def assert_same_v2_store(ours: Path, theirs: Path, etcdutl: EtcdBinaries) -> None:
    """Compares two .snap files: all bytes for etcd 3.5, else the content without the order of the members."""
    [found] = ours.glob("member/snap/*.snap")
    [reference] = theirs.glob("member/snap/*.snap")
    if etcdutl.line < (3, 6):
        assert found.read_bytes() == reference.read_bytes()
    store, metadata = raft.read_snap(found)
    reference_store, reference_metadata = raft.read_snap(reference)
    assert metadata == reference_metadata
    assert raft.remove_creation_order(store) == raft.remove_creation_order(reference_store)


def expected_buckets(reference: bbolt.Buckets, found: bbolt.Buckets) -> bbolt.Buckets:
    """Returns the buckets from etcdutl with the intended differences applied.

    A restore by dcos-etcd starts on every release, and contains no old members and alarms.
    """
    expected = {name: dict(entries) for name, entries in reference.items()}
    expected[b"cluster"] = expected[b"alarm"] = {}
    meta = expected[b"meta"]
    meta.pop(b"storageVersion", None)
    voters = [json.loads(member)["id"] for member in reference[b"members"].values()]
    conf_state = json.loads(found[b"meta"][b"confState"])
    assert conf_state == {"voters": sorted(voters), "auto_leave": False}
    meta[b"confState"] = found[b"meta"][b"confState"]
    return expected


@pytest.mark.parametrize("utility", UTILITY_LINES)
@pytest.mark.parametrize("origin", LINES)
def test_status_equals_that_of_etcdutl(origin: str, utility: str, source: Callable[[str], SampleSnapshot]) -> None:
    etcdutl = find_etcd(utility)
    snapshot = source(origin)
    expected = json.loads(etcdutl.run_etcdutl("snapshot", "status", snapshot.db, "--write-out=json"))
    found = dcos_etcd.status(snapshot.db)
    assert (found.hash, found.revision, found.total_size) == (
        expected["hash"],
        expected["revision"],
        expected["totalSize"],
    )
    if etcdutl.line < (3, 6):
        # etcdutl 3.5 counts the entries of all buckets. Later releases count keys.
        assert expected["totalKey"] == sum(map(len, bbolt.read_buckets(snapshot.db).values()))
    else:
        assert (found.total_key, found.version) == (expected["totalKey"], expected["version"])


@pytest.mark.parametrize("origin", LINES)
def test_archive_and_etcdctl_snapshot_have_the_same_status(
    origin: str, source: Callable[[str], SampleSnapshot]
) -> None:
    """The compaction continued between the two backups, but the content is the same."""
    snapshot = source(origin)
    archived, saved = dcos_etcd.status(snapshot.archive), dcos_etcd.status(snapshot.db)
    assert archived.revision == saved.revision == snapshot.state.revision
    assert archived.version == saved.version
    assert archived.total_key == saved.total_key
