"""Tests that files which are requested ahead from a store are read like any other."""

import random

import dcos_etcd
from support.faults.faulty_servers import FaultyHttpProxy
from support.needs import needs

pytestmark = needs("programs")


def test_small_and_large_change_files_are_read_with_one_request(object_store, etcd_state, tmp_path, monkeypatch):
    repository = dcos_etcd.Repository(f"{object_store.url}/{tmp_path.name}")
    values = [b"small", random.Random(1).randbytes(300 << 10), b"small again"]
    for number, value in enumerate(values):
        with repository.record_in_background(**etcd_state.access):
            etcd_state.put(f"/key/{number}", value)

    with FaultyHttpProxy(object_store.endpoint, (requests := []).append) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        repository.list()
        reads = [request for request in requests if "/changes/" in request and request.endswith(".zst")]
        with repository.open(at="now") as snapshot:
            assert [entry.value for entry in snapshot.range(prefix="/key/")] == values

    assert len(reads) == len(set(reads)) >= len(values)


def test_each_of_many_backups_gets_its_own_verdict(object_store, etcd_state, tmp_path):
    repository = dcos_etcd.Repository(f"{object_store.url}/{tmp_path.name}")
    etcd_state.put("/key", "value")
    reports = [dcos_etcd.backup(f"{tmp_path}/local/", **etcd_state.access) for _ in range(30)]
    content = bytearray(reports[27].path.read_bytes())
    content[len(content) // 2] ^= 1
    reports[27].path.write_bytes(content)
    client = object_store.connect()
    for path in (tmp_path / "local/snapshots").iterdir():
        client.put_object(Bucket="backups", Key=f"{tmp_path.name}/snapshots/{path.name}", Body=path.read_bytes())

    results = repository.verify(all_backups=True).backups

    assert [one.backup.path.name for one in results if one.corrupt] == [reports[27].path.name]
    assert len(results) == len(reports)
