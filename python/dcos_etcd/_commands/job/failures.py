"""Turns the error of a step into a part of the job's report."""

from collections.abc import Generator
from contextlib import contextmanager

from dcos_etcd._base.bugs import describe_bug
from dcos_etcd.exceptions import EtcdError
from dcos_etcd.models import FailedStep, JobReport


def report_failure(step: str, error: BaseException) -> JobReport:
    """Return a run whose first step has failed."""
    return JobReport(failed_steps=(describe_failure(step, error),))


def describe_failure(step: str, error: BaseException) -> FailedStep:
    if isinstance(error, OSError) and not isinstance(error, EtcdError) and error.filename:
        return FailedStep(step=step, message=f"{error.filename}: {error.strerror}")
    is_expected = isinstance(error, (EtcdError, OSError)) or hasattr(error, "error_id")
    return FailedStep(step=step, message=str(error) if is_expected else describe_bug(error))


@contextmanager
def noting_failure(name: str, failures: list[FailedStep]) -> Generator[None]:
    """Add an expected error of a step to `failures`, and go on."""
    try:
        yield
    except (EtcdError, OSError) as error:
        failures.append(describe_failure(name, error))
