"""Tests what users type because another command or program has it."""

from datetime import datetime, timezone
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


def test_objects_accepts_the_verb_of_kubectl(tmp_path):
    make_snapshot(path := tmp_path / "a.db", config_map("settings"))

    assert call_main("objects", path, "get", "cm", "-o", "NAME").stdout == "configmap/settings\n"


def test_objects_warns_if_only_a_variable_makes_it_print_everything(tmp_path):
    make_snapshot(path := tmp_path / "a.db", config_map("settings"))

    assert "also Secrets" in call_main("objects", path, ETCDCTL_WRITE_OUT="json").stderr
    assert call_main("objects", path, "--json").stderr == ""


def test_log_keeps_its_columns_in_a_line_with_before(capsys):
    printer, time = _ChangePrinter(as_json=False), datetime(2026, 12, 17, tzinfo=timezone.utc)

    for is_late in (False, True):
        printer(SimpleNamespace(time=time, is_late=is_late, revision=2, action="created", size=1, key=b"KEY"))

    assert len({line.index("KEY") for line in capsys.readouterr().out.splitlines()}) == 1
