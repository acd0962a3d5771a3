"""`prune` deletes what an interrupted command has left, and nothing that an incomplete copy has left."""

from datetime import timedelta
from uuid import uuid4

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.corruption import flip_bit, manifest_of
from support.stores.fake_backups import add_fake_backup
from support.stores.object_stores import BUCKET


@pytest.fixture
def url(object_store):
    return f"{object_store.url}/{uuid4()}/"


def extensions(object_store, url):
    listed = object_store.connect().list_objects_v2(Bucket=BUCKET, Prefix=url.partition(f"{BUCKET}/")[2])
    return sorted(stored["Key"].rpartition(".")[2] for stored in listed["Contents"] if ".policy." not in stored["Key"])


def add_archive(path, age, *marks):
    """Adds an archive without a manifest, and returns its files."""
    base = path / "snapshots" / add_fake_backup(path, age)
    base.with_suffix(".json").unlink()
    for mark in marks:
        base.with_suffix(mark).touch()
    return set(base.parent.glob(f"{base.name}.*"))


def test_only_an_unfinished_backup_keeps_its_proof(object_store, url, etcd_state):
    dcos_etcd.backup(url, **etcd_state.access)
    assert extensions(object_store, url) == ["json", "zst"]

    def refuse_manifest(request):
        return "403 AccessDenied" if request.startswith("PUT") and ".json" in request.splitlines()[0] else None

    with FaultyHttpProxy(object_store.endpoint, refuse_manifest) as proxy:
        done = call_main("backup", url, *cluster_flags(etcd_state.access), AWS_ENDPOINT_URL=proxy.url)

    assert (done.returncode, extensions(object_store, url)) == (1, ["json", "uploading", "zst", "zst"])


@pytest.mark.parametrize(
    ("hours", "marks", "rules", "stays"),
    [
        (30, [".uploading"], {}, False),
        (30, [], {}, True),
        (20, [".uploading"], {}, True),
        (30, [".uploading"], {"keep_daily": 2}, True),
        (30, [".uploading", ".pin"], {}, True),
    ],
    ids=["unfinished", "manifest lost", "may be running", "kept by a rule", "pinned"],
)
def test_deletes_only_an_unfinished_archive_that_no_rule_would_keep(tmp_path, etcd_state, hours, marks, rules, stays):
    repository = dcos_etcd.Repository(tmp_path)
    repository.backup(**etcd_state.access)
    files = add_archive(tmp_path, timedelta(hours=hours), *marks)

    report = repository.prune(keep_last=1, keep_within=0, **rules)

    assert {file.exists() for file in files} == {stays}
    assert ("unfinished backup" in str(report)) != stays


def test_an_unfinished_archive_stays_unless_a_newer_backup_is_intact(tmp_path, etcd_state):
    repository = dcos_etcd.Repository(tmp_path)
    flip_bit(repository.backup(**etcd_state.access))
    files = add_archive(tmp_path, timedelta(days=9), ".uploading")

    repository.prune(keep_last=1, keep_within=0)

    assert all(file.exists() for file in files)


def test_deletes_the_proof_that_a_write_only_key_has_left(tmp_path, etcd_state):
    repository = dcos_etcd.Repository(tmp_path)
    repository.backup(**etcd_state.access)
    [backup] = repository.list()
    manifest_of(backup).with_suffix(".uploading").touch()

    repository.prune(keep_last=1)

    assert set(backup.path.parent.glob(f"{backup.name}.*")) == {backup.path, manifest_of(backup)}


def test_an_interrupted_prune_is_no_loss_and_the_next_one_ends_it(object_store, url, etcd_state):
    repository, requests = dcos_etcd.Repository(url), []
    for _ in range(3):
        repository.backup(**etcd_state.access)

    def allow_one_deletion(request):
        requests.extend([request] * request.startswith(("POST", "DELETE")))
        return "403 AccessDenied" if len(requests) > 1 else None

    with FaultyHttpProxy(object_store.endpoint, allow_one_deletion) as proxy:
        call_main("prune", url, "--keep-last=1", "--keep-within=0", "--yes", AWS_ENDPOINT_URL=proxy.url)
    assert extensions(object_store, url) == ["deleting", "json", "json", "json", "zst"]

    assert repository.verify(all_backups=True).failures == ()
    assert len(repository.prune(keep_last=9).incomplete) == 2
    assert extensions(object_store, url) == ["json", "zst"]


def test_an_interrupted_prune_hides_no_other_loss(tmp_path, etcd_state):
    repository = dcos_etcd.Repository(tmp_path)
    for _ in range(3):
        repository.backup(**etcd_state.access)
    deleted, lost, _ = repository.list()
    manifest_of(deleted).with_suffix(".deleting").write_text(f'["{deleted.name}"]')
    deleted.path.unlink()
    lost.path.unlink()

    [failure] = repository.verify(all_backups=True).failures

    assert f"{lost.name}.json has no archive" in failure
