"""Sends a file to an agent, which can read it while it arrives.

No chunk is answered, so a distant host costs no round trips. The end of the file comes first, because an archive has
the list of its blocks there.
"""

import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import IO, Self

from dcos_etcd import _core
from dcos_etcd._calls.waiting import CALLER
from dcos_etcd.exceptions import RecoveryError

_CHUNK_SIZE = 128 << 10
"""Larger buffers would each get new pages from the kernel, which takes as long as the encryption of ssh."""

_END_CHUNKS = 8
_CHUNKS_PER_REPORT = 32


def measure(file: IO[bytes]) -> int:
    return os.fstat(file.fileno()).st_size


class Outgoing:
    """A context in which a thread sends a file. Leaving it stops the thread after its current chunk.

    Args:
        file: It is not changed, so several threads can send it.
        post: Sends a chunk, and its offset.
        report: Gets the number of sent bytes and the size, for the last time when they are equal.
    """

    def __init__(self, file: IO[bytes], post: Callable[[bytes, int], None], report: Callable[[int, int], None]) -> None:
        self._file, self._post, self._report = file, post, report
        self._is_stopped, self._caller = False, CALLER.get()
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._send, daemon=True)

    def __enter__(self) -> Self:
        self._report(0, measure(self._file))
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_stopped = True
        self._thread.join()
        self.check()

    def check(self) -> None:
        """Raise the error of the thread. The connection is then of no use, because a message may be cut."""
        if self._error is not None:
            raise self._error

    def _send(self) -> None:
        CALLER.set(self._caller)
        try:
            size, sent = measure(self._file), 0
            offsets = range(0, size, _CHUNK_SIZE)
            for count, offset in enumerate([*offsets[-_END_CHUNKS:], *offsets[:-_END_CHUNKS]], 1):
                if self._is_stopped:
                    return
                self._post(chunk := os.pread(self._file.fileno(), _CHUNK_SIZE, offset), offset)
                sent += len(chunk)
                if count % _CHUNKS_PER_REPORT == 0 or sent == size:
                    self._report(sent, size)
        except BaseException as error:  # noqa: BLE001 - `check` raises it
            self._error = error


class Incoming:
    """A file that arrives on one thread. A restore on another thread waits for each byte that it needs.

    `data_dir` is for the error about a full disk.
    """

    def __init__(self, file: IO[bytes], size: int, data_dir: Path) -> None:
        file.truncate(size)
        self._descriptor, self._missing, self._data_dir = file.fileno(), size, data_dir
        self._arrival: _core.Arrival | None = _core.Arrival(f"/proc/self/fd/{self._descriptor}")
        self._error: OSError | None = None
        self._lock = threading.Lock()

    def write(self, chunk: bytes, offset: int) -> None:
        """Store a chunk. Those that were on their way when the file was closed are dropped."""
        with self._lock:
            if self._arrival is None or self._error is not None:
                return
            try:
                done = 0
                while done < len(chunk):
                    done += os.pwrite(self._descriptor, chunk[done:], offset + done)
            except OSError as error:
                self._error = error
                self._arrival.end()
            else:
                self._missing -= done
                self._arrival.add(offset, offset + done)

    def wait(self, pause: Callable[[], None]) -> None:
        """Wait until the file is complete."""
        while self._missing > 0:
            self.check()
            pause()

    def check(self) -> None:
        if self._error is not None:
            raise RecoveryError(f"the new data can't be written to {self._data_dir}: {self._error.strerror}")

    def close(self) -> None:
        """Stop writing. This must precede the closing of the file, whose descriptor is then reused."""
        with self._lock:
            if self._arrival is not None:
                self._arrival.end()
            self._arrival = None
