"""An HTTP server that gives the same answer to all requests."""

from __future__ import annotations

import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TYPE_CHECKING, Self

if TYPE_CHECKING:
    from collections.abc import Callable
    from email.message import Message

    from dcos_etcd.testing import Certificates


def add_tls(server: HTTPServer, certificates: Certificates | None) -> str:
    """Lets a server speak HTTPS if there are certificates. Returns its URL."""
    if certificates:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificates.server_cert, certificates.server_key)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    return f"{'https' if certificates else 'http'}://127.0.0.1:{server.server_port}"


class FixedAnswerServer(HTTPServer):
    """Records each request and sends a fixed answer. Runs within a `with` block."""

    def __init__(self, answer: str = "", certificates: Certificates | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _RequestHandler)
        self.url = add_tls(self, certificates)
        self.answer = answer
        self.raw: bytes | None = None
        """Bytes that are sent instead of an HTTP answer, before the connection is closed."""
        self.answer_with: Callable[[str, Message], bytes] | None = None
        """Makes bytes like `raw` from the path and the headers of a request."""
        self.first_answers: list[bytes] = []
        """Bytes that are sent like `raw`, one item for each of the next requests."""
        self.requests: list[tuple[str, str, str]] = []
        """The method, the path and the body of each request."""
        self.headers: list[Message] = []
        """The headers of each request."""

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


def raw_answer(status: int, body: str | bytes = "", **headers: str) -> bytes:
    """Returns an answer for `raw` or `first_answers`."""
    lines = [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
    content = body.encode() if isinstance(body, str) else body
    head = [f"HTTP/1.1 {status} Status", "Connection: close", f"Content-Length: {len(content)}", *lines]
    return "\r\n".join([*head, "", ""]).encode() + content


class _RequestHandler(BaseHTTPRequestHandler):
    server: FixedAnswerServer

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        self.server.requests.append((self.command, self.path, body))
        self.server.headers.append(self.headers)
        raw = self.server.first_answers.pop(0) if self.server.first_answers else self.server.raw
        if self.server.answer_with:
            raw = self.server.answer_with(self.path, self.headers)
        if raw is not None:
            self.wfile.write(raw)
            return
        answer = self.server.answer.encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    do_DELETE = do_POST = do_PUT = do_GET  # noqa: N815 - name of the base class
