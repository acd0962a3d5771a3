"""Tests `diagnostic --data-dir` in a container that has the volume of a member."""

import sys

import pytest

from support.etcd.deployment import Deployment, Report, diagnose
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.etcd.releases import NEWEST, find_etcd
from support.etcd.setups import SETUPS, VOLUME
from support.needs import needs
from support.sandboxes import Network

pytestmark = needs("root")


@pytest.fixture
def running(tmp_path):
    with Network(tmp_path) as network:
        deployment = Deployment(SETUPS["milvus"], network, find_etcd(NEWEST))
        deployment.start_all()
        yield deployment


@pytest.fixture
def stopped(running):
    running.members[0].close()
    return running


def test_an_unrelated_etcd_does_not_hide_a_corrupt_volume(stopped):
    visitor = stopped.add_visitor()
    with visitor.path(f"{VOLUME}/member/snap/db").open("r+b") as database:
        database.write(bytes(8192))
    visitor.spawn(stopped.binaries.etcd, "--initial-cluster-token=unrelated")
    stopped.put(visitor)

    report = diagnose(visitor, f"--data-dir={VOLUME}", *LONG_TIMEOUT_FLAGS)

    assert report.status != 0, report.text
    assert "data-dir-damaged" in report.ids, report.text


def test_finds_the_data_above_the_given_directory(stopped):
    access = stopped.access_flags(stopped.members[0].address)

    report = diagnose(stopped.add_visitor(), f"--data-dir={VOLUME}/data", *access)

    report.check_keeps_data()
    assert report.status != 0, report.text
    assert VOLUME in report.text.replace(f"{VOLUME}/data", ""), report.text


def test_a_volume_that_is_not_mounted_comes_before_a_restore(stopped):
    visitor = stopped.add_visitor()
    visitor.write("/etc/fstab", "# data\n/dev/sdb /var/lib/disk ext4 nofail 0 2\n")
    visitor.path("/var/lib/disk").mkdir()

    report = diagnose(visitor, "--data-dir=/var/lib/disk")

    assert "/etc/fstab mounts /dev/sdb at /var/lib/disk" in report.text
    assert "dcos-etcdctl restore" not in report.text


def test_a_disk_without_inodes_is_full(stopped):
    visitor = stopped.add_visitor()
    visitor.path("/var/lib/disk").mkdir()
    visitor.run("mount", "-t", "tmpfs", "-o", "nr_inodes=1", "tmpfs", "/var/lib/disk")

    assert "has used all its 1 inodes" in diagnose(visitor, "--data-dir=/var/lib/disk").text


def test_the_search_has_no_last_place(stopped):
    visitor = stopped.add_visitor()
    for number in range(25):
        visitor.path(f"/var/lib/a{number}/member/snap").mkdir(parents=True)
        visitor.path(f"/var/lib/a{number}/member/snap/0.snap").write_text("no database")
    visitor.path("/var/lib/new").mkdir()

    report = diagnose(visitor, "--data-dir=/var/lib/new")

    assert f"Set data-dir to {VOLUME}," in report.advice, report.text


def test_a_directory_that_cannot_be_read_is_named_before_a_restore(stopped):
    visitor = stopped.add_visitor()
    visitor.path("/var/lib/new").mkdir()
    visitor.check("chown", "1001", VOLUME)
    without_rights = ("setpriv", "--bounding-set=-dac_override,-dac_read_search", sys.executable, "-m", "dcos_etcd")

    report = Report(visitor.run(*without_rights, "diagnostic", "--json", "--data-dir=/var/lib/new"))

    assert f"could not read {VOLUME}. As root" in report.advice.partition("Otherwise restore")[0], report.text
    assert "No member has data" not in report.advice


def test_a_running_member_is_found_on_a_file_system_that_hides_its_lock(running):
    """An overlay shows the files of the volume, but has locks of its own."""
    visitor, member = running.add_visitor(), running.members[0]
    visitor.check("mkdir", "/var/lib/shown", "/var/lib/nothing")
    visitor.check("mount", "-n", "-t", "overlay", "-o", f"lowerdir={VOLUME}:/var/lib/nothing", "none", "/var/lib/shown")
    visitor.check("flock", "--nonblock", "/var/lib/shown/member/snap/db", "true")
    flags = ("--data-dir=/var/lib/shown", *running.access_flags(member.address), *LONG_TIMEOUT_FLAGS)

    diagnose(visitor, *flags).check_healthy()


@pytest.mark.parametrize("fault", ["outdated", "corrupt"])
def test_a_bad_copy_is_not_taken_for_the_volume_of_a_running_member(running, fault):
    visitor, member = running.add_visitor(), running.members[0]
    visitor.check("cp", "-a", VOLUME, "/var/lib/copy")
    if fault == "outdated":
        running.put(member)
    else:
        visitor.check("truncate", "--size=8K", "/var/lib/copy/member/snap/db")

    report = diagnose(visitor, "--data-dir=/var/lib/copy", *running.access_flags(member.address))

    assert (report.status, "other-etcd-answers" in report.ids) == (1, True), report.text
