"""Requests and replies, apart from their transport."""

import json
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import field
from http import HTTPStatus

from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import escape_line
from dcos_etcd.kubernetes._resources import Object

# The reasons of Kubernetes that are not the phrase of the HTTP status.
_REASONS = {410: "Expired", 413: "RequestEntityTooLarge", 500: "InternalError"}
_MAX_MESSAGE = 2000


class StatusError(Exception):
    """A request that fails. kubectl prints the message after `Error from server`."""

    def __init__(self, code: int, message: str, details: Object | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.details = details

    def document(self) -> Object:
        """Return the `Status` object."""
        return {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": escape_line(str(self)[:_MAX_MESSAGE]),
            "reason": _REASONS.get(self.code) or HTTPStatus(self.code).phrase.replace(" ", ""),
            **({"details": self.details} if self.details else {}),
            "code": self.code,
        }


@model(kw_only=False)
class Request:
    """A request that had the secret.

    Attributes:
        method: The HTTP method.
        path: The decoded parts of the path.
        query: The parameters.
        accept: The header `Accept`.
        read_body: Reads the body. Only the few requests that need it call this.
        check_client: Raises `ConnectionError` if nobody waits for the reply anymore.
    """

    method: str
    path: Sequence[str]
    query: dict[str, str]
    accept: str
    read_body: Callable[[], bytes]
    check_client: Callable[[], None]

    def flag(self, name: str) -> bool:
        return self.query.get(name, "false").lower() not in ("false", "0")

    def number(self, name: str) -> int:
        """Return a parameter that is a number, or 0 if it is missing."""
        text = self.query.get(name) or "0"
        if not re.fullmatch(r"[0-9]{1,19}", text):
            raise StatusError(400, f'{name} must be a number from 0 on, but is "{text}"')
        return int(text)


@model(kw_only=False)
class Reply:
    """A reply in JSON.

    Attributes:
        body: The whole body, or its parts, which are computed while they are sent.
        code: The HTTP status.
        warnings: The texts of the `Warning` headers.
        hold: For a watch, the seconds for which the reply stays open after its parts.
    """

    body: bytes | Iterable[bytes]
    code: int = 200
    warnings: Sequence[str] = field(default=())
    hold: float = 0


def encode(document: object) -> bytes:
    return json.dumps(document, separators=(",", ":")).encode()
