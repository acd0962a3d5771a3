"""The HTTP server: its limits, the check of the secret, and its start and end."""

import hmac
import re
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any, cast
from urllib.parse import parse_qsl, unquote

from dcos_etcd._base import clock
from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._calls import log
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.kubernetes._server.kubeconfig import SECRET_HEADER, USER
from dcos_etcd.kubernetes._server.messages import Reply, Request, StatusError, encode
from dcos_etcd.kubernetes._server.routes import Api

MAX_CONNECTIONS = 256
MAX_BODY = 64 << 10
IDLE_SECONDS = 120.0
"""More than the 90 s for which Go keeps an unused connection, so that it never uses one that is being closed."""
GREETING_SECONDS = 10.0
"""The same limit before the first request with the secret."""

_MAX_WARNINGS = 20
_MAX_WARNING_LENGTH = 1000
_CHUNK = 64 << 10
_LINGER_SECONDS = 2.0
# Any port is allowed, because SSH can forward another one. A web page can't have one of these hosts by DNS rebinding.
_HOST = re.compile(r"(?:127\.0\.0\.1|localhost|\[::1\])(?::\d+)?", re.IGNORECASE)


@contextmanager
def listen(api: Api, token: str, report: Callable[[str], None] | None) -> Generator[str]:
    """Serve on a free port of loopback, and yield the URL. No thread reads the snapshot after the block."""
    with _Listener(api, token, report) as listener:
        thread = threading.Thread(target=listener.serve_forever, args=(0.1,), name="dcos-etcd serve", daemon=True)
        thread.start()
        try:
            yield f"http://127.0.0.1:{listener.server_address[1]}"
        finally:
            listener.shutdown()
            thread.join()
            listener.disconnect()


class _Listener(socketserver.ThreadingTCPServer):
    """A thread for each connection. `http.server.HTTPServer` would only add a DNS query for the name of the host."""

    daemon_threads = True
    request_queue_size = MAX_CONNECTIONS

    def __init__(self, api: Api, token: str, report: Callable[[str], None] | None) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.api = api
        self.token = token
        self.report = report or (lambda _text: None)
        self.is_stopping = False
        self._open: set[socket.socket] = set()
        self._changed = threading.Condition()

    def verify_request(self, request: Any, client_address: object) -> bool:  # noqa: ANN401, ARG002 - a socket
        with self._changed:
            if len(self._open) < MAX_CONNECTIONS:
                self._open.add(request)
                return True
        self.report(f"a connection was closed, because {MAX_CONNECTIONS} others are open")
        return False

    def shutdown_request(self, request: Any) -> None:  # noqa: ANN401 - a socket
        with self._changed:
            self._open.discard(request)
            super().shutdown_request(request)
            self._changed.notify_all()

    def disconnect(self) -> None:
        """End all connections, and wait for their threads."""
        self.is_stopping = True
        with self._changed:
            for connection in self._open:
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
            self._changed.wait_for(lambda: not self._open)


class _Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    default_request_version = "HTTP/1.0"  # an error for HTTP/0.9 would have no status line
    disable_nagle_algorithm = True
    timeout = GREETING_SECONDS

    # True while the client may still be sending the request.
    _has_unread = False

    @property
    def _listener(self) -> _Listener:
        return cast("_Listener", self.server)

    def __getattr__(self, name: str) -> Callable[[], None]:
        """Give every method, also an unknown one, to `_respond`, so that none can skip the check of the secret."""
        if name.startswith("do_"):
            return self._respond
        raise AttributeError(name)

    def handle(self) -> None:
        with suppress(ConnectionError, TimeoutError):
            super().handle()
            if self._has_unread:
                self._linger()

    def handle_expect_100(self) -> bool:
        """Ask for no body, because the secret is not checked yet."""
        return True

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the name in the base class
        """Print nothing. The base class would print the requests of strangers."""

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:  # noqa: ARG002
        """Refuse a request that is not valid HTTP, without quoting it."""
        self._has_unread = True
        self._send(Reply(encode(StatusError(code, HTTPStatus(code).phrase).document()), code))

    def _respond(self) -> None:
        self._has_unread = "Transfer-Encoding" in self.headers or self.headers.get("Content-Length", "0") != "0"
        try:
            self._admit()
        except StatusError as error:
            log.info("serve", f"refused a request: {error}")
            self.close_connection = True
            self._send(Reply(encode(error.document()), error.code))
            return
        self.connection.settimeout(IDLE_SECONDS)
        reply = self._answer()
        log.info("serve", self._redact(f"{self.command} {self.path}: {reply.code}"))
        self._send(reply)

    def _admit(self) -> None:
        scheme, _, bearer = self.headers.get("Authorization", "").partition(" ")
        offers = (bearer if scheme.lower() == "bearer" else "", self.headers.get(SECRET_HEADER, ""))
        token = self._listener.token.encode()
        if not any(hmac.compare_digest(offer.encode(errors="replace"), token) for offer in offers):
            raise StatusError(401, "the secret is missing or wrong; use the kubeconfig of the running 'serve'")
        if not _HOST.fullmatch(self.headers.get("Host", "")):
            raise StatusError(403, "the header Host must be 127.0.0.1 or localhost")
        if self.request_version != self.protocol_version:
            raise StatusError(505, "only HTTP/1.1 is supported")

    def _answer(self) -> Reply:
        path, _, query = self.path.partition("?")
        request = Request(
            self.command,
            [unquote(part) for part in path.split("/") if part],
            dict(parse_qsl(query, keep_blank_values=True)),
            self.headers.get("Accept", ""),
            self._read_body,
            self._check_client,
        )
        try:
            if self.headers.get("Impersonate-User", USER) != USER or "Impersonate-Group" in self.headers:
                raise StatusError(400, "--as is not supported: the roles in the backup are not evaluated")  # noqa: TRY301
            return self._listener.api.answer(request)
        except StatusError as error:
            failure = error
        except ConnectionError, TimeoutError:
            raise
        except (EtcdError, OSError) as error:
            failure = StatusError(500, f"the backup can't be read: {error}")
        if failure.code == HTTPStatus.INTERNAL_SERVER_ERROR:
            self._listener.report(self._redact(str(failure)))
        return Reply(self._redact(encode(failure.document()).decode()).encode(), failure.code)

    def _redact(self, text: str) -> str:
        """Remove the secret, which a client can have put into the URL by mistake."""
        return text.replace(self._listener.token, "SECRET")

    def _read_body(self) -> bytes:
        length = self.headers.get("Content-Length", "")
        if "Transfer-Encoding" in self.headers or not re.fullmatch(r"[0-9]{1,19}", length):
            raise StatusError(411, "the request needs the header Content-Length")
        if int(length) > MAX_BODY:
            raise StatusError(413, f"the body of a request can have at most {MAX_BODY} bytes")
        if self.headers.get("Expect", "").lower() == "100-continue":
            super().handle_expect_100()
        self._has_unread = False
        return self.rfile.read(int(length))

    def _check_client(self) -> None:
        if self._listener.is_stopping:
            raise ConnectionAbortedError

    def _send(self, reply: Reply) -> None:
        self.send_response_only(reply.code)
        self.send_header("Content-Type", "application/json")
        # kubectl would otherwise keep some replies in its cache directory.
        self.send_header("Cache-Control", "no-store")
        self.send_header("X-Content-Type-Options", "nosniff")
        if reply.code == HTTPStatus.UNAUTHORIZED:
            self.send_header("WWW-Authenticate", "Bearer")
        if reply.code == HTTPStatus.METHOD_NOT_ALLOWED:
            self.send_header("Allow", "GET")
        self._send_warnings(list(reply.warnings))
        if self._has_unread or reply.hold or self.close_connection:
            self.send_header("Connection", "close")
        if isinstance(reply.body, bytes):
            self.send_header("Content-Length", str(len(reply.body)))
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else reply.body)
        else:
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            self._stream(reply.body, reply.hold)

    def _send_warnings(self, warnings: list[str]) -> None:
        if len(warnings) > _MAX_WARNINGS:
            warnings[_MAX_WARNINGS:] = [f"{len(warnings) - _MAX_WARNINGS} more warnings are not shown"]
        for warning in warnings:
            self._listener.report(warning)
            text = escape_line(warning)[:_MAX_WARNING_LENGTH].encode("ascii", "backslashreplace").decode()
            self.send_header("Warning", '299 - "{}"'.format(re.sub(r'["\\]', r"\\\g<0>", text)))

    def _stream(self, parts: Iterable[bytes], hold: float) -> None:
        """Send a body in chunks. After an error the last chunk is missing, so no client takes the body as complete."""
        buffer = bytearray()
        try:
            for part in parts:
                buffer += part
                if len(buffer) >= _CHUNK:
                    self._write_chunk(buffer)
                    buffer.clear()
        except ConnectionError, TimeoutError:
            raise
        except (EtcdError, OSError) as error:
            self._listener.report(f"the backup can't be read: {error}")
            raise ConnectionAbortedError from None
        if buffer:
            self._write_chunk(buffer)
        if hold:
            # The socket becomes readable when the client or `disconnect` closes it.
            poller = select.poll()
            poller.register(self.connection, select.POLLIN)
            poller.poll(hold * 1000)
        self._write_chunk(b"")

    def _write_chunk(self, data: bytes | bytearray) -> None:
        self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))

    def _linger(self) -> None:
        """Discard the rest of a request. A socket with unread data is reset, and the client could lose the reply."""
        deadline = clock.monotonic() + _LINGER_SECONDS
        with suppress(OSError):
            self.connection.shutdown(socket.SHUT_WR)
            self.connection.settimeout(_LINGER_SECONDS)
            while self.connection.recv(_CHUNK) and clock.monotonic() < deadline:
                pass
