"""Takes back plain keys on a real etcd, and compares the result with a model."""

import asyncio
import json
import random
import shlex

import pytest

import dcos_etcd
from dcos_etcd import aio
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect, delete_op
from support.stores.gardener import History
from support.waiting import wait_for_next_second

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


def read_values(gateway, prefix=b""):
    return {key: entry.value for key, entry in gateway.read_keys().items() if key.startswith(prefix)}


def list_steps(plan):
    return {step.key: step.action for step in plan.steps}


class Model:
    """Random writes below a prefix. It remembers the keys after each revision, and the keys that each has touched."""

    def __init__(self, gateway, prefix, seed):
        self.gateway, self.prefix, self.dice = gateway, prefix, random.Random(seed)
        self.keys = [prefix + name for name in (b"a", b"a/1", b"a/2", b"b", b"b\0", b"\xff", b"c/d/e")]
        self.states, self.touched = {gateway.put(b"/clock", b""): {}}, {}

    def write(self, count):
        for _ in range(count):
            state, key = dict(self.states[max(self.states)]), self.dice.choice(self.keys)
            if key in state and self.dice.random() < 0.45:
                touched = [one for one in state if one.startswith(key)] if self.dice.random() < 0.3 else [key]
                revision = self.gateway.transact([delete_op(one) for one in touched])
                state = {one: value for one, value in state.items() if one not in touched}
            else:
                touched, state[key] = [key], self.dice.choice([b"", b"1", b"2", b"3"])
                revision = self.gateway.put(key, state[key])
            self.states[revision], self.touched[revision] = state, touched
        return max(self.states)

    def revert(self, first, last, deleted, delete_created):
        """Returns the keys after a revert, and its conflicts."""
        result, conflicts = dict(self.states[max(self.states)]), set()
        for key in self.keys:
            writes = [revision for revision, keys in self.touched.items() if key in keys]
            chosen = [one for one in writes if first <= one <= last and not (deleted and key in self.states[one])]
            if not chosen:
                continue
            old = self.states[(chosen[-1] if deleted else first) - 1].get(key)
            is_kept = old is None and not (delete_created and key in self.states[last])
            if is_kept or old == result.get(key):
                continue
            if writes[-1] > chosen[-1]:
                conflicts.add(key)
            else:
                result[key] = old
        return {key: value for key, value in result.items() if value is not None}, conflicts


@pytest.mark.slow
@pytest.mark.parametrize("is_recorded", [False, True], ids=["backup", "repository"])
def test_random_spans_equal_the_model(cluster, tmp_path, is_recorded):
    gateway, repository, rounds = connect(cluster), dcos_etcd.Repository(tmp_path / "repository"), []
    with repository.record_in_background(**cluster.access):
        for seed in range(24):
            model = Model(gateway, b"/%d/" % seed, seed + 100 * is_recorded)
            before = model.write(6)
            if is_recorded and seed % 8 == 3:
                # The values of the span are then in different backups.
                model.write(4)
                repository.backup(**cluster.access)
            last = model.write(8)
            rounds.append((model, before + 1, last))
            model.write(seed % 4)
    path = repository.path if is_recorded else dcos_etcd.backup(tmp_path / "etcd.tar.zst", **cluster.access).path
    seen = set()

    for number, (model, first, last) in enumerate(rounds):
        options = {"deleted": number % 3 == 0, "delete_created": number % 3 == 1}
        values, conflicts = model.revert(first, last, **options)
        try:
            plan = dcos_etcd.plan_revert(path, revisions=(first, last), **options, **cluster.access)
        except dcos_etcd.ObjectNotFoundError:
            assert (read_values(gateway, model.prefix), set()) == (values, conflicts), number
            continue
        report = plan.apply()

        assert read_values(gateway, model.prefix) == values, number
        assert ({step.key for step in report.left}, bool(report)) == (conflicts, not conflicts), number
        again = dcos_etcd.plan_revert(path, revisions=(first, last), **options, **cluster.access).apply()
        assert (again.done, again.left) == ((), report.left), number
        seen |= {step.action for step in plan.steps}
    assert seen == {"create", "update", "delete", "conflict", "keep", "unchanged"}


def test_a_deletion_gets_the_value_that_a_later_backup_has_compacted(cluster, tmp_path):
    gateway, repository = connect(cluster), dcos_etcd.Repository(tmp_path / "repository")
    with repository.record_in_background(**cluster.access):
        first = gateway.put(b"/a", b"first")
        gateway.put(b"/a", b"second")
        gateway.transact([delete_op(b"/a")])
        gateway.compact(gateway.put(b"/b", b"x"))
        repository.backup(**cluster.access)
        gateway.transact([delete_op(b"/b")])

    async def revert():
        return await aio.apply(
            await aio.plan_revert(repository.path, revisions=f"{first}-", deleted=True, **cluster.access)
        )

    assert asyncio.run(revert()).complete
    assert read_values(gateway) == {b"/a": b"second", b"/b": b"x"}


def test_a_write_after_the_plan_is_kept_and_named(cluster, tmp_path):
    gateway = connect(cluster)
    gateway.put(b"/a/<b>", b"old")
    gateway.put(b"/b", b"old")
    revision = gateway.transact([delete_op(b"/a", b"/c")])
    plan = dcos_etcd.plan_revert(
        dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path, revisions=revision, **cluster.access
    )
    gateway.put(b"/b", b"newer")

    report = plan.apply()

    assert ([one.key for one in report.done], [(one.key, one.action) for one in report.left]) == (
        [b"/a/<b>"],
        [(b"/b", "conflict")],
    )
    assert read_values(gateway) == {b"/a/<b>": b"old", b"/b": b"newer"}
    assert "/a/&lt;b&gt;" in plan._repr_html_()


def test_the_way_on_of_a_conflict_leaves_other_keys_alone(cluster, tmp_path):
    gateway = connect(cluster)
    gateway.put(b"/a b", b"good")
    gateway.put(b"/a b2", b"old")
    revision = gateway.put(b"/a b", b"bad")
    gateway.put(b"/a b", b"worse")
    gateway.put(b"/a b2", b"new")
    path = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path
    flags = ("--revisions", str(revision), "--yes", "-w", "json", *cluster_flags(cluster.access))

    [left] = json.loads(call_main("revert", str(path), *flags).stdout)["result"]["left"]
    followed = call_main(*shlex.split(left["detail"].partition(": dcos-etcdctl ")[2]), "--yes")

    assert (followed.returncode, read_values(gateway)) == (0, {b"/a b": b"good", b"/a b2": b"new"})


def test_an_exact_key_leaves_longer_keys_alone(cluster, tmp_path):
    gateway, keys = connect(cluster), (b"/routes/1", b"/routes/10", b"/services/1")
    first = [gateway.put(key, b"good") for key in keys][-1] + 1
    for key in keys:
        gateway.put(key, b"bad")
    backup = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path
    command = ("revert", backup, f"--revisions={first}-", "--yes", *cluster_flags(cluster.access))

    mistaken = call_main(*command, "--key=/routes/1")
    assert mistaken.returncode == 2
    assert "use --exact-key" in mistaken.stderr
    assert "is empty" in call_main(*command, "--exact-key=").stderr
    assert call_main(*command, "--exact-key=/routes/1", "--prefix=/services/").returncode == 0

    assert read_values(gateway) == {b"/routes/1": b"good", b"/routes/10": b"bad", b"/services/1": b"good"}
    assert [group.prefix for group in dcos_etcd.log(backup, exact_key="/routes/1").groups] == [b"/routes/1"]


def test_the_command_writes_only_with_yes(cluster, tmp_path):
    gateway = connect(cluster)
    gateway.put(b"/a", b"old")
    revision = gateway.put(b"/a", b"bad")
    backup = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path
    command = ("revert", backup, f"--revisions={revision}", *cluster_flags(cluster.access))

    asked, dry = call_main(*command), call_main(*command, "--dry-run", "-w", "json")

    assert (asked.returncode, asked.stdout, "--yes" in asked.stderr) == (2, "", True)
    assert (dry.returncode, json.loads(dry.stdout)["result"]) == (0, None)
    assert read_values(gateway) == {b"/a": b"bad"}
    assert json.loads(call_main(*command, "--yes", "-w", "json").stdout)["result"]["complete"]
    gateway.put(b"/a", b"later")
    assert [call_main(*command, flag).returncode for flag in ("--dry-run", "--yes")] == [1, 1]
    assert read_values(gateway) == {b"/a": b"later"}


def test_refuses_spans_that_it_does_not_know_whole(cluster, tmp_path):
    gateway, history = connect(cluster), History(cluster, tmp_path / "history")
    for revision in range(2, 41):
        gateway.put(b"/app/%d" % (revision % 5), b"%d" % revision)
        if revision == 10:
            history.take_snapshot()
    history.read_events(2)
    history.write(store := tmp_path / "store", 10, (11, 20), (21, 30), (31, 40))
    next(store.glob("Incr-00000021-*")).unlink()
    gateway.compact(30)
    backup, before = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path, gateway.read_keys()

    for path, flags, part in (
        (store, ["--revisions=15-35"], "21-30"),
        (store, ["--revisions=5-15"], "revisions 5-10 are not recorded"),
        (store, ["--revisions=15-25"], "revisions 21-25 are not recorded"),
        (store, ["--revisions=11-15", "--prefix=/typo"], "no change to undo that matches"),
        (store, ["--revisions=11-15", "-n", "shop"], "no change to undo that matches"),
        (store, [], "--revisions or --since"),
        (backup, ["--revisions=30-35"], "compacted"),
        (backup, ["--revisions=35-45"], "45"),
        (backup, ["--since=5m"], "times are unknown"),
    ):
        done = call_main("revert", path, *flags, "--yes", *cluster_flags(cluster.access))
        assert (done.returncode in (1, 2), part in done.stderr) == (True, True), (flags, done.stderr)
    assert gateway.read_keys() == before


def test_a_restored_cluster_needs_a_history_and_a_flag(cluster, tmp_path):
    repository = dcos_etcd.Repository(tmp_path / "repository")
    with repository.record_in_background(**cluster.access):
        start = connect(cluster).put(b"/other", b"x")
        connect(cluster).put(b"/team/a", b"old history")
        connect(cluster).transact([delete_op(b"/team/a")])
    cluster.remove_data()
    repository.restore(**{**cluster.members[0].restore_arguments, "initial_cluster_token": "new"}, revision=start)
    cluster.start()
    wait_for_next_second()
    wait_for_next_second()
    with repository.record_in_background(**cluster.access):
        connect(cluster).put(b"/team/b", b"new history")
        connect(cluster).transact([delete_op(b"/team/b")])
    old, new = ([*one.revert.split()[1:], "--yes", *cluster_flags(cluster.access)] for one in repository.log().mistakes)

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="before and after a restore"):
        dcos_etcd.plan_revert(repository.path, revisions=4, **cluster.access)
    assert "all member ids differ" in call_main(*old).stderr
    assert call_main(*new).returncode == 0
    assert read_values(connect(cluster), b"/team/") == {b"/team/b": b"new history"}
    assert call_main(*old, "--allow-other-cluster").returncode == 0
    assert read_values(connect(cluster), b"/team/") == {b"/team/a": b"old history", b"/team/b": b"new history"}
