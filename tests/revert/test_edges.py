"""`revert` undoes a whole operation, and names what it leaves next to a narrower choice."""

import json
import shlex

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect, delete_op
from support.etcd.recording import record

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

BEFORE = {b"/net/pool": b"enabled", b"/net/block": b"host1", b"/other/key": b"1"}


def read(gateway):
    return {key: entry.value for key, entry in gateway.read_keys().items()}


def delete_pool(gateway):
    """Returns the first and the last revision."""
    first = gateway.put(b"/net/pool", b"disabled")
    gateway.put(b"/net/block", b"no host")
    return first, gateway.transact([delete_op(b"/net/pool")])


@pytest.fixture
def gateway(cluster):
    gateway = connect(cluster)
    for key, value in BEFORE.items():
        gateway.put(key, value)
    return gateway


def test_the_nearby_commands_finish_a_revert_of_only_the_deletion(cluster, gateway, tmp_path):
    with record(tmp_path / "repository", cluster.endpoints) as recorder:
        _, last = delete_pool(gateway)
        recorder.wait_for(gateway.put(b"/other/key", b"2"))
        flags = (f"--revisions={last}", "--deleted", "--yes", *cluster_flags(cluster.access))

        done = call_main("revert", recorder.repository, *flags)

        assert "/other/key" not in done.stdout
        assert (done.returncode, read(gateway)[b"/net/pool"]) == (0, b"disabled")
        recorder.wait_for(gateway.read_revision())
        commands = [line.partition("run: dcos-etcdctl ")[2] for line in done.stdout.splitlines() if "run: " in line]
        commands = [command for command in commands if "--delete-created" not in command]  # the fixture's writes
        assert [call_main(*shlex.split(command), "--yes").returncode for command in commands] == [0, 0]

    assert read(gateway) == BEFORE | {b"/other/key": b"2"}


def test_a_backup_shows_the_edges_too(cluster, gateway, tmp_path):
    first, last = delete_pool(gateway)
    backup = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path
    flags = (f"--revisions={last}", "--deleted", "--dry-run", "-w", "json", *cluster_flags(cluster.access))

    plan = json.loads(call_main("revert", backup, *flags).stdout)["plan"]

    assert [nearby["first_revision"] for nearby in plan["nearby"]] == [first, first + 1]
    whole = json.loads(call_main(*shlex.split(plan["wider"][0])[1:], "--yes", "-w", "json").stdout)
    report, details = whole["result"], {step["key"]: step["detail"] for step in whole["plan"]["steps"]}
    assert "also overwritten" in details["/net/pool"]
    assert (report["nearby"], report["wider"], report["unchecked"], read(gateway)) == ([], [], [], BEFORE)


def test_compacted_changes_before_the_span_are_called_unchecked(cluster, gateway, tmp_path):
    _, last = delete_pool(gateway)
    gateway.compact(last - 1)
    backup = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path

    done = call_main("revert", backup, f"--revisions={last}", "--deleted", "--yes", *cluster_flags(cluster.access))

    for text in done.stdout.split("\ndone:"):
        assert "Some nearby changes could not be checked" in text
        assert f"compacted the history up to revision {last - 1}" in text


def test_changes_before_the_recording_are_called_unchecked(cluster, gateway, tmp_path):
    gateway.put(b"/net/pool", b"disabled")
    gateway.compact(start := gateway.put(b"/other/key", b"2"))
    with record(tmp_path / "repository", cluster.endpoints) as recorder:
        recorder.wait_for(last := gateway.transact([delete_op(b"/net/pool")]))

        plan = dcos_etcd.plan_revert(recorder.repository, revisions=(last, last), **cluster.access)

    [cause] = plan.unchecked
    assert f"after revision {start}" in cause
    assert (plan.nearby, plan.warnings) == ((), ())


def test_a_log_of_deletions_restores_only_deleted_keys_from_before_the_operation(cluster, gateway, tmp_path):
    with record(tmp_path / "repository", cluster.endpoints) as recorder:
        recorder.wait_for(delete_pool(gateway)[1])
        [mistake] = dcos_etcd.log(recorder.repository, deleted=True).mistakes

        assert dcos_etcd.revert(mistake, **cluster.access).ok

    assert read(gateway) == BEFORE | {b"/net/block": b"no host"}
