"""Installs the etcd project's own builds where `EtcdBinaries.find` searches.

`tools/etcd_binaries.py` uses this module before the Rust core is built, so it must not import the core.
"""

import gzip
import hashlib
import io
import platform
import re
import tarfile
import tempfile
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import IO

from dcos_etcd._servers.binaries import ask_version, release_dirs
from dcos_etcd.exceptions import EtcdError, InvalidArgumentError

OFFICIAL_DOWNLOADS = "https://github.com/etcd-io/etcd/releases/download"

TESTED_RELEASES = {"3.4": "3.4.23", "3.5": "3.5.30", "3.6": "3.6.16", "3.7": "3.7.5"}
"""The release of each line that this package is tested with, oldest first."""

PROGRAMS = ("etcd", "etcdctl", "etcdutl")
REQUIRED_PROGRAMS = ("etcd", "etcdctl")

MAX_CHECKSUMS_MIB = 1
MAX_ARCHIVE_MIB = 128
MAX_UNPACKED_MIB = 512

STALL_TIMEOUT = 30.0
"""Seconds without data from the server, after which a download fails."""

Download = Callable[[str, int], bytes]
"""Returns the content at a URL, or raises `EtcdError`. It may stop as soon as it has more than the given bytes."""

_MIB = 1 << 20
_GO_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_RELEASE = re.compile(r"3\.\d{1,3}\.\d{1,3}(-(alpha|beta|rc)\.\d{1,3})?", re.ASCII)
_RETRY = "try again, or download from another mirror"


def resolve_version(wanted: str | None) -> str:
    """Return the full version for a version or a release line. `None` means the newest tested release."""
    if wanted is None:
        return list(TESTED_RELEASES.values())[-1]
    number = wanted.removeprefix("v")
    version = TESTED_RELEASES.get(number, number)
    if not _RELEASE.fullmatch(version):
        raise InvalidArgumentError(
            f"{wanted!r} is not a version of etcd: give a full version such as {resolve_version(None)}, or one of the "
            f"release lines {', '.join(TESTED_RELEASES)}"
        )
    return version


def cache_dir() -> Path:
    """Return the directory that gets a subdirectory for each installed release."""
    directories = release_dirs()
    if not directories:
        raise EtcdError("this user has no home directory to install etcd into; set DCOS_ETCD_BINARIES to a directory")
    return directories[0].absolute()


def is_complete(directory: Path) -> bool:
    return all((directory / program).is_file() for program in REQUIRED_PROGRAMS)


def install(fetch: Callable[[Path], None], accepted: str) -> Path:
    """Install the binaries that `fetch` puts into an empty directory, and return their final directory.

    `accepted` is a pattern that their version must match. The directory gets its name only when it is complete.
    """
    cache = cache_dir()
    try:
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".partial-", dir=cache) as scratch:
            # The search for binaries does not look this deep, so it can't find what a killed process has left.
            staging = Path(scratch, "release")
            staging.mkdir()
            fetch(staging)
            directory = cache / _check_binaries(staging, accepted)
            _commit(staging, directory)
    except OSError as error:
        raise EtcdError(
            f"can't install etcd into {cache}: {error.strerror}; set DCOS_ETCD_BINARIES to another directory"
        ) from error
    return directory


def _check_binaries(directory: Path, accepted: str) -> str:
    """Return the version of the binaries."""
    if not is_complete(directory):
        raise EtcdError(f"the download lacks etcd or etcdctl; {_RETRY}")
    version = ask_version(directory / "etcd")
    if version is None:
        raise EtcdError(
            f"the downloaded etcd does not run on this machine; if {cache_dir()} is mounted with noexec, set "
            "DCOS_ETCD_BINARIES to another directory, and otherwise choose another version"
        )
    if not re.fullmatch(accepted, version):
        raise EtcdError(f"the download contains etcd {version}, which is not the requested version; {_RETRY}")
    return version


def _commit(staging: Path, directory: Path) -> None:
    try:
        staging.rename(directory)
    except OSError as error:
        if not directory.exists():
            raise
        # If the directory is complete, another process has just installed the same release.
        if not is_complete(directory):
            raise EtcdError(f"{directory} exists, but lacks etcd or etcdctl; delete it, and try again") from error


def archive_url(version: str, mirror: str | None = None) -> str:
    """Return the address of the build for this machine."""
    architecture = _GO_ARCHITECTURES.get(platform.machine(), platform.machine())
    base = OFFICIAL_DOWNLOADS if mirror is None else mirror.rstrip("/")
    return f"{base}/v{version}/etcd-v{version}-linux-{architecture}.tar.gz"


def fetch_official(download: Download, url: str, directory: Path) -> None:
    """Download an archive, compare it with the `SHA256SUMS` beside it, and unpack its binaries into a directory."""
    folder, _, name = url.rpartition("/")
    expected = _read_checksum(download, f"{folder}/SHA256SUMS", name)
    archive = _read(download, url, MAX_ARCHIVE_MIB)
    found = hashlib.sha256(archive).hexdigest()
    if found != expected:
        raise EtcdError(f"{url} is corrupt: its SHA-256 is {found}, but SHA256SUMS lists {expected}; {_RETRY}")
    try:
        _unpack(archive, name, directory)
    except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError) as error:
        raise EtcdError(f"{url} is not a valid tar.gz archive; {_RETRY}") from error


def _read_checksum(download: Download, url: str, name: str) -> str:
    text = _read(download, url, MAX_CHECKSUMS_MIB).decode(errors="replace")
    found = re.search(rf"^([0-9a-f]{{64}}) [ *]{re.escape(name)}\r?$", text, re.MULTILINE)
    if found is None:
        raise EtcdError(f"{url} has no checksum for {name}; choose another version, or another mirror")
    return found[1]


def _read(download: Download, url: str, max_mib: int) -> bytes:
    content = download(url, max_mib * _MIB)
    _check_size(url, len(content), max_mib)
    return content


def _unpack(archive: bytes, name: str, directory: Path) -> None:
    """Copy only the binaries. No path, link, owner or mode of the archive reaches the disk."""
    targets = {f"{name.removesuffix('.tar.gz')}/{program}": directory / program for program in PROGRAMS}
    # The archive is decompressed first, so that the limit also covers its headers and the files that are skipped.
    with gzip.GzipFile(fileobj=io.BytesIO(archive)) as stream, tempfile.TemporaryFile(dir=directory) as plain:
        _copy(stream, plain, f"the content of {name}", MAX_UNPACKED_MIB)
        plain.seek(0)
        with tarfile.open(fileobj=plain, mode="r:") as tar:
            for entry in tar:
                if entry.name in targets and entry.isfile() and (source := tar.extractfile(entry)):
                    with targets[entry.name].open("wb") as binary:
                        _copy(source, binary, entry.name, MAX_UNPACKED_MIB)
                    targets[entry.name].chmod(0o755)


def _copy(source: IO[bytes] | gzip.GzipFile, target: IO[bytes], name: str, max_mib: int) -> None:
    while chunk := source.read(_MIB):
        _check_size(name, target.tell() + len(chunk), max_mib)
        target.write(chunk)


def _check_size(name: str, size: int, max_mib: int) -> None:
    if size > max_mib * _MIB:
        raise EtcdError(f"{name} exceeds the limit of {max_mib} MiB; {_RETRY}")
