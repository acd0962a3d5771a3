"""Tests the arguments and functions that do the work of a flag, and the released forms next to the regular ones."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import shutil
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import InvalidArgumentError, Repository, aio, dcos
from dcos_etcd.kubernetes import KubernetesWarning
from dcos_etcd.testing import Cluster, make_snapshot
from discovery.trees import Tree
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.kubernetes.stored_cluster import DIRECTORY, StoredCluster
from support.stores.age import KEYS
from support.stores.http_server import FixedAnswerServer

pytestmark = pytest.mark.filterwarnings("error::DeprecationWarning")


@pytest.fixture(params=["blocking", "aio"])
def call(request):
    """Calls a function, or a method of `Repository`, in one of its two forms."""

    def call_function(name, *args, **kwargs):
        module = aio if request.param == "aio" else dcos_etcd
        is_method = name == "check" or not hasattr(module, name)  # the function `check` is for several repositories
        function = getattr(module.Repository(args[0]) if is_method else module, name)
        result = function(*args[is_method:], **kwargs)
        return asyncio.run(result) if module is aio else result

    return call_function


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, extra_args=QUICK_START) as started:
        started.put("/a", "1")
        yield started


@pytest.fixture(autouse=True)
def _in_a_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def repository(cluster, tmp_path):
    made = Repository(tmp_path / "repository")
    made.backup(**cluster.access)
    return made


def damage(repository):
    path = repository.list().snapshots[-1].path
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 0xFF
    path.write_bytes(content)
    return path


def test_a_failed_drill_and_check_are_false(repository, call):
    assert repository.check()
    damage(repository)

    for result in (call("drill", repository, members=1), repository.check()):
        assert not result


def test_a_listed_drill_is_false_if_it_has_failed(repository):
    assert repository.drill(members=1)
    damage(repository)
    failed = repository.drill(members=1)
    good, bad = sorted(repository.list().drills, key=lambda one: not one.ok)

    assert (bool(good), bad) == (True, failed)
    assert not bad


def test_drills_a_single_file(call):
    make_snapshot("a.db", {"/a": "1"})

    assert call("drill", "a.db", members=1).revision == 2


def test_verify_marks_a_bad_backup_unless_it_may_not_write(repository, call):
    path = damage(repository)
    for mark_bad in (False, True):
        with pytest.raises(dcos_etcd.SnapshotError):
            call("verify", path, mark_bad=mark_bad)
        assert [one.ok for one in repository.list().drills] == [False] * mark_bad

    with pytest.raises(dcos_etcd.SnapshotError) as caught:
        call("verify", shutil.copy(path, "copy.tar.zst"))
    assert "not marked" not in str(getattr(caught.value, "__notes__", ""))


def test_check_writes_metrics_even_if_it_fails(repository, call):
    assert call("check", repository, textfile="m.prom")
    assert f'alarms{{repository="{repository.path}"}} 0' in Path("m.prom").read_text()

    with pytest.raises(FileNotFoundError):
        call("check", "missing", textfile="m.prom")
    assert 'missing/"} 1\n' in Path("m.prom").read_text()

    with pytest.raises(FileNotFoundError) as caught:
        call("check", "missing", textfile="no/m.prom")
    assert "was not written" in caught.value.__notes__[-1]


def test_recipients_and_their_files_add_up(cluster):
    Path("public").write_text(f"# a comment\n{KEYS[0].public}\n")
    repository = Repository("encrypted")
    with repository.record_in_background(recipients=KEYS[1].public, recipients_file="public", **cluster.access):
        dcos_etcd.backup("a.db.age", recipients=KEYS[1].public, recipients_file=[Path("public")], **cluster.access)

    for key in KEYS[:2]:
        for path in ("a.db.age", repository):
            assert dcos_etcd.verify(path, identity=key.write(Path("private"))).status.total_key
    Path("public").write_text("# nothing\n")
    with pytest.raises(InvalidArgumentError, match="`recipients_file`: public contains no public key"):
        repository.backup(recipients_file="public", **cluster.access)


def test_a_backup_to_a_dash_warns_that_it_is_a_file(cluster):
    with pytest.warns(dcos_etcd.SnapshotWarning, match="is a file here"):
        dcos_etcd.backup("-", **cluster.access)

    assert Path("-").is_file()


def test_ping_reports_a_success_or_a_failure(call):
    with FixedAnswerServer() as service:
        call("ping", f"{service.url}/token")
        call("ping", f"{service.url}/token", failure="too old")

    assert [request[1:] for request in service.requests] == [("/token", ""), ("/token/fail", "too old")]
    with pytest.raises(InvalidArgumentError, match="must begin with"):
        call("ping", "token")


def test_a_backup_to_a_file_reports_to_the_ping_url_as_the_command_does(cluster, call):
    with FixedAnswerServer() as service:
        url = f"{service.url}/token"
        report = call("backup", "a.db", ping_url=url, **cluster.access)
        with pytest.raises(dcos_etcd.ArchiveExistsError) as caught:
            call("backup", "a.db", ping_url=url, **cluster.access)
        call_main("backup", "a.db", "--ping-url", url, *cluster_flags(cluster.access))

    assert dcos_etcd.verify(report).status.total_key == 1
    failure = ("/token/fail", str(caught.value))
    assert [request[1:] for request in service.requests] == [("/token", ""), failure, failure]


def test_a_missed_file_or_key_fails_the_ping_of_a_backup_to_a_file(cluster, call):
    with FixedAnswerServer() as service:
        options = {"ping_url": service.url, **cluster.access}
        with pytest.raises(dcos_etcd.JobError):
            call("backup", "a.tar.age", recipients=KEYS[0].public, include="no-file", **options)
        with pytest.raises((OSError, InvalidArgumentError)):
            call("backup", "b.tar.age", recipients_file="no-keys", **options)

    assert [path for _, path, _ in service.requests] == ["/fail", "/fail"]
    assert "the data is saved, but" in service.requests[0][2]
    assert "no-keys" in service.requests[1][2]


def test_a_backup_to_a_file_outlives_its_ping_and_has_no_other_step(cluster, call, caplog):
    assert call("backup", "a.db", ping_url="http://127.0.0.1:1/token", **cluster.access).path.is_file()

    assert ("did not get the result" in caplog.text, "token" in caplog.text) == (True, False)
    for options, message in (({"ping_url": "token"}, "must begin with"), ({"keep_last": 1}, "pass a `Repository`")):
        with pytest.raises(InvalidArgumentError, match=message):
            call("backup", "b.db", **{"ping_url": "http://127.0.0.1:1"} | options, **cluster.access)
    assert not Path("b.db").exists()


def test_the_plan_of_a_backup_is_the_dry_run_of_the_command(cluster, call):
    plan = call("plan_backup", "a.db", **cluster.access)
    printed = json.loads(call_main("backup", "a.db", "--dry-run", "--json", *cluster_flags(cluster.access)).stdout)

    expected = {
        "path": "a.db",
        "kind": "db",
        "endpoint": cluster.endpoints[0],
        "skipped": [],
        "revision": 2,
        "size": plan.size,
        "included_files": 0,
        "warnings": list(plan.warnings),
        "problems": plan.to_dict()["notes"],
        "encrypted": False,
    }
    assert printed["plan"] == expected
    others = {"is_repository": False, "include_error": None, "is_job": False, "prunes": False, "ok": True}
    others |= {"named_warnings": [], "notes": plan.to_dict()["notes"]}
    assert [note["message"] for note in others["notes"]] == expected["warnings"]
    assert plan.to_dict() == expected | others
    assert not any(Path().iterdir())
    assert asyncio.run(aio.apply(plan)).manifest.size == plan.size
    with pytest.raises(dcos_etcd.ArchiveExistsError):
        call("plan_backup", "a.db", **cluster.access)


def test_the_plan_of_a_job_takes_no_step(repository, cluster, call):
    before, reports = repository.list().backups, []
    with FixedAnswerServer() as service:
        options = {"keep_within": "6min", "textfile": "m.prom", "ping_url": service.url, "on_report": reports.append}
        plan = call("plan_backup", repository, every="1h", **options, **cluster.access)

    assert (plan.path, plan.is_job, plan.prunes) == (repository.path, True, True)
    assert (repository.list().backups, service.requests, reports, Path("m.prom").exists()) == (before, [], [], False)
    with pytest.raises(dcos_etcd.EtcdError, match=r"`textfile`: the directory .* is missing"):
        call("plan_backup", repository, textfile="no/m.prom", **cluster.access)
    with pytest.raises(InvalidArgumentError, match="need a repository"):
        call("plan_backup", "a.db", keep_last=1, **cluster.access)


def test_a_repository_plans_its_backup(cluster):
    plans = [
        dcos_etcd.Repository("new").plan_backup(**cluster.access),
        asyncio.run(aio.Repository("new").plan_backup(**cluster.access)),
    ]

    assert ([plan.is_repository for plan in plans], Path("new").exists()) == ([True, True], False)


def test_an_applied_plan_runs_its_job(cluster):
    reports, events = [], []
    plan = dcos_etcd.plan_backup("new/", on_report=reports.append, **cluster.access)

    report = plan.apply(progress=events.append)

    assert [(one.backup.path, one.confirmed) for one in reports] == [(report.path, True)]
    assert events


def test_a_plan_that_would_miss_a_file_is_not_ok(cluster, call):
    Path("present").touch()

    plan = call("plan_backup", "a.tar.age", recipients=KEYS[0].public, include=["present", "absent"], **cluster.access)

    assert (plan.ok, plan.encrypted, plan.included_files) == (False, True, 1)
    assert "absent" in plan.include_error


def test_a_restore_on_a_master_cannot_refuse_the_old_data():
    with pytest.raises(InvalidArgumentError, match="existing"):
        dcos.restore("a.db", existing="refuse", root="nowhere")


def test_put_back_takes_a_deletion_as_log_does(cluster):
    make_snapshot("a.db", {"/gone": ["1", None]})
    options = {"prefix": "", **cluster.access}

    for choice in ({"deleted": 3}, {"deleted": True, "revisions": 3}):
        assert list(dcos_etcd.plan_put_back("a.db", **choice, **options).to_pandas()["key"]) == ["/gone"]
    for choice in ({"deleted": True}, {"revisions": 3}, {"deleted": 3, "revisions": 3}):
        with pytest.raises(InvalidArgumentError, match="pass deleted=True and its revisions"):
            dcos_etcd.plan_put_back("a.db", **choice, **options)


def test_compare_refuses_endpoints_that_it_would_ignore(repository, cluster):
    assert dcos_etcd.compare(cluster.endpoints, repository, **cluster.access).ok
    with pytest.raises(InvalidArgumentError, match="neither A nor B"):
        dcos_etcd.compare(repository, repository, **cluster.access)
    with pytest.raises(InvalidArgumentError, match="needs a second side"):
        dcos_etcd.compare(repository)


def test_several_prefixes_keep_the_order_and_the_limit():
    import pyarrow as pa  # noqa: PLC0415

    make_snapshot("a.db", {"/c": "", "/b": "", "/a/2": "", "/a/1": ""})
    with dcos_etcd.open("a.db") as snapshot:
        assert [one.key for one in snapshot.range(prefix=["/c", "/a/2", "/b"], limit=2)] == [b"/a/2", b"/b"]
        table = pa.table(snapshot.to_arrow(prefix=["/a", "/c"], history=True))
        assert table["key"].to_pylist() == [b"/c", b"/a/2", b"/a/1"]


def test_tables_have_flat_columns_and_whole_numbers(repository, cluster):
    make_snapshot("a.db", {"/a": "1", b"\xff": "2"})
    make_snapshot("b.db", {"/a": "3"})
    keys = dcos_etcd.compare("a.db", "b.db", values=True).to_pandas()

    assert (list(keys["key"]), list(keys["a_value"])) == (["/a", b"\xff"], [b"1", b"2"])
    assert (str(keys["b_lease"].dtype), list(keys["b_lease"].isna())) == ("Int64", [False, True])
    [backup] = repository.list().snapshots
    assert list(repository.list().to_pandas()["path"]) == [str(backup.path)]
    assert list(repository.prune(keep_last=1).to_pandas()["backup_name"]) == [backup.name]
    assert list(dcos_etcd.diagnose(**cluster.access).to_pandas("endpoints")["linearizable_healthy"]) == [True]
    assert list(dcos_etcd.status("a.db").to_pandas()["total_key"]) == [2]


def test_a_report_is_a_page(repository):
    page = repository.list().to_html()

    assert page.startswith("<!DOCTYPE html>")
    assert repository.list().snapshots[0].name in page


# This machine


def test_finds_the_access_of_a_member_or_of_an_api_server(tmp_path):
    tree = Tree(tmp_path / "root")
    with pytest.raises(dcos_etcd.DiscoveryError):
        dcos_etcd.discover_access(tree.root)

    container = {"command": ["kube-apiserver", "--etcd-servers=http://127.0.0.1:1,http://127.0.0.1:2"]}
    tree.write("/etc/kubernetes/manifests/kube-apiserver.yaml", json.dumps({"spec": {"containers": [container]}}))
    assert dcos_etcd.discover_access(tree.root)["endpoints"] == ["http://127.0.0.1:1", "http://127.0.0.1:2"]

    tree = Tree(tmp_path / "member")
    tree.service("ExecStart=/usr/bin/etcd --listen-client-urls http://127.0.0.1:3")
    assert dcos_etcd.discover_access(tree.root) == {"endpoints": ["http://127.0.0.1:3"], "tls": None}


def test_a_member_without_a_known_manager_is_only_queried(cluster, call, tmp_path):
    tree = Tree(tmp_path / "root")
    tree.service(f"ExecStart=/usr/bin/etcd --listen-client-urls {cluster.endpoints[0]}")
    setup = dataclasses.replace(tree.discover(), unit=None)

    assert call("diagnose_member", setup, command_timeout=60, dial_timeout=60).members[0].name == "m1"
    with pytest.raises(InvalidArgumentError, match="for endpoints, call diagnose"):
        call("diagnose_member", cluster.endpoints)


# Kubernetes


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    return StoredCluster.read(shutil.copytree(DIRECTORY, tmp_path_factory.mktemp("kubernetes") / "stored"))


@pytest.fixture
def snapshot(stored):
    with dcos_etcd.open(stored.repository, revision=stored.moments["secret"].revision) as opened:
        yield opened


def test_selects_objects_by_field(snapshot):
    cluster = snapshot.kubernetes()
    found = cluster.list("services", namespace="shop", field_selector="metadata.name!=web")

    assert list(found.to_pandas()["name"]) == ["db", "payments"]
    assert found.to_yaml().count("\nkind: Service\n") == 2
    assert cluster.to_pandas().set_index("name")["objects"]["services"] == len(cluster.list("services"))
    for selector, message in (("spec.nothing=1", "not supported"), ({"a": "b"}, "is not a text")):
        with pytest.raises(InvalidArgumentError, match=message):
            cluster.list("services", field_selector=selector)


def test_keeps_going_past_encrypted_objects(snapshot):
    cluster = snapshot.kubernetes()
    with pytest.raises(dcos_etcd.ObjectDecodeError):
        cluster.list("secrets,services", namespace="shop")

    with pytest.warns(KubernetesWarning, match="left out; the first"):
        assert len(cluster.list("secrets,services", namespace="shop", keep_going=True)) == 3


def test_manifests_are_those_of_the_command(snapshot, stored, monkeypatch):
    monkeypatch.setenv("HOME", str(stored.encryption_config.parent))
    manifests = snapshot.kubernetes("~/encryption.yaml").manifests(namespace="shop", with_crds="missing")
    flags = (f"--revision={snapshot.revision}", f"--encryption-config={stored.encryption_config}")

    assert manifests.to_yaml() == call_main("objects", stored.repository, "-n", "shop", "--manifests", *flags).stdout
    assert list(manifests.to_pandas()["kind"]) == [one["kind"] for one in manifests]
    named = snapshot.kubernetes().manifests("services", ["web", "db"], namespace="shop")
    assert sorted(named.to_pandas()["name"]) == ["db", "web"]
