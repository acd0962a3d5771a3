"""Each change between a plan and its start has the same result with `--ask`, `--yes` and `apply`."""

import shutil
import sys
from dataclasses import fields, replace
from unittest import mock

import pytest

import dcos_etcd
from dcos_etcd._cluster.examine.survey import Survey
from dcos_etcd._cluster.fleet.recheck import EXEMPT, find_changed_fact
from dcos_etcd._cluster.recover import run
from safeguards.sites import list_risks
from support.command_line import call_main
from support.etcd.gateway import connect
from support.terminal import open_dialog


def by_ask(_site, words, change):
    command = [sys.executable, "-m", "dcos_etcd", "recover", *words, "--containers=a", "--ask"]
    with open_dialog(command) as dialog:
        dialog.wait_for_question()
        change()
        dialog.type("y\n")
        return dialog.finish() == 0, " ".join(dialog.output.split())


def by_yes(_site, words, change):
    apply = dcos_etcd.RecoveryPlan.apply

    def change_first(plan, **options):
        change()
        return apply(plan, **options)

    with mock.patch.object(dcos_etcd.RecoveryPlan, "apply", change_first):
        done = call_main("recover", *words, "--containers=a", "--yes")
    return done.returncode == 0, " ".join((done.stdout + done.stderr).split())


def by_apply(site, words, change):
    plan = site.plan_undo() if words == ["--undo"] else site.plan(path=words[0])
    change()
    try:
        return True, " ".join(f"{plan} {plan.apply()}".split())
    except dcos_etcd.RecoveryError as error:
        return False, str(error)


each_way = pytest.mark.parametrize("way", [by_ask, by_yes, by_apply])


def stopped(site):
    site.cluster.stop()
    return [site.backup]


def busy(site):
    return [site.backup]


def just_saved(site):
    return [dcos_etcd.backup(site.backup.with_name("new.tar.zst"), **site.cluster.access).path]


def just_recovered(site):
    site.plan().apply()
    return ["--undo"]


def recovered_and_stopped(site):
    site.plan().apply()
    site.cluster.stop()
    return ["--undo"]


def start(site):
    site.cluster.start()


def write(site):
    site.put("not shown")


def write_and_stop(site):
    site.cluster.start()
    site.put("not shown")
    site.cluster.stop()


def swap_data(site):
    member = site.members[0].data_dir / "member"
    shutil.copytree(member.rename(member.with_name("old")), member)


def move_wal(site):
    [member], wal_dir = site.members, site.members[0].data_dir / "wal"
    member.stop()
    member.wal_dir.rename(wal_dir)
    member.extra_args.append(f"--wal-dir={wal_dir}")
    site.docker.register(site.cluster, "a")
    member.start()


def grant_lease(site):
    connect(site.cluster).grant_lease(600)


def restart(site):
    site.cluster.restart()


@each_way
@pytest.mark.parametrize(
    ("before", "change", "reason"),
    [
        (stopped, start, "its cluster has got a quorum"),
        (stopped, write_and_stop, "its cluster has accepted writes"),
        (stopped, swap_data, "its data was replaced"),
        (busy, move_wal, "its settings have changed (wal_dir)"),
        (just_saved, write, "its cluster has accepted writes"),
        (just_saved, write_and_stop, "its cluster has accepted writes"),
        (just_recovered, write, "its cluster has accepted writes"),
        (recovered_and_stopped, write_and_stop, "its cluster has accepted writes"),
    ],
)
def test_a_change_stops_the_plan(single, way, before, change, reason):
    words, unchanged = before(single), single.unchanged()

    def change_site():
        change(single)
        unchanged.__enter__()

    is_done, output = way(single, words, change_site)

    assert (is_done, f"a: {reason} since the plan was made" in output) == (False, True), output
    unchanged.__exit__(None, None, None)


@each_way
@pytest.mark.parametrize(
    ("before", "change", "value"), [(busy, restart, "saved"), (just_saved, grant_lease, "live"), (busy, write, "saved")]
)
def test_a_harmless_or_announced_change_does_not(single, way, before, change, value):
    is_done, output = way(single, before(single), lambda: change(single))

    assert (is_done, single.read()) == (True, [value]), output
    assert ("all writes from now until etcd is stopped" in output) == (before is busy)
    assert ("has lost up to 2 revisions" in output) == (change is write)


def test_a_plan_without_a_loss_keeps_a_write_during_the_transfer(single):
    plan, values = single.plan(path=just_saved(single)[0]), ["late"]

    def write_once(event):
        if event.step == "staging" and values:
            single.put(values.pop())

    with pytest.raises(dcos_etcd.RecoveryError, match="has got writes since the plan was made"):
        plan.apply(progress=write_once)

    assert (plan.lost_revisions, plan.gives_up_writes, single.read()) == (0, False, ["late"])


def test_each_field_of_a_survey_is_compared_or_has_a_reason(single):
    with mock.patch.object(run, "find_changed_fact", wraps=find_changed_fact) as compare:
        single.plan().apply()
    survey = compare.call_args.args[0]

    for name in {field.name for field in fields(Survey)} - {"setup", "members"}:
        assert bool(find_changed_fact(survey, replace(survey, **{name: object()}))) != bool(EXEMPT.get(name)), name
    for name in {field.name for field in fields(survey.setup)} - {"drift"}:
        changed = replace(survey, setup=replace(survey.setup, **{name: object()}))
        assert find_changed_fact(survey, changed) == f"its settings have changed ({name})"
    [member] = survey.members
    for name in ("id", "peer_urls", "is_learner"):
        assert find_changed_fact(survey, replace(survey, members=(replace(member, **{name: object()}),))), name


def test_each_risk_needs_its_own_code(single):
    plan = single.plan(prefix=["key", "other"])
    assert list_risks(plan) == ["keys-dropped", "prefix-unmatched"]

    for accepted in ([], ["keys-dropped"]):
        with single.refuses("prefix-unmatched", dcos_etcd.RiskError):
            plan.apply(accept=accepted)

    assert plan.apply(accept=list_risks(plan)).outcome == "recovered"
