"""Checks the wheels and the sdist in `dist/`, and tests them with every CPython on this machine.

    python tools/distributions.py check   # checks names, contents and metadata
    python tools/distributions.py test    # installs the wheel, builds and installs the sdist, and runs tests

Each test run has its own virtual environment with the distribution, its extras `completion` and `testing`, and the
dependency group `test`. The sdist is built in a virtual environment that has only pip.
"""

from __future__ import annotations

import email
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import zipfile
from pathlib import Path
from typing import NamedTuple

from packaging.metadata import Metadata
from packaging.utils import parse_sdist_filename, parse_wheel_filename

from licenses import CRATES, RUST_LIBRARY

ROOT = Path(__file__).parent.parent
DIST = ROOT / "dist"
PACKAGE = ROOT / "python" / "dcos_etcd"

OLDEST_PYTHON = (3, 15)

PRINT_VERSION = "import sys, sysconfig; print(*sys.version_info[:2], bool(sysconfig.get_config_var('Py_GIL_DISABLED')))"

STABLE_WHEEL = f"*-abi3-manylinux*_{platform.machine()}.whl"
"""The wheel for every CPython with a GIL on this machine."""

TESTS = [
    "project/test_public_api.py",
    "api/test_exceptions.py",
    "api/test_models.py",
    "snapshot/test_make_snapshot.py",
    "cli",
]
"""Tests that run with every CPython."""

CORE = re.compile(r"dcos_etcd/_core\.[\w-]+\.so")
"""The extension module in a wheel. Its name includes the ABI and the platform."""

NOT_IN_SDIST = re.compile(r"/(target|dist|\.venv|\.git|\.ci)/|\.so$|__pycache__")


class PythonInterpreter(NamedTuple):
    """An installed CPython."""

    version: tuple[int, int]
    free_threaded: bool
    path: Path

    def __str__(self) -> str:
        """The name of the program, such as `python3.15t`."""
        return f"python{self.version[0]}.{self.version[1]}{'t' if self.free_threaded else ''}"


def find_pythons() -> list[PythonInterpreter]:
    """Finds the supported CPythons on this machine, one of each version, oldest first."""
    names = [f"python3.{minor}{kind}" for minor in range(OLDEST_PYTHON[1], 20) for kind in ("", "t")]
    directories = [*map(Path, os.environ["PATH"].split(os.pathsep)), *Path.home().glob(".pyenv/versions/*/bin")]
    found: dict[tuple[tuple[int, int], bool], PythonInterpreter] = {}
    for path in [Path(sys.executable), *(directory / name for directory in directories for name in names)]:
        if not path.exists():
            continue
        result = subprocess.run([path, "-I", "-c", PRINT_VERSION], capture_output=True, text=True, check=False)
        if result.returncode == 0:
            major, minor, free_threaded = result.stdout.split()
            interpreter = PythonInterpreter((int(major), int(minor)), free_threaded == "True", path)
            found.setdefault((interpreter.version, interpreter.free_threaded), interpreter)
    return sorted(interpreter for interpreter in found.values() if interpreter.version >= OLDEST_PYTHON)


def dist_file(pattern: str) -> Path:
    """Returns the file in `dist` that matches the pattern; there must be exactly one."""
    [found] = DIST.glob(pattern)
    return found


# Checks


def check() -> None:
    """Checks every file in `dist`."""
    wheels = sorted(DIST.glob("*.whl"))
    assert dist_file(STABLE_WHEEL) in wheels
    for wheel in wheels:
        check_wheel(wheel)
    check_sdist(dist_file("*.tar.gz"))


def check_wheel(wheel: Path) -> None:
    """Checks name and metadata of a wheel, and that it contains the package and nothing else."""
    project, version, _, tags = parse_wheel_filename(wheel.name)
    assert project == "dcos-etcd"
    check_c_library(wheel, {tag.platform for tag in tags})
    info = f"dcos_etcd-{version}.dist-info"
    with zipfile.ZipFile(wheel) as opened:
        names = set(opened.namelist())
        check_metadata(opened.read(f"{info}/METADATA"))
        scripts = opened.read(f"{info}/entry_points.txt").decode()
        check_licenses(opened.read(f"{info}/licenses/{CRATES.name}").decode())
    modules = {
        f"dcos_etcd/{path.relative_to(PACKAGE)}"
        for pattern in ("*.py", "*.pyi", "py.typed")
        for path in PACKAGE.rglob(pattern)
    }
    modules.add("dcos_etcd/commit.txt")
    core = set(filter(CORE.fullmatch, names))
    metadata = {name for name in names if name.startswith(f"{info}/")}
    libraries = {name for name in names if name.startswith("dcos_etcd.libs/")}
    assert len(core) == 1, f"{wheel.name}: extension modules: {core}"
    assert names == modules | core | metadata, f"{wheel.name}: {names ^ (modules | core | metadata)}"
    assert not libraries
    assert {f"{info}/licenses/LICENSE", f"{info}/RECORD"} <= metadata
    assert "dcos-etcdctl=dcos_etcd.cli:main" in scripts.replace(" ", "")
    print(f"{wheel.name}: {len(names)} files, {wheel.stat().st_size / 1e6:.1f} MB")


def check_licenses(text: str) -> None:
    """Checks that each crate that Cargo links into the module is listed with a license."""
    command = ["cargo", "tree", "--locked", "--features=python", "--edges=normal,no-proc-macro", "--prefix=none"]
    linked = set(re.findall(r"^(\S+) v(\S+)", subprocess.check_output(command, cwd=ROOT, text=True), re.MULTILINE))
    assert linked
    missing = [f"{name} {version}" for name, version in linked if f"\n  {name} {version}\n" not in text]
    assert not missing, f"{CRATES.name} lacks {missing}"


def check_c_library(wheel: Path, platforms: set[str]) -> None:
    """Checks that a wheel works with glibc 2.17 or musl 1.2, and needs no other library."""
    if any(tag.startswith("musllinux_1_2_") for tag in platforms):
        # auditwheel can read such a wheel only on a distribution with musl.
        with zipfile.ZipFile(wheel) as opened, tempfile.TemporaryDirectory() as directory:
            [name] = filter(CORE.fullmatch, opened.namelist())
            core = opened.extract(name, directory)
            dynamic = subprocess.check_output(["readelf", "--dynamic", core], text=True)
        assert re.findall(r"\(NEEDED\).*\[(.+)\]", dynamic) == ["libc.so"], f"{wheel.name}: {dynamic}"
        return
    command = [sys.executable, "-m", "auditwheel", "show", str(wheel)]
    report = " ".join(subprocess.check_output(command, text=True).split())
    [oldest] = re.findall(r'is consistent with the following platform tag: "(\w+)"', report)
    assert oldest.startswith("manylinux_2_17_"), f"{wheel.name}: {report}"
    assert oldest in platforms


def check_sdist(sdist: Path) -> None:
    """Checks name and metadata of the sdist, and that it contains the sources and no build output."""
    _, version = parse_sdist_filename(sdist.name)
    top = f"dcos_etcd-{version}"
    with tarfile.open(sdist) as opened:
        names = {member.name for member in opened.getmembers() if member.isfile()}
        about = opened.extractfile(f"{top}/PKG-INFO")
        assert about is not None
        check_metadata(about.read())
    required = {"Cargo.toml", "Cargo.lock", "pyproject.toml", "README.md", "CHANGELOG.md", "LICENSE", "src/lib.rs"}
    required |= {"tools/build_backend.py", "python/dcos_etcd/commit.txt"}
    required |= {str(path.relative_to(ROOT)) for path in PACKAGE.rglob("*.py*") if path.suffix != ".pyc"}
    assert {f"{top}/{name}" for name in required} <= names, {f"{top}/{name}" for name in required} - names
    assert [name for name in names if NOT_IN_SDIST.search(name)] == []
    print(f"{sdist.name}: {len(names)} files, {sdist.stat().st_size / 1e6:.1f} MB")


def check_metadata(text: bytes) -> None:
    """Checks the metadata that PyPI shows, and the dependencies."""
    about = Metadata.from_email(text, validate=True)
    parsed = email.message_from_bytes(text)
    assert about.name == "dcos-etcd"
    assert str(about.license_expression) == "Apache-2.0"
    assert sorted(about.license_files or ()) == ["LICENSE", CRATES.name, RUST_LIBRARY.name]
    assert str(about.requires_python) == ">=3.15"
    assert (about.description_content_type or "").startswith("text/markdown")
    description = about.description or str(parsed.get_payload())
    assert description.startswith("# dcos-etcd")
    assert not re.search(r"\]\((?!https://)", description), "PyPI can't resolve a relative link"
    assert "Typing :: Typed" in (about.classifiers or [])
    always = [requirement for requirement in about.requires_dist or [] if requirement.marker is None]
    assert len(always) <= 3, f"too many dependencies without an extra: {always}"


# Tests


def test() -> None:
    """Builds a wheel from the sdist. Installs this wheel and the released one with each CPython, and runs the tests."""
    pythons = find_pythons()
    print("found:", *pythons)
    if not any(python.free_threaded for python in pythons):
        print("there is no free-threaded CPython on this machine, so its wheel is not tested")
    with tempfile.TemporaryDirectory(prefix="dcos-etcd-wheels-") as name:
        directory = Path(name)
        with_gil = [python for python in pythons if not python.free_threaded]
        built = build_sdist(with_gil[0], directory)
        for python in pythons:
            environment = make_environment(python, directory / str(python))
            for wheel in [dist_file(STABLE_WHEEL), built] if python in with_gil else free_threaded_wheels(python):
                install_and_test(python, environment, wheel)


def free_threaded_wheels(python: PythonInterpreter) -> list[Path]:
    """Returns the wheel for a free-threaded CPython, in a list."""
    return [dist_file(f"*-cp{python.version[0]}{python.version[1]}t-*.whl")]


def build_sdist(python: PythonInterpreter, directory: Path) -> Path:
    """Builds a wheel from the sdist in a new virtual environment. Returns its path."""
    environment = make_environment(python, directory / "build")
    started = time.monotonic()
    # The files in the sdist have an old time, so Cargo would reuse the project's code from the last build.
    target = ROOT / "target" / "sdist"
    clean = ["cargo", "clean", "--quiet", "--release", "--package=dcos-etcd", "--package=bbolt"]
    subprocess.run([*clean, f"--target-dir={target}"], cwd=ROOT, check=True)
    command = ["-m", "pip", "wheel", "--no-deps", "--wheel-dir", str(directory / "made"), str(dist_file("*.tar.gz"))]
    run(environment, *command, CARGO_TARGET_DIR=str(target))
    [wheel] = (directory / "made").glob("*.whl")
    print(f"{python}: {dist_file('*.tar.gz').name} -> {wheel.name} in {time.monotonic() - started:.0f} s", flush=True)
    return wheel


def make_environment(python: PythonInterpreter, directory: Path) -> Path:
    """Creates a virtual environment with the newest pip. Returns its interpreter."""
    subprocess.run([python.path, "-I", "-m", "venv", directory], check=True)
    interpreter = directory / "bin" / "python"
    run(interpreter, "-m", "pip", "install", "--quiet", "--upgrade", "pip")
    return interpreter


def install_and_test(python: PythonInterpreter, environment: Path, wheel: Path) -> None:
    """Installs a wheel and runs the tests in a copy, so that they can't import the source tree."""
    started = time.monotonic()
    group = f"--group={ROOT / 'pyproject.toml'}:test"
    run(environment, "-m", "pip", "install", "--quiet", f"{wheel}[completion,testing]", group)
    run(environment, "-m", "pip", "install", "--quiet", "--no-deps", "--force-reinstall", str(wheel))
    copy = environment.parent.parent / "source"
    shutil.rmtree(copy, ignore_errors=True)
    for name in ("tests", "docs", "deploy"):
        shutil.copytree(ROOT / name, copy / name, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", copy)
    tests = [str(copy / "tests" / name) for name in TESTS]
    output = run(environment, "-m", "pytest", "-q", "-p", "no:cacheprovider", *tests, directory=copy)
    imported = run(environment, "-c", "import dcos_etcd; print(dcos_etcd.__file__)")
    assert Path(imported.strip()).is_relative_to(environment.parent.parent), imported
    print(f"{python}: {wheel.name}: {output.splitlines()[-1]}, {time.monotonic() - started:.0f} s in all", flush=True)


def run(interpreter: Path, *arguments: str, directory: Path | None = None, **variables: str) -> str:
    """Runs an interpreter without the Python variables of this process. Returns its output; exits if it fails."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "VIRTUAL_ENV"))}
    done = subprocess.run(
        [interpreter, *arguments],
        cwd=directory or interpreter.parent,
        env={**kept, **variables},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        sys.exit(f"{interpreter} {' '.join(arguments)} exited with {done.returncode}:\n{done.stdout[-8000:]}")
    return done.stdout


if __name__ == "__main__":
    {"check": check, "test": test}[sys.argv[1]]()
