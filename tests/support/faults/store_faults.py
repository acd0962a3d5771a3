"""Runs a command again and again, each time with another fault of the object store at another request."""

from __future__ import annotations

import os
import random
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

READ_FAULTS = ("cut answer", "shorten answer")
WRITE_FAULTS = ("lose request",)
FAULTS = (
    "403 AccessDenied",
    "404 NoSuchKey",
    "409 OperationAborted",
    "429 TooManyRequests",
    "503 SlowDown",
    "lose answer",
)
"""The faults of `FaultyHttpProxy` for all requests. A lost answer takes the same way as a timeout, without the wait."""

SAMPLE_SIZE = int(os.environ.get("DCOS_ETCD_TEST_FAULTS", "3"))
"""The number of pairs of a request and a fault that are tried for each command. No command has 1000."""


@dataclass(frozen=True)
class Case:
    """A fault that begins at the request with this number.

    Attributes:
        extent: `once`: only this request fails, with all its attempts. `attempt`: only its first attempt fails.
            `object`: all later requests for the same object fail too. `store`: all later requests fail.
    """

    number: int
    fault: str
    extent: Literal["once", "attempt", "object", "store"]


class FaultPlayer:
    """Chooses the faults of a `FaultyHttpProxy`, and records the requests."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.play(None)

    def play(self, case: Case | None, max_faults: int = 1000) -> None:
        self.case, self._max_faults = case, max_faults
        self.requests: list[str] = []
        self.failed: list[str] = []

    def choose_fault(self, request: str) -> str | None:
        with self._lock:
            self.requests.append(request)
            case, number = self.case, len(self.requests) - 1
            if case is None or number < case.number or len(self.failed) == self._max_faults:
                return None
            is_same_object = get_object(request) == get_object(self.requests[case.number])
            if number == case.number or case.extent == "store" or (case.extent == "object" and is_same_object):
                self.failed.append(request)
                return case.fault
            return None

    def list_cases(self, requests: list[str], seed: str) -> Iterator[Case]:
        """Yields cases for a command that sends `requests` without faults. Each must be played before the next."""
        pairs = [
            (number, fault)
            for number, request in enumerate(requests)
            for fault in (*FAULTS, *(READ_FAULTS if request.startswith("GET") else WRITE_FAULTS))
        ]
        for number, fault in random.Random(seed).sample(pairs, min(SAMPLE_SIZE, len(pairs))):
            yield Case(number, fault, "once")
            # A lasting fault is the same case, unless the command has sent further requests that it would hit.
            later = self.requests[number + 1 :]
            same_object = [request for request in later if get_object(request) == get_object(self.requests[number])]
            if same_object:
                yield Case(number, fault, "object")
            if later != same_object:
                yield Case(number, fault, "store")
            # The client repeats such a request, although the store has handled it.
            if fault == ("cut answer" if requests[number].startswith("GET") else "lose answer"):
                yield Case(number, fault, "attempt")


def get_object(request: str) -> str:
    """Returns the object of a request, or the whole query of a listing."""
    target = request.partition(" ")[2]
    return target if "list-type" in target else target.partition("?")[0]
