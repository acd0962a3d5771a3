"""Combines the wheel in `dist/` with a CPython, for machines without Python.

    python tools/portable.py bundle CPYTHON   # writes dist/dcos-etcd-VERSION-linux-ARCH.tar.xz
    python tools/portable.py trial CPYTHON    # writes target/bundle, with the package of the checkout

CPYTHON is the directory of a CPython that works at any path. `make` creates it with micromamba.
"""

from __future__ import annotations

import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from packaging.utils import parse_wheel_filename

from licenses import copy_cpython_licenses

ROOT = Path(__file__).resolve().parent.parent
DIST = ROOT / "dist"

LAUNCHER = ROOT / "tools" / "launcher.sh"
"""The program `dcos-etcdctl` in the bundle."""

CLIENT = ROOT / "client" / "dcos_etcd.py"
"""The module for older versions of Python."""

DOCUMENTS = ("LICENSE", "*.md", "deploy/[!.]*.*", "docs/**/*.md", "docs/*.svg", "docs/notebooks/*.ipynb")
"""The files that have the same path in the bundle. A hidden `.env` in `deploy/` would have a password."""

LICENSES = "share/licenses"
"""The directory below the CPython that has the licenses of all libraries."""

ZONES = "share/zoneinfo"
"""The directory below the CPython in which the package searches the time zones."""

UNUSED_MODULES = (
    "_pyrepl",
    "config-*",
    "ensurepip",
    "idlelib",
    "pydoc*",
    "site-packages",
    "sqlite3",
    "test",
    "tkinter",
    "turtle*",
    "unittest",
    "lib-dynload/*test*",
    "lib-dynload/xx*",
    "lib-dynload/_curses*",
    "lib-dynload/_sqlite3*",
    "lib-dynload/_tkinter*",
    "lib-dynload/readline*",
)
"""Files below `lib/python3.X` for development, user interfaces and databases."""


def make_bundle(cpython: Path) -> None:
    """Writes the bundle as an archive."""
    name = f"dcos-etcd-{read_version()}-linux-{platform.machine()}"
    with tempfile.TemporaryDirectory(prefix="dcos-etcd-bundle-") as scratch:
        fill_bundle(cpython, Path(scratch, name), install_wheel)
        archive = DIST / f"{name}.tar.xz"
        options = ["--sort=name", "--owner=root:0", "--group=root:0", "--mode=u=rwX,go=rX"]
        compression = "--use-compress-program=xz --threads=0"
        run("tar", "--create", "--file", archive, compression, *options, "--directory", scratch, name)
    print(f"{archive.name}: {archive.stat().st_size / 1e6:.1f} MB")


def make_trial(cpython: Path) -> None:
    """Writes the files of a bundle for tests. This needs no optimized build."""
    bundle = ROOT / "target" / "bundle"
    shutil.rmtree(bundle, ignore_errors=True)
    fill_bundle(cpython, bundle, copy_checkout)


def fill_bundle(cpython: Path, bundle: Path, add_package: Callable[[Path], None]) -> None:
    """Writes a CPython with the package, a launcher, the client module, the templates and the manual."""
    install_package(cpython, bundle / "python", add_package)
    documents = [(path, path.relative_to(ROOT)) for pattern in DOCUMENTS for path in ROOT.glob(pattern)]
    for source, path in [(LAUNCHER, Path("bin/dcos-etcdctl")), (CLIENT, Path("client/dcos_etcd.py")), *documents]:
        (bundle / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, bundle / path)


def install_package(cpython: Path, directory: Path, add_package: Callable[[Path], None]) -> None:
    """Copies the parts of a CPython that dcos-etcd needs, and adds the package."""
    program = (cpython / "bin" / "python3").resolve()
    library = directory / "lib" / program.name
    shutil.copytree(cpython / "lib" / program.name, library, ignore=shutil.ignore_patterns("__pycache__"))
    for path in [path for pattern in UNUSED_MODULES for path in library.glob(pattern)]:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()
    python = directory / "bin" / "python3"
    python.parent.mkdir()
    shutil.copy(program, python)
    copy_needed_libraries(cpython / "lib", directory)
    run("strip", *find_elf_files(directory))
    copy_time_zones(cpython, directory)
    copy_cpython_licenses(cpython, directory, directory / LICENSES)
    add_package(library / "site-packages")
    for texts in library.glob("site-packages/*.dist-info/licenses"):
        link = directory / LICENSES / texts.parent.name.partition("-")[0]
        link.symlink_to(os.path.relpath(texts, link.parent))
    # Python does not need the sources of compiled modules. `-b` writes each compiled module to the directory of its
    # source, and `-s` removes the directory of this build from the paths in tracebacks.
    run(python, "-I", "-B", "-m", "compileall", "-q", "-b", "-s", directory, library)
    for source in library.rglob("*.py"):
        source.unlink()


def copy_time_zones(cpython: Path, directory: Path) -> None:
    """Copies the time zones, for machines without tzdata. A CPython without its own gets those of this machine."""
    source = cpython / ZONES if (cpython / ZONES).is_dir() else Path("/usr", ZONES)
    shutil.copytree(source, directory / ZONES, ignore=shutil.ignore_patterns("build", "localtime", "posix", "right"))


def install_wheel(target: Path) -> None:
    """Installs the wheel in a directory."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--only-binary=:all:"]
    run(*pip, "--target", target, f"{find_wheel()}[completion]")
    shutil.rmtree(target / "bin")


def copy_checkout(target: Path) -> None:
    """Copies the package as `make build` has left it to a directory."""
    shutil.copytree(ROOT / "python" / "dcos_etcd", target / "dcos_etcd", ignore=shutil.ignore_patterns("__pycache__"))


def find_wheel() -> Path:
    """Returns the wheel for glibc and the processor of this machine."""
    [wheel] = DIST.glob(f"*-abi3-manylinux*_{platform.machine()}.whl")
    return wheel


def read_version() -> str:
    """Returns the version of the package."""
    return str(parse_wheel_filename(find_wheel().name)[1])


def copy_needed_libraries(source: Path, directory: Path) -> None:
    """Copies the shared libraries that the files in a directory need, and those that these need, to `lib`."""
    files = find_elf_files(directory)
    while files:
        # Programs of python-build-standalone name a library as `$ORIGIN/../lib/libpython3.15.so.1.0`.
        names = set(re.findall(r"\(NEEDED\).*\[(?:.*/)?(.+)\]", read_elf("--dynamic", *files)))
        files = [directory / "lib" / name for name in sorted(names) if (source / name).exists()]
        files = [file for file in files if not file.exists()]
        for file in files:
            shutil.copy(source / file.name, file)


def find_elf_files(directory: Path) -> list[Path]:
    """Returns the programs and shared libraries in a directory."""
    files = [path for path in sorted(directory.rglob("*")) if path.is_file()]
    return [path for path in files if path.read_bytes()[:4] == b"\x7fELF"]


def read_elf(option: str, *files: Path) -> str:
    """Returns the output of readelf."""
    environment = {**os.environ, "LC_ALL": "C"}
    return subprocess.check_output(["readelf", "--wide", option, *map(str, files)], text=True, env=environment)


def run(*command: str | Path) -> None:
    """Runs a command. Raises CalledProcessError if it fails."""
    subprocess.run(command, check=True)


if __name__ == "__main__":
    {"bundle": make_bundle, "trial": make_trial}[sys.argv[1]](Path(sys.argv[2]))
