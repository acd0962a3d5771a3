"""Tests `export`: etcd's own restore takes its file, and gets the same data as ours."""

import asyncio
import gzip
import hashlib
import json
import shlex
import shutil
import subprocess
import zipfile
from datetime import UTC, datetime

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, hash_members
from support.etcd.recording import record
from support.etcd.releases import LINES, prefer
from support.faults.small_disk import mount_tmpfs
from support.needs import needs
from support.stores.age import KEYS
from support.waiting import wait_for_time_between_changes

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

EXACT = {"bump_revision": 0}


@pytest.fixture(scope="module")
def past(tmp_path_factory):
    """A repository, its last backup, a damaged member, and a time. Only the recorder has the revisions 4 to 6."""
    directory = tmp_path_factory.mktemp("past")
    with Cluster(1, prefer("3.5"), extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        gateway.put(b"/app/a", b"1")
        gateway.put(b"/locks/a", b"held", gateway.grant_lease(3600))
        with record(directory / "repo", cluster.endpoints) as recorder:
            recorder.wait_for(gateway.put(b"/app/a", b"2"))
            time = wait_for_time_between_changes(cluster)
            gateway.put(b"/other", b"3")
            recorder.wait_for(gateway.transact([delete_op(b"/app/a")]))
        gateway.put(b"/app/b", b"4")
        gateway.raise_alarm("NOSPACE")
        dcos_etcd.backup(directory / "last.tar.zst", **cluster.access)
        cluster.stop()
        shutil.copytree(cluster.members[0].data_dir, directory / "member")
    (directory / "member/member/snap/db").unlink()
    return directory, time


def boot(release, restore):
    """Returns the keys, the hash, the leases, the alarms and the number of members, and checks that a write works."""
    with Cluster(1, release, extra_args=QUICK_START) as cluster:
        cluster.stop()
        cluster.remove_data()
        restore(cluster)
        cluster.start()
        gateway = connect(cluster)
        state = gateway.read_keys(), hash_members(cluster), set(gateway.read_leases()), gateway.list_alarms()
        return *state, len(cluster.member_list()), gateway.put(b"/new", b"")


def restore_with_etcd(path):
    def restore(cluster):
        program = cluster.binaries.etcdutl or cluster.binaries.etcdctl
        words = [program, "snapshot", "restore", path, *cluster.members[0].restore_flags]
        subprocess.run(words, check=True, capture_output=True)

    return restore


def restore_with_ours(source, **options):
    return lambda cluster: dcos_etcd.restore(
        source, **cluster.members[0].restore_arguments | {"bump_revision": 1_000_000_000} | options
    )


CASES = [
    ("last.tar.zst", EXACT),
    ("last.tar.zst", {}),
    ("last.tar.zst", {"revision": 4, **EXACT}),
    ("last.tar.zst", {"prefix": "/app/", **EXACT}),
    ("last.tar.zst", {"exclude_prefix": "/app/"}),
    ("last.tar.zst", {"compact": True, "bump_revision": 1000}),
    ("last.tar.zst", {"drop_leases": True, "disable_auth": True}),
    ("repo", {"at": "now"}),
    ("repo", {"at": None}),
    ("repo", {"revision": 5}),
    ("member", {"salvage": True}),
]


@pytest.mark.parametrize(
    ("release", "source", "options"),
    [(LINES[number % len(LINES)], *case) for number, case in enumerate(CASES)] + [(line, *CASES[1]) for line in LINES],
    ids=lambda value: "-".join(value) if isinstance(value, dict) else value,
)
def test_etcd_restores_the_same_data(release, source, options, past, tmp_path):
    directory, time = past
    options = {"at": time} if options == {"at": None} else options

    report = dcos_etcd.export(directory / source, tmp_path / "snapshot", **options)

    theirs = boot(release, restore_with_etcd(report.path))
    assert theirs == boot(release, restore_with_ours(directory / source, **options))
    assert (len(theirs[0]), *theirs[3:]) == (report.keys, set(), 1, (report.bumped_revision or report.revision) + 1)


@needs("releases")
def test_an_upgrade_after_a_restore_by_etcdctl_brings_no_member_back(tmp_path):
    def count_stored(path):
        with Cluster(1, "3.4", extra_args=QUICK_START) as cluster:
            cluster.stop()
            cluster.remove_data()
            restore_with_etcd(path)(cluster)
            cluster.start()
            warnings = dcos_etcd.backup(f"{path}.again", **cluster.access).warnings
            found = dcos_etcd.diagnose_member(data_dir=cluster.members[0].data_dir).findings
        return sum("come back after an upgrade" in one for one in (*warnings, *(it.message for it in found)))

    with Cluster(1, "3.4", extra_args=QUICK_START) as old:
        saved = dcos_etcd.backup(tmp_path / "saved.db", **old.access).path

    assert (count_stored(saved), count_stored(dcos_etcd.export(saved, tmp_path / "new.db").path)) == (2, 0)


@pytest.mark.parametrize(
    ("name", "unpack"),
    [
        ("a.zip", lambda path: zipfile.ZipFile(path).read("a")),
        ("a.db.gz", lambda path: gzip.decompress(path.read_bytes())),
        ("a.db.zst", None),
        ("a.tar.zst", None),
        ("a.tar.gz", None),
        ("a.tar", None),
    ],
)
def test_each_form_has_the_same_snapshot(name, unpack, past, tmp_path):
    source = past[0] / "last.tar.zst"
    plain = dcos_etcd.export(source, tmp_path / "plain.db").path.read_bytes()

    report = dcos_etcd.export(source, tmp_path / name)

    verified = dcos_etcd.verify(report.path)
    assert plain[-32:].hex() == hashlib.sha256(plain[:-32]).hexdigest() == report.sha256 == verified.sha256
    assert (verified.hash_checked, verified.warnings, report.file_size) == (True, (), report.path.stat().st_size)
    assert unpack is None or unpack(report.path) == plain


def test_an_archive_has_the_time_of_its_data(past, tmp_path):
    directory, time = past

    manifest = dcos_etcd.verify(
        dcos_etcd.export(directory / "repo", tmp_path / "a.tar", at=time, **EXACT).path
    ).manifest

    assert (manifest.created_at, manifest.revision, len(manifest.members)) == (time, 4, 1)
    assert time < datetime.now(UTC)


def test_an_encrypted_file_in_a_bucket(past, object_store, tmp_path):
    url, key = f"{object_store.url}/export/a.tar.zst.age", KEYS[0]

    asyncio.run(aio.export(past[0] / "last.tar.zst", url, prefix="/app/", recipients=key.public))

    with dcos_etcd.open(url, identity=key.write(tmp_path / "key")) as snapshot:
        assert [entry.key for entry in snapshot.range()] == [b"/app/b"]
    with pytest.raises(dcos_etcd.ArchiveExistsError):
        dcos_etcd.export(past[0] / "last.tar.zst", url, recipients=key.public)


@pytest.mark.parametrize("flags", [[], ["--dry-run"]])
def test_bad_input_leaves_all_files_as_they_are(flags, past, tmp_path):
    source, taken = past[0] / "last.tar.zst", tmp_path / "taken.db"
    taken.write_text("precious")
    cases = {
        "exists": (source, taken),
        "No such file": (source, tmp_path / "missing/a.db"),
        "would not be encrypted": (source, tmp_path / "a.db.age"),
        "matches no live key": (source, tmp_path / "a.zip", "--prefix=/typo"),
        "is not enough": (source, tmp_path / "a.db", "--revision=4", "--bump-revision=1"),
        "not an etcd snapshot": (taken, tmp_path / "a.db"),
    }

    for text, words in cases.items():
        done = call_main("export", *words, *flags)
        assert (done.returncode > 0, text in done.stderr) == (True, True), done.stderr
    assert (list(tmp_path.iterdir()), taken.read_text()) == ([taken], "precious")


@needs("root")
@pytest.mark.parametrize("flags", [[], ["--compact"]])
def test_a_full_disk_is_named_and_keeps_no_part(flags, tmp_path):
    make_snapshot(tmp_path / "a.db", {f"/{number}": "x" * 500_000 for number in range(8)})
    with mount_tmpfs(tmp_path / "small", "1m") as disk:
        done = call_main("export", tmp_path / "a.db", disk / "new.db", "--json", *flags)

        error = json.loads(done.stdout)["error"]
        assert (error["id"], str(disk) in error["message"], list(disk.iterdir())) == ("no-disk-space", True, [])


def test_a_repository_gives_its_newest_data_at_a_higher_revision(past, tmp_path):
    report = dcos_etcd.export(past[0] / "repo", tmp_path / "a.db")

    assert (report.revision, report.bumped_revision) == (6, 1_000_000_006)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("dry_run", [False, True])
def test_names_the_command_that_saves_the_included_files(etcd, tmp_path, dry_run):
    identity, included = KEYS[0].write(tmp_path / "identity"), tmp_path / "ca.key"
    included.write_text("private")
    repository = dcos_etcd.Repository(tmp_path / "my backups")
    repository.backup(include=included, recipients=KEYS[0].public, **etcd.access)

    report = dcos_etcd.export(repository.path, tmp_path / "etcd.db", identity=identity, dry_run=dry_run)

    (advice,) = (warning.partition(": dcos-etcdctl ")[2] for warning in report.warnings if "--extract" in warning)
    values = {"KEY_FILE": identity, "DIR": tmp_path / "saved"}
    assert call_main(*(values.get(word, word) for word in shlex.split(advice))).returncode == 0
    assert [path.read_text() for path in (tmp_path / "saved").rglob("ca.key")] == ["private"]
