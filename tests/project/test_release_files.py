"""Tests that the files which the releases wrote still open, with all keys. `tools/release_files.py` has made them."""

import hashlib
import json
import re
import shutil
import stat
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd._base.output.formats import dump_json, to_json_value
from dcos_etcd._machine import journal
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op
from support.stores.backups import save
from support.stores.corruption import flip_bit

RELEASES = Path(__file__).parent / "releases"
FORMATS = {
    "c5b336fce0": 1,
    "205dcd449a": 2,
    "6e4d08471a": 2,
    "7ecba264bf": 2,
    "a3f9dc1c87": 2,
    "180fde7af4": 2,
    "43b5fe8a17": 2,
    "c4f49b43cf": 2,
    "a390b9487b": 2,
    "0.8.0": 2,
    "0.9.0": 2,
}
"""The archive format of each release, from the oldest to the newest."""

ARCHIVES = sorted(RELEASES.glob("*/etcd.tar.*"))
REPOSITORIES = sorted(RELEASES.glob("*/*repository"))
HISTORIES = sorted(RELEASES.glob("*/histories"))
MARKS = sorted(RELEASES.glob("*/marks"))
HOLDS = sorted(RELEASES.glob("*/holds"))
MIXED = sorted(RELEASES.glob("*/mixed"))
FILES = sorted(RELEASES.glob("*/files"))
DANGERS = sorted(RELEASES.glob("*/dangers"))
COPIES = sorted(RELEASES.glob("*/copy"))
ROLES = sorted(RELEASES.glob("*/roles"))
HASHED = [path for path in REPOSITORIES if (path / "hashes").exists()]
JOURNALS = sorted(RELEASES.glob("*/journal-*.json"))

pytestmark = pytest.mark.filterwarnings("ignore:.*copied to a temporary file:dcos_etcd.SnapshotWarning")


def name_of(path):
    return str(path.relative_to(RELEASES))


def is_before(path, release):
    return list(FORMATS).index(path.parent.name) < list(FORMATS).index(release)


def read_expected_keys(path):
    """Returns the keys that etcd has served, by revision."""
    return {int(revision): keys for revision, keys in json.loads(path.with_name("keys.json").read_text()).items()}


def find_identity(path):
    return path.with_name("identity.txt") if path.suffix == ".age" or path.name.startswith("encrypted") else None


def read_recipients(path):
    return re.findall(r"age1\w+", path.with_name("identity.txt").read_text())


def describe(entries):
    return {key.hex(): [hashlib.sha256(value).hexdigest(), *numbers] for key, value, *numbers in entries}


def serve(path, **options):
    """Restores a member, and returns the keys and the users that it serves."""
    cluster = Cluster(1, extra_args=QUICK_START)
    report = dcos_etcd.restore(
        path, **cluster.members[0].restore_arguments | {"initial_cluster_token": None}, **options
    )
    with cluster:
        assert report.warnings == ()
        return describe(connect(cluster).read_keys().values()), cluster.etcdctl("user", "list").split()


def test_each_release_has_small_files():
    assert {path.parent.name for path in ARCHIVES} == set(FORMATS)
    assert {path.name for path in REPOSITORIES} == {"repository", "encrypted-repository"}
    first_releases = (
        (JOURNALS, "6e4d08471a"),
        (HISTORIES, "a3f9dc1c87"),
        (MARKS, "180fde7af4"),
        (HOLDS, "43b5fe8a17"),
        (HASHED, "43b5fe8a17"),
        (FILES, "c4f49b43cf"),
        (DANGERS, "a390b9487b"),
        (COPIES, "0.8.0"),
        (ROLES, "0.9.0"),
    )
    releases = list(FORMATS)
    for paths, first in first_releases:
        assert {path.parent.name for path in paths} == set(releases[releases.index(first) :])
    for release in RELEASES.iterdir():
        assert sum(path.stat().st_size for path in release.rglob("*") if path.is_file()) <= 360_000, release.name


@pytest.mark.parametrize("path", ARCHIVES, ids=name_of)
def test_verifies_reads_and_restores_an_archive(path):
    revision, keys = min(read_expected_keys(path).items())
    identity = find_identity(path)

    report = dcos_etcd.verify(path, identity=identity)
    assert (report.manifest.format_version, report.status.revision) == (FORMATS[path.parent.name], revision)
    assert (report.hash_checked, report.warnings) == (True, ())
    with dcos_etcd.open(path, identity=identity) as snapshot:
        # The lookups come first, because they use the table of keys in the archive only until the index is built.
        assert describe(snapshot[bytes.fromhex(key)] for key in keys) == keys
        assert describe(snapshot.values()) == keys
        assert [entry.value for entry in snapshot.history("/rewritten")] == [b"old", b"new"]
        assert [(lease.ttl, lease.keys) for lease in snapshot.leases] == [(100_000, (b"/leased",))]
    assert serve(path, identity=identity) == (keys, ["alice"])


@pytest.mark.parametrize("path", REPOSITORIES, ids=name_of)
def test_lists_reads_and_restores_a_repository(path, tmp_path):
    repository, identity = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy")), find_identity(path)

    listed = repository.list()
    [backup], [recorded] = listed.snapshots, listed.spans
    revisions = range(backup.revision, recorded.last_revision + 1)
    expected = {revision: keys for revision, keys in read_expected_keys(path).items() if revision in revisions}
    assert (backup.problem, recorded.backup_names, len(expected)) == (None, (backup.name,), 3)
    assert max(expected) == recorded.last_revision
    # Since 0.8.0, a drill tests the recorded changes too, and then names no backup.
    drilled = backup.name if is_before(path, "0.8.0") else None
    assert [(drill.backup, drill.failure) for drill in listed.drills] == ([] if identity else [(drilled, None)])
    assert listed.changes_saved_until >= recorded.started_at

    assert repository.prune(keep_last=1, keep_within=0, accept="shorter-policy").decisions[0].keep
    assert dcos_etcd.verify(repository.path, identity=identity).status.revision == backup.revision
    for revision, keys in expected.items():
        with repository.open(revision=revision, identity=identity) as snapshot:
            assert describe(snapshot.values()) == keys
    assert serve(repository.path, revision=max(expected), identity=identity) == (expected[max(expected)], ["alice"])


def keep_fields(value, model):
    """Returns JSON without the fields that `model` lacks, because a later release may add some."""
    if isinstance(model, dict):
        return {name: keep_fields(value[name], field) for name, field in model.items()}
    if isinstance(model, list):
        return [keep_fields(*pair) for pair in zip(value, model, strict=True)]
    return value


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", HISTORIES, ids=name_of)
def test_reads_each_stored_history(path):
    repository, stored = dcos_etcd.Repository(path), json.loads(path.with_suffix(".json").read_text())

    histories = repository.list().histories

    assert keep_fields(json.loads(dump_json(histories)), stored) == stored
    old, new = sorted(histories, key=lambda history: history.started_at)
    assert (old.parent, new.parent, new.parent_revision) == (None, old.name, 2)
    for history, value in ((old.name, b"old"), (new.name, b"new"), (None, b"new")):
        with repository.open(at=history, revision=3) as snapshot:
            assert snapshot["/app/key"].value == value


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", HISTORIES, ids=name_of)
def test_log_reads_the_note_of_a_revert(path):
    [note] = path.glob("reverts/*.json")

    [deletion] = dcos_etcd.log(path, deleted=True).mistakes

    assert deletion.first_revision == 4
    assert note.name.startswith(f"{deletion.taken_back_at:%Y%m%dT%H%M%SZ}")


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", MARKS, ids=name_of)
def test_pins_and_marks_keep_their_effect(path, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))

    pinned, _, good, _ = backups = repository.list().snapshots
    repository.prune(keep_last=1, keep_within=0, accept="shorter-policy")

    assert [(backup.pin_reason, backup.problem, backup.without_quorum) for backup in backups] == [
        ("before the upgrade", None, False),
        (None, "not-restorable", False),
        (None, None, False),
        (None, None, True),
    ]
    for backup, value in ((pinned, b"pinned"), (good, b"later")):
        with dcos_etcd.open(backup.path, identity=path.with_name("identity.txt")) as snapshot:
            assert snapshot["/app/key"].value == value


@pytest.mark.parametrize("path", MARKS, ids=name_of)
def test_stored_hashes_are_checked_without_the_key(path, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))
    flip_bit(repository.list().snapshots[0])

    results = repository.verify(all_backups=True).backups

    assert [(result.checked, result.corrupt) for result in results] == [("hash", True)] * 2 + [("hash", False)] * 2


@pytest.mark.parametrize("path", HASHED, ids=name_of)
def test_hashes_of_change_files_are_checked_without_the_key(path, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))
    file = max(tmp_path.glob("copy/changes/*.age"))
    file.write_bytes(file.read_bytes()[:-16] + bytes(16))

    [failure] = repository.verify(all_backups=True).failures

    assert file.name in failure


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", HOLDS, ids=name_of)
def test_holds_and_a_loss_keep_their_effect(path, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))

    repository.prune(keep_last=1, keep_within=0, accept="shorter-policy")

    assert {file.name for file in tmp_path.glob("copy/snapshots/*")} >= {file.name for file in path.glob("snapshots/*")}
    holds = [backup.held for backup in repository.list()]
    assert holds == ["recipient-dropped", "keys-deleted", "before-restore", "before-reset", None]
    assert "cluster-reset" in [alarm.id for alarm in repository.check().alarms]


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", HOLDS, ids=name_of)
@pytest.mark.parametrize(("is_replaced", "hold"), [(False, None), (True, "before-reset")])
def test_a_key_sample_shows_whether_the_keys_were_replaced(path, is_replaced, hold, tmp_path):
    """The backup is encrypted, and neither the revision nor the number of keys falls."""
    saved, repository = dcos_etcd.Repository(path).list().snapshots[0], dcos_etcd.Repository(tmp_path)
    (tmp_path / "snapshots").mkdir()
    for file in (saved.path, saved.path.with_name(f"{saved.name}.json")):
        shutil.copy(file, tmp_path / "snapshots")
    cluster, identity = Cluster(1, extra_args=QUICK_START), path.with_name("identity.txt")
    if not is_replaced:
        dcos_etcd.restore(saved, identity=identity, **cluster.members[0].restore_arguments)

    with cluster:
        for number in range(40):
            cluster.put(f"/other/{number}", "value")
        save(repository, recipients=read_recipients(path), allow_other_cluster=True, **cluster.access)

    assert [backup.held for backup in repository.list() if backup.name == saved.name] == [hold]


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", MIXED, ids=name_of)
@pytest.mark.parametrize(
    ("deleted", "holds"), [(b"/nothing/", []), (b"/calico/", ["keys-deleted"]), (b"/registry/", ["before-reset"])]
)
def test_a_key_sample_of_kubernetes_beside_other_keys_keeps_its_effect(path, deleted, holds, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))
    cluster = Cluster(1, extra_args=QUICK_START)
    dcos_etcd.restore(repository.list().snapshots[-1], **cluster.members[0].restore_arguments)

    with cluster:
        connect(cluster).transact([delete_op(deleted, deleted + b"\xff")])
        save(repository, allow_other_cluster=True, **cluster.access)

    assert [backup.held for backup in repository.list() if backup.held] == holds
    assert len([*tmp_path.glob("copy/snapshots/*.keys-deleted.40")]) == holds.count("keys-deleted")


def check_included(backup, directory, expected, identity):
    """Checks that a backup lists and extracts exactly the expected files, and returns the report."""
    listed = dcos_etcd.files(backup, identity=identity)
    dcos_etcd.files(backup, identity=identity, extract=directory)

    assert {file.path: [file.mode, file.size, file.sha256] for file in listed.files} == expected
    extracted = {
        f"/{file.relative_to(directory)}": [
            stat.S_IMODE(file.stat().st_mode),
            file.stat().st_size,
            hashlib.sha256(file.read_bytes()).hexdigest(),
        ]
        for file in directory.rglob("*")
        if file.is_file()
    }
    assert extracted == expected
    with dcos_etcd.open(backup, identity=identity) as snapshot:
        assert snapshot["/app/key"].value == b"value"
    return listed


@pytest.mark.parametrize("path", sorted(RELEASES.glob("*/files.tar.*")), ids=name_of)
def test_lists_and_extracts_the_included_files_of_an_archive(path, tmp_path):
    expected, identity = json.loads(path.with_name("files.json").read_text()), find_identity(path)

    assert check_included(path, tmp_path / "saved", expected, identity).ok
    included = dcos_etcd.verify(path, identity=identity).manifest.included
    assert (included.count, included.complete, included.lacks_keys) == (len(expected), True, False)


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", FILES, ids=name_of)
def test_lists_and_extracts_the_included_files_of_a_repository(path, tmp_path):
    expected, identity = json.loads(path.with_suffix(".json").read_text()), path.with_name("identity.txt")
    whole, partial, without = dcos_etcd.Repository(path).list().snapshots

    assert check_included(whole, tmp_path / "whole", expected, identity).ok
    lost, _ = expected.popitem()
    [missed] = check_included(partial, tmp_path / "partial", expected, identity).missed
    assert lost in missed
    assert dcos_etcd.files(without, identity=identity).files == ()


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", FILES, ids=name_of)
@pytest.mark.parametrize(
    ("is_marked", "has_files", "holds"),
    [(True, False, ["files-dropped"] * 2), (True, True, []), (False, False, ["files-dropped"])],
    ids=["stays", "ends", "begins"],
)
def test_a_hold_for_included_files_lasts_until_a_backup_has_files(path, is_marked, has_files, holds, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))
    whole, *later = repository.list().snapshots
    if has_files and "inventory" in json.loads(whole.path.with_name(f"{whole.name}.json").read_text()):
        holds = ["files-dropped"] * 2  # an inventory shows that the files of the new backup have other paths
    if not is_marked:
        for pattern in ("*.files-dropped", *(f"{backup.name}.*" for backup in later)):
            for file in tmp_path.glob(f"copy/snapshots/{pattern}"):
                file.unlink()
    cluster, identity, saved = Cluster(1, extra_args=QUICK_START), path.with_name("identity.txt"), tmp_path / "saved"
    dcos_etcd.files(whole, identity=identity, extract=saved)
    dcos_etcd.restore(whole, identity=identity, **cluster.members[0].restore_arguments)

    with cluster:
        included = [saved] if has_files else []
        save(repository, recipients=read_recipients(path), include=included, allow_other_cluster=True, **cluster.access)
    repository.prune(keep_last=1, keep_within=0, accept="shorter-policy")

    assert [backup.held for backup in repository.list() if backup.held] == holds
    assert whole.path.exists() == bool(holds)


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", DANGERS, ids=name_of)
def test_an_acceptance_ends_its_danger_and_an_inventory_shows_a_missing_key(path, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))
    [acceptance] = tmp_path.glob("copy/snapshots/*.acceptance.*")

    [missing] = repository.check().acceptable
    acceptance.unlink()

    assert missing.startswith("key-missing-")
    assert set(repository.check().acceptable) == {missing, acceptance.suffix[1:]}


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", DANGERS, ids=name_of)
def test_the_next_job_reports_a_stored_event(path, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))
    [stored] = json.loads(next(path.glob("snapshots/*.event.keys-deleted")).read_text())
    message = stored if is_before(path, "0.8.0") else stored["message"]
    cluster, identity = Cluster(1, extra_args=QUICK_START), path.with_name("identity.txt")
    dcos_etcd.restore(repository.list().snapshots[-1], identity=identity, **cluster.members[0].restore_arguments)

    with cluster:
        flags = ["--strict", "--json", f"--recipient={read_recipients(path)[0]}", *cluster_flags(cluster.access)]
        done = call_main("backup", repository.path, *flags)

    [event] = [problem for problem in json.loads(done.stdout)["problems"] if problem["id"] == "keys-deleted"]
    assert event["message"].endswith(f"before this run: {message}")


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", DANGERS, ids=name_of)
def test_a_private_folder_returns_private(path, tmp_path):
    dcos_etcd.files(path, identity=path.with_name("identity.txt"), extract=tmp_path / "saved")

    [config] = tmp_path.glob("saved/**/encryption.yaml")
    assert [stat.S_IMODE(folder.stat().st_mode) for folder in config.parents[:2]] == [0o700, 0o755]


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", COPIES, ids=name_of)
def test_a_copy_keeps_its_hold_after_a_wipe_and_its_consent_to_plaintext(path, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy"))
    [consent] = tmp_path.glob("copy/snapshots/*.acceptance.no-encryption")

    repository.prune(keep_last=1, keep_within=0, accept="shorter-policy")
    [warning] = repository.check().acceptable
    consent.unlink()

    assert [backup.held for backup in repository.list()] == ["original-tampered", None]
    assert warning.startswith("original-tampered-")
    assert any(name.startswith("not-encrypted") for name in repository.check().acceptable)


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", ROLES, ids=name_of)
def test_roles_and_policies_keep_their_effect(path, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(path, tmp_path / "roles"))

    def is_copy(name):
        source = "copy" if name == "original" else "original"
        return dcos_etcd.copy(source, name, dry_run=True).copy.follows_original

    def find_policy(name):
        [note] = dcos_etcd.Repository(name).prune(keep_last=1, keep_within=0, dry_run=True).notes
        return re.search(r"\((--keep.*?) --keep-within", note.message)[1]

    assert [is_copy(name) for name in ("original", "copy", "promoted")] == [False, True, False]
    dcos_etcd.copy("original", "copy")
    dcos_etcd.copy("copy", "refilled")
    assert {name: find_policy(name) for name in ("original", "copy", "promoted", "refilled")} == {
        "original": "--keep-last 3",
        "copy": "--keep-last 2",
        "promoted": "--keep-last 3",
        "refilled": "--keep-last 3",
    }


@pytest.mark.parametrize("path", JOURNALS, ids=name_of)
def test_reads_every_field_of_a_recovery_journal(path, monkeypatch):
    monkeypatch.setattr(journal, "PATH", path)
    _, kind, state, *undo = path.stem.split("-")
    stored = json.loads(path.read_text())

    found = journal.read_journal()

    assert (found.setup.kind, found.state, found.is_finished) == (kind, state, state != "switching")
    assert found.is_undone == (state == "undone" or bool(undo))
    assert found.side_dir == Path(stored["setup"]["data_dir"], f"recovery-{stored['recovery']['id']}")
    assert keep_fields(json.loads(json.dumps(to_json_value(found))), stored) == stored


def test_reads_the_wrapped_journal_of_a_member_with_a_separate_wal(tmp_path, monkeypatch):
    stored = json.loads(JOURNALS[-1].read_text())
    monkeypatch.setattr(journal, "PATH", tmp_path / "recovery.json")
    journal.PATH.write_text(json.dumps({"with_separate_wal": stored}))

    assert journal.read_journal().recovery.id == stored["recovery"]["id"]


@pytest.mark.parametrize("path", [one for one in JOURNALS if one.stem == "journal-systemd-switching"], ids=name_of)
def test_python_callers_learn_of_an_unfinished_recovery(path, tmp_path, monkeypatch):
    monkeypatch.setattr(journal, "PATH", path)
    make_snapshot(snapshot := tmp_path / "etcd.db", {"/a": "1"})

    report = dcos_etcd.restore(snapshot, data_dir=tmp_path / "data", dry_run=True)
    diagnosis = dcos_etcd.diagnose("http://127.0.0.1:1")

    assert "is unfinished on this machine" in report.warnings[0]
    assert diagnosis.findings[0].id == "recovery-unfinished"
