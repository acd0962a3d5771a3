"""Replaces one member of a cluster on machines, while a client writes."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys

import pytest

from recover.coordinators import Coordinator, Point
from recover.following import Operator
from recover.replacing import break_database, check_whole, list_members, replace, serving, succeed
from recover.sites import BACKUP, SAVED, build_command, check_error, each_release, list_sides, lose_data, on_sites
from support.etcd.gateway import encode_base64
from support.etcd.releases import find_etcd
from support.machines.hosts import TEMPORARY, as_operator
from support.waiting import repeat_until, wait_until


@pytest.mark.slow
@each_release
def test_replaces_a_damaged_member_whose_settings_say_new(site):
    first, second, broken = site.members
    break_database(site, broken)
    with site.untouched():
        plan = replace(site, broken.name, "--dry-run", on=first)

    with serving(site, [first, second]):
        report = succeed(site, broken.name, on=first)["report"]

    assert (plan.returncode, plan.stdout.endswith("replace --dry-run by --ask or --yes\n")) == (
        0,
        True,
    )
    assert broken.machine.path(f"{report['kept']}/member/snap/db").stat().st_size == 1000
    assert int(report["member_id"], 16) in [int(one["ID"]) for one in list_members(first)]
    broken.systemctl("restart", broken.unit)
    check_whole(site)


@pytest.mark.slow
@on_sites("dcos", "debian")
def test_replaces_a_reinstalled_member_from_its_own_machine(site):
    *others, lost = site.members
    lose_data(lost)
    site.wait(others)

    with serving(site, others):
        report = succeed(site, lost.name, on=lost)["report"]

    assert (report["kept"], list_sides(lost)) == (None, [])


@pytest.mark.slow
@on_sites("debian-3.5-trixie")
def test_a_snapshot_of_etcdctl_recovers_the_members_that_were_replaced(own_site):
    """Debian 13 has etcd 3.5.16, whose database lists each promoted member as a learner."""
    site, snapshot = own_site, f"{TEMPORARY}/snapshot.db"
    first, *replaced = site.members
    for member in replaced:
        break_database(site, member)
        succeed(site, member.name, on=first)
    keys = check_whole(site).keys
    first.run(f"ETCDCTL_API=3 etcdctl {shlex.join(site.access)} snapshot save {snapshot}")
    assert first.host_path(snapshot).read_bytes().count(b'"isLearner":true') >= 2
    site.fetch(snapshot)
    for member in site.members:
        lose_data(member)

    report = site.succeed(snapshot, "--yes")["report"]

    assert [member["name"] for member in report["members"]] == ["m1", "m2", "m3"]
    assert site.read().keys == keys
    assert not any(member.get("isLearner") for member in list_members(first))


def list_replacements(site):
    """Returns the arguments of each `replace-member` that the diagnosis of all members advises."""
    diagnose = build_command(site.workstation, "diagnostic", "--all-members", site.hosts, "--json")
    findings = json.loads(site.workstation.machine.run(*diagnose).stdout)["findings"]
    steps = [step["text"] for finding in findings for step in finding["steps"]]
    return [shlex.split(step)[2:] for step in steps if step.startswith("dcos-etcdctl replace-member")]


@pytest.mark.slow
def test_the_advised_replacements_work_in_their_order(own_site):
    site = own_site
    first, *lost = site.members
    for member in lost:
        lose_data(member)
    site.succeed("--from-member=m1", "--hosts=m1", "--without=m2,m3", "--yes")

    commands = list_replacements(site)

    assert [command[0] for command in commands] == ["m2", "m3"]
    for command in commands:
        succeed(site, *command)
    assert len(list_members(first)) == 3


@pytest.mark.slow
def test_the_advised_replacement_has_a_user_if_the_certificates_lack_the_role_root(own_site):
    site = own_site
    first, second, lost = site.members
    for member in site.members:
        for name in ("server", "client", "peer"):
            names = ("localhost", "127.0.0.1", member.ip, member.name)
            member.write_certificate(name, site.group.authority.issue_cert(*names, common_name="reader"))
    etcdctl = f"etcdctl {shlex.join(site.access)}"
    for words in ("user add root:secret", "user grant-role root root", "user add reader:secret", "auth enable"):
        first.run(f"{etcdctl} {words}")
    lose_data(lost)
    wait_until(lambda: first.has_leader() and second.has_leader())

    [command] = repeat_until(lambda: list_replacements(site), bool)
    succeed(site, *(f"{word}:secret" if word == "--user=root" else word for word in command))

    for member in site.members:
        member.crash(member.unit)
    for member in site.members[1:]:
        lose_data(member)
    done = site.workstation.machine.run(*build_command(site.workstation, "diagnostic", "--all-members", site.hosts))
    assert re.search("dcos-etcdctl recover --from-member .* --user=root", done.stdout), done.stdout


@pytest.mark.slow
def test_a_new_address_needs_no_new_list_in_the_settings(own_site):
    site = own_site
    first, second, moved = site.members
    moved.crash(moved.unit)
    url = f"https://{moved.ip}:2390"
    moved.configure({"listen-peer-urls": url, "initial-advertise-peer-urls": url})
    site.wait([first, second])

    with serving(site, [first, second]):
        succeed(site, moved.name, f"--host={moved.ip}", on=first)

    assert [url] in [one["peerURLs"] for one in list_members(first)]


def run_clone(site):
    """Let m3 run with a copy of the data of m2, until the entry of m2 has the name m3. Then stop the clone."""
    first, source, clone = site.members
    clone.crash(clone.unit)
    source.systemctl("kill", "--signal=STOP", source.unit)
    clone.run(f"rm -r {clone.data_dir}/member")
    shutil.copytree(source.machine.path(f"{source.data_dir}/member"), clone.machine.path(f"{clone.data_dir}/member"))
    clone.run(f"chown -R --reference={clone.data_dir} {clone.data_dir}")
    clone.systemctl("start", clone.unit)
    wait_until(lambda: [entry["name"] for entry in list_members(first)].count(clone.name) == 2)
    clone.crash(clone.unit)
    # A leader that remembers the position of the clone would make the source panic.
    first.crash(first.unit)
    source.systemctl("kill", "--signal=CONT", source.unit)
    first.systemctl("start", first.unit)
    site.wait([first, source])


@pytest.mark.slow
@pytest.mark.parametrize("port", [2380, 2390], ids=["same address", "new address"])
def test_keeps_the_member_whose_entry_has_the_name_of_its_clone(own_site, port):
    first, source, clone = own_site.members
    ids = {entry["name"]: f"{int(entry['ID']):x}" for entry in list_members(first)}
    run_clone(own_site)
    url = f"https://{clone.ip}:{port}"
    clone.configure({"listen-peer-urls": url, "initial-advertise-peer-urls": url})

    plan = succeed(own_site, clone.name, f"--host={clone.ip}", on=first)["plan"]

    assert plan["removed"] == [ids[clone.name]]
    source.systemctl("restart", source.unit)
    check_whole(own_site)


@pytest.mark.slow
def test_a_repeated_replacement_keeps_the_source_of_the_clone(own_site):
    first, source, clone = own_site.members
    ids = {entry["name"]: entry["ID"] for entry in list_members(first)}
    run_clone(own_site)
    words = (clone.name, f"--host={clone.ip}")
    assert (
        f"{int(ids[clone.name]):x} at https://{clone.ip}:2380"
        in replace(own_site, *words, "--dry-run", on=first).stdout
    )
    check_error(own_site.recover(BACKUP, "--hosts=m1,m3", "--dry-run"), source.ip, "would keep the old data")
    with Coordinator(own_site, Point("remove", 1), *words, own_site.hosts, command="replace-member") as coordinator:
        coordinator.kill()

    assert succeed(own_site, *words, on=first)["plan"]["removed"] == []
    assert ids[source.name] in [entry["ID"] for entry in list_members(first)]


@pytest.mark.slow
def test_brings_back_a_member_that_a_recovery_has_left_out(site):
    first, second, absent = site.members
    absent.crash(absent.unit)
    site.succeed(BACKUP, "--yes", f"--without={absent.name}")

    plan = succeed(site, absent.name, on=first)["plan"]

    assert (plan["removed"], "from before the last recovery" in plan["warnings"][0]) == ([], True)
    site.check_new(SAVED)
    assert len(list_members(second)) == 3


@pytest.mark.slow
@pytest.mark.parametrize("step", ["begin", "note", "halt", "remove", "add", "join", "start", "promote", "finish"])
def test_can_be_repeated_after_a_kill_at_each_step(site, step):
    first, second, broken = site.members
    break_database(site, broken)
    point = Point(step, 0 if step == "finish" else 1)

    with serving(site, [first, second]):
        with Coordinator(site, point, broken.name, site.hosts, command="replace-member") as coordinator:
            coordinator.kill()
        done = broken.machine.run("dcos-etcdctl", "diagnostic", "-w", "json")
        report = succeed(site, broken.name, on=first)["report"]

    assert json.loads(done.stdout)["findings"][0]["id"] == "replacement-unfinished"
    assert broken.machine.path(f"{report['kept']}/member/snap/db").stat().st_size == 1000


@pytest.mark.slow
def test_names_the_way_on_if_the_others_lose_their_quorum_meanwhile(own_site):
    site = own_site
    first, second, broken = site.members
    break_database(site, broken)
    words = (broken.name, site.hosts, "--timeout=30s")

    with Coordinator(site, Point("start"), *words, command="replace-member") as coordinator:
        second.crash(second.unit)
        done = coordinator.finish()

    check_error(done, "the other members no longer show a quorum", "diagnostic --all-members")
    assert done.stderr.count("This waits for them until its timeout") == 1
    Operator(site).repair(first)
    check_whole(site)


@pytest.mark.slow
def test_a_learner_does_not_hide_that_the_others_have_lost_their_quorum(own_site):
    site = own_site
    first, second, broken = site.members
    break_database(site, broken)
    with Coordinator(site, Point("start", 1), broken.name, site.hosts, command="replace-member") as coordinator:
        coordinator.kill()
    wait_until(lambda: all("clientURLs" in one for one in list_members(first)))
    second.crash(second.unit)
    lose_data(second)
    wait_until(lambda: "leader" not in first.connect().call("maintenance/status"))

    Operator(site).repair(broken)

    site.check_new(site.old.keys)


def outvote(site, *keys):
    """Return a stopped member that has these new keys. The others serve without them."""
    lagging, wiped, ahead = site.members
    lagging.systemctl("stop", lagging.unit)
    site.wait([wiped, ahead])
    for key in keys:
        ahead.connect().put(key, b"")
    ahead.crash(ahead.unit)
    lose_data(wiped)
    wiped.systemctl("start", "--no-block", wiped.unit)
    wait_until(wiped.host_path(f"{wiped.data_dir}/member/wal").exists)
    lagging.systemctl("start", "--no-block", lagging.unit)
    site.wait([lagging, wiped])
    for _ in range(10):
        lagging.connect().put(b"later", b"")
    return ahead


@pytest.mark.slow
def test_refuses_a_member_that_has_the_only_new_writes(new_site):
    site = new_site
    ahead = outvote(site, b"only here")

    with site.untouched():
        check_error(replace(site, ahead.name, "--yes", site.hosts), "has writes that the others lack", "--from-member")
    report = succeed(site, ahead.name, "--drop-writes", site.hosts)["report"]

    assert "stay in its old data" in report["warnings"][0]
    assert b"only here" not in check_whole(site).keys


@pytest.mark.slow
def test_refuses_a_member_that_gets_the_only_new_writes_after_the_plan(new_site):
    site, last = new_site, new_site.members[-1]
    last.systemctl("stop", last.unit)
    with Coordinator(site, Point("halt"), last.name, site.hosts, command="replace-member") as coordinator:
        last.systemctl("start", last.unit)
        site.wait(site.members)
        outvote(site, b"only here", b"saves the commit of the first")
        done = coordinator.finish()

    error = check_error(done, "has writes that the others lack", f"{last.name} is stopped")
    assert "repeat" not in error


@pytest.mark.slow
def test_an_unfinished_replacement_that_would_be_refused_does_not_hide_the_way_on(new_site):
    site, operator = new_site, Operator(new_site)
    ahead = outvote(site, b"only here", b"saves the commit of the first")
    words = (ahead.name, "--drop-writes", site.hosts)
    with Coordinator(site, Point("halt", 1), *words, command="replace-member") as coordinator:
        coordinator.kill()

    done = ahead.machine.run("dcos-etcdctl", "diagnostic", "--all-members", "-w", "json")

    first, *others = json.loads(done.stdout)["findings"]
    assert (first["id"], "replacement-unfinished" in [one["id"] for one in others]) == ("own-writes", True)
    assert first["advice"].startswith("If 'dcos-etcdctl replace-member' still runs, wait for it.")
    operator.repair(ahead)
    assert b"only here" in check_whole(site).keys


@pytest.mark.slow
def test_says_how_to_find_writes_that_could_not_be_compared(site):
    first, second, broken = site.members
    key = b"written later"
    broken.systemctl("stop", broken.unit)
    # Without the WAL and both meta pages, only a scan finds the keys.
    broken.run(f"rm -r {broken.data_dir}/member/wal")
    broken.run(f"dd if=/dev/zero of={broken.data_dir}/member/snap/db bs=4096 count=2 conv=notrunc")
    site.wait([first, second])
    first.connect().call("kv/deleterange", {"key": encode_base64(key)})

    report = succeed(site, broken.name, on=first)["report"]

    warnings = "\n".join(report["warnings"])
    assert "it is unknown whether m3 has writes" in warnings
    [advice] = re.findall('run there: "([^"]+)"', warnings)
    assert f"restore {report['kept']} --salvage --accept salvage-inexact" in advice
    assert key.decode() in broken.run(advice)
    assert key not in site.read().keys
    put_back = advice.split(" && ")[-1]
    broken.run(put_back.replace("--dry-run", "--yes"))
    assert check_whole(site).keys[key] == site.old.keys[key]


@pytest.mark.slow
def test_bad_input_gets_one_answer_and_changes_nothing(own_site):
    site = own_site
    first, second, third = site.members
    with site.untouched():
        check_error(replace(site, "m9", "--yes", on=first), "m9 is no member; the members are m1, m2, m3")
        check_error(replace(site, "m3", "--yes", on=first), "m3 is healthy")
        check_error(replace(site, "m3", "--yes"), "name them with --hosts")
    break_database(site, third)
    second.crash(second.unit)
    with site.untouched():
        check_error(replace(site, "m3", "--yes", on=first), "can't be replaced", "nothing was changed")


@pytest.mark.slow
def test_a_member_that_follows_but_answers_no_client_has_no_writes_of_its_own(own_site):
    """Its log grows while it is examined, as that of a slow learner does."""
    first, second, slow = own_site.members
    slow.run("ip rule add pref 9 lookup local; ip rule del pref 0; ip rule add pref 5 dport 2379 blackhole")

    with serving(own_site, [first, second]):
        plan = replace(own_site, slow.name, "--dry-run", on=first)
        slow.run("ip rule del pref 5")

    assert (plan.returncode, "writes that" in plan.stdout + plan.stderr) == (0, False), plan


@pytest.mark.slow
def test_removes_a_learner_that_has_never_started(site):
    first, second, broken = site.members
    break_database(site, broken)
    learner = first.connect().call("cluster/member/add", {"peerURLs": ["https://10.0.0.9:2380"], "isLearner": True})

    with serving(site, [first, second]):
        plan = succeed(site, broken.name, on=first)["plan"]

    assert f"{int(learner['member']['ID']):x}" in plan["removed"]


@pytest.mark.slow
@on_sites("systemd-3.4", "systemd-3.7")
def test_works_if_the_others_have_outdated_peer_urls_in_their_settings(own_site):
    site = own_site
    *others, broken = site.members
    for member in others:
        member.configure({"initial-advertise-peer-urls": None, "initial-cluster": None})
        member.systemctl("restart", member.unit)
    break_database(site, broken)

    with serving(site, others):
        succeed(site, broken.name, site.hosts)

    broken.systemctl("restart", broken.unit)
    check_whole(site)


@pytest.mark.slow
@on_sites("systemd-3.5", "systemd-3.6")
def test_works_with_a_password(own_site):
    first, _, broken = own_site.members
    etcdctl = ["etcdctl", *own_site.access]
    for words in ("user add root:secret", "role add root", "user grant-role root root", "auth enable"):
        first.machine.run_checked(*etcdctl, *words.split())
    broken.crash(broken.unit)
    broken.run(f"rm -r {broken.data_dir}/member")

    report = repeat_until(
        lambda: replace(own_site, "m3", "--user=root:secret", "--yes", on=first),
        lambda done: "quorum" not in done.stderr,
    )

    assert report.returncode == 0, report.stderr
    assert first.machine.run_checked(*etcdctl, "--user=root:secret", "member", "list").count(", false") == 3


@pytest.mark.slow
def test_refuses_an_older_etcd_before_any_change(own_site):
    site, member = own_site, own_site.members[2]
    lose_data(member)
    shutil.copy(find_etcd("3.5").etcd, member.host_path("/root/etcd"))
    member.machine.run_checked("mount", "--bind", "/root/etcd", "/usr/bin/etcd")
    site.wait(site.members[:2])

    with site.untouched():
        check_error(replace(site, "m3", "--yes", site.hosts), "could not join", "the cluster needs 3.6")
    assert len(list_members(site.members[0])) == 3


@pytest.mark.slow
def test_strict_checks_and_python_with_asyncio(own_site):
    site = own_site
    for member in site.members:
        member.configure({"strict-reconfig-check": "true"})
        member.systemctl("restart", member.unit)
    *others, broken = site.members
    break_database(site, broken)
    script = (
        "import asyncio; from dcos_etcd import aio\n"
        "report = asyncio.run(aio.replace_member('m3', hosts='m1,m2,m3'))\n"
        "print(report.name, report.cluster_id, report.ok)"
    )

    with serving(site, others):
        output = site.workstation.machine.run_checked(*as_operator(sys.executable, "-c", script))

    assert output == f"m3 {site.old.cluster_id} True\n"
