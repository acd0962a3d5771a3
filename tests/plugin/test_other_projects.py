"""The installed plugin must not break the tests of other projects."""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path
from textwrap import dedent

import pytest

import dcos_etcd
from support.etcd.releases import create_fake_releases

OTHER_PLUGIN = """
    import pytest

    def pytest_addoption(parser):
        parser.getgroup("etcd").addoption("--etcd-version", default="theirs")

    @pytest.fixture
    def etcd():
        return "theirs"
"""


class Project:
    """A directory with tests, and a Python that has only pytest, this package and the plugins of the project."""

    def __init__(self, path):
        self.path = path
        self.write("pytest.ini", "[pytest]\naddopts = --strict-markers -W error")
        self.write("site/dcos_etcd-1.dist-info/METADATA", "Name: dcos-etcd\nVersion: 1")
        self.write("site/dcos_etcd-1.dist-info/RECORD", "dcos_etcd/__init__.py,,")
        self.write("site/dcos_etcd-1.dist-info/entry_points.txt", "[pytest11]\ndcos_etcd = dcos_etcd.pytest_plugin")
        (path / "site/dcos_etcd").symlink_to(Path(dcos_etcd.__file__).parent)
        for package in Path(sysconfig.get_path("purelib")).iterdir():
            if not package.name.startswith("dcos_etcd") and (
                package.suffix != ".dist-info" or "pluggy" in package.name
            ):
                (path / "site" / package.name).symlink_to(package)

    def write(self, name, text):
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(dedent(text))

    def run(self, *args, before=""):
        program = f"{before}\nimport pytest\nraise SystemExit(pytest.main())"
        done = subprocess.run(
            [sys.executable, "-S", "-c", program, "-o", "norecursedirs=site", *args],
            cwd=self.path,
            env={**os.environ, "PYTHONPATH": str(self.path / "site")},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path / "project")


def test_fixtures_work_after_an_early_import(project):
    project.write(
        "test_it.py",
        """
        import pytest

        @pytest.mark.etcd(members=[1])
        def test_it(etcd, pytestconfig):
            etcd.put("/a", "1")
            assert etcd.get("/a") == "1"
            assert pytestconfig.getoption("--etcd-bin") == []

        @pytest.mark.etcd(members=[1, 3])
        @pytest.mark.parametrize("etcd_members", [5])
        def test_own_parameter(etcd_members):
            assert etcd_members == 5
        """,
    )

    assert "2 passed" in project.run(before="import dcos_etcd").stdout


def test_hooks_can_read_the_options_that_were_not_given(project):
    project.write(
        "conftest.py",
        """
        def pytest_configure(config):
            print("options:", config.getoption("--etcd-bin"), config.option.etcd_version)
        """,
    )
    project.write("test_it.py", "def test_it(): pass")

    assert "options: [] []" in project.run().stdout


def test_names_of_the_project_and_of_other_plugins_win(project):
    project.write("other.py", OTHER_PLUGIN)
    project.write("conftest.py", "def pytest_addoption(parser): parser.addoption('--etcd-bin', default='none')")
    project.write(
        "test_it.py",
        """
        import pytest

        @pytest.mark.etcd("their", own="arguments")
        def test_it(etcd, pytestconfig):
            assert (etcd, pytestconfig.option.etcd_version, pytestconfig.option.etcd_bin) == ("theirs", "theirs", "x")

        def test_their_options_are_not_ours(etcd_binaries):
            assert etcd_binaries.etcd.is_file()
        """,
    )

    assert "2 passed" in project.run("-p", "other", "--etcd-bin", "x").stdout
    assert "--etcd-version" in project.run("--help").stdout


def test_a_late_conftest_can_have_our_option_and_the_core_can_be_broken(project):
    project.write("a/b/conftest.py", "def pytest_addoption(parser): parser.addoption('--etcd-bin', default='none')")
    project.write("a/b/test_it.py", "def test_it(pytestconfig): assert pytestconfig.option.etcd_bin == 'none'")

    assert "1 passed" in project.run(before="import sys; sys.modules['dcos_etcd._core'] = None").stdout


def test_warns_if_the_directory_of_etcd_hides_the_settings(project, tmp_path):
    create_fake_releases(tmp_path / "bin", "3.5.9")
    project.write("tests/conftest.py", "def pytest_addoption(parser): parser.addoption('--own')")
    project.write("tests/test_it.py", "def test_it(etcd_binaries): assert etcd_binaries.version == '3.5.9'")

    done = project.run("--own=1", "--etcd-bin", str(tmp_path / "bin"))

    assert f"did not read {project.path}/pytest.ini: write --etcd-bin={tmp_path}/bin" in done.stderr
    assert project.run(f"--etcd-bin={tmp_path}/bin").stderr == ""
