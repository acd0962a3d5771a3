"""Recovers clusters of each set-up and each release of etcd with one command, and undoes it with another one."""

from __future__ import annotations

import shutil

import pytest

from dcos.machines.procedures import check_members, wait_until_healthy
from recover.coordinators import Point, kill_at
from recover.sites import BACKUP, SAVED, Site, check_error, each_release, is_stopped, list_sides, lose_data, on_sites
from support.machines.bed import CLUSTER_STATE, NODES
from support.waiting import wait_until

pytestmark = pytest.mark.slow


def test_plan_says_what_is_lost_and_changes_nothing(new_site: Site) -> None:
    site = new_site
    lost = site.old.revision - site.saved_revision
    with site.untouched():
        plan = site.plan(BACKUP)["plan"]
        done = site.recover(BACKUP, "--dry-run")

    assert (plan["revision"], plan["lost_revisions"]) == (site.saved_revision, lost)
    assert [(one["host"], one["name"], one["state"]) for one in plan["members"]] == [
        (member.ip, member.name, "serving") for member in site.members
    ]
    assert done.returncode == 0
    assert f"lost revisions: {lost}" in " ".join(done.stdout.split())
    assert plan["time"][11:19] in done.stdout
    assert "--yes" in done.stdout
    assert "still has a quorum" in done.stderr
    assert not any(member.host_path("/var/lib/dcos-etcd").exists() for member in site.members)


@each_release
def test_recovers_and_undoes(site: Site) -> None:
    inodes = [member.machine.path(f"{member.data_dir}/member").stat().st_ino for member in site.members]

    report = site.succeed(BACKUP, "--yes")["report"]

    view = site.check_new()
    assert (report["cluster_id"], report["new_revision"]) == (view.cluster_id, view.revision)
    kept = [
        member.machine.path(f"{one['kept']}/member")
        for member, one in zip(site.members, report["members"], strict=True)
    ]
    assert [path.stat().st_ino for path in kept] == inodes
    site.members[2].connect().put(b"new", b"life")

    report = site.succeed("--undo", "--yes", on=site.members[1])["report"]

    assert (report["outcome"], report["cluster_id"]) == ("undone", site.check_raised().cluster_id)
    # The undo deletes nothing either.
    database = site.members[2].machine.path(f"{report['members'][2]['kept']}/member/snap/db")
    assert b"life" in database.read_bytes()


def test_recovers_on_a_mount_point(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    member.crash("etcd")
    member.mount_data_dir("400m")
    member.systemctl("start", "etcd")

    site.succeed(BACKUP, "--yes")
    site.check_new()
    site.succeed("--undo", "--yes", site.hosts)

    site.check_raised()
    assert member.machine.path(f"{member.data_dir}/lost+found").is_dir()


def test_recovers_machines_without_data_and_undo_keeps_them_stopped(own_site: Site) -> None:
    """Members without data would form an empty cluster with the old id."""
    site = own_site
    for member in site.members:
        lose_data(member)
    shutil.rmtree(site.members[2].host_path(site.members[2].data_dir))

    done = site.recover(BACKUP, "--yes")

    assert done.returncode == 0, done.stderr
    assert site.read().keys == SAVED
    undone = site.succeed("--undo", "--yes", "--accept=revision-not-raised", site.hosts)
    assert "etcd must stay stopped on" in " ".join(undone["report"]["warnings"])
    for member in site.members:
        assert is_stopped(member)
        assert not member.host_path(f"{member.data_dir}/member").exists()


@on_sites("dcos")
def test_master_needs_no_flags(site: Site) -> None:
    def read_start_files() -> list[str]:
        return [master.path(path).read_text() for master in site.members for path in (NODES, CLUSTER_STATE)]

    first, second, third = site.members
    third.write_start_files(site.members, "existing")
    old_files = read_start_files()
    shutil.copy(site.workstation.host_path(BACKUP), second.host_path(BACKUP))

    kill_at(site, Point("start"), BACKUP)
    site.succeed("--undo", "--yes", on=first)
    site.check_old()
    assert read_start_files() == old_files

    done = site.recover(BACKUP, "--yes", on=second)

    assert done.returncode == 0, done.stderr
    site.check_new()
    check_members(site.members)
    nodes = ",".join(f"{master.name}={master.peer_url}" for master in site.members)
    assert read_start_files() == [nodes, "new"] * 3
    assert max(list_sides(first)).name in done.stdout

    site.succeed("--undo", "--yes", on=first)
    site.check_raised()
    assert read_start_files() == [nodes, "new"] * 3


@on_sites("dcos")
def test_recovers_masters_that_wait_for_a_lost_quorum(site: Site) -> None:
    """The masters without data repeat their discovery, and must not join or form a cluster of their own."""
    survivor, *lost = site.members
    for master in lost:
        master.kill()
        master.lose_data()
    for master in lost:
        master.start()

    site.succeed("--from-member", survivor.ip, "--yes", on=lost[0])

    site.check_new(site.old.keys)
    check_members(site.members)


@on_sites("enterprise")
def test_enterprise_master_needs_no_flags(own_site: Site) -> None:
    site, master = own_site, own_site.members[0]
    users = master.read_state().users
    shutil.copy(site.workstation.host_path(BACKUP), master.host_path(BACKUP))

    site.succeed(BACKUP, "--yes", on=master)

    site.check_new()
    assert master.read_state().users == users
    wait_until_healthy(master)


def test_refuses_k3s_and_names_its_tool(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    member.crash("etcd")
    member.host_path("/etc/systemd/system/etcd.service").unlink()
    member.write("/var/lib/rancher/k3s/server/db/etcd/name", member.name)
    member.host_path("/var/lib/etcd/member").rename(member.host_path("/var/lib/rancher/k3s/server/db/etcd/member"))

    with site.untouched():
        check_error(site.recover(BACKUP, "--yes"), member.ip, "k3s", "--cluster-reset")


def test_units_that_stop_with_etcd_are_started_again(own_site: Site) -> None:
    member = own_site.members[0]
    for name, required in (("api", "etcd"), ("scheduler", "api"), ("unused", "etcd")):
        text = f"[Unit]\nRequires={required}.service\n[Service]\nExecStart=/bin/sleep infinity\n"
        member.write(f"/etc/systemd/system/{name}.service", text)
    member.systemctl("start", "api", "scheduler")

    for words in ((BACKUP,), ("--undo", own_site.hosts)):
        own_site.succeed(*words, "--yes")
        wait_until(lambda: member.systemctl("is-active", "etcd", "api", "scheduler").split() == ["active"] * 3)

    starts = [event.service for event in member.read_events() if event.action == "start"]
    assert [starts.count(name) for name in ("api", "scheduler", "unused")] == [3, 3, 0]


def test_recovers_members_with_auto_tls_and_unix_sockets(own_site: Site) -> None:
    site = own_site
    without_files = dict.fromkeys(("cert-file", "key-file", "trusted-ca-file", "client-cert-auth"))
    urls = ("https://0.0.0.0:2379", "https://127.0.0.1:2379", "unix:///var/lib/etcd/etcd.sock")
    for member, url in zip(site.members, urls, strict=True):
        member.systemctl("stop", member.unit)
        member.configure({**without_files, "auto-tls": "true", "listen-client-urls": url})
        member.systemctl("start", "--no-block", member.unit)
    wait_until(lambda: all(member.has_leader() for member in site.members))
    # This member makes a new certificate when it starts.
    lost, *others = site.members
    lose_data(lost)
    # An election between the plan and its first step would be a reason to refuse.
    wait_until(lambda: any(member.is_leader() for member in others) and all(member.has_leader() for member in others))

    site.succeed(BACKUP, "--yes")

    for member in site.members:
        member.run("dcos-etcdctl backup /var/lib/etcd/new.db --dial-timeout 60s --command-timeout 60s")
        assert member.run("dcos-etcdctl get /var/lib/etcd/new.db marker --print-value-only").strip() == "saved"
