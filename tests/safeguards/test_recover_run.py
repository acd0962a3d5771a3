"""Something happens while `recover` runs. No write is lost unasked, and only a proven result is a success."""

import itertools
import os
import shutil
from unittest import mock

import pytest

from dcos_etcd import RecoveryError
from dcos_etcd._cluster.fleet.hosts import Host
from safeguards.sites import fails, find_side, put_at
from support.faults.agent_calls import answering, before, failing, intercept, kill_at


@pytest.mark.parametrize(("call", "outcome"), [("begin", "unchanged"), ("stop", "undone")])
def test_a_cluster_that_returns_after_the_plan_keeps_its_writes(single, call, outcome):
    def write():
        single.cluster.start()
        single.put("acknowledged")

    single.cluster.stop()
    plan = single.plan()

    with before(call, write), fails("has got writes since the plan was made", outcome):
        plan.apply()

    single.cluster.start()
    assert single.read() == ["acknowledged"]


def test_members_that_are_left_out_and_come_back_get_no_second_cluster(site):
    _, *others = site.members
    site.cluster.stop()
    plan = site.plan(from_member="a", containers=["a"], without=[member.name for member in others])
    site.start(*others)

    with site.refuses("is left out, but its etcd still answers"):
        plan.apply()


def test_skipped_members_that_come_back_get_no_second_cluster(site):
    _, *others = site.members
    site.plan().apply()
    site.cluster.stop()
    plan = site.plan_undo(without=["b", "c"])
    site.start(*others)

    with site.refuses("is skipped, but its etcd still answers"):
        plan.apply()


@pytest.mark.parametrize("is_resumed", [False, True])
def test_a_survivor_keeps_the_writes_that_its_copy_lacks(single, is_resumed):
    plan = single.plan(from_member="a")
    if is_resumed:
        kill_at("stop", plan)
    single.put("acknowledged")

    with fails("has got writes since its data was copied", "undone" if is_resumed else "unchanged"):
        (single.plan_resume() if is_resumed else plan).apply()

    assert single.read() == ["acknowledged"]


def test_the_plan_of_a_resume_names_what_the_swap_has_already_dropped(single):
    kill_at("start", single.plan())

    plan = single.plan_resume()

    assert plan.lost_revisions == 0
    assert ["already dropped up to 1 revision" in warning for warning in plan.warnings].count(True) == 1


def test_a_failure_is_not_undone_after_the_new_cluster_has_got_writes(single):
    def write_then_fail(send):
        send()
        single.cluster.start()
        single.put("acknowledged")
        raise RecoveryError("the answer was lost")

    with intercept("exchange", write_then_fail), fails("the answer was lost", "unfinished"):
        single.plan().apply()

    assert single.plan_resume().apply().outcome == "recovered"
    assert single.read() == ["acknowledged"]


def test_a_failure_is_not_undone_if_writes_can_not_be_ruled_out(single):
    with failing("start"), failing("halt"), fails("start has failed", "unfinished"):
        single.plan().apply()
    with failing("start"), fails("start has failed", "unfinished"):
        single.plan_resume().apply()

    single.cluster.start()
    assert single.read() == ["saved"]


def test_a_failure_is_not_undone_if_a_quorum_can_not_be_asked(site):
    with failing("start"), failing("halt", ["b", "c"]), fails("start has failed", "unfinished"):
        site.plan().apply()

    assert (site.plan_resume().apply().outcome, site.read()) == ("recovered", ["saved"] * 3)


@pytest.mark.parametrize("call", ["stop", "exchange", "start"])
def test_a_failure_before_the_first_leader_is_undone(single, call):
    def fail():
        raise RecoveryError("it has failed once")

    with before(call, fail), fails("it has failed once", "undone"):
        single.plan().apply()

    assert single.read() == ["live"]


def test_a_wrong_hash_fails_the_proof(single):
    with answering("prove", hash=1), fails(r"has the hash \d+ instead of", "unfinished"):
        single.plan().apply()


def test_a_member_that_is_down_fails_the_recovery(site):
    with failing("start", ["c"]), fails("c: start has failed.*is serving on a, b", "unfinished"):
        site.plan().apply()

    assert site.read() == ["saved"] * 2


def test_members_with_different_new_data_are_not_stopped(site):
    for difference in ({"hash": 1}, {"sha256": "0"}, {"cluster_id": "1"}):
        with answering("stage", ["c"], **difference), site.refuses("the new data differs between the members"):
            site.plan().apply()


DAMAGES = {"is corrupt": lambda side: os.truncate(side / "snap/db", 8192), "is missing": shutil.rmtree}


@pytest.mark.parametrize("message", DAMAGES)
def test_new_data_that_was_damaged_stops_no_member(single, message):
    with before("begin", lambda: DAMAGES[message](find_side(single.members[0]))), single.refuses(message):
        single.plan().apply()


def test_a_process_with_the_old_database_prevents_the_start(single):
    with single.members[0].db.open("r+b"), fails("has opened the replaced database", "undone"):
        single.plan().apply()

    assert single.read() == ["live"]


def test_a_second_plan_is_refused_during_and_after_the_first(single):
    first, second = single.plan(), single.plan()

    def apply_second():
        with single.refuses("another"):
            second.apply()

    with before("finish", apply_second):
        first.apply()

    with single.refuses("another run has worked on this member"):
        second.apply()


def test_a_plan_is_refused_after_the_members_have_changed(single):
    plan = single.plan()
    single.add_learner()

    with single.refuses("its list of members has changed since the plan"):
        plan.apply()


def test_an_undo_is_no_success_without_the_old_data(single):
    single.plan().apply()

    with intercept("exchange", lambda _: None), fails("its data is not the old data", "unfinished"):
        single.plan_undo().apply()


def test_a_member_that_has_lost_its_new_data_is_not_started(single):
    [member] = single.members

    with before("start", lambda: shutil.rmtree(member.data_dir / "member")), fails("is no longer in", "unfinished"):
        single.plan().apply()

    assert not member.running


def test_the_report_counts_the_writes_after_the_plan(single):
    plan = single.plan()
    single.put("later")

    report = plan.apply()

    assert (plan.lost_revisions, report.lost_revisions) == (1, 2)
    assert "the cluster has lost" in report.warnings[0]


def test_a_failed_undo_names_both_failures(single):
    with failing("exchange"), fails("a: exchange has failed. During the undo: a: exchange has failed", "unfinished"):
        single.plan().apply()

    assert (single.plan_undo().apply().outcome, single.read()) == ("undone", ["live"])


def test_the_wait_for_an_etcd_that_does_not_stop_has_an_end(single):
    [member] = single.members
    plan, process, requests = single.plan(), member.pid, itertools.count(1)

    def stop(real=member.stop):
        """The timeout has passed at the second request. The third one works, so that an endless wait fails the test."""
        if next(requests) > 2:
            real()

    def call(host, signature, /, *payload, send=Host.call, **arguments):
        """Only the agent gets the short timeout, so that no other wait ends early on a busy machine."""
        return send(host, signature, *payload, **arguments | ({"timeout": 0.1} if signature.name == "hello" else {}))

    with (
        mock.patch.object(Host, "call", call),
        mock.patch.object(member, "stop", stop),
        fails(r"a: etcd has not stopped within 0.1 s: .* still uses", "undone"),
    ):
        plan.apply()

    assert (member.pid, single.read()) == (process, ["live"])


def test_a_stop_that_docker_refuses_is_undone(single):
    def answer(command, *words, real=single.docker.answer):
        return ("", "permission denied") if command == "stop" else real(command, *words)

    with mock.patch.object(single.docker, "answer", answer), fails("a: .*permission denied", "undone"):
        single.plan().apply()

    assert single.read() == ["live"]


def test_a_late_write_is_not_hidden_by_the_higher_revision_of_another_cluster(site):
    *others, stray = site.members
    site.cluster.stop()
    shutil.rmtree(stray.data_dir / "member")
    site.restart_alone(stray, f"--initial-cluster={stray.name}={stray.peer_url}")
    stray.stop()
    site.start(*others)
    plan = site.plan()

    stray.start()
    put_at(site, stray, "not shown")
    stray.stop()

    with site.refuses("c: its cluster has accepted writes since the plan was made"):
        plan.apply()
