"""Tests that need an object store which checks signatures and clocks. `make test-stores` installs the servers."""

from __future__ import annotations

import pytest

from support.command_line import run_and_get_error_line
from support.object_stores import PROGRAMS, ObjectStore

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
