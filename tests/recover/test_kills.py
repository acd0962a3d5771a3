"""Kills the coordinator at every step. Then another machine resumes the recovery, or undoes it."""

from __future__ import annotations

import pytest

from recover.coordinators import Coordinator, Point, kill_at
from recover.sites import BACKUP, Site, check_error, list_sides, on_sites

UNSEEN = [Point("lock"), Point("lock", 1), Point("claim"), Point("claim", 1), Point("open")]
"""The points at which no member has a journal."""

STAGING = [Point("open", 1), Point("receive"), Point("stage"), Point("stage", 1)]
"""The points at which a member lacks the new data."""

SWITCHING = [Point(call, done) for call in ("begin", "stop", "exchange", "start", "finish") for done in (0, 1)]

READING = {"hello", "survey", "chains", "check_peers", "probe", "prove", "past", "count_written", "traces"}
"""The calls that change nothing, so a kill at them is the same as before the next call."""

HALFWAY = Point("exchange", 1)

CASES = [
    ("systemd", HALFWAY),
    *(
        pytest.param("systemd", point, marks=pytest.mark.slow)
        for point in (*SWITCHING, Point("stop", 2))
        if point != HALFWAY
    ),
    # The points at which the start files of the masters differ.
    *(pytest.param("dcos", point, marks=pytest.mark.slow) for point in (HALFWAY, Point("start", 1))),
]


@pytest.mark.slow
def test_every_call_has_its_points(site: Site) -> None:
    with Coordinator(site, Point("finish"), BACKUP) as coordinator:
        assert coordinator.finish().returncode == 0

    assert {step.call for step in coordinator.steps} - READING == {one.call for one in (*UNSEEN, *STAGING, *SWITCHING)}


@pytest.mark.slow
def test_kill_before_the_first_journal_leaves_nothing_to_do(site: Site) -> None:
    with site.untouched():
        for point in UNSEEN:
            kill_at(site, point, BACKUP)
        for flag in ("--resume", "--undo"):
            check_error(site.recover(flag, "--yes", site.hosts), "no recovery has reached")

    site.check_old()


@pytest.mark.slow
@pytest.mark.parametrize("point", STAGING, ids=str)
def test_kill_during_the_transfer_is_cleaned_up_while_etcd_runs(site: Site, point: Point) -> None:
    with site.untouched():
        kill_at(site, point, BACKUP)
        check_error(site.recover("--resume", "--yes", site.hosts, on=site.members[1]), "reached all members")
    with site.untouched():
        kill_at(site, point, BACKUP)
        assert site.succeed("--undo", "--yes", site.hosts, on=site.members[2])["report"]["outcome"] == "undone"

    site.check_old()


@pytest.mark.parametrize("flag", ["--resume", "--undo"])
@pytest.mark.parametrize(("site_name", "point"), CASES, ids=str)
def test_another_machine_ends_a_killed_recovery(site: Site, point: Point, flag: str) -> None:
    kill_at(site, point, BACKUP)

    site.succeed(flag, "--yes", on=site.members[1])

    if flag == "--resume":
        site.check_new()
        assert [len(list_sides(member)) for member in site.members] == [1, 1, 1]
    elif point.call == "finish":
        site.check_raised()
    else:
        site.check_old()


@pytest.mark.slow
@on_sites("dcos")
def test_resume_ends_an_undo_that_is_killed_at_every_step(site: Site) -> None:
    site.succeed(BACKUP, "--yes")

    for call in ("reverse", "stop", "exchange", "hold", "open", "begin", "start", "finish"):
        kill_at(site, Point(call, 1), "--undo", site.hosts)

    assert site.succeed("--resume", "--yes", on=site.members[2])["report"]["outcome"] == "undone"
    site.check_raised()


@pytest.mark.slow
def test_undo_of_a_killed_recovery_keeps_the_one_before(site: Site) -> None:
    """Two members still have the journal of the earlier recovery, which is complete."""
    site.succeed(BACKUP, "--yes")
    site.diverge()

    with site.untouched():
        kill_at(site, Point("open", 1), BACKUP)
        site.succeed("--undo", "--yes", site.hosts)

    site.check_old()


@pytest.mark.slow
def test_new_recovery_waits_for_the_end_of_a_killed_one(site: Site) -> None:
    kill_at(site, Point("exchange", 1), BACKUP)

    error = check_error(site.recover(BACKUP, "--yes"), "is unfinished")

    advice = error.split('"')[1]
    site.workstation.machine.run_checked("sh", "-c", advice)
    site.check_new()


@pytest.mark.slow
def test_resume_and_undo_can_be_repeated_without_an_outage(site: Site) -> None:
    site.succeed(BACKUP, "--yes")
    site.members[0].connect().put(b"new", b"life")
    view = site.read()
    with site.untouched():
        site.succeed("--resume", "--yes", site.hosts)
    assert site.read() == view

    site.succeed("--undo", "--yes", site.hosts)
    with site.untouched():
        site.succeed("--undo", "--yes", site.hosts)
    site.check_raised()
