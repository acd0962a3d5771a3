"""Tests that backups are encrypted for the program `age`, and that every reader accepts a private key."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags, run
from support.etcd.flags import QUICK_START
from support.needs import needs
from support.stores.age import KEYS, decrypt

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


class KeyPair:
    """A private key in a file, and its public key."""

    def __init__(self, path: Path, number: int = 0) -> None:
        self.private_key, self.public_key = KEYS[number]
        self.path = KEYS[number].write(path)

    def decrypt(self, path: Path) -> bytes:
        return decrypt(path, self.path)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(members=1, extra_args=QUICK_START) as cluster:
        cluster.etcdctl("put", "key", "value")
        yield cluster


@needs("programs")
@pytest.mark.parametrize("extension", ["tar.zst", "tar.gz", "tar", "db"])
def test_age_decrypts_backups(cluster: Cluster, tmp_path: Path, extension: str) -> None:
    keys = [KeyPair(tmp_path / name, number) for number, name in enumerate(("first", "second"))]
    path = tmp_path / f"backup.{extension}.age"

    report = dcos_etcd.backup(path, recipients=[pair.public_key for pair in keys], **cluster.access)

    for pair in keys:
        decrypted = tmp_path / f"{pair.path.name}.{extension}"
        decrypted.write_bytes(pair.decrypt(path))
        assert dcos_etcd.verify(decrypted).sha256 == report.manifest.sha256
        assert dcos_etcd.verify(path, identity=pair.path).sha256 == report.manifest.sha256


@needs("programs")
@pytest.mark.filterwarnings("ignore:.*copied to a temporary file:dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("extension", ["tar.zst", "db"])
def test_every_reader_accepts_an_identity(cluster: Cluster, scratch: Path, extension: str) -> None:
    pair = KeyPair(scratch / "key.txt")
    path = scratch / f"backup.{extension}.age"
    dcos_etcd.backup(path, recipients=pair.public_key, **cluster.access)
    plain = scratch / f"backup.{extension}"
    plain.write_bytes(pair.decrypt(path))

    assert dcos_etcd.status(path, identity=pair.path) == dcos_etcd.status(plain)
    with dcos_etcd.open(path, identity=pair.path) as snapshot:
        assert snapshot["key"].value == b"value"
    assert dcos_etcd.compare(path, plain, identity=pair.path).equal
    assert not len(dcos_etcd.plan_put_back(path, prefix="", identity=pair.path, **cluster.access))
    restored = dcos_etcd.restore(path, data_dir=scratch / "restored.etcd", identity=pair.path)
    assert restored.sha256 == dcos_etcd.verify(plain).sha256


def test_recorded_changes_are_encrypted(cluster: Cluster, scratch: Path) -> None:
    pair = KeyPair(scratch / "key.txt")
    repository = dcos_etcd.Repository(scratch / "backups")
    with repository.record_in_background(recipients=pair.public_key, **cluster.access):
        cluster.etcdctl("put", "recorded", "secret")

    revision = repository.list().spans[-1].last_revision
    with repository.open(revision=revision, identity=pair.path) as snapshot:
        assert snapshot["recorded"].value == b"secret"
    with pytest.raises(dcos_etcd.EtcdError, match="encrypted"):
        repository.open(revision=revision)
    assert repository.prune(keep_last=1, keep_within=0).change_files == 0
    assert repository.restore(revision=revision, identity=pair.path, data_dir=scratch / "data").revision == revision
    drill = repository.drill(members=1, revision=revision, identity=pair.path)
    assert (drill.backup, drill.revision, drill.failure) == (None, revision, None)
    assert repository.check(max_age=3600, max_drill_age=3600).healthy


def test_repositories_contain_encrypted_backups(cluster: Cluster, tmp_path: Path) -> None:
    pair = KeyPair(tmp_path / "key.txt")
    repository = dcos_etcd.Repository(tmp_path / "backups")

    report = repository.backup(recipients=pair.public_key, **cluster.access)

    assert report.path.name.endswith(".tar.zst.age")
    assert [backup.encrypted for backup in repository.list().snapshots] == [True]
    with pytest.raises(dcos_etcd.InvalidArgumentError, match='identity="FILE"'):
        repository.drill()
    assert repository.list().drills == ()
    assert repository.drill(members=1, identity=pair.path).failure is None


def test_commands_read_the_identity_from_a_pipe(cluster: Cluster, tmp_path: Path) -> None:
    pair, repository = KeyPair(tmp_path / "key.txt"), dcos_etcd.Repository(tmp_path / "backups")
    repository.backup(recipients=pair.public_key, **cluster.access)

    for command, *arguments in (
        ("get", "key"),
        ("put-back", "--prefix=", "--yes", *cluster_flags(cluster.access)),
        ("diff", repository.path),
        ("verify", repository.path),
        ("drill", "--members=1"),
    ):
        done = run(command, repository.path, *arguments, "--identity=/dev/stdin", input=pair.private_key)
        assert done.returncode == 0, done.stderr


def test_commands_name_the_missing_key_in_one_line(cluster: Cluster, tmp_path: Path) -> None:
    pair, other = KeyPair(tmp_path / "key.txt"), KeyPair(tmp_path / "other.txt", 1)
    recipients = tmp_path / "recipients.txt"
    recipients.write_text(f"# the operators\n\n{pair.public_key}\n")
    path = tmp_path / "backup.tar.zst.age"
    flags = cluster_flags(cluster.access)

    created = call_main("backup", path, "--recipients-file", recipients, *flags)
    assert created.returncode == 0, created.stderr
    restore = ("restore", path, "--dry-run", f"--data-dir={tmp_path / 'restored.etcd'}")
    for command in (("verify", path), ("status", path), ("get", path, "key"), restore):
        assert call_main(*command, "--identity", pair.path).returncode == 0
        assert call_main(*command).stderr == (
            f"dcos-etcdctl: error: {path} is encrypted; give the file with the private key: --identity FILE\n"
        )
    assert call_main("verify", path, "--identity", other.path).stderr == (
        f"dcos-etcdctl: error: {path} is encrypted for other keys; give the file with a matching private key: "
        "--identity FILE\n"
    )


@pytest.mark.parametrize(
    ("name", "recipient", "message"),
    [
        ("backup.tar.zst.age", None, 'give a public key: recipients="age1..."'),
        ("backup.tar.zst", "public", "must end with .age"),
        ("backup.tar.zst.age", "private", "the text is not a public key"),
    ],
)
def test_rejects_backups_that_would_not_be_encrypted(
    cluster: Cluster, tmp_path: Path, name: str, recipient: str | None, message: str
) -> None:
    pair = KeyPair(tmp_path / "key.txt")
    keys = {None: (), "public": [pair.public_key], "private": [pair.private_key]}[recipient]

    with pytest.raises(dcos_etcd.InvalidArgumentError, match=message) as caught:
        dcos_etcd.backup(tmp_path / name, recipients=keys, **cluster.access)

    assert pair.private_key not in str(caught.value)
    assert not (tmp_path / name).exists()


@pytest.mark.parametrize(("content", "reason"), [(b"# nobody\n", "contains no public key"), (b"\x01", "is not a text")])
def test_a_recipients_file_without_keys_is_an_error(tmp_path: Path, content: bytes, reason: str) -> None:
    recipients = tmp_path / "recipients.txt"
    recipients.write_bytes(content)

    failed = call_main("backup", tmp_path / "backup.tar.zst", "--recipients-file", recipients)

    assert (failed.returncode, reason in failed.stderr) == (2, True)


def test_an_endless_recipients_file_is_an_error(tmp_path: Path) -> None:
    failed = call_main("backup", tmp_path / "backup.tar.zst.age", "--recipients-file", "/dev/zero")

    assert (failed.returncode, "larger than 16 MiB" in failed.stderr) == (2, True)


def test_warns_if_every_user_can_read_the_identity(tmp_path: Path) -> None:
    pair, snapshot = KeyPair(tmp_path / "key.txt"), tmp_path / "snapshot.db"
    make_snapshot(snapshot, {"key": "value"})
    assert call_main("status", snapshot, "--identity", pair.path).stderr == ""

    pair.path.chmod(0o644)

    assert f"run: chmod o-r {pair.path}\n" in call_main("status", snapshot, "--identity", pair.path).stderr


@needs("programs")
def test_key_files_add_up(cluster: Cluster, tmp_path: Path) -> None:
    first, second, other = (
        KeyPair(tmp_path / name, number) for number, name in enumerate(("first", "second", "other"))
    )
    for pair in (first, second):
        pair.path.with_suffix(".pub").write_text(pair.public_key)
    path, files = tmp_path / "a.db.age", [f"--recipients-file={pair.path}.pub" for pair in (first, second)]

    assert call_main("backup", path, *files, *cluster_flags(cluster.access)).returncode == 0

    assert first.decrypt(path) == second.decrypt(path)
    for pairs in ((first, other), (other, second)):
        result = call_main("get", path, "key", "--print-value-only", *(f"--identity={pair.path}" for pair in pairs))
        assert result.stdout == "value"
        assert dcos_etcd.verify(path, identity=[pair.path for pair in pairs]).path == path
