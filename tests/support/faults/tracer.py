"""Stops a program before each system call that changes a file in a directory, and counts these points.

    python tracer.py DIRECTORY [--kill-at N | --interrupt-at N | --terminate-at N | --fail-at N | --fill-at N FILLER] \\
        -- COMMAND...

N is the number of a point or the name of a system call, such as `linkat`. There the program gets SIGKILL, SIGINT or
SIGTERM, or the system call fails with EIO, or the file FILLER fills the disk.
Between two points nothing in the directory changes, so killing the program at each point covers all possible results.

The output is a JSON object with `points`, each as text, and the exit `status`. A negative status is a signal.

A seccomp filter selects the system calls, so all others run at full speed. This works only on Linux on x86-64.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import os
import re
import signal
import struct
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

FD, OUT, PATH, TWO_PATHS, AT, TWO_AT, TARGET_AT = "fd", "out", "path", "two paths", "at", "two at", "target, at"

CALLS = {
    1: ("write", FD),
    18: ("pwrite64", FD),
    20: ("writev", FD),
    40: ("sendfile", FD),
    74: ("fsync", FD),
    75: ("fdatasync", FD),
    76: ("truncate", PATH),
    77: ("ftruncate", FD),
    82: ("rename", TWO_PATHS),
    83: ("mkdir", PATH),
    84: ("rmdir", PATH),
    86: ("link", TWO_PATHS),
    87: ("unlink", PATH),
    90: ("chmod", PATH),
    91: ("fchmod", FD),
    92: ("chown", PATH),
    93: ("fchown", FD),
    94: ("lchown", PATH),
    2: ("open", PATH),
    85: ("creat", PATH),
    257: ("openat", AT),
    258: ("mkdirat", AT),
    260: ("fchownat", AT),
    263: ("unlinkat", AT),
    264: ("renameat", TWO_AT),
    265: ("linkat", TWO_AT),
    266: ("symlinkat", TARGET_AT),
    268: ("fchmodat", AT),
    285: ("fallocate", FD),
    296: ("pwritev", FD),
    316: ("renameat2", TWO_AT),
    326: ("copy_file_range", OUT),
    328: ("pwritev2", FD),
    452: ("fchmodat2", AT),
}
"""The system calls of x86-64 that change a file system, and the arguments that contain their paths."""

O_WRITE_FLAGS = os.O_CREAT | os.O_TRUNC | 0o20000000  # the last is O_TMPFILE without O_DIRECTORY

PTRACE_TRACEME, PTRACE_CONT, PTRACE_SETOPTIONS, PTRACE_GET_SYSCALL_INFO = 0, 7, 0x4200, 0x420E
PTRACE_GETREGS, PTRACE_SETREGS = 12, 13
RAX, ORIG_RAX = 10, 15
"""The positions of the result and of the system call number in the registers from PTRACE_GETREGS."""
O_TRACEFORK, O_TRACEVFORK, O_TRACECLONE, O_TRACESECCOMP, O_EXITKILL = 0x2, 0x4, 0x8, 0x80, 0x100000
EVENT_SECCOMP = 7
WALL = 0x40000000

PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
SECCOMP_RET_TRACE, SECCOMP_RET_ALLOW = 0x7FF00000, 0x7FFF0000

AT_FDCWD = -100
RENAME_EXCHANGE = 2
PATH_MAX = 4096

SIGNALS = {"--kill-at": signal.SIGKILL, "--interrupt-at": signal.SIGINT, "--terminate-at": signal.SIGTERM}

SYNC_THREAD = "dcos-etcd-sync"
"""The calls of this thread are no points. Their number depends on the speed, and would shift all later points."""

OPEN_DIRECTORY_PATH = re.compile(r"^/proc/self/fd/(\d+)")
"""The start of a path that goes through an open directory."""

libc = ctypes.CDLL(None, use_errno=True)
libc.ptrace.argtypes = [ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p]
libc.ptrace.restype = ctypes.c_long


class FilterProgram(ctypes.Structure):
    _fields_ = (("count", ctypes.c_ushort), ("code", ctypes.c_char_p))


def ptrace(request: int, pid: int, address: int | None = None, data: object = None) -> int:
    result = int(libc.ptrace(request, pid, address, data))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), f"ptrace {request}")
    return result


def install_syscall_filter() -> None:
    """Let the kernel stop this process and all its children at the system calls in `CALLS`."""
    load, jump_if_equal, give = 0x20, 0x15, 0x06
    code = struct.pack("HBBI", load, 0, 0, 0)  # the number of the call
    for left, number in zip(range(len(CALLS), 0, -1), CALLS, strict=True):
        code += struct.pack("HBBI", jump_if_equal, left, 0, number)
    code += struct.pack("HBBI", give, 0, 0, SECCOMP_RET_ALLOW) + struct.pack("HBBI", give, 0, 0, SECCOMP_RET_TRACE)
    program = FilterProgram(len(CALLS) + 3, code)
    libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)  # without it, only root may install a filter
    if libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.byref(program), 0, 0) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), "seccomp")


def start_traced_process(run: Callable[[], object]) -> int:
    """Call a function in a child process, and return the process id. Its exit status is 1 after an exception."""
    pid = os.fork()
    if pid == 0:
        try:
            ptrace(PTRACE_TRACEME, 0)
            os.kill(os.getpid(), signal.SIGSTOP)
            install_syscall_filter()
            # stdout is only for the report, so the output of the child goes to stderr.
            os.dup2(2, 1)
            run()
        except BaseException as error:  # noqa: BLE001 - the child must not return to the code of its parent
            sys.excepthook(type(error), error, error.__traceback__)
            os._exit(1)
        os._exit(0)
    os.waitpid(pid, 0)
    ptrace(PTRACE_SETOPTIONS, pid, None, O_TRACEFORK | O_TRACEVFORK | O_TRACECLONE | O_TRACESECCOMP | O_EXITKILL)
    ptrace(PTRACE_CONT, pid)
    return pid


class StoppedCall:
    """A system call before which a thread was stopped."""

    def __init__(self, tid: int) -> None:
        self.tid = tid
        info = ctypes.create_string_buffer(88)
        ptrace(PTRACE_GET_SYSCALL_INFO, tid, len(info), info)
        number, *arguments = struct.unpack_from("<24xQ6Q", info)
        self.name, self.kind = CALLS[number]
        self.arguments = arguments
        if self.name == "renameat2" and arguments[4] & RENAME_EXCHANGE:
            self.name = "exchange"

    def get_link_of_descriptor(self, argument: int) -> str:
        """Return the link in `/proc` to the file of a descriptor. Only AT_FDCWD means the working directory."""
        number = ctypes.c_int(self.arguments[argument] & 0xFFFFFFFF).value
        return f"/proc/{self.tid}/cwd" if number == AT_FDCWD else f"/proc/{self.tid}/fd/{number}"

    def get_path_of_descriptor(self, argument: int) -> str:
        try:
            return str(Path(self.get_link_of_descriptor(argument)).readlink())
        except OSError:
            return "?"

    def fail_with_eio(self) -> None:
        """Skip the system call and return the error EIO."""
        registers = (ctypes.c_longlong * 27)()
        ptrace(PTRACE_GETREGS, self.tid, None, registers)
        registers[RAX], registers[ORIG_RAX] = -errno.EIO, -1
        ptrace(PTRACE_SETREGS, self.tid, None, registers)

    def can_others_change_path(self) -> bool:
        """Return whether the first path is looked up in a directory that is not private to root."""
        if self.kind in {FD, OUT}:
            return False
        path = self.read_raw_string({AT: 1, TWO_AT: 1, TARGET_AT: 2}.get(self.kind, 0))
        if opened := OPEN_DIRECTORY_PATH.match(path):
            start = f"/proc/{self.tid}/fd/{opened[1]}"
        elif path.startswith("/"):
            return True
        else:
            start = self.get_link_of_descriptor(1 if self.kind == TARGET_AT else 0)
        status = Path(start).stat()
        return bool(status.st_uid or status.st_mode & 0o077)

    def read_string(self, argument: int) -> str:
        return OPEN_DIRECTORY_PATH.sub(
            lambda pinned: str(Path(f"/proc/{self.tid}/fd/{pinned[1]}").readlink()), self.read_raw_string(argument)
        )

    def read_raw_string(self, argument: int) -> str:
        raw = b""
        with open(f"/proc/{self.tid}/mem", "rb", buffering=0) as memory:  # noqa: PTH123 - must be unbuffered
            while b"\0" not in raw and len(raw) < PATH_MAX:
                memory.seek(self.arguments[argument] + len(raw))
                # Read only to the end of the page, because the next page may not exist.
                raw += memory.read(4096 - (self.arguments[argument] + len(raw)) % 4096) or b"\0"
        return os.fsdecode(raw.partition(b"\0")[0])

    def read_path_at(self, directory: int, path: int) -> str:
        text = self.read_string(path)
        if text.startswith("/"):
            return text
        base = self.get_path_of_descriptor(directory)
        return base if text in {"", "."} else f"{base}/{text}"

    def read_path(self, path: int) -> str:
        text = self.read_string(path)
        return text if text.startswith("/") else f"{Path(f'/proc/{self.tid}/cwd').readlink()}/{text}"

    def can_change_files(self) -> bool:
        is_open = self.name in {"open", "openat"}
        return not is_open or bool(self.arguments[1 if self.name == "open" else 2] & O_WRITE_FLAGS)

    def is_background_sync(self) -> bool:
        """Return whether the call is one of the syncs that a timer repeats while a restore writes."""
        return Path(f"/proc/{self.tid}/comm").read_text() == f"{SYNC_THREAD}\n"

    def get_paths(self) -> list[str]:
        """Return the paths that the system call opens or changes."""
        how: dict[str, Callable[[], list[str]]] = {
            FD: lambda: [self.get_path_of_descriptor(0)],
            OUT: lambda: [self.get_path_of_descriptor(2)],
            PATH: lambda: [self.read_path(0)],
            TWO_PATHS: lambda: [self.read_path(0), self.read_path(1)],
            AT: lambda: [self.read_path_at(0, 1)],
            TWO_AT: lambda: [self.read_path_at(0, 1), self.read_path_at(2, 3)],
            TARGET_AT: lambda: [self.read_path_at(1, 2)],
        }
        return how[self.kind]()


def try_write(file: int, block: bytes) -> bool:
    """Write a block and return whether there was enough space."""
    try:
        os.write(file, block)
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        return False
    return True


def fill_disk(filler: str) -> None:
    """Fill the disk completely with one file."""
    file = os.open(filler, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    for size in (1 << 20, 4096, 1):
        while try_write(file, b"\0" * size):
            pass
    os.close(file)


def trace_process(
    process: int, directory: str, is_point: Callable[[StoppedCall], bool], on_point: Callable[[int, StoppedCall], None]
) -> tuple[list[str], int]:
    """Let a traced process run to its end. Return its points in a directory, and its exit status.

    Args:
        process: The result of `start_traced_process`.
        directory: System calls for paths outside of this directory are ignored.
        is_point: Selects the system calls.
        on_point: Gets the number of each point and its system call, while the process is stopped.
    """
    points: list[str] = []
    inside = directory.rstrip("/") + "/"
    while True:
        tid, status = os.waitpid(-1, WALL)
        if os.WIFEXITED(status) or os.WIFSIGNALED(status):
            if tid == process:
                return points, os.waitstatus_to_exitcode(status)
            continue
        deliver = os.WSTOPSIG(status)
        if status >> 8 == signal.SIGTRAP | EVENT_SECCOMP << 8:
            with contextlib.suppress(ProcessLookupError):  # another thread has ended the process
                call = StoppedCall(tid)
                paths = call.get_paths() if is_point(call) else []
                if any(f"{path}/".startswith(inside) for path in paths):
                    points.append(" ".join([call.name, *paths]))
                    on_point(len(points), call)
        if deliver in {signal.SIGTRAP, signal.SIGSTOP}:
            deliver = 0
        with contextlib.suppress(ProcessLookupError):  # the thread was killed
            ptrace(PTRACE_CONT, tid, None, deliver)


def main() -> None:
    own, command = sys.argv[1 : sys.argv.index("--")], sys.argv[sys.argv.index("--") + 1 :]
    directory, verb, chosen, filler = [*own, *("", "", "")[len(own) - 1 :]]
    process = start_traced_process(lambda: os.execvp(command[0], command))  # noqa: S606 - no shell is needed

    def disturb(number: int, call: StoppedCall) -> None:
        if chosen not in {str(number), call.name}:
            return
        if verb in SIGNALS:
            os.kill(process, SIGNALS[verb])
        elif verb == "--fail-at":
            call.fail_with_eio()
        else:
            fill_disk(filler)

    def is_point(call: StoppedCall) -> bool:
        return call.can_change_files() and not call.is_background_sync()

    points, status = trace_process(process, directory, is_point, disturb)
    print(json.dumps({"points": points, "status": status}))  # noqa: T201 - the report


if __name__ == "__main__":
    main()
