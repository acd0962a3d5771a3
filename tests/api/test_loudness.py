"""A Python program hears of the warnings of results, and of the failures of services."""

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import run_program
from support.etcd.flags import QUICK_START
from support.stores.age import KEYS
from support.stores.backups import save
from support.waiting import wait_for_next_second


@pytest.fixture
def encrypted(etcd, tmp_path):
    dcos_etcd.backup(tmp_path, recipients=KEYS[0].public, **etcd.access)
    return tmp_path


@pytest.mark.parametrize(
    ("code", "status"),
    [
        ("repository.backup(**access)", 1),
        ("import asyncio; asyncio.run(dcos_etcd.aio.backup(repository, **access))", 1),
        ("import logging; logging.basicConfig(); repository.backup(keep_last=9, **access)", 1),
        ("repository.record(on_notice=lambda text: text.startswith('warning') and sys.exit(), **access)", 0),
    ],
    ids=["plain", "aio", "configured", "recorder"],
)
def test_a_dropped_recipient_is_printed_once(etcd, encrypted, code, status):
    program = f"""
        import sys, warnings, dcos_etcd
        warnings.simplefilter("error")
        repository = dcos_etcd.Repository(sys.argv[1])
        access = dict(endpoints=sys.argv[2:], recipients="{KEYS[1].public}")
        {code}
    """

    done = run_program(program, encrypted, *etcd.endpoints)

    assert (done.returncode, done.stderr.count("[recipient-dropped]")) == (status, 1)


def test_a_failed_run_of_a_service_is_printed(tmp_path):
    program = """
        import sys, dcos_etcd
        dcos_etcd.backup(sys.argv[1], every="1h", endpoints="http://127.0.0.1:1", on_report=lambda _: sys.exit())
    """

    assert run_program(program, tmp_path).stderr.count("[backup-failed]") == 1


def test_lost_data_is_printed_unless_its_python_warning_is_filtered(tmp_path):
    program = """
        import sys, warnings, dcos_etcd
        warnings.simplefilter("ignore")
        dcos_etcd.open(sys.argv[1], at=sys.argv[3]).close()
        print("restoring", file=sys.stderr)
        dcos_etcd.restore(sys.argv[1], data_dir=sys.argv[2], at=sys.argv[3], accept="emptied-cluster")
    """
    with Cluster(1, extra_args=QUICK_START) as cluster:
        for number in range(12):
            cluster.put(f"/app/{number}", "value")
        dcos_etcd.backup(f"{tmp_path}/repo/", **cluster.access)
        cluster.remove_data()
        cluster.start()
        wait_for_next_second()
        save(f"{tmp_path}/repo/", **cluster.access)

    printed = run_program(program, tmp_path / "repo", tmp_path / "data", wait_for_next_second().isoformat()).stderr

    assert printed.startswith("restoring\nwarning: ")
    assert "lost its data" in printed
