"""The flag `--ping-url`, which reports the result of a command to a monitoring service such as healthchecks.io."""

import argparse
from collections.abc import Callable
from functools import wraps

from dcos_etcd import _core
from dcos_etcd._tasks import run_core_task_without_progress
from dcos_etcd.cli._output import DONE, FAILED, get_error_message_and_hint, print_to_stderr


def add_ping_url_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--ping-url",
        metavar="URL",
        type=_check_scheme,
        help="call URL after a success, and URL/fail with the error message after a failure",
    )


def _check_scheme(url: str) -> str:
    # The URL is a secret, so no message contains it.
    if not url.startswith(("https://", "http://")):
        raise argparse.ArgumentTypeError("the URL must begin with https:// or http://")
    return url


def report_result_to_ping_url(run: Callable[[argparse.Namespace], str | None]) -> Callable[[argparse.Namespace], int]:
    """Make a command report its result to `--ping-url`, if this flag is given.

    `run` returns the reason for exit status 1, or `None` after a success.
    """

    @wraps(run)
    def run_and_report_result(flags: argparse.Namespace) -> int:
        try:
            failure = run(flags)
        except Exception as error:
            message, _ = get_error_message_and_hint(error) or (type(error).__name__, None)
            _call_ping_url_if_given(flags.ping_url, message)
            raise
        _call_ping_url_if_given(flags.ping_url, failure)
        return DONE if failure is None else FAILED

    return run_and_report_result


def _call_ping_url_if_given(url: str | None, failure: str | None) -> None:
    """Report a success or a failure. If this is not possible, print a warning.

    The command has already ended. So its exit status does not change, even if the user presses Ctrl-C now.
    """
    if url is None:
        return
    try:
        # Paths in the message can contain bytes that are not valid UTF-8.
        message = None if failure is None else failure.encode(errors="replace").decode()
        reason = run_core_task_without_progress(object, _core.report_result(url, failure=message))
    except BaseException as error:  # noqa: BLE001 - see above
        # Only the type of the exception is printed, because its message could contain the secret URL.
        reason = type(error).__name__
    if reason:
        print_to_stderr("warning", f"the service at --ping-url did not get the result: {reason}")
