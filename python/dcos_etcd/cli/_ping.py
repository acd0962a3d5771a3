"""The flag `--ping-url`, which reports the result of a command to a monitoring service such as healthchecks.io."""

import argparse
import re
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from functools import wraps
from itertools import pairwise

from dcos_etcd._base.notes import get_notes
from dcos_etcd._calls.arguments import PING_SCHEMES
from dcos_etcd.cli._output import DONE, FAILED, current_outcome, describe_error, end_output, print_warning, would
from dcos_etcd.exceptions import EtcdError
lazy from dcos_etcd._calls.options import Ping
lazy from dcos_etcd._commands.ping import ping
lazy from dcos_etcd.cli._parsing.options import add_options


def add_ping_flag(parser: argparse.ArgumentParser) -> None:
    add_options(parser, Ping)


def with_ping(run: Callable[[argparse.Namespace], str | None]) -> Callable[[argparse.Namespace], int]:
    """Make a command report its result to `--ping-url`, if this flag is given.

    `run` returns the reason for exit status 1, or `None` after a success.
    """

    @wraps(run)
    def wrapper(flags: argparse.Namespace) -> int:
        if flags.dry_run and flags.ping_url:
            would("report the result to --ping-url")
            flags.ping_url = None
        try:
            with pinging_errors(flags.ping_url):
                failure = run(flags)
                # A report that can't be written is a failure of the command.
                end_output(DONE if failure is None else FAILED)
        except (KeyboardInterrupt, SystemExit) as stop:
            _ping(flags.ping_url, "; ".join(("stopped by a signal", *get_notes(stop))))
            raise
        _ping(flags.ping_url, failure)
        return DONE if failure is None else FAILED

    return wrapper


@contextmanager
def pinging_errors(url: str | None) -> Generator[None]:
    """Report the error that ends a `with` block. A signal is none, because it is the normal end of a service."""
    try:
        yield
    except KeyboardInterrupt, SystemExit:
        raise
    except BaseException as error:  # a panic of the core is no `Exception`
        message, _ = describe_error(error) or (type(error).__name__, None)
        _ping(url, current_outcome().job_failure or message)
        raise


def ping_usage_error(arguments: Sequence[str]) -> None:
    """Report a failure to each `--ping-url` in arguments that can't be parsed.

    The usage error is not sent, because it can quote a misplaced password.
    """
    if any(re.fullmatch("--dry-run(=[1tT].*)?", one) for one in arguments):
        return
    urls = [value for flag, value in pairwise(arguments) if flag == "--ping-url"]
    urls += [one.removeprefix("--ping-url=") for one in arguments if one.startswith("--ping-url=")]
    for url in dict.fromkeys(urls):
        if url.startswith(PING_SCHEMES):
            _ping(url, "the command line is invalid: the log of the job has the error")


def _ping(url: str | None, failure: str | None) -> None:
    """Report a success or a failure. If this is not possible, print a warning.

    The command has already ended. So its exit status does not change, even if the user presses Ctrl-C now.
    """
    if url is None:
        return
    try:
        ping(url, failure=failure)
    except BaseException as error:  # noqa: BLE001 - see above
        # Of another exception, only the type is printed, because its message could contain the secret URL.
        unexpected = f"the service at --ping-url did not get the result: {type(error).__name__}"
        print_warning("monitor-not-reached", error.message if isinstance(error, EtcdError) else unexpected)
