"""Installs an official etcd release for drills and test servers."""

import os
import re
from functools import partial
from pathlib import Path
from urllib.parse import unquote, urlsplit

from dcos_etcd import _core
from dcos_etcd._base.output.options import either
from dcos_etcd._base.paths import check_quotes
from dcos_etcd._calls.tasks import BlockingTask, make_blocking, run_raw
from dcos_etcd._servers import install
from dcos_etcd._servers.binaries import ask_version
from dcos_etcd.exceptions import EtcdError, InvalidArgumentError
from dcos_etcd.models import InstallReport

# Messages show the address, so it must not contain a password or a token.
_MIRROR = re.compile(r"(https?://[^/@?#\s]|file:///)[^@?#\s]*")


@make_blocking
def install_etcd(
    version: str | None = None, *, mirror: str | None = None, dry_run: bool = False
) -> BlockingTask[InstallReport]:
    """Download an official etcd release to where `drill` and the pytest fixtures find it, unless it is there already.

    >>> dcos_etcd.install_etcd("3.6.2", dry_run=True).state
    'not installed'

    Args:
        version: A full version, or a release line such as `"3.6"` for the release that dcos-etcd was tested with.
            `None` means the newest tested release.
        mirror: An `https://`, `http://` or `file:///` URL to download from, instead of etcd's releases on GitHub.
        dry_run: Send no request, and write nothing.

    Raises:
        EtcdError: The download has failed, or does not match its checksum. Nothing was installed.
    """
    if mirror is not None and (not _MIRROR.fullmatch(mirror) or "\0" in unquote(mirror)):
        name = either("argument --mirror", "mirror")
        raise InvalidArgumentError(
            f"{name}: give an https://, http:// or file:/// URL without a login or a query, and write a space as %20. "
            "If your mirror needs a login, copy its files to a directory, and give that as file:///DIRECTORY"
        )
    return BlockingTask(partial(_install, install.resolve_version(version), mirror, dry_run=dry_run))


def _install(version: str, mirror: str | None, *, dry_run: bool) -> InstallReport:
    for variable in ("DCOS_ETCD_BINARIES", "XDG_CACHE_HOME"):
        if value := os.environ.get(variable):
            check_quotes(variable, value)
            break
    directory = install.cache_dir() / version
    if install.is_complete(directory):
        if ask_version(directory / "etcd") is None:
            raise EtcdError(f"the etcd in {directory} does not run; delete that directory, and try again")
        return InstallReport(version=version, directory=directory, state="already installed")
    if dry_run:
        return InstallReport(version=version, directory=directory, state="not installed")
    fetch = partial(install.fetch_official, download, install.archive_url(version, mirror))
    try:
        install.install(fetch, re.escape(version))
    except EtcdError as error:
        raise EtcdError(f"etcd {version} was not installed: {error}") from error
    return InstallReport(version=version, directory=directory, state="installed")


def download(url: str, max_len: int) -> bytes:
    """Return the content at a URL. The core sends the request, because a bundled Python trusts no authority."""
    if url.startswith("file:"):
        try:
            with Path(unquote(urlsplit(url).path)).open("rb") as file:
                return file.read(max_len + 1)
        except OSError as error:
            raise EtcdError(f"can't read {url}: {error.strerror}; check that the mirror has this version") from error
    result = run_raw(_core.download(url, max_len=max_len, stall_timeout=install.STALL_TIMEOUT))
    if isinstance(result, str):
        raise EtcdError(f"can't download {url}: {result}")
    return result
