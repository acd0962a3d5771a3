from __future__ import annotations

import asyncio
import inspect
import pkgutil
import subprocess
import sys

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import run_program


def test_all_names_can_be_imported() -> None:
    for name in dcos_etcd.__all__:
        getattr(dcos_etcd, name)
    public = {name for name, value in vars(dcos_etcd).items() if name[0] != "_" and not inspect.ismodule(value)}

    assert public - {"TYPE_CHECKING", "annotations"} == {*dcos_etcd.__all__} - {"__version__", "aio"}


def test_the_names_that_pytest_adds_are_not_public(tmp_path):
    """pytest rewrites each module of an installed plugin, but not those of a development build."""
    (tmp_path / "conftest.py").write_text("import pytest\npytest.register_assert_rewrite('dcos_etcd')\n")
    (tmp_path / "test_names.py").write_text(
        "import dcos_etcd\n"
        "def test_names():\n"
        "    assert hasattr(dcos_etcd, '@py_builtins')\n"
        "    assert all(map(str.isidentifier, dcos_etcd.__all__))\n"
    )
    command = [sys.executable, "-B", "-m", "pytest", "--disable-plugin-autoload"]

    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("module", [dcos_etcd, dcos_etcd.aio], ids=["blocking", "aio"])
def test_annotations_name_the_result_and_not_the_task(module) -> None:
    for function, result in ((module.backup, dcos_etcd.BackupReport), (module.plan_backup, dcos_etcd.BackupPlan)):
        assert function.__annotations__["return"] == inspect.signature(function).return_annotation == result


def test_an_unknown_name_raises_attribute_error() -> None:
    with pytest.raises(AttributeError, match="no_such_name"):
        dcos_etcd.no_such_name  # noqa: B018


def test_all_names_have_a_docstring() -> None:
    assert [name for name in dcos_etcd.__all__ if not inspect.getdoc(getattr(dcos_etcd, name))] == []


def test_only_the_first_argument_is_positional() -> None:
    for name in ("backup", "verify", "status", "restore", "diagnose", "member_list", "open"):
        _, *options = inspect.signature(getattr(dcos_etcd, name)).parameters.values()
        assert {option.kind for option in options} == {inspect.Parameter.KEYWORD_ONLY}


def test_importing_the_package_imports_no_submodule() -> None:
    program = "import sys, dcos_etcd; sys.exit(sorted(m for m in sys.modules if m.startswith('dcos_etcd.')))"
    result = run_program(program)

    assert result.stderr == "[]\n"


def test_a_short_command_builds_only_its_own_models(tmp_path) -> None:
    make_snapshot(path := tmp_path / "a.db", {"key": "value"})
    program = f"""if True:
        import sys
        from dcos_etcd.cli import main
        main(["status", {str(path)!r}])
        sys.exit(str(sorted(m.rpartition(".")[2] for m in sys.modules if m.startswith("dcos_etcd.models."))))
    """

    assert (
        run_program(program).stderr
        == "['_convert', '_problems', 'arguments', 'cluster', 'needs', 'problem', 'snapshot']\n"
    )


def test_public_submodules_load_on_access() -> None:
    names = {module.name for module in pkgutil.iter_modules(dcos_etcd.__path__) if not module.name.startswith("_")}
    program = """
        import sys, dcos_etcd
        for name in sys.argv[1:]:
            vars(dcos_etcd).pop(name, None)  # an earlier module may have imported it
            assert getattr(dcos_etcd, name) is sys.modules[f"dcos_etcd.{name}"]
    """

    result = run_program(program, *sorted(names - {"pytest_plugin"}))

    assert (result.returncode, result.stderr) == (0, "")


@pytest.mark.parametrize("module", [dcos_etcd, dcos_etcd.aio], ids=["blocking", "aio"])
def test_a_misspelt_argument_is_blamed_on_a_public_function(module, tmp_path) -> None:
    functions = [(name, getattr(module, name)) for name in module.__all__]
    functions += inspect.getmembers(module.Repository(tmp_path))

    for name, function in functions:
        if inspect.isroutine(function) and not name.startswith("_"):
            assert function.__name__ == name
            # `record_in_background` passes its arguments to `record`.
            blamed = name.removesuffix("_in_background")
            with pytest.raises(TypeError, match=rf"^(\w+\.)?{blamed}\(\) got an unexpected keyword"):
                asyncio.run(function(misspelt=1))
