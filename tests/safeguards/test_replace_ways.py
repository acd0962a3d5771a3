"""Each change between the plan of a replacement and its start has the same result with `--ask`, `--yes` and `apply`."""

import shutil
import sys
from contextlib import ExitStack
from dataclasses import replace
from unittest import mock

import pytest

import dcos_etcd
from safeguards.sites import fails, fork, outvote, put_at
from support.command_line import call_main
from support.faults.agent_calls import before, intercept
from support.terminal import open_dialog

WORDS = ("replace-member", "m3", "--host=c", "--containers=a,b,c", "--drop-writes")


def by_ask(_site, change):
    with open_dialog([sys.executable, "-m", "dcos_etcd", *WORDS, "--ask"]) as dialog:
        dialog.wait_for_question()
        change()
        dialog.type("y\n")
        return dialog.finish() == 0, " ".join(dialog.output.split())


def by_yes(_site, change):
    apply = dcos_etcd.ReplacementPlan.apply

    def change_first(plan, **options):
        change()
        return apply(plan, **options)

    with mock.patch.object(dcos_etcd.ReplacementPlan, "apply", change_first):
        done = call_main(*WORDS, "--yes")
    return done.returncode == 0, " ".join((done.stdout + done.stderr).split())


def by_apply(site, change):
    plan = site.plan_replacement(host="c", drop_writes=True)
    change()
    try:
        return True, " ".join((*plan.warnings, *plan.apply().warnings))
    except dcos_etcd.RecoveryError as error:
        return False, str(error)


each_way = pytest.mark.parametrize("way", [by_ask, by_yes, by_apply])


def stopped(site):
    site.stop(site.members[2])


def forked_and_stopped(site):
    fork(site)
    site.members[2].stop()


def swap_data(site):
    member = site.members[2].data_dir / "member"
    shutil.copytree(member.rename(member.with_name("old")), member)


def move_wal(site):
    member = site.members[2]
    wal_dir = member.wal_dir.rename(member.data_dir / "wal")
    member.extra_args.append(f"--wal-dir={wal_dir}")
    site.docker.register(site.cluster, *site.containers)


def write_and_stop(site):
    site.members[2].start()
    put_at(site, site.members[2], "not shown")
    site.members[2].stop()


@each_way
@pytest.mark.parametrize(
    ("situation", "change", "reason"),
    [
        (stopped, swap_data, "c: its data was replaced since the plan was made"),
        (stopped, move_wal, "c: its settings have changed (wal_dir) since the plan was made"),
        (stopped, outvote, "m3 has writes that the plan has not given up"),
        (forked_and_stopped, write_and_stop, "m3 has writes that the plan has not given up"),
    ],
)
def test_a_change_stops_the_plan(site, way, situation, change, reason):
    situation(site)

    with ExitStack() as stack:
        is_done, output = way(site, lambda: (change(site), stack.enter_context(site.unchanged())))

    assert (is_done, reason in output) == (False, True), output


@each_way
def test_announced_writes_until_the_stop_are_counted(site, way):
    fork(site)

    is_done, output = way(site, lambda: [put_at(site, site.members[2], key) for key in "xyz"])

    assert (is_done, site.read()) == (True, ["live"] * 3), output
    assert "All writes until its stop are given up too" in output
    assert "m3 has taken up to 3 revisions between the plan and its stop" in output


def test_a_write_just_before_the_stop_is_not_covered(site):
    stopped(site)
    plan, ids = site.plan_replacement(drop_writes=True), {member["ID"] for member in site.cluster.member_list()}

    with before("halt", lambda: outvote(site)), fails("writes that the plan has not given up", "unfinished"):
        plan.apply()

    assert {member["ID"] for member in site.cluster.member_list()} == ids


def test_each_risk_needs_its_code_and_must_be_in_the_plan(site):
    stopped(site)
    harmless = site.plan_replacement()

    def add_risk(send):
        greeting, risk = (
            send(),
            dcos_etcd.Problem(id="stop-hook", severity="risk", message="a hook may remove the member"),
        )
        return replace(greeting, hosted=replace(greeting.hosted, risks=(risk,)))

    with intercept("hello", add_risk):
        with site.refuses("there is a risk that the plan did not show"):
            harmless.apply(accept="stop-hook")
        with site.refuses("stop-hook", dcos_etcd.RiskError):
            site.plan_replacement().apply()
        with site.refuses("stop-hook", dcos_etcd.RiskError):
            dcos_etcd.replace_member("m3", containers=site.containers)
        dcos_etcd.replace_member("m3", containers=site.containers, accept="stop-hook")

    assert site.read() == ["live"] * 3
