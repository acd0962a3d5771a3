"""Python callers are advised to pass arguments, and users of the command line to pass flags."""

import re

import pytest

import dcos_etcd
from dcos_etcd import Repository, Tls, _core
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main

NOWHERE = "https://127.0.0.1:1"

CASES = {
    "at": (
        lambda: dcos_etcd.open("a.db", at="2026-01-01T00:00:00Z"),
        "omit `at`",
        "keys a.db --at 2026-01-01T00:00:00Z",
        "omit --at",
    ),
    "side": (
        lambda: dcos_etcd.compare("a.db", "a.db", at_b="2026-01-01T00:00:00Z"),
        "omit `at_b`",
        "diff a.db a.db --at-b 2026-01-01T00:00:00Z",
        "omit --at-b",
    ),
    "bump": (
        lambda: dcos_etcd.restore("a.db", data_dir="new", bump_revision=(1 << 63) - 1),
        "`bump_revision`",
        f"restore a.db --data-dir new --bump-revision {(1 << 63) - 1}",
        "--bump-revision",
    ),
    "prefix": (
        lambda: dcos_etcd.restore("a.db", data_dir="new", prefix=["/none"]),
        "`prefix` ",
        "restore a.db --data-dir new --prefix /none",
        "--prefix ",
    ),
    "tls": (
        lambda: dcos_etcd.backup("b.db", endpoints=NOWHERE, tls=Tls(cert="a.pem")),
        "`Tls.cert` needs its private key (`Tls.key`)",
        f"backup b.db --endpoints {NOWHERE} --cert a.pem",
        "--key",
    ),
    "recipient": (
        lambda: dcos_etcd.backup("b.db.age", endpoints=NOWHERE),
        'recipients="age1..."',
        f"backup b.db.age --endpoints {NOWHERE}",
        "--recipient age1...",
    ),
    "rules": (lambda: Repository("repo").prune(), "`keep_last`", "prune repo --yes", "--keep-last"),
    "times": (
        lambda: dcos_etcd.log("a.db", since="1h"),
        "omit `since` and `until`",
        "log a.db --since 1h",
        "omit --since and --until",
    ),
    "recover": (lambda: dcos_etcd.plan_recovery(hosts="a"), "`from_member`", "recover --hosts a -y", "--from-member"),
}


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "repo").mkdir()
    make_snapshot("a.db", {"/a": "1"})


@pytest.mark.parametrize(("call", "argument", "command", "flag"), CASES.values(), ids=CASES)
def test_an_error_names_what_the_caller_can_pass(call, argument, command, flag):
    assert flag in call_main(*command.split()).stderr

    with pytest.raises(dcos_etcd.EtcdError) as caught:
        call()

    assert argument in str(caught.value)
    assert not re.search("--[a-z]", str(caught.value))


def test_a_path_that_looks_like_a_flag_is_kept():
    make_snapshot("x --at y.db", {"/a": "1"})

    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"`at` needs a repository, but .*x --at y\.db is"):
        dcos_etcd.open("x --at y.db", at="2026-01-01T00:00:00Z")


def test_a_failed_command_ends_the_naming_of_flags():
    assert call_main("no-such-command").returncode == 2

    assert _core.names_arguments()
