"""The cluster changes between a recovery and the next command: other recoveries and members, lost disks, and time."""

from __future__ import annotations

import pytest

from recover.coordinators import Coordinator, Point, kill_at
from recover.sites import BACKUP, BUMP, JOURNAL, Site, age_journals, check_error, lose_data, wait_for_view

pytestmark = pytest.mark.slow


def test_failed_recovery_leaves_the_undo_of_the_one_before(site: Site) -> None:
    first = site.succeed(BACKUP, "--yes")["report"]["id"]
    kill_at(site, Point("stage", 1), BACKUP)

    [warning] = site.succeed("--undo", "--yes", site.hosts)["report"]["warnings"]
    site.check_new()
    assert warning.endswith(f"--id {first}")
    site.succeed("--undo", "--yes", site.hosts, "--id", first)

    site.check_raised()


def test_old_recovery_needs_its_id(site: Site) -> None:
    kill_at(site, Point("begin"), BACKUP)
    age_journals(site)

    with site.untouched():
        assert "--resume" not in check_error(site.recover(BACKUP, "--yes"), "--undo")
        error = check_error(site.recover("--resume", "--yes", site.hosts), "2020-01-01")
        check_error(site.recover("--resume", "--yes", site.hosts, "--unit=etcd-events"), "was of etcd.service")
    site.succeed("--resume", "--yes", site.hosts, "--id", error.partition("--id ")[2].partition(";")[0])

    site.check_new()
    with site.untouched():
        check_error(site.recover("--undo", "--yes", site.hosts), "add --id")


def test_raised_revisions_are_not_counted_as_lost_and_never_used_again(site: Site) -> None:
    site.succeed(BACKUP, "--yes")
    seen = site.members[0].connect().put(b"after the recovery", b"")

    assert site.plan(BACKUP)["plan"]["lost_revisions"] == 1
    for member in site.members:
        lose_data(member)
    assert site.succeed(BACKUP, "--yes")["report"]["new_revision"] >= seen - 1 + BUMP


def test_no_undo_while_the_recovered_cluster_would_go_on(site: Site) -> None:
    kept = site.succeed(BACKUP, "--yes")["report"]["members"][0]["kept"]
    gateway = site.members[0].connect()

    with site.untouched():
        check_error(site.recover("--undo", "--yes", site.hosts, "--without=m2,m3"), "m2 is skipped", "still answers")
    added = gateway.call("cluster/member/add", {"peerURLs": ["https://10.0.0.9:2380"], "isLearner": True})["member"]
    for member in site.members:  # a restart writes the list of members to the database
        member.systemctl("restart", "etcd")
    site.wait()
    with site.untouched():
        check_error(site.recover("--undo", "--yes", site.hosts), "joined the cluster after the recovery")
    site.members[0].connect().call("cluster/member/remove", {"ID": added["ID"]})

    # The data is moved, as to a new volume, and the old data is deleted.
    for member in site.members:
        member.run(f"systemctl stop etcd; cd {member.data_dir}; cp -a member copy; rm -r member {kept}; mv copy member")
        member.systemctl("start", "etcd")
    site.wait()
    with site.untouched():
        check_error(site.recover("--undo", "--yes", site.hosts), "old data is no longer", "from a backup")


def test_undo_skips_a_member_that_has_lost_its_volume(own_site: Site) -> None:
    site = own_site
    site.succeed(BACKUP, "--yes")
    lose_data(site.members[2])

    with site.untouched():
        check_error(site.recover("--undo", "--yes", site.hosts), "old data is no longer", "add --without m3")
    site.succeed("--undo", "--yes", site.hosts, "--without=m3")

    site.check_raised(site.members[:2])


def test_member_with_a_failing_disk_does_not_keep_the_others_stopped(own_site: Site) -> None:
    site = own_site
    broken, *others = site.members
    with Coordinator(site, Point("exchange"), BACKUP) as coordinator:
        for path in (broken.data_dir, JOURNAL.rpartition("/")[0]):
            broken.run(f"mount --bind {path} {path}; mount -o remount,bind,ro {path}")
        done = coordinator.finish()

    check_error(done, "Read-only file system", "was undone on")
    for member in others:
        wait_for_view(member)
    site.check_old(others)


def test_machine_that_has_moved_to_another_cluster_is_no_default_host(own_site: Site) -> None:
    site = own_site
    *others, moved = site.members
    member_id = moved.connect().call("maintenance/status", {})["header"]["member_id"]
    lose_data(moved)
    site.wait(others)
    others[0].connect().call("cluster/member/remove", {"ID": member_id})
    moved.configure({"initial-cluster": f"m3=https://{moved.ip}:2380"})
    moved.systemctl("start", "etcd")
    for member in others:  # a stop writes the list of members to the database
        member.systemctl("restart", "etcd")
    site.wait()

    with site.untouched():
        check_error(site.recover(BACKUP, "--yes"), f"{moved.ip} are in different clusters", "--hosts")


def test_undo_of_a_member_with_several_peer_urls(own_site: Site) -> None:
    """etcd sorts the URLs."""
    site = own_site
    member = site.members[0]
    urls = f"https://{member.ip}:2390,https://{member.ip}:2380"
    member.configure({"listen-peer-urls": urls, "initial-advertise-peer-urls": urls})
    member.systemctl("restart", "etcd")
    site.wait()

    site.succeed(BACKUP, "--yes")
    site.check_new()
    site.succeed("--undo", "--yes", site.hosts)

    site.check_raised()
