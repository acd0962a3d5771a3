"""The cause of a failed unit, from lines that etcd 3.4 to 3.7 and systemd 252 have logged."""

import json

import pytest

from dcos_etcd._machine import server_log

STARTING = (None, "Starting etcd.service - etcd - highly-available key value store...")
EXITED = (None, "etcd.service: Main process exited, code=exited, status=1/FAILURE")
BEFORE_START = (None, "etcd.service: Control process exited, code=exited, status=3/NOTIMPLEMENTED")
CONSOLE = (
    6,
    '2026-01-01T00:00:00.0Z\tfatal\tetcdmain/etcd.go:204\tdiscovery failed\t{"error": "open /a.crt: no such file"}',
)
DENIED = (6, '{"level":"panic","msg":"failed to open database","error":"open /db: permission denied"}')
OUT_OF_RANGE = "panic: tocommit(9) is out of range [lastIndex(3)]. Was the raft log corrupted, truncated, or lost?"


@pytest.mark.parametrize(
    ("lines", "cause", "is_crash"),
    [
        ([STARTING, CONSOLE, EXITED], "discovery failed: open /a.crt: no such file", False),
        ([STARTING, CONSOLE, EXITED, STARTING], "discovery failed: open /a.crt: no such file", False),
        ([STARTING, CONSOLE, EXITED, STARTING, BEFORE_START], f"systemd: {BEFORE_START[1]}", False),
        ([STARTING, (6, OUT_OF_RANGE), EXITED], OUT_OF_RANGE, True),
        ([STARTING, (6, "fatal error: fault"), EXITED], "fatal error: fault", False),
        (
            [STARTING, DENIED, (6, "panic: failed to open database"), EXITED],
            "panic: failed to open database: open /db: permission denied",
            False,
        ),
        ([STARTING, CONSOLE, EXITED, STARTING, (6, "ready to serve client requests")], None, False),
    ],
)
def test_the_last_failure_counts_and_only_a_panic_about_the_data_is_a_crash(lines, cause, is_crash, monkeypatch):
    monkeypatch.setattr(server_log, "read_unit_log", lambda *_: lines)

    found = server_log.find_unit_cause("etcd.service", 0)

    assert (found, server_log.is_crash(found)) == (cause, is_crash)


@pytest.mark.parametrize(
    ("line", "is_crash"),
    [
        ("panic: freepages: failed to get all reachable pages (page 3: multiple references)", True),
        ("panic: 8e9e05c52164694d state.commit 9 is out of range [0, 3]", True),
        ("discovery failed: 8e9e05c52164694d found data inconsistency with peers", False),
        ("panic: illegal v2store content: detected disallowed custom content in v2store", False),
        ("panic: runtime error: index out of range [0] with length 0", False),
        ("panic: unrecognized level: loud", False),
    ],
)
def test_only_known_errors_of_storage_and_raft_count_against_the_data(line, is_crash):
    assert server_log.is_crash(line) == is_crash


def test_the_log_of_a_pod_under_docker_is_read(tmp_path, monkeypatch):
    log = tmp_path / "0.log"
    log.write_text(json.dumps({"log": f"{OUT_OF_RANGE}\n", "stream": "stderr"}) + "\n")
    monkeypatch.setattr(server_log, "list_pod_logs", lambda _: [log])

    assert server_log.find_pod_cause(0) == OUT_OF_RANGE


def test_of_mere_warnings_the_three_most_frequent_are_shown():
    messages = ["slow fdatasync"] * 4 + ["took too long"] * 3 + ["heartbeat"] * 2 + ["request stats"]

    cause = server_log.find_output_cause(json.dumps({"level": "warn", "msg": text}) for text in messages)

    assert cause == "slow fdatasync; took too long; heartbeat"


def test_a_crash_on_a_shorter_raft_log_was_about_other_data():
    assert [server_log.is_crash(OUT_OF_RANGE, last_index) for last_index in (3, 9)] == [True, False]


@pytest.mark.parametrize(
    ("starts", "created", "has_begun_anew"),
    [
        (["starting", "restarting", "starting"], 2, True),
        (["starting", "starting", "restarting"], 0, False),
        (["starting", "starting", "starting", "restarting"], 1, True),
        (["starting", "starting", "restarting"], None, True),
    ],
    ids=["lost", "corrected", "lost-and-corrected", "unknown"],
)
def test_a_start_without_data_counts_only_if_it_has_created_the_data_in_place(
    starts, created, has_begun_anew, monkeypatch
):
    lines = [(6, f"{start} local member ab12") for start in starts]
    monkeypatch.setattr(server_log, "read_unit_log", lambda _unit, since, *_: lines[since:])

    assert server_log.has_begun_anew("etcd.service", "ab12", 0, created) == has_begun_anew
