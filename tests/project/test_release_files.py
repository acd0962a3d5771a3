"""Tests that the files which the releases wrote still open, with all keys. `tools/release_files.py` has made them."""

import hashlib
import json
import shutil
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd_flags import QUICK_START
from support.gateway import connect

RELEASES = Path(__file__).parent / "releases"
FORMATS = {"c5b336fce0": 1, "205dcd449a": 2}
"""The archive format of each release."""

ARCHIVES = sorted(RELEASES.glob("*/etcd.tar.*"))
REPOSITORIES = sorted(RELEASES.glob("*/*repository"))

pytestmark = pytest.mark.filterwarnings("ignore:.*copied to a temporary file:dcos_etcd.SnapshotWarning")


def name_of(path):
    return str(path.relative_to(RELEASES))


def read_expected_keys(path):
    """Returns the keys that etcd has served, by revision."""
    return {int(revision): keys for revision, keys in json.loads(path.with_name("keys.json").read_text()).items()}


def find_identity(path):
    return path.with_name("identity.txt") if path.suffix == ".age" or path.name.startswith("encrypted") else None


def describe(entries):
    return {key.hex(): [hashlib.sha256(value).hexdigest(), *numbers] for key, value, *numbers in entries}


def serve(path, **options):
    """Restores a member, and returns the keys and the users that it serves."""
    cluster = Cluster(1, extra_args=QUICK_START)
    report = dcos_etcd.restore(
        path, **cluster.members[0].restore_arguments | {"initial_cluster_token": None}, **options
    )
    with cluster:
        assert report.warnings == ()
        return describe(connect(cluster).read_keys().values()), cluster.etcdctl("user", "list").split()


def test_each_release_has_small_files():
    assert {path.parent.name for path in ARCHIVES} == set(FORMATS)
    assert {path.name for path in REPOSITORIES} == {"repository", "encrypted-repository"}
    assert sum(path.stat().st_size for path in RELEASES.rglob("*") if path.is_file()) <= 100_000 * len(FORMATS)


@pytest.mark.parametrize("path", ARCHIVES, ids=name_of)
def test_verifies_reads_and_restores_an_archive(path):
    revision, keys = min(read_expected_keys(path).items())
    identity = find_identity(path)

    report = dcos_etcd.verify(path, identity=identity)
    assert (report.manifest.format_version, report.status.revision) == (FORMATS[path.parent.name], revision)
    assert (report.hash_checked, report.warnings) == (True, ())
    with dcos_etcd.open(path, identity=identity) as snapshot:
        # The lookups come first, because they use the table of keys in the archive only until the index is built.
        assert describe(snapshot[bytes.fromhex(key)] for key in keys) == keys
        assert describe(snapshot.values()) == keys
        assert [entry.value for entry in snapshot.history("/rewritten")] == [b"old", b"new"]
        assert [(lease.ttl, lease.keys) for lease in snapshot.leases] == [(100_000, (b"/leased",))]
    assert serve(path, identity=identity) == (keys, ["alice"])


@pytest.mark.parametrize("path", REPOSITORIES, ids=name_of)
def test_lists_reads_and_restores_a_repository(path, tmp_path):
    repository, identity = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy")), find_identity(path)

    listed = repository.list()
    [backup], [recorded] = listed.snapshots, listed.spans
    revisions = range(backup.revision, recorded.last_revision + 1)
    expected = {revision: keys for revision, keys in read_expected_keys(path).items() if revision in revisions}
    assert (backup.problem, recorded.backup_names, len(expected)) == (None, (backup.name,), 3)
    assert max(expected) == recorded.last_revision
    assert [(drill.backup, drill.failure) for drill in listed.drills] == ([] if identity else [(backup.name, None)])
    assert listed.changes_saved_until >= recorded.started_at

    assert repository.prune(keep_last=1).decisions[0].keep
    assert dcos_etcd.verify(repository.path, identity=identity).status.revision == backup.revision
    for revision, keys in expected.items():
        with repository.open(revision=revision, identity=identity) as snapshot:
            assert describe(snapshot.values()) == keys
    assert serve(repository.path, revision=max(expected), identity=identity) == (expected[max(expected)], ["alice"])
