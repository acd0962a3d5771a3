"""Holds every command to the common rules: help, formats, `--dry-run`, and the verdict and errors in JSON."""

import json
import shlex
from pathlib import Path
from unittest import mock

import pytest

import dcos_etcd
from dcos_etcd._base.output.printable import PrintableReport
from dcos_etcd.cli._parsing.help import COMMANDS, GROUPS
from dcos_etcd.cli._parsing.parser import build_command_parser, parse_command_line
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.kubernetes.values import config_map

CASES = {
    "backup": "new.tar.zst CLUSTER --ping-url http://127.0.0.1:1/",
    "record": "new CLUSTER",
    "copy": "repo/ new/ --textfile new.prom",
    "list": "repo/",
    "prune": "repo/ --keep-last 1 --yes",
    "pin": "repo/ NEWEST --reason upgrade",
    "unpin": "repo/ NEWEST",
    "diagnostic": "CLUSTER --html new.html",
    "check": "repo/ --textfile new.prom",
    "status": "a.db",
    "verify": "repo/",
    "drill": "repo/ --members 1",
    "recover": "repo/ --hosts m1 --ssh false --yes",
    "replace-member": "m1 --hosts m2 --ssh false --yes",
    "restore": "a.db --data-dir new",
    "export": "a.db new.db",
    "files": "a.db",
    "defrag": "CLUSTER --yes",
    "log": "a.db",
    "revert": "repo/ --revisions 3 CLUSTER --yes",
    "diff": "a.db repo/",
    "put-back": "a.db --prefix /app/ CLUSTER --yes",
    "keys": "a.db",
    "get": "a.db /app/a",
    "stats": "a.db --html new.html",
    "objects": "objects.db configmaps",
    "serve": "objects.db --kubeconfig new.kubeconfig",
    "install-etcd": "3.6.999 --mirror file:///missing",
    "completion": "bash",
}
"""Arguments with which each command makes all the changes that it can make."""

READ_ONLY = {"list", "status", "log", "diff", "keys", "get", "objects", "completion"}
WITHOUT_FORMAT = {"record", "serve", "completion"}
WITHOUT_REPORT = {"status", "keys", "get", "objects"}
OVER_SSH = ["recover", "replace-member"]
FORMATTED = [command for command in COMMANDS if command not in WITHOUT_FORMAT]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.etcdctl("put", "/app/a", "old")
        cluster.etcdctl("put", "/app/a", "new")
        yield cluster


@pytest.fixture
def call(cluster, tmp_path, monkeypatch):
    """Runs the case of a command with more arguments, in a directory with its files."""
    monkeypatch.chdir(tmp_path)
    make_snapshot("a.db", {"/app/a": "other"})
    make_snapshot("objects.db", config_map("settings"))
    dcos_etcd.backup("repo/", **cluster.access)
    dcos_etcd.backup("repo/", **cluster.access)
    newest = dcos_etcd.Repository("repo/").list().snapshots[-1].name
    dcos_etcd.Repository("repo/").pin(newest, "audit")

    def call(command, *more):
        words = CASES[command].replace("CLUSTER", shlex.join(cluster_flags(cluster.access))).replace("NEWEST", newest)
        return call_main(command, *shlex.split(words), *more)

    return call


def read_state(cluster):
    files = {path: path.is_file() and path.read_bytes() for path in Path().rglob("*")}
    return files, cluster.etcdctl_json("get", "", "--prefix")["header"]["revision"]


def read_examples(command):
    lines = call_main(command, "--help").stdout.partition("\nexamples:\n")[2].partition("\n\n")[0].splitlines()
    return [shlex.split(line)[1:] for line in lines]


def test_the_help_begins_with_examples_and_the_endpoints():
    text = call_main("backup", "--help").stdout

    assert "examples:" in text.splitlines()[:10]
    assert next(line.split()[0] for line in text.splitlines() if line.startswith("  -")) == "--endpoints"


def test_help_lists_each_command_in_its_group():
    text = call_main("--help").stdout

    for job, group in GROUPS.items():
        lines = text.partition(f"\n{job}:\n")[2].partition("\n\n")[0].splitlines()
        assert [line.split()[0] for line in lines] == list(group)


@pytest.mark.parametrize("command", COMMANDS)
def test_the_examples_parse(command):
    examples = read_examples(command)

    assert {parse_command_line(words).command[0] for words in examples} == {command}


@pytest.mark.parametrize("command", COMMANDS)
def test_all_spellings_choose_json(command):
    assert ("-w" in build_command_parser(command)._option_string_actions) == (command in FORMATTED)
    words = read_examples(command)[0]
    for spelling in ("-w JSON", "-o json", "-oJson", "--output=json", "--write-out=jsoN", "--json", "-w table --json"):
        assert (
            parse_command_line([*spelling.split(), *(one for one in words if one not in ("-o", "yaml"))]).write_out
            == "json"
        )
        if command in FORMATTED:
            assert parse_command_line([*words, *spelling.split()]).write_out == "json"


@pytest.mark.parametrize("command", COMMANDS)
def test_a_dry_run_changes_nothing(command, call, cluster):
    before = read_state(cluster)

    done = call(command, "--dry-run")

    assert read_state(cluster) == before
    if command in READ_ONLY:
        assert (done.returncode, "changes nothing; leave the flag out" in done.stderr) == (2, True)
        call(command)
        assert read_state(cluster) == before
    else:
        assert done.returncode == (command in OVER_SSH), done.stderr
        assert "did not get the result" not in done.stderr
        assert command in OVER_SSH or done.stdout or "would" in done.stderr


@pytest.mark.parametrize("command", OVER_SSH)
def test_a_dry_run_wins_over_yes(command, call):
    plan = mock.Mock(problems=(), _list_risks=tuple, **{"_printable.return_value": PrintableReport("", ())})
    planner = {"recover": "recover.plan_recovery", "replace-member": "replace_member.plan_replacement"}[command]

    with mock.patch(f"dcos_etcd.cli._commands.{planner}", return_value=plan):
        done = call(command, "--dry-run")

    assert (done.returncode, plan.apply.called) == (0, False)
    assert done.stdout.endswith("to carry out this plan, replace --dry-run by --ask or --yes\n")


@pytest.mark.parametrize("command", FORMATTED)
def test_the_verdict_is_the_exit_status(command, call):
    done = call(command, "--json", *["--dry-run"] * (command in ("put-back", "revert", "install-etcd")))

    last = json.loads(done.stdout if command == "objects" else done.stdout.splitlines()[-1])
    assert done.returncode == (command in (*OVER_SSH, "diff")), done.stderr
    assert last.get("ok") is (None if command in WITHOUT_REPORT else done.returncode == 0)
    assert ("error" in last) == (command in OVER_SSH)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_usage_error_is_an_object(command):
    done = call_main(*read_examples(command)[0], "--unknown", "-o", "JSON")

    hint = done.stderr.splitlines()[-1].removeprefix("hint: ")
    error = {"id": "usage", "message": "unknown flag: --unknown", "hint": hint}
    report = json.loads(done.stdout)
    assert (done.returncode, report.pop("ok"), report.pop("error")) == (2, False, error)
    assert bool(report) == (command in {"check", "diagnostic", "drill", "verify"})


@pytest.mark.parametrize("command", FORMATTED)
def test_a_failure_is_one_object(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    words = CASES[command].replace("CLUSTER", "--endpoints http://127.0.0.1:1").split()

    done = call_main(command, *words, ETCDCTL_WRITE_OUT="Json")

    found = json.loads(done.stdout)
    assert (done.returncode > 0, found["ok"]) == (True, False)
    if command != "diagnostic":  # its report is about the failure
        ids = ("failed",) if command == "install-etcd" else ("file-not-found", "no-endpoint-available", "recovery")
        assert found["error"]["id"] in ids, found
        assert found["error"]["message"].split()[0] in done.stderr
