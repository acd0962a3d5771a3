"""A separate WAL is copied only as a whole, and only from files that no etcd uses."""

import os
import pickle
import sys

import pytest

from dcos_etcd import MemberSetup, RecoveryError
from dcos_etcd._machine import separate_wal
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
