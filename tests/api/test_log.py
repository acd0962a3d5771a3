"""The log of the core in Python's `logging`."""

import asyncio
import logging
import re
import threading
import time
from datetime import timedelta

import pytest

import dcos_etcd
from dcos_etcd import _core, aio
from dcos_etcd.testing import make_snapshot
from support.command_line import run_program
from support.stores.fake_backups import add_fake_backup, add_fake_changes
from support.stores.http_server import FixedAnswerServer, raw_answer
from support.waiting import wait_until

DEAD = "http://127.0.0.1:1"

each_style = pytest.mark.parametrize(
    "call",
    [
        lambda name, *args, **kwargs: getattr(dcos_etcd, name)(*args, **kwargs),
        lambda name, *args, **kwargs: asyncio.run(getattr(aio, name)(*args, **kwargs)),
    ],
    ids=["blocking", "aio"],
)


@pytest.fixture
def snapshot(tmp_path):
    make_snapshot(tmp_path / "etcd.db", {"key": "value"})
    return tmp_path / "etcd.db"


@each_style
def test_a_logger_gets_the_records_of_its_topic_and_level(call, snapshot, tmp_path, caplog):
    caplog.set_level(logging.DEBUG, "dcos_etcd.restore.timing")

    call("restore", snapshot, data_dir=tmp_path / "data")

    assert {(record.name, record.levelno) for record in caplog.records} == {("dcos_etcd.restore.timing", logging.DEBUG)}
    assert len(caplog.messages) == 6
    assert caplog.messages[-1].startswith("moving the directory into place took ")


@each_style
def test_records_arrive_before_the_error(call, tmp_path, caplog):
    caplog.set_level(logging.DEBUG, "dcos_etcd")

    with pytest.raises(dcos_etcd.EtcdError):
        call("backup", tmp_path / "etcd.db", endpoints=DEAD)

    assert any(message.startswith(f"can't connect to {DEAD}: ") for message in caplog.messages)
    assert caplog.messages[-1].startswith("choosing a member failed after ")


def test_info_has_no_timings(etcd, tmp_path, caplog):
    caplog.set_level(logging.INFO, "dcos_etcd")

    dcos_etcd.verify(dcos_etcd.Repository(tmp_path).backup(keep_last=1, **etcd.access))

    assert any(message.startswith("saved ") for message in caplog.messages)
    assert [message for message in caplog.messages if " took " in message] == []


def test_a_record_has_the_time_at_which_the_core_made_it(snapshot, caplog):
    caplog.set_level(logging.DEBUG, "dcos_etcd")
    dcos_etcd.status(snapshot)
    caplog.clear()
    before = time.time()
    task = _core.verify_snapshot(str(snapshot), identities=_core.read_identities([]), skip_hash_check=False)
    task.start(pauses=False)
    wait_until(lambda: not task.is_running())
    after = time.time()

    dcos_etcd.status(snapshot)

    [record] = [record for record in caplog.records if re.match(r"verifying .*took ", record.message)]
    assert before <= record.created <= after


def test_the_recorder_logs_its_notices_while_it_runs(etcd, tmp_path, caplog):
    caplog.set_level(logging.DEBUG, "dcos_etcd.record")
    notices = []

    with dcos_etcd.Repository(tmp_path).record_in_background(on_notice=notices.append, **etcd.access):
        etcd.put("key", "value")
        # The thread that writes the change files makes this record.
        wait_until(lambda: any(message.startswith("saved ") for message in caplog.messages))
        wait_until(lambda: any(notice.startswith("backup: ") for notice in notices))

    assert [record.message for record in caplog.records if record.levelno >= logging.INFO] == notices
    assert threading.get_ident() not in {record.thread for record in caplog.records}


def test_a_retry_of_a_store_is_a_warning(monkeypatch, caplog):
    busy, empty = iter([raw_answer(503)]), raw_answer(200, "<ListBucketResult></ListBucketResult>")
    with FixedAnswerServer() as store:
        store.answer_with = lambda path, _: next(busy, empty) if "list-type" in path else raw_answer(404)
        for name, value in {"ENDPOINT_URL": store.url, "ACCESS_KEY_ID": "id", "SECRET_ACCESS_KEY": "key"}.items():
            monkeypatch.setenv(f"AWS_{name}", value)
        with pytest.raises(dcos_etcd.EtcdError, match="without a complete backup"):
            dcos_etcd.verify("s3://backups/etcd/")

    [(name, level, message)] = caplog.record_tuples
    assert (name, level) == ("dcos_etcd.storage", logging.WARNING)
    assert message.startswith(f"GET 127.0.0.1:{store.server_port}/backups: 503 ")


def test_nothing_is_printed_unless_logging_is_configured(etcd):
    program = """
        import logging, sys, dcos_etcd
        dcos_etcd.member_list(endpoints=sys.argv[1:])
        print("configured", file=sys.stderr)
        logging.basicConfig(format="%(message)s")
        dcos_etcd.member_list(endpoints=sys.argv[1:])
    """

    assert run_program(program, DEAD, *etcd.endpoints).stderr == f"configured\nskipping {DEAD}\n"


def test_waiting_records_stay_in_the_parent_until_it_ends(snapshot):
    program = """
        import logging, os, sys, dcos_etcd
        from dcos_etcd import _core
        logging.basicConfig(level=logging.DEBUG, stream=sys.stdout, format="%(message)s")
        dcos_etcd.status(sys.argv[1])
        task = _core.verify_snapshot(sys.argv[1], identities=_core.read_identities([]), skip_hash_check=False)
        task.start(pauses=False)
        task.wait()
        if os.fork():
            os.wait()
        else:
            dcos_etcd.status(sys.argv[1])
    """

    words = [line.split()[0] for line in run_program(program, snapshot).stdout.splitlines() if " took " in line]

    assert [word for word in words if word in ("reading", "verifying")] == ["reading", "reading", "verifying"]


def test_a_rejected_file_is_a_warning(tmp_path, caplog):
    add_fake_backup(tmp_path, timedelta(hours=1))
    add_fake_changes(tmp_path, timedelta(minutes=1), "r2-r9")
    [file] = tmp_path.glob("changes/*")
    file = file.rename(file.with_suffix(""))

    dcos_etcd.Repository(tmp_path).list()

    warnings = [message for _, level, message in caplog.record_tuples if level == logging.WARNING]
    assert any(message.startswith(f"rejected {file}: it has the defect ") for message in warnings)
