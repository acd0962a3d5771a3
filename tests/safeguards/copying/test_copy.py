"""A copy is whole or says that it is not, and no fault of its original costs it a backup."""

import json
import os
import re
import shlex
import shutil
from datetime import timedelta
from itertools import product
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards.copies import ENCRYPT, NAMES, NEWEST_ONLY, back_up, corrupt, redate
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op
from support.kubernetes.sealed import KEY, NEW, OLD, seal, write_config
from support.stores.age import KEYS
from support.stores.corruption import manifest_of
from support.stores.fake_backups import add_drill_result
from support.waiting import wait_for_next_second


def change_digit(field):
    def flip(found):
        return found[1] + (b"1" if found[2] == b"0" else b"0")

    return lambda text: re.sub(rb'(\n  "%s": ")(.)' % field, flip, text)


MANIFEST_FAULTS = {
    "manifest of zeros": lambda text: bytes(len(text)),
    "other hash in the manifest": change_digit(b"sha256"),
    "other cluster in the manifest": change_digit(b"cluster_id"),
}


def grow(site):
    """Makes the archives so large that they are streamed."""
    for number in range(5):
        connect(site.cluster).put(b"/large/%d" % number, os.urandom(1 << 20))


def record(site, *recipients):
    with site.repository.record_in_background(**site.cluster.access, recipients=recipients):
        return connect(site.cluster).put(b"key", b"recorded")


@pytest.mark.parametrize("retention", ["--keep-last=1", "--keep-last=9"])
def test_the_original_may_keep_less_or_more_than_the_copy(site, copy, retention):
    for _ in range(3):
        newest = back_up(site, retention, "--keep-within=0")
        assert (copy.run(), copy.report["backups"], copy.names()) == ([], [newest.name], [newest.name])

    assert (copy.run(), copy.report["backups"], copy.report["size"]) == ([], [], 0)


def test_the_original_is_only_read_and_a_dry_run_writes_nothing(site, copy, tmp_path):
    backup = back_up(site)
    before = {path: path.stat().st_ctime_ns for path in site.path.rglob("*")}

    plan = dcos_etcd.copy(site.path, copy.path, keep_last=1, textfile=copy.textfile, dry_run=True)
    assert (plan.copy.backups, copy.path.exists(), copy.textfile.exists()) == ((backup.name,), False, False)

    assert copy.run() == []
    assert {path: path.stat().st_ctime_ns for path in site.path.rglob("*")} == before
    (tmp_path / "link").symlink_to(site.path)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="are both"):
        dcos_etcd.copy(site.path, tmp_path / "link", keep_last=1)


def test_a_changed_original_replaces_no_good_file(site, copy):
    first, second = back_up(site), back_up(site)
    record(site, KEYS[0].public)
    assert copy.run(keep=()) == []
    before = copy.read_files()

    corrupt(first.path)
    assert call_main("verify", site.path, "--all").returncode == 1
    for file in (site.path / f"snapshots/{second.name}.json", second.path, *site.path.glob("[ch]*/2*")):
        file.write_bytes(b"overwritten" * 1000)

    assert (copy.run(keep=()), copy.read_files()) == ([], before)


@pytest.mark.parametrize("is_large", [False, True])
def test_a_corrupt_backup_is_not_copied_and_replaces_no_good_one(site, copy, is_large):
    if is_large:
        grow(site)
    old = back_up(site)
    assert copy.run() == []
    good, bad = back_up(site), back_up(site)
    corrupt(bad.path)

    assert (copy.run(), copy.names()) == (["copy-failed"], [old.name, good.name])
    assert (bad.name in copy.report["missed"][0], list(copy.path.glob(f"*/{bad.name}*"))) == (True, [])

    newest = back_up(site)
    assert copy.run(keep=["--keep-last=2", "--keep-within=0"]) == ["copy-failed"]
    call_main("verify", site.path, "--all")
    site.accept()
    assert (copy.run(keep=["--keep-last=2", "--keep-within=0"]), copy.names()) == ([], [good.name, newest.name])


@pytest.mark.parametrize(
    ("fault", "is_large"),
    [
        *product(["cut archive", "no archive", "no manifest", "flipped bit"], [False, True]),
        *product(["cut manifest", *MANIFEST_FAULTS], [False]),
    ],
)
def test_a_broken_backup_is_repaired(site, copy, fault, is_large):
    if is_large:
        grow(site)
    name = back_up(site).name
    back_up(site)
    assert copy.run(keep=()) == []
    whole = copy.read_files()
    [file] = copy.path.glob(f"snapshots/{name}.{'json' if 'manifest' in fault else 'tar*'}")
    if fault == "flipped bit":
        corrupt(file)
        assert call_main("verify", copy.path, "--all").returncode == 1
    elif fault in MANIFEST_FAULTS:
        file.write_bytes(MANIFEST_FAULTS[fault](file.read_bytes()))
        call_main("verify", copy.path, "--all", copy.key)
    elif fault.startswith("cut"):
        os.truncate(file, 200)
    else:
        file.unlink()

    assert (copy.run(keep=()), copy.read_files()) == ([], whole)
    assert copy.report["repaired"] + copy.report["backups"] == [name]
    assert call_main("verify", copy.path, "--all").returncode == 0


def test_an_old_manifest_is_repaired_once_verify_has_found_it(site, copy):
    name, *_ = [dcos_etcd.backup(f"{site.path}/", **site.cluster.access).path.name.partition(".")[0] for _ in range(18)]
    assert copy.run(keep=()) == []
    manifest = copy.path / f"snapshots/{name}.json"
    intact = manifest.read_bytes()
    manifest.write_bytes(bytes(len(intact)))

    assert call_main("verify", copy.path, "--all").returncode == 1

    assert (copy.run(keep=()), manifest.read_bytes()) == ([], intact)


def test_a_backup_that_was_deleted_as_corrupt_comes_back(site, copy):
    keep, old, new = ["--keep-daily=14"], back_up(site), back_up(site)
    assert copy.run(keep=keep) == []
    corrupt(copy.path / "snapshots" / old.path.name)
    assert call_main("verify", copy.path, "--all").returncode == 1
    assert (call_main("prune", copy.path, *keep, "--yes").returncode, copy.names()) == (0, [new.name])

    assert (copy.run(keep=keep), copy.names()) == ([], [old.name, new.name])


def test_a_flipped_bit_in_the_header_of_the_encryption_is_found_by_the_drill_and_repaired(site, copy):
    backup = back_up(site)
    assert copy.run() == []
    own = copy.path / "snapshots" / backup.path.name
    own.write_bytes(own.read_bytes().replace(b"-> X25519 ", b"-> X25518 ", 1))

    assert "drill-failed" in copy.run("--drill", copy.key)

    assert (copy.run("--drill", copy.key), copy.report["repaired"]) == ([], [backup.name])


def test_a_broken_backup_stays_unless_the_original_is_intact(site, copy):
    backup = back_up(site)
    back_up(site)
    assert copy.run(keep=()) == []
    own = copy.path / "snapshots" / backup.path.name
    corrupt(own)
    call_main("verify", copy.path, "--all")
    os.truncate(backup.path, 200)
    before = copy.read_files()

    assert (copy.run(keep=()), copy.read_files()) == (["copy-failed", "backup-not-restorable"], before)


@pytest.mark.parametrize("recipients", [(), (KEYS[0].public,)], ids=["plain", "encrypted"])
def test_recorded_changes_are_checked_copied_and_repaired(site, copy, recipients):
    revision = record(site, *recipients)
    file = max(site.path.glob("changes/2*"))
    intact = file.read_bytes()
    corrupt(file)
    assert (copy.run(), (copy.path / "changes" / file.name).exists()) == (["copy-failed"], False)
    file.write_bytes(intact)

    assert (copy.run("--drill", copy.key), copy.report["job"]["drill"]["revision"]) == ([], revision)
    assert not (copy.path / "changes/recording-status.json").exists()
    whole = copy.read_files()
    for damage in (corrupt, lambda path: os.truncate(path, 40)):
        damage(copy.path / "changes" / file.name)
        assert (copy.run(), copy.report["repaired"], copy.read_files()) == ([], [file.name], whole)


def test_a_failed_step_prunes_nothing(site, copy, tmp_path):
    old = back_up(site)
    assert copy.run() == []
    newest = back_up(site)
    KEYS[1].write(tmp_path / "other.txt")
    (tmp_path / "empty/snapshots").mkdir(parents=True)

    assert copy.run("--drill", f"--identity={tmp_path}/other.txt") == ["drill-failed"]
    assert [copy.run(original=tmp_path / name) for name in ("absent", "empty")] == [["copy-failed"]] * 2
    assert copy.names() == [old.name, newest.name]

    assert (copy.run("--drill"), copy.names()) == (["drill-failed"], [old.name, newest.name])
    assert "--accept drill-skipped" in copy.log
    assert (copy.run("--drill", "--accept=drill-skipped"), copy.names()) == ([], [newest.name])
    assert "--drill has tested nothing" in copy.log
    assert copy.run("--max-age=1s") == ["backup-too-old"]


@pytest.mark.parametrize("sign", ["first backup", "fewer keys", "other cluster"])
def test_a_wiped_and_refilled_original_stops_the_pruning(site, copy, sign):
    """The revision keeps growing, so `check` sees no reset."""
    good = back_up(site)
    assert copy.run() == []
    shutil.rmtree(site.path)
    with Cluster(1, extra_args=QUICK_START) as other:
        if sign == "fewer keys":
            connect(site.cluster).transact([delete_op(name) for name in NAMES])
        elif sign == "other cluster":
            site.cluster = other
            for name in NAMES:
                connect(other).put(name, b"other")
        if sign != "first backup":
            back_up(site)
        back_up(site, *NEWEST_ONLY)
        assert "original-tampered" in copy.run(*["--allow-other-cluster"] * (sign == "other cluster"))
        newest = back_up(site, *NEWEST_ONLY)

    assert ("original-tampered" in copy.run(), copy.names()[0], len(copy.names())) == (True, good.name, 3)
    assert call_main("prune", copy.path, *NEWEST_ONLY, "--yes").returncode == 0
    assert len(copy.names()) == 3
    with pytest.raises(dcos_etcd.SnapshotError, match=f"may have been wiped.*{good.name}"):
        dcos_etcd.restore(copy.path, data_dir="restored", identity=copy.key.partition("=")[2])

    # Whoever can write to the original must not be able to end the warning.
    [name] = [name for name in copy.repository.check().acceptable if name.startswith("original-tampered")]
    (site.path / f"snapshots/{newest.name}.acceptance.{name}").write_text("{}")
    assert "original-tampered" in copy.run()
    if sign != "other cluster":
        assert call_main(*shlex.split(copy.log.rpartition("with: dcos-etcdctl ")[2].partition(" [")[0])).returncode == 0
        assert (copy.run(), copy.names()) == ([], [good.name, newest.name])


def test_a_copy_of_the_copy_has_its_warning_about_a_wipe_until_that_is_accepted(site, copy, tmp_path):
    good = back_up(site)
    assert copy.run() == []
    shutil.rmtree(site.path)
    wait_for_next_second()
    back_up(site)
    assert "original-tampered" in copy.run()

    call_main("copy", copy.path, tmp_path / "rescue")
    [name] = copy.repository.check().acceptable
    assert call_main("check", copy.path, "--accept", name).returncode == 0

    with pytest.raises(dcos_etcd.SnapshotError, match=f"may have been wiped.*{good.name}"):
        dcos_etcd.restore(tmp_path / "rescue", data_dir="restored", identity=copy.key.partition("=")[2])
    assert call_main("copy", copy.path, tmp_path / "later").returncode == 0


def test_a_restore_after_a_wipe_offers_the_recorded_changes(site, copy):
    revision = record(site)
    assert copy.run() == []
    shutil.rmtree(site.path)
    wait_for_next_second()
    connect(site.cluster).put(b"key", b"after the wipe")
    site.back_up()
    assert "original-tampered" in copy.run()

    with pytest.raises(dcos_etcd.SnapshotError, match=f"may have been wiped.*recorded after it.*revision={revision}"):
        dcos_etcd.restore(copy.path, data_dir="restored")


def test_a_wipe_is_noticed_if_the_manifests_have_no_comparison(site, copy):
    good = back_up(site)
    assert copy.run() == []
    shutil.rmtree(site.path)
    manifest = manifest_of(back_up(site))
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"continuity": None}))

    assert ("original-tampered" in copy.run(), copy.names()[0]) == (True, good.name)


def test_a_loss_that_the_original_has_judged_is_no_wipe(site, copy):
    """The copy was off until the original had pruned the last backup that it has."""
    site.repository.pin(back_up(site).name, reason="older")
    last = back_up(site)
    assert copy.run() == []
    connect(site.cluster).transact([delete_op(name) for name in NAMES[:25]])
    back_up(site)
    for file in site.path.glob(f"snapshots/{last.name}.*"):
        file.unlink()

    assert copy.run() == []


def test_a_backup_that_has_failed_its_drill_replaces_no_good_one(site, copy):
    old = back_up(site)
    assert copy.run() == []
    good, bad = back_up(site), back_up(site)
    add_drill_result(site.path, timedelta(0), bad.name, "etcd did not start")
    add_drill_result(site.path, timedelta(seconds=1), old.name, "forged")

    assert copy.run() == ["backup-not-restorable"]
    problems = {backup.name: backup.problem for backup in copy.repository.list()}
    assert (problems[good.name], problems[bad.name], problems.get(old.name)) == (None, "not-restorable", None)


def test_a_backdated_backup_stops_the_pruning(site, copy):
    keep = ["--keep-yearly=2", "--keep-within=0"]
    yearly = redate(site, back_up(site), 2019)
    back_up(site)
    assert copy.run(keep=keep) == []
    wait_for_next_second()
    forged = redate(site, back_up(site), 2020)

    assert ["original-tampered" in copy.run(keep=keep) for _ in range(2)] == [True] * 2
    assert (forged in copy.log, yearly in copy.names()) == (True, True)


def test_a_longer_retention_fetches_old_backups_without_an_alarm(site, copy):
    old = redate(site, back_up(site), 2020)
    newest = back_up(site)
    assert (copy.run(), copy.names()) == ([], [newest.name])

    assert (copy.run(keep=["--keep-yearly=2"]), copy.names()) == ([], [old, newest.name])


def test_an_original_whose_archives_were_renamed_has_no_backup(site, copy):
    backup = back_up(site)
    assert copy.run() == []
    backup.path.rename(f"{backup.path}.locked")

    assert (copy.run(), copy.names()) == (["copy-failed"], [backup.name])


def test_a_reset_fails_until_it_is_accepted_at_the_original(site, copy):
    good = back_up(site)
    connect(site.cluster).transact([delete_op(name) for name in NAMES])
    after = back_up(site)
    assert (copy.run(), copy.names()) == (["cluster-reset"], [good.name, after.name])

    assert site.check("--accept-reset", after.name).returncode == 0

    assert copy.run() == []


def test_a_missing_encryption_key_fails_the_drill(site, copy):
    write_config(Path("config"), key=OLD)
    connect(site.cluster).put(f"{KEY}a".encode(), seal("key"))
    back_up(site, "--include=config")
    assert copy.run("--drill", copy.key) == []

    write_config(Path("config"), key=NEW)
    back_up(site, "--include=config")

    assert (copy.run("--drill", copy.key), len(copy.names())) == (["drill-failed", "key-missing"], 2)


@pytest.mark.parametrize("fix", ["accept", "unpin", "include"])
def test_a_hold_of_the_original_counts_in_the_copy(site, copy, fix):
    included = [f"--include={name}" for name in ("ca.crt", "ca.key")]
    for name in ("ca.crt", "ca.key"):
        Path(name).write_text(name)
    held = back_up(site, *included)
    site.back_up(ENCRYPT, included[0])
    assert (copy.run(), copy.names()[0]) == (["files-dropped"], held.name)

    if fix == "accept":
        site.accept()
    elif fix == "unpin":
        assert [call_main("unpin", path, held.name).returncode for path in (site.path, copy.path)] == [0, 0]
    else:
        back_up(site, *included, *NEWEST_ONLY)

    assert copy.run() == []


@pytest.mark.parametrize("is_later", [False, True])
def test_a_pin_reaches_the_copy_and_outlasts_that_of_the_original(site, copy, is_later):
    pinned = back_up(site)
    if is_later:
        assert copy.run() == []
    site.repository.pin(pinned.name, reason="upgrade")
    back_up(site)
    assert copy.run() == []

    assert call_main("unpin", site.path, pinned.name).returncode == 0
    newest = back_up(site, *NEWEST_ONLY)

    assert (copy.run(), copy.names()) == ([], [pinned.name, newest.name])
    assert copy.repository.list().snapshots[0].pin_reason == "upgrade"
