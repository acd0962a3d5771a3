"""Tests the download of the etcd project's build, with a local copy of its layout."""

import hashlib
import platform
import shutil
from importlib import import_module
from pathlib import Path

import pytest

from support.etcd.releases import create_fake_releases
from support.paths import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("curl"), reason="the program curl is not installed")


@pytest.fixture
def tool(tmp_path, monkeypatch):
    """The installer on a machine without Debian's archive and without Go, such as a plain Ubuntu."""
    monkeypatch.syspath_prepend(ROOT / "tools")
    module = import_module("etcd_binaries")

    def lack(_directory):
        raise module.UnavailableError

    for fetcher in ("debian_fetcher", "go_fetcher"):
        monkeypatch.setattr(module, fetcher, lambda _: lack)
    monkeypatch.setattr(module, "OFFICIAL_DOWNLOADS", tmp_path.as_uri())
    monkeypatch.setenv("DCOS_ETCD_BINARIES", str(tmp_path / "cache"))
    monkeypatch.setattr("sys.argv", ["etcd_binaries.py", "--require-all"])
    return module


@pytest.fixture
def published(tool, tmp_path):
    """The archives by their versions."""
    archives = {}
    for version in ("3.4.23", "3.5.30", *map(tool.read_pinned_version, ("3.6", "3.7"))):
        name = f"etcd-v{version}-linux-{'arm64' if platform.machine() == 'aarch64' else 'amd64'}"
        files = create_fake_releases(tmp_path / version, name)
        (files / name / "etcd").write_text(f"#!/bin/sh\necho etcd Version: {version}\n")
        archives[version] = archive = Path(shutil.make_archive(tmp_path / f"v{version}" / name, "gztar", files))
        digest = hashlib.sha256(archive.read_bytes()).hexdigest()
        archive.with_name("SHA256SUMS").write_text(f"{'0' * 64}  etcd-darwin-arm64.zip\n{digest}  {archive.name}\n")
    return archives


def test_unpacks_the_binaries(tool, published, tmp_path):
    assert tool.main() == 0

    installed = sorted(path.parts[-2:] for path in tmp_path.glob("cache/*/*"))
    assert installed == [(version, name) for version in published for name in ("etcd", "etcdctl")]


def test_refuses_an_archive_with_another_hash(tool, published, tmp_path, capsys):
    published["3.4.23"].write_bytes(published["3.4.23"].read_bytes() + bytes(512))

    assert tool.main() == 1

    assert "sha256sum exited with 1" in capsys.readouterr().out
    assert not (tmp_path / "cache/3.4.23").exists()
