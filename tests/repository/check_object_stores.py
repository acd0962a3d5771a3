"""Runs the tests of object stores and repositories with other servers than moto. `make test-stores` installs them.

| server | what it tests |
|---|---|
| MinIO | `s3://` with a server that checks signatures and clocks |
| Azurite, the emulator of Microsoft | `az://` |
| moto, an S3 server | `gs://`, because the XML API of Google has the same requests and answers as S3 |
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import dcos_etcd
from repository.test_object_stores import (
    run_and_get_error_line,
    test_backs_up,
    test_explains_errors,
    test_reads_snapshots,
)
from repository.test_repository import (
    cluster,
    test_an_empty_repository_has_no_backup,
    test_backs_up_lists_and_restores,
    test_drill_starts_servers_and_stores_the_result,
    test_prunes,
)
from support import object_stores
from support.object_stores import PROGRAMS, ObjectStore

# pytest runs the imported tests with the fixtures of this file.
__all__ = [
    "cluster",
    "test_an_empty_repository_has_no_backup",
    "test_backs_up",
    "test_backs_up_lists_and_restores",
    "test_drill_starts_servers_and_stores_the_result",
    "test_explains_errors",
    "test_prunes",
    "test_reads_snapshots",
]

with_signature_checks = pytest.mark.parametrize("object_store_server", ["minio", "azurite"], indirect=True)


@pytest.fixture(scope="module", params=["minio", "azurite", "moto_as_google_storage"])
def object_store_server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ObjectStore]:
    run_server = getattr(object_stores, f"run_{request.param}")
    with run_server(tmp_path_factory.mktemp(request.param)) as server:
        yield server


@pytest.fixture
def repository(object_store: ObjectStore, tmp_path: Path) -> dcos_etcd.Repository:
    return dcos_etcd.Repository(f"{object_store.url}/{tmp_path.name}")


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
