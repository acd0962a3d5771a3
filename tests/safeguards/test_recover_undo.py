"""An undo ends above all revisions that clients have seen, and drops no write that its plan has kept."""

import shutil

import pytest

import dcos_etcd
from dcos_etcd import RecoveryError
from safeguards.sites import fails, find_side, outvote
from support.etcd.gateway import connect
from support.faults.agent_calls import before, failing, intercept, kill_at

NOT_RAISED = "revision-not-raised"


def write(site):
    """Returns the revision of a new write."""
    return connect(site.cluster).put(b"other", b"")


def test_the_revision_does_not_fall(site):
    recovery = site.plan().apply()
    site.read()
    seen = write(site)
    plan = site.plan_undo()

    report = plan.apply()

    assert "raise that above all revisions" in plan.summary
    assert (report.id, report.outcome, report.lost_revisions) == (recovery.id, "undone", 1)
    assert [member.kept for member in report.members] == [member.kept for member in recovery.members]
    assert site.read() == ["live"] * 3
    with site.unchanged():
        again = site.plan_undo(recovery_id=recovery.id)
        assert "already undone" in again.summary
        assert again.apply().new_revision == report.new_revision
    assert write(site) == report.new_revision + 1 > seen


@pytest.mark.parametrize(
    ("call", "plan_rest"),
    [
        ("hold", "plan_resume"),
        ("stage", "plan_resume"),
        ("start", "plan_resume"),
        ("start", "plan_undo"),
        ("finish", "plan_undo"),
    ],
)
def test_a_killed_undo_is_finished(single, call, plan_rest):
    recovery = single.plan().apply()
    kill_at(call, single.plan_undo())

    plan = getattr(single, plan_rest)(recovery_id=recovery.id)
    report = plan.apply()

    assert (plan.action, plan.id, report.outcome, report.id) == ("undo", recovery.id, "undone", recovery.id)
    assert single.read() == ["live"]
    assert write(single) > recovery.new_revision


def test_two_recoveries_are_undone_in_turn(single):
    first = single.plan().apply()
    single.put("between")
    single.plan().apply()
    assert single.plan_undo().apply().warnings[-1].endswith(f"recovery_id='{first.id}'")
    assert single.read() == ["between"]
    seen = write(single)

    report = single.plan_undo(recovery_id=first.id).apply()

    assert (report.id, report.lost_revisions, single.read()) == (first.id, 2, ["live"])
    assert write(single) > seen


def test_a_recovery_that_never_served_gets_no_raise(single):
    old = write(single)
    kill_at("start", single.plan())

    assert single.plan_undo().apply().warnings == ()

    assert single.read() == ["live"]
    assert write(single) == old + 1


def test_a_recovery_that_first_serves_during_its_undo_gets_the_raise(single):
    plan = single.plan()
    kill_at("start", plan)

    def serve():
        single.cluster.start()
        assert single.read() == ["saved"]

    with before("reverse", serve):
        single.plan_undo().apply()

    assert single.read() == ["live"]
    assert write(single) > plan.new_revision


@pytest.mark.parametrize("call", ["export", "stage", "begin"])
def test_the_old_data_serves_as_it_was_if_the_raise_fails(single, call):
    recovery = single.plan().apply()

    with failing(call), fails(f"could not be raised: a: {call} has failed.*revision-not-raised", "undone"):
        single.plan_undo().apply()

    assert single.read() == ["live"]
    assert write(single) < recovery.new_revision
    single.plan_undo().apply()
    assert single.read() == ["live"]
    assert write(single) > recovery.new_revision


def test_the_old_data_serves_as_it_was_if_the_raised_data_does_not_start(single):
    recovery, starts = single.plan().apply(), []

    def fail_once(send):
        starts.append(send)
        if len(starts) == 1:
            raise RecoveryError("no start")
        return send()

    with intercept("start", fail_once):
        [warning] = single.plan_undo().apply(accept=NOT_RAISED).warnings

    assert "could not be raised: the new cluster did not start" in warning
    assert single.read() == ["live"]
    assert write(single) < recovery.new_revision


def test_an_undo_stays_unfinished_if_the_raise_can_not_be_taken_back(single):
    recovery = single.plan().apply()
    kill_at("start", single.plan_undo())

    with failing("exchange"), fails(f"exchange has failed; the undo is unfinished.* --id {recovery.id}", "unfinished"):
        single.plan_undo().apply()


def test_an_undo_stays_unfinished_if_the_raised_data_is_not_proven(single):
    single.plan().apply()

    with failing("prove"), fails("prove has failed; the undo is unfinished", "unfinished"):
        single.plan_undo().apply()

    assert (single.plan_undo().apply().outcome, single.read()) == ("undone", ["live"])


@pytest.mark.parametrize("damage", ["no member has usable data", "the best copy, on a, is corrupt"])
def test_unusable_old_data_is_put_back_as_it_was(single, damage):
    [member] = single.members
    member.stop()
    database = member.data_dir / "member/snap/db"
    if "corrupt" in damage:
        database.write_bytes(database.read_bytes()[:8192])
    else:
        shutil.rmtree(member.data_dir / "member")
    single.plan().apply()

    assert f"could not be raised: {damage}" in " ".join(single.plan_undo().apply(accept=NOT_RAISED).warnings)

    assert not member.running


def test_no_side_of_a_fork_is_chosen(site):
    outvote(site)
    site.cluster.stop()
    site.plan().apply()
    old = [find_side(member).stat().st_ino for member in site.members]

    assert "has writes that" in " ".join(site.plan_undo().apply(accept=NOT_RAISED).warnings)

    assert [(member.data_dir / "member").stat().st_ino for member in site.members] == old


def test_no_raise_without_a_quorum_of_the_old_cluster(site):
    site.cluster.stop()
    site.plan(containers=["a"], without=[member.name for member in site.members[1:]]).apply()

    report = dcos_etcd.plan_undo(containers=["a"]).apply(accept=NOT_RAISED)

    assert "are a quorum of the old cluster, and may have later writes" in " ".join(report.warnings)
    site.start(*site.members)
    assert site.read() == ["live"] * 3


def test_a_write_just_before_the_stop_calls_the_undo_off(single):
    single.plan().apply()
    plan = single.plan_undo()
    assert plan.lost_revisions == 0

    with before("stop", lambda: single.put("late")), fails("has got writes since the plan", "unchanged"):
        plan.apply()

    assert single.read() == ["late"]
    assert "already finished" in single.plan_resume().summary


def test_a_member_whose_late_writes_are_unknown_keeps_its_data(single):
    single.plan().apply()
    plan = single.plan_undo()

    with before("stop", lambda: single.put("late")), failing("log"), fails("log has failed", "unfinished"):
        plan.apply()

    assert single.plan_undo().lost_revisions == 1


def test_an_undo_asks_for_the_user_that_its_proof_needs(single):
    single.cluster.enable_auth()
    user = single.cluster.access["user"]
    recovery = single.plan(from_member="a", user=user).apply()

    with single.refuses("etcd needs a user to check the old data"):
        single.plan_undo()

    assert single.plan_undo(user=user).apply().new_revision > recovery.new_revision
