"""Checks the output that the guides show for commands that need machines, such as the plan of `recover`."""

import re
from pathlib import Path

import pytest

from support.docs.documents import group_code_blocks
from support.docs.examples import check_outputs
from support.machines.etcd_machines import PKI, ManagedMachine, ManagedMachines
from support.needs import needs
from support.paths import ROOT

pytestmark = [needs("machines", "programs"), pytest.mark.slow]

ETCDCTL = (
    "etcdctl --endpoints https://127.0.0.1:2379 --dial-timeout 60s --command-timeout 60s "
    f"--cacert {PKI}/ca.crt --cert {PKI}/client.crt --key {PKI}/client.key"
)
LOSE_DATA = "systemctl stop etcd; rm -r /var/lib/etcd/member"


def check_example(machine: ManagedMachine, page: str, heading: str) -> None:
    """Runs the first block below a heading, and compares what it prints with the second, up to its question."""
    command, output, *_ = group_code_blocks(ROOT / "docs/guide" / page)[heading]
    assert output.language == "output"
    if "--ask" in command.text:
        with machine.machine.open_dialog("bash", "-euc", command.text) as dialog:
            dialog.wait_for_question()
            printed = dialog.screen
            dialog.type("n\n")
            assert dialog.finish() == 1, dialog.screen
    else:
        printed = machine.run(f"exec 2>&1; export PYTHONUNBUFFERED=1\n{command.text}")
    # The random end of a recovery id is too short for the masks.
    check_outputs(output, [re.sub(r"(?<=\dZ-)[0-9a-f]{4}\b", "cb15", printed)])


def create_keys(cluster: ManagedMachines, *keys: str) -> None:
    """Adds one revision for each key, even if an election repeats a request. Waits until all members have the keys."""
    for key in keys:
        cluster.machines[0].run(f"""printf 'version("{key}") = "0"\\n\\nput {key} 1\\n\\n\\n' | {ETCDCTL} txn""")
    cluster.run(f"{ETCDCTL} get /")


def test_guides_show_the_real_plans(tmp_path: Path) -> None:
    with ManagedMachines(tmp_path / "machines", "m") as cluster:
        first, second, third = cluster.machines
        cluster.run("systemctl start --no-block etcd")
        cluster.enable_ssh()
        cluster.wait()
        create_keys(cluster, "/app/limits", "/app/owner")
        first.run("dcos-etcdctl backup /var/backups/etcd/")
        create_keys(cluster, "/app/replicas")
        check_example(first, "recover.md", "Preview the recovery")

        third.run(LOSE_DATA)
        # The lost member may have been the leader. A read waits for the next one.
        cluster.run(f"{ETCDCTL} get /", [first, second])
        check_example(first, "replace-member.md", "Preview the replacement")

        second.run(LOSE_DATA)
        check_example(first, "emergency.md", "The quorum is lost")

        first.run("systemctl stop etcd; truncate -s 1000 /var/lib/etcd/member/snap/db")
        check_example(first, "salvage.md", "Salvage a member")
