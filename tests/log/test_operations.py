"""Tests which changes of plain keys `log` joins, on simulated recordings. No server takes part."""

import os
import shlex
from types import SimpleNamespace

import pytest

import dcos_etcd
from dcos_etcd import _core
from dcos_etcd._calls.arguments import encode_filter, read_identities
from dcos_etcd._commands.revert.changes import Changes
from dcos_etcd._commands.revert.edges import find_edges
from dcos_etcd.models import RevertStep
from dcos_etcd.testing import make_snapshot
from log.simulation import Accident, Timeline

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

SEEDS = range(*map(int, os.environ.get("DCOS_ETCD_TEST_SEEDS", "0..50").split("..")))


def list_commands(path, **options):
    """Returns the summary of each operation, and the words of its command after the revisions."""
    found = dcos_etcd.log(path, **options)
    return [(entry.summary, " ".join(shlex.split(entry.revert)[5:])) for entry in found.operations]


def find_nearby(arguments, keys):
    """Returns the changes that `revert` names as left, if its plan has a step for each of `keys`."""
    changes = Changes(
        path=arguments["path"],
        window=(None, None, *arguments["revisions"]),
        moment=None,
        filter=encode_filter(arguments["prefix"], arguments["exact_key"]),
        only_deleted=arguments["deleted"],
        decoder=_core.KubernetesDecoder(None),
        identities=read_identities(None),
    )
    caller, request = SimpleNamespace(report=None), SimpleNamespace(delete_created=False, command=lambda *_: "")
    steps = [RevertStep(key=key.encode(), action="update") for key in keys]
    edges = find_edges(changes.find_span(request, caller), steps, changes, request, caller)
    assert not any("corrupt" in cause for cause in edges.unchecked)
    return edges.nearby


def list_nearby(arguments, keys):
    return {key.decode() for nearby in find_nearby(arguments, keys) for key in nearby.keys}


def test_each_key_of_a_random_operation_is_restored_or_named(tmp_path):
    exact, unlisted = 0, []
    for seed in SEEDS:
        accident = Accident(seed)
        found = dcos_etcd.log(accident.store(tmp_path / str(seed)))
        commands = sorted((entry._choose() for entry in found.operations), key=lambda choice: choice["revisions"])
        for arguments in commands:
            assert not accident.routine & set(accident.list_writes(arguments)), (seed, str(found))
        if not commands:
            # The deletion of one or two keys of a queue's folder. A user has to choose it by its revision.
            unlisted.append(seed)
            first = min(revision for revision, keys in accident.touched.items() if accident.victims & set(keys))
            choice = {"revisions": (first, first), "prefix": None, "exact_key": [accident.touched[first][0].encode()]}
            commands = [{"path": found.path, "deleted": False, **choice}]
        writes = accident.list_writes(commands[0])
        left = {key for key in accident.victims if writes.get(key) != "old"}
        assert not left or left <= list_nearby(commands[0], writes), (seed, str(found))
        exact += not left and set(writes) == accident.victims and seed not in unlisted
    share = f"the first command is exact for {exact} of {len(SEEDS)} operations, and {len(unlisted)} have none"
    print(share)  # noqa: T201 - pytest shows it with -s
    assert exact >= 0.9 * len(SEEDS), share


def test_a_deletion_in_steps_is_one_operation(tmp_path):
    timeline = Timeline(["/net/pools/a", "/net/pools/b", "/net/hosts/1/a", "/net/hosts/2/a"])
    timeline.put(0, "/net/pools/a")
    for number in (1, 2):
        timeline.put(number, f"/net/hosts/{number}/a")
        timeline.delete(number + 0.5, f"/net/hosts/{number}/a")
    timeline.delete(3, "/net/pools/a")
    timeline.put(14, "/net/pools/b")
    path = timeline.store(tmp_path / "store")
    whole = ("3 keys deleted below /net/: hosts/1/a, hosts/2/a, pools/a", "--prefix /net/")

    assert list_commands(path) == [("/net/pools/b changed", "--exact-key /net/pools/b"), whole]
    assert list_commands(path, deleted=True) == [whole]
    found = dcos_etcd.log(path)
    assert [(entry.first_revision, entry.last_revision) for entry in found.mistakes] == [(6, 11)]
    assert "add --deleted if those were intended" in found.mistakes[0].note
    assert found.undo == found.mistakes[0].revert
    assert "(2023-11-14T22:13:20Z, revision 6-11)" in " ".join(str(found).split())


def test_the_command_for_the_last_deletion_leaves_the_overwrites_of_other_keys(tmp_path):
    timeline = Timeline(["/net/pools/a", "/net/pools/b", "/app/limits", "/app/old"])
    timeline.put(0, "/net/pools/a")
    timeline.delete(1, "/net/pools/a")
    timeline.put(2, "/app/limits")
    timeline.delete(3, "/app/old")
    timeline.put(4, "/net/pools/b")

    command = shlex.split(dcos_etcd.log(timeline.store(tmp_path / "store")).undo)

    assert (command[1], *command[3:]) == ("put-back", "--deleted", "9", "--prefix", "/app/old")


def test_a_burst_that_ends_is_no_heartbeat(tmp_path):
    timeline = Timeline(["/app/status", "/app/certificate"])
    for second in range(0, 200, 5):
        timeline.put(second, "/app/status")
    for second in range(50, 80, 5):
        timeline.put(second + 1, "/app/certificate")

    assert list_commands(timeline.store(tmp_path / "store")) == [
        ("/app/certificate changed", "--exact-key /app/certificate")
    ]


def test_bursts_of_many_keys_are_normal_in_their_folder(tmp_path):
    keys = [f"/app/jobs/{number}" for number in range(30)]
    timeline = Timeline([*keys, "/app/limits"])
    for number, key in enumerate(keys):
        for second in range(0, 30, 5):
            timeline.put(number / 10 + second, key)
    timeline.put(200, "/app/limits")

    assert list_commands(timeline.store(tmp_path / "store")) == [("/app/limits changed", "--exact-key /app/limits")]


def test_a_heartbeat_that_its_deletion_ends_is_no_burst(tmp_path):
    timeline = Timeline(["/app/marker", "/other/status"])
    for second in range(0, 40, 3):
        timeline.put(second, "/app/marker")
    timeline.delete(41, "/app/marker")
    for second in range(1, 200, 5):
        timeline.put(second, "/other/status")

    assert list_commands(timeline.store(tmp_path / "store")) == [
        ("/app/marker deleted", "--deleted --exact-key /app/marker")
    ]


def test_a_busy_key_that_is_deleted_gets_the_value_from_before_the_last_steps(tmp_path):
    timeline = Timeline(["/net/blocks/1", "/net/nodes/1"])
    for second in range(0, 100, 5):
        timeline.put(second, "/net/blocks/1")
    timeline.put(100, "/net/blocks/1")
    timeline.delete(100.2, "/net/nodes/1")
    timeline.delete(100.4, "/net/blocks/1")

    [operation] = dcos_etcd.log(timeline.store(tmp_path / "store")).operations

    assert (operation.first_revision, operation.last_revision) == (24, 26)
    assert "--deleted" not in operation.revert


def test_a_busy_key_among_the_overwritten_ones_is_named(tmp_path):
    blocks = [f"/net/blocks/{number}" for number in range(3)]
    timeline = Timeline([*blocks, "/net/status"])
    for second in range(0, 200, 5):
        timeline.put(second, blocks[1])
    for number, key in enumerate([blocks[0], "/net/status", *blocks[1:]]):
        timeline.put(101 + number / 10, key)
    for second in range(2, 200, 5):
        timeline.put(second, "/net/status")

    [operation] = dcos_etcd.log(timeline.store(tmp_path / "store")).operations

    assert list(timeline.list_writes(operation._choose())) == [blocks[0], blocks[2]]
    assert list_nearby(operation._choose(), [blocks[0], blocks[2]]) == {blocks[1]}


def test_doubtful_deletions_do_not_hide_an_overwrite(tmp_path):
    timeline = Timeline(["/app/limits", *(f"/app/hosts/ci-{number}" for number in range(8))])
    timeline.put(0, "/app/hosts/www")
    for number in range(20):
        timeline.put(1 + number, f"/app/hosts/ci-{number + 8}")
        timeline.delete(1.5 + number, f"/app/hosts/ci-{number}")
    timeline.put(30, "/app/hosts/www")
    timeline.delete(31, "/app/limits")

    [operation] = dcos_etcd.log(timeline.store(tmp_path / "store")).operations

    summaries = [nearby.summary for nearby in find_nearby(operation._choose(), ["/app/limits"])]
    assert "/app/hosts/www changed" in summaries


def test_slow_overwrites_of_many_keys_are_routine(tmp_path):
    blocks = [f"/net/blocks/{number}" for number in range(4)]
    timeline = Timeline([*blocks, "/net/policies/web"])
    for turn in range(20):
        timeline.put(turn * 120, blocks[turn % 4])
    timeline.put(1201, "/net/policies/web")

    assert list_commands(timeline.store(tmp_path / "store")) == [
        ("/net/policies/web changed", "--exact-key /net/policies/web")
    ]


def test_a_range_includes_the_jobs_in_it(tmp_path):
    timeline = Timeline(["/app/limits"])
    for number in range(10):
        timeline.put(number, f"/app/jobs/{number}")
        timeline.delete(number + 0.5 if number < 9 else 9.9, *[f"/app/jobs/{number}", "/app/limits"][: 1 + number // 9])

    assert list_commands(timeline.store(tmp_path / "store")) == [
        ("2 keys deleted below /app/: jobs/9, limits", "--deleted --prefix /app/")
    ]


def test_an_operation_ends_before_it_deletes_a_key_that_it_has_created(tmp_path):
    timeline = Timeline(["/app/a"])
    timeline.put(0, "/app/a")
    timeline.put(1, "/app/b")
    timeline.delete(2, "/app/b")

    assert list_commands(timeline.store(tmp_path / "store")) == [
        ("/app/a changed", "--exact-key /app/a"),
        ("/app/b deleted", "--deleted --exact-key /app/b"),
    ]


def test_a_large_operation_leaves_out_the_queue_between_its_folders(tmp_path):
    keys = [f"/app/{folder}/{number}" for folder in ("groups", "users") for number in range(1200)]
    timeline = Timeline(keys)
    for number, key in enumerate(keys):
        timeline.delete(20 + number / 100, key)
    for second in range(60):
        timeline.put(second, f"/app/jobs/{second}")
        timeline.delete(second + 0.5, f"/app/jobs/{second}")

    [(_, words)] = list_commands(timeline.store(tmp_path / "store"))

    assert words == "--deleted --prefix /app/groups/ --prefix /app/users/"


def test_a_backup_joins_changes_and_deletions_only_if_they_alternate(tmp_path):
    make_snapshot(once := tmp_path / "once.db", {"/app/a": ["old", "wanted", None]})
    steps = [(b"/app/%d" % number, b"old") for number in range(3)]
    steps += [(b"/app/%d" % number, value) for number in range(3) for value in (b"dropping", None)]
    _core.make_snapshot(str(stepwise := tmp_path / "steps.db"), steps)

    assert list_commands(once, deleted=True) == [("/app/a deleted", "--deleted --exact-key /app/a")]
    [(summary, words)] = list_commands(stepwise)
    assert summary == "3 keys deleted below /app/: 0, 1, 2"
    assert "--deleted" not in words
