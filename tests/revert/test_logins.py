"""Tests that `log` and `revert` name deleted users and roles."""

import shlex

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.stores.backups import save

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

LOST = "lacks the user tenant and the role tenant-rw of an earlier backup"


def add_login(cluster, name):
    cluster.etcdctl("role", "add", f"{name}-rw")
    cluster.etcdctl("role", "grant-permission", f"{name}-rw", "readwrite", "/tenant/", "--prefix")
    cluster.etcdctl("user", "add", f"{name}:secret")
    cluster.etcdctl("user", "grant-role", name, f"{name}-rw")


def delete_login(cluster):
    cluster.etcdctl("user", "delete", "tenant")
    cluster.etcdctl("role", "delete", "tenant-rw")


def delete_keys(cluster):
    return str(cluster.etcdctl_json("del", "/tenant/", "--prefix")["header"]["revision"])


def list_warnings(result):
    return [warning for warning in result.warnings if "users" in warning]


def run_diff(warning):
    _program, *words = shlex.split(warning.rpartition("permissions: ")[2])
    return call_main(*words)


@pytest.fixture
def repository(tmp_path):
    return dcos_etcd.Repository(tmp_path / "repository")


def test_revert_names_them_although_the_newest_backup_lacks_them(repository):
    with Cluster(1, tls=True, extra_args=QUICK_START) as cluster:
        add_login(cluster, "tenant")
        cluster.put("/tenant/a", "1")
        with repository.record_in_background(**cluster.access):
            revision = delete_keys(cluster)
            delete_login(cluster)
            save(repository, **cluster.access)

        plan = dcos_etcd.plan_revert(repository.path, revisions=revision, **cluster.access)
        done = call_main("revert", repository.path, "--revisions", revision, "--yes", *cluster_flags(cluster.access))

        [warning] = list_warnings(plan)
        assert LOST in warning
        assert list_warnings(plan.apply()) == [warning]
        assert (done.returncode, done.stderr.count(LOST), cluster.get("/tenant/a")) == (0, 1, "1")
        for text in (warning, next(line for line in done.stderr.splitlines() if LOST in line)):
            shown = run_diff(text)
            assert shown.returncode == 1, shown.stderr
            assert "tenant-rw" in shown.stdout

        add_login(cluster, "tenant")
        assert list_warnings(dcos_etcd.plan_revert(repository.path, revisions=revision, **cluster.access)) == []


def test_a_user_who_may_not_list_them_gets_the_comparison_with_a_newer_backup(cluster, repository):
    add_login(cluster, "tenant")
    add_login(cluster, "operator")
    cluster.put("/tenant/a", "1")
    cluster.enable_auth()
    with repository.record_in_background(**cluster.access):
        revision = delete_keys(cluster)
    delete_login(cluster)
    access = {**cluster.access, "user": ("operator", "secret")}

    unchecked = dcos_etcd.plan_revert(repository.path, revisions=revision, **access)
    save(repository, **cluster.access)
    report = dcos_etcd.revert(repository.path, revisions=revision, **access)

    [warning] = list_warnings(unchecked)
    assert unchecked.ok
    assert warning.startswith("it was not checked whether etcd users or roles were deleted: they can't be listed")
    [warning] = list_warnings(report)
    assert report.complete
    assert LOST in warning
    assert "tenant-rw" in run_diff(warning).stdout


def test_log_names_those_that_a_later_backup_lacks(cluster, repository):
    cluster.put("/tenant/a", "1")
    repository.backup(**cluster.access)
    cluster.put("/tenant/b", "1")
    add_login(cluster, "tenant")
    repository.backup(**cluster.access)
    assert list_warnings(dcos_etcd.log(repository.path)) == []
    revision = int(delete_keys(cluster))
    delete_login(cluster)
    save(repository, **cluster.access)
    cluster.put("/later", "1")
    save(repository, **cluster.access)

    [warning] = list_warnings(dcos_etcd.log(repository.path))

    assert LOST in warning
    assert "tenant-rw" in run_diff(warning).stdout
    assert list_warnings(dcos_etcd.log(repository.path, revisions=f"{revision + 1}-")) == []
    assert list_warnings(dcos_etcd.revert(repository.path, revisions=str(revision), **cluster.access)) != []


def test_says_nothing_about_a_cluster_without_users(cluster, repository):
    cluster.put("/settings", "1")
    cluster.put("/tenant/a", "1")
    repository.backup(**cluster.access)
    revision = delete_keys(cluster)
    repository.backup(**cluster.access)

    assert dcos_etcd.log(repository.path).warnings == ()
    assert dcos_etcd.revert(repository.path, revisions=revision, **cluster.access).warnings == ()
