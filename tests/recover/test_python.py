"""Recovers a cluster with the blocking functions and the coroutines."""

from __future__ import annotations

import json
import sys
from typing import Any

import pytest

from recover.coordinators import Point, kill_at
from recover.sites import BACKUP, Site

pytestmark = pytest.mark.slow

BLOCKING = """
import os, shutil, sys, dcos_etcd
plan = dcos_etcd.plan_recovery(shutil.copy(sys.argv[1], sys.argv[1] + ".copy"), hosts=["m1", "m2", "m3"])
os.remove(plan.source)
events = []
report = plan.apply(progress=events.append)
steps = {one.host: [*dict.fromkeys(event.step for event in events if event.host == one.host)] for one in plan.members}
try:
    plan.apply()
except dcos_etcd.RecoveryError as error:
    result = [plan.revision, report.cluster_id, steps, error.outcome]
"""

COROUTINES = """
import asyncio, sys
from dcos_etcd import aio

async def main():
    plan = await aio.plan_recovery(sys.argv[1])
    report = await aio.apply(plan)
    return report.outcome, (await aio.undo_recovery("m2")).outcome

result = asyncio.run(main())
"""

CANCELLED = """
import asyncio, sys
from dcos_etcd import aio

async def main():
    plan = await aio.plan_recovery(sys.argv[1])
    task = asyncio.ensure_future(aio.apply(plan))
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    return task.cancelled()

result = asyncio.run(main())
"""


def run_python(site: Site, program: str) -> Any:
    """Run a program on the workstation, and return its variable `result`."""
    shown = f"{program}\nimport json\nprint(json.dumps(result))"
    return json.loads(site.workstation.machine.run_checked(sys.executable, "-W", "error", "-c", shown, BACKUP))


def test_plan_keeps_its_data_and_is_applied_once(site: Site) -> None:
    revision, cluster_id, steps, second_outcome = run_python(site, BLOCKING)

    assert (revision, cluster_id) == (site.saved_revision, site.check_new().cluster_id)
    order = ["checking", "receiving", "staging", "stopping", "exchanging", "starting", "proving"]
    assert steps == {"m1": order, "m2": order, "m3": order}
    assert second_outcome == "unchanged"


FROM_A_REPOSITORY = """
import shutil, sys, tempfile, dcos_etcd
with tempfile.TemporaryDirectory() as directory:
    shutil.copy(sys.argv[1], directory)
    plan = dcos_etcd.plan_recovery(dcos_etcd.Repository(directory), hosts="m1,m2,m3", prefix="")
result = [plan.revision, [member.host for member in plan.members]]
"""


def test_a_plan_takes_a_repository(site: Site) -> None:
    assert run_python(site, FROM_A_REPOSITORY) == [site.saved_revision, ["m1", "m2", "m3"]]


def test_functions_resume_and_undo(site: Site) -> None:
    kill_at(site, Point("exchange", 1), BACKUP)

    assert run_python(site, "import dcos_etcd\nresult = dcos_etcd.plan_resume('m1').action") == "resume"
    cluster_id = run_python(site, "import dcos_etcd\nresult = dcos_etcd.resume_recovery(['m3']).cluster_id")
    assert cluster_id == site.check_new().cluster_id

    site.members[0].connect().put(b"after the recovery", b"")
    assert run_python(site, "import dcos_etcd\nresult = dcos_etcd.plan_undo('m1').lost_revisions") == 1
    assert run_python(site, "import dcos_etcd\nresult = dcos_etcd.undo_recovery('m1').outcome") == "undone"
    site.check_raised()


def test_coroutines_recover_and_undo(site: Site) -> None:
    assert run_python(site, COROUTINES) == ["recovered", "undone"]

    site.check_raised()


def test_cancelled_coroutine_changes_nothing(site: Site) -> None:
    with site.untouched():
        assert run_python(site, CANCELLED) is True
