"""Cuts connections, switches machines off, damages data and starts a second coordinator during a recovery."""

from __future__ import annotations

import signal

import pytest

from recover.coordinators import Coordinator, Point, kill_at
from recover.sites import BACKUP, SAVED, Member, Site, check_error, list_sides
from support.command_line import has_crashed
from support.waiting import wait_until

pytestmark = pytest.mark.slow


def find_member(site: Site, host: str) -> Member:
    return next(member for member in site.members if member.ip == host)


def damage_wal(member: Member, data_dir: str) -> None:
    for segment in member.machine.path(data_dir).glob("member/wal/*.wal"):
        with segment.open("r+b") as file:
            file.seek(16)
            file.write(b"damage" * 20)


def test_connection_that_is_cut_at_each_step_is_made_again(site: Site) -> None:
    """The answer is lost, so the member gets each call twice. An exchange that ran twice would undo itself."""
    first, *points = [Point(call, 1) for call in ("claim", "stage", "begin", "stop", "exchange", "start", "finish")]
    with Coordinator(site, first, BACKUP) as coordinator:
        for point in points:
            cut = coordinator.passed[0]
            coordinator.go_on(point, cut=cut)
        coordinator.go_on(cut=coordinator.passed[0])
        done = coordinator.finish()

    assert done.returncode == 0, done.stderr
    assert sum(step[1:] == ("after", "exchange") for step in coordinator.steps) == 4
    site.check_new()


def test_ctrl_c_during_the_transfer_removes_the_new_data(site: Site) -> None:
    with site.untouched(), Coordinator(site, Point("stage", 1), BACKUP) as coordinator:
        coordinator.send_signal(signal.SIGINT)
        wait_until(lambda: coordinator.steps[-1].call != "stage")
        done = coordinator.finish()

    assert done.returncode != 0
    assert "nothing was changed" in done.stderr
    site.check_old()


def test_ctrl_c_does_not_leave_etcd_stopped(site: Site) -> None:
    with Coordinator(site, Point("exchange", 1), BACKUP) as coordinator:
        coordinator.send_signal(signal.SIGINT)
        done = coordinator.finish()

    assert not has_crashed(done.stderr)
    site.wait()
    site.check_new()


# Two coordinators


def test_second_coordinator_is_refused(site: Site) -> None:
    with Coordinator(site, Point("exchange", 1), BACKUP) as first:
        second = site.recover("--undo", "--yes", on=site.members[0])
        done = first.finish()

    check_error(second, "another recovery is running", "admin on workstation")
    assert done.returncode == 0, done.stderr
    site.check_new()


def test_older_plan_is_refused_after_another_recovery(site: Site) -> None:
    with Coordinator(site, Point("lock"), BACKUP) as first:
        site.succeed(BACKUP, "--yes")
        site.diverge()
        with site.untouched():
            check_error(first.finish(), "make a new plan")

    site.check_old()


def test_frozen_coordinator_loses_its_locks_and_can_not_act_again(site: Site) -> None:
    with Coordinator(site, Point("stop", 1), BACKUP) as frozen:
        frozen.send_signal(signal.SIGSTOP)
        frozen.go_on()
        site.succeed("--undo", "--yes", on=site.members[0])
        site.check_old()
        with site.untouched():
            frozen.send_signal(signal.SIGCONT)
            check_error(frozen.finish(), "taken over")

    site.check_old()


# Machines that are switched off. They start etcd when they boot, with the data that is in place.


def test_machine_that_dies_before_the_exchange_causes_an_undo(site: Site) -> None:
    *others, dead = site.members
    with Coordinator(site, Point("exchange"), BACKUP) as coordinator:
        site.power_off(dead)
        coordinator.go_on(cut=dead.ip)
        error = check_error(coordinator.finish(), dead.ip, "was undone on")
        site.check_old(others)

        site.power_on(dead)
        site.workstation.machine.run_checked("sh", "-c", error.split('"')[-2])  # this advice uses the relay

    site.check_old()


def test_machine_that_dies_after_the_exchange_joins_later(site: Site) -> None:
    *others, dead = site.members
    with Coordinator(site, Point("start"), BACKUP) as coordinator:
        site.power_off(dead)
        coordinator.go_on(cut=dead.ip)
        check_error(coordinator.finish(), dead.ip, "is serving on", "--resume")

    site.check_new(members=others)
    others[0].connect().put(b"new", b"life")
    site.power_on(dead)
    site.succeed("--resume", "--yes", on=dead)
    site.check_new({**SAVED, b"new": b"life"})


@pytest.mark.parametrize("flag", ["--resume", "--undo"])
def test_goes_on_without_a_machine_that_is_down(site: Site, flag: str) -> None:
    """The machine comes back with the other data, and gets the right one from the same command."""
    with Coordinator(site, Point("exchange", 1), BACKUP) as coordinator:
        exchanged = find_member(site, coordinator.passed[0])
    dead = exchanged if flag == "--undo" else next(member for member in site.members if member is not exchanged)
    others = [member for member in site.members if member is not dead]
    site.power_off(dead)

    check_error(site.recover(flag, "--yes", on=others[0]), f"--without {dead.name}")
    site.succeed(flag, "--yes", "--without", dead.name, on=others[0])
    others[0].connect().put(b"new", b"life")
    view = site.read(others)
    assert view.keys == {**(SAVED if flag == "--resume" else site.old.keys), b"new": b"life"}

    site.power_on(dead)
    site.succeed(flag, "--yes", on=dead)
    assert site.read() == view


@pytest.mark.parametrize(("site_name", "flag"), [("systemd", "--resume"), ("systemd", "--undo"), ("dcos", "--resume")])
def test_power_failure_of_all_machines_during_the_exchange(site: Site, flag: str) -> None:
    kill_at(site, Point("exchange", 1), BACKUP)
    site.group.run_on_each(lambda member: member.power_off())
    site.group.run_on_each(lambda member: member.power_on())

    site.succeed(flag, "--yes", site.hosts)

    if flag == "--resume":
        site.check_new()
    else:
        site.check_old()


# Damage


def test_staged_data_that_is_damaged_stops_no_member(site: Site) -> None:
    member = site.members[1]
    with site.untouched(), Coordinator(site, Point("begin"), BACKUP) as coordinator:
        damage_wal(member, f"{member.data_dir}/{list_sides(member)[0].name}")
        check_error(coordinator.finish(), member.ip, "is corrupt")

    site.check_old()


def test_cluster_that_never_starts_is_undone(site: Site) -> None:
    with Coordinator(site, Point("start"), BACKUP) as coordinator:
        for member in site.members[1:]:
            damage_wal(member, member.data_dir)
        check_error(coordinator.finish(), "did not start", "was undone")

    site.check_old()


def test_undo_is_refused_if_the_old_data_was_deleted(site: Site) -> None:
    member = site.members[2]
    report = site.succeed(BACKUP, "--yes")["report"]
    member.machine.run_checked("rm", "-r", report["members"][2]["kept"])

    with site.untouched():
        check_error(site.recover("--undo", "--yes", site.hosts), member.name, "old data is no longer")

    site.check_new()
