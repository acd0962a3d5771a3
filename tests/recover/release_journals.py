"""Writes the journals of real recoveries for `tests/project/test_release_files.py`.

Run it as root in a checkout of the release: `PYTHONPATH=tests python -m recover.release_journals DIRECTORY`.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from kubeadm.steps import as_site, back_up, wait_for_health
from recover.coordinators import Point, kill_at
from recover.sites import BACKUP, JOURNAL, Site, build_command
from support.machines.hosts import Host
from support.machines.kubeadm.cluster import KubeadmCluster
from support.machines.kubeadm.node import SLOW


def save_journal(member: Host, kind: str, directory: Path) -> None:
    content = member.host_path(JOURNAL).read_bytes()
    journal = json.loads(content)
    suffix = "-undo" if journal["recovery"].get("undoes") else ""
    (directory / f"journal-{kind}-{journal['state']}{suffix}.json").write_bytes(content)


def write_journals(site: Site, kind: str, directory: Path, wait: Callable[[], object] = tuple) -> None:
    """Saves the journal of an interrupted recovery, and those after it was resumed and undone."""
    first = site.members[0]
    kill_at(site, Point("exchange"), BACKUP)
    save_journal(first, kind, directory)
    for action in ("--resume", "--undo"):
        first.machine.run_checked(*build_command(first, "recover", action, "--yes"), timeout=SLOW)
        save_journal(first, kind, directory)
        wait()


if __name__ == "__main__":
    target = Path(sys.argv[1])
    with tempfile.TemporaryDirectory() as scratch:
        for name in ("systemd", "dcos"):
            site = Site(Path(scratch, name), name)
            with site.group:
                site.reset()
                write_journals(site, name, target)
        with KubeadmCluster(Path(scratch, "kubeadm")) as cluster:
            cluster.create()
            back_up(cluster)
            # The plan of the undo must see the first writes of the API servers. Otherwise it promises to lose none.
            write_journals(as_site(cluster), "kubeadm", target, lambda: wait_for_health(cluster))
