"""The steps of `recover` and `replace-member` on a member with a separate `wal-dir`, without a service manager."""

import itertools
import os
import shutil
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest

import dcos_etcd
from dcos_etcd._cluster import agent
from dcos_etcd._cluster.recover import member as recovering
from dcos_etcd._cluster.replace import steps
from dcos_etcd._machine import journal, member_files, replacement, separate_wal
from dcos_etcd._machine.data_dir import read_data
from dcos_etcd.testing import NotReadyError
from support.etcd.flags import QUICK_START
from support.etcd.releases import LINES

OLD = {f"{number:016x}-{number:016x}.wal": b"old %d" % number for number in range(2)}
PEER = "http://127.0.0.1:2380"


class Crash(BaseException):
    pass


def describe(data_dir, wal_dir):
    fixed = {"kind": "systemd", "source": "etcd.service", "name": "a", "client_url": "", "tls": None}
    owner = os.geteuid(), os.getegid()
    return dcos_etcd.MemberSetup(data_dir=data_dir, wal_dir=wal_dir, peer_urls=(PEER,), owner=owner, **fixed)


def write_files(directory, files):
    directory.mkdir(parents=True)
    for name, content in files.items():
        (directory / name).write_bytes(content)


def read_segments(directory):
    return {path.name: path.read_bytes() for path in directory.glob("*.wal")}


def read_member(data_dir, wal_dir=None):
    database = data_dir / "member/snap/db"
    return database.read_bytes() if database.exists() else None, read_segments(wal_dir or data_dir / "member/wal")


def create_member(directory, lost):
    setup = describe(directory / "data", directory / "volume/wal")
    if "data" not in lost:
        write_files(setup.data_dir / "member/snap", {"db": b"old"})
    if "wal" not in lost:
        write_files(setup.wal_dir, OLD)
    return setup


def survives(step, count):
    """Run a step that can make only `count` changes to files, even in its clean-up. Returns whether it has ended."""
    calls = itertools.count()

    def limit(function):
        def call(*arguments, **options):
            if next(calls) >= count:
                raise Crash
            return function(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch, suppress(Crash):
        for name in ("mkdir", "rmdir", "rename", "unlink", "fsync"):
            patch.setattr(os, name, limit(getattr(os, name)))
        patch.setattr(shutil, "copyfileobj", limit(shutil.copyfileobj))
        step()
        return True
    return False


@pytest.fixture
def stopped(monkeypatch):
    service = Mock(is_started=lambda: False, dependents=tuple, list_users=list)
    for module in (recovering, steps):
        monkeypatch.setattr(module, "find_service", lambda _: service)
    monkeypatch.setattr(steps, "local_access", Mock())
    monkeypatch.setattr(recovering, "write_journal", Mock())
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(dcos_etcd._core, "find_users", lambda _: [])


def stage(setup):
    side = setup.data_dir / "recovery-1/member"
    write_files(side / "snap", {"db": b"new"})
    write_files(side / "wal", {min(OLD): b"new"})
    fixed = {"source": "", "revision": 1, "time": None, "new_revision": 2, "token": "", "members": ()}
    recovery = journal.Recovery(id="1", number=1, planned_at=datetime(2026, 1, 1, tzinfo=UTC), **fixed)
    staged = journal.Staged(inode=side.stat().st_ino, cluster_id="1", sha256="", hash=0, last_index=1)
    inode = dcos_etcd._core.member_inode(str(setup.data_dir))
    before = journal.Before(inode=inode, cluster_id=None, was_started=True, had_quorum=True, voters=1, dependents=())
    return journal.Journal(
        recovery=recovery, setup=setup, state="switching", had_data_dir=True, staged=staged, before=before
    )


each_loss = pytest.mark.parametrize("lost", ["nothing", "data", "wal", "data and wal"])


@pytest.mark.slow
@each_loss
@pytest.mark.usefixtures("stopped")
@pytest.mark.parametrize("way", ["resume", "undo", "repeat the undo"])
def test_a_crash_never_mixes_the_timelines(tmp_path, lost, way):
    for count in itertools.count():
        setup = create_member(tmp_path / str(count), lost)
        member = recovering.LocalMember(stage(setup))
        old, new = read_member(setup.data_dir, setup.wal_dir), read_member(member.journal.side_dir)
        if way == "repeat the undo":
            member.exchange(Mock(), 1)
            member.reverse(None)

        has_ended = survives(lambda member=member: member.exchange(Mock(), 1), count)

        if separate_wal.is_blocked(setup.wal_dir):
            assert member.needs_exchange()
        else:
            assert read_member(setup.data_dir, setup.wal_dir) in (old, new)
        if way == "undo":
            member.reverse(None)
        member.exchange(Mock(), 1)
        found = read_member(setup.data_dir, setup.wal_dir), read_member(member.journal.side_dir)
        assert found == ((new, old) if way == "resume" else (old, new)), count
        if has_ended:
            break
    assert count > 10


@pytest.mark.slow
@each_loss
@pytest.mark.usefixtures("stopped")
def test_a_replacement_goes_on_after_a_crash(tmp_path, monkeypatch, lost):
    new, journals = {min(OLD): b"new"}, []
    monkeypatch.setattr(dcos_etcd._core, "stage_join", lambda side, **_: write_files(Path(side, "member/wal"), new))
    monkeypatch.setattr(steps, "write_replacement", journals.append)
    monkeypatch.setattr(steps, "read_replacement", lambda: journals[-1])
    for count in itertools.count():
        setup = create_member(tmp_path / str(count), lost)
        old, member = read_member(setup.data_dir, setup.wal_dir), steps.Steps(setup, None, Mock(), 1, str)
        journals.append(replacement.Replacement(name="a", host="a", cluster_id="c1", state="begun"))

        has_ended = survives(lambda member=member: member.on_join("a1", f"a={PEER}"), count)
        member.on_join("a1", f"a={PEER}")

        kept = journals[-1].kept
        assert read_member(setup.data_dir, setup.wal_dir) == (None, new)
        assert (read_member(kept) if kept else (None, {})) == old
        if has_ended:
            break


@pytest.mark.slow
def test_a_wal_that_etcd_does_not_use_is_kept(tmp_path):
    setup = create_member(tmp_path, "wal")
    write_files(setup.data_dir / "member/wal", OLD)

    separate_wal.pack(setup)
    separate_wal.unpack(setup)

    assert (read_segments(setup.wal_dir), read_segments(setup.data_dir / "member/wal.unused-1")) == ({}, OLD)


def test_the_old_wal_needs_space(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(total=100, free=9))

    with pytest.raises(dcos_etcd.RecoveryError, match=r"data has only 9 .* needs 10 .* old WAL"):
        member_files.check_space(create_member(tmp_path, "nothing"))


def test_the_journal_keeps_the_directory_of_the_wal(tmp_path, monkeypatch):
    written, path = stage(create_member(tmp_path, "nothing")), tmp_path / "recovery.json"
    monkeypatch.setattr(journal, "PATH", path)

    journal.write_journal(written, path)

    assert journal.read_journal().setup.wal_dir == written.setup.wal_dir


@pytest.mark.slow
@pytest.mark.parametrize("release_line", LINES)
def test_etcd_does_not_start_while_the_wal_is_packed(etcd_cluster, release_line, tmp_path):
    cluster = etcd_cluster(1, release_line, extra_args=[*QUICK_START, f"--wal-dir={tmp_path / 'wal'}"])
    cluster.start()
    cluster.etcdctl("put", "key", "value")
    [member] = cluster.members
    setup = describe(member.data_dir, tmp_path / "wal")
    with pytest.raises(dcos_etcd.RecoveryError, match="still uses"):
        separate_wal.pack(setup)
    member.kill()

    separate_wal.pack(setup)

    with pytest.raises(NotReadyError):
        member.start()
    min(setup.wal_dir.glob("*.wal")).unlink()
    with pytest.raises(NotReadyError):
        member.start()
    assert read_data(setup.data_dir, setup.wal_dir).last_write_index
    separate_wal.unpack(setup)
    member.start()
    assert cluster.etcdctl("get", "key", "--print-value-only") == "value\n"


def test_export_and_salvage_read_the_separate_wal(etcd_cluster, tmp_path):
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, f"--wal-dir={tmp_path / 'wal'}"])
    cluster.start()
    [member] = cluster.members
    member.stop()
    earlier = member.db.read_bytes()
    member.start()
    cluster.etcdctl("put", "key", "value")
    member.kill()
    member.db.write_bytes(earlier)
    setup = describe(member.data_dir, tmp_path / "wal")

    with ExitStack() as files:
        export = agent.Agent(Mock(), files).on_export
        whole = export(setup, agent.Rewrite())
        member.db.unlink()
        with pytest.raises(dcos_etcd.RecoveryError, match=f"{member.data_dir} has no database"):
            export(setup, agent.Rewrite())
        salvaged = export(setup, agent.Rewrite(), salvage=True)

    assert (whole.revision, whole.wal_writes, whole.path) == (2, 1, str(member.data_dir))
    assert (salvaged.revision, salvaged.last_write_index) == (2, whole.last_write_index)
    assert ".view-" not in repr((salvaged, [*member.data_dir.iterdir()]))
