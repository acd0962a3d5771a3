"""A recovery that an older release has left unfinished can be resumed and undone."""

import json

import pytest

from safeguards.sites import STATE_NAME
from support.faults.agent_calls import kill_at
from support.paths import ROOT

RELEASES = ["6e4d08471a", "a390b9487b"]
"""The first and the last layout of the journal. Fields have only been added in between."""


def reduce_to(value, stored):
    """Leaves out the fields that a stored journal lacks."""
    if isinstance(value, dict) and isinstance(stored, dict):
        return {name: reduce_to(item, stored[name]) for name, item in value.items() if name in stored}
    if isinstance(value, list) and stored:
        return [reduce_to(item, stored[0]) for item in value]
    return value


@pytest.mark.parametrize(("plan_rest", "value"), [("plan_resume", "saved"), ("plan_undo", "live")])
@pytest.mark.parametrize("release", RELEASES)
def test_an_unfinished_recovery_of_a_release_is_ended(site, release, plan_rest, value):
    stored = json.loads((ROOT / "tests/project/releases" / release / "journal-systemd-switching.json").read_text())
    kill_at("exchange", site.plan())
    for member in site.members:
        path = member.data_dir / STATE_NAME / "recovery.json"
        journal = json.loads(path.read_text())
        # The settings and the directories must be those of this site.
        old = reduce_to(journal, stored) | {"setup": journal["setup"]}
        old["staged"]["sha256"] = stored["staged"]["sha256"]
        path.write_text(json.dumps(old))

    getattr(site, plan_rest)().apply()

    assert site.read() == [value] * 3
