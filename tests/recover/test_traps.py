"""Situations in which a recovery by hand goes wrong, although each of its steps looks right."""

from __future__ import annotations

from operator import methodcaller

import pytest

from recover.coordinators import Coordinator, Point, kill_at
from recover.sites import (
    BACKUP,
    BUMP,
    SAVED,
    Site,
    check_error,
    lose_data,
    on_sites,
    read_view,
    wait_for_view,
)
from support.etcd.gateway import delete_op, put_op
from support.machines.hosts import TEMPORARY
from support.waiting import wait_until

pytestmark = pytest.mark.slow


def test_survivor_wins_over_an_empty_cluster_with_the_old_id(new_site: Site) -> None:
    site = new_site
    survivor, *reinstalled = site.members
    survivor.crash("etcd")
    for member in reinstalled:
        lose_data(member)
    for member in reinstalled:
        member.systemctl("start", "--no-block", "etcd")
    site.wait(reinstalled)
    for _ in range(20):
        reinstalled[0].connect().put(b"in the empty cluster", b"")
    assert read_view(reinstalled[0]).keys.keys() == {b"in the empty cluster"}

    check_error(site.recover("--yes", site.hosts), "--from-member")
    check_error(site.recover("--yes", "--from-member=m2"), "started without data", f"--from-member {survivor.ip}")
    plan = site.succeed("--from-member", survivor.name, "--yes")["plan"]

    site.check_new(site.old.keys)
    [warning] = [one for one in plan["warnings"] if "without data" in one or "quorum" in one]
    assert "m1 has the data from before" in warning


def test_majority_that_is_left_out_must_be_off(own_site: Site) -> None:
    site = own_site
    survivor, *others = site.members
    words = ("--from-member=m1", "--without=m2,m3", "--yes")
    with site.untouched():
        check_error(site.recover(*words), "m2", "two clusters")
    for member in others:
        site.power_off(member)

    warnings = site.succeed(*words)["report"]["warnings"]

    site.check_new(site.old.keys, [survivor])
    survivor.connect().put(b"alone", b"")
    assert any("m2, m3" in warning and "must never start" in warning for warning in warnings)


def test_revision_never_goes_back_at_a_later_recovery(site: Site) -> None:
    site.succeed(BACKUP, "--yes")
    site.diverge()
    site.succeed(BACKUP, "--yes")
    seen = site.check_new().revision

    # Clients may have seen the revisions of a recovery that was undone.
    site.succeed("--undo", "--yes", site.hosts)
    site.check_raised()

    assert site.plan(BACKUP)["plan"]["new_revision"] >= seen + BUMP


@on_sites("systemd-3.4", "systemd-3.7")
def test_survivor_keeps_the_writes_that_are_only_in_its_wal(site: Site) -> None:
    survivor, *lost = site.members
    database = survivor.host_path(f"{survivor.data_dir}/member/snap/db")
    survivor.crash("etcd")
    old_database = database.read_bytes()
    survivor.systemctl("start", "etcd")
    wait_for_view(survivor)
    late = {b"late%d" % number: b"acknowledged" for number in range(5)}
    for key, value in late.items():
        survivor.connect().put(key, value)
    survivor.crash("etcd")
    database.write_bytes(old_database)
    for member in lost:
        lose_data(member)

    site.succeed("--from-member", survivor.name, "--yes")

    site.check_new({**site.old.keys, **late})


@on_sites("systemd-3.7", "systemd-3.5")
def test_survivor_that_has_restarted_without_a_quorum(site: Site) -> None:
    """Such a member answers no client, and never becomes ready for systemd."""
    survivor, *lost = site.members
    for member in lost:
        lose_data(member)
    survivor.crash("etcd")
    survivor.systemctl("start", "--no-block", "etcd")
    wait_until(lambda: "SubState=start\n" in survivor.systemctl("show", "etcd"))

    site.succeed("--from-member", survivor.name, "--yes", on=survivor)

    site.check_new(site.old.keys)


def test_member_that_never_starts_is_an_error(site: Site) -> None:
    """The two others have a leader and may have got writes, so nothing is undone."""
    *others, broken = site.members
    with Coordinator(site, Point("start"), BACKUP) as coordinator:
        broken.configure({"heartbeat-interval": "not a number"})
        check_error(coordinator.finish(), broken.ip, "failed to start", "--resume")
    site.check_new(members=others)

    broken.configure({"heartbeat-interval": None})
    site.succeed("--resume", "--yes", site.hosts)

    site.check_new()


def test_leader_is_stopped_after_its_followers(site: Site) -> None:
    """A leader that stops together with them waits for seconds for a successor."""
    with Coordinator(site, Point("begin", 3), BACKUP) as coordinator:
        *followers, leader = sorted(site.members, key=methodcaller("is_leader"))
        assert coordinator.finish().returncode == 0

    def find_last(member, action: str) -> int:
        return max(event.time for event in member.read_events() if event.action == action)

    assert max(find_last(follower, "exit") for follower in followers) < find_last(leader, "stop")


def test_etcd_that_is_started_before_the_exchange_is_stopped_again(site: Site) -> None:
    """It would run with the old database and the new WAL."""
    with Coordinator(site, Point("exchange"), BACKUP) as coordinator:
        site.group.run_on_each(lambda member: member.systemctl("start", "etcd"), site.members[1:])
        done = coordinator.finish()

    assert done.returncode == 0, done.stderr
    site.check_new()


def test_no_exchange_while_another_process_has_the_database_open(site: Site) -> None:
    member = site.members[0]
    kill_at(site, Point("exchange"), BACKUP)
    pid_file = f"{TEMPORARY}/holder.pid"
    hold = f"exec 3< {member.data_dir}/member/snap/db; echo $$ > {pid_file}; exec sleep infinity"
    member.machine.spawn("/dev/null", "sh", "-c", hold)
    pid = wait_until(lambda: member.machine.run("cat", pid_file).stdout).strip()
    inode = member.host_path(f"{member.data_dir}/member").stat().st_ino

    check_error(site.recover("--resume", "--yes", site.hosts, "--timeout=8s"), f"(pid {pid})")

    assert member.host_path(f"{member.data_dir}/member").stat().st_ino == inode
    member.machine.run_checked("sh", "-c", f"kill {pid}")
    site.succeed("--resume", "--yes", site.hosts)
    site.check_new()


@on_sites("systemd-3.4", "systemd")
def test_proof_works_after_clients_have_written(site: Site) -> None:
    """etcd 3.4 returns no hash for the restored revision, which is marked as compacted."""
    with Coordinator(site, Point("prove"), BACKUP) as coordinator:
        site.members[0].connect().put(b"new", b"life")
        done = coordinator.finish()

    assert done.returncode == 0, done.stderr
    assert ("compared only before the start" in done.stderr) == (site.release == "3.4")
    site.check_new({**SAVED, b"new": b"life"})


@on_sites("systemd-3.4", "systemd")
def test_a_certificate_needs_the_role_root_only_in_the_backup(own_site: Site) -> None:
    site, backup = own_site, f"{TEMPORARY}/root.tar.zst"
    for member in site.members:
        member.write_certificate("server", site.group.authority.issue_cert(member.ip, "127.0.0.1", common_name="node"))
    first = site.members[0]
    etcdctl = f"etcdctl {' '.join(site.access[:4])} --user=root:secret"
    first.run(f"{etcdctl} user add root:secret && {etcdctl} user add node --no-password && {etcdctl} auth enable")
    first.run(f"{etcdctl} role add reader && {etcdctl} role grant-permission reader read '' --prefix")
    first.run(f"{etcdctl} user grant-role node reader")
    site.back_up(f"{TEMPORARY}/other.tar.zst", "--user=root:secret")
    first.run(f"{etcdctl} user grant-role node root")
    site.back_up(backup, "--user=root:secret")
    first.run(f"{etcdctl} user revoke-role node root")

    check_error(site.recover(f"{TEMPORARY}/other.tar.zst", "--yes"), "is not for a user with the role root")
    site.succeed(backup, "--yes", "--accept=auth-changed")


def test_authentication_needs_a_user_before_anything_stops(own_site: Site) -> None:
    site, backup = own_site, f"{TEMPORARY}/auth.tar.zst"
    gateway = site.members[0].connect()
    gateway.call("auth/user/add", {"name": "root", "password": "secret"})
    gateway.call("auth/role/add", {"name": "root"})
    gateway.call("auth/user/grant", {"user": "root", "role": "root"})
    gateway.call("auth/enable")
    site.back_up(backup, "--user=root:secret")
    gateway.user = ("root", "secret")
    gateway.put(b"marker", b"after the backup")
    gateway.call("auth/user/changepw", {"name": "root", "password": "changed"})

    with site.untouched():
        check_error(site.recover(backup, "--yes"), "--user")
        check_error(site.recover(backup, "--yes", "--user=root:changed"), "has another password", "--user")
        check_error(site.recover(backup, "--yes", "--user=admin:secret"), "has no such user")
    done = site.recover(backup, "--yes", "--user=root:secret", "--accept=auth-changed")

    assert done.returncode == 0, done.stderr
    for member in site.members:
        gateway = member.connect()
        gateway.user = ("root", "secret")
        assert gateway.read_keys()[b"marker"].value == b"live"
        assert "secret" not in member.host_path("/var/lib/dcos-etcd/recovery.json").read_text()
    check_error(site.recover("--undo", "--yes", site.hosts), "--user")
    assert site.succeed("--undo", "--yes", site.hosts, "--user=root:changed")["report"]["hash"] is not None


def test_a_lock_with_another_holder_is_a_risk(site: Site) -> None:
    gateway, backup = site.members[0].connect(), f"{TEMPORARY}/locks.tar.zst"
    old, new = gateway.grant_lease(3600), gateway.grant_lease(3600)
    for key in (b"/demo/leader", b"/demo/member", b"/jobs/%x" % old):
        gateway.put(key, b"old", old)
    site.back_up(backup)
    assert site.plan(backup)["plan"]["risks"] == []
    gateway.put(b"/demo/leader", b"new", new)
    gateway.transact([delete_op(b"/jobs/%x" % old), put_op(b"/jobs/%x" % new, b"", new)])

    plan = site.plan(backup)["plan"]

    assert plan["leased_keys"] == [{"prefix": "/demo/", "count": 2}, {"prefix": "/jobs/", "count": 1}]
    assert [(one["code"], f': "/demo/leader", "/jobs/{old:x}". ' in one["message"]) for one in plan["risks"]] == [
        ("lock-moved", True)
    ]
    assert site.plan(backup, "--exclude-prefix=/demo/", "--exclude-prefix=/jobs/")["plan"]["risks"] == []
