"""Tests that `prune` deletes many objects with one request, and still deletes them in a safe order."""

from __future__ import annotations

from datetime import timedelta
from uuid import uuid4

import pytest

import dcos_etcd
from support.command_line import call_main
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.fake_backups import add_fake_backup, add_fake_changes
from support.stores.object_stores import BUCKET


@pytest.fixture
def prune(object_store, etcd_state, tmp_path):
    """Prunes three old backups and three change files, with a fault at each request that deletes.

    Returns the exit status, the methods of these requests, and the extensions of the old files that are left.
    """
    client, prefix = object_store.connect(), uuid4()
    for days in (9, 8, 7):
        add_fake_backup(tmp_path, timedelta(days=days), archive_size=7)
        add_fake_changes(tmp_path, timedelta(days=days), f"r{days}00000-r{days}00001")
    old = {f"{prefix}/{path.relative_to(tmp_path)}": path for path in tmp_path.glob("*/*")}
    url = f"{object_store.url}/{prefix}/"
    dcos_etcd.backup(url, **etcd_state.access)
    for key, path in old.items():
        client.put_object(Bucket=BUCKET, Key=key, Body=path.read_bytes())

    def run(choose_fault):
        methods = []

        def count(request: str) -> str | None:
            if not request.startswith(("POST", "DELETE")) or ".deleting" in request:
                return None
            methods.append(request.split(maxsplit=1)[0])
            return choose_fault(methods)

        with FaultyHttpProxy(object_store.endpoint, count) as proxy:
            done = call_main("prune", url, "--keep-last=1", "--keep-within=0", "--yes", AWS_ENDPOINT_URL=proxy.url)
        keys = [stored["Key"] for stored in client.list_objects_v2(Bucket=BUCKET, Prefix=f"{prefix}/")["Contents"]]
        assert dcos_etcd.verify(url).hash_checked
        return done.returncode, methods, {old[key].suffix for key in keys if key in old}

    return run


def test_sends_one_request_for_each_kind_of_file(prune) -> None:
    assert prune(lambda _: None) == (0, ["POST"] * 4, set())


@pytest.mark.parametrize("fault", ["501 NotImplemented", "405 MethodNotAllowed", "200", "lose answer"])
def test_deletes_singly_what_the_store_has_not_confirmed(prune, fault) -> None:
    status, methods, left = prune(lambda methods: fault if methods[-1] == "POST" else None)

    assert (status, methods.count("DELETE"), left) == (0, 12, set())


def test_repeats_a_bulk_deletion_as_often_as_other_requests(prune) -> None:
    assert prune(lambda methods: "503 SlowDown" if len(methods) <= 3 else None) == (0, ["POST"] * 7, set())


@pytest.mark.parametrize(("allowed", "left"), [(0, {".zst", ".json", ".age"}), (1, {".json", ".age"}), (2, {".age"})])
def test_deletes_archives_then_manifests_then_changes(prune, allowed, left) -> None:
    outcome = prune(lambda methods: "403 AccessDenied" if len(methods) > allowed else None)

    assert outcome == (1, [*["POST"] * (allowed + 1), "DELETE"], left)


@pytest.mark.any_store
def test_prunes_several_backups_in_any_store(object_store, etcd_state) -> None:
    repository = dcos_etcd.Repository(f"{object_store.url}/{uuid4()}")
    for _ in range(3):
        repository.backup(**etcd_state.access)
    newest = repository.list().snapshots[-1]

    repository.prune(keep_last=1, keep_within=0)

    assert repository.list().snapshots == (newest,)
