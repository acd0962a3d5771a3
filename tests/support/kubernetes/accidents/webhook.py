"""An admission webhook on 127.0.0.1 that holds a request, so that its sender can be stopped at a known step."""

from __future__ import annotations

import base64
import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from dcos_etcd.testing import Certificates


class HoldingWebhook(ThreadingHTTPServer):
    """Holds each request until `release` is set, and then refuses it. Dry runs and later requests are allowed.

    Attributes:
        client: The `clientConfig` with which an API server reaches it.
        called: Set by the first request, also by a dry run.
        holding: Set by the first request that is held.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        tls, context = Certificates.create(directory), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(tls.server_cert, tls.server_key)
        self.socket = context.wrap_socket(self.socket, server_side=True)
        authority = base64.b64encode(tls.ca.read_bytes()).decode()
        self.client = {"url": f"https://127.0.0.1:{self.server_port}/", "caBundle": authority}
        self.called, self.holding, self.release = threading.Event(), threading.Event(), threading.Event()


class Handler(BaseHTTPRequestHandler):
    server: HoldingWebhook

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        is_allowed = request["dryRun"] or self.server.release.is_set()
        self.server.called.set()
        if not is_allowed:
            self.server.holding.set()
            self.server.release.wait()
        body = json.dumps(review | {"response": {"uid": request["uid"], "allowed": is_allowed}}).encode()
        # The API server closes the connection when the sender of the request has ended.
        with suppress(OSError):
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_arguments: object) -> None:
        pass


@contextmanager
def run_webhook(directory: Path) -> Iterator[HoldingWebhook]:
    with HoldingWebhook(directory) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.release.set()
            server.shutdown()
