"""Tests that each name of an earlier release works as before, warns, and is shown nowhere but on its own page."""

import asyncio
import dataclasses
import json
import pickle
import re
from importlib import import_module
from types import SimpleNamespace

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd._base import compat
from dcos_etcd.testing import (
    Cluster,
    ClusterFactory,
    EtcdBinaries,
    Releases,
    RestoredFactory,
    SnapshotFactory,
    make_snapshot,
)
from support.command_line import call_main, cluster_flags, run_program
from support.etcd.flags import QUICK_START
from support.paths import ROOT
from support.sample_models import REPORTS

CLASSES = [(module, old, new) for module, classes in compat.CLASSES.items() for old, new in classes.items()]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.etcdctl("put", "/key", "value")
        yield cluster


@pytest.fixture
def snapshot(tmp_path):
    make_snapshot(tmp_path / "a.db", {"/a/1": ["old", "new"], "/b/1": "value"})
    return tmp_path / "a.db"


def warns(new_name):
    return pytest.warns(DeprecationWarning, match=new_name)


@pytest.mark.parametrize(("module", "old", "new"), CLASSES)
def test_an_old_class_is_the_new_one(module, old, new):
    for home in (dcos_etcd, import_module(module)):
        with warns(f"{old} is deprecated: use {new}$") as caught:
            found = getattr(home, old)

        assert [one.filename for one in caught] == [__file__]
        assert found is getattr(home, new) or old in ("Handover", "KeyFigure")
        assert old not in (*dir(home), *home.__all__)


@pytest.mark.parametrize("module", ["dcos_etcd", *compat.CLASSES])
def test_importing_everything_includes_the_old_classes_without_a_warning(module):
    names = {}

    exec(f"from {module} import *", names)  # noqa: S102

    assert {old for home, old, _ in CLASSES if module in (home, "dcos_etcd")} < names.keys()


def test_a_script_gets_the_warning_at_its_own_line():
    result = run_program("from dcos_etcd import Status\nfrom dcos_etcd.exceptions import Defect")

    assert re.findall(r"^<string>:(\d): DeprecationWarning", result.stderr, re.MULTILINE) == ["1", "2"]


def test_old_exceptions_catch_errors_and_take_their_attributes(snapshot, tmp_path):
    with warns("RestoreDestinationNotEmptyError"), pytest.raises(dcos_etcd.DataDirNotEmptyError):
        dcos_etcd.restore(snapshot, data_dir=tmp_path)
    with warns("completed_changes|planned_changes"):
        error = pickle.loads(pickle.dumps(dcos_etcd.PutBackStoppedError("stopped", done=1, planned=2)))  # noqa: S301
    with warns("completed_changes|planned_changes"):
        assert (error.done, error.planned) == (error.completed_changes, error.planned_changes) == (1, 2)


def test_old_members_of_a_snapshot(snapshot):
    new_figure = pytest.importorskip("matplotlib.figure").Figure
    with dcos_etcd.open(snapshot) as opened:
        with warns("at_revision"):
            assert opened.at(revision=2)["/a/1"].value == b"old"
        stats = opened.stats()
        assert "at" not in dir(opened)
    with warns("value_bytes|versions"):
        assert (stats.largest[0].figure, stats.most_rewritten[0].figure) == (5, 2)
    with warns("KeyWithValueSize"):
        figure = dcos_etcd.KeyFigure
    assert isinstance(stats.largest[0], figure)
    assert stats.most_rewritten[0] == figure(key=b"/a/1", figure=2)
    with warns("max_prefix_bars"):
        old = stats.plot(new_figure().subplots(), most=1)
    assert len(old.patches) == len(stats.plot(new_figure().subplots(), max_prefix_bars=1).patches)
    with warns("has_all_different_keys"):
        assert dcos_etcd.compare(snapshot, snapshot, revision_a=2, limit=1).complete is False


def test_old_members_of_reports(snapshot, cluster):
    plan = dcos_etcd.plan_put_back(snapshot, prefix="/a/", **cluster.access)
    with warns("by position"):
        report = asyncio.run(aio.apply(plan=plan))
    fields = {field.name: getattr(report, field.name) for field in dataclasses.fields(report)}
    del fields["already_correct"], fields["lost_lease"]

    with warns("already_correct|lost_lease"):
        report = dcos_etcd.PutBackReport(**fields, settled=2, detached=4)
    with warns("already_correct|lost_lease|completed_changes"):
        assert (report.settled, report.detached, report.done) == (2, 4, 3)
    inspection = REPORTS["inspection"]
    with warns("members_at_start|repaired_at_start"):
        old = inspection.known_members, inspection.mended_at_start
    assert old == (inspection.members_at_start, inspection.repaired_at_start)


@pytest.mark.parametrize(("compression", "kind"), [("gzip", "tar.gz"), ("zstd", "tar.zst"), (None, "tar")])
def test_old_arguments_of_backup(cluster, tmp_path, compression, kind):
    with warns("use kind"):
        report = asyncio.run(aio.backup(tmp_path / "etcd.tar", compression=compression, **cluster.access))

    assert dcos_etcd.verify(report.path).kind == kind


def test_old_arguments_of_diagnose(cluster):
    with warns("use expected_members"):
        assert not dcos_etcd.diagnose(expect="10.9.9.9", **cluster.access).healthy
    with warns("use expected_members"), pytest.raises(TypeError, match="expect and expected_members"):
        dcos_etcd.diagnose(expect="a", expected_members="b", **cluster.access)


def test_old_arguments_of_restore(snapshot, tmp_path):
    data_dir, calls = tmp_path / "m1", []
    dcos_etcd.restore(snapshot, data_dir=data_dir)
    (data_dir / "fixtures").write_text("kept")
    handover = SimpleNamespace(before=lambda: calls.append("before"), after=lambda: calls.append("after"))

    with warns("copy_entries|move_hooks|always removes alarms") as caught:
        dcos_etcd.restore(
            snapshot, data_dir=data_dir, existing="keep", carry_over=["fixtures"], handover=handover, clear_alarms=True
        )

    assert [one.filename for one in caught] == [__file__] * 3
    assert (calls, (data_dir / "fixtures").read_text()) == (["before", "after"], "kept")


def test_derive_token(snapshot, tmp_path):
    def find_token(**options):
        return dcos_etcd.restore(snapshot, data_dir=tmp_path / "m1", dry_run=True, **options).initial_cluster_token

    digest = find_token().removeprefix("etcd-cluster")
    assert digest
    with warns("initial_cluster_token"):
        assert [
            find_token(derive_token=True),
            find_token(derive_token=False),
            find_token(derive_token=True, initial_cluster_token="own"),
            find_token(initial_cluster_token="own", derive_token=False),
        ] == [f"etcd-cluster{digest}", "etcd-cluster", f"own{digest}", "own"]


def test_old_names_for_tests(tmp_path):
    binaries = EtcdBinaries.find()
    with warns("choose_for_test|wanted_versions"):
        assert [one.binaries for one in Releases().choose(wanted=[binaries.version])] == [binaries]
    with warns("by position"):
        clusters = ClusterFactory(binaries=binaries, releases=Releases(), directory=tmp_path, defaults={}, made=[])
    with warns("by position"):
        assert RestoredFactory(clusters=clusters) == RestoredFactory(clusters)
    with warns("by position"):
        assert SnapshotFactory(directory=tmp_path)({"a": "1"}).parent == tmp_path
    # `None` stands for an argument that is not given.
    assert clusters(1, tls=None, auth=None, extra_args=None, token=None, names=None, log_level=None).members
    clusters.close()


def test_old_flags_and_json_keys(snapshot, cluster, tmp_path):
    assert call_main("restore", snapshot, "--data-dir", tmp_path / "m1", "--clear-alarms").returncode == 0

    verified = json.loads(call_main("verify", snapshot, "-w", "json").stdout)
    status = dcos_etcd.status(snapshot)
    assert verified["sound"] is True
    assert (verified["status"]["total_key"], verified["status"]["total_size"]) == (status.total_key, status.total_size)
    written = call_main("put-back", snapshot, "--prefix=/b/", "--yes", "-w", "json", *cluster_flags(cluster.access))
    summary = json.loads(written.stdout.splitlines()[-1])["summary"]
    assert (summary["created"], summary["settled"], summary["detached"]) == (1, 0, 0)
    snapshot.write_bytes(snapshot.read_bytes()[:-32] + bytes(32))
    assert json.loads(call_main("verify", snapshot, "-w", "json").stdout)["sound"] is False


def test_only_the_page_on_upgrading_shows_old_names():
    page = ROOT / "docs/upgrading.md"
    tables = (
        *compat.CLASSES.values(),
        *compat.MEMBERS.values(),
        *compat.PARAMETERS.values(),
        *compat.JSON_KEYS.values(),
    )
    names = {old.rpartition(".")[2] for table in (*tables, *compat.SWITCHES.values()) for old in table}
    assert sorted(name for name in names if not re.search(rf"[`.(]{name}[`=(]", page.read_text())) == []

    # Ordinary words, such as `Status` and `at`, can't be searched.
    distinct = [name for name in names if re.search("[a-z][A-Z_]|^--", name) and not name.startswith("total_")]
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    texts = {str(path): path.read_text() for path in pages if path != page}
    texts["completion"] = call_main("completion", "bash").stdout
    pattern = rf"(?<![\w-])({'|'.join(distinct)})\b"
    assert {name: found for name, text in texts.items() if (found := re.findall(pattern, text))} == {}


def test_tls_can_be_a_subclass_or_any_object_with_its_attributes():
    class OwnTls(dcos_etcd.Tls):
        def __init__(self, files):
            super().__init__(**files)

    with Cluster(1, tls=True, extra_args=QUICK_START) as cluster:
        files = {name: getattr(cluster.access["tls"], name) for name in ("cacert", "cert", "key", "server_name")}
        for tls in (OwnTls(files), SimpleNamespace(**files)):
            assert len(dcos_etcd.member_list(**cluster.access | {"tls": tls}).members) == 1
        with pytest.raises(dcos_etcd.InvalidArgumentError, match="dict is not a dcos_etcd"):
            dcos_etcd.member_list(**cluster.access | {"tls": files})
