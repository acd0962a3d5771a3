"""Tests of the guards of a build: before it compiles anything, and on the finished wheels."""

import subprocess
import zipfile
from importlib import import_module

import pytest

from support.command_line import run_program
from support.paths import ROOT


@pytest.mark.parametrize(("system", "status"), [("darwin", 1), ("win32", 1), ("linux", 0)])
def test_other_systems_are_sent_to_the_image(system, status):
    program = "import subprocess, sys; _, sys.path[0], sys.platform = sys.argv; import build_backend"

    done = run_program(program, ROOT / "tools", system)

    assert (done.returncode, "docker build" in done.stderr) == (status, status != 0), done.stderr


def test_a_musl_wheel_may_need_only_the_c_library(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "tools")
    check_c_library = import_module("distributions").check_c_library

    def check_module_with(*libraries):
        link = ["cc", "-shared", "-nostdlib", "-Wl,--no-as-needed", "-o"]
        for library in libraries:
            subprocess.run([*link, library, "-x", "c", "/dev/null"], cwd=tmp_path, check=True)
        subprocess.run([*link, "core", *libraries], cwd=tmp_path, check=True)
        with zipfile.ZipFile(tmp_path / "musl.whl", "w") as wheel:
            wheel.writestr("dcos_etcd/_core.pyi", "")
            wheel.write(tmp_path / "core", "dcos_etcd/_core.abi3-x86_64-linux-musl.so")
        check_c_library(tmp_path / "musl.whl", {"musllinux_1_2_x86_64"})

    check_module_with("libc.so")
    with pytest.raises(AssertionError, match="libgcc_s"):
        check_module_with("libc.so", "libgcc_s.so.1")
