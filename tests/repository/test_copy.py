"""`copy` works between all kinds of stores, with the settings of each, and while the original changes."""

import asyncio
import json
import os
import random
import shutil
import subprocess
import sys
from uuid import uuid4

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd._commands.job.upkeep import Upkeep
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.docs.documents import group_code_blocks
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.faults.faulty_servers import FaultyHttpProxy
from support.paths import ROOT, TESTS
from support.stores.age import KEYS
from support.stores.object_stores import each_store
from support.waiting import wait_for_next_second

STORED = sorted(path.parent for path in TESTS.glob("project/releases/*/*/snapshots"))


@pytest.fixture(scope="module")
def member():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield cluster


@pytest.fixture
def original(member, tmp_path):
    dcos_etcd.backup(f"{tmp_path}/original/", **member.access)
    return tmp_path / "original"


def read_files(root):
    files = (path for path in root.glob("[sch]*/2*") if path.is_file() and ".role." not in path.name)
    return {str(path.relative_to(root)): path.read_bytes() for path in files}


def write_settings(path, variables):
    path.write_text("".join(f"{name}={value}\n" for name, value in variables.items()))
    return path


@pytest.mark.slow
@each_store(in_ci=["minio"])
def test_a_repository_passes_through_two_buckets_unchanged(object_store, tmp_path):
    first, second = (f"{object_store.url}/{uuid4()}/" for _ in range(2))
    repository = dcos_etcd.Repository(tmp_path / "original")
    with Cluster(1, extra_args=QUICK_START) as cluster:
        repository.backup(recipients=KEYS[0].public, pin="first", **cluster.access)
        for number in range(9):
            connect(cluster).put(b"%d" % number, os.urandom(1 << 20))
        with repository.record_in_background(recipients=KEYS[0].public, **cluster.access):
            connect(cluster).put(b"key", b"recorded")

    dcos_etcd.copy(repository, first)
    asyncio.run(aio.copy(first, second, from_env=object_store.environment))
    report = dcos_etcd.copy(second, tmp_path / "back")

    assert (len(report.copy.backups), report.copy.change_files > 0) == (2, True)
    # Small change files stay behind if a merged one has their changes.
    assert read_files(tmp_path / "back").items() <= read_files(tmp_path / "original").items()
    assert dcos_etcd.Repository(tmp_path / "back").list().spans == repository.list().spans
    assert len([*tmp_path.glob("back/hashes/*")]) == report.copy.change_files
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="are both"):
        dcos_etcd.copy(first, first, keep_last=1)


@pytest.mark.parametrize("outer", [None, "original", "copy"])
def test_no_key_or_endpoint_of_one_side_reaches_the_other(original, object_store, tmp_path, outer):
    """The settings of the `outer` side are in the environment, and have a token that the files lack."""
    urls = {side: f"{object_store.url}/{side}-{uuid4()}/" for side in ("original", "copy")}
    dcos_etcd.copy(original, urls["original"])
    seen = {"original": [], "copy": []}
    with (
        FaultyHttpProxy(object_store.endpoint, seen["original"].append) as first,
        FaultyHttpProxy(object_store.endpoint, seen["copy"].append) as second,
    ):
        proxies, flags, variables = {"original": first, "copy": second}, [], {}
        for side, flag in (("original", "--from-env-file"), ("copy", "--env-file")):
            own = object_store.environment | {"AWS_ACCESS_KEY_ID": f"{side}-key", "AWS_ENDPOINT_URL": proxies[side].url}
            if side == outer:
                variables = own | {"AWS_SESSION_TOKEN": "t", "AWS_ENDPOINT_URL_S3": proxies[side].url}
            else:
                flags += [flag, write_settings(tmp_path / f"{side}.env", own)]
        done = call_main("copy", *urls.values(), *flags, **variables)

    assert done.returncode == 0, done.stderr
    for side, proxy in proxies.items():
        assert {f"{side}-" in request for request in seen[side]} == {True}
        assert {f"={side}-key/" in header for header in proxy.authorizations} == {True}
        assert {"security-token" in header for header in proxy.authorizations} == {side == outer}
    assert {request.split()[0] for request in seen["original"]} == {"GET"}


def test_no_token_of_the_process_reaches_the_store_of_from_env(original, object_store, monkeypatch):
    urls = [f"{object_store.url}/{uuid4()}/" for _ in range(2)]
    dcos_etcd.copy(original, urls[0])
    monkeypatch.setenv("AWS_SESSION_TOKEN", "of-the-copy")

    with FaultyHttpProxy(object_store.endpoint, lambda _: None) as proxy:
        dcos_etcd.copy(*urls, from_env=object_store.environment | {"AWS_ENDPOINT_URL": proxy.url})

    assert {"security-token" in header for header in proxy.authorizations} == {False}


def test_the_settings_can_name_both_repositories(original, tmp_path):
    first = write_settings(tmp_path / "first.env", {"REPOSITORY": original})
    second = write_settings(tmp_path / "second.env", {"REPOSITORY": tmp_path / "copy"})

    for words in (["--env-file", second], ["--from-env-file", first], [original, "--env-file", second]):
        assert call_main("copy", *words).returncode == 2
    missing = call_main("copy", original, tmp_path / "copy", "--from-env-file", tmp_path / "missing.env")
    assert (missing.returncode, "--from-env-file: cannot read" in missing.stderr) == (2, True)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="from_env: pass a dictionary"):
        dcos_etcd.copy(original, tmp_path / "copy", from_env=str(first))
    assert call_main("copy", "--from-env-file", first, "--env-file", second).returncode == 0
    assert read_files(tmp_path / "copy") == read_files(original)


def test_the_runbook_continues_a_lost_repository_from_its_copy(original, tmp_path, monkeypatch):
    settings, copy_back, _ = group_code_blocks(ROOT / "docs/guide/total-loss.md")["If the bucket is lost"]
    copy, new = f"{tmp_path}/copy/", f"{tmp_path}/new/"
    [old] = dcos_etcd.copy(original, copy).copy.backups
    shutil.rmtree(original)
    write_settings(tmp_path / "rescue.env", {"DCOS_ETCD_REPOSITORY": copy})
    write_settings(tmp_path / settings.file, {"DCOS_ETCD_REPOSITORY": new})
    monkeypatch.chdir(tmp_path)

    done = call_main(*copy_back.text.splitlines()[-1].split()[1:])

    assert done.returncode == 0, done.stderr
    with Cluster(1, extra_args=QUICK_START) as rebuilt:
        rebuilt.remove_data()
        dcos_etcd.restore(copy, **rebuilt.members[0].restore_arguments)
        rebuilt.start()
        wait_for_next_second()
        dcos_etcd.Repository(new).backup(allow_other_cluster=True, **rebuilt.access)
    done = call_main("copy", new, copy, "--keep-daily=14", "--max-age=3h")
    assert done.returncode == 0, done.stdout + done.stderr
    names = [backup.name for backup in dcos_etcd.Repository(copy).list().snapshots]
    assert (len(names), names[0]) == (2, old)


def test_a_backup_that_is_pruned_during_the_run_is_no_failure(member, object_store, tmp_path):
    repository, newest = dcos_etcd.Repository(f"{object_store.url}/{uuid4()}/"), []
    repository.backup(**member.access)

    def run_job(request):
        if ".tar.zst" in request and not newest:
            newest.append(repository.backup(keep_last=1, keep_within=0, **member.access))

    with FaultyHttpProxy(object_store.endpoint, run_job) as proxy:
        settings = object_store.environment | {"AWS_ENDPOINT_URL": proxy.url}
        report = dcos_etcd.copy(repository, tmp_path, from_env=settings)

    assert report.copy.backups == (newest[0].path.name.partition(".")[0],)


def test_the_run_after_a_failure_at_any_write_completes_the_copy(member, original, object_store, tmp_path):
    dcos_etcd.backup(original, pin="second", **member.access)
    for limit in range(5):
        url, writes = f"{object_store.url}/{uuid4()}/", []

        def refuse_later(request, writes=writes, limit=limit):
            writes.extend([request] * request.startswith("PUT"))
            return "400 BadRequest" if request.startswith("PUT") and len(writes) > limit else None

        with FaultyHttpProxy(object_store.endpoint, refuse_later) as proxy:
            assert call_main("copy", original, url, AWS_ENDPOINT_URL=proxy.url).returncode == 1
        dcos_etcd.copy(original, url)
        dcos_etcd.copy(url, tmp_path / str(limit))

        assert read_files(tmp_path / str(limit)) == read_files(original)


@pytest.mark.slow
def test_a_run_that_finds_nothing_new_reads_few_files(original, object_store):
    files = [*original.glob("snapshots/*")]
    for number in range(60):
        for file in files:
            shutil.copy(file, file.with_name(f"20200101T00{number:02}00Z{file.name[16:]}"))
    first, second, requests = f"{object_store.url}/{uuid4()}/", f"{object_store.url}/{uuid4()}/", []
    dcos_etcd.copy(original, first)
    assert len(dcos_etcd.copy(first, second).copy.backups) == 61
    dcos_etcd.Repository(second).check(accept="is-copy")

    with FaultyHttpProxy(object_store.endpoint, requests.append) as proxy:
        done = call_main("copy", first, second, "--keep-last=100", AWS_ENDPOINT_URL=proxy.url)

    assert done.returncode == 0, done.stderr
    # The search for broken manifests, the prune and the check each read the newest 16.
    assert len([request for request in requests if "list-type" not in request]) < 60


def test_an_unreadable_manifest_stops_no_other_backup(member, object_store, tmp_path):
    url = f"{object_store.url}/{uuid4()}/"
    for _ in range(3):
        connect(member).put(b"key", b"value")
        dcos_etcd.backup(url, **member.access)
    _, hidden, newest = dcos_etcd.Repository(url).list()

    def deny(request):
        return "403 AccessDenied" if f"{hidden.name}.json" in request else None

    with FaultyHttpProxy(object_store.endpoint, deny) as proxy:
        flags = ["--keep-last=2", "--keep-within=0", "--json"]
        done = call_main("copy", url, tmp_path / "copy", *flags, AWS_ENDPOINT_URL=proxy.url)

    assert (done.returncode, newest.name in json.loads(done.stdout)["backups"]) == (1, True)


def test_rejected_settings_do_not_bring_the_endpoint_of_the_original(tmp_path, monkeypatch):
    settings, finish, endpoints = write_settings(tmp_path / "copy.env", {"AWS_REGION": "north"}), Upkeep.finish, []

    async def finish_round(*arguments):
        endpoints.append(os.environ.get("AWS_ENDPOINT_URL"))
        if len(endpoints) == 2:
            raise KeyboardInterrupt
        settings.write_text("a typo")
        return await finish(*arguments)

    monkeypatch.setattr(Upkeep, "finish", finish_round)
    flags = [tmp_path / "absent", tmp_path / "copy", "--every=10ms", "--env-file", settings]
    call_main("copy", *flags, AWS_ENDPOINT_URL="http://127.0.0.1:1")

    assert endpoints == [None, None]


def test_the_login_of_az_for_the_copy_is_not_used_for_the_original(tmp_path):
    variables = {
        "AZURE_STORAGE_ACCOUNT_NAME": "original",
        "AZURE_STORAGE_ENDPOINT": "https://127.0.0.1:1",
        "AZURE_USE_AZURE_CLI": "true",
        "AZURE_CONFIG_DIR": str(tmp_path),
    }

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="another login of 'az'"):
        dcos_etcd.copy("az://backups/", tmp_path / "copy", from_env=variables)


def test_a_service_goes_on_after_a_failure(original, tmp_path, monkeypatch):
    hidden, finish, runs = original.rename(tmp_path / "hidden"), Upkeep.finish, []

    async def finish_round(*arguments):
        runs.append(await finish(*arguments))
        if len(runs) == 2:
            raise KeyboardInterrupt
        hidden.rename(original)

    monkeypatch.setattr(Upkeep, "finish", finish_round)
    done = call_main("copy", original, tmp_path / "copy", "--every=10ms", "--json")

    assert (done.returncode, [json.loads(line)["ok"] for line in done.stdout.splitlines()]) == (0, [False, True])


@pytest.mark.parametrize("stored", STORED, ids=[f"{path.parent.name}-{path.name}" for path in STORED])
def test_the_repositories_of_all_releases_are_copied(stored, tmp_path):
    """Some have a lasting warning, and those with the name `marks` a corrupt backup."""
    try:
        report = dcos_etcd.copy(stored, tmp_path)
    except dcos_etcd.JobError as error:
        report = error.report

    before, after = (dcos_etcd.Repository(path).list() for path in (stored, tmp_path))
    intact = [one for one in before if not any(one.name in message for message in report.copy.missed)]
    assert (len(report.copy.missed), after.spans) == (stored.name == "marks", before.spans)
    assert [(one.name, one.pinned, one.holds) for one in after] == [(one.name, one.pinned, one.holds) for one in intact]


@pytest.mark.slow
def test_the_run_after_a_kill_at_any_time_completes_the_copy(tmp_path):
    original, dice = dcos_etcd.Repository(tmp_path / "original"), random.Random(1)
    with Cluster(1, extra_args=QUICK_START) as cluster, original.record_in_background(**cluster.access):
        for number in range(8):
            connect(cluster).put(b"%d" % number, dice.randbytes(1 << 20))
            original.backup(**cluster.access)
    total, interrupted = dcos_etcd.copy(original, tmp_path / "whole").copy.size, 0

    for number in range(100):
        copy, limit = tmp_path / str(number), dice.randrange(total)
        code = f"""
import os, time, dcos_etcd
def kill(event):
    if event.done >= {limit}:
        time.sleep({dice.random() / 100})
        os.kill(os.getpid(), 9)
dcos_etcd.copy({original.path!r}, {str(copy)!r}, progress=kill)"""
        subprocess.run([sys.executable, "-c", code], check=False)
        interrupted += dcos_etcd.copy(original, copy).copy.size > 0

        assert read_files(copy) == read_files(tmp_path / "whole")
        assert call_main("verify", copy).returncode == 0
        shutil.rmtree(copy)
    assert interrupted > 30


@pytest.mark.parametrize(
    ("page", "heading"), [("restore", "Restore from a bucket"), ("kubernetes", "Test the backups")]
)
def test_the_runbook_tries_the_keys_of_an_encrypted_bucket(member, object_store, tmp_path, page, heading):
    settings, _ = group_code_blocks(ROOT / f"docs/guide/{page}.md")[heading]
    _, trial = group_code_blocks(ROOT / "docs/guide/restore.md")["Restore from a bucket"]
    values = dict(line.split("=") for line in settings.text.splitlines()[1:]) | object_store.environment
    values |= {"DCOS_ETCD_REPOSITORY": f"{object_store.url}/{uuid4()}/", "DCOS_ETCD_IDENTITY": tmp_path / "key"}
    dcos_etcd.backup(values["DCOS_ETCD_REPOSITORY"], recipients=KEYS[0].public, **member.access)
    write_settings(tmp_path / "rescue.env", values)
    words = trial.text.replace("/root/", f"{tmp_path}/").replace("\\\n", "").partition("dcos-etcdctl")[2].split()

    for key, is_right in ((KEYS[1], False), (KEYS[0], True)):
        (tmp_path / "key").unlink(missing_ok=True)
        key.write(tmp_path / "key")
        assert (call_main(*words).returncode == 0, (tmp_path / "trial").exists()) == (is_right, False)
