"""What a command declares about itself. The parser knows nothing else about it."""

import argparse
from collections.abc import Callable, Mapping
from typing import NamedTuple

from dcos_etcd.cli._output import FAILED, FailedReport


class Spec(NamedTuple):
    """The value of `SPEC` in the module of each command.

    Attributes:
        add_args: Adds the arguments and the flags. A flag with the metavar `FILE` or `DIR` is a local path.
        run: Runs the command, and returns the exit status.
        has_repository: True if the first argument can be a repository, so that a variable is its default.
        has_stores: True if variables apply to its stores, although it has no such argument.
        without_backup: The flags with which the command reads no backup, so that no variable is used.
        substitutes: For a required argument, the flags with which it can be left out.
        rest: The list of arguments that may continue after a flag.
        ignored_flags: Flags of etcdutl that have no effect here.
        ignores_endpoints: Why `--endpoints` has no effect, or `None` if it has one.
        refuses_endpoints: True if a typed `--endpoints` is an error, because the output could pass for live data.
        failure_status: The lowest exit status after an error.
        is_service: Returns whether this command line prints its log without `--verbose`.
        dry_run: The help of `--dry-run`, or `None` if the command changes nothing.
        confirms: True if the command carries out a plan. It gets `--dry-run`, `--ask` and `--yes`, and no `dry_run`.
        writes_archive: True if the path `-` reserves stdout for an archive.
        saves_first: True if a fault in `--env-file` fails the command only after it has saved the data.
        failed_report: Makes the keys of the command's verdict from the id and the message of an error. They are added
            to the JSON of an error that leaves no report, because jq counts a missing list of reasons as an empty one.
    """

    add_args: Callable[[argparse.ArgumentParser], None]
    run: Callable[[argparse.Namespace], int]
    has_repository: bool = True
    has_stores: bool = False
    without_backup: tuple[str, ...] = ()
    substitutes: Mapping[str, tuple[str, ...]] = {}
    rest: str | None = None
    ignored_flags: tuple[str, ...] = ()
    ignores_endpoints: str | None = "does not use your cluster"
    refuses_endpoints: bool = False
    failure_status: int = FAILED
    is_service: Callable[[argparse.Namespace], bool] = lambda _: False
    dry_run: str | None = None
    confirms: bool = False
    writes_archive: bool = False
    saves_first: bool = False
    failed_report: FailedReport | None = None
