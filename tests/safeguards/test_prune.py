"""`prune` deletes a backup only after it has read the files that decide about it."""

import os
import re
import subprocess
import sys

import pytest

import dcos_etcd
from support.stores.corruption import make_backups

OBEY_MODES = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []


def check_refusal(path, unreadable, keep_last):
    files = set(path.rglob("*"))
    for file in path.glob(unreadable):
        file.chmod(0)

    command = [*OBEY_MODES, sys.executable, "-m", "dcos_etcd", "prune", path, f"--keep-last={keep_last}", "--yes"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (done.returncode, "permission denied" in done.stderr.lower()) == (1, True), done.stderr
    assert set(path.rglob("*")) == files


def test_a_backup_without_a_quorum_does_not_hide_a_corrupt_one(single, tmp_path):
    repository = dcos_etcd.Repository(tmp_path / "backups")
    intact, corrupt, lonely = make_backups(single.cluster, repository)
    lonely.path.with_name(f"{lonely.name}.no-quorum").write_text("{}")
    corrupt.path.write_bytes(bytes(corrupt.path.stat().st_size))

    repository.prune(keep_last=1)

    assert intact.path.exists()


@pytest.mark.parametrize("pattern", ["snapshots/*.json", "snapshots/*.zst", "changes/*"])
def test_an_unreadable_file_prevents_all_deletions(single, tmp_path, pattern):
    path = tmp_path / "backups"
    with dcos_etcd.Repository(path).record_in_background(**single.cluster.access):
        make_backups(single.cluster, path, 2)

    check_refusal(path, pattern, keep_last=1)


def test_an_unreadable_file_counts_even_if_only_an_older_backup_needs_it(single, tmp_path):
    path = tmp_path / "backups"
    for _ in range(4):
        with dcos_etcd.Repository(path).record_in_background(**single.cluster.access):
            single.put("changed")
        dcos_etcd.Repository(path).backup(**single.cluster.access)
    # If the recorder's clock was wrong, only the content shows which backup the changes continue.
    for file in list(path.glob("changes/*.zst")):
        file.rename(file.with_name(re.sub(r"\d{4}(?=\d{4}T)", "2020", file.name)))

    check_refusal(path, "changes/*-r5.*", keep_last=3)
