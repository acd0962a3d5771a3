"""Runs the guide on protecting backups with MinIO and rclone, and tests Object Lock."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import yaml
from botocore.exceptions import ClientError

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags
from support.docs.documents import PROTECTION_GUIDE, group_code_blocks
from support.docs.page_runner import PageRunner
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.etcd.releases import find_etcd
from support.needs import needs
from support.paths import ROOT
from support.stores.object_stores import BUCKET, PROGRAMS, S3Server, run_minio

pytestmark = [needs("stores"), pytest.mark.slow]

SECTIONS = group_code_blocks(PROTECTION_GUIDE)
URL = f"s3://{BUCKET}/etcd/"


@pytest.fixture
def store(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Iterator[S3Server]:
    with run_minio(tmp_path_factory.mktemp("minio")) as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        yield server


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, extra_args=QUICK_START) as cluster:
        connect(cluster).put(b"key", b"backed up")
        yield cluster


def create_key(store: S3Server, policy: str) -> dict[str, str]:
    """Returns the variables of a key that has only the permissions in `policy`."""
    role = store.connect("sts").assume_role(RoleArn="arn:minio:iam:::role/job", RoleSessionName="job", Policy=policy)
    return {
        "AWS_ACCESS_KEY_ID": role["Credentials"]["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": role["Credentials"]["SecretAccessKey"],
        "AWS_SESSION_TOKEN": role["Credentials"]["SessionToken"],
    }


def write_env_file(path: Path, variables: dict[str, str]) -> None:
    path.write_text("".join(f"{name}={value}\n" for name, value in variables.items()))


def delete_everything(client: Any, bucket: str) -> str:
    """Returns a time between the last write and the deletion."""
    objects = client.list_objects_v2(Bucket=bucket)["Contents"]
    for stored in objects:
        client.delete_object(Bucket=bucket, Key=stored["Key"])
    assert call_main("verify", f"s3://{bucket}/etcd/").returncode == 1
    return (max(stored["LastModified"] for stored in objects) + timedelta(microseconds=1)).isoformat()


def test_the_commands_of_the_guide(store: S3Server, tmp_path: Path) -> None:
    """`tests/total_loss/test_copy.py` runs the steps for the off-site copy."""
    policy, backup = SECTIONS["Back up with a write-only key"]
    remote, versioning, *rescue = SECTIONS["Restore after everything was deleted"]
    with closing(PageRunner(tmp_path, find_etcd("3.6"))) as runner:
        write_env_file(tmp_path / "write-only.env", create_key(store, policy.text))
        runner.environment |= store.environment | {"PATH": f"{runner.environment['PATH']}:{PROGRAMS / 'bin'}"}
        # The later sections show a repository without encryption.
        plain = replace(backup, text=backup.text.replace("--recipients-file keys.txt", "--no-encryption"))
        for block in (plain, remote, versioning):
            runner.run(block)

        before = delete_everything(store.connect(), BUCKET)
        for block in rescue:
            runner.run(replace(block, text=block.text.replace("2026-12-17T06:30:00Z", before)))

    assert call_main("get", tmp_path / "restored.etcd", "/app/limits", "--print-value-only").stdout.strip() == "small"


def test_the_minimal_policy_is_enough(store: S3Server, cluster: Cluster, tmp_path: Path) -> None:
    [block] = SECTIONS["Give each job a minimal IAM policy"]
    policy = json.loads(block.text)
    policy["Statement"][1]["Action"].append("s3:DeleteObject")
    job_key, prune_key = create_key(store, block.text), create_key(store, json.dumps(policy))
    repository = dcos_etcd.Repository(URL)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in job_key.items():
            patch.setenv(name, value)
        with repository.record_in_background(**cluster.access):
            connect(cluster).put(b"key", b"recorded")
        assert [repository.backup(**cluster.access).warnings for _ in range(2)] == [(), ()]

    for command in (["verify"], ["drill", "--members=1"], ["check"], ["restore", f"--data-dir={tmp_path}/member"]):
        done = call_main(*command, URL, **job_key)
        assert (done.returncode, "denied" in done.stderr) == (0, False), done.stderr
    assert "access denied" in call_main("prune", URL, "--keep-last=1", "--keep-within=0", "--yes", **job_key).stderr
    assert len(repository.list().snapshots) == 3
    assert call_main("prune", URL, "--keep-last=1", "--keep-within=0", "--yes", **prune_key).returncode == 0
    assert len(repository.list().snapshots) == 1


def test_the_cron_job_works_with_the_policy_of_its_guide(store, cluster):
    _, policy, *_ = group_code_blocks(ROOT / "docs/guide/kubernetes.md")["Back up every hour with a CronJob"]
    job = yaml.safe_load((ROOT / "deploy/backup-etcd.yaml").read_text())["spec"]["jobTemplate"]["spec"]
    [container], key = job["template"]["spec"]["containers"], create_key(store, policy.text)

    # Without the window of two days, the second run has a backup to delete.
    for _ in range(2):
        done = call_main(*container["args"], URL, "--keep-within=0", *cluster_flags(cluster.access), **key)
        assert (done.returncode, "denied" in done.stderr) == (0, False), done.stderr

    assert len(dcos_etcd.Repository(URL).list().snapshots) == 1


def test_a_dry_run_distinguishes_a_write_only_key_from_a_wrong_key(store: S3Server, cluster: Cluster) -> None:
    key = create_key(store, SECTIONS["Back up with a write-only key"][0].text)
    command = ["backup", f"{URL}monday.tar.zst", "--dry-run", *cluster_flags(cluster.access)]

    write_only, wrong = call_main(*command, **key), call_main(*command, AWS_ACCESS_KEY_ID="wrong")

    assert (write_only.returncode, wrong.returncode) == (0, 1)
    assert "not checked whether this name is free" in write_only.stderr
    assert "rejects the credentials" in wrong.stderr


def test_a_write_only_key_passes_the_dry_run_of_a_backup_but_not_of_a_job(store: S3Server, cluster: Cluster) -> None:
    key = create_key(store, SECTIONS["Back up with a write-only key"][0].text)
    command = ["backup", URL, "--dry-run", "--no-encryption", *cluster_flags(cluster.access)]

    assert call_main(*command, **key).returncode == 0
    assert call_main(*command, "--max-age=2h", **key).returncode == 1
    assert call_main(*command, AWS_ACCESS_KEY_ID="wrong").returncode == 1


def test_object_lock_keeps_what_was_pruned_and_deleted(
    store: S3Server, cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, repository = store.connect(), dcos_etcd.Repository("s3://locked/etcd/")
    client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    client.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    monkeypatch.setenv("AWS_CHECKSUM_ALGORITHM", "sha256")
    for value in (b"first", b"second"):
        repository.backup(**cluster.access)
        connect(cluster).put(b"key", value)
    with repository.record_in_background(**cluster.access):
        revision = connect(cluster).put(b"key", b"locked")

    repository.prune(keep_last=1, keep_within=0)
    assert len(repository.list().snapshots) == 1
    before = delete_everything(client, "locked")
    for version in client.list_object_versions(Bucket="locked")["Versions"]:
        with pytest.raises(ClientError, match="WORM"):
            client.delete_object(Bucket="locked", Key=version["Key"], VersionId=version["VersionId"])

    remote = {
        "RCLONE_S3_PROVIDER": "Minio",
        "RCLONE_S3_ENDPOINT": store.endpoint,
        "RCLONE_S3_ACCESS_KEY_ID": store.access_key_id,
        "RCLONE_S3_SECRET_ACCESS_KEY": store.secret_access_key,
    }
    copy = [PROGRAMS / "bin/rclone", "copy", f"--s3-version-at={before}", ":s3:locked/etcd", tmp_path / "rescued"]
    subprocess.run(copy, env={"HOME": str(tmp_path), **remote}, check=True)
    rescued = dcos_etcd.Repository(tmp_path / "rescued")
    assert len(rescued.list().snapshots) == 3
    with rescued.open(revision=revision) as snapshot:
        assert snapshot["key"].value == b"locked"


def test_a_locked_copy_keeps_its_policy_and_a_write_only_job_ends_its_role(store, cluster, tmp_path, monkeypatch):
    client, original, url = store.connect(), f"{tmp_path}/original/", "s3://locked/etcd/"
    client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    client.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    monkeypatch.setenv("AWS_CHECKSUM_ALGORITHM", "sha256")
    key = create_key(store, SECTIONS["Back up with a write-only key"][0].text.replace(BUCKET, "locked"))

    def copy(count):
        dcos_etcd.backup(original, **cluster.access)
        done = call_main("copy", original, url, f"--keep-last={count}", "--keep-within=0")
        return done.returncode, len(dcos_etcd.Repository(url).list().snapshots)

    assert [copy(2), copy(1), copy(1)] == [(0, 1), (0, 2), (0, 2)]
    dcos_etcd.Repository(url).prune(keep_last=1, keep_within=0, accept="shorter-policy")
    assert copy(1) == (0, 1)
    assert call_main("backup", url, "--no-encryption", *cluster_flags(cluster.access), **key).returncode == 0
    assert copy(1) == (1, 3)


@pytest.mark.parametrize("size", [10, 20_000_000])
def test_a_write_only_key_overwrites_nothing(store: S3Server, tmp_path: Path, size: int) -> None:
    key = create_key(store, SECTIONS["Back up with a write-only key"][0].text)
    for day in ("monday", "tuesday"):
        make_snapshot(tmp_path / day, {"day": day} | {f"{n}": bytes(size // 20) for n in range(20)})

    first, second = (call_main("export", tmp_path / day, f"{URL}a.db", **key) for day in ("monday", "tuesday"))

    assert (first.returncode, second.returncode, "exists already" in second.stderr) == (0, 1, True), second.stderr
    assert call_main("get", f"{URL}a.db", "day", "--print-value-only").stdout.strip() == "monday"
