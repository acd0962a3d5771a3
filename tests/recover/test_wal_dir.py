"""Repairs members whose WAL is in a separate `wal-dir`."""

import pytest

from recover import replacing
from recover.sites import BACKUP, lose_data

pytestmark = pytest.mark.slow

WAL_DIR = "/var/lib/etcd-wal"


def move_wal(site, member, *, is_mounted):
    member.systemctl("stop", member.unit)
    mount = 'mount -t tmpfs tmpfs "$1";' if is_mounted else ""
    script = f'mkdir "$1"; {mount} cp -a "$0/." "$1"; rm -r "$0"'
    member.machine.run_checked("sh", "-ec", script, f"{member.data_dir}/member/wal", WAL_DIR)
    member.configure({"wal-dir": WAL_DIR})
    member.systemctl("daemon-reload")
    member.systemctl("start", member.unit)
    site.wait()


def test_recovers_undoes_and_replaces(own_site):
    site = own_site
    first, second, third = site.members
    for member in site.members:
        move_wal(site, member, is_mounted=member is not second)

    site.succeed(BACKUP, "--yes")
    site.check_new()
    site.succeed("--undo", "--yes", site.hosts)
    site.old = site.check_raised()

    lose_data(third)
    site.wait([first, second])
    replacing.succeed(site, third.name, site.hosts)
    replacing.check_whole(site)

    for member in (second, third):
        lose_data(member)
    second.machine.run_checked("rm", "-r", WAL_DIR)
    site.succeed("--from-member", first.name, "--yes", site.hosts)
    site.check_new(site.old.keys)
