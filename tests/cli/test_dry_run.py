"""Tests that `--dry-run` makes the checks of the real command, and says what it leaves out."""

import json
from datetime import timedelta
from pathlib import Path

import pytest

import dcos_etcd
from dcos.fake_master.master import FakeMaster
from dcos_etcd._machine.dcos import local_master
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.stores.fake_backups import add_fake_backup


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("command", ["backup taken.db", "backup no/a.db", "backup a.age", "backup a --recipient x"])
def test_backup_fails_as_the_real_one(command, cluster):
    Path("taken.db").touch()
    words = [*command.split(), *cluster_flags(cluster.access), "--json"]

    dry, real = call_main(*words, "--dry-run"), call_main(*words)

    assert dry.returncode == real.returncode != 0
    assert json.loads(dry.stdout)["error"]["id"] == json.loads(real.stdout)["error"]["id"]


@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("backup a.db", "as a.db (db, not encrypted)"),
        ("backup new/repo/", "in the repository new/repo/ (tar.zst"),
        ("record new", "would record the changes"),
    ],
)
def test_names_the_sender_and_the_destination(command, text, cluster):
    done = call_main(*command.split(), *cluster_flags(cluster.access), "--dry-run")

    assert text in done.stdout
    assert cluster.access["endpoints"][0] in done.stdout
    assert not any(Path().iterdir())


def test_backup_to_stdout_prints_nothing_there(cluster):
    done = call_main("backup", "-", *cluster_flags(cluster.access), "--dry-run")

    assert (done.returncode, done.stdout, "to standard output" in done.stderr) == (0, "", True)


def test_backup_asks_the_masters_of_dcos(tmp_path, monkeypatch):
    monkeypatch.setattr(local_master, "CLIENT_PORT", 1)
    monkeypatch.setattr(local_master, "LEADER", "127.0.0.2")

    done = call_main("backup", "a.db", "--root", FakeMaster(tmp_path / "master", "127.0.0.1").root, "--dry-run")

    assert (done.returncode, "127.0.0.2:1" in done.stderr, "127.0.0.1:1" in done.stderr) == (1, True, True)


def test_backup_starts_no_upload(cluster, object_store):
    url, flags = f"{object_store.url}/dry-run/a.db", cluster_flags(cluster.access)

    for path in (url, f"{object_store.url}/dry-run/"):
        assert call_main("backup", path, *flags, "--dry-run").returncode == 0

    store, where = object_store.connect(), {"Bucket": "backups", "Prefix": "dry-run"}
    assert (store.list_objects_v2(**where)["KeyCount"], store.list_multipart_uploads(**where).get("Uploads")) == (
        0,
        None,
    )
    assert call_main("backup", url, *flags).returncode == 0
    assert "exists" in call_main("backup", url, *flags, "--dry-run").stderr


def test_verify_marks_nothing(cluster):
    backup = dcos_etcd.backup("repo/", **cluster.access).path
    backup.write_bytes(backup.read_bytes()[:200] + bytes(backup.stat().st_size - 200))

    report = json.loads(call_main("verify", backup, "--dry-run", "--json").stdout)

    assert (report["ok"], report["would"]) == (False, [f"mark {backup} as bad"])
    assert not dcos_etcd.Repository("repo").list().drills


def test_check_accepts_no_reset(tmp_path):
    old, new = (add_fake_backup(tmp_path, timedelta(days), last, cluster_id="a1") for days, last in [(9, 500), (8, 4)])

    report = json.loads(call_main("check", tmp_path, "--accept-reset", new, "--dry-run", "--json").stdout)

    assert report["would"] == [f"accept {new}"]
    assert [alarm.id for alarm in dcos_etcd.Repository(tmp_path).check(max_age="9d").alarms] == ["cluster-reset"]
    assert call_main("check", tmp_path, "--accept-reset", old, "--dry-run").returncode == 2


def test_drill_needs_its_file():
    assert call_main("drill", "missing.db", "--dry-run").returncode == 1
