"""Tests that encrypted change files are checked without the private key."""

import re
import shutil

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.recording import record
from support.stores.age import KEYS
from support.waiting import wait_until


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    path = tmp_path_factory.mktemp("recorded") / "backups"
    with (
        Cluster(1, extra_args=QUICK_START) as cluster,
        record(path, cluster.endpoints, f"--recipient={KEYS[0].public}") as recorder,
    ):
        for value in (b"2", b"3", b"4"):
            pattern = f"changes/*-r{connect(cluster).put(b'key', value)}.*"
            wait_until(lambda pattern=pattern: list(path.glob(pattern)))
        recorder.stop()
    return path


@pytest.fixture
def path(recorded, tmp_path):
    return shutil.copytree(recorded, tmp_path / "backups")


def test_list_says_that_it_sees_no_gaps_without_the_key(path, tmp_path):
    repository, key = dcos_etcd.Repository(path), tmp_path / "key.txt"
    key.write_text(KEYS[0].private)

    locked, opened = repository.list(), repository.list(identity=key)

    assert (locked.locked_files >= 3, "gaps within" in str(locked)) == (True, True)
    assert (opened.locked_files, "gaps within" in str(opened)) == (0, False)


@pytest.mark.parametrize(
    "damage", [lambda data: data[:-30], lambda data: data[:-16] + bytes(16)], ids=["cut", "changed"]
)
def test_finds_a_corrupt_file(path, damage):
    repository, [file] = dcos_etcd.Repository(path), path.glob("changes/*-r3.*")
    intact = repository.verify(all_backups=True)
    assert (intact.ok, intact.warnings, repository.list().unchecked_files) == (True, (), 0)

    file.write_bytes(damage(file.read_bytes()))

    [failure] = repository.verify(all_backups=True).failures
    assert file.name in failure
    assert not repository.check().ok


@pytest.mark.parametrize("is_missing", [True, False], ids=["missing", "corrupt"])
def test_a_bad_hash_leaves_its_file_unchecked(path, is_missing):
    [file] = path.glob("hashes/*-r3.*")
    file.write_text(re.sub(r"[0-9a-f]{64}", "0" * 64, file.read_text()))
    if is_missing:
        file.unlink()

    report = dcos_etcd.Repository(path).verify(all_backups=True)

    assert (report.ok, len(report.warnings), dcos_etcd.Repository(path).list().unchecked_files) == (True, 1, 1)


@pytest.mark.parametrize("revision", [3, 4])
def test_finds_a_missing_file(path, revision):
    [file] = path.glob(f"changes/*-r{revision}.*")
    file.unlink()

    [failure] = dcos_etcd.Repository(path).verify(all_backups=True).failures

    assert "are missing" in failure
