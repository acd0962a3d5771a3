"""Tests that `prune` deletes many objects with one request, and still deletes them in a safe order."""

from __future__ import annotations

import re
from datetime import timedelta
from email.utils import formatdate
from urllib.parse import parse_qs, unquote, urlsplit
from uuid import uuid4

import pytest

import dcos_etcd
from support.command_line import call_main
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.fake_backups import add_fake_backup, add_fake_changes
from support.stores.http_server import raw_answer
from support.stores.object_stores import BUCKET, each_store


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
        methods, flags = [], ("--keep-last=1", "--keep-within=0", "--accept=shorter-policy", "--yes")

        def count(request: str) -> str | None:
            if not request.startswith(("POST", "DELETE")) or ".deleting" in request:
                return None
            methods.append(request.split(maxsplit=1)[0])
            return choose_fault(methods)

        with FaultyHttpProxy(object_store.endpoint, count) as proxy:
            done = call_main("prune", url, *flags, AWS_ENDPOINT_URL=proxy.url)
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


@each_store(in_ci=["minio", "moto_as_google_storage"])
@pytest.mark.parametrize("count", [2, 3], ids=["single", "bulk"])
def test_prunes_backups_in_any_store(object_store, etcd_state, count) -> None:
    repository = dcos_etcd.Repository(f"{object_store.url}/{uuid4()}")
    for _ in range(count):
        repository.backup(**etcd_state.access)
    newest = repository.list().snapshots[-1]

    repository.prune(keep_last=1, keep_within=0)

    assert repository.list().snapshots == (newest,)


class BusyContainer:
    """Lets `store` serve the directory `root` as a container of Azure.

    All deletions inside a batch fail, and so does the first single deletion of each archive.
    """

    def __init__(self, store, root, has_batches):
        self.store, self.root, self.has_batches, self.date = store, root, has_batches, formatdate(usegmt=True)

    def answer(self, path, headers):
        method, _, body = self.store.requests[-1]
        url = urlsplit(path)
        query, file = parse_qs(url.query), self.root / unquote(url.path).partition(f"/{BUCKET}/")[2]
        if query.get("comp") == ["list"]:
            return self.list_blobs(query.get("prefix", [""])[0])
        if method == "POST":
            return self.refuse_batch(body) if self.has_batches else raw_answer(400)
        if method == "PUT":
            file.write_text(body)
            return raw_answer(201, ETag="1")
        if not file.exists():
            return raw_answer(404)
        return self.read(file, headers["Range"]) if method == "GET" else self.delete(file)

    def list_blobs(self, prefix):
        blobs = "".join(
            f"<Blob><Name>{file.relative_to(self.root)}</Name><Properties><Last-Modified>{self.date}</Last-Modified>"
            f"<Content-Type>x</Content-Type><Content-Length>{file.stat().st_size}</Content-Length></Properties></Blob>"
            for file in sorted(self.root.glob(f"{prefix}*.*"))
        )
        return raw_answer(200, f"<EnumerationResults><Blobs>{blobs}</Blobs></EnumerationResults>")

    def refuse_batch(self, body):
        parts = "".join(
            f"--b\r\nContent-ID: {number}\r\n\r\nHTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n\r\n"
            for number in range(body.count("DELETE /"))
        )
        return raw_answer(202, f"{parts}--b--\r\n", Content_Type="multipart/mixed; boundary=b")

    def read(self, file, span):
        content, headers = file.read_bytes(), {"ETag": "1", "Last_Modified": self.date}
        if not span:
            return raw_answer(200, content, **headers)
        first, last = (min(int(end), len(content) - 1) for end in re.findall(r"\d+", span))
        headers["Content_Range"] = f"bytes {first}-{last}/{len(content)}"
        return raw_answer(206, content[first : last + 1], **headers)

    def delete(self, file):
        if file.suffix == ".zst" and self.store.requests.count(self.store.requests[-1]) == 1:
            return raw_answer(503, "<Error><Code>ServerBusy</Code></Error>")
        file.unlink()
        return raw_answer(202)


@pytest.mark.parametrize("has_batches", [True, False], ids=["busy", "no batches"])
@pytest.mark.parametrize(
    "settings",
    [
        {"AZURE_STORAGE_ACCOUNT": "account", "AZURE_STORAGE_KEY": "a2V5"},
        {"AZURE_STORAGE_ACCOUNT": "account", "AZURE_STORAGE_SAS_TOKEN": "sv=1&sig=x"},
        {"AZURE_STORAGE_USE_EMULATOR": "true", "AZURITE_BLOB_STORAGE_URL": "$STORE"},
    ],
    ids=["key", "token", "emulator"],
)
def test_repeats_a_deletion_in_azure(machine, small_cluster, tmp_path, settings, has_batches) -> None:
    local = dcos_etcd.Repository(tmp_path / "container" / "etcd")
    for _ in range(3):
        local.backup(**small_cluster.access)
    newest = local.list().snapshots[-1]
    machine.store.answer_with = BusyContainer(machine.store, tmp_path / "container", has_batches).answer
    machine.set(**settings)

    dcos_etcd.Repository(f"az://{BUCKET}/etcd/").prune(keep_last=1, keep_within=0)

    left = {file.name for file in newest.path.parent.iterdir() if ".policy." not in file.name}
    assert left == {newest.path.name, f"{newest.name}.json"}
