"""A server that never answers, and proxies that count, lose or damage data."""

from __future__ import annotations

import http.client
import itertools
import socket
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Self
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from contextlib import ExitStack

    from dcos_etcd.testing import Cluster

TIMEOUT = 60
"""Seconds until a client must have connected."""


class SilentServer:
    """A server that accepts connections and never answers."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._connections: list[socket.socket] = []
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"

    def wait_for_connection(self) -> None:
        self._listener.settimeout(TIMEOUT)
        self._connections.append(self._listener.accept()[0])

    def count_connections(self) -> int:
        """Returns the number of connections since the start. The kernel completes them before they are accepted."""
        self._listener.settimeout(0)
        with suppress(BlockingIOError):
            while True:
                self._connections.append(self._listener.accept()[0])
        return len(self._connections)

    def close(self) -> None:
        for opened in (self._listener, *self._connections):
            opened.close()


class TcpProxy:
    """A TCP proxy that runs within a `with` block."""

    def __init__(self, server: str) -> None:
        self._server = (urlsplit(server).hostname, urlsplit(server).port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self.connections = 0
        self._sockets: list[socket.socket] = []
        self._threads: list[threading.Thread] = []
        self._accepting = threading.Thread(target=self._accept)

    def __enter__(self) -> Self:
        self._accepting.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        self.disconnect()
        for thread in self._threads:
            thread.join()
        for opened in (self._listener, *self._sockets):
            opened.close()

    def disconnect(self) -> None:
        """Ends all connections. New ones are still accepted."""
        for opened in [*self._sockets]:
            with suppress(OSError):
                opened.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                self.connections += 1
                self._sockets.append(client)
                try:
                    server = self._connect()
                except ConnectionRefusedError:
                    with suppress(OSError):  # the client has closed the connection too
                        client.shutdown(socket.SHUT_RDWR)
                    continue
                self._sockets.append(server)
                for source, target in ((client, server), (server, client)):
                    self._threads.append(threading.Thread(target=self._forward, args=(client, source, target)))
                    self._threads[-1].start()

    def _connect(self) -> socket.socket:
        return socket.create_connection(self._server)

    def _forward(self, client: socket.socket, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                if not self.is_lost(client, target, data):
                    target.sendall(data)
        if target is client:
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def is_lost(self, client: socket.socket, target: socket.socket, data: bytes) -> bool:  # noqa: ARG002 - for subclasses
        """Returns whether the proxy loses this data, which a client sent or gets."""
        return False


class LoadBalancer(TcpProxy):
    """Sends each connection to the next server."""

    def __init__(self, servers: list[str]) -> None:
        super().__init__(servers[0])
        self._servers = itertools.cycle(map(urlsplit, servers))

    def _connect(self) -> socket.socket:
        server = next(self._servers)
        return socket.create_connection((server.hostname, server.port))


class CountingProxy(TcpProxy):
    """A proxy that counts the bytes that its clients receive."""

    def __init__(self, server: str) -> None:
        super().__init__(server)
        self._lengths: list[int] = []

    def count_received_bytes(self) -> int:
        return sum(self._lengths)

    def is_lost(self, client: socket.socket, target: socket.socket, data: bytes) -> bool:
        if target is client:
            self._lengths.append(len(data))
        return False


class StallingProxy(TcpProxy):
    """A proxy that loses all data after the first `limit` bytes."""

    def __init__(self, server: str, limit: int) -> None:
        super().__init__(server)
        self._bytes_left = limit
        self.stalled = threading.Event()

    def is_lost(self, client: socket.socket, target: socket.socket, data: bytes) -> bool:  # noqa: ARG002
        self._bytes_left -= len(data)
        if self._bytes_left < 0:
            self.stalled.set()
        return self._bytes_left < 0


class DisconnectingProxy(TcpProxy):
    """A proxy that ends one connection, as soon as its clients have received `limit` bytes."""

    def __init__(self, server: str, limit: int) -> None:
        super().__init__(server)
        self._bytes_left = limit
        self.has_disconnected = False

    def is_lost(self, client: socket.socket, target: socket.socket, data: bytes) -> bool:
        self._bytes_left -= len(data)
        if self._bytes_left < 0 and target is client and not self.has_disconnected:
            self.has_disconnected = True
            client.shutdown(socket.SHUT_RDWR)
        return False


class PeerProxy(TcpProxy):
    """A proxy for the peer URL of an etcd member. It can cut connections like a broken network.

    etcd sends log entries in the answer to `/raft/stream/msgapp/ID`, and heartbeats in the answer to
    `/raft/stream/message/ID`. `ID` is the member that receives them.
    """

    def __init__(self, server: str) -> None:
        super().__init__(server)
        self._first_requests: dict[socket.socket, bytes] = {}
        self._cut_clients: set[socket.socket] = set()
        self._cut_path: str | None = None

    def has_request(self, path: str) -> bool:
        """Returns whether the first request of a connection contained `path`."""
        return any(path.encode() in request for request in [*self._first_requests.values()])

    def cut(self, path: str) -> None:
        """Loses all data of connections whose first request contains `path`."""
        self._cut_path = path

    def repair(self) -> None:
        """Passes the data of new connections again. Connections that lost data are closed."""
        self._cut_path = None
        for client in [*self._cut_clients]:
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def is_lost(self, client: socket.socket, target: socket.socket, data: bytes) -> bool:  # noqa: ARG002
        request = self._first_requests.setdefault(client, data)
        if self._cut_path is not None and self._cut_path.encode() in request:
            self._cut_clients.add(client)
        return client in self._cut_clients


def put_proxies_between_members(cluster: Cluster, resources: ExitStack) -> list[PeerProxy]:
    """Starts a proxy for the peer URL of each member of a cluster that was not started yet.

    The proxies are closed with `resources`.
    """
    proxies = [resources.enter_context(PeerProxy(member.peer_url)) for member in cluster.members]
    for member, proxy in zip(cluster.members, proxies, strict=True):
        member.extra_args = [f"--listen-peer-urls={member.peer_url}"]
        member.peer_url = cluster.initial_cluster[member.name] = proxy.url
    return proxies


class InterceptingProxy(TcpProxy):
    """A proxy that calls a function before it forwards a request whose data contains `marker`.

    The function gets the number of the request, which begins with 1. If it returns true, the request is lost.
    """

    def __init__(self, server: str, marker: bytes, intercept: Callable[[int], bool | None]) -> None:
        super().__init__(server)
        self._marker, self._intercept = marker, intercept
        self._numbers = itertools.count(1)

    def is_lost(self, client: socket.socket, target: socket.socket, data: bytes) -> bool:
        return target is not client and self._marker in data and bool(self._intercept(next(self._numbers)))


class RequestHoldingProxy(TcpProxy):
    """A proxy that holds one request back, and ends the connection of its client without an answer.

    The request is the first one whose data contains `marker`. The proxy calls `before_disconnect` when it has the
    request.
    """

    def __init__(self, server: str, marker: bytes, before_disconnect: Callable[[], object] = lambda: None) -> None:
        super().__init__(server)
        self._marker, self._before_disconnect = marker, before_disconnect
        self._cut_client: socket.socket | None = None
        self._held_request: tuple[socket.socket, bytes] | None = None

    def is_lost(self, client: socket.socket, target: socket.socket, data: bytes) -> bool:
        if self._cut_client is None and target is not client and self._marker in data:
            self._cut_client, self._held_request = client, (target, data)
            self._before_disconnect()
            client.shutdown(socket.SHUT_RDWR)
        return client is self._cut_client

    def release(self) -> None:
        """Sends the request that was held back."""
        assert self._held_request
        server, data = self._held_request
        server.sendall(data)


class FaultyHttpProxy(ThreadingHTTPServer):
    """An HTTP proxy for an object store that runs within a `with` block.

    Args:
        server: The URL of the object store.
        choose_fault: Gets the method and the path of each request, and returns one of these faults, or `None`.
            `lose request`: the request is not forwarded, and the connection is closed.
            `lose answer`: the request is forwarded, and the connection is closed.
            `truncate`: only the first half of the body is forwarded.
            `damage`: the last byte of the body is changed.
            `cut answer`: the connection is closed after half of the answer's body.
            `shorten answer`: the answer has only half of its body, and announces this length.
            `google metadata`: the custom metadata of S3 in the answer gets the headers of Google.
            A number: the request is not forwarded, and the answer has this status.
            A number and a code, such as `403 AccessDenied`: the answer also has the body of this error of S3.
            A number and a page, such as `200 <html>`: the answer has this page as its body.
    """

    def __init__(self, server: str, choose_fault: Callable[[str], str | int | None]) -> None:
        super().__init__(("127.0.0.1", 0), _ProxyRequestHandler)
        self.object_store = urlsplit(server).netloc
        self.choose_fault = choose_fault
        self.authorizations: list[str | None] = []
        self.forwarding: set[BaseHTTPRequestHandler] = set()
        """The handlers that wait for the store. A request takes effect there even if its client has given up."""
        self.is_closed = False
        """True after the `with` block. A connection that is still open then forwards nothing."""
        self.url = f"http://127.0.0.1:{self.server_port}"
        self._serving = threading.Thread(target=self.serve_forever, args=[0.01])

    def __enter__(self) -> Self:
        self._serving.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_closed = True
        self.shutdown()
        self._serving.join()
        self.server_close()


class _ProxyRequestHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: FaultyHttpProxy

    def handle(self) -> None:
        with suppress(ConnectionError):  # a client that has failed no longer waits for its other requests
            super().handle()

    def forward(self) -> None:
        self.server.forwarding.add(self)
        try:
            if self.server.is_closed:
                self.close_connection = True
            else:
                self._forward()
        finally:
            self.server.forwarding.remove(self)

    def _forward(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.server.authorizations.append(self.headers["Authorization"])
        fault = self.server.choose_fault(f"{self.command} {self.path}")
        if isinstance(fault, int):
            fault = str(fault)
        if fault and fault[0].isdigit():
            status, _, code = fault.partition(" ")
            error = f"<Error><Code>{code}</Code><Message>a fault</Message></Error>".encode() if code else b""
            error = code.encode() if code.startswith("<") else error
            self.answer(int(status), [("Content-Length", str(len(error)))], b"" if self.command == "HEAD" else error)
            return
        if fault == "truncate":
            body = body[: len(body) // 2]
        elif fault == "damage":
            body = body[:-1] + bytes([body[-1] ^ 1])
        self.close_connection = fault in {"lose request", "lose answer", "cut answer"}
        if fault == "lose request":
            return
        with closing(http.client.HTTPConnection(self.server.object_store)) as connection:
            connection.request(self.command, self.path, body, {**self.headers, "Content-Length": str(len(body))})
            received = connection.getresponse()
            content = received.read()
        headers = received.getheaders()
        if fault == "google metadata":
            headers = [(name.lower().replace("x-amz-meta-", "x-goog-meta-"), value) for name, value in headers]
        if fault in {"cut answer", "shorten answer"}:
            content = content[: len(content) // 2]
        if fault == "shorten answer" and self.command != "HEAD":
            headers = [(name, str(len(content)) if name.lower() == "content-length" else old) for name, old in headers]
        if fault != "lose answer":
            self.answer(received.status, headers, content)

    def answer(self, status: int, headers: list[tuple[str, str]], content: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in {"connection", "transfer-encoding"}:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_DELETE = do_GET = do_HEAD = do_POST = do_PUT = forward  # noqa: N815 - names of the base class
