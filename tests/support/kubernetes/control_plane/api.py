"""Sends requests to an API server. This is much faster than starting kubectl."""

from __future__ import annotations

import json
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

from support.waiting import TIMEOUT

Object = dict[str, Any]


class ApiError(OSError):
    """The API server has refused a request."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status}: {text}")
        self.status = status


class Api:
    """A client whose writes have `manager` in their `managedFields`."""

    def __init__(self, url: str, ca: Path, token: str, manager: str) -> None:
        self._url = url
        self._headers = {"Authorization": f"Bearer {token}", "User-Agent": manager}
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca))
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)

    def _open(self, method: str, path: str, body: Object | None = None, **headers: str) -> HTTPResponse:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        data = None if body is None else json.dumps(body).encode()
        headers |= {**self._headers, "Content-Type": content_type}
        request = urllib.request.Request(self._url + path, data, headers, method=method)  # noqa: S310 - always https
        try:
            return self._opener.open(request, timeout=TIMEOUT)
        except urllib.error.HTTPError as error:
            with error:
                raise ApiError(error.code, error.read().decode()) from None

    def send(self, method: str, path: str, body: Object | None = None, **headers: str) -> Object:
        with self._open(method, path, body, **headers) as response:
            return json.load(response)

    def get(self, path: str) -> Object:
        return self.send("GET", path)

    def has(self, path: str) -> bool:
        """Returns whether the server answers a GET request with success."""
        try:
            self._open("GET", path).close()
        except OSError:
            return False
        return True

    def watch(self, path: str, seconds: int) -> Iterator[Object]:
        """Yields the objects of a list, and then each new version of them for some seconds."""
        with self._open("GET", f"{path}?watch=true&timeoutSeconds={seconds}") as response:
            for event in map(json.loads, response):
                if event["type"] in {"ADDED", "MODIFIED"}:
                    yield event["object"]
