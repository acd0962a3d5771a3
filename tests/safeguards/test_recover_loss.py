"""The plan of a recovery shows which keys are lost, and how old its data is."""

import os
from datetime import UTC, datetime
from unittest import mock

import pytest

import dcos_etcd
from dcos_etcd._cluster.recover import lost_keys
from support.faults.agent_calls import failing
from support.waiting import repeat_until


def list_lost(plan):
    return {(lost.prefix, lost.count, lost.is_other_timeline) for lost in plan.lost_keys}


@pytest.mark.parametrize("is_stopped", [False, True])
def test_counts_the_keys_that_were_written_after_the_backup(single, tmp_path, is_stopped):
    for key in ("/app/kept/a", "/app/orders/gone"):
        single.cluster.put(key, "1")
    backup = dcos_etcd.backup(tmp_path / "new.tar.zst", **single.cluster.access).path
    for key in ("/app/orders/1", "/app/orders/1", "/app/orders/2/item", "/locks/x"):
        single.cluster.put(key, "2")
    single.cluster.etcdctl("del", "/app/orders/gone")
    if is_stopped:
        single.cluster.stop()
    expected = {("/app/orders/", 3, False), ("/locks/", 1, False)}

    # A running etcd writes its database a moment after its answer.
    plan = repeat_until(lambda: single.plan(path=backup), lambda plan: list_lost(plan) == expected)

    assert (plan.lost_revisions, "3 keys below /app/orders/ on a" in str(plan)) == (5, True)
    plan.apply()
    single.cluster.put("/new/key", "3")
    repeat_until(single.plan_undo, lambda undo: list_lost(undo) == {("/new/", 1, False)})


def test_counts_both_sides_if_another_timeline_is_replaced(single):
    single.cluster.remove_data()
    single.cluster.start()
    for key in ("/new/a", "/new/b", "/old/c"):
        single.cluster.put(key, "1")
    single.cluster.etcdctl("del", "/old/c")
    single.cluster.stop()

    plan = single.plan()

    assert (list_lost(plan), plan.keys, "keys in the data:" in str(plan)) == ({("/new/", 2, True)}, 1, True)


def test_names_a_host_whose_keys_were_not_counted(single):
    with failing("count_written"):
        plan = single.plan()

    assert (plan.lost_keys, plan.uncounted, "not counted on a" in str(plan)) == ((), ("a",), True)


def test_repeats_a_read_that_a_busy_etcd_has_disturbed():
    with mock.patch.object(lost_keys, "_count_in_place", side_effect=[dcos_etcd.EtcdError("reused"), {"/app/": 1}]):
        assert lost_keys.read_member(None, 1) == {"/app/": 1}


def test_a_plan_without_lost_revisions_names_the_users(single, tmp_path):
    assert not single.plan().gives_up_users
    single.cluster.enable_auth()
    access = single.cluster.access
    backup = dcos_etcd.backup(tmp_path / "new.tar.zst", **access).path

    plan = single.plan(path=backup, user=access["user"])

    assert (plan.lost_revisions, "any later change of users, passwords and roles" in str(plan)) == (0, True)
    assert not single.plan(from_member="a", user=access["user"]).gives_up_users


def test_shows_the_date_of_a_snapshot_of_etcdctl(single, tmp_path):
    path, time = tmp_path / "snapshot.db", datetime(2026, 3, 1, 4, 30, tzinfo=UTC)
    single.cluster.etcdctl("snapshot", "save", str(path))
    os.utime(path, (time.timestamp(), time.timestamp()))

    plan = single.plan(path=path)

    assert (plan.time, plan.file_time, plan.lost_keys, single.plan().file_time) == (None, time, (), None)
    assert "2026-03-01T04:30:00Z" in str(plan)
