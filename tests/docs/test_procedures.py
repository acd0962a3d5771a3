"""Runs the steps of the guides that restore a cluster on simulated machines: with `recover`, and by hand."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from support.docs.documents import CodeBlock, group_code_blocks
from support.docs.runbook import BACKUP, read_runbook
from support.machines.etcd_machines import ManagedMachine, ManagedMachines
from support.needs import needs
from support.paths import ROOT
from support.waiting import wait_until

pytestmark = [needs("machines", "programs"), pytest.mark.slow]

GUIDE = ROOT / "docs" / "guide"
EMERGENCY = group_code_blocks(GUIDE / "emergency.md")
RESTORE = group_code_blocks(GUIDE / "restore.md")
SYSTEMD = group_code_blocks(GUIDE / "systemd.md")
RECOVER = group_code_blocks(GUIDE / "recover.md")

[DIAGNOSTIC] = EMERGENCY["Find out what is wrong"]
SAVE, _, STOP, RESTORE_MEMBER, START, CHECK = read_runbook("systemd")
BY_HAND = group_code_blocks(GUIDE / "replace-member.md")["Without SSH"]
EXPORTS = "\n".join(re.findall(r"^export .*", BY_HAND[1].text, re.MULTILINE)) + "\n"


@pytest.fixture
def layout() -> str:
    return "systemd"


@pytest.fixture
def cluster(tmp_path: Path, layout: str) -> Iterator[ManagedMachines]:
    """Three running members with one key."""
    with ManagedMachines(tmp_path / "machines", "m", layout=layout) as machines:
        machines.run("systemctl start --no-block etcd")
        machines.wait()
        machines.machines[0].run(f"{EXPORTS} etcdctl put /app/owner alice")
        read_key_on(machines.machines)
        yield machines


def run_step(machines: ManagedMachines, block: CodeBlock, exports: str = "", backup: str = BACKUP) -> None:
    """Runs a code block on the machines that the comment in its first line names."""
    text = block.text.replace(BACKUP, backup)
    target = text.partition("\n")[0]
    if target.endswith(" with its own --name"):
        machines.run_on_each(lambda machine: machine.run(exports + adapt_command(machine, text)))
    elif target.startswith("# on every "):
        machines.run(exports + text)
    else:
        named = [machine for machine in machines.machines if target == f"# on {machine.name}"]
        (named or machines.machines)[0].run(exports + text)


def adapt_command(machine: ManagedMachine, text: str) -> str:
    """Replaces the name of the first machine in a command by that of another machine."""
    return re.sub(r"--name \w+", f"--name {machine.name}", text)


def run_steps(machines: ManagedMachines, blocks: list[CodeBlock]) -> None:
    """Runs the commands of a section. `test_machine_examples.py` checks its output blocks."""
    for block in blocks:
        if block.is_remote:
            run_step(machines, block)


def restore_all_machines(machines: ManagedMachines, backup: str = BACKUP) -> None:
    # Root can't log in to the machines, so this replaces the `scp` of the runbook.
    machines.copy_to_all(backup)
    for block in (STOP, RESTORE_MEMBER, START):
        run_step(machines, block, backup=backup)


def reinstall(machines: ManagedMachines, lost: list[ManagedMachine]) -> None:
    """Leaves machines with their old settings, but without data."""
    machines.run("systemctl stop etcd; rm -rf /var/lib/etcd; install -d -m 700 -o etcd -g etcd /var/lib/etcd", lost)


def read_key_on(machines: list[ManagedMachine], exports: str = EXPORTS, key: str = "/app/owner") -> None:
    """Checks that each member has the key. A member answers only when it has a leader and has applied all changes."""
    for machine in machines:
        assert "alice" in machine.run(f"{exports} ETCDCTL_ENDPOINTS=https://{machine.ip}:2379 etcdctl get {key}")


def check_cluster(machines: ManagedMachines) -> None:
    """Checks that each member has the key, and that the first step of the guide finds a healthy cluster."""
    machines.wait()
    read_key_on(machines.machines)
    run_step(machines, DIAGNOSTIC)


@pytest.mark.parametrize("layout", ["debian", "kubespray", "hardway", "rhel"])
def test_replace_a_lost_member_without_ssh(cluster: ManagedMachines) -> None:
    *others, lost = cluster.machines
    lost.run(f"systemctl stop etcd; truncate -s 1000 {lost.data_dir}/member/snap/db")
    places = f"data={lost.data_dir} settings={cluster.layout.file.format(name=lost.name)}"

    for block in BY_HAND:
        # The lost member may have been the leader. The new member exits if another member does not list it yet.
        read_key_on(others)
        text = re.sub(r"(?m)^data=.*", places, block.text)
        text = text.replace("https://10.0.0.3:2380", lost.settings["initial-advertise-peer-urls"])
        run_step(cluster, replace(block, text=text), EXPORTS)

    check_cluster(cluster)


@pytest.mark.parametrize("layout", ["hardway"])
def test_replace_a_lost_member(cluster: ManagedMachines) -> None:
    cluster.enable_ssh()
    *others, lost = cluster.machines
    lost.run(f"systemctl stop etcd; truncate -s 1000 {lost.data_dir}/member/snap/db")
    read_key_on(others)

    run_steps(cluster, EMERGENCY["One member is lost"])

    check_cluster(cluster)


def test_recover_after_two_members_have_formed_an_empty_cluster(cluster: ManagedMachines) -> None:
    cluster.enable_ssh()
    survivor, *lost = cluster.machines
    reinstall(cluster, lost)
    survivor.run("systemctl stop etcd")
    cluster.run("systemctl start etcd", lost)

    run_steps(cluster, EMERGENCY["The quorum is lost"])

    check_cluster(cluster)


def test_recover_from_a_repository(cluster: ManagedMachines) -> None:
    cluster.enable_ssh()
    first = cluster.machines[0]
    first.run("dcos-etcdctl backup /var/backups/etcd/")
    reinstall(cluster, cluster.machines)

    run_steps(cluster, EMERGENCY["Restore from a backup"])

    check_cluster(cluster)
    first.run(f"{EXPORTS} etcdctl put /app/later alice")
    run_steps(cluster, RECOVER["Preview the recovery"])
    assert first.run(f"{EXPORTS} etcdctl get /app/later") == ""
    run_step(cluster, RECOVER["Resume or undo"][-1])
    read_key_on(cluster.machines, key="/app/later")


def test_units_in_deploy_back_up_and_record_through_a_reboot_and_a_recovery(cluster: ManagedMachines) -> None:
    cluster.enable_ssh()
    first = cluster.machines[0]
    settings = "--env-file /etc/backup-etcd.env"
    first.run(f"cd {ROOT}/deploy; cp *.service *.timer /etc/systemd/system; cp backup-etcd.env /etc")
    first.run("mkdir /var/lib/node_exporter")
    assert first.machine.run("sh", "-c", "systemd-analyze verify /etc/systemd/system/*-etcd.* 2>&1").stdout == ""
    first.run(SYSTEMD["Back up every hour"][-1].text)
    assert "backup-etcd.timer" in first.systemctl("list-timers")
    assert "dcos_etcd" in first.host_path("/var/lib/node_exporter/etcd.prom").read_text()
    first.run("systemctl enable etcd record-etcd; rm /etc/systemd/system/backup-etcd.*")
    first.power_off()
    first.power_on()
    first.run(f"{EXPORTS} etcdctl put /app/later alice")
    wait_until(
        lambda: (
            "alice" in first.machine.run("sh", "-c", f"dcos-etcdctl get {settings} /app/later --revision latest").stdout
        )
    )
    reinstall(cluster, cluster.machines)

    first.run(f"dcos-etcdctl recover {settings} --yes")

    read_key_on(cluster.machines, key="/app/later")
    assert first.systemctl("is-active", "record-etcd") == "active\n"
    recovered = json.loads(first.run(f"dcos-etcdctl backup {settings} --keep-last=9 --json"))
    assert recovered["job"]["check"]["alarms"] == []
    wait_until(lambda: "ok: backup" in first.run("journalctl --unit record-etcd"))


def test_runbook_for_systemd_restores_the_backup(cluster: ManagedMachines) -> None:
    run_step(cluster, SAVE)
    cluster.machines[0].run(f"{EXPORTS} etcdctl del /app/owner")

    restore_all_machines(cluster)

    cluster.wait()
    read_key_on(cluster.machines)
    run_step(cluster, CHECK)


def test_restore_after_quorum_loss(cluster: ManagedMachines) -> None:
    reinstall(cluster, cluster.machines[1:])

    backup, _ = RESTORE["Save the data of a survivor"]
    # Without a quorum, a backup waits for this timeout.
    run_step(cluster, backup, "export ETCDCTL_COMMAND_TIMEOUT=2s\n")
    restore_all_machines(cluster)

    check_cluster(cluster)


def test_restore_from_the_disk_of_a_crashed_member(cluster: ManagedMachines) -> None:
    """The database of the survivor lacks an acknowledged write, and two reinstalled machines have the old settings."""
    survivor, *lost = cluster.machines
    database = survivor.host_path("/var/lib/etcd/member/snap/db")
    survivor.run("systemctl stop etcd")
    old_database = database.read_bytes()
    survivor.run("systemctl start etcd")
    cluster.wait()
    survivor.run(f"{EXPORTS} etcdctl put /app/late alice")
    read_key_on([survivor], key="/app/late")
    reinstall(cluster, lost)
    survivor.run("systemctl stop etcd")
    database.write_bytes(old_database)

    _, export = RESTORE["Save the data of a survivor"]
    survivor.run(export.text)
    restore_all_machines(cluster, "/root/etcd.db")

    check_cluster(cluster)
    read_key_on(cluster.machines, key="/app/late")
