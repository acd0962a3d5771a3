"""The mount point of an unmounted disk is not used in its place. Each command gets an /etc/fstab of its own."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards.sites import Site
from support import bare_machine
from support.command_line import cluster_flags
from support.etcd.flags import QUICK_START
from support.faults.agent_calls import kill_at
from support.local_docker import local_docker
from support.waiting import TIMEOUT, wait_until

REFUSAL = "is not mounted: /etc/fstab mounts /dev/sdz at "
MOUNT = "mount -n -t tmpfs none"


@pytest.fixture(autouse=True)
def namespaces(tmp_path, monkeypatch):
    if obstacle := bare_machine.find_obstacle() or ("" if Path("/etc/fstab").exists() else "/etc/fstab is missing"):
        pytest.skip(f"this needs a private /etc/fstab: {obstacle}")
    monkeypatch.chdir(tmp_path)
    Path("disk").mkdir()


@pytest.fixture(scope="module")
def member():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.put("key", "value")
        yield cluster


@pytest.fixture(scope="module")
def original(member, tmp_path_factory):
    path = tmp_path_factory.mktemp("original")
    dcos_etcd.backup(path, **member.access)
    return path


def isolate(words, line="/dev/sdz {}/disk ext4 nofail 0 2", prepare="true"):
    """Returns a command that sees only this line in /etc/fstab. `{}` is the working directory."""
    Path("fstab").write_text(f"/dev/sda / ext4 defaults 0 1\n\n{line.format(Path.cwd())}\n")
    script = f'mount -n --bind fstab /etc/fstab && {prepare} && exec "$@"'
    program = [sys.executable, "-m", "dcos_etcd", *map(str, words)]
    return ["unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh", *program]


def run(words, *arguments, **options):
    command = isolate(words, *arguments, **options)
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)


@pytest.mark.parametrize(
    "command",
    [
        "backup disk/etcd/",
        "backup disk --keep-last=1",
        "backup disk/etcd/ --dry-run",
        "record disk/etcd/",
        "copy {} disk/etcd/",
        "copy {} disk/etcd/ --dry-run",
        "restore {} --data-dir=disk",
        "restore {} --data-dir=disk/etcd --dry-run",
        "restore {} --data-dir=data --wal-dir=disk/wal",
    ],
)
def test_no_repository_or_data_directory_begins_in_the_mount_point(member, original, command):
    flags = cluster_flags(member.access) if command.startswith(("backup", "record")) else []

    done = run([*command.format(original).split(), *flags])

    assert (done.returncode, REFUSAL in done.stdout + done.stderr) == (1, True), done.stderr
    assert sorted(map(str, Path().rglob("*"))) == ["disk", "fstab"]


@pytest.mark.parametrize(
    ("line", "prepare", "path", "is_refused"),
    [
        ("/dev/sdz {}/disk ext4 defaults", f"{MOUNT} disk", "disk/etcd", False),
        ("/dev/sdz {}/link/ ext4 defaults", f"ln -s disk link && {MOUNT} disk", "disk/etcd", False),
        ("/dev/sdz {}/disk ext4 defaults", f"mkdir disk/other && {MOUNT} disk/other", "disk/other/etcd", False),
        ("/dev/sdz {}/disk ext4 defaults", "true", "disk2", False),
        ("/dev/sdz {}/disk ext4 defaults", "true", "disk/../etcd", False),
        ("/dev/sdz {}/disk ext4 noauto,x-systemd.automount", f"{MOUNT} disk", "disk/etcd", False),
        (" #/dev/sdz {}/disk ext4 defaults", "true", "disk/etcd", False),
        ("tmpfs {}/disk tmpfs defaults", "true", "disk/etcd", False),
        ("/dev/sdz\t{}/disk/\text4\tuser,noauto", "true", "disk/etcd", True),
        ("/dev/sdz {}/link ext4", "ln -s disk link", "disk/etcd", True),
        ("/dev/sdz {}/disk ext4 defaults", "ln -s disk/missing link", "link/etcd", True),
        ("/dev/sdz {}/disk/inner ext4 defaults", f"{MOUNT} disk", "disk/inner/etcd", True),
        (r"/dev/sdz {}/a\040b ext4 defaults", "true", "a b/etcd", True),
    ],
)
def test_only_a_missing_disk_of_the_path_counts(original, line, prepare, path, is_refused):
    done = run(["restore", original, f"--data-dir={path}"], line, prepare)

    assert (done.returncode, REFUSAL in done.stderr) == (int(is_refused), is_refused), done.stderr


@pytest.mark.parametrize("has_stray", [False, True])
@pytest.mark.parametrize(
    "command", ["list disk/etcd/", "check disk/etcd", "restore disk/etcd --data-dir=data", "copy disk/etcd/ other/"]
)
def test_only_a_repository_that_is_missing_in_the_mount_point_is_refused(original, command, has_stray):
    if has_stray:
        shutil.copytree(original, "disk/etcd")

    done = run(command.split())

    text = " ".join((done.stdout + done.stderr).split())
    assert done.returncode == int(not has_stray), text
    assert REFUSAL in text or command.startswith("copy"), text


@pytest.mark.parametrize("command", ["backup disk/a.tar.zst", "export {} disk/a.db", "backup disk/etcd/"])
def test_a_stale_line_only_warns_where_nothing_begins(member, original, command):
    shutil.copytree(original, "disk/etcd")
    flags = cluster_flags(member.access) if command.startswith("backup") else []

    done = run([*command.format(original).split(), *flags])

    assert (done.returncode, REFUSAL in " ".join(done.stderr.split())) == (0, True), done.stderr


def test_a_share_that_is_mounted_below_a_missing_disk_gets_backups(member):
    done = run(
        ["backup", "disk/share/etcd/", *cluster_flags(member.access)], prepare=f"mkdir disk/share && {MOUNT} disk/share"
    )

    assert (done.returncode, "not mounted" in done.stderr) == (0, False), done.stderr


def test_a_stray_backup_can_be_restored_by_its_path(original):
    [archive] = shutil.copytree(original, Path("disk/etcd")).glob("snapshots/*.tar.zst")

    done = run(["restore", archive, "--data-dir=data"])

    assert done.returncode == 0, done.stderr


def test_a_recorder_waits_for_a_disk_that_goes_missing(member):
    log = Path("log")
    command = isolate(["record", "disk/etcd/", "--max-delay=10ms", *cluster_flags(member.access)], "")
    with log.open("w") as stderr, subprocess.Popen(command, stderr=stderr) as recorder:
        try:
            wait_until(lambda: list(Path("disk").glob("etcd/snapshots/*.json")))
            Path("fstab").write_text(f"/dev/sdz {Path.cwd()}/disk ext4 defaults\n")
            Path("disk/etcd").rename("unmounted")
            revision = member.put("key", "without a disk")
            wait_until(lambda: REFUSAL in log.read_text())
            Path("unmounted").rename("disk/etcd")
        finally:
            recorder.terminate()

    with dcos_etcd.Repository("disk/etcd").open(revision=revision) as snapshot:
        assert snapshot["key"].value == b"without a disk"


@pytest.mark.parametrize("command", ["recover", "replace-member"])
@pytest.mark.parametrize("directory", ["data-dir", "wal-dir"])
def test_a_repair_is_refused_in_its_plan(tmp_path, command, directory):
    size = 1 if command == "recover" else 3
    with Cluster(size) as cluster, local_docker(tmp_path, forks=False) as docker:
        site, last = Site(cluster, docker, tmp_path), cluster.members[-1]
        last.stop()
        shutil.rmtree(last.data_dir / "member")
        volume = last.data_dir if directory == "data-dir" else last.data_dir / "wal"
        last.extra_args.extend([f"--wal-dir={volume}"] * (directory == "wal-dir"))
        words = [command, site.backup if size == 1 else last.name, f"--containers={','.join(site.containers)}", "--yes"]

        with site.unchanged():
            done = run(words, f"/dev/sdz {volume} ext4 defaults")

    assert (done.returncode, f"the volume for {volume} {REFUSAL}" in " ".join(done.stderr.split())) == (1, True)


@pytest.mark.parametrize("flag", ["--resume", "--undo"])
def test_a_recovery_does_not_go_on_after_a_reboot_without_the_disk(tmp_path, flag):
    with Cluster(1, extra_args=QUICK_START) as cluster, local_docker(tmp_path, forks=False) as docker:
        site = Site(cluster, docker, tmp_path)
        kill_at("stop", site.plan())

        with site.unchanged():
            done = run(["recover", flag, "--containers=a", "--yes"], f"/dev/sdz {cluster.members[0].data_dir} ext4")

    assert (done.returncode, REFUSAL in " ".join(done.stderr.split())) == (1, True), done.stderr
