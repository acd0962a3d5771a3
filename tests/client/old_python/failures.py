"""The child ends, is interrupted and is shared. This file runs in Python 3.6, with pytest 4.4."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import status
from dcos_etcd.testing import make_snapshot

# A slow backup, which prints `started` when it has written something.
FORKING_PYTHON = [sys.executable, "-Wignore:This process:DeprecationWarning"]
"""From Python 3.12 on, a fork warns about the threads of the client."""

ENDLESS = """
import os, sys, threading, time, dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot

def report(progress):
    if progress.done and not seen:
        seen.append(print("started", flush=True))

def back_up():
    dcos_etcd.backup("out/etcd.db", max_rate="256KiB", progress=report, **cluster.access)

make_snapshot("data.db", {str(number): "x" * 100000 for number in range(500)})
seen, cluster = [], Cluster(1, directory="cluster").__enter__()
cluster.reset("data.db")
os.mkdir("out")
"""


def wait_until(condition):
    deadline = time.monotonic() + 300
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def list_children(pid):
    children = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
            children += map(int, (task / "children").read_text().split())
    return children


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except (FileNotFoundError, ProcessLookupError):
        return True


@pytest.fixture
def archive(tmp_path):
    make_snapshot(tmp_path / "etcd.db", {"/a": "1", "/b": "2"})
    return tmp_path / "etcd.db"


def start(script, directory):
    """Return the program and its child, when the backup has begun."""
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "start_new_session": True}
    program = subprocess.Popen([*FORKING_PYTHON, "-c", ENDLESS + script], cwd=directory, **options)
    assert program.stdout.readline() == b"started\n", program.stdout.read()
    # A fork has the command line of the program. Its process id can be the lower one, because the ids wrap around.
    own = Path(f"/proc/{program.pid}/cmdline").read_bytes()
    [child] = (pid for pid in list_children(program.pid) if Path(f"/proc/{pid}/cmdline").read_bytes() != own)
    return program, child


def test_the_import_starts_nothing_and_the_child_has_no_library_paths(archive):
    script = """
import os, subprocess, sys, dcos_etcd
def children(): return open(f"/proc/self/task/{os.getpid()}/children").read().split()
assert not children()
os.environ["LD_LIBRARY_PATH"] = os.path.dirname(sys.argv[1])
dcos_etcd.verify(sys.argv[1])
[child] = children()
links = subprocess.run(["/bin/ls", "-l", f"/proc/{child}/fd"], stdout=subprocess.PIPE, env={}).stdout
assert b"pipe:" in links and b"socket:" not in links
print(open(f"/proc/{child}/environ").read())
"""
    archive.with_name("libm.so.6").write_text("not a library")

    variables = subprocess.check_output([sys.executable, "-c", script, archive])

    assert (b"HOME=" in variables, b"PYTHONPATH" in variables, b"LD_LIBRARY" in variables) == (True, False, False)


def test_a_child_that_dies_is_an_error_and_is_replaced(archive):
    old, tls, repository = status(archive), dcos_etcd.Tls(server_name="given"), dcos_etcd.Repository("/given")

    def kill(_):
        os.kill(*list_children(os.getpid()), signal.SIGKILL)

    with pytest.raises(ChildProcessError, match="has ended with the status -9"):
        dcos_etcd.verify(archive, progress=kill)

    assert isinstance(status(archive), type(old))
    assert (tls.server_name, repository.path) == ("given", "/given/")
    with pytest.raises(ChildProcessError, match="this SnapshotStatus is from"):
        _ = old.revision


def test_ctrl_c_just_after_the_answer_to_a_callback_is_not_lost(archive, monkeypatch):
    channel = type(status(archive)._handle.channel)
    send = channel.send

    def send_and_interrupt(self, kind, *rest):
        send(self, kind, *rest)
        if kind == "return":
            monkeypatch.undo()
            raise KeyboardInterrupt

    monkeypatch.setattr(channel, "send", send_and_interrupt)
    with pytest.raises(KeyboardInterrupt):
        dcos_etcd.verify(archive, progress=lambda _: None)


def test_ctrl_c_cancels_a_backup_and_the_program_goes_on(tmp_path):
    script = "try: back_up()\nexcept KeyboardInterrupt: print(os.listdir('out'), len(cluster.get('1')))"
    program, child = start(script, tmp_path)

    os.killpg(program.pid, signal.SIGINT)

    assert (program.communicate()[0], program.returncode, has_ended(child)) == (b"[] 100000\n", 0, True)


@pytest.mark.parametrize(
    "script",
    [
        "back_up()",
        "threading.Thread(target=back_up).start()",
        "if not os.fork(): sys.stdin.close(); os.close(1); os.close(2); time.sleep(3600)\nback_up()",
    ],
    ids=["main thread", "other thread", "a fork has the pipe"],
)
def test_the_child_ends_with_its_parent_and_leaves_no_file(script, tmp_path):
    program, child = start(script, tmp_path)
    forks, servers = set(list_children(program.pid)) - {child}, list_children(child)

    program.kill()
    output = program.communicate()[0]
    wait_until(lambda: all(map(has_ended, [child, *servers])))
    for pid in forks:
        os.kill(pid, signal.SIGKILL)

    assert (output, list((tmp_path / "out").iterdir())) == (b"", [])


def test_threads_do_not_wait_for_each_other(archive):
    meeting = threading.Barrier(3)

    def verify(_):
        met = []
        report = dcos_etcd.verify(
            archive, progress=lambda _: met or met.append((meeting.wait(300), threading.get_ident()))
        )
        return report.status.total_key, met[0][1] == threading.get_ident()

    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(verify, range(3))) == [(2, True)] * 3


def test_a_fork_gets_a_child_of_its_own(archive):
    script = """
import os, sys, dcos_etcd
old = dcos_etcd.status(sys.argv[1])
if not os.fork():
    try: old.revision
    except ChildProcessError as error: print(error)
    sys.exit(print(dcos_etcd.status(sys.argv[1]).total_key))
print(os.wait()[1], old.total_key)
"""
    output = subprocess.check_output([*FORKING_PYTHON, "-c", script, archive], stderr=subprocess.STDOUT)

    assert output == b"this SnapshotStatus is from before a fork, or its process has ended\n2\n0 2\n"


def test_a_copy_outside_of_the_bundle_says_so(tmp_path):
    shutil.copy(dcos_etcd.__file__, tmp_path)

    done = subprocess.run(
        [sys.executable, "-c", "from dcos_etcd import backup"], cwd=tmp_path, stderr=subprocess.PIPE, check=False
    )

    assert b"leave dcos_etcd.py in its bundle, and link to it" in done.stderr


@pytest.mark.parametrize("change", ["setuid", "seteuid"])
def test_calls_follow_a_change_of_the_user(change):
    script = """
import os, sys
from dcos_etcd import Repository, status
from dcos_etcd.testing import Cluster
with Cluster(1) as cluster:
    repository, before = Repository("new"), Repository("old").backup(**cluster.access)
    getattr(os, sys.argv[1])(65534)
    after = repository.backup(**cluster.access)
    print(after.path.stat().st_uid, before.ok, before == after)
"""
    # The other user may have no access to the checkout, or to the directories of pytest.
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o777)
        shutil.copytree(Path(dcos_etcd.__file__).parents[1], f"{directory}/bundle", symlinks=True)
        variables = {**os.environ, "PYTHONPATH": f"{directory}/bundle/client"}

        printed = subprocess.check_output([sys.executable, "-c", script, change], cwd=directory, env=variables)

    assert printed == b"65534 True False\n"
