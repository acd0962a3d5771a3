"""Runs programs that use results as the users of each release do. `NAME.out` is what the release has printed."""

import os
import shutil
import socket
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from dcos_etcd.testing import Cluster
from support.command_line import environment
from support.etcd.flags import QUICK_START

RELEASES = Path(__file__).parent / "releases"
PROGRAMS = sorted(path for path in RELEASES.glob("*/programs/*") if path.suffix in {".py", ".sh"})

WARNED = {"c5b336fce0/monitor.py", "205dcd449a/watchdog.py", "6e4d08471a/drills.py"}
"""These programs need a failed result that is true, and those of 0.2.0 one that is false. So they get a warning."""


def name_of(program):
    return f"{program.parent.parent.name}/{program.name}"


@pytest.fixture(scope="module")
def variables(tmp_path_factory):
    """A cluster with one key, a closed port, and a store that logs who has signed each request."""
    log = tmp_path_factory.mktemp("store") / "log"

    class Store(BaseHTTPRequestHandler):
        def do_GET(self):
            with log.open("a") as file:
                print(self.headers["Authorization"], file=file)
            self.send_error(403)

    with (
        Cluster(1, extra_args=QUICK_START) as cluster,
        HTTPServer(("127.0.0.1", 0), Store) as store,
        socket.socket() as dead,
    ):
        dead.bind(("127.0.0.1", 0))
        cluster.etcdctl("put", "/app/name", "shop")
        threading.Thread(target=store.serve_forever, args=[0.01], daemon=True).start()
        yield environment(
            PATH=f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            ENDPOINT=cluster.endpoints[0],
            DEAD_ENDPOINT=f"http://127.0.0.1:{dead.getsockname()[1]}",
            STORE=f"http://127.0.0.1:{store.server_port}",
            STORE_LOG=str(log),
        )
        store.shutdown()


def test_each_release_has_programs():
    assert {program.parent.parent for program in PROGRAMS} == set(RELEASES.iterdir())


@pytest.mark.parametrize("program", PROGRAMS, ids=name_of)
def test_a_program_prints_what_it_printed_with_its_release(program, variables, tmp_path):
    if " jq " in program.read_text() and not shutil.which("jq"):
        pytest.skip("the program jq is not installed")
    command = ["python" if program.suffix == ".py" else "sh", program]
    expected = program.with_suffix(".out").read_text()

    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)

    if name_of(program) in WARNED:
        assert done.stderr.count(f"{program.name}:") == done.stderr.count("RuntimeWarning") == expected.count("page")
        assert "test `.ok`" in done.stderr
        expected = expected.replace("page", "quiet")
    assert (done.returncode, done.stdout) == (0, expected), done.stderr
