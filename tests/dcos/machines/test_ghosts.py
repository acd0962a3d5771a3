"""Tests that a master that was not restored stays out of the cluster, because it has another cluster id."""

from __future__ import annotations

import pytest

from dcos.machines.procedures import (
    SavedCluster,
    check_members,
    follow_advice,
    raise_revision,
    restore_all,
    wait_for_finding,
    wait_until_healthy,
)
from support.machines.bed import DcosTestBed, Master

pytestmark = pytest.mark.slow


def test_master_that_was_not_restored_stays_out_of_the_cluster(bed: DcosTestBed, saved: SavedCluster) -> None:
    *restored, skipped = bed.masters
    restore_all(bed, masters=restored)
    bed.run_on_each(Master.start)
    bed.wait(restored)

    assert bed.run_on_each(Master.read_state, restored) == [raise_revision(saved.state)] * 2
    bed.leader.connect().put(b"new", b"life")
    findings = bed.run_on_each(lambda master: wait_for_finding(master, "master-not-restored"), [bed.leader, skipped])
    for finding in findings:
        assert finding["endpoint"] == skipped.client_url
        assert finding["message"] == f"master {skipped.ip} belongs to a different cluster than most masters"

    follow_advice(wait_for_finding(skipped, "member-removed", "Without SSH"), skipped)
    skipped.wait()

    check_members(bed.masters)
    for master in bed.masters:
        assert master.connect().read_keys().keys() == {*saved.state.keys, b"new"}
    wait_until_healthy(skipped)
