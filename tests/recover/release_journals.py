"""Writes the journals of real recoveries, and the calls of the agent, for `tests/project/test_release_files.py`.

Run it as root in a checkout of the release: `PYTHONPATH=tests python -m recover.release_journals DIRECTORY`.
"""

from __future__ import annotations

import inspect
import json
import sys
import tempfile
from pathlib import Path

from dcos_etcd._commands.recover.agent import Agent
from dcos_etcd._commands.recover.wire import PROTOCOL
from recover.coordinators import Point, kill_at
from recover.sites import BACKUP, JOURNAL, Kind, Site


def save_journal(site: Site, directory: Path) -> None:
    content = site.members[0].host_path(JOURNAL).read_bytes()
    (directory / f"journal-{site.kind}-{json.loads(content)['state']}.json").write_bytes(content)


def write_journals(kind: Kind, directory: Path) -> None:
    """Saves the journal of an interrupted recovery, and those after it was resumed and undone."""
    with tempfile.TemporaryDirectory() as scratch:
        site = Site(Path(scratch), kind, "3.6")
        try:
            site.reset()
            kill_at(site, Point("exchange"), BACKUP)
            save_journal(site, directory)
            for action in ("--resume", "--undo"):
                site.succeed(action, "--yes", site.hosts)
                save_journal(site, directory)
        finally:
            site.group.close()


def write_calls(directory: Path) -> None:
    methods = {name: method for name, method in vars(Agent).items() if name.startswith("on_")}
    calls = {
        name.removeprefix("on_"): inspect.getfullargspec(method).args[1:] for name, method in sorted(methods.items())
    }
    (directory / "agent.json").write_text(json.dumps({"protocol": PROTOCOL, "calls": calls}) + "\n")


if __name__ == "__main__":
    target = Path(sys.argv[1])
    write_calls(target)
    for name in ("systemd", "kubeadm", "dcos"):
        write_journals(name, target)
