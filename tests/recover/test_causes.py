"""Breaks a member on a machine, follows only what `diagnostic` prints there, and compares the keys."""

from __future__ import annotations

import json
import re
import shutil
import sys
import time
from datetime import UTC, datetime, timedelta

import pytest

from recover.following import Operator
from recover.replacing import break_database, check_whole
from recover.sites import lose_data, on_sites
from support.command_line import has_crashed
from support.etcd.diagnosing import run_until_accepted
from support.etcd.releases import find_etcd
from support.machines.hosts import as_operator
from support.waiting import repeat_until, wait_until

NOISE = ("slow-read", "disk-slow")


def diagnose(member):
    done = member.machine.run("dcos-etcdctl", "diagnostic", "-w", "json", "--command-timeout=2s", "--dial-timeout=2s")
    assert not has_crashed(done.stderr), done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == (0 if report["healthy"] else 1)
    return [one for one in report["findings"] if one["id"] not in NOISE]


def find(member, name, part=""):
    """Wait until this is the first finding, with this text in its advice."""

    def is_first(findings):
        return findings and findings[0]["id"] == name and part in findings[0]["advice"]

    return repeat_until(lambda: diagnose(member), is_first)[0]


def follow(member, name, part=""):
    """Run the first line with commands of the first finding."""
    finding = find(member, name, part)
    command = next(line for line in finding["advice"].splitlines() if line.startswith("  "))
    command += " --yes" * ("dcos-etcdctl re" in command)
    run_until_accepted(lambda: member.machine.run("sh", "-c", command))
    return finding


def stop(member):
    member.systemctl("stop", member.unit)


def make_single(site):
    """Leave the first member as a cluster of one."""
    first, *others = site.members
    for member in others:
        stop(member)
    first.configure({"initial-cluster": f"{first.name}=https://{first.ip}:2380", "force-new-cluster": "true"})
    first.systemctl("restart", first.unit)
    assert "force-new-cluster" in [one["id"] for one in diagnose(first)]
    first.configure({"force-new-cluster": None})
    first.systemctl("restart", first.unit)
    return first


DAMAGE = {
    # Leaves only the two meta pages. The next page can hold all of a small database.
    "database-truncated": "truncate -s 8192 snap/db",
    "database-missing": "rm snap/db",
    "wal-": "dd if=/dev/urandom of=$(ls wal/*.wal) bs=100 seek=3 count=1 conv=notrunc",
    "wal-missing": "rm -r wal",
}


@pytest.mark.slow
@pytest.mark.parametrize("code", DAMAGE)
def test_a_damaged_member_of_three_is_replaced(site, code):
    member = site.members[2]
    stop(member)
    member.run(f"cd {member.data_dir}/member; {DAMAGE[code]}")

    assert code in follow(member, "data-dir-damaged", "replace-member")["evidence"]

    check_whole(site)


@pytest.mark.slow
def test_python_examines_its_machine_as_the_command_does(site):
    member = site.members[2]
    stop(member)
    member.run(f"cd {member.data_dir}/member; {DAMAGE['wal-missing']}")
    expected = find(member, "data-dir-damaged", "replace-member")

    for call in ("dcos_etcd.diagnose_member()", "asyncio.run(dcos_etcd.aio.diagnose_member())"):
        program = f"import asyncio, dcos_etcd; found = {call}; print(bool(found), found.findings[0].advice)"
        done = member.machine.run(sys.executable, "-c", program)
        assert done.stdout == f"False {expected['advice']}\n", done.stderr

    follow(member, "data-dir-damaged", "replace-member")
    check_whole(site)


@pytest.mark.slow
def test_the_others_lead_to_the_machine_of_a_member_without_data(site):
    first, _, member = site.members
    lose_data(member)

    find(first, "member-unreachable", "diagnostic --all-members")
    [command] = Operator(site).repair(first)

    assert command.startswith(f"dcos-etcdctl replace-member m3 --host {member.ip} ")
    check_whole(site)


@pytest.mark.slow
def test_a_member_that_was_removed_while_it_was_down_joins_again(site):
    first, second, member = site.members
    member_id = member.connect().call("kv/range", {"key": "AA=="})["header"]["member_id"]
    stop(member)
    site.wait([first, second])
    first.connect().call("cluster/member/remove", {"ID": member_id})

    follow(member, "member-removed")

    check_whole(site)


@pytest.mark.slow
def test_a_wrong_owner_is_repaired_in_place(site):
    member = site.members[2]
    stop(member)
    member.run(f"chown root: {member.data_dir}/member/snap/db")

    unprivileged = member.machine.run(*as_operator("dcos-etcdctl", "diagnostic"))
    follow(member, "data-dir-wrong-owner")

    assert "[data-dir-unreadable]" in unprivileged.stdout, unprivileged.stderr

    check_whole(site)


@pytest.mark.slow
def test_a_failed_unit_shows_the_fatal_line_of_its_log(own_site):
    site = own_site
    member = site.members[2]
    # The fatal line comes after more lines than are read.
    member.write(
        f"/etc/systemd/system/{member.unit}.service.d/lines.conf", "[Service]\nExecStartPre=/usr/bin/seq 1100\n"
    )
    member.systemctl("daemon-reload")
    member.configure({"heartbeat-interval": "5000"})
    member.systemctl("reset-failed", member.unit)  # the starts of earlier tests count for systemd's limit
    member.machine.run("systemctl", "restart", member.unit)
    wait_until(lambda: member.machine.run("systemctl", "is-failed", member.unit).returncode == 0)

    repeat_until(lambda: find(member, "local-etcd-silent")["evidence"], lambda text: "should be at least" in text)
    stop(member)
    member.configure({"heartbeat-interval": None})
    follow(member, "local-etcd-silent", "Start it")

    check_whole(site)


@pytest.mark.slow
def test_a_failure_before_the_start_of_etcd_shows_the_line_of_systemd(own_site):
    member = own_site.members[2]
    member.write(f"/etc/systemd/system/{member.unit}.service.d/fail.conf", "[Service]\nExecStartPre=/bin/false\n")
    member.systemctl("daemon-reload")
    member.systemctl("reset-failed", member.unit)
    member.machine.run("systemctl", "restart", member.unit)

    repeat_until(lambda: find(member, "local-etcd-silent")["evidence"], lambda text: "Control process exited" in text)


@pytest.mark.slow
def test_an_empty_mount_point_is_never_started_and_gets_its_owner(site):
    member = site.members[2]
    lose_data(member)
    member.run(f"chown root: {member.data_dir}")

    finding = follow(member, "data-dir-missing", "replace-member")

    assert ("not mounted" in finding["advice"], "systemctl" in finding["advice"]) == (True, False)
    check_whole(site)


@pytest.mark.slow
def test_the_only_member_that_has_started_empty_says_so(new_site):
    member = make_single(new_site)
    assert "started-empty" not in [one["id"] for one in diagnose(member)]

    lose_data(member)
    member.machine.run("systemctl", "reset-failed", member.unit)
    member.systemctl("start", member.unit)

    assert [(one["id"], one["severity"]) for one in diagnose(member)] == [("started-empty", "critical")]
    assert member.machine.run("dcos-etcdctl", "diagnostic", "--accept=started-empty").returncode == 0


@pytest.mark.slow
def test_a_corrected_data_dir_is_no_empty_start(new_site):
    member = make_single(new_site)

    def restart_in(directory):
        member.configure({"data-dir": str(directory)})
        member.machine.run("systemctl", "reset-failed", member.unit)
        member.systemctl("restart", member.unit)
        return [finding["id"] for finding in diagnose(member)]

    assert "data-dir-elsewhere" in restart_in(f"{member.data_dir}/other")
    assert restart_in(member.data_dir) == []


@pytest.mark.slow
@on_sites("systemd-3.5")
def test_a_database_at_the_quota_in_the_settings_is_not_healthy(own_site):
    member = own_site.members[2]
    member.configure({"quota-backend-bytes": "8192"})
    member.systemctl("restart", member.unit)

    assert find(member, "database-near-quota")["severity"] == "critical"


@pytest.mark.slow
def test_a_full_disk_is_named_before_and_after_the_stop(own_site):
    member = own_site.members[2]
    stop(member)
    member.mount_data_dir("500m")
    member.systemctl("start", member.unit)
    member.machine.run("sh", "-c", f"cat /dev/zero > {member.data_dir}/filler")

    find(member, "disk-full")
    stop(member)
    member.machine.run("sh", "-c", f"cat /dev/zero >> {member.data_dir}/filler")
    find(member, "disk-full")
    member.run(f"rm {member.data_dir}/filler")
    follow(member, "local-etcd-silent", "Start it")

    check_whole(own_site)


@pytest.mark.slow
def test_data_of_a_newer_etcd_is_named(own_site):
    member = own_site.members[2]
    stop(member)
    shutil.copy(find_etcd("3.5").etcd, member.host_path("/root/etcd"))
    member.machine.run_checked("mount", "--bind", "/root/etcd", "/usr/bin/etcd")
    member.machine.run("systemctl", "start", member.unit)

    assert find(member, "data-of-newer-etcd")["advice"].startswith("Install etcd 3.6 again")
    stop(member)
    member.machine.run_checked("umount", "--lazy", "/usr/bin/etcd")
    follow(member, "local-etcd-silent", "Start it")

    check_whole(own_site)


@pytest.mark.slow
def test_the_panic_of_etcd_3_7_at_an_old_wal_is_named_and_repaired(own_site):
    member = make_single(own_site)
    lose_data(member)
    member.configure({"initial-cluster-state": "new"})
    for line in ("3.5", "3.6", ">=3.7.4"):
        shutil.copy(find_etcd(line).etcd, member.host_path(f"/root/etcd-{line.strip('>=')}"))
    # The tests have no release that still panics. This is the output of 3.7.1 with such a WAL.
    panic = "panic: unmarshal should never fail (proto: cannot parse invalid wire-format data) [recovered]"
    member.write("/root/etcd-3.7.1", f"#!/bin/sh\necho '{panic}' >&2\nexit 2\n", 0o755)
    for line in ("3.5", "3.6", "3.7.1"):
        stop(member)
        member.run(f"mount --bind /root/etcd-{line} /usr/bin/etcd; systemctl reset-failed; systemctl start etcd || :")
        if line != "3.7.1":
            member.connect().put(line.encode(), b"value")
            wait_until(lambda line=line: f'"cluster-version":"{line}' in member.run("journalctl -u etcd -n 60 -o cat"))

    find(member, "wal-of-older-etcd", "Install etcd 3.7.4 or later")
    stop(member)
    member.run("mount --bind /root/etcd-3.7.4 /usr/bin/etcd")
    follow(member, "local-etcd-silent", "Start it")

    member.run("dcos-etcdctl backup /root/b.db")
    assert {"3.5", "3.6"} <= set(member.run("dcos-etcdctl keys /root/b.db").split())


@pytest.mark.slow
def test_a_changed_address_is_written_into_the_list(own_site):
    member = own_site.members[2]
    url = f"https://{member.ip}:2390"
    member.configure({"listen-peer-urls": url, "initial-advertise-peer-urls": url})
    stop(member)

    follow(member, "address-changed", "member update")

    check_whole(own_site)
    assert repeat_until(lambda: diagnose(member), lambda findings: not findings) == []


@pytest.mark.slow
def test_an_address_of_another_machine_is_named(own_site):
    member = own_site.members[2]
    stop(member)
    member.configure({"listen-peer-urls": "https://10.0.0.9:2380"})

    assert "10.0.0.9" in find(member, "address-not-here")["evidence"]


@pytest.mark.slow
def test_a_cluster_of_its_own_is_named_and_its_writes_are_not_dropped_unasked(own_site):
    member = own_site.members[2]
    member.configure({"force-new-cluster": "true"})
    find(member, "force-new-cluster")
    member.configure({"force-new-cluster": None})
    alone = f"--name={member.name} --initial-cluster={member.name}=https://{member.ip}:2380"
    member.run("dcos-etcdctl backup /root/own.db; systemctl stop etcd")
    member.run(
        f"dcos-etcdctl restore /root/own.db --data-dir={member.data_dir} --replace {alone}; systemctl start etcd"
    )
    member.connect().put(b"only here", b"")

    find(member, "own-cluster", "diagnostic --all-members")
    refused = member.machine.run("dcos-etcdctl", "replace-member", member.name, "--yes")
    [command] = Operator(own_site).repair(member)

    assert ("add --drop-writes" in refused.stderr, " --drop-writes " in command) == (True, True)
    assert check_whole(own_site).keys == own_site.old.keys | {b"only here": b""}


@pytest.mark.slow
def test_a_deleted_database_is_named_while_etcd_serves(site):
    member = site.members[2]
    member.run(f"rm {member.data_dir}/member/snap/db")

    follow(member, "database-deleted")

    check_whole(site)


@pytest.mark.slow
def test_two_damaged_members_use_the_survivor(site):
    survivor, *broken = site.members
    break_database(site, broken[0])
    broken[1].crash(broken[1].unit)
    broken[1].run(f"truncate -s 1000 {broken[1].data_dir}/member/snap/db")

    find(broken[0], "data-dir-damaged", "diagnostic --all-members")
    [command] = Operator(site).repair(broken[0])

    assert f"--from-member {survivor.ip} " in command
    site.check_new(site.old.keys)


@pytest.mark.slow
def test_the_only_member_is_salvaged(new_site):
    member = make_single(new_site)
    stop(member)
    member.run(f"truncate -s 0 {member.data_dir}/member/snap/db")

    follow(member, "data-dir-damaged", "--salvage")

    new_site.check_new(new_site.old.keys, [member])


@pytest.mark.slow
def test_a_member_that_misses_the_time_limit_is_slow_and_not_silent(new_site):
    member = make_single(new_site)

    def ask():
        done = member.machine.run("dcos-etcdctl", "diagnostic", "--json", "--dial-timeout=1us", "--command-timeout=1us")
        return json.loads(done.stdout)["findings"]

    findings = repeat_until(ask, lambda findings: findings[0]["id"] == "member-slow")

    assert [one["id"] for one in findings if one["severity"] == "critical"] == ["member-slow"]


@pytest.mark.slow
def test_a_paused_member_goes_on_and_is_not_replaced(site):
    member = site.members[2]
    member.run("pkill -STOP -x etcd")

    finding = follow(member, "process-paused")

    site.wait()
    assert ("kill -CONT" in finding["advice"], "replace-member" in finding["advice"]) == (True, False)


@pytest.mark.slow
def test_certificates_that_break_the_next_restart_are_named(own_site):
    member, now = own_site.members[2], datetime.now(UTC)

    def issue(name, days):
        validity = {"not_before": now - timedelta(days=9), "not_after": now + timedelta(days=days)}
        member.write_certificate("peer", own_site.group.authority.issue_cert(name, **validity))

    assert repeat_until(lambda: diagnose(member), lambda findings: not findings) == []
    issue(member.ip, 3)
    assert find(member, "certificate-expires")["severity"] == "warning"
    issue(member.ip, -1)
    assert "peer.crt is valid until" in find(member, "certificate-expired")["evidence"]
    issue(own_site.members[0].ip, 99)
    assert member.ip in find(member, "peers-would-fail")["evidence"]


@pytest.mark.slow
def test_a_crash_loop_is_a_warning(new_site):
    member = make_single(new_site)
    for count in (1, 2, 3):
        member.systemctl("kill", "--signal=KILL", member.unit)
        wait_until(lambda count=count: f"={count}" in member.systemctl("show", "--property=NRestarts", member.unit))
        new_site.wait([member])

    assert "member-restarts" in [finding["id"] for finding in diagnose(member)]
    assert Operator(new_site).diagnose(member, f"dcos-etcdctl diagnostic --unit {member.unit}") is None


@pytest.mark.slow
def test_an_unused_unit_is_ignored(new_site):
    member = new_site.members[0]
    member.run("printf '[Service]\\nExecStart=/usr/bin/etcd\\n' >/etc/systemd/system/a-etcd.service")

    assert diagnose(member) == []
    new_site.plan("--from-member=m1", new_site.hosts)


@pytest.mark.slow
def test_a_changed_data_dir_is_a_warning_before_the_restart(new_site):
    member = new_site.members[0]

    member.configure({"data-dir": "/var/lib/etcd/new"})

    found = [(one["id"], one["severity"]) for one in diagnose(member)]
    assert found == [("settings-changed", "warning"), ("recovery-blocked", "warning")]


def wait_for_clock(seconds):
    """Let the clock advance, because the diagnosis compares the times of files with those of processes."""
    end = time.time() + seconds
    wait_until(lambda: time.time() > end)


@pytest.mark.slow
def test_an_added_member_only_needs_its_first_start(new_site):
    first, second = make_single(new_site), new_site.members[1]
    second.run(f"rm -r {second.data_dir}/member")
    cluster = ",".join(f"{member.name}=https://{member.ip}:2380" for member in (first, second))
    second.configure({"initial-cluster": cluster, "initial-cluster-state": "new"})
    first.connect().call("cluster/member/add", {"peerURLs": [f"https://{second.ip}:2380"]})

    def read_advice():
        return Operator(new_site).diagnose(first, "dcos-etcdctl diagnostic --all-members")["advice"]

    assert "systemctl start" not in read_advice()
    second.configure({"initial-cluster-state": "existing"})
    assert "Do not start" not in diagnose(second)[0]["advice"]
    start, _, fallback = read_advice().partition("Only if")
    second.run(re.search("systemctl start.*", start)[0])

    assert "dcos-etcdctl recover" in fallback
    new_site.wait([first, second])
    new_site.check_old([first, second])


@pytest.mark.slow
def test_settings_that_were_written_after_the_start_need_a_restart(own_site):
    member = own_site.members[2]
    listening = member.settings["listen-peer-urls"]
    member.configure({"listen-peer-urls": None})
    member.systemctl("restart", member.unit)
    wait_for_clock(4)
    member.configure({"listen-peer-urls": listening})

    assert "this diagnosis on" not in find(member, "peer-url-unused", "restart etcd")["advice"]


@pytest.mark.slow
def test_data_that_was_copied_back_is_not_called_lost(new_site):
    member = make_single(new_site)
    data = f"{member.data_dir}/member"
    member.run(f"systemctl stop etcd; rm -r {data}; systemctl start etcd")
    wait_for_clock(2)
    member.run(f"systemctl stop etcd; tar -cSPf /root/saved.tar {data}; rm -r {data}; systemctl start etcd")
    assert "started-empty" in [finding["id"] for finding in diagnose(member)]

    wait_for_clock(2)
    member.run(f"systemctl stop etcd; rm -r {data}; tar -xPf /root/saved.tar; systemctl start etcd")

    assert "started-empty" not in [finding["id"] for finding in diagnose(member)]
