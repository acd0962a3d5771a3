"""Tests what users type because another command or program has it."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from dcos_etcd.cli._commands.log import _ChangePrinter
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.values import config_map


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        ("snapshots", "dcos-etcdctl list REPO"),
        ("forget --keep-last 1", "dcos-etcdctl prune REPO"),
        ("ls", "dcos-etcdctl keys PATH"),
        ("snapshot list a", "dcos-etcdctl list REPO"),
        ("member list", "dcos-etcdctl diagnostic"),
        ("member remove 8e9e", "dcos-etcdctl replace-member NAME"),
        ("member add m4", "'etcdctl member add'"),
        ("member promote 8e9e", "'etcdctl member promote'"),
        ("alarm disarm", "'dcos-etcdctl defrag' frees space"),
        ("compact 3", "dcos-etcdctl defrag --compact"),
        ("restore a 20261217T060000Z-r6-0a1b2c", "--at 20261217T060000Z-r6-0a1b2c?"),
        ("-r a snapshots", "the repository is the first argument"),
        ("list --repo a", "the repository is the first argument"),
        ("restore a --include /app/", "--prefix P"),
        ("backup a --password-file f", "--recipient KEY encrypts"),
        ("prune a --older-than 7d", "--keep-within DURATION"),
        ("check a --read-data", "'dcos-etcdctl verify REPO --all'"),
        ("check a --read-data-subset=10%", "'dcos-etcdctl verify REPO --all'"),
        ("check --read-data-subset 1/5 a", "'dcos-etcdctl verify REPO --all'"),
        ("verify a --read-data", "'dcos-etcdctl verify REPO --all'"),
        ("log a -n shop", "-n NAMESPACE --history"),
        ("log a --deleted 3-5", "add --revisions"),
        ("log a --keys-only", "--keys prints"),
        ("log a --revision 3", "--revisions FIRST-LAST"),
        ("put-back a --prefix / --deleted", "--deleted FIRST-LAST"),
        ("get a key --prefix /app/", "KEY is the prefix"),
        ("keys a --only-keys", "--keys-only prints"),
        ("diff a b --keys-only", "--only-keys compares"),
        ("diff a --endpoints http://127.0.0.1:1", "give the cluster as B"),
        ("objects a -o jsonpath={.items}", "pipe -o json into jq"),
    ],
)
def test_gives_the_hint(arguments, hint):
    done = call_main(*arguments.split())

    assert done.returncode == 2
    assert hint in done.stderr.partition("\nhint: ")[2]


@pytest.mark.parametrize(
    ("command", "flag"),
    [
        ("list", "--read-data"),
        ("prune", "--keep-tag"),
        ("prune", "--keep-minutely"),
        ("prune", "--keep-within-daily"),
        ("backup", "--exclude"),
        ("backup", "--no-strict"),
        ("restore", "--path"),
    ],
)
def test_suggests_no_flag_with_another_meaning(command, flag):
    done = call_main(command, "a", flag)

    assert done.stderr.partition("\nhint: ")[2] == f"'dcos-etcdctl {command} --help' lists all flags\n"


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("--dryrun", "--dry-run"),
        ("--data-dri", "--data-dir"),
        ("--revizion", "--revision"),
        ("--initial_cluster_token", "--initial-cluster-token"),
        ("--bump", "--bump-revision"),
    ],
)
def test_suggests_the_flag_after_a_typo(typed, meant):
    assert f"hint: did you mean {meant}? " in call_main("restore", "a", typed).stderr


def test_objects_accepts_the_verb_of_kubectl(tmp_path):
    make_snapshot(path := tmp_path / "a.db", config_map("settings"))

    assert call_main("objects", path, "get", "cm", "-o", "NAME").stdout == "configmap/settings\n"


def test_objects_mentions_secrets_only_if_there_are_some(tmp_path):
    make_snapshot(path := tmp_path / "a.db", config_map("settings"))

    assert call_main("objects", path, "--json").stderr == ""


def test_log_keeps_its_columns_in_a_line_with_before(capsys):
    printer, time = _ChangePrinter(as_json=False), datetime(2026, 12, 17, tzinfo=UTC)

    for is_late in (False, True):
        printer(SimpleNamespace(time=time, is_late=is_late, revision=2, action="created", size=1, key=b"KEY"))

    assert len({line.index("KEY") for line in capsys.readouterr().out.splitlines()}) == 1
