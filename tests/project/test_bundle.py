"""Tests of the bundle in `dist/`.

The bundle runs as on CentOS 7: with glibc 2.17 and the system calls of Linux 3.10.
"""

from __future__ import annotations

import errno
import os
import platform
import re
import shutil
import struct
import subprocess
from pathlib import Path

import pytest
import yaml

from dcos_etcd.testing import Certificates, Cluster
from support.docs.documents import group_code_blocks
from support.etcd.mirror import serve_mirror
from support.machines.etcd_machines import ManagedMachines
from support.machines.hosts import BUNDLE, LINK
from support.needs import needs
from support.paths import ROOT
from support.time_zones import BERLIN_OFFSETS, TWICE_IN_BERLIN
from support.waiting import wait_until

pytestmark = [needs("packages"), pytest.mark.slow]

DIST = ROOT / "dist"
CENTOS = ROOT / "target" / "centos7"
"""glibc 2.17, bash, coreutils and bubblewrap, which `make` installs there."""


CENTOS_FILES = [
    *("--ro-bind", f"{CENTOS}/x86_64-conda-linux-gnu/sysroot/lib64", "/lib64"),
    *("--ro-bind", f"{CENTOS}/bin", "/usr/bin", "--ro-bind", f"{CENTOS}/lib", "/usr/lib"),
    *("--symlink", "/usr/bin/bash", "/bin/sh"),
]

on_centos = pytest.mark.skipif(platform.machine() != "x86_64", reason="CentOS 7 is simulated only on x86_64")


def unpack(directory: Path) -> Path:
    """Unpacks the bundle below a directory, and returns its launcher."""
    [archive] = DIST.glob("dcos-etcd-*-linux-*.tar.xz")
    subprocess.run(["tar", "--extract", "--file", archive, "--directory", directory], check=True)
    [launcher] = directory.glob("*/bin/dcos-etcdctl")
    return launcher


def run_isolated(
    options: list[str], command: list[str], file_descriptors: tuple[int, ...] = (), status: int = 0
) -> str:
    """Runs a command that sees only the files in the options of bubblewrap. Returns its output."""
    # The options can mount a root directory, which would cover /proc and /dev if they were mounted before it.
    mounts = ["--proc", "/proc", "--dev", "/dev"]
    done = subprocess.run(
        [f"{CENTOS}/bin/bwrap", "--clearenv", *options, *mounts, "--", *command],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        pass_fds=file_descriptors,
    )
    assert done.returncode == status, f"{command}: exit status {done.returncode}\n{done.stdout}"
    return done.stdout


LOAD, EQUAL, GREATER_OR_EQUAL, HAS_BITS, RETURN = 0x20, 0x15, 0x35, 0x45, 0x06
"""Instructions of a seccomp program. A comparison has the numbers of instructions to skip if it is true and if not."""
FAIL, ALLOW = 0x00050000, 0x7FFF0000

OPEN, FCNTL, OPENAT, SCHED_SETATTR = 2, 72, 257, 314
"""System calls of x86_64. The last one is the first that Linux 3.10 does not have."""


def make_linux_3_10_filter() -> bytes:
    """Returns a seccomp program that answers like Linux 3.10: newer system calls and flags do not exist."""

    def fail_if(call: int, argument: int, comparison: int, value: int, error: int) -> list[tuple[int, int, int, int]]:
        return [
            (LOAD, 0, 0, 0),
            (EQUAL, 0, 3, call),
            (LOAD, 0, 0, 16 + 8 * argument),
            (comparison, 0, 1, value),
            (RETURN, 0, 0, FAIL | error),
        ]

    program = [(LOAD, 0, 0, 0), (GREATER_OR_EQUAL, 0, 1, SCHED_SETATTR), (RETURN, 0, 0, FAIL | errno.ENOSYS)]
    new_flag = os.O_TMPFILE & ~os.O_DIRECTORY
    program += fail_if(OPEN, 1, HAS_BITS, new_flag, errno.EISDIR)
    program += fail_if(OPENAT, 2, HAS_BITS, new_flag, errno.EISDIR)
    for lock_command in (36, 37, 38):  # F_OFD_GETLK, F_OFD_SETLK, F_OFD_SETLKW
        program += fail_if(FCNTL, 1, EQUAL, lock_command, errno.EINVAL)
    program.append((RETURN, 0, 0, ALLOW))
    return b"".join(struct.pack("HBBI", *instruction) for instruction in program)


@on_centos
def test_bundle_on_centos_7(tmp_path: Path) -> None:
    launcher = unpack(tmp_path)
    command = tmp_path / "dcos-etcdctl"
    command.symlink_to(launcher)
    # Variables of a DC/OS shell can name directories with modules and libraries that the package must not load.
    (tmp_path / "dataclasses.py").write_text("raise SystemExit('wrong module')")
    (tmp_path / "libm.so.6").write_text("wrong library")
    system_call_filter = tmp_path / "filter"
    system_call_filter.write_bytes(make_linux_3_10_filter())
    options = [
        *CENTOS_FILES,
        *("--setenv", "PATH", "/usr/bin"),
        *("--bind", str(tmp_path), str(tmp_path), "--chdir", str(tmp_path)),
        *("--setenv", "PYTHONPATH", str(tmp_path), "--setenv", "LD_LIBRARY_PATH", str(tmp_path)),
    ]

    def run(*arguments: str) -> str:
        with system_call_filter.open("rb") as file:
            seccomp = ["--seccomp", str(file.fileno())]
            return run_isolated([*options, *seccomp], [str(command), *arguments], (file.fileno(),))

    python = launcher.parent.parent / "python" / "bin" / "python3"
    script = "import os; print(os.confstr('CS_GNU_LIBC_VERSION'))"
    assert (
        run_isolated([*options, "--unsetenv", "LD_LIBRARY_PATH"], [str(python), "-I", "-c", script]) == "glibc 2.17\n"
    )

    with Cluster(1, directory=tmp_path / "cluster") as cluster:
        cluster.etcdctl("put", "key", "saved")
        for backup in ("etcd.tar.zst", "etcd.tar.gz"):
            run("backup", backup, "--endpoints", cluster.endpoints[0])
            run("verify", backup)
        cluster.etcdctl("put", "key", "changed")
        cluster.stop()
        run("restore", "etcd.tar.zst", "--replace", *cluster.members[0].restore_flags)
        cluster.start()
        assert cluster.etcdctl("get", "key", "--print-value-only") == "saved\n"
        assert run("diagnostic", "--endpoints", cluster.endpoints[0]).startswith("healthy\n")


@on_centos
@pytest.mark.parametrize("store", ["/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/certs/ca-certificates.crt"])
def test_trusts_the_authorities_of_the_system_with_an_empty_environment(store, member, tmp_path):
    launcher, certificates = str(unpack(tmp_path)), Certificates.create(tmp_path / "tls")
    (tmp_path / "passwd").write_text(f"operator:x:{os.getuid()}:{os.getgid()}::{tmp_path}:/bin/sh\n")
    system = [*CENTOS_FILES, "--bind", str(tmp_path), str(tmp_path), "--ro-bind", f"{tmp_path}/passwd", "/etc/passwd"]
    trusting = [*system, "--ro-bind", str(certificates.ca), store]

    with serve_mirror(tmp_path / "mirror", certificates) as mirror:
        mirror.publish("3.6.2")
        install = [launcher, "install-etcd", "3.6.2", f"--mirror={mirror.url}"]
        backup = [launcher, "backup", f"--endpoints={member.endpoints[0]}", f"--ping-url={mirror.url}/"]

        assert "not signed by a trusted CA" in run_isolated(system, install, status=1)
        assert "not signed by a trusted CA" in run_isolated(system, [*backup, f"{tmp_path}/first.tar.zst"])
        run_isolated(trusting, install)
        assert "warning" not in run_isolated(trusting, [*backup, f"{tmp_path}/second.tar.zst"])

    assert (tmp_path / ".cache/dcos-etcd/etcd/3.6.2/etcd").is_file()


@on_centos
def test_knows_time_zones_on_a_machine_without_them(tmp_path):
    system = [*CENTOS_FILES, "--bind", str(tmp_path), str(tmp_path)]
    command = [str(unpack(tmp_path)), "keys", f"{tmp_path}/", f"--at={TWICE_IN_BERLIN}"]

    assert BERLIN_OFFSETS in run_isolated(system, command, status=2)


def test_the_launcher_needs_nothing_on_the_path(tmp_path):
    (tmp_path / "dcos-etcdctl").symlink_to(unpack(tmp_path))

    assert "usage" in subprocess.check_output(["dcos-etcdctl", "--help"], env={"PATH": str(tmp_path)}, text=True)


@needs("machines")
def test_the_bundle_alone_sets_up_the_services_of_the_systemd_guide(tmp_path):
    [archive] = DIST.glob("dcos-etcd-*-linux-*.tar.xz")
    [install] = group_code_blocks(ROOT / "docs/install.md")["Bundle"]
    with ManagedMachines(tmp_path / "machines", "m") as cluster:
        cluster.run("systemctl start --no-block etcd")
        cluster.wait()
        server = cluster.machines[0]
        shutil.copy(archive, server.host_path("/"))
        server.run(f"rm -r {BUNDLE} {LINK}; mkdir /var/lib/node_exporter\n{install.text}")
        docs = server.host_path(f"{BUNDLE}/docs")
        guide = group_code_blocks(docs / "guide/systemd.md")

        _, _, copy, _, start, _ = group_code_blocks(docs / "guide/schedule.md")["Set it up"]
        server.run(f"{copy.text}{start.text}rm /etc/backup-etcd.env")
        for block in guide["Back up every hour"]:
            server.run(block.text)
        server.connect().put(b"key", b"recorded")

        read = ["dcos-etcdctl", "get", "/var/backups/etcd/", "key", "--at=now"]
        wait_until(lambda: "recorded" in server.machine.run(*read).stdout)
        assert server.systemctl("is-enabled", "backup-etcd.timer", "record-etcd.service").split() == ["enabled"] * 2
        manual = "".join(page.read_text() for page in docs.rglob("*.md"))
        server.run("stat " + " ".join(re.findall(r"/opt/dcos-etcd/[\w.*/-]+[\w*]", manual)))


@pytest.mark.parametrize("name", ["backup-etcd.yaml", "defrag-etcd.yaml", "record-etcd.yaml", "volume-etcd.yaml"])
def test_kubernetes_accepts_the_manifests(name: str) -> None:
    manifest = yaml.safe_load((ROOT / "deploy" / name).read_text())
    pytest.importorskip("kubernetes_validate").validate(manifest, "1.31", strict=True)


# The licenses

LIBRARIES = ("LICENSE-crates.txt", "LICENSE-rust-library.html", "python", "expat", "libffi", "shtab")


def list_licenses(directory):
    """Returns the paths of the license texts, as one text."""
    return subprocess.check_output(["find", "-L", ".", "-type", "f", "-size", "+0"], cwd=directory, text=True)


def test_bundle_has_the_licenses_of_its_libraries(tmp_path):
    names = list_licenses(unpack(tmp_path).parents[1] / "python/share/licenses")

    assert [name for name in (*LIBRARIES, "openssl", "tzdata") if name not in names] == []
