"""Recovers the usual set-ups of systemd, and brings back the services around etcd."""

from __future__ import annotations

import json
import shutil

import pytest

from recover.coordinators import Point, kill_at
from recover.sites import BACKUP, SAVED, Site, check_error, lose_data, on_sites
from support.machines.etcd_layouts import KUBESPRAY_UNIT, format_variables
from support.machines.etcd_machines import PKI
from support.waiting import wait_until

pytestmark = pytest.mark.slow

UNITS = "/etc/systemd/system"


def add_unit(member, name: str, relation: str, service: str = "") -> None:
    text = f"[Unit]\n{relation}\nAfter=etcd.service\n[Service]\nExecStart=sleep infinity\n{service}\n"
    member.write(f"{UNITS}/{name}.service", f"{text}[Install]\nWantedBy=multi-user.target\n")


def add_drop_in(site: Site, text: str) -> None:
    for member in site.members:
        member.write(f"{UNITS}/etcd.service.d/test.conf", f"[Service]\n{text}")
        member.systemctl("daemon-reload")


@on_sites("debian-3.4", "debian-3.5-trixie", "hardway-3.5", "rhel-3.7-trixie")
def test_recovers_and_undoes_without_flags(own_site: Site) -> None:
    site, first = own_site, own_site.members[0]
    first.run(f"dcos-etcdctl backup {BACKUP}")
    lose_data(site.members[2])
    site.wait(site.members[:2])

    site.succeed(BACKUP, "--yes", on=first)
    site.check_new(site.old.keys)
    first.run("dcos-etcdctl diagnostic")
    site.succeed("--undo", "--yes", on=first)

    site.check_raised()


@on_sites("kubespray")
def test_members_that_compare_hashes_start_one_by_one(own_site: Site) -> None:
    site, first = own_site, own_site.members[0]
    urls = {f"{kind}-urls": "http://127.0.0.1:2382" for kind in ("listen-peer", "initial-advertise-peer")}
    urls |= {f"{kind}-client-urls": "http://127.0.0.1:2383" for kind in ("listen", "advertise")}
    urls["initial-cluster"] = "default=http://127.0.0.1:2382"
    first.write("/etc/etcd-events.env", format_variables({"data-dir": "/var/lib/etcd/events", **urls}))
    first.write(f"{UNITS}/etcd-events.service", KUBESPRAY_UNIT)
    first.systemctl("start", "etcd-events")
    waits = [member.read_log().count("deadline exceeded") for member in site.members]

    check_error(site.recover(BACKUP, "--yes"), "choose one with --unit")
    site.succeed(BACKUP, "--yes", "--unit=etcd")

    site.check_new()
    assert all("starting initial corruption check" in member.read_log() for member in site.members)
    assert [member.read_log().count("deadline exceeded") for member in site.members] == waits
    assert [event.action for event in first.read_events() if event.service == "etcd-events"] == ["start"]


def test_dependents_are_named_stop_first_and_start_again_if_they_can(own_site: Site) -> None:
    site = own_site
    relations = ("Requires", "Requisite", "BindsTo", "PartOf", "StopPropagatedFrom")
    names = [name.lower() for name in relations]
    etcdctl = f"etcdctl --endpoints=https://127.0.0.1:2379 --cacert={PKI}/ca.crt --cert={PKI}/client.crt"
    for member in site.members:
        for relation in relations:
            add_unit(member, relation.lower(), f"{relation}=etcd.service")
        add_unit(member, "writer", "Requires=etcd.service", f"ExecStop={etcdctl} --key={PKI}/client.key put %H stops")
        member.systemctl("start", "writer", *names)
    first = site.members[0]
    add_unit(first, "enabled", "BindsTo=etcd.service")
    first.systemctl("enable", "enabled")
    first.systemctl("start", "multi-user.target")
    first.systemctl("stop", "enabled")
    first.run("systemd-run --unit=transient -p Requires=etcd.service sleep infinity")

    done = site.succeed(BACKUP, "--yes")

    assert {*done["plan"]["members"][0]["dependents"]} == {f"{one}.service" for one in (*names, "writer", "transient")}
    down = [sorted(member["stopped_dependents"]) for member in done["report"]["members"]]
    assert down == [["enabled.service", "transient.service"], [], []]
    assert any("transient.service" in warning for warning in done["report"]["warnings"])
    for member in site.members:
        wait_until(
            lambda member=member: (
                set(member.machine.run("systemctl", "is-active", "writer", *names).stdout.split()) == {"active"}
            )
        )
    assert "stops on m1: etcd, " in " ".join(site.recover("--undo", site.hosts, "--dry-run").stdout.split())
    # The first plan loses nothing, so it does not give up what the writer puts while it stops. The second one does.
    check_error(site.recover("--undo", "--yes", site.hosts), "etcd has got writes since the plan was made")
    site.succeed("--undo", "--yes", site.hosts)
    assert site.read().keys == site.old.keys | {member.name.encode(): b"stops" for member in site.members}


@on_sites("systemd", "systemd-3.6-trixie")
def test_dynamic_user_on_used_and_on_new_machines(own_site: Site) -> None:
    site = own_site
    site.group.run("systemctl stop etcd; sed -i /^etcd:/d /etc/passwd /etc/group")
    add_drop_in(site, "DynamicUser=yes\nStateDirectory=etcd\n")
    site.group.run("rm -r /var/lib/etcd")
    site.group.run("systemctl start etcd", site.members[:2])

    for _ in range(2):
        site.succeed(BACKUP, "--yes", site.hosts)
        assert site.read().keys == SAVED


@pytest.mark.parametrize("flag", ["--resume", "--undo"])
def test_credentials_of_a_stopped_unit(own_site: Site, flag: str) -> None:
    site = own_site
    files = ("ca.crt", "server.crt", "server.key", "peer.crt", "peer.key")
    add_drop_in(site, "".join(f"LoadCredential={name}:{PKI}/{name}\n" for name in files))
    for member in site.members:
        member.configure(
            {key: value.replace(PKI, "/run/credentials/etcd.service") for key, value in member.settings.items()}
        )
        member.run(f"chmod 600 {PKI}/*.key")
    site.group.run("systemctl stop etcd")
    site.group.run("systemctl start etcd", site.members[:2])
    site.wait(site.members[:2])

    kill_at(site, Point("exchange"), BACKUP)
    assert "recovery-unfinished" in site.members[0].machine.run("dcos-etcdctl", "diagnostic", "-w", "json").stdout
    site.succeed(flag, "--yes", site.hosts)

    site.check_new() if flag == "--resume" else site.check_old(site.members[:2])


@on_sites("debian-3.4")
def test_reinstalled_machine_whose_package_has_started_etcd(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    lose_data(member)
    member.run("mv /etc/default/etcd /root; systemctl start etcd; mv /root/etcd /etc/default")

    check_error(site.recover(BACKUP, "--yes"), "runs with other settings", "stop etcd")
    member.systemctl("stop", "etcd")
    plan = site.succeed(BACKUP, "--yes")["plan"]

    assert plan["risks"] == []
    site.check_new()


def test_control_plane_with_an_external_etcd(own_site: Site) -> None:
    site, node = own_site, own_site.workstation
    site.members[0].connect().put(f"/registry/masterleases/{node.ip}".encode(), b"lease")
    shutil.copytree(site.members[0].host_path(PKI), node.host_path("/etc/kubernetes/pki"))
    flags = [f"--etcd-servers={','.join(f'https://{one.ip}:2379' for one in site.members)}"]
    flags += [
        f"--etcd-{kind}file=/pki/{name}"
        for kind, name in (("ca", "ca.crt"), ("cert", "client.crt"), ("key", "client.key"))
    ]
    container = {"command": ["kube-apiserver", *flags], "volumeMounts": [{"name": "pki", "mountPath": "/pki"}]}
    spec = {"containers": [container], "volumes": [{"name": "pki", "hostPath": {"path": "/etc/kubernetes/pki"}}]}
    node.write("/etc/kubernetes/manifests/kube-apiserver.yaml", json.dumps({"spec": spec}))

    node.machine.run_checked("sh", "-c", f"rm {BACKUP}; dcos-etcdctl backup {BACKUP} && chown admin {BACKUP}")
    report = site.succeed(BACKUP, "--yes")["report"]

    assert any(
        f"Restart all of them, with their controller managers and schedulers; the data lists {node.ip}" in one
        for one in report["warnings"]
    )
