"""Tests where an error goes in JSON output, so that no parser of a report or of an archive meets it."""

import json
from unittest import mock

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.values import config_map


@pytest.fixture(autouse=True)
def snapshot(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    make_snapshot("a.db", config_map("settings"))


@pytest.mark.parametrize(
    ("arguments", "count"), [("stats a.db --html missing/a.html", 1), ("verify missing.db a.db", 2)]
)
def test_an_error_is_a_key_of_the_last_report(arguments, count):
    done = call_main(*arguments.split(), "--json")

    report = json.loads(done.stdout.splitlines()[-1])
    assert len(done.stdout.splitlines()) == count
    assert (done.returncode, report["ok"], report["error"]["id"]) == (1, False, "file-not-found")
    assert {"revision", "valid"} & set(report)


@pytest.mark.parametrize("flags", [[], ["--unknown"]])
@pytest.mark.parametrize(
    ("arguments", "verdict", "reasons", "key"),
    [
        ("check missing/", "healthy", "alarms", "id"),
        ("diagnostic --endpoints https://127.0.0.1:1 --cacert missing.crt", "healthy", "findings", "id"),
    ],
)
def test_an_error_is_the_reason_of_a_failed_verdict(arguments, verdict, reasons, key, flags):
    report = json.loads(call_main(*arguments.split(), *flags, "--json").stdout)

    [reason] = report[reasons]
    assert (report["ok"], report[verdict], reason[key]) == (False, False, report["error"]["id"])
    assert report["error"]["message"] in reason.values()


def read_verdicts(done):
    reports = map(json.loads, done.stdout.splitlines())
    return [(one.get("path"), one["valid"], [defect["code"] for defect in one.get("defects", ())]) for one in reports]


def test_verify_reports_each_file_and_calls_no_unread_one_invalid(tmp_path):
    (tmp_path / "empty.db").touch()

    assert read_verdicts(call_main("verify", "missing.db", "a.db", "empty.db", "--json")) == [
        ("missing.db", None, ["file-not-found"]),
        ("a.db", True, []),
        ("empty.db", False, ["not-a-snapshot"]),
    ]
    assert read_verdicts(call_main("verify", "a.db", "--unknown", "--json")) == [(None, None, ["usage"])]


def test_verify_does_not_repeat_a_url_with_a_password():
    done = call_main("verify", "https://user:secret@127.0.0.1:1/a.db", "--json")

    assert (read_verdicts(done), "secret" in done.stdout) == ([(None, None, ["invalid-argument"])], False)


def test_verify_reports_the_file_at_which_it_is_ended():
    with mock.patch("dcos_etcd._commands.verify.verify", side_effect=[dcos_etcd.verify("a.db"), SystemExit(143)]):
        done = call_main("verify", "a.db", "b.db", "--json")

    assert read_verdicts(done) == [("a.db", True, []), ("b.db", None, ["terminated"])]


def test_an_error_is_the_failure_of_a_drill():
    report = json.loads(call_main("drill", "missing.db", "--json").stdout)

    assert report["failure"] == report["error"]["message"]


def test_nothing_follows_the_json_of_kubectl():
    done = call_main("objects", "a.db", "cm", "settings", "other", "-n", "shop", "--json")

    assert (done.returncode, set(json.loads(done.stdout))) == (1, {"apiVersion", "items", "kind", "metadata"})


@pytest.mark.parametrize(
    ("arguments", "name"),
    [
        ("objects a.db cm other -n shop", "object-not-found"),
        ("get a.db other", "key-not-found"),
        ("get a.db other --history", "key-not-found"),
        ("diff a.db http://127.0.0.1:1", "no-endpoint-available"),
        ("unknown", "usage"),
        ("list a --env-file missing", "usage"),
    ],
)
def test_names_the_cause(arguments, name):
    assert json.loads(call_main(*arguments.split(), "--json").stdout)["error"]["id"] == name


@pytest.mark.parametrize("flag", ["--endpoints=http://127.0.0.1:1", "--unknown"])
def test_no_error_takes_the_place_of_an_archive(flag):
    done = call_main("backup", "-", flag, "--json")

    assert (done.stdout, json.loads(done.stderr.splitlines()[-1])["ok"]) == ("", False)


@pytest.mark.parametrize(
    ("error", "status", "name"),
    [(KeyboardInterrupt(), 130, "interrupted"), (SystemExit(143), 143, "terminated"), (TypeError(), 1, "internal")],
)
def test_signals_and_bugs_give_an_object(error, status, name):
    with mock.patch("dcos_etcd._commands.verify.status", side_effect=error):
        done = call_main("status", "a.db", "--json")

    assert (done.returncode, json.loads(done.stdout)["error"]["id"]) == (status, name)
