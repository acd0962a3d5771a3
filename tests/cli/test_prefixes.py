"""Tests that several prefixes add up in each command that has `--prefix`."""

import json

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS, LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, put_op

KEYS = {"/a/1": "1", "/a/2": "2", "/b/1": "3", "/c/1": "4", "/d/1": "5"}
# Not sorted, with a prefix that another one contains, and one without keys.
FLAGS = ("--prefix=/c/", "--prefix=/a/", "--prefix=/a/1", "--prefix=/bb/")


@pytest.fixture
def snapshot(tmp_path):
    make_snapshot(tmp_path / "a.db", KEYS)
    return tmp_path / "a.db"


def test_keys_and_stats(snapshot):
    assert call_main("keys", snapshot, *FLAGS, "--keys-only").stdout.split() == ["/a/1", "/a/2", "/c/1"]
    assert call_main("keys", snapshot, "/d/", "--prefix=/b/", "--keys-only").stdout.split() == ["/b/1", "/d/1"]
    limited = call_main("keys", snapshot, "--prefix=/b/", "--prefix=/c/", "--prefix=/d/", "--limit=2", "--keys-only")
    assert limited.stdout.split() == ["/b/1", "/c/1"]

    stats = json.loads(call_main("stats", snapshot, *FLAGS, "-w", "json").stdout)
    assert {group["prefix"]: group["keys"] for group in stats["prefixes"]} == {"/a/": 2, "/c/": 1}
    assert stats["total"]["keys"] == 3


def test_diff_and_put_back(snapshot):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        gateway.transact([put_op(key, b"live") for key in (b"/a/1", b"/a/9", b"/b/9", b"/bb/9", b"/c/9", b"/e/9")])

        found = dcos_etcd.compare(
            snapshot, cluster.endpoints, prefix=["/c/", "/a/", "/a/1", "/bb/"], values=True, **LONG_TIMEOUTS
        )
        assert [(one.key, one.change) for one in found.keys] == [
            (b"/a/1", "value"),
            (b"/a/2", "removed"),
            (b"/a/9", "added"),
            (b"/bb/9", "added"),
            (b"/c/1", "removed"),
            (b"/c/9", "added"),
        ]
        assert (found.counts.keys_a, found.counts.keys_b, found.compared) == (3, 4, ("keys",))
        lines = call_main(
            "diff", snapshot, cluster.endpoints[0], *FLAGS, *LONG_TIMEOUT_FLAGS, "-w", "json"
        ).stdout.splitlines()
        assert [json.loads(line)["key"].encode() for line in lines[:-1]] == [one.key for one in found.keys]

        put_back = ("put-back", snapshot, "--delete-extra", "--yes", *cluster_flags(cluster.access))
        assert '"/a/1" is inside the prefix "/a/"' in call_main(*put_back, *FLAGS).stderr
        result = call_main(*put_back, *(flag for flag in FLAGS if flag != "--prefix=/a/1"))

        assert result.returncode == 0, result.stderr
        values = {key: entry.value for key, entry in gateway.read_keys().items()}
        assert values == {b"/a/1": b"1", b"/a/2": b"2", b"/b/9": b"live", b"/c/1": b"4", b"/e/9": b"live"}


def test_an_empty_list_does_not_mean_all_keys(snapshot):
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="the list is empty"):
        dcos_etcd.put_back(snapshot, "http://127.0.0.1:1", prefix=[], delete_extra=True)


def test_diff_names_what_it_has_left_out(snapshot):
    report = call_main("diff", snapshot, snapshot, "--prefix=/a/", "--prefix=/c/", "--ignore-rewritten").stdout

    lines = [" ".join(line.split()) for line in report.splitlines()]
    assert {"only with prefix: /a/", "only with prefix: /c/", "rewritten: counted as unchanged"} < set(lines)
    assert "only with" not in call_main("diff", snapshot, snapshot).stdout
