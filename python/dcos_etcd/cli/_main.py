"""Runs one command of `dcos-etcdctl`, and turns errors and signals into an exit status."""

import argparse
import os
import signal
import sys
import threading
from collections.abc import Callable, Generator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from contextvars import copy_context
from typing import NoReturn

from dcos_etcd._base.notes import get_notes
from dcos_etcd._base.output.commands import USER_FLAGS
from dcos_etcd._base.output.options import naming_flags
from dcos_etcd._base.settings import SETTINGS
from dcos_etcd._calls.log import reporting_notices
from dcos_etcd.cli._output import (
    BROKEN_PIPE,
    FAILED,
    INTERRUPTED,
    IS_DEBUG,
    IS_QUIET,
    OUTCOME,
    Failure,
    Outcome,
    UsageError,
    as_usage_error,
    current_outcome,
    end_output,
    print_error,
    print_stderr,
    print_warning,
    report_error,
    silence,
    warn_about_mode,
)
from dcos_etcd.cli._parsing.connection import read_user_flags
from dcos_etcd.cli._parsing.env_file import load_env_files
from dcos_etcd.cli._parsing.parser import find_env_files, guess_spec, parse_command_line
from dcos_etcd.cli._question import DeclinedError, choose_answer
from dcos_etcd.exceptions import RiskError
lazy from dcos_etcd.cli._json import asks_for_json
lazy from dcos_etcd.cli._log import print_log
lazy from dcos_etcd.cli._ping import ping_usage_error
lazy from dcos_etcd.cli._risks import report_risks


def run(arguments: Sequence[str]) -> int:
    """Run one command and return its exit status."""
    reconfigure: Callable[..., object] | None = getattr(sys.stdout, "reconfigure", None)
    if reconfigure is not None:
        with suppress(OSError):  # if stdout has text that can't be written, a later flush reports it
            reconfigure(encoding="utf-8", errors="surrogateescape")
    # The command runs in a copy of the context, so that its variables do not affect later calls of `main`.
    return copy_context().run(_run_to_end, arguments)


def _run_to_end(arguments: Sequence[str]) -> int:
    OUTCOME.set(Outcome())
    try:
        with naming_flags(), ExitStack() as stack:
            status = _run(arguments, stack)
            _drain_stdout(status)
            for work in current_outcome().after_report:
                work()
    except KeyboardInterrupt as stop:
        print_error(stop, "; ".join(("interrupted", *get_notes(stop))))
        status = INTERRUPTED
    except BrokenPipeError as error:
        if error.filename is None:
            if sys.stdout is not None:
                silence(sys.stdout)
            return BROKEN_PIPE
        status = report_error(error)
    if current_outcome().is_json:
        try:
            end_output(status)
        except OSError:  # Ctrl-C also ends the reader of a pipe
            silence(sys.stdout)
    return status


def _drain_stdout(status: int) -> None:
    """End the output. If the disk is full, discard the buffered output, because the error was already reported."""
    try:
        end_output(status)
    except BrokenPipeError:
        raise
    except OSError:
        silence(sys.stdout)


def _run(arguments: Sequence[str], stack: ExitStack) -> int:
    failure_status = FAILED
    IS_DEBUG.set("--debug" in arguments)  # for a bug in the parser
    try:
        try:
            flags = _parse_flags(arguments, stack)
            flags.parse_again = lambda: parse_command_line(arguments)
            failure_status = flags.spec.failure_status
            outcome = current_outcome()
            outcome.is_json = getattr(flags, "write_out", None) == "json"
            outcome.has_archive = flags.spec.writes_archive and flags.path == "-"
            outcome.failed_report = flags.spec.failed_report
            IS_DEBUG.set(flags.debug)
            IS_QUIET.set(flags.quiet)
            USER_FLAGS.set(read_user_flags(flags))
            for message in flags.warnings:
                print_warning("setting-ignored", message)
            for identity in getattr(flags, "identity", None) or ():
                warn_about_mode(identity)
            with _open_log(flags), _report_notices(flags), _exit_on_signals():
                status: int = flags.run(flags)
        except SystemExit as stop:
            status = stop.code if isinstance(stop.code, int) else FAILED
            if get_notes(stop):
                print_error(stop, "; ".join(("terminated", *get_notes(stop))))
            else:
                current_outcome().failure = Failure(stop, "terminated")
        # stdout is flushed before the program exits, so that a full disk is reported as an error of the command.
        end_output(status)
    except BrokenPipeError, KeyboardInterrupt, SystemExit:
        raise
    except DeclinedError:
        return failure_status
    except RiskError as error:
        return max(failure_status, report_risks(error, arguments))
    except BaseException as error:  # noqa: BLE001 - a panic of the core is no `Exception`
        return max(failure_status, report_error(error))
    else:
        return status


def _report_notices(flags: argparse.Namespace) -> AbstractContextManager[None]:
    """Print the warnings about the settings and the outages of a store, unless the log has them."""
    if flags.verbose or flags.debug:
        return nullcontext()
    return reporting_notices(lambda message: print_stderr("warning", message))


def _open_log(flags: argparse.Namespace) -> AbstractContextManager[None]:
    if not (flags.verbose or flags.debug or flags.spec.is_service(flags)):
        return nullcontext()
    return print_log(flags.command[0], verbose=flags.verbose, debug=flags.debug, quiet=flags.quiet)


def _parse_flags(arguments: Sequence[str], stack: ExitStack) -> argparse.Namespace:
    """Set the variables of `--env-file` until `stack` ends, and parse the command line.

    A usage error is also reported to `--ping-url`.
    """
    try:
        # `enter_context` would import `inspect`, which takes a tenth of a short command.
        loaded = load_env_files(find_env_files(arguments))
        loaded.__enter__()
        stack.callback(loaded.__exit__, None, None, None)
        flags = _parse_with_settings(arguments)
        if flags.spec.confirms:
            choose_answer(flags)
    except Exception as error:
        outcome = current_outcome()
        outcome.is_json = asks_for_json(arguments, os.environ)
        outcome.has_archive = "-" in arguments and not {"backup", "save"}.isdisjoint(arguments)
        if outcome.is_json and (spec := guess_spec(arguments)):
            outcome.failed_report = spec.failed_report
        if isinstance(error, UsageError):
            ping_usage_error(arguments)
        raise
    return flags


def _parse_with_settings(arguments: Sequence[str]) -> argparse.Namespace:
    """A fault in a file explains a missing argument, so it comes first. A backup reports it when it is saved."""
    try:
        flags = parse_command_line(arguments)
    except UsageError:
        _check_settings()
        raise
    if not flags.spec.saves_first:
        _check_settings()
    return flags


def _check_settings() -> None:
    with as_usage_error():
        SETTINGS.get().check()


@contextmanager
def _exit_on_signals() -> Generator[None]:
    """Turn SIGTERM and SIGHUP into `SystemExit`, which cleans up like Ctrl-C. With nohup, SIGHUP stays ignored."""

    def on_signal(signal_number: int, _frame: object) -> NoReturn:
        raise SystemExit(128 + signal_number)

    # Python can install signal handlers only in the main thread.
    is_main_thread = threading.current_thread() is threading.main_thread()
    numbers = [
        number
        for number in (signal.SIGTERM, signal.SIGHUP)
        if is_main_thread and signal.getsignal(number) is signal.SIG_DFL
    ]
    try:
        for number in numbers:
            signal.signal(number, on_signal)
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)
