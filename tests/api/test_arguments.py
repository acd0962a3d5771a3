"""Tests of invalid arguments: each raises `InvalidArgumentError` with the name of the argument."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot

ENDPOINT = "http://127.0.0.1:1"


@pytest.mark.parametrize("timeout", ["soon", None, True, 0, float("nan")])
@pytest.mark.parametrize("name", ["dial_timeout", "command_timeout"])
def test_rejects_invalid_timeouts(name: str, timeout: Any) -> None:
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=name):
        dcos_etcd.member_list(ENDPOINT, **{name: timeout})


def test_accepts_only_file_urls_with_a_local_path(tmp_path: Path) -> None:
    path = tmp_path / "a#b.db"
    make_snapshot(path, {"/a": "1"})

    for start in ("file:", "file://", "file://localhost"):
        assert dcos_etcd.status(f"{start}{tmp_path}/a%23b.db") == dcos_etcd.status(path)
    for url, message in (("file://backups/etcd/", "host"), (f"file://{path}", "fragment"), ("file:///a?b", "query")):
        with pytest.raises(dcos_etcd.InvalidArgumentError, match=message):
            dcos_etcd.Repository(url).list()


@pytest.mark.parametrize("value", ["five", -1, 1.5, True, 1 << 64])
def test_rejects_invalid_numbers(tmp_path: Path, value: Any) -> None:
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="bump_revision"):
        dcos_etcd.restore("etcd.tar.gz", data_dir=tmp_path / "m.etcd", bump_revision=value)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="max_rate"):
        dcos_etcd.backup(tmp_path / "etcd.tar.gz", endpoints=ENDPOINT, max_rate=value)


@pytest.mark.parametrize(
    "function",
    [
        lambda path, **options: dcos_etcd.compare(path, path, **options),
        lambda path, **options: dcos_etcd.put_back(path, ENDPOINT, prefix="", **options),
    ],
    ids=["compare", "put_back"],
)
def test_a_callback_can_stop_the_decompression(tmp_path: Path, function: Callable[..., object]) -> None:
    """The file is truncated. Only the callback is called before the error is found."""
    import gzip  # noqa: PLC0415

    path = tmp_path / "snapshot.db.gz"
    make_snapshot(tmp_path / "snapshot.db", {f"/{number}": "x" * 1000 for number in range(5000)})
    path.write_bytes(gzip.compress((tmp_path / "snapshot.db").read_bytes())[:-100])

    def stop(_event: dcos_etcd.Progress) -> None:
        raise LookupError

    with pytest.raises(LookupError):
        function(path, progress=stop)


@pytest.mark.parametrize("user", ["root:secret", "ab", ("root",), ("root", None), ["root", "secret", "more"]])
def test_user_needs_a_name_and_a_password(user: Any) -> None:
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r'write user=\("name", "password"\)$'):
        dcos_etcd.member_list(ENDPOINT, user=user)


@pytest.mark.parametrize("owner", ["root:root", ("root", "root"), 0])
def test_owner_needs_two_ids(owner: Any, tmp_path: Path) -> None:
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"write owner=\(user_id, group_id\)$"):
        dcos_etcd.restore(tmp_path / "backup.db", data_dir=tmp_path / "data", owner=owner)


def test_rejects_a_dictionary_as_tls() -> None:
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="dict is not a dcos_etcd"):
        dcos_etcd.member_list(ENDPOINT, tls={"cacert": "ca.crt"})
