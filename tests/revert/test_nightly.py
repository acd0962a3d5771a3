"""`log`, `revert` and `put-back` with scheduled backups, and no recorder."""

import shlex
from datetime import timedelta

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect, delete_op

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

SAVED = dict.fromkeys((b"/app/limit", b"/app/limits", b"/app/route", b"/other"), b"saved")


@pytest.fixture
def gateway(cluster):
    gateway = connect(cluster)
    for key, value in SAVED.items():
        gateway.put(key, value)
    return gateway


@pytest.fixture
def repository(tmp_path):
    return f"{tmp_path}/backups/"


@pytest.fixture
def nightly(cluster, gateway, repository):  # noqa: ARG001 - the backup has its keys
    return dcos_etcd.backup(repository, **cluster.access).path


def read(gateway):
    return {key: entry.value for key, entry in gateway.read_keys().items()}


def run(cluster, *words):
    return call_main(*words, "--yes", *cluster_flags(cluster.access))


@pytest.mark.parametrize("is_file", [False, True])
def test_a_prefix_returns_to_the_backup_and_new_keys_stay(cluster, gateway, repository, nightly, is_file):
    for key in (b"/app/limit", b"/app/new", b"/other"):
        gateway.put(key, b"later")
    cluster.etcdctl("compact", str(gateway.transact([delete_op(b"/app/route")])))
    source = {"path": nightly} if is_file else {"path": repository, "to": "now"}

    plan = dcos_etcd.plan_revert(**source, prefix="/app/", values=True, **cluster.access)

    assert {step.key: (step.action, *step.fields) for step in plan.steps} == {
        b"/app/limit": ("update", "- later", "+ saved"),
        b"/app/limits": ("unchanged",),
        b"/app/new": ("keep",),
        b"/app/route": ("create", "+ saved"),
    }
    assert plan.apply().ok
    assert read(gateway) == SAVED | {b"/app/new": b"later", b"/other": b"later"}


def test_a_write_after_the_plan_is_kept_and_reported(cluster, gateway, nightly):
    gateway.put(b"/other", b"wrong")
    plan = dcos_etcd.plan_revert(nightly, exact_key="/other", **cluster.access)
    gateway.put(b"/other", b"corrected")

    assert (plan.apply().ok, cluster.get("/other")) == (False, "corrected")


@pytest.mark.parametrize("command", ["revert", "put-back"])
def test_an_exact_key_is_no_prefix(cluster, gateway, nightly, command):
    gateway.put(b"/app/limit", b"later")
    gateway.put(b"/app/limits", b"later")

    assert run(cluster, command, nightly, "--exact-key=/app/limit").returncode == 0
    assert read(gateway) == SAVED | {b"/app/limits": b"later"}


def test_nothing_returns_to_a_state_by_default(cluster, gateway, repository, nightly):
    gateway.put(b"/other", b"later")

    for words in (
        [nightly],
        [repository, "--to=now"],
        [repository, "--prefix=/"],
        [repository, "--prefix=/", "--to=now", "--revisions=5"],
    ):
        assert run(cluster, "revert", *words).returncode == 2, words
    assert run(cluster, "revert", nightly, "--prefix=/typo").returncode == 1
    assert cluster.get("/other") == "later"


@pytest.mark.usefixtures("nightly")
def test_each_backup_ends_an_operation(cluster, gateway, repository):
    for key in (b"/app/limit", b"/app/route"):
        gateway.transact([delete_op(key)])
        dcos_etcd.backup(repository, **cluster.access)
    times = [backup.created_at for backup in dcos_etcd.Repository(repository).list().snapshots]

    found = dcos_etcd.log(repository, deleted=True, since="1h")
    done = call_main(*shlex.split(found.operations[-1].revert)[1:], "--yes", *cluster_flags(cluster.access))

    assert [[entry.made_after, entry.made_before] for entry in found.operations] == [times[:2], times[1:]]
    assert found.ends_at == times[-1]
    assert SAVED.keys() - read(gateway).keys() == {b"/app/limit"}
    assert len((done.stdout + done.stderr).splitlines()) <= 10


@pytest.mark.usefixtures("nightly")
def test_an_old_log_prints_the_command_for_a_new_backup(cluster, gateway, repository, monkeypatch):
    monkeypatch.setattr("dcos_etcd._commands.log.api._FRESH", timedelta(0))
    gateway.transact([delete_op(b"/other")])

    command = call_main("log", repository, "--endpoints", cluster.endpoints[0]).stdout.splitlines()[-1]

    assert call_main(*shlex.split(command)[1:]).returncode == 0
    assert [entry.deleted for entry in dcos_etcd.log(repository).operations] == [1]


def test_deleted_leaves_the_keys_that_exist(cluster, gateway, nightly):
    gateway.put(b"/app/limit", b"later")
    gateway.transact([delete_op(b"/app/route")])

    assert dcos_etcd.revert(nightly, prefix="/app/", deleted=True, **cluster.access).ok
    assert read(gateway) == SAVED | {b"/app/limit": b"later"}


def test_a_mistyped_key_does_not_pass_in_silence(cluster, gateway, nightly):
    gateway.put(b"/other", b"later")

    done = run(cluster, "revert", nightly, "--exact-key=/other", "--exact-key=/typo")

    assert (done.returncode, "/typo" in done.stderr, cluster.get("/other")) == (1, True, "later")
    assert "/typo matches no key" in run(cluster, "put-back", nightly, "--exact-key=/typo").stderr


def test_a_deleted_lock_returns_to_its_old_holder_only_by_force(cluster, gateway, tmp_path):
    gateway.put(b"/leader", b"old", lease=gateway.grant_lease(3600))
    backup = dcos_etcd.backup(tmp_path / "nightly.db", **cluster.access).path
    gateway.transact([delete_op(b"/leader")])

    assert not dcos_etcd.revert(backup, prefix="/", **cluster.access).ok
    assert read(gateway) == SAVED
    assert dcos_etcd.revert(backup, prefix="/", force=True, **cluster.access).ok
    assert cluster.get("/leader") == "old"


def test_a_mistyped_second_prefix_is_a_risk(cluster, gateway, nightly):
    first = gateway.put(b"/app/limit", b"later")
    after = dcos_etcd.backup(nightly.with_name("after.db"), **cluster.access).path

    for source in ([nightly], [after, f"--revisions={first}"]):
        refused = run(cluster, "revert", *source, "--prefix=/app/", "--prefix=/other", "--prefix=/typo/")
        assert (refused.returncode, refused.stderr.count("[prefix-unmatched]")) == (1, 1), refused.stderr
        assert ("/typo/ matches no key" in refused.stderr, cluster.get("/app/limit")) == (True, "later")

    report = dcos_etcd.revert(nightly, prefix=["/app/", "/typo/"], accept="prefix-unmatched", **cluster.access)
    assert (read(gateway), "/typo/" in report.warnings[0]) == (SAVED, True)


def test_a_wholly_new_prefix_is_deleted_on_request(cluster, gateway, nightly):
    gateway.put(b"/import/a", b"new")

    assert dcos_etcd.revert(nightly, prefix="/import/", delete_created=True, **cluster.access).ok
    assert read(gateway) == SAVED


def test_a_named_key_whose_lease_has_ended_is_no_success(cluster, gateway, tmp_path):
    gateway.put(b"/subnet", b"host", lease=(lease := gateway.grant_lease(3600)))
    backup = dcos_etcd.backup(tmp_path / "nightly.db", **cluster.access).path
    cluster.etcdctl("lease", "revoke", f"{lease:x}")

    [left] = dcos_etcd.revert(backup, exact_key="/subnet", force=True, **cluster.access).left

    assert "put-back" in left.detail
    assert dcos_etcd.revert(backup, prefix="/", **cluster.access).ok


def test_a_live_key_with_a_lease_is_overwritten_only_by_name(cluster, gateway, tmp_path):
    gateway.put(b"/role", b"primary", lease=(lease := gateway.grant_lease(3600)))
    backup = dcos_etcd.backup(tmp_path / "nightly.db", **cluster.access).path
    gateway.put(b"/role", b"replica", lease=lease)

    for choice, role in (({"prefix": "/"}, "replica"), ({"exact_key": "/role"}, "primary")):
        assert dcos_etcd.revert(backup, **choice, **cluster.access).ok
        assert cluster.get("/role") == role


def test_errors_about_the_time_name_the_flag_that_was_given(cluster, repository, nightly):
    for words in ([nightly, "--to=12h"], [repository, "--to=typo"]):
        error = run(cluster, "revert", *words, "--prefix=/").stderr

        assert ("--to" in error, "--at" in error) == (True, False), error


def test_put_back_warns_of_another_cluster(cluster, nightly):
    with Cluster(1, binaries=cluster.binaries) as other:
        [warning] = dcos_etcd.plan_put_back(nightly, prefix="/app/", **other.access).warnings

    assert "is not the cluster that the backup was taken from" in warning
    assert dcos_etcd.plan_put_back(nightly, prefix="/app/", **cluster.access).warnings == ()
