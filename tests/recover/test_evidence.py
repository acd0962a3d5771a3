"""The plan decides by ids, terms and journals whose data it is, which data is newer, and what is lost."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest

from recover.coordinators import Coordinator, Point
from recover.sites import (
    BACKUP,
    OTHER,
    SAVED,
    Site,
    check_error,
    list_risks,
    lose_data,
    split_off,
    wait_for_view,
)
from support.etcd.gateway import GatewayError, encode_base64
from support.waiting import wait_until

pytestmark = pytest.mark.slow


def test_equal_names_make_neither_a_host_nor_a_backup_ours(new_site: Site) -> None:
    site = new_site
    *ours, other = site.members
    split_off(site, other)
    site.wait(ours)

    with site.untouched():
        check_error(site.recover(BACKUP, "--yes", site.hosts), "m1, m2 and m3 are in different clusters")
        plan = site.plan(OTHER, "--hosts=m1,m2", "--without=m3")["plan"]
        other.host_path(BACKUP).write_bytes(site.workstation.host_path(BACKUP).read_bytes())
        drill = site.plan(BACKUP, f"--without={other.ip}", on=other)["plan"]
        elsewhere = site.plan(OTHER, on=site.workstation)["plan"]
        ours[0].host_path(OTHER).write_bytes(site.workstation.host_path(OTHER).read_bytes())
        from_member = site.plan(OTHER, on=ours[0])["plan"]

    assert (list_risks(plan), plan["lost_revisions"]) == (["other-cluster"], None)
    assert f"m1, m2 (cluster {site.old.cluster_id}, up to revision {site.old.revision})" in plan["replaced"]
    assert (list_risks(drill), list_risks(elsewhere)) == ([], [])
    assert list_risks(from_member) == ["own-member-left-out"]


def test_backups_of_earlier_recoveries_are_ours_but_have_another_history(site: Site) -> None:
    site.succeed(BACKUP, "--yes")
    site.back_up(OTHER)
    site.members[0].connect().put(b"dropped by the undo", b"")
    undone = site.succeed("--undo", "--yes", site.hosts)

    plan = site.plan(OTHER)["plan"]

    assert (undone["plan"]["lost_revisions"], undone["report"]["lost_revisions"]) == (1, 1)
    assert "has lost up to 1 revision," in undone["report"]["warnings"][0]
    assert (list_risks(plan), plan["lost_revisions"]) == ([], None)
    assert undone["report"]["cluster_id"] in plan["replaced"]


def test_deposed_leader_is_behind_although_its_revision_is_higher(own_site: Site) -> None:
    site = own_site
    for member in site.members:
        member.configure({"election-timeout": "3000"})
        member.systemctl("restart", "--no-block", "etcd")
    body = {"key": encode_base64(b"never acknowledged")}

    def write_alone():
        """Let the leader log writes that reach nobody. It steps down after some time, so this can fail."""
        site.group.run_on_each(lambda one: one.systemctl("start", "--no-block", "etcd"))
        site.wait()
        leaders = [one for one in site.members if one.is_leader()]
        gateways = [leader.connect() for leader in leaders * 4]
        site.group.run_on_each(lambda one: one.crash("etcd"), [one for one in site.members if one not in leaders])
        for gateway in gateways:
            gateway.connection.request("POST", "/v3/kv/put", json.dumps(body))
        for gateway in gateways:
            with suppress(OSError, GatewayError):
                gateway.connection.getresponse()
        return [one for one in leaders if one.machine.run("grep", "-r", "never ack", one.data_dir).returncode == 0]

    [deposed] = wait_until(write_alone)
    deposed.crash("etcd")
    right, lost = others = [one for one in site.members if one is not deposed]
    site.group.run_on_each(lambda one: one.systemctl("start", "etcd"), others)
    right.connect().put(b"acknowledged", b"value")
    lose_data(lost)
    right.systemctl("stop", "etcd")

    wrong = site.plan("--from-member", deposed.name, site.hosts)["plan"]
    done = site.succeed("--from-member", right.name, site.hosts, "--yes")

    assert (list_risks(wrong), wrong["lost_revisions"]) == (["survivor-behind"], None)
    assert f"use --from-member {right.name}," in wrong["warnings"][0]
    assert (list_risks(done["plan"]), done["plan"]["lost_revisions"], done["report"]["lost_revisions"]) == ([], 0, 0)
    site.check_new(site.old.keys | {b"acknowledged": b"value"})


def test_survivor_that_has_missed_writes_is_behind_by_their_number(site: Site) -> None:
    behind, *others = site.members
    behind.systemctl("stop", "etcd")
    site.wait(others)
    for number in range(3):
        revision = others[0].connect().put(b"missed", b"%d" % number)

    done = site.succeed("--from-member=m1", site.hosts, "--yes", "--accept=survivor-behind")

    assert list_risks(done["plan"]) == ["survivor-behind"]
    assert done["plan"]["lost_revisions"] == done["report"]["lost_revisions"] == revision - site.old.revision
    site.check_new(site.old.keys)


@pytest.mark.parametrize("source", [BACKUP, "--from-member=m1"])
def test_quorum_that_returns_after_the_plan_keeps_its_writes(site: Site, source: str) -> None:
    site.group.run_on_each(lambda one: one.crash("etcd"))
    first, *others = site.members

    with Coordinator(site, Point("stage"), source, site.hosts) as coordinator:
        site.group.run_on_each(lambda one: one.systemctl("start", "etcd"), others)
        others[0].connect().put(b"acknowledged", b"value")
        done = coordinator.finish()

    check_error(done, "has got writes since the plan was made", "nothing was changed")
    first.systemctl("start", "etcd")
    assert wait_for_view(first).keys[b"acknowledged"] == b"value"


def test_survivor_of_an_earlier_recovery_keeps_its_late_writes(site: Site) -> None:
    site.succeed(BACKUP, "--yes")

    with Coordinator(site, Point("begin"), "--from-member=m1", site.hosts) as coordinator:
        site.members[0].connect().put(b"acknowledged", b"value")
        done = coordinator.finish()

    check_error(done, "has got writes since its data was copied", "nothing was changed")
    assert site.read().keys == SAVED | {b"acknowledged": b"value"}


def test_plan_without_a_loss_keeps_a_write_before_the_stop(site: Site) -> None:
    site.back_up(OTHER)
    with Coordinator(site, Point("begin"), OTHER) as coordinator:
        site.members[0].connect().put(b"late", b"")
        done = coordinator.finish()

    check_error(done, "has got writes since the plan was made", "nothing was changed")
    site.wait()
    view = site.read()
    assert (view.cluster_id, view.keys) == (site.old.cluster_id, site.old.keys | {b"late": b""})


def test_report_counts_the_writes_between_the_plan_and_the_stop(site: Site) -> None:
    site.back_up(OTHER)
    site.members[0].connect().put(b"before the plan", b"")
    with Coordinator(site, Point("begin"), OTHER, "-w", "json") as coordinator:
        for _ in range(2):
            site.members[0].connect().put(b"late", b"")
        done = json.loads(coordinator.finish().stdout)

    assert (done["plan"]["lost_revisions"], done["report"]["lost_revisions"]) == (1, 3)
    assert "has lost up to 3 revisions" in done["report"]["warnings"][0]


def test_terminal_asks_about_the_backup_of_an_emptied_cluster(new_site: Site) -> None:
    site, first, repository = new_site, new_site.members[0], "/var/backups/etcd/"
    first.machine.run_checked("dcos-etcdctl", "backup", repository)
    site.group.run_on_each(lose_data)
    site.group.run_on_each(lambda one: one.systemctl("start", "etcd"))
    first.connect().put(b"after the loss", b"value")
    wait_until(lambda: "[cluster-reset]" in first.machine.run("dcos-etcdctl", "backup", repository).stderr)

    assert list_risks(site.plan(repository, on=first)["plan"]) == ["emptied-cluster"]
    newest = max(first.host_path(repository).glob("snapshots/*.zst")).name
    assert list_risks(site.plan(f"{repository}snapshots/{newest}", on=first)["plan"]) == ["emptied-cluster"]
    old = site.plan(BACKUP)["plan"]
    assert (list_risks(old), old["lost_revisions"], old["revision"]) == ([], None, 1 + len(SAVED))
    with site.untouched():
        refused = site.recover(repository, "--yes", on=first)
    assert (refused.returncode, refused.stdout.split()[:2]) == (1, ["risk:", "emptied-cluster"])
    assert site.recover(repository, "--ask", on=first).returncode == 0
    assert site.read().cluster_id != site.old.cluster_id


@pytest.mark.parametrize(("started", "token"), [(0, None), (1, None), (3, None), (3, "another")])
def test_loss_is_unknown_if_all_members_were_wiped(new_site: Site, started: int, token: str | None) -> None:
    site = new_site
    site.members[0].connect().put(b"after the backup", b"value")
    site.group.run_on_each(lose_data, site.members)
    for member in site.members[:started]:
        if token:
            member.configure({"initial-cluster-token": token})
        member.systemctl("start", "--no-block", "etcd")
        wait_until(member.host_path(f"{member.data_dir}/member/wal").exists)

    done = site.succeed(BACKUP, site.hosts, "--yes")

    assert (done["plan"]["lost_revisions"], done["report"]["lost_revisions"]) == (None, None)


def test_cluster_that_starts_empty_after_a_recovery_is_no_survivor(new_site: Site) -> None:
    site = new_site
    site.succeed(BACKUP, "--yes")
    survivor, *lost = site.members
    survivor.systemctl("stop", "etcd")
    site.group.run_on_each(lose_data, lost)
    site.group.run_on_each(lambda one: one.systemctl("start", "etcd"), lost)
    lost[0].connect().put(b"after the loss", b"value")

    check_error(site.recover("--from-member=m2", site.hosts, "--yes"), "started without data", "--from-member m1")
    plan = site.succeed("--from-member=m1", site.hosts, "--yes")["plan"]

    assert (list_risks(plan), plan["lost_revisions"]) == ([], None)
    assert "are lost, or could not be compared" in "".join(plan["warnings"])
    site.check_new()
