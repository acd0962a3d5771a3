"""Creates a simulated machine with its own network, processes, host name and mounts, and runs its first process.

This program has one argument, a JSON object:

* `name`: The host name.
* `root`: The directory with the machine's files. Without it, the machine has the files of the host, and runs nothing.
* `image`: The Debian system whose `/usr` is added to that of `root`. Its systemd is the first process.
* `binds`: Pairs of a path on the host and the path in the machine at which it is mounted, read-only.
* `variables`: Environment variables for all units.
* `ready`: A file to which the process id on the host is written when the machine is ready.

The machine ends when this program ends, and this program ends when its parent ends. All processes, mounts and network
devices of the machine end with it. It has its own cgroup, and can't change the kernel's settings, modules or clock.
The program uses only the standard library.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import signal
import stat
import subprocess
import sys
from pathlib import Path
from typing import Any

CLONE_NEWNS = 0x00020000
CLONE_NEWCGROUP = 0x02000000
CLONE_NEWUTS = 0x04000000
CLONE_NEWIPC = 0x08000000
CLONE_NEWPID = 0x20000000
CLONE_NEWNET = 0x40000000

MS_RDONLY = 1
MS_REMOUNT = 32
MS_BIND = 4096
MS_REC = 16384
MS_PRIVATE = 1 << 18
MS_SHARED = 1 << 20
MNT_DETACH = 2

PR_SET_PDEATHSIG = 1
PR_CAPBSET_DROP = 24

HOST_CAPABILITIES = (16, 17, 20, 22, 25, 26, 27, 29, 30, 32, 33, 34, 35, 36, 37)
"""Those for modules, devices, accounting, reboot, the clock, audit, security modules, the kernel's log and suspend."""

CGROUP_PREFIX = "dcos-etcd-machine-"

libc = ctypes.CDLL(None, use_errno=True)


def check_result(status: int, what: str) -> None:
    if status != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), what)


def mount(source: str, target: str, flags: int, kind: str = "", options: str = "") -> None:
    texts = (source.encode(), target.encode(), kind.encode() or None)
    check_result(libc.mount(*texts, ctypes.c_ulong(flags), options.encode() or None), target)


def bind(source: Path, target: Path, *, is_writable: bool = False) -> None:
    mount(str(source), str(target), MS_BIND)
    if not is_writable:
        mount("none", str(target), MS_BIND | MS_REMOUNT | MS_RDONLY)


def find_cgroups() -> Path:
    mounts = map(str.split, Path("/proc/self/mounts").read_text().splitlines())
    return next(Path(fields[1]) for fields in mounts if fields[2] == "cgroup2")


def remove_cgroup(cgroup: Path) -> None:
    """Remove a cgroup and those below it. The kernel refuses this while they have processes."""
    for directory, _, _ in os.walk(cgroup, topdown=False):
        with contextlib.suppress(OSError):
            Path(directory).rmdir()


def mount_kernel_files(root: Path) -> None:
    mount("proc", f"{root}/proc", 0, "proc")
    for path in (root / "proc" / name for name in ("sys", "sysrq-trigger", "irq", "bus", "fs")):
        if path.exists():
            bind(path, path)
    mount("sysfs", f"{root}/sys", MS_RDONLY, "sysfs")
    mount("cgroup2", f"{root}/sys/fs/cgroup", 0, "cgroup2")
    mount("tmpfs", f"{root}/dev", 0, "tmpfs", "mode=755")
    for name in ("null", "zero", "full", "random", "urandom", "tty"):
        os.mknod(root / "dev" / name, stat.S_IFCHR, Path("/dev", name).stat().st_rdev)
        (root / "dev" / name).chmod(0o666)
    (root / "dev/pts").mkdir()
    (root / "dev/ptmx").symlink_to("pts/ptmx")
    mount("devpts", f"{root}/dev/pts", 0, "devpts", "newinstance,ptmxmode=666,mode=620,gid=5")


def enter_root(plan: dict[str, Any]) -> None:
    """Replace the files of the host by those of the machine."""
    files = Path(plan["root"])
    root = files / ".root"
    binds = [(Path(source), target.lstrip("/")) for source, target in plan["binds"]]
    for name in (".root", ".host", "dev", "proc", "run", "sys", "usr/local/bin"):
        (files / name).mkdir(parents=True, exist_ok=True)
    for source, target in binds:
        (files / target if source.is_dir() else (files / target).parent).mkdir(parents=True, exist_ok=True)
        (files / target).touch()
    bind(files, root, is_writable=True)
    mount("overlay", f"{root}/usr", 0, "overlay", f"lowerdir={files}/usr:{plan['image']}/usr")
    # systemd would hide a `/run` that is no mount point.
    for name in ("run", "usr/local/bin"):
        bind(files / name, root / name, is_writable=True)
    for source, target in binds:
        bind(source, root / target)
    mount_kernel_files(root)
    subprocess.run(["pivot_root", root, root / ".host"], check=True, env={"PATH": "/usr/sbin:/sbin"})
    os.chdir("/")
    check_result(libc.umount2(b"/.host", MNT_DETACH), "/.host")
    # `LoadCredential=` needs this. No mount is shared with the host.
    mount("none", "/", MS_REC | MS_SHARED)


def set_up_machine(plan: dict[str, Any], cgroup: Path) -> None:
    check_result(libc.unshare(CLONE_NEWNS), "a mount namespace cannot be created")
    mount("none", "/", MS_REC | MS_PRIVATE)
    name = plan["name"].encode()
    check_result(libc.sethostname(name, ctypes.c_size_t(len(name))), plan["name"])
    if plan["root"]:
        cgroup.mkdir(exist_ok=True)
        (cgroup / "cgroup.procs").write_text("0")
        check_result(libc.unshare(CLONE_NEWCGROUP), "a cgroup namespace cannot be created")
        enter_root(plan)
        for capability in HOST_CAPABILITIES:
            check_result(libc.prctl(PR_CAPBSET_DROP, ctypes.c_ulong(capability)), "PR_CAPBSET_DROP")


def set_parent_death_signal() -> None:
    check_result(libc.prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL)), "PR_SET_PDEATHSIG")


def run_first_process(plan: dict[str, Any], cgroup: Path, parent_lives: int, done: int) -> None:
    """Set up the machine, report that it is ready, and become its systemd."""
    set_parent_death_signal()
    if os.read(parent_lives, 1) != b"!":  # the parent ended before prctl was called
        os._exit(1)
    set_up_machine(plan, cgroup)
    os.write(done, b"!")
    os.close(done)
    if plan["root"]:
        variables = [f"systemd.setenv={name}={value}" for name, value in plan["variables"].items()]
        os.execve("/lib/systemd/systemd", ["systemd", *variables], {"container": "test"})  # noqa: S606
    while True:
        signal.pause()


def main() -> None:
    plan = json.loads(sys.argv[1])
    check_result(
        libc.unshare(CLONE_NEWUTS | CLONE_NEWIPC | CLONE_NEWPID | CLONE_NEWNET),
        "namespaces cannot be created",
    )
    # A machine that was killed with its parent has left its cgroup behind.
    for stale in find_cgroups().glob(f"{CGROUP_PREFIX}*"):
        if not Path("/proc", stale.name.removeprefix(CGROUP_PREFIX)).exists():
            remove_cgroup(stale)
    cgroup = find_cgroups() / f"{CGROUP_PREFIX}{os.getpid()}"
    parent_lives, pipe_to_child = os.pipe()
    done, pipe_to_parent = os.pipe()
    child = os.fork()
    if child == 0:
        os.close(done)
        os.close(pipe_to_child)
        run_first_process(plan, cgroup, parent_lives, pipe_to_parent)
    os.close(pipe_to_parent)
    os.write(pipe_to_child, b"!")
    if os.read(done, 1) == b"!":
        ready = Path(plan["ready"])
        unfinished = ready.with_suffix(".unfinished")
        unfinished.write_text(str(child))
        unfinished.rename(ready)
    _, status = os.waitpid(child, 0)
    remove_cgroup(cgroup)
    sys.exit(os.waitstatus_to_exitcode(status) & 0x7F)


if __name__ == "__main__":
    main()
