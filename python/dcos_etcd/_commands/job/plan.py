"""Checks, without writing, whether the steps after a backup can work."""

import os
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.output.options import option
from dcos_etcd._base.paths import expand_path
from dcos_etcd._calls.steps import Runner
from dcos_etcd._commands.check import check_task
from dcos_etcd.exceptions import EtcdError
lazy from dcos_etcd._commands.job.settings import JobSettings


async def check_steps(path: str, settings: JobSettings, run: Runner) -> None:
    """Raise the error of a step that can't work."""
    settings.check()
    if settings.must_read and _core.is_object_url(path):
        await run(check_task(path, None, None))
    if settings.textfile is not None:
        _check_textfile(expand_path(os.fspath(settings.textfile)), expand_path(path))


def _check_textfile(textfile: str, repository: str) -> None:
    directory = Path(textfile).absolute().parent
    # The backup creates the directories of its repository.
    is_created = not directory.exists() and Path(repository).absolute().is_relative_to(directory)
    if not (is_created or os.access(directory, os.W_OK)):
        raise EtcdError(f"{option('textfile')}: the directory {directory} is missing, or this user can't write to it")
