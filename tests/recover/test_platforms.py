"""The advice on k3s and RKE2, and outside of a container network. A real etcd runs with the files of a server."""

import json
import re

import pytest

from support.machines.etcd_layouts import format_yaml
from support.machines.etcd_machines import ManagedMachines
from support.needs import needs
from support.waiting import repeat_until

pytestmark = [needs("machines"), pytest.mark.slow]

UNITS = {"k3s": "k3s", "rke2": "rke2-server"}


@pytest.fixture
def servers(request, tmp_path):
    """Three servers in /srv/KIND, which only the flag of their unit names. Debian's etcd is installed too."""
    kind, home = request.param, f"/srv/{request.param}/server/db/etcd"
    with ManagedMachines(tmp_path, "node") as machines:
        for one in machines.machines:
            names = re.sub(r"(node\d)=", r"\1-0000000a=", one.settings["initial-cluster"])
            settings = one.settings | {"name": f"{one.name}-0000000a", "initial-cluster": names, "data-dir": home}
            one.write(f"{home}/config", format_yaml(settings))
            one.write(f"{home}/name", settings["name"])
            one.write(f"/usr/local/bin/{kind}", f"#!/bin/sh\nexec /usr/bin/etcd --config-file {home}/config\n", 0o755)
            unit = f"[Service]\nExecStart=/usr/local/bin/{kind} server --data-dir /srv/{kind}\n"
            one.write(f"/etc/systemd/system/{UNITS[kind]}.service", unit)
            one.host_path("/etc/systemd/system/etcd.service").unlink()
        tls = f"/srv/{kind}/server/tls/etcd"
        machines.run(f"mkdir -p {tls}; cd /etc/etcd/pki; cp client.* {tls}; cp ca.crt {tls}/server-ca.crt")
        machines.run(f"systemctl daemon-reload; systemctl start {UNITS[kind]}")
        machines.wait()
        machines.enable_ssh()
        machines.machines[0].connect().put(b"key", b"value")
        for one in machines.machines:
            one.connect().read_keys()
        yield machines.machines


def call(machine, *words):
    return machine.machine.run("dcos-etcdctl", *words)


def list_commands(advice):
    return re.findall("(?m)^  (.*)", advice)


def wait_for(machine, finding, *flags):
    """Returns the first finding, when it is this one."""

    def diagnose():
        report = json.loads(call(machine, "diagnostic", "--json", *flags).stdout)
        return {"id": None} if report["healthy"] else report["findings"][0]

    found = repeat_until(diagnose, lambda one: one["id"] == finding)
    assert not re.search("member add|dcos-etcdctl (recover|replace-member)", found.get("advice", ""))
    return found


@pytest.mark.parametrize("servers", UNITS, indirect=True)
def test_each_step_is_the_smallest_one_of_the_distribution(servers, request):
    (first, second, third), kind = servers, request.node.callspec.params["servers"]
    data, stop = f"/srv/{kind}/server/db/etcd", f"systemctl stop {UNITS[kind]}"
    wait_for(first, None)

    third.run(stop)
    third.run(list_commands(wait_for(third, "local-etcd-silent")["advice"])[0])
    wait_for(third, None)

    third.run(f"{stop}; truncate --size 4096 {data}/member/snap/db")
    end, delete, join = list_commands(wait_for(third, "data-dir-damaged")["advice"])
    refused = call(first, "replace-member", "node3-0000000a", "--dry-run")
    assert delete.endswith(f" annotate --overwrite node node3 etcd.{kind}.cattle.io/remove=true")
    assert (refused.returncode, delete in refused.stderr) == (1, True)
    assert "cluster-reset" not in refused.stderr + wait_for(first, "member-unreachable")["advice"]
    assert delete in wait_for(first, "member-unreachable", f"--expect={','.join(one.ip for one in servers)}")["advice"]
    third.run(f"{end}; {join.partition(' && systemctl')[0]}; test -d {data}-before-*/member")
    rejoin, _, last_resort = wait_for(third, "data-dir-missing")["advice"].partition("Only if not:")
    assert ("cattle.io/remove" in rejoin, "cluster-reset" in rejoin, bool(last_resort)) == (True, False, True)

    second.run(f"{stop}; rm -r {data}/member")
    third.run(f"mkdir {data}; cp {data}-before-*/{{config,name}} {data}")
    reset = f"{kind} server --cluster-reset --data-dir /srv/{kind} &&"
    advice = wait_for(first, "quorum-lost", "--all-members")["advice"]
    assert (reset in advice, "restore-path" in advice, "node1-0000000a has the best copy" in advice) == (
        True,
        False,
        True,
    )
    assert reset in call(first, "recover", "--from-member", "node1", "--dry-run").stderr

    first.run("dcos-etcdctl backup /root/a.tar.zst --command-timeout 1s --accept no-quorum")
    first.run(f"{stop}; rm -r {data}/member")
    flags = ["--all-members", "--hosts", ",".join(one.ip for one in servers)]
    export, _, restore, _ = list_commands(wait_for(first, "quorum-lost", *flags)["advice"])
    file = export.split()[3]
    first.run(f"{export.replace('BACKUP', '/root/a.tar.zst')}; dcos-etcdctl verify {file}")
    assert f"--cluster-reset-restore-path={file}" in restore


def test_a_name_that_does_not_resolve_here_is_no_dead_member(tmp_path):
    with ManagedMachines(tmp_path, "m") as machines:
        for one in machines.machines:
            one.configure({"advertise-client-urls": f"https://{one.name}:2379"})
        machines.run("systemctl start --no-block etcd")
        machines.wait()
        first = machines.machines[0]
        flags = [
            f"--{name}=/etc/etcd/pki/{file}"
            for name, file in {"cacert": "ca.crt", "cert": "client.crt", "key": "client.key"}.items()
        ]

        first.write("/etc/hosts", "10.0.0.1 m1\n10.0.0.2 m2\n")
        assert "[member-unreachable]" in call(first, "diagnostic", "--endpoints=https://10.0.0.1:2379", *flags).stdout
        first.write("/etc/hosts", "")
        found = wait_for(first, "name-unresolved", "--endpoints=https://10.0.0.1:2379", *flags)
        wait_for(first, None, f"--endpoints={','.join(f'https://{one.ip}:2379' for one in machines.machines)}", *flags)

    assert ("published port" in found["advice"], "Start etcd" in found["advice"]) == (True, False)
