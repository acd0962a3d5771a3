"""The messages between the coordinator and an agent.

A message is one line of JSON. If it has the key `bytes`, so many raw bytes follow. Both sides send an empty line twice
a second, and give up a side that is silent, so a frozen process or a dead machine can't keep a lock or a step waiting.
"""

import fcntl
import json
import os
import select
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeAlias

from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd._calls.waiting import wait_for
from dcos_etcd._machine.lock import SILENCE

PROTOCOL = 3
"""A coordinator works only with agents that have the same number. Raise it after any change of a call."""

CHUNK_SIZE = 4 << 20
"""The maximum size of a line, and of the bytes after it."""


_HEARTBEAT_INTERVAL = 0.5

_PIPE_SIZE = 1 << 18
"""With the usual 64 KiB, the switches between processes slow a transfer down."""

Message: TypeAlias = dict[str, Any]


class ChannelLostError(Exception):
    """The other side has ended, is silent, or sends something else than messages."""


class Channel:
    """One end of a connection, over two pipes that the caller closes after `close`."""

    def __init__(self, input_fd: int, output_fd: int, silence: float) -> None:
        self.silence = silence
        self._input, self._output = input_fd, output_fd
        os.set_blocking(output_fd, False)
        for descriptor in (input_fd, output_fd):
            with suppress(OSError):  # a socket, or a lower limit
                fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, _PIPE_SIZE)
        self._buffer, self._piece = bytearray(), memoryview(bytearray(_PIPE_SIZE))
        self._sending = threading.Lock()
        self._closed = threading.Event()
        self._heart = threading.Thread(target=self._beat, daemon=True)
        self._heart.start()

    def close(self) -> None:
        """Stop the heartbeats."""
        self._closed.set()
        self._heart.join()

    def send(self, message: Message, payload: bytes = b"") -> None:
        if payload:
            message = {**message, "bytes": len(payload)}
        # The first line break ends any text that a login script has printed.
        self._write(b"\n" + json.dumps(to_json_value(message)).encode() + b"\n", payload)

    def receive(self, on_data: Callable[[], object], *, skip_text: bool = False) -> tuple[Message, bytes]:
        """Return the next message and its bytes. `on_data` is called whenever something arrives, also a heartbeat."""
        while True:
            while (end := self._buffer.find(b"\n")) < 0:
                if len(self._buffer) > CHUNK_SIZE:
                    raise ChannelLostError("it sent a line of more than 4 MiB")
                self._fill(on_data)
            line = self._take(end + 1).strip()
            if message := _parse(line):
                break
            if line and not skip_text:
                raise ChannelLostError(f"it sent {line[:80]!r} instead of a message")
        size = message.pop("bytes", 0)
        if not isinstance(size, int) or not 0 <= size <= CHUNK_SIZE:
            raise ChannelLostError("it announced more than 4 MiB")
        while len(self._buffer) < size:
            self._fill(on_data)
        return message, self._take(size)

    def _take(self, size: int) -> bytes:
        taken = bytes(memoryview(self._buffer)[:size])
        del self._buffer[:size]
        return taken

    def _fill(self, on_data: Callable[[], object]) -> None:
        self._wait(self._input, select.POLLIN)
        try:
            size = os.readv(self._input, [self._piece])
        except BlockingIOError:  # both ends can be one socket
            return
        except OSError:
            size = 0
        if not size:
            raise ChannelLostError("the connection has ended")
        self._buffer += self._piece[:size]
        on_data()

    def _write(self, *parts: bytes) -> None:
        with self._sending:
            for part in parts:
                rest = memoryview(part)
                while rest:
                    self._wait(self._output, select.POLLOUT)
                    try:
                        rest = rest[os.write(self._output, rest) :]
                    except BlockingIOError:
                        continue
                    except OSError:
                        raise ChannelLostError("the connection has ended") from None

    def _wait(self, descriptor: int, event: int) -> None:
        poller = select.poll()
        poller.register(descriptor, event)
        if not wait_for(lambda seconds: poller.poll(seconds * 1000), self.silence):
            raise ChannelLostError(f"no answer for {self.silence:g} s")

    def _beat(self) -> None:
        with suppress(ChannelLostError):
            while not self._closed.wait(_HEARTBEAT_INTERVAL):
                self._write(b"\n")


def choose_silence(timeout: float) -> float:
    """Return the longest silence for an operator who waits `timeout` seconds for etcd."""
    return min(SILENCE, max(timeout, 10 * _HEARTBEAT_INTERVAL))


def _parse(line: bytes) -> Message | None:
    try:
        found = json.loads(line)
    except ValueError, RecursionError:
        return None
    is_message = isinstance(found, dict) and found.keys() & {"call", "progress", "result", "error"}
    return found if is_message else None
