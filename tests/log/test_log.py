"""Tests `log` on recorded changes, on backups and on Gardener's files. Printed commands run in a real shell."""

import asyncio
import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, environment
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op
from support.needs import needs
from support.stores.age import KEYS
from support.stores.gardener import History, time_of
from support.waiting import wait_for_next_second

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture
def cluster():
    with Cluster(1, extra_args=QUICK_START) as started:
        yield started


def paste(command, status=0):
    """Runs a printed command in bash, and returns its stderr."""
    variables = environment()
    variables["PATH"] = f"{Path(sys.executable).parent}:{variables['PATH']}"
    done = subprocess.run(
        ["bash", "-c", f"{command} --yes"], env=variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == status, done.stderr
    return done.stderr


def read_values(gateway):
    return {key: entry.value for key, entry in gateway.read_keys().items()}


def test_the_last_line_undoes_only_the_deletion(cluster, tmp_path):
    gateway, repository = connect(cluster), dcos_etcd.Repository(tmp_path / "it's a repo")
    identity, keys = KEYS[0].write(tmp_path / "my key"), [b"/team/%d/cfg" % number for number in range(8)]
    with repository.record_in_background(**cluster.access, recipients=KEYS[0].public):
        for key in (*keys, b"/team/kept", b"/team/obsolete"):
            gateway.put(key, b"old")
        gateway.put(b"/team/lock", b"held", gateway.grant_lease(600))
        first, *_, last = (gateway.transact([delete_op(key)]) for key in (*keys[:4], b"/team/lock", *keys[4:]))
    gateway.put(keys[0], b"again")
    gateway.put(b"/team/kept", b"new")
    gateway.transact([delete_op(b"/team/obsolete")])

    done = call_main("log", repository.path, "--since=30m", "--identity", identity, "--endpoints", cluster.endpoints[0])

    assert done.returncode == 0, done.stderr
    assert f"{first}-{last}" in done.stdout
    assert "8 keys deleted below /team/" in done.stdout
    assert "1 step left" in paste(f"{done.stdout.splitlines()[-1]} -q", status=1)
    assert read_values(gateway) == dict.fromkeys(keys, b"old") | {
        keys[0]: b"again",
        b"/team/kept": b"new",
        b"/team/lock": b"held",
    }
    assert call_main("log", repository.path).returncode != 0
    history = call_main("get", repository.path, "/team/1/cfg", "--history", "--identity", identity, "-w", "json")
    assert "time" in json.loads(history.stdout.splitlines()[-1])


def test_commands_for_odd_keys_and_a_compacted_backup(cluster, tmp_path):
    gateway, backup = connect(cluster), tmp_path / "etcd.tar.zst"
    gateway.put(b"/gone", b"x")
    gateway.transact([delete_op(b"/gone")])
    prefixes = [b"\xff\0/", b"-$(false) '/", b"/a\n\x1b/", b"base64:YQ==/", b"/\\n/"]
    for prefix in prefixes:
        gateway.put(prefix + b"1", b"1")
        gateway.compact(gateway.put(prefix + b"2", b"2"))
    before = read_values(gateway)
    for prefix in prefixes:
        gateway.transact([delete_op(prefix + b"1", prefix + b"3")])
    dcos_etcd.backup(backup, **cluster.access)

    found = dcos_etcd.log(backup, deleted=True)

    assert [(group.prefix, group.deleted, group.started_at) for group in found.groups] == [
        (p, 2, None) for p in prefixes
    ]
    assert "compacted the history up to revision 13" in found.gaps[0]
    assert "\x1b" not in call_main("log", backup).stdout
    for group in found.groups:
        paste(f"{group.undo} --endpoints {cluster.endpoints[0]}")
    assert read_values(gateway) == before


def test_reads_only_the_files_of_the_span_and_reports_lost_ones(cluster, tmp_path):
    gateway, history, store = connect(cluster), History(cluster, tmp_path / "history"), tmp_path / "store"
    for revision in range(2, 41):
        gateway.transact([delete_op(b"/app/2")]) if revision == 25 else gateway.put(b"/app/%d" % revision, b"x")
        if revision == 10:
            history.take_snapshot()
    history.read_events(2)
    history.write(store, 10, (11, 20), (21, 30), (31, 40))
    span = {"since": time_of(23), "until": time_of(27)}

    found = dcos_etcd.log(store, **span)

    assert [(group.first_revision, group.started_at, group.summary) for group in found.groups] == [
        (23, time_of(23), "2 keys created below /app/"),
        (25, time_of(25), "/app/2 deleted"),
        (26, time_of(26), "2 keys created below /app/"),
    ]
    assert found == asyncio.run(aio.log(store, **span))
    paste(f"{found.undo} --endpoints {cluster.endpoints[0]}")
    assert read_values(gateway)[b"/app/2"] == b"x"

    broken = shutil.copytree(store, tmp_path / "broken")
    for path in (*broken.glob("Incr-00000011-*"), *broken.glob("Incr-00000031-*")):
        path.write_bytes(b"damaged" * 20)
    narrow = dcos_etcd.log(broken, **span)
    assert (len(narrow.groups), narrow.warnings) == (3, ())
    whole = call_main("log", broken)
    assert (whole.returncode, whole.stderr.count("error: changes of the revisions")) == (1, 2)
    assert "/app/2 deleted" in whole.stdout

    next(store.glob("Incr-00000021-*")).unlink()
    assert "the revisions 21-30 between" in dcos_etcd.log(store).gaps[0]


@needs("programs")
def test_single_keys_json_table_and_plot(tmp_path):
    make_snapshot(path := tmp_path / "a.db", {"/a/<b>": ["1", "22", None]})

    *changes, summary = map(json.loads, call_main("log", path, "--keys", "-w", "json").stdout.splitlines())
    found = dcos_etcd.log(path)

    assert [(one["action"], one["size"]) for one in changes] == [("created", 1), ("changed", 2), ("deleted", 0)]
    assert summary["undo"] == f"dcos-etcdctl put-back {path} --deleted 4 --prefix '/a/<b>'"
    assert "/a/&lt;b&gt; deleted" in found._repr_html_()
    assert list(found.to_pandas()["deleted"]) == [0, 1]
    axes = found.plot(pytest.importorskip("matplotlib.figure").Figure().subplots())
    assert [bar.get_height() for bar in axes.containers[2]] == [0, 0, 1]
    assert {bar.get_y() for bar in axes.patches} == {0}
    assert (axes.get_ylabel(), axes.get_ylim()) == ("keys per revision\n(logarithmic scale)", (0, 10))


@pytest.mark.parametrize(
    ("flags", "part"),
    [
        (["--since", "30m"], "etcd stores no times"),
        (["--since", "soon"], "is not a time"),
        (["--since", "1m", "--until", "2m"], "--since is later than --until"),
        (["--revisions", "9-3"], "write 3-9"),
    ],
)
def test_bad_spans_are_explained(flags, part, tmp_path):
    make_snapshot(path := tmp_path / "a.db", {"/a": "1"})

    done = call_main("log", path, *flags)

    assert (done.returncode, part in done.stderr) == (2, True), done.stderr


def test_put_back_explains_a_bad_deletion(cluster, tmp_path):
    make_snapshot(path := tmp_path / "a.db", {"/a": "1"})

    for flags, part in (
        (["--deleted=2", "--delete-extra"], "--deleted cannot be used with --delete-extra"),
        (["--deleted=2", "--revision=2"], "--deleted cannot be used with --revision"),
        (["--deleted=2-"], "--deleted needs the revisions of a deletion"),
    ):
        done = call_main("put-back", path, "--prefix=/", "--dry-run", "--endpoints", cluster.endpoints[0], *flags)
        assert (done.returncode, part in done.stderr) == (2, True), done.stderr


@pytest.mark.slow
def test_undoes_a_deletion_from_before_a_restore_in_a_bucket(cluster, object_store):
    repository = dcos_etcd.Repository(f"{object_store.url}/log-restored/")
    with repository.record_in_background(**cluster.access):
        start = connect(cluster).put(b"/other", b"x")
        connect(cluster).put(b"/team/a", b"old history")
        connect(cluster).transact([delete_op(b"/team/a")])
    cluster.remove_data()
    repository.restore(**{**cluster.members[0].restore_arguments, "initial_cluster_token": "new"}, revision=start)
    cluster.start()
    wait_for_next_second()
    with repository.record_in_background(**cluster.access):
        connect(cluster).put(b"/team/b", b"new history")
        connect(cluster).transact([delete_op(b"/team/b")])

    found = repository.log(deleted=True)

    assert [(group.first_revision, group.summary) for group in found.groups] == [
        (4, "/team/a deleted"),
        (4, "/team/b deleted"),
    ]
    assert "the cluster was restored" in found.gaps[0]
    for group in found.groups:
        paste(f"{group.undo} --endpoints {cluster.endpoints[0]}")
    assert read_values(connect(cluster)) == {b"/other": b"x", b"/team/a": b"old history", b"/team/b": b"new history"}


def test_each_deletion_of_one_mistake_gets_its_command(cluster, tmp_path):
    gateway, repository = connect(cluster), dcos_etcd.Repository(tmp_path / "repository")
    keys = [b"/%d/a" % number for number in range(6)]
    for key in keys:
        gateway.put(key, b"old")
    with repository.record_in_background(**cluster.access):
        for key in keys:
            gateway.transact([delete_op(key)])

    done = call_main("log", repository.path, "--deleted")

    assert [line.split()[-1].encode() for line in done.stdout.splitlines() if " revert " in line] == keys


def test_a_rare_change_among_heartbeats_has_its_own_command(cluster, tmp_path):
    gateway = connect(cluster)
    gateway.put(b"/service/demo/config", b"good")
    for number in range(12):
        gateway.put(b"/service/demo/status", b"%d" % number)
        if number == 2:
            revision = gateway.put(b"/service/demo/config", b"bad")
    backup = dcos_etcd.backup(tmp_path / "a.db", **cluster.access).path

    found = dcos_etcd.log(backup, revisions="4-", prefix="/service/")

    summaries = ["/service/demo/status changed 11 times (routine)", "/service/demo/config changed"]
    assert [group.summary for group in found.groups] == summaries
    [mistake] = found.mistakes
    assert mistake.revert == f"dcos-etcdctl revert {backup} --revisions {revision} --exact-key /service/demo/config"
    assert "its revisions and the same `prefix`" in str(found)
    paste(f"{mistake.revert} --endpoints {cluster.endpoints[0]}")
    assert read_values(gateway) == {b"/service/demo/config": b"good", b"/service/demo/status": b"11"}


def test_only_one_lease_ends_in_one_revision(cluster, tmp_path):
    gateway, repository = connect(cluster), dcos_etcd.Repository(tmp_path / "repository")
    leases = {key: gateway.grant_lease(600) for key in (b"/ended/a", b"/dns/a", b"/dns/b")}
    for key, lease in leases.items():
        gateway.put(key, b"up", lease)
    with repository.record_in_background(**cluster.access):
        first = gateway.put(b"/other", b"") + 1
        cluster.etcdctl("lease", "revoke", f"{leases[b'/ended/a']:x}")
        gateway.transact([delete_op(b"/dns/", b"/dns0")])

    found = repository.log(revisions=f"{first}-")

    assert [(group.kind, group.prefix) for group in found.groups] == [("leased", b"/ended/a"), ("deletion", b"/dns/")]
    paste(f"{found.mistakes[0].revert} --endpoints {cluster.endpoints[0]}")
    assert {key: one.lease for key, one in gateway.read_keys().items() if one.lease} == dict(list(leases.items())[1:])
