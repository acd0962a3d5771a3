"""Three members with TLS and a password return on hosts with other names and addresses."""

import shutil

import pytest

from support.docs.documents import group_code_blocks
from support.machines.etcd_machines import PKI, ManagedMachine, ManagedMachines
from support.needs import needs
from support.paths import ROOT
from support.waiting import repeat_until, wait_until
from total_loss import steps
from total_loss.steps import paste

pytestmark = [needs("machines", "stores"), pytest.mark.slow]

SET_UP = group_code_blocks(ROOT / "docs/guide/schedule.md")["Set it up"]
ENV_FILE = "/etc/backup-etcd.env"
PASSWORD = "only-in-the-backup"
ANONYMOUS = (
    "etcdctl --endpoints https://127.0.0.1:2379 --dial-timeout 60s --command-timeout 60s "
    f"--cacert {PKI}/ca.crt --cert {PKI}/client.crt --key {PKI}/client.key"
)
ETCDCTL = f"{ANONYMOUS} --user root:{PASSWORD}"


def wait_for_job(host):
    log = repeat_until(
        lambda: host.read_journal("--unit=record-etcd"), lambda text: "ok: backup" in text or "failed" in text
    )
    assert "ok: backup" in log, log


def record(host, value):
    """Write a value, and wait until the bucket has it."""
    host.run(f"{ETCDCTL} put mark {value}")
    read = ("dcos-etcdctl", "get", "--env-file=/root/rescue.env", "--at=now", "mark")
    wait_until(lambda: value in host.machine.run(*read).stdout)


def set_up_job(host):
    install, _, copy, _, start, _ = SET_UP
    steps.bring_bundle(host)
    paste(host, install.text)
    paste(host, copy.text)
    values = {"REPOSITORY": steps.REPOSITORY, "DCOS_ETCD_RECIPIENTS": steps.KEY.public, "ETCDCTL_PASSWORD": PASSWORD}
    steps.edit(host, ENV_FILE, values | steps.STORE.environment)
    paste(host, rf"sed -i 's/^#\([A-Z]\)/\1/' {ENV_FILE}")
    paste(host, start.text)
    wait_for_job(host)


def replace_hosts(cluster):
    """The new hosts have etcd's binaries and unit, but no settings or certificates."""
    cluster.run_on_each(steps.destroy)
    cluster.names = {number: f"m{number}" for number in (4, 5, 6)}
    cluster.machines = cluster.run_on_each(lambda number: ManagedMachine(cluster, number), cluster.names)
    for host in cluster.machines:
        shutil.rmtree(host.host_path("/etc/etcd"))
        host.host_path("/etc/default/etcd").unlink()


def rebuild(cluster):
    *prepare, start, resume = steps.RUNBOOK["systemd"]
    cluster.run_on_each(steps.open_backups)
    cluster.run_on_each(lambda host: steps.follow(host, *prepare, members=cluster.machines))
    cluster.run_on_each(lambda host: steps.follow(host, start))
    cluster.wait()
    cluster.run(f"{ETCDCTL} get mark")
    steps.follow(cluster.machines[0], resume, members=cluster.machines)


def test_the_bucket_and_the_private_key_bring_the_members_back(tmp_path):
    with (
        ManagedMachines(tmp_path / "machines", "m", settings={"bcrypt-cost": "4"}) as cluster,
        steps.run_store(cluster),
    ):
        old = cluster.machines[0]
        old.write(f"{PKI}/ca.key", cluster.authority.private_key_pem.bytes().decode(), 0o600)
        cluster.run(f"chown -R etcd {PKI}; chmod 600 {PKI}/*; systemctl start --no-block etcd")
        cluster.wait()
        for command in (f"user add root:{PASSWORD}", "auth enable"):
            old.run(f"{ANONYMOUS} {command}")
        set_up_job(old)
        steps.bring_keys(old)
        record(old, "before-the-loss")

        replace_hosts(cluster)
        rebuild(cluster)

        for host in cluster.machines:
            assert host.run(f"{ETCDCTL} get mark --print-value-only") == "before-the-loss\n"
            assert "permission denied" in host.machine.run(*ANONYMOUS.split(), "get", "mark").stderr
            assert host.systemctl("is-enabled", "etcd") == "enabled\n"
        wait_for_job(cluster.machines[0])
        record(cluster.machines[0], "after-the-rebuild")
