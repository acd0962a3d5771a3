"""A client for `Cluster.serve`."""

from __future__ import annotations

import http.client
import json
import socket
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode, urlsplit

import dcos_etcd
from dcos_etcd.kubernetes import KubernetesWarning, Server
from support.waiting import TIMEOUT

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"


@dataclass(frozen=True)
class Answer:
    status: int
    warnings: list[str]
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)

    @property
    def names(self) -> list[str]:
        return [one["metadata"]["name"] for one in self.json["items"]]

    @property
    def cells(self) -> list[list[Any]]:
        return [row["cells"] for row in self.json["rows"]]


class Client:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.port = urlsplit(server.url).port or 0
        self.secret = {"Authorization": f"Bearer {server.token}"}

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)

    def open_socket(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), TIMEOUT)

    def send(self, method: str, path: str, headers: dict[str, str], body: bytes | None = None) -> Answer:
        with closing(self.connect()) as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return Answer(response.status, response.headers.get_all("Warning", []), response.read().decode())

    def get(self, path: str, accept: str = "application/json", **query: object) -> Answer:
        return self.send("GET", f"{path}?{urlencode(query)}", self.secret | {"Accept": accept})


@contextmanager
def serve_file(path, encryption_config=None, **moment: Any) -> Iterator[Client]:
    """Serves a snapshot, without the warnings of the start."""
    with dcos_etcd.open(path, **moment) as snapshot, ExitStack() as stack:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", KubernetesWarning)
            server = stack.enter_context(snapshot.kubernetes(encryption_config).serve())
        yield Client(server)
