"""Tests that a release has one number everywhere, and that a package names the right commit."""

import os
import re
import shutil
import subprocess
import sys

import pytest

import dcos_etcd
from dcos_etcd._base.commit import STAMP, find_commit
from support.paths import ROOT

PLACES = {
    "Cargo.toml pyproject.toml Cargo.lock fuzz/Cargo.lock": r'name = "dcos-etcd"\nversion = "(.+)"',
    "Dockerfile README.md deploy/*.yaml docs/install.md docs/guide/*.md": r"dcos-etcd[-:](\d+\.\d+\.\d+)",
    "CHANGELOG.md": r"(?s)\A.*?\n## (\d\S+)",
}


@pytest.mark.parametrize("patterns", PLACES)
def test_all_places_have_the_version(patterns):
    paths = [path for pattern in patterns.split() for path in ROOT.glob(pattern)]

    found = {(path.name, one) for path in paths for one in re.findall(PLACES[patterns], path.read_text("utf-8"))}

    assert {version for _, version in found} == {dcos_etcd.__version__}, found


def git(root, *arguments):
    command = ["git", "-C", root, "-c", "user.name=a", "-c", "user.email=a@example.com", *arguments]
    return subprocess.check_output(command, text=True, env={"PATH": os.environ["PATH"]}).strip()


@pytest.fixture
def package(tmp_path):
    """The package in a checkout that has only the files for the commit."""
    if not shutil.which("git"):
        pytest.skip("git is not on this machine")
    for name in ("tools/build_backend.py", "python/dcos_etcd/_base/commit.py", "Cargo.toml", ".gitignore"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(b"*.so\n" if name == ".gitignore" else (ROOT / name).read_bytes())
    (tmp_path / "python/dcos_etcd/_core.abi3.so").touch()
    for arguments in ("init -q", "add .", "commit -qm first"):
        git(tmp_path, *arguments.split())
    return tmp_path / "python/dcos_etcd"


def read_stamp(package):
    """Returns the stamp as a build sees it."""
    command = [sys.executable, package.parents[1] / "tools/build_backend.py", "cat", package / STAMP]
    return subprocess.check_output(command, text=True).strip()


def test_a_build_gets_the_current_commit(package, tmp_path):
    (package / STAMP).write_text("of a killed build")
    head = git(tmp_path, "rev-parse", "--short=10", "HEAD")

    assert (read_stamp(package), (package / STAMP).exists()) == (head, False)
    (package / "new.py").touch()
    assert read_stamp(package) == f"{head}-dirty"


def test_a_source_package_keeps_its_commit(package, tmp_path):
    shutil.rmtree(tmp_path / ".git")
    assert (read_stamp(package), find_commit(package)) == ("", None)

    (package / STAMP).write_text("0123456789\n")

    assert read_stamp(package) == find_commit(package) == "0123456789"


def test_a_checkout_follows_git(package, tmp_path):
    git(tmp_path, "commit", "--allow-empty", "-qm", "second")
    head = git(tmp_path, "rev-parse", "--short=10", "HEAD")
    assert find_commit(package) == head

    os.utime(package / "_core.abi3.so", (0, 0))

    assert find_commit(package) == f"{head}, with an older core"
