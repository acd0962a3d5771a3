"""A second event hits an unfinished recovery. The advice then ends it, with one cluster and without a silent loss."""

from __future__ import annotations

import json
import re

import pytest

from recover.coordinators import Coordinator, Point, kill_at
from recover.sites import BACKUP, JOURNAL, SAVED, Site, age_journals, check_error, lose_data, wait_for_view

pytestmark = pytest.mark.slow


def read_advice(member) -> list[str]:
    """Return the commands of the finding about an unfinished recovery."""
    findings = json.loads(member.machine.run("dcos-etcdctl", "diagnostic", "-w", "json").stdout)["findings"]
    advice = "".join(one["advice"] for one in findings if one["id"] == "recovery-unfinished")
    return re.findall(r"(?m)^  dcos-etcdctl recover (.*)", advice)


def rejoin(site: Site, member) -> None:
    """Replace a member by hand, while the first one serves."""
    gateway = site.members[0].connect()
    [old] = [one for one in gateway.call("cluster/member/list")["members"] if member.ip in one["peerURLs"][0]]
    gateway.call("cluster/member/remove", {"ID": old["ID"]})
    gateway.call("cluster/member/add", {"peerURLs": old["peerURLs"]})
    member.run(f"systemctl stop etcd; rm -rf {member.data_dir}/member")
    member.configure({"initial-cluster-state": "existing"})
    member.systemctl("start", "--no-block", "etcd")
    wait_for_view(member)


def test_no_automatic_undo_after_the_new_cluster_was_started_by_hand(site: Site) -> None:
    with Coordinator(site, Point("exchange", 2), BACKUP, site.hosts, "--timeout=10s") as coordinator:
        early = [member for member in site.members if member.name in coordinator.passed]
        [late] = [member for member in site.members if member not in early]
        site.group.run_on_each(lambda one: one.systemctl("start", "etcd"), early)
        early[0].connect().put(b"acknowledged", b"value")
        site.power_off(late)
        coordinator.go_on(cut=late.name)
        done = coordinator.finish()
    site.power_on(late)

    check_error(done, "The new cluster is serving on", "is unfinished")
    site.succeed("--resume", "--yes", site.hosts)
    site.check_new(SAVED | {b"acknowledged": b"value"})


def test_resume_accepts_a_member_that_has_joined_anew(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    kill_at(site, Point("exchange"), BACKUP)
    site.succeed("--resume", "--yes", site.hosts, "--without=m3")
    rejoin(site, member)
    events = member.read_events()

    site.succeed(*read_advice(member)[0].split(), "--yes", on=member)

    assert (member.read_events(), read_advice(member)) == (events, [])
    site.check_new()


def test_resume_ends_the_part_of_a_member_that_has_lost_its_new_data(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    kill_at(site, Point("exchange"), BACKUP)
    lose_data(member)

    done = site.recover("--resume", "--yes", site.hosts)

    check_error(done, "m3 has lost its new data", "members are recovered", "the cluster has lost ")

    assert read_advice(member) == []
    rejoin(site, member)
    site.check_new()


def test_resume_does_not_start_new_data_that_is_damaged(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    kill_at(site, Point("start"), BACKUP)
    member.run(f"rm -r {member.data_dir}/member/wal")

    done = site.recover("--resume", "--yes", site.hosts)

    check_error(done, "m3 has lost its new data", "members are recovered")


def test_a_new_recovery_names_the_loss_of_an_unfinished_one(new_site: Site) -> None:
    site = new_site
    before = site.plan(BACKUP, site.hosts)["plan"]
    kill_at(site, Point("start"), BACKUP)
    lose_data(site.members[0])

    plan = site.plan(BACKUP, site.hosts)["plan"]

    assert before["lost_revisions"] > 0
    assert f"has already dropped up to {before['lost_revisions']} revision" in " ".join(plan["warnings"])


def test_undo_ends_the_part_of_a_member_whose_old_data_was_moved_away(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    site.succeed(BACKUP, "--yes")
    kill_at(site, Point("hold"), "--undo", site.hosts)
    member.run(f"mv {member.data_dir}/member /root")

    check_error(site.recover("--undo", "--yes", site.hosts), "m3 has lost its old data", "members are undone")

    assert read_advice(member) == []
    site.check_raised(site.members[:2])


def test_resume_does_not_skip_a_quorum_of_the_old_cluster(own_site: Site) -> None:
    site = own_site
    first, *others = site.members
    site.group.run_on_each(lose_data, others)
    site.succeed(BACKUP, "--yes", "--hosts=m1", "--without=m2,m3")
    kill_at(site, Point("stop"), BACKUP, site.hosts)

    check_error(site.recover("--resume", "--yes", site.hosts, "--without=m1"), "there would be two clusters")

    first.systemctl("stop", "etcd")
    plan = site.succeed("--resume", "--yes", site.hosts, "--without=m1")["plan"]
    assert "m1 may be a quorum of the old cluster" in plan["warnings"][0]
    site.succeed("--resume", "--yes", site.hosts)
    site.check_new()


def test_member_that_a_later_recovery_has_left_out_ends_its_journal(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    kill_at(site, Point("exchange"), BACKUP)
    site.succeed("--resume", "--yes", site.hosts, "--without=m3")
    later = site.succeed(BACKUP, "--yes", "--hosts=m1,m2", "--without=m3")["report"]["id"]

    with site.untouched():
        done = site.recover(*read_advice(member)[1].split(), "--yes", on=member)

    check_error(done, f"was left out of the later recovery {later}", "diagnostic")
    assert read_advice(member) == []


def test_three_recoveries_are_undone_in_turn_although_an_undo_is_killed(site: Site) -> None:
    ids = [site.succeed(BACKUP, "--yes")["report"]["id"] for _ in range(3)]
    site.succeed("--undo", "--yes", site.hosts)

    kill_at(site, Point("reverse", 1), "--undo", site.hosts, "--id", ids[1])
    report = site.succeed("--resume", "--yes", site.hosts)["report"]
    assert (report["id"], report["outcome"], report["warnings"][-1].split()[-1]) == (ids[1], "undone", ids[0])
    site.succeed("--undo", "--yes", site.hosts, "--id", ids[0])

    site.check_raised()


def test_old_journals_never_replace_data_without_their_id(site: Site) -> None:
    kill_at(site, Point("begin"), BACKUP)
    age_journals(site)
    [undo] = read_advice(site.members[0])
    assert undo.startswith("--undo")
    site.succeed(*undo.split(), "--yes")

    kill_at(site, Point("finish"), BACKUP)
    age_journals(site)
    assert json.loads(site.members[0].host_path(JOURNAL).read_text())["state"] == "starting"
    check_error(site.recover("--undo", "--yes", site.hosts), "add --id")
    site.succeed(*read_advice(site.members[0])[0].split(), "--yes")


def test_undo_warns_that_it_leads_back_to_a_lost_quorum(site: Site) -> None:
    site.group.run_on_each(lose_data, site.members[1:])
    site.members[0].crash("etcd")
    site.succeed("--from-member=m1", site.hosts, "--yes")

    [warning] = site.plan("--undo", site.hosts)["plan"]["warnings"]

    assert "the old cluster had no quorum" in warning
