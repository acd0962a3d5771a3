"""`prune` deletes a backup only after it has read the files that decide about it."""

import json
import re
import subprocess
import sys
from datetime import timedelta

import pytest

import dcos_etcd
from support.command_line import OBEY_MODES, cluster_flags
from support.file_trees import read_tree
from support.stores.age import KEYS
from support.stores.corruption import make_backups, manifest_of
from support.stores.fake_backups import add_drill_result, add_fake_backup, add_fake_changes


def check_refusal(path, unreadable, keep_last):
    files = set(path.rglob("*"))
    for file in path.glob(unreadable):
        file.chmod(0)

    command = [
        *OBEY_MODES,
        sys.executable,
        "-m",
        "dcos_etcd",
        "prune",
        path,
        f"--keep-last={keep_last}",
        "--keep-within=0",
        "--yes",
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (done.returncode, "permission denied" in done.stderr.lower()) == (1, True), done.stderr
    assert set(path.rglob("*")) == files


def test_a_backup_without_a_quorum_does_not_hide_a_corrupt_one(single, tmp_path):
    repository = dcos_etcd.Repository(tmp_path / "backups")
    intact, corrupt, lonely = make_backups(single.cluster, repository)
    lonely.path.with_name(f"{lonely.name}.no-quorum").write_text("{}")
    corrupt.path.write_bytes(bytes(corrupt.path.stat().st_size))

    repository.prune(keep_last=1, keep_within=0)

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


@pytest.mark.parametrize(("has_quorum", "left"), [(True, 1), (False, 2)])
def test_only_a_backup_with_a_quorum_ends_the_changes_that_an_older_one_needs(tmp_path, has_quorum, left):
    """The later backup may have stale data, so it can't take over from the pinned one."""
    pinned, later, _ = (add_fake_backup(tmp_path, timedelta(days=days)) for days in (6, 4, 2))
    (tmp_path / "snapshots" / f"{pinned}.pin").write_text("{}")
    if not has_quorum:
        (tmp_path / "snapshots" / f"{later}.no-quorum").write_text("{}")
    add_fake_changes(tmp_path, timedelta(days=5), "r20-r29")
    add_fake_changes(tmp_path, timedelta(days=3), "r40-r49")

    dcos_etcd.Repository(tmp_path).prune(keep_last=1, keep_within=0)

    assert [file.name.split(".")[1] for file in sorted(tmp_path.glob("changes/*"))] == ["r20-r29", "r40-r49"][:left]


def test_an_old_result_of_a_drill_stays_with_the_changes_that_have_failed(tmp_path):
    add_fake_backup(tmp_path, timedelta(days=50))
    add_fake_changes(tmp_path, timedelta(days=49), "r2-r9")
    for days, revision in [(48, 5), (47, 99)]:
        add_drill_result(tmp_path, timedelta(days=days), None, "corrupt", revision)

    dcos_etcd.Repository(tmp_path).prune(keep_last=1, keep_within=0)

    assert [json.loads(file.read_text())["revision"] for file in tmp_path.glob("drills/*")] == [5]


def test_a_backup_that_the_next_one_could_not_read_is_held(single, tmp_path):
    [old] = make_backups(single.cluster, tmp_path / "backups", 1)
    manifest_of(old).chmod(0)
    command = [*OBEY_MODES, sys.executable, "-m", "dcos_etcd", "backup", f"{tmp_path}/backups/"]
    done = subprocess.run(
        [*command, *cluster_flags(single.cluster.access)], check=False, capture_output=True, text=True
    )
    manifest_of(old).chmod(0o600)
    assert (done.returncode, "[backup-unreadable]" in done.stderr) == (1, True)

    report = dcos_etcd.Repository(tmp_path / "backups").prune(keep_last=1, keep_within=0)

    assert (old.path.exists(), report.decisions[0].keep) == (True, ("not-compared",))


def test_a_private_key_that_does_not_fit_condemns_no_backup(single, tmp_path):
    make_backups(single.cluster, tmp_path / "backups", 2, recipients=KEYS[0].public)
    other = KEYS[1].write(tmp_path / "other.key")
    before = read_tree(tmp_path / "backups")

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="encrypted for other keys"):
        dcos_etcd.Repository(tmp_path / "backups").prune(keep_last=1, keep_within=0, identity=other)

    assert read_tree(tmp_path / "backups") == before
