"""What `--resume` and `--undo` refuse, and how they end if a member can't get the wanted data."""

import shutil

from dcos_etcd import InvalidArgumentError
from safeguards.sites import STATE_NAME, fails, find_side
from support.faults.agent_calls import answering, before, failing, kill_at


def test_it_needs_the_right_recovery_and_a_member(single):
    [member] = single.members
    with single.refuses("no recovery has reached a"):
        single.plan_undo()
    with single.refuses("leaves no member", InvalidArgumentError):
        single.plan(without=member.name)
    plan = single.plan()
    kill_at("stop", plan)

    with single.refuses(f"the last recovery is {plan.id}", InvalidArgumentError):
        single.plan_undo(recovery_id="20200101T000000Z-0000")
    with single.refuses(f"the members of the recovery are {member.name}", InvalidArgumentError):
        single.plan_resume(without="misspelt")
    with single.refuses("leaves no member", InvalidArgumentError):
        single.plan_resume(without=member.name)


def test_a_member_is_skipped_only_by_its_name(site):
    last = site.members[2]
    kill_at("stop", site.plan())

    with failing("journal", ["c"]), site.refuses(f"c: journal has failed.* add without='{last.name}'"):
        site.plan_resume()
    with failing("survey", ["c"]), site.refuses("c: survey has failed.* add without='c'"):
        site.plan_resume()
    with answering("survey", ["c"], obstacle="no kubelet"), site.refuses("c: no kubelet.* add without='c'"):
        site.plan_resume()
    shutil.rmtree(last.data_dir / STATE_NAME)
    with site.refuses(f"c has no journal of the recovery.* add without='{last.name}' if it was reinstalled"):
        site.plan_resume()


def test_a_skipped_member_does_not_keep_the_old_cluster_serving(site):
    *added, old = site.members
    site.restart_alone(old, "--force-new-cluster")
    for member in added:
        shutil.rmtree(member.data_dir / "member")
    kill_at("stop", site.plan())

    with site.refuses(f"{old.name} is skipped, but its etcd still answers with the old data"):
        site.plan_resume(without="c").apply()

    old.stop()
    assert f"{old.name} may be a quorum of the old cluster" in " ".join(site.plan_resume(without="c").warnings)


def test_a_resume_needs_the_new_data(single):
    kill_at("stop", single.plan())
    shutil.rmtree(find_side(single.members[0]))

    with single.refuses("the new data is missing on a. Start a new recovery"):
        single.plan_resume()


def test_a_corrupt_journal_is_not_taken_for_none(single):
    kill_at("stop", single.plan())
    (single.members[0].data_dir / STATE_NAME / "recovery.json").write_text("{")

    for make_plan in (single.plan, single.plan_undo):
        with single.refuses("recovery.json is corrupt; move it away"):
            make_plan()


def test_a_member_that_has_lost_its_new_data_is_left_out_with_an_error(site):
    lost = site.members[2]
    kill_at("start", site.plan())
    shutil.rmtree(lost.data_dir / "member")
    plan = site.plan_resume()

    with failing("release"), fails("c: release has failed", "unfinished"):
        plan.apply()
    assert not any(member.running for member in site.members)
    with fails("c has lost its new data.* The other members are recovered", "recovered"):
        plan.apply()

    assert (site.read(), lost.running) == (["saved"] * 2, False)


def test_a_resume_starts_no_member_after_a_failed_exchange(single):
    kill_at("stop", single.plan())

    with failing("exchange"), fails("a: exchange has failed; the recovery is unfinished", "unfinished"):
        single.plan_resume().apply()

    assert not single.members[0].running
    assert (single.plan_undo().apply().outcome, single.read()) == ("undone", ["live"])


def test_an_undo_is_no_success_if_the_old_cluster_does_not_start(single):
    [member] = single.members

    def break_settings():
        member.extra_args.append("--no-such-flag")
        state = {"Running": False, "Status": "exited", "ExitCode": 2, "Error": "", "StartedAt": ""}
        single.docker.overrides["State"] = state

    single.plan().apply()

    with before("start", break_settings), fails("the old cluster does not serve. a: etcd has failed", "undone"):
        single.plan_undo().apply()

    member.stop()
    member.extra_args.clear()
    single.start(member)
    assert single.read() == ["live"]
