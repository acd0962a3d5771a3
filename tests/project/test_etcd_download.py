"""Tests that the installer of the tests falls back to the etcd project's builds."""

import shutil
import subprocess
import sys
from importlib import import_module

import pytest

from dcos_etcd._servers import install
from support.etcd.mirror import serve_mirror
from support.needs import needs
from support.paths import ROOT

pytestmark = needs("programs")


@pytest.fixture
def mirror(tmp_path):
    with serve_mirror(tmp_path / "mirror") as mirror:
        yield mirror


@pytest.fixture
def tool(mirror, tmp_path, monkeypatch):
    """The installer on a machine without Debian's archive and without Go, such as a plain Ubuntu."""
    monkeypatch.syspath_prepend(ROOT / "tools")
    module = import_module("etcd_binaries")

    def lack(_directory):
        raise module.UnavailableError("not on this machine")

    for fetcher in ("debian_fetcher", "go_fetcher"):
        monkeypatch.setattr(module, fetcher, lambda _: lack)
    monkeypatch.setattr(install, "OFFICIAL_DOWNLOADS", mirror.url)
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setenv("DCOS_ETCD_BINARIES", str(tmp_path / "cache"))
    monkeypatch.setattr("sys.argv", ["etcd_binaries.py", "--require-all"])
    return module


@pytest.fixture
def published(mirror):
    """The archives by their versions."""
    return {version: mirror.publish(version) for version in install.TESTED_RELEASES.values()}


def test_unpacks_the_binaries(tool, published, tmp_path):
    assert tool.main() == 0

    installed = sorted(path.parts[-2:] for path in tmp_path.glob("cache/*/*"))
    assert installed == [(version, name) for version in published for name in ("etcd", "etcdctl", "etcdutl")]


def test_refuses_an_archive_with_another_hash(tool, published, tmp_path, capsys):
    published["3.4.23"].write_bytes(published["3.4.23"].read_bytes() + bytes(512))

    assert tool.main() == 1

    assert "is corrupt: its SHA-256" in capsys.readouterr().out
    assert not (tmp_path / "cache/3.4.23").exists()


def test_starts_on_a_fresh_clone(tmp_path):
    for folder in ("python", "tools"):
        shutil.copytree(ROOT / folder, tmp_path / folder, ignore=shutil.ignore_patterns("*.so", "__pycache__"))

    listed = subprocess.check_output(
        [sys.executable, "-I", "-S", tmp_path / "tools/etcd_binaries.py", "--list", "3.4"],
        env={"XDG_CACHE_HOME": str(tmp_path)},
        text=True,
    )

    assert listed.split() == ["etcd", "3.4.23", "MISSING"]
