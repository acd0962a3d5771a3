"""`revert` meets its own earlier writes, heartbeats, and the end of the recording."""

import shutil
from contextlib import ExitStack

import pytest

import dcos_etcd
from dcos_etcd._commands.revert.changes import Changes
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect, delete_op
from support.etcd.recording import record
from support.processes import pause_process

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture
def gateway(cluster):
    return connect(cluster)


@pytest.fixture
def recorder(cluster, tmp_path):
    with record(tmp_path / "repository", cluster.endpoints) as started:
        yield started


@pytest.fixture
def plan(cluster, gateway, recorder):
    def make(revisions, **options):
        recorder.wait_for(gateway.read_revision())
        return dcos_etcd.plan_revert(recorder.repository, revisions=revisions, **options, **cluster.access)

    return make


def read(gateway):
    return {key: one.value for key, one in gateway.read_keys().items()}


def test_the_writes_of_a_revert_are_left_out(gateway, plan):
    gateway.put(b"/a", b"good")
    mistake = gateway.put(b"/a", b"bad")
    assert plan(mistake).apply().complete

    with pytest.raises(dcos_etcd.ObjectNotFoundError, match="writes of an earlier revert are left out"):
        plan(f"{mistake + 1}-")
    gateway.put(b"/a", b"worse")
    second = plan(f"{mistake + 1}-")

    assert (second.first_revision, second.apply().complete, read(gateway)) == (mistake + 2, True, {b"/a": b"good"})


def test_a_revert_can_be_taken_back_on_purpose(gateway, plan):
    gateway.put(b"/a", b"old")
    change = gateway.put(b"/a", b"new")
    plan(change).apply()

    again = plan(change + 1)

    assert "those of a revert" in again.warnings[-1]
    assert (again.apply().complete, read(gateway)) == (True, {b"/a": b"new"})


@pytest.mark.parametrize("deleted", [False, True])
@pytest.mark.parametrize("end", ["", "-"], ids=["closed", "open"])
def test_a_deleted_key_comes_back_after_its_replacement_is_undone(gateway, plan, end, deleted):
    gateway.put(b"/a", b"good")
    deletion = gateway.transact([delete_op(b"/a")])
    plan(gateway.put(b"/a", b"bad"), delete_created=True).apply()

    report = plan(f"{deletion}{end}", deleted=deleted).apply()

    assert (report.complete, read(gateway)) == (True, {b"/a": b"good"})


def test_a_second_deletion_stays_a_conflict_after_a_later_creation_is_undone(gateway, plan):
    gateway.put(b"/a", b"first")
    deletion = gateway.transact([delete_op(b"/a")])
    gateway.put(b"/a", b"second")
    gateway.transact([delete_op(b"/a")])
    plan(gateway.put(b"/a", b"third"), delete_created=True).apply()

    assert [step.action for step in plan(deletion).steps] == ["conflict"]


def test_without_its_note_the_plan_warns(gateway, recorder, plan):
    gateway.put(b"/a", b"good")
    mistake = gateway.put(b"/a", b"bad")
    first = plan(f"{mistake}-")
    first.apply()
    shutil.rmtree(recorder.repository / "reverts")
    (recorder.repository / "reverts").touch()

    second = plan(f"{mistake + 1}-")

    assert not any("earlier revert" in one for one in first.warnings)
    assert any("may be the work of an earlier revert" in one for one in second.warnings)
    assert "no note of them was saved" in second.apply().warnings[0]


def test_log_shows_a_mistake_as_taken_back(cluster, gateway, recorder):
    for key in (b"/team/a", b"/other/a"):
        gateway.put(key, b"1")
    gateway.transact([delete_op(b"/team/a")])
    recorder.wait_for(gateway.transact([delete_op(b"/other/a")]))
    mistake, _ = dcos_etcd.log(recorder.repository).mistakes

    report = dcos_etcd.plan_revert(mistake, **cluster.access).apply()
    recorder.wait_for(gateway.read_revision())

    assert ([(one.key, one.state) for one in report.ledger], read(gateway)) == (
        [(b"/team/a", "back")],
        {b"/team/a": b"1"},
    )
    found = dcos_etcd.log(recorder.repository)
    assert [bool(one.taken_back_at) for one in found.mistakes] == [True, False]
    assert found.groups[-1].summary == "/team/a created (by revert)"
    assert call_main("log", recorder.repository).stdout.count("dcos-etcdctl revert") == 1
    assert b"team" not in next((recorder.repository / "reverts").iterdir()).read_bytes()
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="chooses its changes itself"):
        dcos_etcd.plan_revert(mistake, deleted=True, **cluster.access)


@pytest.mark.parametrize(("beats", "action"), [(12, "skip"), (2, "conflict")])
def test_a_heartbeat_is_no_conflict(beats, action, gateway, plan):
    gateway.put(b"/service/config", b"good")
    for number in range(beats):
        first = gateway.put(b"/service/status", b"%d" % number)
    last = gateway.put(b"/service/config", b"bad")
    gateway.put(b"/service/status", b"later")

    found = plan((first, last))
    report = found.apply()

    assert [one.action for one in found.steps] == ["update", action]
    assert {one.state for one in report.ledger} == {"back", "renewed" if action == "skip" else "not-back"}
    assert read(gateway) == {b"/service/config": b"good", b"/service/status": b"later"}


def test_a_counter_that_is_chosen_by_name_is_not_skipped_as_a_heartbeat(gateway, plan):
    for number in range(1000, 1012):
        gateway.put(b"/orders/next", b"%d" % number)
    reset = gateway.put(b"/orders/next", b"0")
    gateway.put(b"/orders/next", b"1")

    report = plan((reset, reset), exact_key="/orders/next").apply()

    assert (report.complete, [step.action for step in report.left]) == (False, ["conflict"])
    assert f"--revisions {reset}- --exact-key /orders/next" in report.left[0].detail
    assert plan(f"{reset}-", exact_key="/orders/next").apply().complete
    assert read(gateway) == {b"/orders/next": b"1011"}


def test_a_span_that_ends_now_has_the_last_change(cluster, gateway, recorder):
    """On a slow machine, the recorder may not save it in time. That must not be called complete."""
    gateway.put(b"/a", b"1")
    gateway.put(b"/b", b"1")
    recorder.wait_for(gateway.transact([delete_op(b"/a")]))
    gateway.transact([delete_op(b"/b")])

    report = dcos_etcd.plan_revert(recorder.repository, since="10m", deleted=True, **cluster.access).apply()

    assert report.complete == (read(gateway) == {b"/a": b"1", b"/b": b"1"})


@pytest.mark.parametrize(
    ("choice", "status"), [("--since=10m", 1), ("--revisions={}-", 1), ("--revisions={}- --exact-key=/a", 0)]
)
def test_changes_after_the_recording_are_named(choice, status, cluster, gateway, tmp_path):
    gateway.put(b"/a", b"1")
    gateway.put(b"/b", b"1")
    with dcos_etcd.Repository(tmp_path / "stopped").record_in_background(**cluster.access):
        last = gateway.transact([delete_op(b"/a")])
    gateway.transact([delete_op(b"/b")])

    flags = (*choice.format(last).split(), "--deleted", "--yes", *cluster_flags(cluster.access))

    done = call_main("revert", tmp_path / "stopped", *flags)

    assert (done.returncode, read(gateway)) == (status, {b"/a": b"1"})
    report = done.stdout if status else done.stderr
    assert f"ends with revision {last}, so the later changes up to {last + 1} are missing" in report


@pytest.mark.parametrize("choice", [{"revisions": "3-"}, {"since": "10m", "prefix": "/a", "deleted": True}])
def test_a_span_without_a_recorded_change_waits_for_the_recorder(choice, cluster, gateway, tmp_path, monkeypatch):
    gateway.put(b"/a", b"good")
    wait_for = Changes.wait_for
    with record(tmp_path / "repository", cluster.endpoints) as recorder, ExitStack() as paused:

        def resume_and_wait(changes, revision, caller):
            paused.close()
            recorder.wait_for(revision)
            return wait_for(changes, revision, caller)

        monkeypatch.setattr(Changes, "wait_for", resume_and_wait)
        paused.enter_context(pause_process(recorder.process.pid))
        gateway.transact([delete_op(b"/a")])

        assert dcos_etcd.revert(recorder.repository, **choice, **cluster.access).complete

    assert read(gateway) == {b"/a": b"good"}


def test_an_empty_span_says_that_the_recording_is_behind(cluster, gateway, tmp_path):
    gateway.put(b"/a", b"good")
    with dcos_etcd.Repository(tmp_path / "stopped").record_in_background(**cluster.access):
        gateway.put(b"/other", b"1")
    revision = gateway.transact([delete_op(b"/a")])

    with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"has not reached the cluster's revision {revision}"):
        dcos_etcd.plan_revert(tmp_path / "stopped", revisions=f"{revision}-", **cluster.access)
