"""Reports the result of a job to a monitoring service."""

from dcos_etcd import _core
from dcos_etcd._base.output.options import either
from dcos_etcd._calls.arguments import PING_SCHEMES, check_text
from dcos_etcd._calls.results import log_problem
from dcos_etcd._calls.tasks import StartableTask, make_blocking, task_factory
from dcos_etcd.exceptions import EtcdError, InvalidArgumentError
from dcos_etcd.models._problems import make_problem
lazy from dcos_etcd._calls.steps import Runner


@make_blocking
def ping(url: str, *, failure: str | None = None) -> StartableTask[None]:
    """Report a success or a failure to a service such as healthchecks.io, as the flag `--ping-url` does.

    >>> dcos_etcd.ping("https://monitor.example/etcd")
    >>> dcos_etcd.ping("https://monitor.example/etcd", failure="the disk is full")

    Args:
        url: The URL that is called after a success. It is a secret, so no message contains it.
        failure: The error message, which is sent to `URL/fail`. `None` reports a success.

    Raises:
        EtcdError: The service did not get the result.
    """
    check_text("url", url)
    if not url.startswith(PING_SCHEMES):
        raise InvalidArgumentError("url: it must begin with https:// or http://")
    # Paths in the message can contain bytes that are not valid UTF-8.
    message = None if failure is None else failure.encode(errors="replace").decode()
    return StartableTask(_core.report_result(url, failure=message), _check)


async def send_result(run: Runner, url: str | None, failure: str | None) -> None:
    """Ping `url`, if there is one. A failed ping is only logged: the service alerts by itself if it gets no result."""
    if url is None:
        return
    try:
        await run(task_factory(ping)(url, failure=failure))
    except EtcdError as error:
        log_problem("job", make_problem("monitor-not-reached", str(error)))


def _check(reason: str | None) -> None:
    if reason:
        raise EtcdError(f"the service at {either('--ping-url', '`url`')} did not get the result: {reason}")
