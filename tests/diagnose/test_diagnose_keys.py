"""Tests that `diagnose` calls a cluster healthy only if it has shown that."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.etcd.background_writer import BackgroundWriter
from support.etcd.diagnosing import (
    ALLOW_EARLY_RECONFIG,
    LONG_TIMEOUT_FLAGS,
    LONG_TIMEOUTS,
    diagnose_cluster,
    diagnose_until,
    finding_ids,
    get_finding,
)
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, wait_until_writes_are_applied
from support.etcd.releases import each_line, find_etcd, oldest_and_newest
from support.etcd.restoring import restore_with_old_ids
from support.needs import needs

if TYPE_CHECKING:
    from pathlib import Path

    from dcos_etcd.testing import Cluster, ClusterFactory

KEYS = {"/a": "1", "/b": "1"}
MISMATCH = ("critical", "key-space-mismatch")


def restore_with_bump(cluster: Cluster, directory: Path, *keys_of_members: dict[str, str]) -> None:
    """Restores each member from its own snapshot. etcd's own restore lets the members form one cluster."""
    for member, keys in zip(cluster.members, keys_of_members, strict=True):
        snapshot = directory / f"{member.name}.db"
        make_snapshot(snapshot, keys)
        bumped = dcos_etcd.export(snapshot, directory / f"{member.name}-bumped.db").path
        restore_with_old_ids(cluster, bumped, [member])


@pytest.mark.slow_with_older_etcd
@pytest.mark.damages
@each_line
@pytest.mark.parametrize(
    ("keys", "advice"),
    [({"/a": "1", "/b": "2"}, "so m1 "), ({"/a": "1"}, "so m1 "), ({**KEYS, "/c": "1"}, "correct data is unknown")],
    ids=["other value", "older backup", "newer backup"],
)
def test_finds_a_member_from_another_backup(
    etcd_cluster: ClusterFactory, tmp_path: Path, keys: dict[str, str], advice: str
) -> None:
    cluster = etcd_cluster(3)
    restore_with_bump(cluster, tmp_path, keys, KEYS, KEYS)
    cluster.start()

    def has_advice(found: dcos_etcd.Diagnosis) -> bool:
        assert not found.healthy
        # The advice is different during an election.
        return MISMATCH in finding_ids(found) and advice in get_finding(found, "key-space-mismatch").advice

    for _ in ("before the first write", "after it"):
        wait_until_writes_are_applied(cluster)
        diagnosis = diagnose_until(cluster, has_advice, **LONG_TIMEOUTS)

        assert "--initial-cluster-token" not in str(diagnosis)
        connect(cluster).put(b"/new", b"")


@oldest_and_newest
def test_equal_keys_are_compared_after_a_bump_and_under_load(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = etcd_cluster(3)
    restore_with_bump(cluster, tmp_path, KEYS, KEYS, KEYS)
    cluster.start()

    assert diagnose_until(cluster, lambda found: finding_ids(found) == []).keys_compared
    with BackgroundWriter(cluster) as writer:
        for _ in range(5):
            writer.wait_for_write()
            diagnosis = diagnose_cluster(cluster)

            assert MISMATCH not in finding_ids(diagnosis)
            assert diagnosis.keys_compared


@oldest_and_newest
def test_a_learner_is_compared_but_does_not_show_a_quorum(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(1, extra_args=ALLOW_EARLY_RECONFIG)
    cluster.start()
    learner = cluster.add_member(learner=True)

    assert diagnose_until(cluster, lambda found: finding_ids(found) == [("info", "member-is-learner")]).keys_compared
    cluster.members[0].kill()
    assert not diagnose_cluster(cluster, endpoints=[learner.client_url], command_timeout=1).healthy


def test_a_voter_that_never_started_is_unhealthy(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(3)
    cluster.restore(KEYS)
    for member in cluster.members[:2]:
        member.start(wait=False)

    diagnosis = diagnose_until(cluster, lambda found: finding_ids(found) == [("critical", "member-unstarted")])

    assert not diagnosis.keys_compared
    assert str(diagnosis).splitlines()[0].endswith("[member-unstarted]")


@each_line
def test_a_user_who_may_not_compare_the_keys_fails(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = etcd_cluster(2, auth=("root", "password"), extra_args=["--bcrypt-cost=4"])
    cluster.start()
    cluster.etcdctl("user", "add", "nobody:password")
    wait_until_writes_are_applied(cluster)
    flags = [f"--endpoints={','.join(cluster.endpoints)}", "--user=nobody:password", *LONG_TIMEOUT_FLAGS]
    verdict = "unhealthy: the keys of the members were not compared, because this user lacks the role root"

    text = call_main("diagnostic", *flags, "--html", tmp_path / "report.html")
    document = json.loads(call_main("diagnostic", *flags, "-w", "json").stdout)

    assert (text.returncode, text.stdout.splitlines()[0]) == (1, f"{verdict} [key-space-denied]")
    assert verdict in (tmp_path / "report.html").read_text()
    assert (document["healthy"], document["keys_compared"]) == (False, False)
    assert call_main("diagnostic", *flags, "--user=root:password").returncode == 0
    assert call_main("diagnostic", *flags, "--accept=key-space-denied").returncode == 0
    for more in ([], ["--compact"]):
        refusal = call_main("defrag", "--dry-run", *more, *flags).stderr
        assert "a defragmentation needs a user with the role root" in refusal


@needs("releases")
def test_finds_an_alarm_without_the_right_to_list_alarms(etcd_cluster: ClusterFactory) -> None:
    """etcd 3.5 also names the alarms in the status, which every user may read."""
    cluster = etcd_cluster(1, binaries=find_etcd("3.5"), auth=("root", "password"), extra_args=QUICK_START)
    cluster.start()
    cluster.etcdctl("user", "add", "nobody:password")
    connect(cluster).raise_alarm("NOSPACE")

    assert ("critical", "alarm-nospace") in finding_ids(diagnose_cluster(cluster, user=("nobody", "password")))
