"""Serves `/metrics` and `/healthz`. An answer only shows the job's state, and reaches neither etcd nor the store."""

import socket
import socketserver
import threading
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any, cast

from dcos_etcd._base.output.options import option
from dcos_etcd._calls import log
from dcos_etcd.exceptions import InvalidArgumentError

MAX_CONNECTIONS = 32
IDLE_SECONDS = 10.0


@contextmanager
def listen(address: tuple[str, int], metrics: Callable[[], str], problems: Callable[[], list[str]]) -> Generator[None]:
    """Serve during a `with` block. The service is healthy if `problems` returns none."""
    try:
        server = _Server(address, metrics, problems)
    except OSError as error:
        raise InvalidArgumentError(
            f"{option('metrics_address')}: can't listen on {address[0]}:{address[1]}: {error.strerror}. Choose a free "
            "port on an address of this machine"
        ) from None
    with server:
        threading.Thread(target=server.serve_forever, args=(0.2,), name="dcos-etcd metrics", daemon=True).start()
        try:
            log.info("job", f"serving /metrics and /healthz on port {server.server_address[1]}")
            yield
        finally:
            server.shutdown()


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = allow_reuse_address = True

    def __init__(self, address: tuple[str, int], metrics: Callable[[], str], problems: Callable[[], list[str]]) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, _Connection)
        self.metrics, self.problems = metrics, problems
        self._slots = threading.BoundedSemaphore(MAX_CONNECTIONS)

    def verify_request(self, request: object, client_address: object) -> bool:  # noqa: ARG002 - an override
        """Refuse further connections, which could otherwise use up the files and threads that a backup needs."""
        return self._slots.acquire(blocking=False)

    def finish_request(self, request: Any, client_address: Any) -> None:  # noqa: ANN401 - a socket and its address
        try:
            with suppress(OSError):
                super().finish_request(request, client_address)
        finally:
            self._slots.release()


class _Connection(BaseHTTPRequestHandler):
    timeout = IDLE_SECONDS
    server_version, sys_version = "dcos-etcd", ""

    def do_GET(self) -> None:
        self.wfile.write(self._send_head())

    def do_HEAD(self) -> None:
        self._send_head()

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the name in the base class
        """Print nothing, because each scrape would add a line to the log."""

    def _send_head(self) -> bytes:
        """Send the status and the headers, and return the body."""
        status, text = self._answer()
        body = text.encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        return body

    def _answer(self) -> tuple[HTTPStatus, str]:
        server, path = cast("_Server", self.server), self.path.partition("?")[0]
        if path == "/metrics":
            return HTTPStatus.OK, server.metrics()
        if path != "/healthz":
            return HTTPStatus.NOT_FOUND, "the paths are /metrics and /healthz\n"
        if problems := server.problems():
            return HTTPStatus.SERVICE_UNAVAILABLE, "\n".join([*problems, ""])
        return HTTPStatus.OK, "ok\n"
