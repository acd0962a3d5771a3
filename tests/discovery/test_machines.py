"""Discovery, and the commands without cluster flags, on simulated machines with real etcd."""

from __future__ import annotations

import json
import re
import sys

import pytest

from support.machines.etcd_machines import PKI, ManagedMachines
from support.machines.hosts import OWNER, as_operator
from support.needs import needs
from support.waiting import repeat_until, wait_until

pytestmark = [needs("machines"), pytest.mark.slow]

DISCOVER = """
import dcos_etcd
from dcos_etcd._base.output.formats import dump_json
print(dump_json(dcos_etcd.discover_member()))
"""
TIMEOUTS = ("--dial-timeout=60s", "--command-timeout=60s")


@pytest.fixture(scope="module")
def units(tmp_path_factory):
    """Three running members under systemd. Tests leave the first two as they are."""
    with ManagedMachines(tmp_path_factory.mktemp("units"), "m") as machines:
        machines.run("systemctl start etcd")
        machines.machines[0].connect().put(b"key", b"value")
        yield machines


def discover(machine):
    return json.loads(machine.machine.run_checked(sys.executable, "-c", DISCOVER))


def run(machine, *words):
    return machine.machine.run("dcos-etcdctl", *words, *TIMEOUTS)


def test_commands_need_no_flags(units):
    machine = units.machines[0]
    setup = discover(machine)
    assert (setup["kind"], setup["name"], setup["obstacles"], setup["warnings"]) == ("systemd", machine.name, [], [])
    assert setup["owner"] == [OWNER, OWNER]

    backup = run(machine, "backup", "/root/etcd.tar.gz", "-w", "json")
    assert json.loads(backup.stdout)["endpoint"] == "https://127.0.0.1:2379"
    assert backup.stderr.splitlines()[0] == (
        f"dcos-etcdctl: note: found etcd in {setup['source']}; using --endpoints https://127.0.0.1:2379 "
        f"--cacert {PKI}/ca.crt --cert {PKI}/server.crt --key {PKI}/server.key"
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
    for flag in ("--endpoints=http://127.0.0.1:2379", f"--cacert={PKI}/ca.crt"):
        done = units.machines[0].machine.run("dcos-etcdctl", "backup", "/root/never.tar.gz", flag)

        assert (done.returncode, "found etcd" in done.stderr) == (1, False)


def test_other_users_are_told_what_they_cannot_read(units):
    key = f"{PKI}/server.key"
    units.machines[0].run(f"chown etcd {key}; chmod 600 {key}")

    for words in (("backup", "never.tar.gz"), ("diagnostic",)):
        done = units.machines[0].machine.run(*as_operator("dcos-etcdctl", *words))

        assert done.returncode == 1
        assert re.fullmatch(f".*{key}.* Permission denied; run the command as root, or give .*\n", done.stderr)


def test_advice_has_the_found_certificates(units):
    machine = units.machines[0]
    machine.run(
        f"cd {PKI}; etcdctl --cacert ca.crt --cert client.crt --key client.key --endpoints "
        "https://127.0.0.1:2379 member add gone --learner --peer-urls https://10.0.0.9:2380"
    )
    report = repeat_until(lambda: run(machine, "diagnostic").stdout, lambda text: "member remove" in text)
    machine.run(re.search(r"ETCDCTL_ENDPOINTS=.* member remove \w+", report)[0])

    assert len(json.loads(run(machine, "diagnostic", "-w", "json").stdout)["members"]) == 3


@pytest.mark.parametrize("kind", ["k3s", "rke2"])
def test_backup_on_a_server_of_rancher(units, kind):
    """The unit stands in for the etcd of the distribution."""
    machine, home = units.machines[2], f"/var/lib/rancher/{kind}/server"
    machine.run(f"""
        mkdir -p {home}/db {home}/tls/etcd; chmod 700 {home}; cd {home}/tls/etcd
        ln -s /var/lib/etcd {home}/db/etcd; cp {PKI}/ca.crt server-ca.crt
        cp {PKI}/client.crt server-client.crt; cp {PKI}/client.key server-client.key
    """)
    done = run(machine, "backup", f"/root/{kind}.tar.gz")
    denied = machine.machine.run(*as_operator("dcos-etcdctl", "backup", "never.tar.gz"))
    machine.run("rm -r /var/lib/rancher")

    assert (done.returncode, f"--cert {home}/tls/etcd/server-client.crt" in done.stderr) == (0, True)
    assert "warning: there is also an etcd in etcd.service" in done.stderr
    assert f"{home} can't be read: Permission denied; run the command as root" in denied.stderr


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
    machine.write(f"{PKI}/server.crt", certificate.cert_chain_pems[0].bytes().decode())
    machine.write(f"{PKI}/server.key", certificate.private_key_pem.bytes().decode())
    assert back_up("https://0.0.0.0:2379") == (f"https://{machine.ip}:2379", True)
