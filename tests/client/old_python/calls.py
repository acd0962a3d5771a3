"""Programs look the same as with the package. This file runs in Python 3.6, with pytest 4.4."""

import collections.abc
import enum
import errno
import gc
import io
import json
import logging
import os
import pickle
import pydoc
import time
import warnings
from contextlib import suppress
from datetime import datetime, timedelta, timezone, tzinfo
from pathlib import Path
from urllib.error import HTTPError

import pytest

import dcos_etcd
from dcos_etcd import Repository, SnapshotWarning, backup, dcos, kubernetes
from dcos_etcd.testing import Cluster, make_snapshot

KEYS = {b"/key/%05d" % number: b"\xff%d" % number for number in range(5000)}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as started:
        started.put("/app/owner", "alice")
        yield started


@pytest.fixture(scope="module")
def access(cluster):
    return {**cluster.access, "dial_timeout": 120, "command_timeout": timedelta(minutes=2)}


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    path = tmp_path_factory.mktemp("archive") / "etcd.tar.zst"
    make_snapshot(path, KEYS)
    return path


def test_results_have_their_classes_and_plain_values(access, tmpdir):
    report = backup(tmpdir.join("etcd.tar.gz"), **access)
    checked = dcos_etcd.verify(report.path)

    assert (type(report), report.path, report.ok) == (dcos_etcd.BackupReport, Path(tmpdir, "etcd.tar.gz"), True)
    assert isinstance(checked.manifest, dcos_etcd.models.BackupManifest)
    assert not isinstance(checked, dcos_etcd.BackupReport)
    assert checked.manifest == report.manifest != report
    assert len({checked.status, dcos_etcd.status(report.path)}) == 1
    assert (type(report.manifest.created_at), report.warnings) == (datetime, ())
    assert (report.manifest.sha256 in str(report), repr(report)[:13]) == (True, "BackupReport(")
    assert "manifest" in dir(report)
    with pytest.raises(AttributeError, match="path"):
        report.path = "other"


def test_a_snapshot_is_a_mapping_and_a_context_manager(archive):
    with dcos_etcd.open(archive) as snapshot:
        entry = snapshot["/key/00007"]
        assert isinstance(snapshot, collections.abc.Mapping)
        assert (len(snapshot), b"/key/00007" in snapshot, snapshot.get("/none", 5)) == (len(KEYS), True, 5)
        assert (type(entry), entry[:2], entry._asdict()["value"]) == (
            dcos_etcd.Entry,
            (b"/key/00007", b"\xff7"),
            b"\xff7",
        )
        assert {key: one.value for key, one in snapshot.items()} == KEYS
        keys = iter(snapshot)
        assert [next(keys), *keys, *keys] == sorted(KEYS)
        with pytest.raises(KeyError):
            snapshot["/none"]

    with pytest.raises(dcos_etcd.SnapshotClosedError):
        list(snapshot)


def test_results_can_be_pickled(archive, tmp_path):
    (tmp_path / "cut.tar.zst").write_bytes(archive.read_bytes()[:-100])
    with pytest.raises(dcos_etcd.CorruptSnapshotError) as raised:
        dcos_etcd.verify(tmp_path / "cut.tar.zst")
    with dcos_etcd.open(archive) as snapshot:
        values = (snapshot["/key/00001"], dcos_etcd.verify(archive))

    copies, error = pickle.loads(pickle.dumps((values, raised.value)))

    assert (copies, error.defects) == (values, raised.value.defects)


def test_unusual_values_are_passed(archive):
    missing = object()
    with dcos_etcd.open(archive) as snapshot:
        assert snapshot.get("/none", missing) is missing
        assert len(snapshot.at_revision(enum.IntEnum("Revision", {"OLD": 3}).OLD)) == 2
        assert {b"/none", b"/key/00001"} - snapshot.keys() == {b"/none"}


def test_an_object_is_equal_to_itself(cluster):
    assert cluster.leader() is cluster.members[0]


def test_the_edits_of_a_list_count():
    manifests = kubernetes.Manifests([{"kind": "Secret"}, {"kind": "Pod"}])

    del manifests[0]
    manifests[0]["kind"] = "Job"

    assert manifests.to_yaml().split()[-2:] == ["kind:", "Job"]
    assert "Secret" not in manifests.to_yaml()


def test_a_plan_is_applied(cluster, access, archive):
    plan = dcos_etcd.plan_put_back(archive, prefix=(f"/key/0000{number}" for number in (1, 2)), **access)

    assert [change.key for change in plan] == [b"/key/00001", b"/key/00002"]
    assert (plan.apply().created, cluster.get("/key/00003")) == (2, None)


class Zone(tzinfo):
    def utcoffset(self, _):
        return timedelta(hours=2)


def test_a_repository_records_during_a_block(cluster, access, tmp_path):
    repository, mistake = Repository(tmp_path), LookupError("the caller's own")
    with pytest.raises(LookupError) as raised, repository.record_in_background(**access):
        cluster.etcdctl("del", "/app/owner")
        raise mistake

    since = (datetime.now(timezone.utc) + timedelta(hours=1)).replace(tzinfo=Zone())
    [found] = dcos_etcd.log(repository, since=since).mistakes
    assert raised.value is mistake
    assert (dcos_etcd.revert(found, **access).ok, cluster.get("/app/owner")) == (True, "alice")
    assert os.fspath(repository) == repository.path


def test_a_risk_is_raised_until_it_is_accepted(archive, tmp_path):
    options = {"data_dir": tmp_path / "data", "exclude_prefix": "/none/"}
    with pytest.raises(dcos_etcd.RiskError) as raised:
        dcos_etcd.restore(archive, **options)

    [risk] = raised.value.risks
    assert isinstance(raised.value, ValueError)
    assert (type(risk), risk.code, (tmp_path / "data").exists()) == (dcos_etcd.Risk, "prefix-unmatched", False)
    report = dcos_etcd.restore(archive, accept=[risk.code], **options)
    assert report.bumped_revision > report.revision + 1000000000
    assert [problem.id for problem in report.problems] == [risk.code]


def test_errors_have_their_classes_and_attributes(access, archive):
    with pytest.raises(dcos_etcd.ArchiveExistsError) as exists:
        backup(archive, **access)
    with pytest.raises(FileNotFoundError) as missing:
        dcos_etcd.verify("/missing.db")
    with pytest.raises(TypeError, match="unexpected keyword argument 'nothing'"):
        dcos_etcd.verify(archive, nothing=1)

    for error in (exists.value, pickle.loads(pickle.dumps(exists.value))):
        assert isinstance(error, dcos_etcd.EtcdError)
        assert isinstance(error, FileExistsError)
        assert (error.path, error.errno, str(error)) == (str(archive), errno.EEXIST, error.message)
    assert (missing.type, str(missing.value)) == (
        FileNotFoundError,
        "[Errno 2] No such file or directory: '/missing.db'",
    )


def test_an_error_of_a_callback_cancels_the_work_and_stays_the_same(access, tmp_path):
    class Enough(Exception):
        pass

    def report(progress):
        seen.append((type(progress), progress.stage))
        raise error

    seen, error = [], Enough()
    with pytest.raises(Enough) as raised:
        backup(tmp_path / "etcd.db", progress=report, **access)

    assert (raised.value, seen, list(tmp_path.iterdir())) == (error, [(dcos_etcd.Progress, "receive")], [])


def test_a_warning_points_to_the_caller_and_follows_its_filters(access, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with warnings.catch_warnings(), pytest.raises(SnapshotWarning):
        warnings.simplefilter("error")
        backup("-", **access)
    with pytest.warns(SnapshotWarning, match="is a file here") as caught:
        backup("-", **access)

    assert [one.filename for one in caught] == [__file__]


def test_log_records_follow_the_level(access, tmp_path, caplog):
    backup(tmp_path / "quiet.db", **access)
    assert caplog.records == []

    with caplog.at_level(logging.INFO, "dcos_etcd"):
        backup(tmp_path / "loud.db", **access)

    assert {(one.name.partition(".")[0], one.levelname) for one in caplog.records} == {("dcos_etcd", "INFO")}


def test_the_directory_and_the_environment_are_followed(archive, monkeypatch):
    monkeypatch.chdir(archive.parent)
    assert dcos_etcd.verify(archive.name).ok

    monkeypatch.chdir("/")
    monkeypatch.setenv("HOME", str(archive.parent))
    assert dcos_etcd.verify(f"~/{archive.name}").ok


def test_the_time_zone_is_followed(access, tmp_path, monkeypatch):
    backup(Repository(tmp_path), **access)
    soon = (datetime.now(timezone.utc) + timedelta(hours=1)).replace(tzinfo=None)

    monkeypatch.setenv("TZ", "EAST-5")

    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"has no time zone.*\+05:00 for the local time"):
        dcos_etcd.export(tmp_path, tmp_path / "a.db", at=soon)


def test_a_dropped_result_is_freed(tmp_path):
    def is_open():
        children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
        for link in (link for child in children for link in Path(f"/proc/{child}/fd").iterdir()):
            with suppress(FileNotFoundError):
                if os.readlink(link) == str(path):
                    return True
        return False

    path = tmp_path / "plain.db"
    make_snapshot(path, KEYS)
    snapshot = dcos_etcd.open(path)
    assert is_open()

    del snapshot
    gc.collect()

    for _ in range(6000):
        if not is_open():
            return
        time.sleep(0.01)
    pytest.fail("the file is still open")


def test_modules_and_their_help():
    names = {}
    exec("from dcos_etcd import *", names)

    assert (dcos.is_master(), names["backup"], dcos_etcd.__version__.count(".")) == (False, backup, 2)
    assert "backup(path" in pydoc.render_doc(backup)
    text = pydoc.render_doc(dcos_etcd, renderer=pydoc.plaintext)
    assert (">>> import dcos_etcd" in text, "FUNCTIONS" in text, "CLASSES" in text) == (True, True, False)
    assert "prune" in pydoc.render_doc(Repository, renderer=pydoc.plaintext)
    assert not hasattr(dcos_etcd, "nothing")
    with pytest.raises(ImportError, match=r"dcos_etcd\.nothing"):
        __import__("dcos_etcd.nothing")


@pytest.mark.parametrize(
    "code",
    [
        "dcos_etcd.aio",
        "from dcos_etcd import aio",
        "import dcos_etcd.pytest_plugin",
        "dcos_etcd.open(archive).to_pandas()",
        "Cluster(1, tls=True)",
        "class Mine(Cluster): pass",
    ],
)
def test_what_is_missing_says_what_it_needs(code, archive):
    with pytest.raises((ImportError, TypeError), match=r"needs Python 3\.15 or later with the wheel"):
        exec(code, {**globals(), "archive": archive})


class FragileError(Exception):
    def __new__(cls, _needed):
        return super().__new__(cls)

    @property
    def response(self):
        raise KeyError("response")


def make_circular_error():
    error = ValueError(object())
    error.itself = error
    return error


@pytest.mark.parametrize(
    "make_error",
    [lambda: HTTPError("url", 404, "missing", {}, io.BytesIO()), lambda: FragileError(1), make_circular_error],
)
def test_an_exception_that_is_hard_to_copy_stays_the_same(archive, make_error):
    error = make_error()

    def fail(_):
        raise error

    with pytest.raises(type(error)) as from_block, dcos_etcd.open(archive) as snapshot:
        raise error
    with pytest.raises(type(error)) as from_callback:
        dcos_etcd.verify(archive, progress=fail)

    assert from_block.value is from_callback.value is error
    with pytest.raises(dcos_etcd.EtcdError, match="closed"):
        snapshot.get("/key/00000")


def test_the_path_of_an_object_stays_a_url():
    from dcos_etcd.models._convert import UrlPath  # noqa: PLC0415 - the class of `report.path` for a bucket

    path = UrlPath.joinpath(dcos_etcd.UrlPath("s3://bucket"), "etcd.db")

    assert (str(path), os.fspath(path.parent), path.name) == ("s3://bucket/etcd.db", "s3://bucket", "etcd.db")
    assert str(pickle.loads(pickle.dumps(path))) == str(path)


def test_a_report_becomes_json(archive):
    document = json.loads(json.dumps(dcos_etcd.verify(archive).to_dict()))

    assert (document["ok"], document["path"]) == (True, str(archive))
