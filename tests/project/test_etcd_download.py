"""Tests the download of the etcd project's build, with a local copy of its layout."""

import hashlib
import platform
import runpy
import shutil
from pathlib import Path

import pytest

from support.etcd.releases import create_fake_releases
from support.paths import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("curl"), reason="the program curl is not installed")

TOOL = runpy.run_path(str(ROOT / "tools/etcd_binaries.py"))


@pytest.fixture
def published(tmp_path):
    tag = f"v{TOOL['read_pinned_version']('3.6')}"
    name = f"etcd-{tag}-linux-{'arm64' if platform.machine() == 'aarch64' else 'amd64'}"
    archive = Path(shutil.make_archive(tmp_path / tag / name, "gztar", create_fake_releases(tmp_path / "files", name)))
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    archive.with_name("SHA256SUMS").write_text(f"{'0' * 64}  etcd-{tag}-darwin-arm64.zip\n{digest}  {archive.name}\n")
    return archive


@pytest.mark.usefixtures("published")
def test_unpacks_the_binaries(tmp_path):
    TOOL["fetch_official"](tmp_path, tmp_path.as_uri())

    assert sorted(path.name for path in tmp_path.glob("etcd*")) == ["etcd", "etcdctl"]


def test_refuses_an_archive_with_another_hash(published, tmp_path):
    published.write_bytes(published.read_bytes() + bytes(512))

    with pytest.raises(TOOL["UnavailableError"], match="sha256sum exited with 1"):
        TOOL["fetch_official"](tmp_path, tmp_path.as_uri())

    assert not (tmp_path / "etcd").exists()
