"""Runs the commands of `keep-etcd-copy.service` as systemd does, with the supplied settings."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

import dcos_etcd
from support.command_line import environment
from support.paths import ROOT
from support.stores.age import KEYS
from support.stores.http_server import FixedAnswerServer

DEPLOY = ROOT / "deploy"
TOKEN = "s3cret-token"
LABEL = 'repository="keep-etcd-copy"'


def read_command(name: str) -> list[str]:
    [command] = re.findall(rf"(?m)^{name}=(.*)", (DEPLOY / "keep-etcd-copy.service").read_text())
    return shlex.split(command.replace("/opt/dcos-etcd", str(ROOT)))


class Keeper:
    """Keeps a copy of `original` below `home`, and prunes all but the newest backup."""

    def __init__(self, original: Path, home: Path, service: FixedAnswerServer) -> None:
        home.mkdir()
        KEYS[0].write(home / "key.txt")
        self.home, self.service, self.path, self.textfile = home, service, home / "copy", home / "metrics/copy.prom"
        self.repository = dcos_etcd.Repository(self.path)
        supplied = shlex.split((DEPLOY / "keep-etcd-copy.env").read_text(), comments=True)
        self.settings = dict(line.split("=", 1) for line in supplied) | {
            "ORIGINAL": str(original),
            "REPOSITORY": f"{self.path}/",
            "RCLONE_CONFIG_ORIGINAL_ENDPOINT": "http://127.0.0.1:1",
            "RCLONE_CONFIG": str(home / "rclone.conf"),
            "DCOS_ETCD_IDENTITY": str(home / "key.txt"),
            "KEEP": "--keep-last 1 --keep-within 0",
            "PING_URL": f"{service.url}/{TOKEN}",
            "TEXTFILE": str(self.textfile),
            "DRILL_FLAGS": "--members 1",
        }
        self.log = ""

    def run(self, **changes: str) -> str | None:
        """Returns the step that has failed, on which the exit code, the ping and the metrics must agree."""
        self.service.requests.clear()
        with tempfile.TemporaryDirectory(dir=self.home) as runtime:
            variables = environment(**self.settings | changes, RUNTIME_DIRECTORY=runtime)
            variables |= {
                "STATE_DIRECTORY": str(self.home),
                "PATH": f"{Path(sys.executable).parent}:{variables['PATH']}",
            }
            start, stop = (
                subprocess.run(read_command(name), env=variables, capture_output=True, text=True, check=False)
                for name in ("ExecStart", "ExecStopPost")
            )
        self.log = start.stdout + start.stderr + stop.stdout + stop.stderr
        print(self.log)  # noqa: T201 - pytest shows it after a failure
        assert TOKEN not in self.log
        assert not (self.home / "scratch").exists()
        [(_, path, body)] = self.service.requests
        failed = body.split("'")[1] if body else None
        assert (path, stop.returncode) == ((f"/{TOKEN}/fail", 1) if failed else (f"/{TOKEN}", 0))
        if failed != "metrics":
            metrics = self.textfile.read_text()
            assert bool(start.returncode) == bool(failed)
            assert f"_alarms{{{LABEL}}} {int(bool(failed))}\n" in metrics
            assert f"_check_timestamp_seconds{{{LABEL}}} " in metrics
            assert re.findall(r'id="(\w+)-failed"', metrics) == ([failed] if failed else [])
        return failed

    def names(self) -> list[str]:
        return [backup.name for backup in self.repository.list()]

    def read_snapshots(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.path.glob("snapshots/*")}
