"""`prune` keeps what no later backup replaces: held and pinned backups, and the marks that say so."""

import random
from datetime import timedelta
from uuid import uuid4

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.faults.faulty_servers import FaultyHttpProxy
from support.file_trees import read_tree
from support.stores.fake_backups import add_drill_result, add_fake_backup

REASONS = ["young-keys-deleted", "not-compared", "keys-deleted", "before-restore", "recipient-dropped"]


def add_series(path, count):
    """Adds an intact backup for each of the last hours. Returns their names, oldest first."""
    names = [add_fake_backup(path, timedelta(hours=hours), revision=2) for hours in range(count, 0, -1)]
    for name in names:
        archive_of(path, name).unlink()
        make_snapshot(archive_of(path, name), {"key": "value"})
    return names


def archive_of(path, name):
    return path / "snapshots" / f"{name}.tar.zst"


def mark(path, name, kind):
    (path / "snapshots" / f"{name}.{kind}").write_text("{}")


def prune(path):
    """Returns the names of the archives that are left, oldest first."""
    dcos_etcd.Repository(path).prune(keep_last=1, keep_within=0)
    return sorted(file.name.partition(".")[0] for file in path.glob("snapshots/*.tar.*"))


@pytest.mark.parametrize("reason", REASONS)
def test_a_held_backup_stays_until_it_is_released(tmp_path, reason):
    _, held, _, newest = add_series(tmp_path, 4)
    mark(tmp_path, held, reason)

    dcos_etcd.Repository(tmp_path).unpin(held, dry_run=True)
    assert prune(tmp_path) == prune(tmp_path) == [held, newest]
    dcos_etcd.Repository(tmp_path).unpin(held)
    assert prune(tmp_path) == [newest]


def test_small_deletions_do_not_push_out_the_backups_before_the_two_largest(tmp_path):
    names = add_series(tmp_path, 9)
    for name, lost_keys in zip(names, [20, 900, 30, 800, 40, 1, 2, 3], strict=False):
        mark(tmp_path, name, "keys-deleted")
        mark(tmp_path, name, f"keys-deleted.{lost_keys}")

    assert prune(tmp_path) == [names[1], names[3], *names[5:]]


def test_the_oldest_and_the_largest_of_many_holds_stay(tmp_path):
    names = add_series(tmp_path, 8)
    for name in names[:-1]:
        mark(tmp_path, name, "before-restore")
    archive_of(tmp_path, names[2]).unlink()
    make_snapshot(archive_of(tmp_path, names[2]), {"key": random.Random(1).randbytes(10_000)})

    assert prune(tmp_path) == [names[0], names[2], *names[4:]]


@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize("is_known", [False, True])
def test_the_last_intact_backup_stays_if_the_held_one_is_corrupt(tmp_path, count, is_known):
    _, intact, *corrupt, newest = add_series(tmp_path, count + 3)
    held = corrupt[-1]
    mark(tmp_path, held, "keys-deleted")
    for name in corrupt:
        archive_of(tmp_path, name).write_text("corrupt")
    if is_known:
        add_drill_result(tmp_path, timedelta(0), held, "corrupt")

    assert prune(tmp_path) == prune(tmp_path) == [intact, held, newest]


def test_a_pin_and_an_acceptance_outlast_their_backups(tmp_path):
    lost, pruned, newest = add_series(tmp_path, 3)
    mark(tmp_path, lost, "pin")
    mark(tmp_path, pruned, "acceptance.second-cluster-1f2e3d4c-20261217T060000Z")
    for ending in ("tar.zst", "json"):
        (tmp_path / "snapshots" / f"{lost}.{ending}").unlink()

    assert prune(tmp_path) == prune(tmp_path) == [newest]
    assert [len([*tmp_path.glob(f"snapshots/{name}.*")]) for name in (lost, pruned)] == [1, 1]


def test_a_reset_can_not_be_accepted_in_advance(tmp_path):
    """The acceptance would let `prune` delete the backups before a reset that is found later."""
    _, newest = add_series(tmp_path, 2)
    before = read_tree(tmp_path)

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="nothing to accept"):
        dcos_etcd.Repository(tmp_path).check(accept_reset=newest)

    assert read_tree(tmp_path) == before


def test_a_misspelt_name_is_not_reported_as_pinned(tmp_path):
    name, _ = add_series(tmp_path, 2)
    before = read_tree(tmp_path)

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="has no backup"):
        dcos_etcd.Repository(tmp_path).pin(name.replace("-r2-", "-r3-"), "audit")

    assert read_tree(tmp_path) == before


def test_a_backup_that_is_deleted_during_its_pin_is_not_reported_as_pinned(single, object_store):
    repository, client = dcos_etcd.Repository(f"{object_store.url}/{uuid4()}/"), object_store.connect()
    dcos_etcd.backup(repository, **single.cluster.access)
    [backup] = repository.list().snapshots
    bucket, key = str(backup.path).removeprefix("s3://").split("/", 1)

    def delete_before_a_write(request):
        if request.startswith("PUT"):
            client.delete_object(Bucket=bucket, Key=key)

    with FaultyHttpProxy(object_store.endpoint, delete_before_a_write) as proxy:
        done = call_main("pin", repository.path, backup.name, "--reason=audit", AWS_ENDPOINT_URL=proxy.url)

    assert (done.returncode, "has no backup" in done.stderr) == (2, True), done.stderr
