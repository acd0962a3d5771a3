"""Machines with members of two clusters, as with kubespray's cluster for events."""

import json

import pytest

from recover.coordinators import Point, kill_at
from recover.sites import BACKUP, check_error, list_risks, lose_data
from support.machines.etcd_layouts import KUBESPRAY_UNIT, format_variables
from support.machines.hosts import TEMPORARY
from support.waiting import repeat_until

EVENTS, EVENTS_DIR, EVENTS_URL = "etcd-events", "/var/lib/etcd-events", "http://127.0.0.1:2383"
EVENTS_BACKUP = f"{TEMPORARY}/events.tar.zst"


def ask_events(member, *words):
    command = ("etcdctl", f"--endpoints={EVENTS_URL}", "-w", "json", *words)
    return json.loads(repeat_until(lambda: member.machine.run(*command), lambda done: not done.returncode).stdout)


def start_events(members):
    cluster = ",".join(f"{member.name}-events=http://{member.ip}:2382" for member in members)
    for member in members:
        settings = {
            "name": f"{member.name}-events",
            "data-dir": EVENTS_DIR,
            "listen-peer-urls": f"http://{member.ip}:2382",
            "initial-advertise-peer-urls": f"http://{member.ip}:2382",
            "listen-client-urls": "http://0.0.0.0:2383",
            "advertise-client-urls": f"http://{member.ip}:2383",
            "initial-cluster": cluster,
        }
        member.write(f"/etc/{EVENTS}.env", format_variables(settings))
        member.write(f"/etc/systemd/system/{EVENTS}.service", KUBESPRAY_UNIT)
        member.run(f"install -d -m 700 -o etcd {EVENTS_DIR}; systemctl enable --now --no-block {EVENTS}")
    ask_events(members[0], "put", "event", "saved")


@pytest.fixture
def twin_site(new_site):
    start_events(new_site.members)
    return new_site


def diagnose(member, *flags):
    return json.loads(member.machine.run("dcos-etcdctl", "diagnostic", "--json", *flags).stdout)


def list_events(site, unit):
    return [[event for event in member.read_events() if event.service == unit] for member in site.members]


def test_a_failed_member_does_not_lead_to_the_other_cluster(twin_site):
    first, second, _ = twin_site.members
    healthy = repeat_until(lambda: diagnose(first), lambda report: report["healthy"])
    findings = {finding["id"]: finding for finding in healthy["findings"]}
    assert EVENTS in findings["second-etcd"]["evidence"]
    assert "recovery-blocked" not in findings

    first.systemctl("disable", "--now", "etcd")
    twin_site.wait(twin_site.members[1:])
    assert first.machine.run("dcos-etcdctl", "backup", "/root/wrong.db").returncode == 1
    assert not diagnose(first)["healthy"]
    assert "start --no-block etcd.service" in diagnose(second, "--all-members")["findings"][0]["advice"]

    first.run(f"rm -r {first.data_dir}/member")
    command = diagnose(second, "--all-members")["findings"][0]["steps"][-1]["text"]
    assert "replace-member m1" in command
    assert "replace --dry-run by --ask or --yes" in second.run(f"{command} --dry-run")

    first.run("rm $(systemctl show --value -p FragmentPath etcd)")
    first.systemctl("daemon-reload")
    report = diagnose(second, "--all-members")
    assert (report["healthy"], report["serving"]) == (False, ["m2", "m3"])
    assert "m1-events" not in json.dumps(report)


def test_a_disabled_unit_is_neither_started_nor_saved_without_a_word(twin_site):
    first = twin_site.members[0]
    first.systemctl("enable", "etcd")
    first.systemctl("stop", "etcd")
    assert "retired" not in json.dumps(diagnose(first))

    first.systemctl("disable", "etcd")
    for flags in ((), ("--all-members",)):
        if_retired, _, if_used = diagnose(first, *flags)["findings"][0]["advice"].partition("is still in use")
        assert (f"--unit {EVENTS}" in if_retired, "systemctl start" in if_retired) == (True, False)
        assert "\n  " in if_used

    first.systemctl("start", "etcd")
    twin_site.wait()
    assert "unit-disabled" in [finding["id"] for finding in diagnose(first)["findings"]]
    assert "may have been retired" in first.machine.run("dcos-etcdctl", "backup", "/root/old.db").stderr

    first.systemctl("enable", "etcd")
    assert "retired" not in json.dumps(diagnose(first))


def test_a_member_that_serves_alone_names_the_peers_that_still_call(own_site):
    first = own_site.members[0]
    lose_data(first)
    first.configure({"initial-cluster": f"{first.name}=https://{first.ip}:2380"})
    first.systemctl("start", "etcd")

    report = repeat_until(lambda: diagnose(first), lambda report: "old-peers-calling" in json.dumps(report))

    advice = {finding["id"]: finding["advice"] for finding in report["findings"]}
    assert "diagnostic --all-members --hosts" in advice["old-peers-calling"]
    assert "recover BACKUP" not in "".join(advice.values())


def test_the_second_cluster_stays_meant_once_it_is_named(twin_site):
    first, second, _ = twin_site.members
    for member in twin_site.members:
        ask_events(member, "get", "event")
    first.run(f"systemctl stop {EVENTS}; rm -r {EVENTS_DIR}/member")
    ask_events(second, "get", "event")
    variable = f"ETCDCTL_ENDPOINTS=https://{second.ip}:2379"
    by_unit = first.machine.run("env", variable, "dcos-etcdctl", "diagnostic", "--json", "--unit", EVENTS).stdout

    by_data, by_url = diagnose(first, "--data-dir", EVENTS_DIR), diagnose(second, "--endpoints", EVENTS_URL)

    assert f"{second.ip}:2379" not in by_unit
    for report in (json.loads(by_unit), by_data, by_url):
        assert report["serving"] == ["m2-events", "m3-events"]
        assert f"--unit {EVENTS}" in report["findings"][0]["advice"]


def test_each_cluster_is_recovered_without_touching_the_other(twin_site):
    site, first = twin_site, twin_site.members[0]
    first.run(f"dcos-etcdctl backup {EVENTS_BACKUP} --endpoints {EVENTS_URL}")
    site.fetch(EVENTS_BACKUP)
    saved, starts = ask_events(first, "get", "event")["kvs"], list_events(site, EVENTS)

    for member in site.members:
        lose_data(member)
    kill_at(site, Point("begin"), BACKUP, "--unit=etcd")
    check_error(site.recover(EVENTS_BACKUP, f"--unit={EVENTS}", "--yes"), "of etcd.service is unfinished")
    site.succeed("--resume", "--yes", site.hosts)
    main = site.read()
    assert main.keys[b"marker"] == b"saved"
    assert (ask_events(first, "get", "event")["kvs"], list_events(site, EVENTS)) == (saved, starts)

    starts = list_events(site, "etcd")
    for member in site.members:
        member.run(f"systemctl stop {EVENTS}; rm -r {EVENTS_DIR}/member")
    assert "other-cluster" in list_risks(site.plan(BACKUP, f"--unit={EVENTS}")["plan"])
    site.succeed(EVENTS_BACKUP, f"--unit={EVENTS}", "--yes")

    assert ask_events(first, "get", "", "--prefix")["kvs"] == saved
    assert (site.read(), list_events(site, "etcd")) == (main, starts)


def test_hosts_of_two_clusters_are_not_judged_as_one(own_site):
    start_events(own_site.members[:2])
    start_events(own_site.members[2:])
    words = ("dcos-etcdctl", "diagnostic", "--all-members", f"--unit={EVENTS}", own_site.hosts)

    check_error(own_site.members[0].machine.run(*words), "different clusters", "--hosts m1,m2")
