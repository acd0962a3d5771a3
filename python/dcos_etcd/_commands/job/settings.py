"""Checks the arguments that turn a backup into a job."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlsplit

from dcos_etcd._base.output.options import option
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd._calls.arguments import PING_SCHEMES, to_seconds
from dcos_etcd._calls.keywords import select
from dcos_etcd._calls.options import JobOptions, Keep
from dcos_etcd._commands.retention import to_rules
from dcos_etcd.exceptions import InvalidArgumentError

if TYPE_CHECKING:
    from collections.abc import Callable

    from dcos_etcd._calls.arguments import Duration, StrPath
    from dcos_etcd.models import JobReport


class JobSettings(NamedTuple):
    """What happens after each backup. See `dcos_etcd.backup`."""

    retention: Keep
    max_age: Duration | None = None
    max_drill_age: Duration | None = None
    textfile: StrPath | None = None
    metrics_address: str | None = None
    ping_url: str | None = None
    on_report: Callable[[JobReport], object] | None = None
    strict: bool = False
    is_pinged: bool = False
    """True if the command sends the ping itself."""
    after_report: Callable[[Callable[[], None]], None] | None = None
    """Takes the work that has to wait until the command has printed and sent the result."""
    is_plain: bool = False
    """True if the command has no job flags, and has only added its way to report."""

    @classmethod
    def read(cls, options: JobOptions) -> JobSettings:
        """Take the options of a function or a command."""
        steps: dict[str, Any] = {name: value for name, value in options.items() if name in cls._fields}
        return cls(select(Keep, options), **steps)._replace(strict=bool(options["strict"]))

    @property
    def prunes(self) -> bool:
        return any(to_rules(self.retention).values())

    @property
    def is_set(self) -> bool:
        """True if any argument asks for more than a backup and its verdict."""
        return not self.is_plain and (self.prunes or self != JobSettings(self.retention))

    @property
    def must_read(self) -> bool:
        """True if an argument asks for something that a key that can only write can't do."""
        return self._replace(ping_url=None, on_report=None, is_pinged=False, after_report=None).is_set

    @property
    def has_monitor(self) -> bool:
        """True if results go to metrics or a ping."""
        return not (self.textfile is self.metrics_address is self.ping_url is None)

    def check(self) -> None:
        """Raise `InvalidArgumentError` now, and not after the first backup."""
        to_rules(self.retention)
        for name, age in (("max_age", self.max_age), ("max_drill_age", self.max_drill_age)):
            if age is not None:
                to_seconds(name, age)
        if self.textfile is not None:
            clean_local_path("textfile", self.textfile)
        if self.metrics_address is not None:
            split_address(self.metrics_address)
        if self.ping_url is not None and not self.ping_url.startswith(PING_SCHEMES):
            raise InvalidArgumentError(f"{option('ping_url')} must begin with https:// or http://")


def split_address(address: str) -> tuple[str, int]:
    """Split `HOST:PORT`. An empty host means all IPv4 addresses."""
    with suppress(ValueError):
        parts = urlsplit(f"//{address}")
        if parts.port is not None and parts.netloc == address and "@" not in address:
            return parts.hostname or "", parts.port
    raise InvalidArgumentError(
        f"{option('metrics_address')}: {address!r} is not HOST:PORT; write for example 127.0.0.1:9479 or [::]:9479"
    )
