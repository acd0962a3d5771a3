#!/usr/bin/env python3
"""Lets a release write the files with which `tests/project/test_release_files.py` checks all later versions.

Usage: release_files.py PROGRAM ETCD_DIR DIRECTORY

PROGRAM is the `dcos-etcdctl` of the release, and ETCD_DIR contains `etcd` and `etcdctl`. DIRECTORY is created. It gets
a file of each kind that the release can write, and `keys.json` with the keys that etcd has served.
The key of the encrypted files comes from the program `age-keygen`. `tests/recover/release_journals.py` adds the
journals of recoveries, which need simulated machines.
"""

import base64
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from dcos_etcd.testing import Cluster, EtcdBinaries

MERGED_FILES = 100
"""The number of change files that the recorder merges into one."""

INCLUDED = Path("/tmp/included-files")  # noqa: S108 - a backup stores this path, so it must be the same on every machine
"""The folder of the files for `--include`. It must not exist."""


class Release:
    """The command line of a release, and the cluster that it saves."""

    def __init__(self, program: str, cluster: Cluster) -> None:
        self.program, self.cluster = program, cluster
        self.flags = [f"--endpoints={cluster.endpoints[0]}"]
        self.keys: dict[int, dict[str, list[object]]] = {}

    def run(self, *arguments: str) -> str:
        """Runs a command of the release, and returns its stdout."""
        return subprocess.run([self.program, *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout

    def run_in_danger(self, *arguments: str) -> str:
        """Runs `backup` or `check` on a repository with an alert. Returns the JSON report."""
        report = subprocess.run(
            [self.program, *arguments, "--json"], check=False, stdout=subprocess.PIPE, text=True
        ).stdout
        assert json.loads(report).keys() & {"path", "acceptable"}, report
        return report

    def etcdctl(self, *arguments: str | bytes, value: bytes = b"") -> bytes:
        """Runs etcdctl with a value on stdin, and returns its stdout."""
        command = [self.cluster.binaries.etcdctl, *self.flags, *arguments]
        return subprocess.run(command, check=True, input=value, stdout=subprocess.PIPE).stdout

    def note_keys(self) -> int:
        """Adds the current keys of the cluster to `keys`, and returns their revision."""
        answer = json.loads(self.etcdctl("get", "", "--prefix", "--write-out=json"))
        revision: int = answer["header"]["revision"]
        self.keys[revision] = {
            base64.b64decode(entry["key"]).hex(): [
                hashlib.sha256(base64.b64decode(entry.get("value", ""))).hexdigest(),
                *(entry.get(name, 0) for name in ("create_revision", "mod_revision", "version", "lease")),
            ]
            for entry in answer["kvs"]
        }
        return revision


def wait_until(check: Callable[[], object]) -> None:
    """Repeats a check until it is true, for at most a minute."""
    deadline = time.monotonic() + 60
    while not check():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def write_keys(release: Release) -> None:
    """Writes keys of every kind. The large value makes the snapshot longer than one block of an archive."""
    release.etcdctl("put", "/large", value=b"0123456789abcdef" * 80_000)
    release.etcdctl("put", b"/binary/\xff", value=bytes(range(256)))
    release.etcdctl("put", "/empty", "")
    for value in ("old", "new"):
        release.etcdctl("put", "/rewritten", value)
    release.etcdctl("put", "/deleted", "value")
    release.etcdctl("del", "/deleted")
    release.etcdctl("put", "/leased", "value", "--lease", release.etcdctl("lease", "grant", "100000").split()[1])
    release.etcdctl("compact", "5", "--physical")
    release.etcdctl("user", "add", "alice:secret")


def list_change_files(repository: str) -> dict[Path, range]:
    """Returns the change files of a repository with their revisions."""
    matches = {path: re.search(r"\.r(\d+)-r(\d+)\.", path.name) for path in Path(repository).glob("changes/*")}
    return {path: range(int(found[1]), int(found[2]) + 1) for path, found in matches.items() if found}


@contextmanager
def recording(release: Release, repository: str, *flags: str) -> Iterator[Callable[..., None]]:
    """Runs the recorder. Yields a function that runs etcdctl, and waits for the change file."""

    def change(*arguments: str) -> None:
        known = list_change_files(repository).keys()
        revision = json.loads(release.etcdctl(*arguments, "--write-out=json"))["header"]["revision"]
        # After a restore, an older file can have the same revision.
        wait_until(
            lambda: any(revision in found for path, found in list_change_files(repository).items() if path not in known)
        )

    backups = set(Path(repository).glob("snapshots/*.json"))
    command = [release.program, "record", repository, "--max-delay=10ms", *release.flags, *flags]
    with subprocess.Popen(command) as recorder:
        try:
            wait_until(lambda: set(Path(repository).glob("snapshots/*.json")) - backups)
            yield change
        finally:
            recorder.terminate()
    assert recorder.returncode == 0


def record(release: Release, repository: str, writes: int, *flags: str) -> None:
    """Records some writes, a compaction and a deletion, each in its own change file."""
    with recording(release, repository, *flags) as change:
        release.note_keys()
        for number in range(writes):
            change("put", f"/recorded/{number % 3}", str(number))
        release.etcdctl("compact", str(release.note_keys() - 1), "--physical")
        change("put", "/rewritten", repository)
        change("del", "/recorded/0")
        release.note_keys()
    # `prune` would delete the files that a merged file contains, but only after ten minutes.
    files = list_change_files(repository)
    for path, revisions in files.items():
        if any(set(revisions) < set(other) for other in files.values()):
            path.unlink()


def record_histories(release: Release, repository: str) -> None:
    """Records two histories of an empty cluster, which part after revision 2. The second reverts revision 4."""
    with recording(release, repository) as change:
        for value in ("common", "old", "old", "old"):
            change("put", "/app/key", value)
    release.cluster.remove_data()
    # Of two histories that share a second, neither is the later one.
    time.sleep(2)
    restored_at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    flags = [flag for flag in release.cluster.members[0].restore_flags if "-token" not in flag]
    release.run("restore", repository, "--revision=2", "--bump-revision=0", *flags)
    release.cluster.start()
    with recording(release, repository) as change:
        change("put", "/app/key", "new")
        change("del", "/app/key")
        release.run("revert", repository, "--revisions=4", f"--since={restored_at}", "--yes", *release.flags)
    listed = json.loads(release.run("list", repository, "--write-out=json"))
    Path("histories.json").write_text(json.dumps(listed["histories"]) + "\n")


def write_marks(release: Release, repository: str) -> None:
    """Writes four encrypted backups of two members: pinned, corrupt and marked, good, and taken without a quorum."""
    recipient = subprocess.check_output(["age-keygen", "-y", "identity.txt"], text=True).strip()

    def back_up(*flags: str) -> Path:
        time.sleep(1)  # the names have whole seconds
        report = release.run_in_danger("backup", repository, f"--recipient={recipient}", *release.flags, *flags)
        return Path(json.loads(report)["path"])

    release.etcdctl("put", "/app/key", "pinned")
    back_up("--pin=before the upgrade")
    release.etcdctl("put", "/app/key", "later")
    corrupt = back_up()
    content = bytearray(corrupt.read_bytes())
    content[len(content) // 2] ^= 1
    corrupt.write_bytes(content)
    assert subprocess.run([release.program, "verify", repository, "--mark-bad"], check=False).returncode == 1
    back_up()
    release.cluster.members[1].kill()
    back_up()


def write_holds(release: Release, repository: str) -> None:
    """Writes five backups. Between them, a recipient is dropped, and keys are deleted, restored and all replaced."""
    recipient = subprocess.check_output(["age-keygen", "-y", "identity.txt"], text=True).strip()

    def back_up(*flags: str) -> str:
        time.sleep(2)  # the names have whole seconds
        return str(json.loads(release.run_in_danger("backup", repository, *release.flags, *flags))["path"])

    def put(prefix: str, count: int) -> None:
        for number in range(count):
            release.cluster.put(f"{prefix}{number}", "value")

    put("/app/", 30)
    back_up(f"--recipient={recipient}")
    put("/namespace/", 15)
    plain = ["--no-encryption"] if "--no-encryption" in release.run("backup", "--help") else []
    back_up = partial(back_up, *plain)
    first = Path(back_up())
    back_up()  # only keys that two backups have seen cause a hold
    for file in first.parent.glob(first.name.partition(".")[0] + ".*"):
        file.unlink()
    release.etcdctl("del", "/namespace/", "--prefix")
    revision = release.note_keys()
    put("/app/", 5)
    thinned = back_up()
    release.cluster.remove_data()
    flags = [flag for flag in release.cluster.members[0].restore_flags if "-token" not in flag]
    release.run("restore", thinned, f"--revision={revision}", *flags)
    release.cluster.start()
    back_up()
    release.etcdctl("del", "/", "--prefix")
    put("/other/", 10)
    back_up()


def write_mixed(release: Release, repository: str) -> None:
    """Writes two backups of 20 keys of Kubernetes, its bookkeeping, and 40 other keys."""
    release.cluster.put("compact_rev_key", "1")
    for prefix, count in (("/calico/", 40), ("/registry/pods/default/", 20)):
        for number in range(count):
            release.cluster.put(f"{prefix}{number}", "value")
    for _ in range(2):
        time.sleep(2)  # the names have whole seconds
        release.run("backup", repository, *release.flags)


@contextmanager
def included_files() -> Iterator[None]:
    """Creates the files in `INCLUDED` for the time of the block, and describes them in `files.json`."""
    files = {
        "pki/ca.crt": (0o644, b"no certificate\n"),
        "pki/ca.key": (0o600, b"no key\n"),
        "pki/etcd/binary": (0o755, bytes(range(256))),
        "pki/etcd/empty": (0o400, b""),
        f"pki/gr\u00fcn and {'long' * 25}": (0o640, b"The name does not fit into the header of a tar.\n"),
        "settings.env": (0o644, b"NAME=value\n"),
    }
    INCLUDED.mkdir()
    try:
        described = {}
        for name, (mode, content) in files.items():
            path = INCLUDED / name
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(content)
            path.chmod(mode)
            described[str(path)] = [mode, len(content), hashlib.sha256(content).hexdigest()]
        Path("files.json").write_text(json.dumps(described) + "\n")
        yield
    finally:
        shutil.rmtree(INCLUDED)


def write_files(release: Release, repository: str) -> None:
    """Writes three backups: with all included files, with a missed path, and with none. Two archives have all files."""
    recipient = subprocess.check_output(["age-keygen", "-y", "identity.txt"], text=True).strip()
    backup = ["backup", f"--recipient={recipient}", *release.flags]
    include = [f"--include={INCLUDED / name}" for name in ("pki", "settings.env")]
    release.cluster.put("/app/key", "value")
    with included_files():
        for target in ("files.tar.age", "files.tar.zst.age", repository):
            release.run(*backup, target, *include)
        (INCLUDED / "settings.env").unlink()
        assert subprocess.run([release.program, *backup, repository, *include], check=False).returncode == 1
    release.run_in_danger(*backup, repository)


def write_dangers(release: Release, repository: str) -> None:
    """Writes three backups. The last lacks a recipient, which is accepted, and a key of its data, which is not.

    No job has reported that many keys were deleted before it. Its included folder is private.
    """
    recipient = subprocess.check_output(["age-keygen", "-y", "identity.txt"], text=True).strip()
    other = (
        subprocess.check_output(["age-keygen", "-y"], input=subprocess.check_output(["age-keygen"])).decode().strip()
    )
    providers = [{"aescbc": {"keys": [{"name": "new", "secret": base64.b64encode(bytes(32)).decode()}]}}]
    config = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": providers}],
    }

    def back_up(*flags: str) -> None:
        time.sleep(2)  # the names have whole seconds
        own = (f"--recipient={recipient}", f"--include={INCLUDED}")
        release.run_in_danger("backup", repository, *own, *release.flags, *flags)

    for prefix, count in (("/app/", 30), ("/namespace/", 15)):
        for number in range(count):
            release.cluster.put(f"{prefix}{number}", "value")
    INCLUDED.mkdir(mode=0o700)
    try:
        (INCLUDED / "encryption.yaml").write_text(json.dumps(config))
        for _ in range(2):
            back_up(f"--recipient={other}")
        release.etcdctl("del", "/namespace/", "--prefix")
        release.cluster.put("/registry/secrets/default/db", "k8s:enc:aescbc:v1:old:" + "0" * 32)
        back_up()
    finally:
        shutil.rmtree(INCLUDED)
    names = json.loads(release.run_in_danger("check", repository))["acceptable"]
    accepted = [f"--accept={name}" for name in names if name.startswith("recipient-dropped")]
    release.run_in_danger("check", repository, *accepted)


def write_copy(release: Release, repository: str) -> None:
    """Writes a copy with two backups. Between them, its original was wiped, and went from encryption to plaintext."""
    recipient = subprocess.check_output(["age-keygen", "-y", "identity.txt"], text=True).strip()
    release.cluster.put("/app/key", "value")
    for flag in (f"--recipient={recipient}", "--no-encryption"):
        time.sleep(2)  # the names have whole seconds
        release.run("backup", "original/", flag, *release.flags)
        subprocess.run([release.program, "copy", "original/", repository], check=False)
        shutil.rmtree("original")


def write_roles(release: Release, directory: str) -> None:
    """Writes an original that has shortened its policy, its copy, and a second copy into which a job has written."""
    original, copy, promoted = (f"{directory}{name}/" for name in ("original", "copy", "promoted"))
    release.cluster.put("/app/key", "value")
    release.run("backup", original, "--keep-yearly=5", *release.flags)
    release.run("prune", original, "--keep-last=3", "--keep-within=0", "--accept=shorter-policy", "--yes")
    for target in (copy, promoted):
        release.run("copy", original, target, "--keep-last=2", "--keep-within=0")
    for _ in range(3):
        time.sleep(1)  # the names have whole seconds
        for target in (original, promoted):
            release.run("backup", target, *release.flags)


def main(program: str, etcd_dir: str, directory: str) -> None:
    """Writes all files."""
    binaries = EtcdBinaries.find(directories=[Path(etcd_dir).absolute()])
    program = str(Path(program).absolute())
    Path(directory).mkdir(parents=True)
    os.chdir(directory)
    with Cluster(1, binaries=binaries) as cluster:
        release = Release(program, cluster)
        write_keys(release)
        release.note_keys()
        for name in ("etcd.tar.gz", "etcd.tar.zst"):
            release.run("backup", name, *release.flags)
        if "--recipient" in release.run("backup", "--help"):
            key = subprocess.check_output(["age-keygen"], text=True)
            Path("identity.txt").write_text(f"# This key protects only test data.\n{key}")
            recipient = "--recipient=" + subprocess.check_output(["age-keygen", "-y"], input=key, text=True).strip()
            for name in ("etcd.tar.gz.age", "etcd.tar.zst.age"):
                release.run("backup", name, recipient, *release.flags)
            record(release, "repository/", MERGED_FILES + 2)
            os.environ["DCOS_ETCD_BINARIES"] = str(binaries.etcd.parent)
            release.run("drill", "repository/", "--members=1")
            record(release, "encrypted-repository/", 3, recipient)
        Path("keys.json").write_text(json.dumps(release.keys) + "\n")
    with Cluster(1, binaries=binaries) as cluster:
        record_histories(Release(program, cluster), "histories/")
    with Cluster(2, binaries=binaries) as cluster:
        write_marks(Release(program, cluster), "marks/")
    with Cluster(1, binaries=binaries) as cluster:
        write_holds(Release(program, cluster), "holds/")
    with Cluster(1, binaries=binaries) as cluster:
        write_mixed(Release(program, cluster), "mixed/")
    with Cluster(1, binaries=binaries) as cluster:
        write_files(Release(program, cluster), "files/")
    with Cluster(1, binaries=binaries) as cluster:
        write_dangers(Release(program, cluster), "dangers/")
    with Cluster(1, binaries=binaries) as cluster:
        write_copy(Release(program, cluster), "copy/")
    with Cluster(1, binaries=binaries) as cluster:
        write_roles(Release(program, cluster), "roles/")


if __name__ == "__main__":
    main(*sys.argv[1:])
