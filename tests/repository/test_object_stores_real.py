"""Tests that need an object store which checks signatures and clocks."""

from __future__ import annotations

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import run_and_get_error_line
from support.needs import needs
from support.stores.object_stores import BUCKET, PROGRAMS, ObjectStore

pytestmark = [needs("stores"), pytest.mark.slow]

with_signature_checks = pytest.mark.parametrize("object_store_server", ["minio", "azurite"], indirect=True)


@with_signature_checks
def test_explains_a_wrong_key(object_store: ObjectStore) -> None:
    [variable] = [name for name in object_store.environment if name.endswith(("ACCESS_KEY", "ACCOUNT_KEY"))]
    wrong_key = {**object_store.environment, variable: "d3JvbmcK"}

    error = run_and_get_error_line("backup", f"{object_store.url}/x.tar.zst", **wrong_key)

    assert (variable in error, "d3JvbmcK" in error) == (True, False)


@pytest.mark.parametrize("object_store_server", ["minio"], indirect=True)
def test_explains_a_wrong_clock(object_store: ObjectStore) -> None:
    library = PROGRAMS / "lib" / "faketime" / "libfaketime.so.1"
    wrong_clock = {**object_store.environment, "LD_PRELOAD": str(library), "FAKETIME": "-1h"}

    error = run_and_get_error_line("backup", f"{object_store.url}/x.tar.zst", **wrong_clock)

    assert "the clocks of this machine and of the store differ too much" in error


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("object_store_server", ["azurite"], indirect=True)
def test_leaves_out_what_a_blob_tag_excludes_from_gardener(object_store, tmp_path) -> None:
    tags = [{}, {"tags": "a=true&x-etcd-snapshot-exclude=false"}, {"tags": "a=b&x-etcd-snapshot-exclude=true"}]
    for number, headers in enumerate(tags):
        make_snapshot(tmp_path / f"{number}.db", {"key": str(number)})
        path, content = f"{BUCKET}/shoot/v2/Full-0-{number + 1}-170000000{number}", tmp_path / f"{number}.db"
        object_store.put(path, content=content.read_bytes(), **{"blob-type": "BlockBlob"}, **headers)

    with dcos_etcd.open(f"{object_store.url}/shoot/") as snapshot:
        assert [entry.value for _, entry in snapshot.items()] == [b"1"]
        assert any("v2/Full-0-3-1700000002 is left out" in warning for warning in snapshot.warnings)
