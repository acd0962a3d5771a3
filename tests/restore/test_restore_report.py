"""Tests that the printed report of a restore agrees with the restored members."""

from __future__ import annotations

import re
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, ClusterFactory, make_snapshot
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.waiting import wait_for_next_second, wait_until

BUMP = ["--bump-revision", "1000"]


def read_fields(output: str) -> dict[str, str]:
    return dict(re.findall(r"^([a-z][a-z0-9 ]+): +(.*)$", output, re.MULTILINE))


def list_member_flags(cluster: Cluster, number: int) -> list[str]:
    return [flag for flag in cluster.members[number].restore_flags if "token" not in flag]


def paste_next_step(output: str, flags: list[str]) -> dict[str, str]:
    """Restores another member in a shell, with the words of the last line. Returns the fields of the report."""
    [source] = re.findall(r"; next: start etcd once all \d members are restored from (.*)\n\Z", output)
    command = ["bash", "-c", f'"$0" -m dcos_etcd restore {source} "$@"', sys.executable, *flags]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return read_fields(done.stdout)


@pytest.mark.parametrize(
    ("flags", "revision", "keys"),
    [
        (["--revision", "4", "--drop-leases", "--disable-auth", *BUMP], "4, raised to 1004", "3 (3 versions)"),
        (
            ["--prefix", "/a $(x)", "--prefix=-\n\udcff", "--skip-hash-check", "--bump-revision=0"],
            "6",
            "2 (2 versions)",
        ),
        (["--exclude-prefix", "/a", "--compact"], "6, raised to 1000000006", "2 (2 versions)"),
    ],
    ids=["revision", "prefixes", "compact"],
)
def test_report_describes_what_etcd_serves(
    etcd_cluster: ClusterFactory, tmp_path: Path, flags: list[str], revision: str, keys: str
) -> None:
    path = tmp_path / "it's a.db"
    make_snapshot(path, {b"/a $(x)": "1", b"-\n\xff": "2", b"/c": ["3", "4", "5"]})
    cluster = etcd_cluster(2, extra_args=QUICK_START)

    plan = call_main("restore", path, *list_member_flags(cluster, 0), *flags, "--replace", "--dry-run").stdout
    output = call_main("restore", path, *list_member_flags(cluster, 0), *flags, "--replace").stdout
    fields, other = read_fields(output), paste_next_step(output, list_member_flags(cluster, 1))

    assert (fields["revision"], fields["restored keys"], fields["cluster"]) == (revision, keys, other["cluster"])
    assert read_fields(plan).items() <= fields.items()
    assert "old data directory" not in plan
    cluster.start()
    client = connect(cluster)
    assert client.read_revision() == int(revision.rpartition(" ")[2])
    assert keys.startswith(f"{len(client.read_keys())} (")


def test_next_step_names_the_same_data_in_a_growing_repository(etcd_cluster: ClusterFactory, tmp_path: Path) -> None:
    source, new = etcd_cluster(1, extra_args=QUICK_START), etcd_cluster(2)
    source.start()
    source.put("key", "1")
    repository = dcos_etcd.Repository(tmp_path / "repository")
    flags = [f"{tmp_path}/repository/", *list_member_flags(new, 0), "--replace", *BUMP]
    with repository.record_in_background(**source.access):
        wait_until(lambda: any((tmp_path / "repository").glob("snapshots/*.json")))
        revision = connect(source).put(b"key", b"2")
        wait_until(lambda: call_main("restore", *flags, f"--revision={revision}", "--dry-run").returncode == 0)
        wait_for_next_second()
    moments = ([], [f"--revision={revision}"], ["--at=now"], [f"--at={datetime.now(UTC):%FT%TZ}"])
    outputs = [call_main("restore", *flags, *moment).stdout for moment in moments]
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"has revisions up to {revision},"):
        repository.restore(data_dir=tmp_path / "data", revision=revision - 1, bump_revision=1, dry_run=True)
    source.put("key", "3")
    repository.backup(**source.access)

    assert ["backup sha256" in read_fields(output) for output in outputs] == [True] * 4
    for number, output in enumerate(outputs):
        again = ["--replace"] if number else []
        other = paste_next_step(output, [*list_member_flags(new, 1), *again])
        assert other["cluster"] == read_fields(output)["cluster"]


@pytest.mark.parametrize(("flag", "step"), [("--replace", "keep the"), ("--discard-old", "delete the")])
def test_plan_says_what_happens_to_the_old_directory(archive: Path, tmp_path: Path, flag: str, step: str) -> None:
    dcos_etcd.restore(archive, data_dir=tmp_path / "data")

    plan = call_main("restore", archive, "--data-dir", tmp_path / "data", flag, "--dry-run").stdout

    assert f": {step} old data directory" in plan.splitlines()[-1]
