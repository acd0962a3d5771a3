"""The flags and the output of the scheduled job, which `backup`, `record` and `copy` share."""

import argparse
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from dcos_etcd._base.output.formats import dump_json, to_json_value
from dcos_etcd._base.paths import clean_repository_path
from dcos_etcd._calls.keywords import list_options
from dcos_etcd._calls.options import Checks, JobOptions
from dcos_etcd._calls.steps import Steps
from dcos_etcd._commands.job.settings import JobSettings
from dcos_etcd.cli._output import current_outcome, print_json, print_problems, print_warning, would
from dcos_etcd.cli._parsing.options import add_options, read_options
from dcos_etcd.cli._ping import add_ping_flag
from dcos_etcd.cli._report import print_report
from dcos_etcd.exceptions import EtcdError
lazy from dcos_etcd._commands.job.plan import check_steps
lazy from dcos_etcd._commands.metrics import write_metrics
lazy from dcos_etcd.models import JobReport

_JOB = (
    "A repository is checked after each backup. With any of these, the backup is read back first. After a good "
    "backup, those that no --keep flag keeps are deleted. Without a --keep flag, nothing is deleted."
)


def add_job_flags(
    parser: argparse.ArgumentParser,
    description: str = _JOB,
    max_age: str = "; for a service two intervals, and at least 1h",
) -> argparse._ActionsContainer:
    """Add the flags for the steps after each backup or copy, and return their group."""
    add_ping_flag(parser)
    group = parser.add_argument_group("job flags", description)
    max_age = list_options(Checks)["max_age"].help.replace(")", f"{max_age})")
    add_options(group, JobOptions, ["ping_url"], max_age=max_age)
    return group


def read_job_flags(flags: argparse.Namespace) -> JobSettings:
    """Return the settings, without `--ping-url`: a single run also reports signals and failed output there."""
    return JobSettings.read(read_options(flags, JobOptions))._replace(ping_url=None)


def plan_job(path: str, settings: JobSettings) -> None:
    """For `--dry-run`, fail if a step after the backup can't work, and say what is left out."""
    Steps(partial(check_steps, path, settings)).run()
    announce_steps(prunes=settings.prunes)


def announce_steps(*, prunes: bool) -> None:
    """Say which steps of the job `--dry-run` leaves out."""
    pruning = ", delete the backups that 'prune' lists with the same --keep flags," if prunes else ""
    would(f"read the backup back{pruning} and check the repository")


@contextmanager
def counting_errors(flags: argparse.Namespace, step: str = "backup") -> Generator[None]:
    """Write an error that no run has reported to `--textfile`, which would otherwise keep showing the last success."""
    try:
        yield
    except Exception as error:
        if flags.textfile is not None and not flags.dry_run and current_outcome().job_failure is None:
            with suppress(EtcdError):  # an invalid path must not hide the first error
                if failure := write_metrics(flags.textfile, clean_repository_path(flags.path), error, step):
                    print_warning("monitor-not-reached", failure)
        raise


def report_once(job: JobSettings, flags: argparse.Namespace, show: Callable[[JobReport], None]) -> JobSettings:
    """Return the settings of a single run, whose output and ping follow when the command ends."""
    after_report = current_outcome().after_report.append
    return job._replace(on_report=show, is_pinged=flags.ping_url is not None, after_report=after_report)


def print_run(report: JobReport, flags: argparse.Namespace, *, is_plain: bool = False) -> None:
    """Print the result of a single run. If it has failed, its problems follow as the error of the command."""
    current_outcome().job_failure = report._describe_failure()
    print_problems(report._notes())
    if report.ok:
        print_problems(report.all_problems)
    if flags.write_out == "json":
        print_json(_to_json(report))
    elif is_plain and report.backup is not None:
        print_report(report.backup._printable())
    else:
        print_report(report._printable(with_messages=False))
    if report.backup is None and report.copy is None:
        # Here, the error of the command is only that of the backup. A failed check mostly has the same cause.
        print_problems(problem for problem in report.all_problems[1:] if problem.id != "check-failed")


def print_line(report: JobReport, flags: argparse.Namespace) -> None:
    """Print one run of a service, if the output is JSON."""
    if flags.write_out == "json":
        print(dump_json({**_to_json(report), "ok": report.ok}), flush=True)


def _to_json(report: JobReport) -> dict[str, Any]:
    """The keys of a plain backup or copy stay at the top, so that a script can add the flags of a job."""
    job, problems = to_json_value(report), to_json_value(report.all_problems)
    first = {**(job.pop("backup") or {}), **(job.pop("copy") or {})}
    return {**first, "warnings": report.warnings, "problems": problems, "job": job}
