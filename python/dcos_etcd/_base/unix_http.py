"""HTTP on a Unix socket."""

import socket
from http.client import HTTPConnection


class UnixConnection(HTTPConnection):
    """A connection to the socket `path`. `host` is only sent as a header."""

    def __init__(self, host: str = "localhost", *, path: str, timeout: float | None) -> None:
        super().__init__(host, timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)
