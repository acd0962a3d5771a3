"""Discovery, and the commands without cluster flags, on simulated machines with real etcd."""

from __future__ import annotations

import json
import re
import sys

import pytest

from support.machines.etcd_machines import PKI, ManagedMachines
from support.machines.hosts import OWNER, as_operator
from support.waiting import repeat_until, wait_until

DISCOVER = """
import dcos_etcd
from dcos_etcd._base.output.formats import dump_json
print(dump_json(dcos_etcd.discover_member()))
"""
TIMEOUTS = ("--dial-timeout=60s", "--command-timeout=60s")


@pytest.fixture(scope="module")
def units(tmp_path_factory):
    """Three running members under systemd. Tests leave the first two as they are."""
    with ManagedMachines(tmp_path_factory.mktemp("units"), "systemd", "m") as machines:
        machines.run("systemctl start etcd")
        machines.machines[0].connect().put(b"key", b"value")
        yield machines


@pytest.fixture(scope="module")
def pods(tmp_path_factory):
    with ManagedMachines(tmp_path_factory.mktemp("pods"), "kubelet", "cp") as machines:
        machines.wait()
        yield machines


def discover(machine):
    return json.loads(machine.machine.run_checked(sys.executable, "-c", DISCOVER))


def run(machine, *words):
    return machine.machine.run("dcos-etcdctl", *words, *TIMEOUTS)


@pytest.mark.parametrize(("kind", "fixture"), [("systemd", "units"), ("kubeadm", "pods")])
def test_commands_need_no_flags(request, kind, fixture):
    cluster = request.getfixturevalue(fixture)
    machine, pki = cluster.machines[0], PKI[cluster.manager]
    setup = discover(machine)
    assert (setup["kind"], setup["name"], setup["obstacles"], setup["warnings"]) == (kind, machine.name, [], [])
    assert setup["owner"] == ([OWNER, OWNER] if kind == "systemd" else [0, 0])

    backup = run(machine, "backup", "/root/etcd.tar.gz", "-w", "json")
    assert json.loads(backup.stdout)["endpoint"] == "https://127.0.0.1:2379"
    assert backup.stderr.splitlines()[0] == (
        f"dcos-etcdctl: note: found etcd in {setup['source']}; using --endpoints https://127.0.0.1:2379 "
        f"--cacert {pki}/ca.crt --cert {pki}/server.crt --key {pki}/server.key"
    )
    assert repeat_until(lambda: run(machine, "diagnostic", "-q"), lambda done: not done.returncode).stderr == ""
    assert run(machine, "put-back", "/root/etcd.tar.gz", "--prefix=", "--dry-run").returncode == 0


def test_record_needs_no_flags(units):
    machine = units.machines[1]
    machine.machine.spawn("/var/log/record", "sh", "-c", "echo $$ > /root/pid; exec dcos-etcdctl record /root/backups")
    wait_until(lambda: list(machine.host_path("/root/backups").glob("snapshots/*.json")))
    machine.run("kill $(cat /root/pid)")

    assert "found etcd in etcd.service" in machine.host_path("/var/log/record").read_text()
    assert machine.run("dcos-etcdctl get /root/backups/ key").split()[-1] == "value"


def test_given_flags_switch_the_discovery_off(units):
    for flag in ("--endpoints=http://127.0.0.1:2379", f"--cacert={PKI['systemd']}/ca.crt"):
        done = units.machines[0].machine.run("dcos-etcdctl", "backup", "/root/never.tar.gz", flag)

        assert (done.returncode, "found etcd" in done.stderr) == (1, False)


def test_other_users_are_told_what_they_cannot_read(units, pods):
    key = f"{PKI['systemd']}/server.key"
    units.machines[0].run(f"chown etcd {key}; chmod 600 {key}")

    for cluster, file in ((units, key), (pods, "/etc/kubernetes/manifests/etcd.yaml")):
        for words in (("backup", "never.tar.gz"), ("diagnostic",)):
            done = cluster.machines[0].machine.run(*as_operator("dcos-etcdctl", *words))

            assert done.returncode == 1
            assert re.fullmatch(f".*{file}.* Permission denied; run the command as root, or give .*\n", done.stderr)


def test_advice_has_the_found_certificates(pods):
    machine = pods.machines[0]
    machine.run(
        f"cd {PKI['kubelet']}; etcdctl --cacert ca.crt --cert client.crt --key client.key --endpoints "
        "https://127.0.0.1:2379 member add gone --learner --peer-urls https://10.0.0.9:2380"
    )
    report = repeat_until(lambda: run(machine, "diagnostic").stdout, lambda text: "member remove" in text)
    machine.run(re.search(r"ETCDCTL_ENDPOINTS=.* member remove \w+", report)[0])

    assert len(json.loads(run(machine, "diagnostic", "-w", "json").stdout)["members"]) == 3


@pytest.mark.parametrize("kind", ["k3s", "rke2"])
def test_backup_on_a_server_of_rancher(pods, kind):
    """The pod stands in for the etcd of the distribution."""
    machine, pki, home = pods.machines[2], PKI["kubelet"], f"/var/lib/rancher/{kind}/server"
    machine.run(f"""
        rm -rf /var/lib/rancher/*; mkdir -p {home}/db {home}/tls/etcd; chmod 700 {home}; cd {home}/tls/etcd
        ln -s /var/lib/etcd {home}/db/etcd; cp {pki}/ca.crt server-ca.crt
        cp {pki}/client.crt server-client.crt; cp {pki}/client.key server-client.key
    """)
    done = run(machine, "backup", f"/root/{kind}.tar.gz")
    denied = machine.machine.run(*as_operator("dcos-etcdctl", "backup", "never.tar.gz"))

    assert (done.returncode, f"--cert {home}/tls/etcd/server-client.crt" in done.stderr) == (0, True)
    assert "warning: there is also an etcd in /etc/kubernetes/manifests/etcd.yaml" in done.stderr
    assert f"{home} can't be read: Permission denied; run the command as root" in denied.stderr


def test_a_stopped_kubelet_is_an_obstacle(pods):
    machine = pods.machines[1]
    machine.write("/etc/systemd/system/kubelet.service", "[Service]\nExecStart=/usr/bin/kubelet\n")

    assert discover(machine)["obstacles"] == [
        "the kubelet is inactive, so it can't stop and start etcd; run 'systemctl start kubelet'"
    ]


@pytest.mark.parametrize(("name", "value"), [("name", "renamed"), ("data-dir", "/srv/moved")])
def test_a_running_etcd_has_other_settings(units, name, value):
    machine = units.machines[2]
    old = machine.settings[name]
    machine.configure({name: value})
    obstacles = discover(machine)["obstacles"]
    machine.configure({name: old})

    assert [f"{name} {old!r} instead of {value!r}" in obstacle for obstacle in obstacles] == [True]


def test_other_ways_to_listen(units):
    machine = units.machines[2]

    def back_up(listen):
        machine.configure({"listen-client-urls": listen})
        machine.run("rm -f /root/etcd.tar.gz; systemctl restart etcd")
        done = run(machine, "backup", "/root/etcd.tar.gz", "-w", "json")
        return json.loads(done.stdout)["endpoint"], "found etcd" in done.stderr

    assert back_up(f"https://{machine.ip}:2379,http://127.0.0.1:2379") == ("http://127.0.0.1:2379", False)

    certificate = units.authority.issue_cert(machine.ip)
    machine.write(f"{PKI['systemd']}/server.crt", certificate.cert_chain_pems[0].bytes().decode())
    machine.write(f"{PKI['systemd']}/server.key", certificate.private_key_pem.bytes().decode())
    assert back_up("https://0.0.0.0:2379") == (f"https://{machine.ip}:2379", True)
