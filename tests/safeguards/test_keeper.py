"""The keeper of a copy loses no good backup, reports each failure, and is quiet while all is well."""

import os
import shutil
from pathlib import Path

import pytest

from dcos_etcd.testing import Cluster
from safeguards.jobs import Site
from safeguards.keepers import Keeper
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.kubernetes.sealed import KEY, NEW, OLD, seal, write_config
from support.stores.age import KEYS
from support.stores.http_server import FixedAnswerServer

pytestmark = pytest.mark.skipif(
    not all(map(shutil.which, ("rclone", "curl", "jq"))), reason="rclone, curl or jq is not installed"
)

ENCRYPT = f"--recipient={KEYS[0].public}"
NAMES = [b"/app/%02d" % number for number in range(40)]


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Cluster(1, extra_args=QUICK_START) as cluster:
        connect(cluster).transact([put_op(name, b"value") for name in NAMES])
        yield Site(cluster, tmp_path / "original")


@pytest.fixture
def keeper(site, tmp_path):
    with FixedAnswerServer() as service:
        yield Keeper(site.path, tmp_path / "keeper", service)


def back_up(site, *flags, cluster=None):
    """Returns the new backup."""
    site.back_up(ENCRYPT, *flags, cluster=cluster)
    return site.repository.list().snapshots[-1]


def corrupt(path):
    content = bytearray(Path(path).read_bytes())
    content[-20] ^= 1
    Path(path).write_bytes(content)


@pytest.mark.parametrize("retention", ["--keep-last=1", "--keep-last=9"])
def test_the_original_may_keep_less_or_more_than_the_copy(site, keeper, retention):
    for _ in range(3):
        newest = back_up(site, retention, "--keep-within=0")
        assert (keeper.run(), keeper.names()) == (None, [newest.name])


def test_an_overwritten_original_changes_nothing_in_the_copy(site, keeper):
    keeper.settings["KEEP"] = "--keep-last 2 --keep-within 0"
    backup, _ = back_up(site), back_up(site)
    assert keeper.run() is None
    before = keeper.read_snapshots()

    corrupt(backup.path)
    assert call_main("verify", site.path, "--all").returncode == 1
    site.path.joinpath(f"snapshots/{backup.name}.json").write_text("overwritten")

    assert (keeper.run(), keeper.read_snapshots()) == (None, before)


def test_each_failure_is_reported_and_prunes_nothing(site, keeper, tmp_path):
    names = [back_up(site).name for _ in range(2)]
    KEYS[1].write(tmp_path / "other.txt")
    (tmp_path / "empty/snapshots").mkdir(parents=True)
    # As after a timeout, the run gets no chance to report anything itself.
    (tmp_path / "rclone").write_text("#!/bin/sh\nkill -KILL $PPID\n")
    (tmp_path / "rclone").chmod(0o755)

    for step, changes in [
        ("drill", {"DCOS_ETCD_IDENTITY": str(tmp_path / "other.txt")}),
        ("settings", {"REPOSITORY": ""}),
        ("settings", {"REPOSITORY": "copy"}),
        ("copy", {"ORIGINAL": str(tmp_path / "absent")}),
        ("copy", {"ORIGINAL": str(tmp_path / "empty")}),
        ("copy", {"PATH": f"{tmp_path}:{os.environ['PATH']}"}),
        ("check", {"MAX_AGE": "1s"}),
        ("prune", {"KEEP": "--keep-most"}),
    ]:
        assert (keeper.run(**changes), keeper.names()) == (step, names)

    assert keeper.run(TEXTFILE=str(tmp_path / "other.txt/copy.prom")) == "metrics"
    assert (keeper.run(), keeper.names()) == (None, names[1:])


def test_a_corrupt_backup_replaces_no_good_one(site, keeper):
    good = back_up(site)
    assert keeper.run() is None
    corrupt(back_up(site).path)
    newest = back_up(site)

    assert (keeper.run(), keeper.names()[0]) == ("check", good.name)
    assert "[backup-not-restorable]" in keeper.log

    call_main("verify", site.path, "--all")
    site.accept()
    assert [keeper.run(), keeper.run(), keeper.names()] == [None, None, [newest.name]]


@pytest.mark.parametrize("sign", ["first backup", "fewer keys"])
def test_a_wiped_and_refilled_original_stops_the_pruning(site, keeper, sign):
    """The revision keeps growing, so `check` sees no reset."""
    good = back_up(site)
    assert keeper.run() is None
    shutil.rmtree(site.path)
    if sign == "fewer keys":
        connect(site.cluster).transact([delete_op(name) for name in NAMES])
        back_up(site)
    back_up(site, "--keep-last=1", "--keep-within=0")
    assert keeper.run() == "continuity"

    newest = back_up(site, "--keep-last=1", "--keep-within=0")
    assert (keeper.run(), keeper.names()[0], len(keeper.names())) == ("continuity", good.name, 3)

    assert f"unpin --env-file /etc/keep-etcd-copy.env {good.name}" in keeper.log
    assert call_main("unpin", keeper.path, good.name).returncode == 0
    assert (keeper.run(), keeper.names()) == (None, [newest.name])


def test_a_backdated_backup_stops_the_pruning(site, keeper):
    good = back_up(site)
    assert keeper.run() is None
    forged = back_up(site)
    for file in site.path.glob(f"snapshots/{forged.name}.*"):
        file.rename(file.with_name(f"2020{file.name[4:]}"))

    assert [keeper.run(), keeper.run()] == ["continuity"] * 2
    assert good.name in keeper.names()


def test_a_vanished_copy_is_not_begun_again(site, keeper, tmp_path):
    back_up(site)
    assert keeper.run() is None
    Path(keeper.path).rename(tmp_path / "unmounted")

    assert [keeper.run(), keeper.run(), Path(keeper.path).exists()] == ["copy", "copy", False]

    (tmp_path / "unmounted").rename(keeper.path)
    assert keeper.run() is None


def test_an_original_whose_archives_were_renamed_has_no_backup(site, keeper):
    backup = back_up(site)
    assert keeper.run() is None
    backup.path.rename(f"{backup.path}.locked")

    assert keeper.run() == "copy"


def test_a_reset_fails_until_it_is_accepted_at_the_original(site, keeper):
    good = back_up(site)
    assert keeper.run() is None
    connect(site.cluster).transact([delete_op(name) for name in NAMES])
    after = back_up(site)
    assert (keeper.run(), keeper.names()) == ("drill", [good.name, after.name])

    assert site.check("--accept-reset", after.name).returncode == 0

    assert keeper.run() is None


def test_a_missing_encryption_key_fails_the_run(site, keeper):
    write_config(Path("config"), key=OLD)
    connect(site.cluster).put(f"{KEY}a".encode(), seal("key"))
    back_up(site, "--include=config")
    assert keeper.run() is None

    write_config(Path("config"), key=NEW)
    back_up(site, "--include=config")

    assert (keeper.run(), len(keeper.names())) == ("drill", 2)


@pytest.mark.parametrize("fix", ["accept", "unpin", "include"])
def test_a_lasting_danger_fails_until_it_is_ended(site, keeper, fix):
    included = [f"--include={name}" for name in ("ca.crt", "ca.key")]
    for name in ("ca.crt", "ca.key"):
        Path(name).write_text(name)
    held = back_up(site, *included)
    site.back_up(f"--recipient={KEYS[0].public}", included[0])
    assert keeper.run() == "check"
    assert "files-dropped" in keeper.log

    if fix == "accept":
        site.accept()
    elif fix == "unpin":
        assert [call_main("unpin", path, held.name).returncode for path in (site.path, keeper.path)] == [0, 0]
    else:
        back_up(site, *included, "--keep-last=1", "--keep-within=0")

    assert keeper.run() is None


def test_a_pin_that_was_removed_at_the_original_stays_quietly(site, keeper):
    pinned = back_up(site, "--pin=upgrade")
    assert keeper.run() is None

    assert call_main("unpin", site.path, pinned.name).returncode == 0
    newest = back_up(site, "--keep-last=1", "--keep-within=0")

    assert (keeper.run(), keeper.names()) == (None, [pinned.name, newest.name])


def test_a_backup_for_a_retired_key_fails_no_run(site, keeper):
    site.back_up(f"--recipient={KEYS[1].public}")
    back_up(site)
    site.accept()

    assert keeper.run() is None


def test_recorded_changes_are_copied_without_the_status_of_the_recorder(site, keeper):
    with site.repository.record_in_background(**site.cluster.access, recipients=[KEYS[0].public]):
        revision = connect(site.cluster).put(b"key", b"recorded")
    assert (site.path / "changes/recording-status.json").exists()

    assert keeper.run() is None

    assert f"revision: {revision}\n" in keeper.log
    assert not (keeper.path / "changes/recording-status.json").exists()
