"""Runs tests with the built wheels, in other environments than this one."""

import subprocess
import sys

import pytest

from support.needs import needs
from support.paths import ROOT, TESTS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]


@needs("packages")
def test_the_wheel_and_the_sdist_work_in_clean_environments():
    assert subprocess.run([sys.executable, ROOT / "tools/distributions.py", "test"], check=False).returncode == 0


@needs("arm64", "releases")
def test_the_wheel_for_arm64_works_under_qemu():
    """The Python of these tests is emulated, and the etcd that it starts is not."""
    files = [TESTS / "project/arm64/calls.py", TESTS / "project/test_release_files.py"]
    command = [ROOT / "tools/arm64_python.sh", "-m", "pytest", "-p", "no_skips", "-p", "no:cacheprovider", *files]

    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0
