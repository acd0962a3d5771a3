"""Carries connections to etcd through the channel to an agent. Both sides run the same code."""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from dcos_etcd._cluster.fleet.wire import Channel, ChannelLostError, Message

_BLOCK_SIZE = 1 << 20


class Relay:
    """A message `data` has the number of a connection and its next bytes. Without bytes, it ends the connection."""

    def __init__(self, channel: Channel, connect: Callable[[], socket.socket] | None = None) -> None:
        """The agent's side has `connect`, which opens a connection for each new number."""
        self._channel, self._connect = channel, connect
        self._sockets: dict[int, socket.socket] = {}

    def add(self, number: int, connection: socket.socket) -> None:
        self._sockets[number] = connection
        threading.Thread(target=self._send, args=(number, connection), daemon=True).start()

    def deliver(self, message: Message, payload: bytes) -> None:
        number = message["number"]
        try:
            if payload and number not in self._sockets and self._connect:
                self.add(number, self._connect())
            if payload:
                self._sockets[number].sendall(payload)
            elif number in self._sockets:
                self._sockets[number].shutdown(socket.SHUT_RDWR)
        except OSError:
            if payload:
                self._channel.send({"call": "data", "number": number})

    def close(self) -> None:
        for connection in list(self._sockets.values()):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def _send(self, number: int, connection: socket.socket) -> None:
        with connection, suppress(ChannelLostError):
            with suppress(OSError):
                while block := connection.recv(_BLOCK_SIZE):
                    self._channel.send({"call": "data", "number": number}, block)
            self._channel.send({"call": "data", "number": number})
