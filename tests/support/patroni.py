"""Two PostgreSQL servers under Patroni, and a client that writes to whichever accepts it."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Any, Self

from dcos_etcd._servers.processes import spawn_process
from support.paths import ROOT
from support.waiting import wait_until

BIN = ROOT / "target/patroni/bin"
PREFIX = "/service/demo/"
PORTS = {"pg1": 5441, "pg2": 5442}

# PostgreSQL refuses to run as root. Its processes end with the first one of their namespace.
CONTAINED = ("unshare", "--map-user=65534", "--map-group=65534", "--pid", "--mount-proc", "--kill-child")


class Patroni:
    """`enter` is the command that gives a program a network of its own, with etcd in it.

    Attributes:
        confirmed: The rows that a server has confirmed.
        splits: How often both servers have accepted writes at the same time.
    """

    def __init__(self, enter: Sequence[str], etcd: dict[str, Any]) -> None:
        self._enter, self._etcd, self._stack = ["/usr/bin/env", *enter, *CONTAINED], etcd, ExitStack()
        self._numbers, self._stopping = count(), threading.Event()
        self.confirmed: set[int] = set()
        self.splits = 0

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self._directory = Path(tempfile.mkdtemp(prefix="patroni-"))  # the path of a socket must be short
            stack.callback(shutil.rmtree, self._directory, ignore_errors=True)
            for name in PORTS:
                process = spawn_process(
                    [*self._enter, str(BIN / "patroni"), str(self._configure(name))], self._directory / f"{name}.log"
                )
                stack.callback(process.wait)
                stack.callback(process.kill)
                stack.callback(
                    lambda name=name: sys.stderr.write((self._directory / f"{name}.log").read_text()[-6000:])
                )
                wait_until(lambda name=name: self._query(name, "select 1"))
                if name == "pg1":
                    wait_until(lambda: self._query("pg1", "create table rows (id int)"))
            writer = threading.Thread(target=self._keep_writing)
            writer.start()
            stack.callback(writer.join)
            stack.callback(self._stopping.set)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._stack.close()

    def _configure(self, name: str) -> Path:
        address, api = f"127.0.0.1:{PORTS[name]}", f"127.0.0.1:{PORTS[name] + 1000}"
        settings = {
            "scope": "demo",
            "name": name,
            "etcd3": self._etcd,
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {"dcs": {"ttl": 30, "loop_wait": 1, "retry_timeout": 10}, "initdb": [{"auth": "trust"}]},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": str(BIN),
                "data_dir": str(self._directory / name),
                "pgpass": str(self._directory / f"{name}.pgpass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": str(self._directory), "fsync": "off"},
            },
        }
        (path := self._directory / f"{name}.yaml").write_text(json.dumps(settings))
        return path

    def _query(self, name: str, sql: str) -> str | None:
        """Returns the answer of a server, or `None` if it refuses."""
        server = f"host={self._directory} port={PORTS[name]} user=postgres connect_timeout=5"
        done = subprocess.run([BIN / "psql", server, "-XAtc", sql], capture_output=True, text=True, check=False)
        return done.stdout if done.returncode == 0 else None

    def _write(self, name: str) -> bool:
        number = next(self._numbers)
        is_confirmed = self._query(name, f"insert into rows values ({number})") is not None  # noqa: S608
        self.confirmed |= {number} if is_confirmed else set()
        return is_confirmed

    def _keep_writing(self) -> None:
        while not self._stopping.wait(0.05):
            # A switchover between two writes is no split.
            self.splits += all([self._write(name) for name in ("pg1", "pg2", "pg1", "pg2")])  # noqa: C419 - all must run

    def control(self, *words: str) -> str:
        """Runs `patronictl`."""
        command = [*self._enter, BIN / "patronictl", "-c", self._directory / "pg1.yaml", *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def list_members(self) -> dict[str, tuple[str, str]]:
        return {one["Member"]: (one["Role"], one["State"]) for one in json.loads(self.control("list", "-f", "json"))}

    def wait_for(self, primary: str) -> None:
        """Waits until a server is the primary with a replica, and has confirmed more rows."""
        roles = {name: ("Leader", "running") if name == primary else ("Replica", "streaming") for name in PORTS}
        wait_until(lambda: self.list_members() == roles)
        wanted = len(self.confirmed) + 50
        wait_until(lambda: len(self.confirmed) >= wanted)
        assert self.list_members() == roles

    def switch_to(self, primary: str) -> None:
        self.control("switchover", "--force", "--candidate", primary)
        self.wait_for(primary)

    def check(self, primary: str) -> None:
        """Checks that only one server has accepted writes at a time, and that this one has them all."""
        self.wait_for(primary)
        confirmed = set(self.confirmed)
        stored = set(map(int, (self._query(primary, "select id from rows") or "").split()))
        assert (self.splits, confirmed - stored) == (0, set())
