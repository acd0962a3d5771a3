"""A separate WAL is copied only as a whole, from files that no etcd uses. Data is synced before it counts."""

import os
import pickle
import sys

import pytest

from dcos_etcd import MemberSetup, RecoveryError
from dcos_etcd._machine import separate_wal
from dcos_etcd._machine.journal import SIDE_PREFIX
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.faults.kill_points import TracedCommand
from support.file_trees import read_tree

PROGRAM = """\
import pickle, sys
from dcos_etcd._machine import separate_wal
getattr(separate_wal, sys.argv[1])(pickle.loads(bytes.fromhex(sys.argv[2])))
"""


def describe(data_dir, wal_dir):
    fixed = {"kind": "systemd", "source": "etcd.service", "name": "a", "peer_urls": (), "client_url": "", "tls": None}
    return MemberSetup(data_dir=data_dir, wal_dir=wal_dir, owner=(os.geteuid(), os.getegid()), **fixed)


def make_loop(setup):
    (setup.data_dir / "member").symlink_to("member")


def make_pipe(setup):
    os.mkfifo(setup.wal_dir / "1.wal")


@pytest.mark.parametrize(
    ("make", "cause"),
    [(make_loop, "member: a link of another user, or a loop of links"), (make_pipe, "1.wal: not a regular file")],
)
def test_a_wal_that_can_not_be_copied_stays_as_it_is(tmp_path, make, cause):
    setup = describe(tmp_path / "data", tmp_path / "wal")
    setup.data_dir.mkdir()
    setup.wal_dir.mkdir()
    (setup.wal_dir / "0.wal").write_text("entries")
    make(setup)
    files = read_tree(tmp_path)

    with pytest.raises(RecoveryError, match=rf"the WAL can't be copied from {setup.wal_dir} .*\({cause}\)"):
        separate_wal.pack(setup)

    assert read_tree(tmp_path) == files


def test_a_wal_that_can_not_be_read_does_not_count_as_missing(tmp_path):
    setup = describe(tmp_path / "data", tmp_path / "wal")
    setup.data_dir.mkdir()
    setup.wal_dir.mkdir()
    separate_wal.pack(setup)
    (setup.data_dir / "member").mkdir()
    (setup.data_dir / "member/wal").symlink_to("wal")

    with pytest.raises(RecoveryError, match="the WAL can't be copied"):
        separate_wal.unpack(setup)

    assert separate_wal.is_blocked(setup.wal_dir)


def test_the_wal_of_a_running_etcd_is_not_packed(tmp_path):
    with Cluster(1, extra_args=[*QUICK_START, f"--wal-dir={tmp_path / 'wal'}"]) as cluster:
        [member] = cluster.members

        with pytest.raises(RecoveryError, match=r"an etcd still uses .*\.wal in the wal-dir"):
            separate_wal.pack(describe(member.data_dir, tmp_path / "wal"))

        assert not separate_wal.is_blocked(tmp_path / "wal")
        assert not member.wal_dir.exists()


@pytest.mark.parametrize(("step", "target"), [("pack", "data/member/wal.partial"), ("unpack", "wal")])
def test_the_copy_of_a_wal_is_synced_before_it_counts(tmp_path, step, target):
    """The blocker decides which WAL counts. After a power failure, a copy that was not synced may be empty."""
    setup, segments = describe(tmp_path / "data", tmp_path / "wal"), ["0.wal", "1.wal"]
    setup.data_dir.mkdir()
    setup.wal_dir.mkdir()
    for name in segments:
        (setup.wal_dir / name).write_text("entries")
    if step == "unpack":
        separate_wal.pack(setup)

    calls = TracedCommand(tmp_path, [sys.executable, "-c", PROGRAM, step, pickle.dumps(setup).hex()]).list_points()

    [switch] = [number for number, call in enumerate(calls) if call.endswith(separate_wal.BLOCKER)]
    for name in segments:
        copy = tmp_path / target / name
        last_write = max(number for number, call in enumerate(calls) if call == f"write {copy}")
        assert {f"fsync {copy}", f"fsync {copy.parent}"} <= set(calls[last_write:switch]), calls
    assert f"fsync {setup.wal_dir}" in calls[switch:]


def test_both_directories_are_synced_after_an_exchange(tmp_path):
    """The journal moves on next. After a power failure, it must not be ahead of the data."""
    side = tmp_path / f"{SIDE_PREFIX}20270101T000000Z-0123abcd"
    for directory in (tmp_path, side):
        (directory / "member").mkdir(parents=True)
    program = "import sys; from dcos_etcd import _core; _core.place_member(*sys.argv[1:3], int(sys.argv[3]))"
    words = [tmp_path, side.name, str((side / "member").stat().st_ino)]

    calls = TracedCommand(tmp_path, [sys.executable, "-c", program, *words]).list_points()

    [exchange] = [number for number, call in enumerate(calls) if call.startswith("exchange ")]
    assert {f"fsync {tmp_path}", f"fsync {side}"} <= set(calls[exchange:]), calls
