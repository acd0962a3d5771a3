"""Tests the warning about Calico's addresses, and the steps of the guide, with keys in the format of Calico 3.14."""

import json
import os
import shlex
import tempfile

import pytest

import dcos_etcd
from dcos_etcd._cluster.recover.export import export_member, export_snapshot
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, cluster_flags
from support.docs.documents import read_code_blocks
from support.etcd.gateway import connect, delete_op
from support.exports import pack
from support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

BLOCK = b"/calico/ipam/v2/assignment/ipv4/block/172.29.1.0-26"
POOL = b"/calico/resources/v3/projectcalico.org/ippools/calico"


def block(*holders, affinity="host:agent-1"):
    """Return a block whose first addresses belong to these containers. `None` is a free address."""
    names = sorted(filter(None, holders))
    allocations = [None if name is None else names.index(name) for name in holders]
    fields = {
        "cidr": "172.29.1.0/26",
        "affinity": affinity,
        "allocations": allocations + [None] * (64 - len(holders)),
        "attributes": [{"handle_id": name, "secondary": None} for name in names] or None,
    }
    return json.dumps(fields).encode()


def count_warnings(result):
    return sum("can be given out again" in problem.message for problem in result.problems)


def back_up(cluster, path):
    return dcos_etcd.backup(path, **cluster.access).path


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, 1),
        ({"dry_run": True}, 1),
        ({"prefix": "/calico/"}, 1),
        ({"prefix": "/calico/resources/"}, 0),
        ({"exclude_prefix": "/calico/ipam/"}, 0),
        ({"revision": 2}, 0),
    ],
)
def test_restore_warns_if_it_restores_assignments(tmp_path, options, expected):
    make_snapshot(tmp_path / "made.db", {POOL: b"{}", BLOCK: block("web")})

    report = dcos_etcd.restore(tmp_path / "made.db", data_dir=tmp_path / "data", **options)

    assert count_warnings(report) == expected


def test_restore_finds_one_block_among_many_keys(tmp_path):
    keys = [(b"/other/%d" % number, b"x" * 100) for number in range(5000)]
    make_snapshot(tmp_path / "with.db", dict([*keys[:2500], (BLOCK, block("web")), *keys[2500:]]))
    make_snapshot(tmp_path / "without.db", dict([*keys, (POOL, b"{}")]))

    reports = [dcos_etcd.restore(tmp_path / f"{name}.db", data_dir=tmp_path / name) for name in ("with", "without")]

    assert list(map(count_warnings, reports)) == [1, 0]


def test_the_data_of_recover_has_the_warning_unless_it_is_from_a_member(cluster, tmp_path):
    connect(cluster).put(BLOCK, block("web"))
    backup = back_up(cluster, tmp_path / "etcd.tar.zst")
    [member] = cluster.members
    member.stop()

    with tempfile.NamedTemporaryFile() as first, tempfile.NamedTemporaryFile() as second:
        assert count_warnings(pack(export_snapshot(backup, first))) == 1
        assert count_warnings(pack(export_member(member.data_dir, second))) == 0


def test_put_back_warns_if_it_writes_older_assignments(cluster, tmp_path):
    gateway = connect(cluster)
    gateway.put(POOL, b"old")
    gateway.put(BLOCK, block("web"))
    backup = back_up(cluster, tmp_path / "before.tar.zst")

    def count(path=backup, **options):
        return count_warnings(dcos_etcd.plan_put_back(path, **{"prefix": "/calico/", **options}, **cluster.access))

    gateway.put(POOL, b"new")
    assert count() == 0
    gateway.put(BLOCK, block("web", "newer"))
    assert (count(), count(missing=True), count(prefix="/calico/resources/")) == (1, 0, 0)
    deletion = gateway.transact([delete_op(BLOCK)])
    assert count(back_up(cluster, tmp_path / "after.tar.zst"), deleted=(deletion, deletion)) == 0

    done = call_main("put-back", backup, "--prefix", "/calico/", "--missing", "--yes", *cluster_flags(cluster.access))

    assert (done.returncode, done.stderr.count("can be given out again")) == (0, 1)


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        pytest.param([None], 0, id="deleted"),
        pytest.param([block("web", "db", affinity=None)], 0, id="pool deleted"),
        pytest.param([block(None, "db"), block(), None], 0, id="node deleted"),
        pytest.param([block("web", "db", "api")], 1, id="new container"),
        pytest.param([block(None, "db"), block("newer", "db")], 1, id="address used again"),
        pytest.param([block("web", "db", "api"), block("web", "db", affinity=None)], 0, id="container has ended"),
        pytest.param([block("web", "db", "api"), None], 1, id="new container and deletion"),
    ],
)
def test_revert_stops_only_if_a_container_loses_its_address(cluster, tmp_path, values, expected):
    gateway = connect(cluster)
    first = gateway.put(BLOCK, block("web", "db")) + 1
    for value in values:
        last = gateway.transact([delete_op(BLOCK)]) if value is None else gateway.put(BLOCK, value)
    backup = back_up(cluster, tmp_path / "after.tar.zst")

    if expected:
        with pytest.raises(dcos_etcd.RiskError, match="addresses-freed"):
            dcos_etcd.revert(backup, revisions=(first, last), **cluster.access)
    options = {"accept": ["addresses-freed"] * expected, **cluster.access}
    open_plan = dcos_etcd.plan_revert(backup, revisions=f"{first}-", **options)
    report = dcos_etcd.revert(backup, revisions=(first, last), **options)

    assert (count_warnings(open_plan), count_warnings(report)) == (expected, expected)
    assert gateway.read_keys()[BLOCK].value == block("web", "db")


def test_revert_warns_about_a_block_of_an_unknown_format_if_the_span_has_no_end(cluster, tmp_path):
    gateway = connect(cluster)
    gateway.put(BLOCK, b"old")
    change = gateway.put(BLOCK, b"new")
    backup = back_up(cluster, tmp_path / "after.tar.zst")

    plans = [dcos_etcd.plan_revert(backup, revisions=span, **cluster.access) for span in (f"{change}-", str(change))]

    assert list(map(count_warnings, plans)) == [1, 0]


def test_a_network_policy_is_a_plain_key_although_kubernetes_has_that_kind(cluster, tmp_path):
    gateway, policies = connect(cluster), {}
    for name in ("default.allow-db", "default.allow-web"):
        metadata = {"name": name, "namespace": "default"}
        value = json.dumps({"kind": "NetworkPolicy", "apiVersion": "projectcalico.org/v3", "metadata": metadata})
        key = f"/calico/resources/v3/projectcalico.org/networkpolicies/default/{name}".encode()
        policies[key] = value.encode()
        gateway.put(key, policies[key])
    gateway.transact([delete_op(key)])
    [operation] = dcos_etcd.log(back_up(cluster, tmp_path / "after.tar.zst")).operations

    report = dcos_etcd.revert(operation, kubeconfig=os.devnull, **cluster.access)

    assert [(step.key, step.resource) for step in report.done] == [(key, None)]
    assert {key: entry.value for key, entry in gateway.read_keys().items()} == policies


def test_the_steps_of_the_guide_undo_a_deleted_pool(cluster, tmp_path):
    gateway, repository = connect(cluster), dcos_etcd.Repository(tmp_path / "repository")
    gateway.put(POOL, b'{"disabled": false}')
    gateway.put(BLOCK, block("web"))
    with repository.record_in_background(**cluster.access):
        first = gateway.put(POOL, b'{"disabled": true}')
        gateway.put(BLOCK, block("web", affinity=None))
        last = gateway.transact([delete_op(POOL)])

    for step in read_code_blocks(ROOT / "docs/guide/undo-calico.md"):
        text = step.text.replace("/var/backups/etcd/", str(repository.path)).replace("380-395", f"{first}-{last}")
        _shell, _program, *words = shlex.split(text.replace("\\\n", ""), comments=True)
        done = call_main(*words, *(cluster_flags(cluster.access) if words[0] == "revert" else ()))
        assert done.returncode == 0, done.stderr

    values = {key: entry.value for key, entry in gateway.read_keys().items()}
    assert values == {POOL: b'{"disabled": false}', BLOCK: block("web")}
