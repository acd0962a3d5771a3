"""Included files come back, are never stored in plain text, and never cost the backup of the data."""

import asyncio
import hashlib
import json
import os
import random
import subprocess
from pathlib import Path
from queue import SimpleQueue

import pytest

import dcos_etcd
from dcos_etcd import Repository, aio
from dcos_etcd._calls.moments import Moment
from dcos_etcd._cluster.recover.export import export_snapshot
from dcos_etcd._commands.files import read_contents
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.stores import age
from support.waiting import TIMEOUT, wait_for_next_second

KEY = age.KEYS[0]
ENCRYPT = f"--recipient={KEY.public}"
SECRET = b"the key of the CA"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.put("/app", "value")
        yield cluster


@pytest.fixture(autouse=True)
def ca_key(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    KEY.write(Path("key"))
    Path("pki").mkdir()
    path = tmp_path / "pki/ca.key"
    path.write_bytes(SECRET)
    path.chmod(0o4640)
    return path


@pytest.mark.parametrize("include", ["etc", "etc/enc/key,etc/group/key,etc/file-link,etc/folder-link,etc/ca.crt"])
def test_a_file_that_only_a_folder_has_protected_returns_private(cluster, tmp_path, include):
    folders = {"etc": 0o755, "etc/enc": 0o700, "etc/group": 0o750, "vault": 0o700, "vault/inner": 0o755}
    for folder, mode in folders.items():
        Path(folder).mkdir()
        Path(folder).chmod(mode)
    for file in ("etc/ca.crt", "etc/enc/key", "etc/group/key", "vault/inner/key"):
        Path(file).touch()
        Path(file).chmod(0o644)
    Path("etc/file-link").symlink_to("../vault/inner/key")
    Path("etc/folder-link").symlink_to("../vault/inner")
    backup = dcos_etcd.backup("a.tar.age", recipients=KEY.public, include=include.split(","), **cluster.access)

    assert call_main("files", backup.path, "--identity=key", "--extract=saved").returncode == 0

    etc = Path(f"saved{tmp_path}/etc")
    modes = {path.name: path.stat().st_mode & 0o777 for path in (etc, *etc.iterdir())}
    private = {"enc": 0o700, "group": 0o750, "file-link": 0o600, "folder-link": 0o700}
    assert modes == {"etc": 0o755, "ca.crt": 0o644, **private}


@pytest.fixture
def back_up(cluster):
    flags = [*cluster_flags(cluster.access), "--stall-timeout=10m"]
    return lambda *words, **variables: call_main("backup", *flags, *words, **variables)


def list_paths(backup="repo/"):
    return [os.path.relpath(file.path) for file in dcos_etcd.files(backup, identity="key").files]


def read_tree(top):
    files = (path for path in Path(top).rglob("*") if path.is_file())
    return {f"/{path.relative_to(top)}": (path.read_bytes(), path.lstat().st_mode) for path in files}


def list_holds():
    return [backup.held for backup in Repository("repo").list()]


@pytest.mark.parametrize("kind", ["tar.zst", "tar.gz", "tar"])
def test_the_files_come_back_with_and_without_this_tool(back_up, ca_key, kind):
    long, name = ca_key.with_name("ä " * 70), f"a.{kind}.age"
    long.touch(0o600)
    assert back_up(name, ENCRYPT, "--include=pki", "--include=pki/../pki/./ca.key").returncode == 0

    done = call_main("files", name, "--identity=key", "--extract=ours", "--json")
    Path("plain").write_bytes(age.decrypt(name, "key"))
    Path("theirs").mkdir()
    subprocess.run(["tar", "-xC", "theirs"], input=age.call("tar", "-xOf", "plain", "included_files.tar"), check=True)

    assert read_tree("ours") == read_tree("theirs") == {str(ca_key): (SECRET, 0o100640), str(long): (b"", 0o100600)}
    assert Path("ours").stat().st_mode & 0o777 == 0o700
    assert json.loads(done.stdout)["files"][0]["sha256"] == hashlib.sha256(SECRET).hexdigest()
    assert read_contents(name, Moment(), "key").run() == {str(ca_key): SECRET, str(long): b""}
    assert "2 files" in call_main("verify", name, "--identity=key").stdout
    assert age.call("tar", "-tf", "plain").split()[-1] == b"included_files.tar"


def test_extract_needs_a_new_directory_and_files(back_up):
    back_up("repo/", ENCRYPT, "--include=pki")
    back_up("bare.tar.gz")
    Path("link").symlink_to("new")

    for existing in ("pki", "link", "."):
        assert call_main("files", "repo/", "--identity=key", "--extract", existing).returncode == 2
    assert call_main("files", "repo/", "--identity=key", "--extract=new", "--dry-run").returncode == 0
    assert call_main("files", "bare.tar.gz", "--extract=new").returncode == 1
    assert not Path("new").exists()


@pytest.mark.parametrize("more", [[], ["--dry-run"]])
@pytest.mark.parametrize("words", ["backup repo/", "backup -", "record repo/", f"backup a.db.age {ENCRYPT}"])
def test_only_an_encrypted_archive_takes_files(cluster, words, more):
    done = call_main(*words.split(), "--include=pki", *cluster_flags(cluster.access), *more)

    assert (done.returncode, "--include needs" in done.stderr) == (2, True)
    assert {path.name for path in Path().iterdir()} == {"key", "pki"}


def test_no_other_command_passes_the_files_on(back_up):
    runs = [
        back_up("out/repo/", ENCRYPT, "--include=pki", "--debug", "--json"),
        call_main("restore", "out/repo/", "--data-dir=out/data", "--identity=key", "--debug"),
        call_main("export", "out/repo/", "out/export.tar", "--identity=key", "--debug"),
    ]
    with Path("for-members").open("w+b") as file:
        export_snapshot("out/repo/", file, identity="key").run().pack()

    assert [done.returncode for done in runs] == [0, 0, 0]
    outputs = [(done.stdout + done.stderr).encode() for done in runs] + [age.call("tar", "-xOf", "for-members")]
    everything = b"".join(outputs + [content for content, _ in read_tree("out").values()])
    for trace in (SECRET, b"ca.key", hashlib.sha256(SECRET).hexdigest().encode()):
        assert trace not in everything


def test_a_mounted_secret_is_saved_once(back_up):
    Path("secret/..2026_12_17").mkdir(parents=True)
    Path("secret/..2026_12_17/tls.key").write_bytes(SECRET)
    Path("secret/..data").symlink_to("..2026_12_17")
    Path("secret/tls.key").symlink_to("..data/tls.key")

    assert back_up("repo/", ENCRYPT, DCOS_ETCD_INCLUDE="secret, pki,").returncode == 0
    assert back_up("flag/", ENCRYPT, "--include=pki", DCOS_ETCD_INCLUDE="secret").returncode == 0

    assert (list_paths(), list_paths("flag/")) == (["pki/ca.key", "secret/tls.key"], ["pki/ca.key"])


def test_entries_without_content_are_skipped(back_up):
    os.mkfifo("pki/pipe")
    Path("pki/device").symlink_to("/dev/zero")
    Path("pki/loop").symlink_to(".")

    done = back_up("repo/", ENCRYPT, "--include=pki")

    assert (done.returncode, done.stderr.count("--include skips"), list_paths()) == (0, 3, ["pki/ca.key"])


def multiply_folders(path):
    for level in range(30):
        Path(f"level{level}").mkdir()
        for name in "ab":
            Path(f"level{level}/{name}").symlink_to(f"../level{level + 1}")
    Path("level30").mkdir()
    path.symlink_to("level0")


PROBLEMS = {
    "missing": lambda _: None,
    "unreadable even for root": lambda path: path.symlink_to("/proc/self/mem"),
    "empty folder": Path.mkdir,
    "pipe": os.mkfifo,
    "device": lambda path: path.symlink_to("/dev/zero"),
    "loop": lambda path: path.symlink_to(path),
    "too large": lambda path: path.write_bytes(bytes(32 << 20)),
    "not UTF-8": lambda path: (path.mkdir(), (path / "\udcff").touch()),
    "a billion folders": multiply_folders,
}


@pytest.mark.parametrize("problem", PROBLEMS)
def test_a_problem_never_costs_the_backup(back_up, problem, tmp_path):
    PROBLEMS[problem](tmp_path / "bad")

    for more in (["--dry-run"], []):
        done = back_up("repo/", ENCRYPT, "--include=pki", "--include=bad", *more)
        assert (done.returncode, f"can't save {tmp_path}/bad" in done.stderr) == (1, True)

    assert dcos_etcd.verify("repo/", identity="key").status.total_key == 1
    assert list_paths() == ["pki/ca.key"]
    done = call_main("files", "repo/", "--identity=key")
    assert (done.returncode, f"{tmp_path}/bad" in done.stderr) == (1, True)


@pytest.mark.slow
def test_an_archive_at_all_limits_can_be_read(back_up, tmp_path):
    rng, folder = random.Random(1), tmp_path.joinpath("many", *['"' * 200] * 3)
    folder.mkdir(parents=True)
    for _ in range(10_001):
        (folder / rng.randbytes(120).hex()).write_bytes(rng.randbytes((32 << 20) // 10_000))

    done = back_up("repo/", ENCRYPT, "--include=many")

    assert (done.returncode, "at most 10000 files" in done.stderr, len(list_paths())) == (1, True, 10_000)


@pytest.mark.parametrize("job", [{}, {"keep_last": 1}])
def test_python_raises_with_the_saved_backup(cluster, job):
    with pytest.raises(dcos_etcd.JobError, match="gone") as raised:
        asyncio.run(aio.backup("repo/", recipients=KEY.public, include=[Path("pki"), "gone"], **job, **cluster.access))

    assert list_paths(raised.value.report.backup) == ["pki/ca.key"]


@pytest.mark.parametrize(("flags", "status"), [([], 0), (["--include=pki", "--include=gone"], 1)])
def test_the_last_backup_with_all_files_stays(back_up, flags, status):
    def run_job(*more):
        wait_for_next_second()
        return back_up("repo/", ENCRYPT, "--keep-last=1", "--keep-within=0", *more)

    run_job("--include=pki")
    assert "'prune' keeps it" in run_job(*flags, "--dry-run").stderr
    done = run_job(*flags)
    assert (done.returncode, "[include-failed]" in done.stderr) == (1, bool(status))
    assert "[files-dropped]" in done.stderr
    run_job(*flags)
    assert len(list_holds()) == (3 if status else 2)
    call_main("prune", "repo/", "--keep-last=1", "--keep-within=0", "--yes")
    assert list_holds() == ["files-dropped", None]
    assert Repository("repo").files(at=Repository("repo").list().snapshots[0].name, identity="key", extract="new").ok

    run_job("--include=pki")
    assert list_holds() == [None]


def test_a_recorder_reads_the_files_for_each_backup(cluster):
    repository, reports = Repository("repo"), SimpleQueue()
    options = {"recipients": KEY.public, "include": ["pki", "late"], "backup_every": 1, "on_report": reports.put}

    with repository.record_in_background(**options, **cluster.access):
        assert "include-failed" in [problem.id for problem in reports.get(timeout=TIMEOUT).all_problems]
        Path("late").touch()
        cluster.put("/app", "changed")
        assert any(not reports.get(timeout=TIMEOUT).backup.include_error for _ in range(10))
        cluster.put("/app", "recorded")

    assert len(repository.files(at="now", identity="key").files) == 2


def test_a_recorder_without_a_job_logs_a_missed_path(cluster):
    notices = []

    with Repository("repo").record_in_background(
        recipients=KEY.public, include="gone", on_notice=notices.append, **cluster.access
    ):
        pass

    assert any("gone" in notice and "[include-failed]" in notice for notice in notices)
