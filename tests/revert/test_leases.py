"""A key with a lease belongs to a running program, for `revert` and for `put-back`."""

import shlex

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect, delete_op

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture
def gateway(cluster):
    return connect(cluster)


def read(gateway):
    return {key: (one.value, one.lease) for key, one in gateway.read_keys().items()}


def plan_since(first, cluster, tmp_path, **options):
    backup = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path
    return dcos_etcd.plan_revert(backup, revisions=f"{first}-", **options, **cluster.access)


def list_steps(plan):
    return {step.key: step.action for step in plan.steps}


def test_a_key_gets_the_lease_that_it_had(cluster, gateway, tmp_path):
    lease = gateway.grant_lease(600)
    gateway.put(b"/subnet", b"host", lease)
    gateway.put(b"/session", b"old", lease)
    gateway.put(b"/stripped", b"old", lease)
    gateway.put(b"/unleased", b"same", lease)
    first = gateway.put(b"/config", b"same") + 1
    before = read(gateway)
    gateway.put(b"/config", b"same", lease)
    gateway.put(b"/session", b"new", lease)
    gateway.put(b"/stripped", b"new")
    gateway.put(b"/unleased", b"same")
    gateway.transact([delete_op(b"/subnet")])

    plan = plan_since(first, cluster, tmp_path)

    assert plan.apply().complete
    assert read(gateway) == before
    assert list(plan.to_pandas()["key"]) == ["/config", "/session", "/stripped", "/subnet", "/unleased"]


def test_put_back_names_a_lease_that_would_end_a_permanent_key(cluster, gateway, tmp_path):
    gateway.put(b"/config", b"good")
    backup = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path
    gateway.put(b"/config", b"bad", lease := gateway.grant_lease(600))

    [warning] = dcos_etcd.put_back(backup, prefix="/", **cluster.access).warnings

    assert warning.endswith(f"will end with it, such as /config (lease {lease:x})")


@pytest.mark.parametrize("ends", ["before the plan", "after the plan"])
def test_a_key_does_not_outlive_its_lease(ends, cluster, gateway, tmp_path):
    lease = gateway.grant_lease(600)
    first = gateway.put(b"/member", b"up", lease) + 1
    gateway.transact([delete_op(b"/member")])
    if ends == "before the plan":
        cluster.etcdctl("lease", "revoke", f"{lease:x}")
    plan = plan_since(first, cluster, tmp_path)
    if ends == "after the plan":
        cluster.etcdctl("lease", "revoke", f"{lease:x}")

    report = plan.apply()

    assert (report.complete, report.done, read(gateway)) == (True, (), {})


def test_a_released_lock_is_not_taken_again(cluster, gateway, tmp_path):
    lease = gateway.grant_lease(600)
    revision = gateway.put(key := b"/locks/job/%x" % lease, b"", lease)
    gateway.transact([delete_op(key)])

    plan = plan_since(revision + 1, cluster, tmp_path)
    report = dcos_etcd.put_back(plan.path, revision=revision, prefix="/", **cluster.access)

    assert (list_steps(plan), plan.apply().complete, read(gateway)) == ({key: "skip"}, True, {})
    assert f"left out 1 key that had a lease, such as {key.decode()} (its lock was released)" in report.warnings[0]


@pytest.mark.parametrize("now", [None, b"written by hand"])
def test_put_back_makes_no_leased_value_permanent(now, cluster, gateway, tmp_path):
    gateway.put(b"/pg/config", b"good")
    gateway.put(b"/pg/leader", b"pg1", lease := gateway.grant_lease(600))
    backup = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path
    cluster.etcdctl("lease", "revoke", f"{lease:x}")
    gateway.put(b"/pg/config", b"bad")
    if now:
        gateway.put(b"/pg/leader", now)
    expected = read(gateway) | {b"/pg/config": (b"good", 0)}

    report = dcos_etcd.put_back(backup, prefix="/pg/", **cluster.access)

    assert (report.ok, report.planned.leased, read(gateway)) == (True, 1, expected)
    assert "1 key that had a lease, such as /pg/leader (its lease has ended)" in report.warnings[0]

    named = dcos_etcd.put_back(backup, exact_key="/pg/leader", **cluster.access)
    assert (named.ok, [conflict.key for conflict in named.conflicts]) == (False, [b"/pg/leader"])
    assert not dcos_etcd.plan_put_back(backup, exact_key="/pg/leader", **cluster.access).ok
    done = call_main("put-back", backup, "--exact-key=/pg/leader", "--yes", "-q", *cluster_flags(cluster.access))
    assert (done.returncode, "the lease has ended" in done.stderr, read(gateway)) == (1, True, expected)

    assert dcos_etcd.put_back(backup, prefix="/pg/", force=True, **cluster.access).planned.leased == 0
    assert read(gateway)[b"/pg/leader"] == (b"pg1", lease)
    assert int(gateway.call("lease/timetolive", {"ID": lease})["grantedTTL"]) == 600


def test_put_back_writes_no_value_whose_lease_ends_after_the_plan(cluster, gateway, tmp_path):
    gateway.put(b"/leader", b"pg1", lease := gateway.grant_lease(600))
    backup = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path
    gateway.put(b"/leader", b"written by hand")
    plan = dcos_etcd.plan_put_back(backup, prefix="/", **cluster.access)
    cluster.etcdctl("lease", "revoke", f"{lease:x}")

    assert (len(plan), plan.apply().updated, read(gateway)) == (1, 0, {b"/leader": (b"written by hand", 0)})


def test_a_lock_stays_with_its_new_holder(cluster, gateway, tmp_path):
    old, new = gateway.grant_lease(600), gateway.grant_lease(600)
    gateway.put(b"/config", b"good")
    revision = gateway.put(b"/leader", b"pg1", old)
    gateway.put(b"/config", b"bad")
    gateway.transact([delete_op(b"/leader")])
    gateway.put(b"/leader", b"pg2", new)
    gateway.put(b"/member", b"pg2", new)
    expected = read(gateway) | {b"/config": (b"good", 0)}

    plan = plan_since(revision + 1, cluster, tmp_path, delete_created=True)

    assert list_steps(plan) == {b"/config": "update", b"/leader": "skip", b"/member": "skip"}
    assert f"{new:x}" in plan.steps[1].detail
    assert (plan.apply().complete, read(gateway)) == (True, expected)

    command = ("put-back", plan.path, f"--revision={revision}", "--prefix=/", "--delete-extra", "--yes")
    done = call_main(*command, *cluster_flags(cluster.access))
    assert (done.returncode, "[lock-moved]" in done.stderr, read(gateway)) == (1, True, expected)
    assert (call_main(*command, "--force", *cluster_flags(cluster.access)).returncode, read(gateway)) == (1, expected)
    assert call_main(*command, "--accept=lock-moved", *cluster_flags(cluster.access)).returncode == 0
    assert read(gateway) == {b"/config": (b"good", 0), b"/leader": (b"pg1", new)}


def test_a_bad_value_with_a_new_lease_is_not_restored_without_force(cluster, gateway, tmp_path):
    gateway.put(b"/token", b"good", gateway.grant_lease(600))
    first = gateway.put(b"/token", b"bad", lease := gateway.grant_lease(600))

    [left] = plan_since(first, cluster, tmp_path).apply().left

    assert read(gateway) == {b"/token": (b"bad", lease)}
    assert call_main(*shlex.split(left.detail.partition(": dcos-etcdctl ")[2]), "--yes").returncode == 0
    assert read(gateway) == {b"/token": (b"good", lease)}


def test_a_deleted_lock_goes_only_to_its_last_holder(cluster, gateway, tmp_path):
    old, new = gateway.grant_lease(600), gateway.grant_lease(600)
    first = gateway.put(b"/leader", b"pg1", old) + 1
    gateway.put(b"/leader", b"pg2", new)
    gateway.transact([delete_op(b"/leader")])

    plan = plan_since(first, cluster, tmp_path)

    assert (
        "--deleted"
        in call_main("revert", plan.path, f"--revisions={first}-", "--yes", *cluster_flags(cluster.access)).stdout
    )
    assert (plan.apply().complete, read(gateway)) == (False, {})
    assert dcos_etcd.plan_revert(plan.path, revisions=f"{first}-", deleted=True, **cluster.access).apply().complete
    assert read(gateway) == {b"/leader": (b"pg2", new)}


def test_a_new_lease_with_the_old_id_gets_no_key(cluster, gateway, tmp_path):
    gateway.call("lease/grant", {"ID": 7, "TTL": 600})
    first = gateway.put(b"/member", b"up", 7) + 1
    gateway.transact([delete_op(b"/member")])
    backup = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path
    cluster.etcdctl("lease", "revoke", "7")
    gateway.call("lease/grant", {"ID": 7, "TTL": 900})

    report = dcos_etcd.plan_revert(backup, revisions=first, **cluster.access).apply()

    assert ([one.action for one in report.left], read(gateway)) == (["blocked"], {})


def test_put_back_lists_a_held_key_as_a_conflict(cluster, gateway, tmp_path):
    backup = dcos_etcd.backup(tmp_path / "etcd.db", **cluster.access).path
    revision = gateway.put(b"/cache", b"new", gateway.grant_lease(600))

    report = dcos_etcd.put_back(backup, prefix="/", delete_extra=True, **cluster.access)

    [conflict] = report.conflicts
    assert (conflict.key, conflict.action, conflict.found, conflict.is_held) == (b"/cache", "delete", revision, True)
    assert "another client changed it" not in str(report)
