"""Follows the advice for a whole cluster. Other tests follow the steps by hand."""

from __future__ import annotations

import json
import re
import shutil
import sys
from typing import TYPE_CHECKING, Any

import pytest

from recover.breaking import Round
from recover.coordinators import Point, kill_at
from recover.following import Operator
from recover.sites import BACKUP, JOURNAL, SAVED, build_command, lose_data, on_sites
from support.etcd.diagnosing import inspect_data_dir, list_recoveries, run_until_accepted
from support.machines.hosts import TEMPORARY, as_operator
from support.waiting import repeat_until, wait_until

if TYPE_CHECKING:
    from collections.abc import Sequence

    from recover.sites import Member, Site

pytestmark = pytest.mark.slow


SET_BACK = "rm -r member; cp -a /var/old member"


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


@on_sites("dcos", "systemd")
def test_advice_for_a_lost_quorum_uses_the_survivor(site: Site) -> None:
    first, survivor, third = site.members
    for member in (first, third):
        lose_data(member)

    [recover] = Operator(site).repair(first)

    assert recover.startswith(f"dcos-etcdctl recover --from-member {survivor.ip} ")
    site.check_new(site.old.keys)


@on_sites("dcos", "systemd")
def test_advice_for_an_empty_cluster_uses_the_member_that_is_off(new_site: Site) -> None:
    site = new_site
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

    [recover] = Operator(site).repair(survivor)

    assert recover.startswith(f"dcos-etcdctl recover --from-member {survivor.ip} ")
    site.check_new(site.old.keys | {b"in the empty cluster": b""})


@on_sites("systemd-3.4")
@pytest.mark.parametrize(
    ("loss", "later"),
    [("rm -r member", [b"without the real data"]), (SET_BACK, [b"without the real data"]), (SET_BACK, [])],
    ids=["wiped", "old copy", "old copy and no write"],
)
def test_advice_keeps_the_writes_of_a_member_that_follows_a_shorter_log(new_site: Site, loss: str, later) -> None:
    """Such a member still reads its keys, but applies no write."""
    site, played = new_site, Round(new_site, 0)
    real, *others = site.members
    for member in others:
        member.run(f"cp -a --sparse=always {member.data_dir}/member /var/old")
    for _ in range(10):
        played.write()
    played.cause("partition", [real])
    for member in others:
        member.crash(member.unit)
        member.run(f"cd {member.data_dir} && {loss}")
    for member in others:
        member.systemctl("start", "--no-block", member.unit)
    site.wait(others)
    for key in later:
        others[0].connect().put(key, b"")
    real.machine.run_checked("ip", "route", "flush", "type", "blackhole")
    wait_until(lambda: played.operator.diagnose(real)["id"] not in ("quorum-lost", "partition", "no-leader"))

    played.operator.repair(real)

    assert {*played.acknowledged, *later} <= site.read().keys.keys()


@on_sites("dcos", "systemd")
def test_advice_for_a_member_that_a_restore_has_skipped(own_site: Site) -> None:
    site = own_site
    *restored, skipped = site.members
    if site.kind == "dcos":
        restore_by_hand(site, restored)
    else:
        peers = ",".join(f"{one.name}=https://{one.ip}:2380" for one in site.members)
        restore_by_hand(site, restored, "--name={name}", f"--initial-cluster={peers}")
    restored[0].connect().put(b"after the restore", b"")
    site.read(restored)

    [replace] = Operator(site).repair(skipped)

    assert replace.startswith(f"dcos-etcdctl replace-member {skipped.name} --drop-writes ")
    assert site.read().keys == site.old.keys | SAVED | {b"after the restore": b""}


@on_sites("dcos", "systemd")
def test_advice_unites_several_clusters(own_site: Site) -> None:
    site, first = own_site, own_site.members[0]
    alone = (
        ["--masters={ip}"] if site.kind == "dcos" else ["--name={name}", "--initial-cluster={name}=https://{ip}:2380"]
    )
    restore_by_hand(site, site.members, *alone)
    first.connect().put(b"correct", b"")
    operator = Operator(site)

    for _ in "ab":
        operator.follow(first, operator.diagnose(first, f"dcos-etcdctl diagnostic --all-members {site.hosts}"))

    assert site.read().keys == {**SAVED, b"correct": b""}


def test_advice_for_different_keys_without_a_majority(own_site: Site) -> None:
    site, (first, *others) = own_site, own_site.members
    for member, value in zip(others, (b"LIve", b"liVE"), strict=True):
        database = member.machine.path(f"{member.data_dir}/member/snap/db")
        wait_until(lambda database=database: site.old.keys[b"written later"] in database.read_bytes())
        member.systemctl("stop", member.unit)
        database.write_bytes(database.read_bytes().replace(b"live", value))
        member.systemctl("start", member.unit)

    assert f"--from-member {first.ip} " in Operator(site).repair()[-1]

    site.check_new(site.old.keys)


def test_a_stopped_cluster_is_started_with_its_longest_log_first(site: Site) -> None:
    behind, *others = site.members
    behind.crash("etcd")
    site.wait(others)
    others[0].connect().put(b"late", b"")
    site.group.run_on_each(lambda one: one.crash("etcd"), others)
    program = "import dcos_etcd; print(dcos_etcd.diagnose_all_members('m1,m2,m3').findings[0].host)"

    with site.untouched():
        host = site.workstation.machine.run_checked(*as_operator(sys.executable, "-c", program)).strip()
    commands = Operator(site).repair(behind)

    assert host in (one.name for one in others)
    assert [command.rpartition(" && ")[2] for command in commands] == ["systemctl start --no-block etcd.service"] * 3
    assert site.read().keys == site.old.keys | {b"late": b""}


def test_the_writes_in_the_wal_of_a_damaged_member_are_kept(new_site: Site) -> None:
    played = Round(new_site, 0)
    damaged, _, behind = new_site.members
    played.cause("stopped", [behind])
    new_site.wait(new_site.members[:2])
    played.write()
    played.cause("wiped", new_site.members[1:2])
    played.cause("stopped", [damaged])
    damaged.run(f"rm {damaged.data_dir}/member/snap/db")

    wrong = new_site.plan(f"--from-member={behind.name}", new_site.hosts)["plan"]
    [recover] = played.operator.repair(behind)

    assert (wrong["risks"][0]["code"], wrong["lost_revisions"]) == ("survivor-behind", None)
    assert recover.startswith(f"dcos-etcdctl recover --from-member {damaged.ip} --salvage ")
    assert played.acknowledged <= new_site.read().keys.keys()


def test_the_keys_of_a_member_that_could_not_be_compared_are_put_back(new_site: Site) -> None:
    played = Round(new_site, 0)
    longer, shorter, wiped = new_site.members
    for member in new_site.members:  # one that runs would hear of its removal, and end again and again
        member.systemctl("stop", member.unit)
    for member, count in ((longer, 5), (shorter, 1)):
        member.configure({"force-new-cluster": "true"})
        member.systemctl("start", member.unit)
        for number in range(count):
            member.connect().put(b"%b %d" % (member.name.encode(), number), b"")
        member.configure({"force-new-cluster": None})
        member.systemctl("stop", member.unit)
        member.run(f"rm -r {member.data_dir}/member/wal")
    played.cause("wiped", [wiped])
    advice = f"  dcos-etcdctl recover --from-member {longer.name} --salvage {new_site.hosts}"

    played.operator.follow(longer, {"id": "quorum-lost", "advice": advice})

    refused, accepted, *_ = played.operator.log
    assert "--accept salvage-inexact" in refused.partition("if this is intended")[2]
    assert re.search('"outcome": ?"recovered"', accepted), played.operator.log
    assert {b"m1 4", b"m2 0"} <= new_site.read().keys.keys(), played.operator.log


def overtake_old_databases(site: Site, *, has_equal_revisions: bool) -> Round:
    """Start two members without their WALs, and the second one without data, until the new log is the longer one."""
    played = Round(site, 0)
    first, wiped, third = site.members

    def add_entries(member, count):
        for _ in range(count):
            member.connect().call("kv/deleterange", {"key": "AA=="})

    add_entries(first, 30)
    played.write()
    databases = [one.host_path(f"{one.data_dir}/member/snap/db") for one in (first, third)]
    wait_until(lambda: all(b"<key %d>" % played.count in path.read_bytes() for path in databases))
    played.cause("stopped", site.members)
    old = inspect_data_dir(first.host_path(first.data_dir))
    played.cause("no WAL", [first, third])
    played.cause("wiped and started", [wiped])
    site.wait([wiped])
    revision = old.highest_revision if has_equal_revisions else 2
    for _ in range(revision - 1):
        wiped.connect().put(b"skipped by the others", b"")
    add_entries(wiped, old.end_index)
    wiped.connect().call("maintenance/hash", {})  # commits the database, which entries without a change don't do
    wait_until(lambda: inspect_data_dir(wiped.host_path(wiped.data_dir)).highest_revision == revision)
    return played


@pytest.mark.parametrize("has_equal_revisions", [False, True], ids=["lower revision", "equal revision"])
def test_a_new_log_that_has_overtaken_old_databases_hides_no_loss(new_site: Site, has_equal_revisions) -> None:
    played = overtake_old_databases(new_site, has_equal_revisions=has_equal_revisions)
    first, wiped, _ = new_site.members

    plan = new_site.plan(f"--from-member={wiped.name}", new_site.hosts)["plan"]
    right = f"  dcos-etcdctl recover --from-member {first.name} --salvage {new_site.hosts}"
    played.operator.follow(first, {"id": "cluster-split", "advice": right})

    assert (plan["lost_revisions"], plan["risks"][0]["code"]) == (None, "survivor-behind")
    assert {*played.acknowledged, b"skipped by the others"} <= new_site.read().keys.keys(), played.operator.log


def test_a_replacement_from_a_log_without_the_old_keys_names_the_recovery(new_site: Site) -> None:
    played = overtake_old_databases(new_site, has_equal_revisions=False)
    first, wiped, _ = new_site.members
    new_site.wait(new_site.members)

    done = wiped.machine.run("dcos-etcdctl", "replace-member", wiped.name, "--yes", "--timeout=40s", timeout=300)
    way_on = re.search('Then only "([^"]+)" repairs it', done.stderr)
    assert way_on, done.stderr
    played.operator.follow(first, {"id": "key-space-mismatch", "advice": f"  {way_on[1]}"})

    assert {*played.acknowledged, b"skipped by the others"} <= new_site.read().keys.keys(), played.operator.log


def test_a_replacement_that_has_got_other_keys_is_not_advised_again(new_site: Site) -> None:
    played = overtake_old_databases(new_site, has_equal_revisions=False)
    first, wiped, _ = new_site.members
    new_site.wait(new_site.members)

    played.operator.follow(wiped, {"id": "key-space-mismatch", "advice": f"  dcos-etcdctl replace-member {wiped.name}"})
    commands = played.operator.repair(wiped, first)

    assert f"{wiped.name} is stopped and removed" in played.operator.log[0], played.operator.log
    assert not any("replace-member" in command for command in commands[1:]), played.operator.log
    assert {*played.acknowledged, b"skipped by the others"} <= new_site.read().keys.keys(), played.operator.log


def test_a_partition_is_named_and_no_data_is_touched(own_site: Site) -> None:
    played, cut = Round(own_site, 0), own_site.members[2]
    played.cause("partition", [cut])

    finding = repeat_until(lambda: played.operator.diagnose(cut), bool)
    from_outside = own_site.workstation.machine.run(
        *build_command(own_site.workstation, "diagnostic", "--all-members", own_site.hosts)
    )

    assert "the network is partitioned" in finding["advice"]
    assert from_outside.stdout.startswith("unhealthy: a partition cuts member m3 off from the others [partition]")
    assert played.operator.repair(cut) == ["by hand"]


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
    site.check_raised()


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
