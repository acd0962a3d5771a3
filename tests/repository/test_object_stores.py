"""Tests that snapshots in object stores can be used like local files."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, run_and_get_error_line
from support.etcd.sample_cluster import SampleSnapshot
from support.faults.faulty_servers import CountingProxy
from support.needs import needs
from support.stores.age import KEYS
from support.stores.http_server import FixedAnswerServer, raw_answer
from support.stores.object_stores import BUCKET, ObjectStore, S3Server, each_store, run_moto_with_read_only_user


@needs("releases")
@pytest.mark.filterwarnings("ignore:.*copied to a temporary file:dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("name", ["archive", "db"])
@each_store()
def test_reads_snapshots(
    object_store: ObjectStore, source: Callable[[str], SampleSnapshot], scratch: Path, name: str
) -> None:
    path: Path = getattr(source("3.6"), name)
    url = object_store.upload(path)

    assert dcos_etcd.status(url) == dcos_etcd.status(path)
    assert dcos_etcd.verify(url).sha256 == dcos_etcd.verify(path).sha256
    with dcos_etcd.open(url) as remote, dcos_etcd.open(path) as local:
        assert dict(remote) == dict(local)
    assert dcos_etcd.compare(url, path).equal
    report = dcos_etcd.restore(url, data_dir=scratch / "restored.etcd")
    assert report.sha256 == dcos_etcd.verify(path).sha256


@each_store()
def test_backs_up(object_store: ObjectStore, member: Cluster, etcd_state: Cluster) -> None:
    """The backup of `member` is uploaded in several parts."""
    for extension, cluster in (("tar.zst", member), ("tar.gz", etcd_state), ("tar", etcd_state), ("db", etcd_state)):
        url = f"{object_store.url}/new/backup.{extension}"

        report = dcos_etcd.backup(url, **cluster.access)

        assert str(report.path) == url
        assert dcos_etcd.verify(url).sha256 == report.manifest.sha256
        with pytest.raises(dcos_etcd.ArchiveExistsError):
            dcos_etcd.backup(url, **cluster.access)


@pytest.mark.slow
@pytest.mark.parametrize(("suffix", "recipients"), [("", ()), (".age", [KEYS[0].public])], ids=["plain", "encrypted"])
def test_reads_a_single_key_without_the_rest_of_the_backup(
    object_store, member, monkeypatch, tmp_path, suffix, recipients
) -> None:
    url = f"s3://{BUCKET}/single.tar.zst{suffix}"
    size = dcos_etcd.backup(url, recipients=recipients, **member.access).archive_size

    with CountingProxy(object_store.endpoint) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        with dcos_etcd.open(url, identity=KEYS[0].write(tmp_path / "key")) as snapshot:
            assert len(snapshot["/7"].value) == 1_000_000
            assert b"/absent" not in snapshot

    assert proxy.count_received_bytes() < size / 2


def test_encrypts_with_a_kms_key(object_store: S3Server, etcd_state: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The key alone is enough."""
    monkeypatch.setenv("AWS_SSE_KMS_KEY_ID", "backup-key")

    dcos_etcd.backup(f"s3://{BUCKET}/kms/", **etcd_state.access)

    client = object_store.connect()
    names = [found["Key"] for found in client.list_objects_v2(Bucket=BUCKET, Prefix="kms/")["Contents"]]
    objects = [client.head_object(Bucket=BUCKET, Key=name) for name in names]
    assert [(found["ServerSideEncryption"], found["SSEKMSKeyId"]) for found in objects] == [
        ("aws:kms", "backup-key")
    ] * 2


@each_store()
def test_explains_errors(object_store: ObjectStore, tmp_path: Path) -> None:
    (tmp_path / "empty").touch()
    for url, message in (
        (f"{object_store.url}/absent", "there is no such object"),
        (object_store.url.replace(BUCKET, "absent/x"), "the bucket absent does not exist"),
        (object_store.upload(tmp_path / "empty"), "the object is empty"),
    ):
        with pytest.raises(OSError, match=message):
            dcos_etcd.status(url)


def list_page(numbers) -> str:
    content = "".join(
        f"<Contents><Key>etcd/snapshots/{number}</Key><Size>1</Size>"
        "<LastModified>2026-12-17T06:00:00.000Z</LastModified></Contents>"
        for number in numbers
    )
    return f"<ListBucketResult>{content}</ListBucketResult>"


@pytest.mark.parametrize(
    ("rest", "is_whole"),
    [(range(1000, 2000), False), ([1998, 1000], True), ([1998, 100], False)],
    ids=["the first page again", "sorted by time", "sorted by time and cut"],
)
def test_rejects_a_list_without_its_end(monkeypatch: pytest.MonkeyPatch, rest, is_whole) -> None:
    """The server sends 1000 objects, and the `rest` if it is asked for those after the highest name."""

    def answer(path: str, _: object) -> bytes:
        numbers = rest if "start-after" in path else range(1000, 2000)
        return raw_answer(200, list_page(numbers if "snapshots" in path else []))

    with FixedAnswerServer() as server:
        server.answer_with = lambda path, headers: answer(path, headers) if "list-type" in path else raw_answer(404)
        for name, value in S3Server(server.url).environment.items():
            monkeypatch.setenv(name, value)
        done = call_main("prune", f"s3://{BUCKET}/etcd/", "--keep-last=1", "--yes")

    assert (done.returncode == 0, "only the first part of the list" in done.stderr) == (is_whole, not is_whole)


def test_skips_objects_with_odd_names(object_store: S3Server, etcd_state: Cluster) -> None:
    repository = dcos_etcd.Repository(f"s3://{BUCKET}/odd")
    path = repository.backup(**etcd_state.access).path
    name = str(path).rpartition("/")[2]
    for odd in ("/notes.txt", "../notes.txt", "a\tb", f"{name}/", f"{name} "):
        object_store.connect().put_object(Bucket=BUCKET, Key=f"odd/snapshots/{odd}", Body=b"x")

    assert [backup.path for backup in repository.list().snapshots] == [path]


def test_explains_a_missing_directory_for_temporary_files(
    object_store: S3Server, archive: Path, tmp_path: Path
) -> None:
    url = object_store.upload(archive)

    failed = call_main("status", url, TMPDIR=str(tmp_path / "absent"))

    assert f"{tmp_path}/absent" in failed.stderr
    assert "set TMPDIR to a directory that exists" in failed.stderr
    assert call_main("status", url, TMPDIR="").returncode == 0


def test_explains_wrong_settings(object_store_server: S3Server) -> None:
    command, endpoint = ("status", f"s3://{BUCKET}/x"), object_store_server.endpoint
    without_scheme = object_store_server.environment | {"AWS_ENDPOINT_URL": endpoint.removeprefix("http://")}
    assert "AWS_ENDPOINT_URL is not a URL" in run_and_get_error_line(*command, **without_scheme)
    without_key = run_and_get_error_line(*command, AWS_ENDPOINT_URL=endpoint)
    assert "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY" in without_key
    without_bucket = run_and_get_error_line("backup", "s3://absent/x.tar.zst", **object_store_server.environment)
    assert "the bucket absent does not exist" in without_bucket


@pytest.mark.slow
def test_explains_missing_rights(tmp_path: Path) -> None:
    with run_moto_with_read_only_user(tmp_path) as server:
        for secret, message in ((server.secret_access_key, "access denied"), ("wr0ng", "rejects the credentials")):
            variables = server.environment | {"AWS_SECRET_ACCESS_KEY": secret}
            error = run_and_get_error_line("backup", f"s3://{BUCKET}/x.tar.zst", **variables)
            assert message in error
            assert secret not in error
