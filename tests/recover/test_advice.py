"""Runs the `recover` commands that `diagnostic` advises. Other tests follow the steps by hand of the same advice."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING, Any

from recover.coordinators import Point, kill_at
from recover.sites import BACKUP, JOURNAL, SAVED, build_command, lose_data, on_sites
from support.etcd.diagnosing import list_commands, list_recoveries, run_until_accepted
from support.machines.hosts import TEMPORARY, as_operator
from support.waiting import repeat_until, wait_until

if TYPE_CHECKING:
    from collections.abc import Sequence

    from recover.sites import Member, Site

BUMP_FLAGS = ("--bump-revision=1000000000", "--mark-compacted")


def diagnose(site: Site, member: Member, *, as_root: bool = True) -> list[dict[str, Any]]:
    """Return the findings of an unhealthy cluster."""
    flags = ["-w", "json", "--command-timeout=2s"]
    if site.kind == "systemd":
        flags += [*site.access[1:4], f"--endpoints={','.join(f'https://{one.ip}:2379' for one in site.members)}"]
    command = build_command(member, "diagnostic", *flags)
    done = member.machine.run(*(command if as_root else as_operator(*command)))
    report = json.loads(done.stdout)
    assert done.returncode == (0 if report["healthy"] else 1)
    return [] if report["healthy"] else report["findings"]


def wait_for_advice(site: Site, member: Member, name: str, part: str = "dcos-etcdctl recover ") -> str:
    def read() -> list[str]:
        return [one["advice"] for one in diagnose(site, member) if one["id"] == name and part in one["advice"]]

    return repeat_until(read, bool)[0]


def run(member: Member, command: str) -> None:
    run_until_accepted(lambda: member.machine.run("sh", "-c", f"cd /root && {command}"))


def restore_by_hand(site: Site, members: Sequence[Member], *flags: str) -> None:
    """Stop all members, and restore and start some of them. `{name}` and `{ip}` in a flag are those of the member."""

    def restore(member: Member) -> None:
        shutil.copyfile(site.workstation.host_path(BACKUP), member.host_path(BACKUP))
        own = [flag.format(name=member.name, ip=member.ip) for flag in flags]
        if site.kind == "systemd":
            own += [f"--data-dir={member.data_dir}", "--discard-old"]
        member.machine.run_checked(*build_command(member, "restore", BACKUP, *own))
        member.systemctl("start", "--no-block", member.unit)

    for member in site.members:
        member.crash(member.unit)
    site.group.run_on_each(restore, members)
    site.wait(members)


def choose_first_backup(member: Member, advice: str) -> None:
    """Save the keys of each member, and recover the cluster from those of the first."""
    [recover] = list_recoveries(advice)
    for command in list_commands(advice):
        if "dcos-etcdctl backup " in command:
            run(member, command)
    file = recover.split()[2]
    run(member, f"mv {file.replace('.tar', '-1.tar')} {file} && {recover} --yes")


@on_sites("dcos", "systemd")
def test_advice_for_a_lost_quorum_uses_the_survivor(site: Site) -> None:
    first, survivor, third = site.members
    for member in (first, third):
        lose_data(member)

    advice = wait_for_advice(site, survivor, "quorum-lost")

    [recover] = list_recoveries(advice)
    assert advice.index(recover) < advice.index("dcos-etcdctl backup") < advice.index("dcos-etcdctl restore")
    run(survivor, f"{recover} --yes")
    site.check_new(site.old.keys)


@on_sites("dcos", "systemd")
def test_advice_for_an_empty_cluster_uses_the_member_that_is_off(site: Site) -> None:
    survivor, *reinstalled = site.members
    survivor.crash(survivor.unit)
    for member in reinstalled:
        lose_data(member)
        if site.kind == "dcos":
            member.machine.run_checked("mkdir", "-p", member.data_dir)  # so that DC/OS does not look for a cluster
            member.write_start_files(site.members, "new")
    for member in reinstalled:
        member.systemctl("start", "--no-block", member.unit)
    site.wait(reinstalled)
    for _ in range(20):
        reinstalled[0].connect().put(b"in the empty cluster", b"")

    [recover] = list_recoveries(wait_for_advice(site, survivor, "member-unstarted"))

    assert not [
        one for one in diagnose(site, survivor) if one["advice"].startswith(("Start", "Check the address, and"))
    ]
    run(survivor, f"{recover} --yes")
    site.check_new(site.old.keys)


@on_sites("dcos", "systemd")
def test_advice_for_a_member_that_a_restore_has_skipped(site: Site) -> None:
    *restored, skipped = site.members
    if site.kind == "dcos":
        restore_by_hand(site, restored, *BUMP_FLAGS)
    else:
        peers = ",".join(f"{one.name}=https://{one.ip}:2380" for one in site.members)
        restore_by_hand(site, restored, "--name={name}", f"--initial-cluster={peers}", *BUMP_FLAGS)
    restored[0].connect().put(b"after the restore", b"")
    site.read(restored)

    name = "master-not-restored" if site.kind == "dcos" else "member-unstarted"
    [recover] = list_recoveries(wait_for_advice(site, skipped, name))

    run(skipped, f"{recover} --yes")
    site.check_new({**SAVED, b"after the restore": b""})


@on_sites("dcos", "systemd")
def test_advice_unites_several_clusters(site: Site) -> None:
    first = site.members[0]
    alone = (
        ["--masters={ip}"] if site.kind == "dcos" else ["--name={name}", "--initial-cluster={name}=https://{ip}:2380"]
    )
    restore_by_hand(site, site.members, *alone)
    first.connect().put(b"correct", b"")

    if site.kind == "dcos":
        choose_first_backup(first, wait_for_advice(site, first, "masters-split", "-3.tar.gz"))
    else:
        [recover] = list_recoveries(wait_for_advice(site, first, "cluster-id-mismatch"))
        run(first, f"{recover.replace('HOST', first.ip)} --yes")

    assert site.read().keys == {**SAVED, b"correct": b""}


def test_advice_unites_servers_with_the_same_member_id(site: Site) -> None:
    first = site.members[0]
    restore_by_hand(site, site.members)
    for _ in range(3):
        first.connect().put(b"correct", b"")
    site.members[1].connect().put(b"wrong", b"")

    choose_first_backup(first, wait_for_advice(site, first, "duplicate-member-id", "-3.tar.gz"))

    assert site.read().keys == {**SAVED, b"correct": b""}


def test_advice_for_different_keys_without_a_majority(site: Site) -> None:
    first, *others = site.members
    for member, value in zip(others, (b"LIve", b"liVE"), strict=True):
        database = member.machine.path(f"{member.data_dir}/member/snap/db")
        wait_until(lambda database=database: site.old.keys[b"written later"] in database.read_bytes())
        member.systemctl("stop", member.unit)
        database.write_bytes(database.read_bytes().replace(b"live", value))
        member.systemctl("start", member.unit)

    choose_first_backup(first, wait_for_advice(site, first, "key-space-mismatch", "-3.tar.gz"))

    site.check_new(site.old.keys)


@on_sites("dcos")
def test_unfinished_recovery_comes_first(site: Site) -> None:
    member = site.members[1]
    kill_at(site, Point("exchange", 1), BACKUP)
    shutil.copyfile(site.workstation.host_path(BACKUP), member.host_path(BACKUP))

    first, *others = diagnose(site, member)
    restored = member.machine.run(*build_command(member, "restore", BACKUP, f"--data-dir={TEMPORARY}/new", "--dry-run"))

    assert (first["id"], first["severity"]) == ("recovery-unfinished", "critical")
    assert {one["advice"] for one in others if one["severity"] == "critical"} == {
        "First end the recovery, and run this diagnosis again."
    }
    assert (
        "Permission denied"
        in {one["id"]: one for one in diagnose(site, member, as_root=False)}["recovery-unknown"]["evidence"]
    )
    resume, undo = list_recoveries(first["advice"])
    assert restored.returncode == 0
    assert "is unfinished on this machine" in restored.stderr
    assert f'"{resume} --yes"' in restored.stderr
    run(member, f"{resume} --yes")
    site.check_new()
    wait_until(lambda: not diagnose(site, member))
    run(member, f"{undo} --yes")
    site.check_old()


def test_staged_data_leaves_a_working_cluster_healthy(site: Site) -> None:
    member = site.members[0]
    kill_at(site, Point("begin"), BACKUP)

    def read_findings() -> list[tuple[str, str]]:
        output = run_until_accepted(
            lambda: member.machine.run("dcos-etcdctl", "diagnostic", "-w", "json", *site.access)
        )
        return [(one["id"], one["severity"]) for one in json.loads(output)["findings"] if one["id"] != "slow-read"]

    assert read_findings() == [("recovery-unfinished", "warning")]
    member.write(JOURNAL, "damaged")
    assert read_findings() == []
