"""Users freeze the clock in their tests. Each wait must still end."""

import inspect
import signal
import subprocess
import tempfile

import pytest
from freezegun import freeze_time

import dcos_etcd
from dcos_etcd._calls.programs import run_program
from dcos_etcd._commands.drill.leftovers import DIRECTORY_PREFIX, delete_leftovers
from dcos_etcd._servers import member as member_module
from dcos_etcd.testing import Cluster, NotReadyError
from support import command_line
from support.etcd.flags import QUICK_START


@pytest.fixture(autouse=True)
def loaded_package():
    """Modules that are first imported during a freeze would keep freezegun's classes in all later tests."""
    inspect.getmembers(dcos_etcd)


def test_a_cluster_and_a_drill_work_during_and_after_a_freeze(tmp_path):
    """In a new process, some models are imported before the freeze, and others get freezegun's `datetime`."""
    program = f"""if True:
        import dcos_etcd, freezegun
        from dcos_etcd import DrillResult
        repository = "{tmp_path}/backups/"
        with freezegun.freeze_time("2001-01-01"):
            with dcos_etcd.testing.Cluster(1, tls=True, extra_args={QUICK_START}) as cluster:
                cluster.put("key", "value")
                dcos_etcd.backup(repository, **cluster.access)
            result = dcos_etcd.drill(repository, members=1)
        [stored] = dcos_etcd.Repository(repository).list().drills
        dcos_etcd.open(repository, at=stored.finished_at).close()
        print(result.ok, result.finished_at.year > 2001, result.finished_at == stored.finished_at)
        print(stored.to_dict()["finished_at"].endswith("Z"))
    """

    done = command_line.run_program(program)

    assert done.stdout.split() == ["True"] * 4, done.stderr


def test_the_waits_for_a_server_that_hangs_end(monkeypatch):
    monkeypatch.setattr(member_module, "STOP_TIMEOUT", 0.1)
    with Cluster(1, extra_args=QUICK_START) as cluster, freeze_time("2001-01-01"):
        [member] = cluster.members
        member._send_signal(signal.SIGSTOP)

        with pytest.raises(NotReadyError):
            cluster.wait(timeout=0.1)
        member._shut_down(signal.SIGTERM)

        assert not member.running


def test_the_timeout_of_a_program_expires():
    with freeze_time("2001-01-01"):
        for script in ("exec sleep inf", "exec sleep inf >&- 2>&-"):
            with pytest.raises(subprocess.TimeoutExpired):
                run_program(["sh", "-c", script], 0.1)


def test_a_drill_in_the_future_keeps_the_files_of_a_running_one(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    (running := tmp_path / f"{DIRECTORY_PREFIX}running").mkdir()

    with freeze_time("2200-01-01"):
        delete_leftovers()

    assert running.exists()
