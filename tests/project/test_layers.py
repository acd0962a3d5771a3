"""Tests that a source file imports only its own layer and lower ones; see docs/development/design.md."""

from __future__ import annotations

import ast
import graphlib
import re
from functools import partial
from pathlib import Path
from typing import get_args

import pytest

from dcos_etcd._cluster.findings import FINDINGS
from dcos_etcd.models.setup import Kind
from support.paths import ROOT
from support.problems import CLASSES, FAILURES, search

PACKAGE = ROOT / "python" / "dcos_etcd"
SOURCES = ROOT / "src"


RUST_LAYERS = re.findall(r"^mod (\w+);", (SOURCES / "lib.rs").read_text(encoding="utf-8"), re.MULTILINE)
"""The folders of `src`, lowest first."""

# The only folders and files that may use these crates.
CRATE_USERS = {
    "pyo3": ("python",),
    "etcd_client": ("client", "commands/backup", "commands/diagnose"),
    "arrow_array": ("python/arrow.rs",),
    "arrow_schema": ("python/arrow.rs",),
    "tonic": ("client", "commands/backup", "commands/diagnose"),
    "tokio": (
        "client",
        "commands/backup",
        "commands/diagnose",
        "commands/ping.rs",
        "commands/record",
        "python/work.rs",
        "storage/cloud",
    ),
    "object_store": ("storage/cloud",),
}

OFFLINE = ("repository", "commands/restore")
"""Folders that must work while etcd is down, so they don't use `client`."""


def list_rust_files() -> list[Path]:
    return sorted(path for path in SOURCES.rglob("*.rs") if path != SOURCES / "lib.rs")


def is_rust_test(path: Path) -> bool:
    return "tests" in path.relative_to(SOURCES).with_suffix("").parts


def strip_tests_and_comments(text: str) -> str:
    text = re.sub(r"//[^\n]*", "", text)
    return re.split(r"#\[cfg\((?:test|all\(test)[^\n]*\n\s*(?:pub\S* )?mod \w+ \{", text)[0]


def find_used_modules(text: str) -> set[str]:
    """Finds the modules in paths such as `crate::a` and `crate::{a, b::c}`."""
    used = set(re.findall(r"\bcrate::(\w+)", text))
    for group in re.findall(r"\bcrate::\{((?:[^{}]|\{[^{}]*\})*)\}", text):
        flat = re.sub(r"\{[^{}]*\}", "", group)
        used |= {part.strip().split("::")[0] for part in flat.split(",") if part.strip()}
    # lib.rs re-exports these types from `base`.
    return {{"Error": "base", "Result": "base"}.get(name, name) for name in used}


def get_allowed_modules(name: str) -> set[str]:
    allowed = set(RUST_LAYERS[: RUST_LAYERS.index(name.partition("/")[0]) + 1])
    return allowed - {"client"} if name.startswith(OFFLINE) else allowed


def test_rust_files_use_only_allowed_modules_and_crates() -> None:
    wrong = []
    for path in list_rust_files():
        if is_rust_test(path):
            continue
        name, text = path.relative_to(SOURCES).as_posix(), strip_tests_and_comments(path.read_text(encoding="utf-8"))
        wrong += [(name, used) for used in find_used_modules(text) - get_allowed_modules(name)]
        for crate, users in CRATE_USERS.items():
            if re.search(rf"\b{crate}::|#\[{crate}\b", text) and not name.startswith(users):
                wrong.append((name, crate))

    assert wrong == []


def test_find_used_modules_reads_all_forms_of_paths() -> None:
    text = """
    use crate::base::error::{Error, Result};
    use crate::{Error, snapshot::{self, file}, storage};
    // use crate::comment;
    fn f() { crate::member::bootstrap() }
    #[cfg(test)]
    mod tests { use crate::python; }
    """

    assert find_used_modules(strip_tests_and_comments(text)) == {"base", "snapshot", "storage", "member"}


# Layers of the Python package, lowest first, as in docs/development/design.md. Imports within a layer form no circle.
PYTHON_LAYERS = (
    {"_base", "_core", "exceptions"},
    {"models", "_calls", "kubernetes"},
    {"_machine"},
    {"_commands", "_servers"},
    {"_cluster"},
    {"aio", "dcos"},
    {"cli", "__main__"},
    {"testing", "pytest_plugin"},
)


# Only type checkers follow this import, for `JobError.report`.
JOB_ERROR = ("dcos_etcd.exceptions", "dcos_etcd.models.job")


def list_python_files() -> list[Path]:
    return sorted(path for path in PACKAGE.rglob("*.py") if path != PACKAGE / "__init__.py")


def find_imports(source: str, modules: set[str]) -> set[str]:
    """Finds the imported modules of the package, also inside functions and for type checking."""
    imported = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom):
            assert not node.level, f"relative import of {node.module}"
            names = (f"{node.module}.{alias.name}" for alias in node.names)
            imported |= {name if name in modules else node.module for name in names}
        elif isinstance(node, ast.Import):
            imported |= {alias.name for alias in node.names}
    return imported & modules


@pytest.fixture(scope="module")
def imports() -> dict[str, set[str]]:
    paths = {
        ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__"): path
        for path in list_python_files()
    }
    return {name: find_imports(path.read_text(encoding="utf-8"), set(paths)) for name, path in paths.items()}


def test_python_files_import_no_higher_layer(imports) -> None:
    def layer(module):
        return next(number for number, names in enumerate(PYTHON_LAYERS) if module.split(".")[1] in names)

    upward = [(name, one) for name, used in imports.items() for one in used if layer(one) > layer(name)]
    assert upward == [("dcos_etcd._commands.route", "dcos_etcd._cluster.fleet.tunnel"), JOB_ERROR]


def find_circle(imports: dict[str, set[str]], excused: dict[str, set[str]]) -> list[str]:
    """Returns files or folders that import each other.

    A folder imports all that its files import, except for `excused`. For files, each import counts.
    """
    graph = graphlib.TopologicalSorter()
    for module, used in imports.items():
        for other in used:
            graph.add(module, other)
            if other in excused.get(module, ()):
                continue
            parts, other_parts = module.split("."), other.split(".")
            for depth in range(1, min(len(parts), len(other_parts)) + 1):
                if parts[:depth] != other_parts[:depth]:
                    graph.add("/".join(parts[:depth]), "/".join(other_parts[:depth]))
                    break
    try:
        graph.prepare()
    except graphlib.CycleError as error:
        return sorted(set(error.args[1]))
    return []


def test_find_circle_sees_folders_whose_files_form_none() -> None:
    assert find_circle({"p.a.x": {"p.b.y"}, "p.b.z": {"p.a.w"}}, {}) == ["p/a", "p/b"]
    assert find_circle({"p.a.x": {"p.b.y"}, "p.b.z": {"p.b.y"}}, {}) == []


def test_an_excused_import_hides_no_circle_of_files() -> None:
    excused = {"p.a.x": {"p.b.y"}}

    assert find_circle(excused | {"p.b.y": {"p.a.w"}}, excused) == []
    assert find_circle(excused | {"p.b.y": {"p.a.x"}}, excused) == ["p.a.x", "p.b.y"]


BACK_IMPORTS = {
    # Commands reach containers through agents, and agents examine their members with commands.
    "dcos_etcd._commands.route": {"dcos_etcd._cluster.fleet.tunnel"},
    # `drill` starts such a cluster, which gets its keys through these two commands.
    "dcos_etcd._servers.cluster": {"dcos_etcd._commands.put_back", "dcos_etcd._commands.restore"},
    # This file is a part of `_base`, but has a public name.
    "dcos_etcd.exceptions": {"dcos_etcd._base.errors", JOB_ERROR[1]},
    # A report prints itself, and this one can have Kubernetes objects as values.
    "dcos_etcd.models.comparison": {"dcos_etcd.kubernetes._values"},
}
"""Imports that may close a circle of folders, but none of files."""


def test_python_files_and_folders_import_each_other_in_no_circle(imports) -> None:
    assert find_circle(imports, BACK_IMPORTS) == []


CLUSTER_PARTS = {
    "findings": set(),
    "judge": set(),
    "examine": {"judge"},
    "advice": {"judge"},
    "fleet": {"judge", "examine"},
    **{command: {"judge", "examine", "advice", "fleet"} for command in ("diagnose", "recover", "replace", "defrag")},
    "agent": {"examine", "fleet", "recover", "replace"},
}
"""The parts of `_cluster`, and the others that each may import."""


def test_evidence_flows_one_way_and_no_command_imports_another(imports) -> None:
    def find_part(module):
        return module.split(".")[2] if module.startswith("dcos_etcd._cluster.") else None

    wrong = []
    for name, used in imports.items():
        if part := find_part(name):
            wrong += [
                (name, other)
                for other in used
                if find_part(other) not in {None, part, "findings", *CLUSTER_PARTS[part]}
            ]

    assert wrong == []


def test_only_platforms_and_discovery_ask_for_the_kind_of_a_platform() -> None:
    kinds = "|".join(get_args(Kind))
    question = re.compile(rf"""(setup|controls)\.(kind|manifest)\b|\.kind\b.*"({kinds})"|rancher\.UNITS""")
    module = re.compile(r"_machine\.platforms\.(?!base|controls|registry|unknown|wording)")
    files = [path for path in list_python_files() if path.parent.name not in ("platforms", "discovery")]
    lines = [line for path in files for line in path.read_text(encoding="utf-8").splitlines()]

    assert question.search('if found.kind == "k3s":')
    assert [line for line in lines if question.search(line) or module.search(line)] == []


def test_few_lines_outside_of_platforms_and_transports_ask_for_containers() -> None:
    question = re.compile(r"access\.runtime|hosting\.find\(|if container\b|name_members_option\(\) [=!]=")
    files = [path for path in list_python_files() if path.parent.name not in ("platforms", "discovery", "fleet")]
    asking = [path.name for path in files for _ in question.findall(path.read_text(encoding="utf-8"))]

    assert sorted(asking) == ["agent.py", "agent.py", "all_members.py", "commands.py"]


def test_only_the_judge_makes_steps() -> None:
    making = [path for path in list_python_files() if re.search(r"\bStep\(", path.read_text(encoding="utf-8"))]

    assert {path.parent.name for path in making if "_cluster" in path.parts} == {"judge"}


def test_compared_ids_of_findings_are_in_the_table() -> None:
    files = [*PACKAGE.glob("_cluster/**/*.py"), *PACKAGE.glob("dcos/*.py")]
    pattern = re.compile(r'(?:\.id (?:[=!]=|in|not in) \(?|Problem\()((?:"[a-z-]+",? ?)+)')
    found = " ".join(ids for path in files for ids in pattern.findall(path.read_text(encoding="utf-8")))

    # The operator asks for a replacement, so its problem is no finding.
    assert set(re.findall("[a-z-]+", found)) - FINDINGS.keys() - CLASSES.keys() == {"replacement"}


TEXT_FIELDS = {
    "advice",
    "changes",
    "detail",
    "evidence",
    "failure",
    "message",
    "read_error",
    "reason",
    "steps",
    "warnings",
}
"""Fields in which the core sends sentences."""

SEARCHES = {
    "endswith", "find", "findall", "fullmatch", "index", "match", "partition", "removeprefix", "removesuffix",
    "replace", "rpartition", "search", "startswith", "sub",
}  # fmt: skip


def is_core_text(node: ast.expr) -> bool:
    return (isinstance(node, ast.Attribute) and node.attr in TEXT_FIELDS) or ast.unparse(node) == "str(error)"


def find_text_searches(source: str, *, with_equality: bool = False) -> list[str]:
    """Finds expressions that search such a field or an error. A search through another variable is not found."""
    found = []
    for node in ast.walk(ast.parse(source)):
        searched = []
        if isinstance(node, ast.Compare) and isinstance(node.ops[0], ast.In | ast.NotIn):
            searched = node.comparators
        elif isinstance(node, ast.Compare) and with_equality and not isinstance(node.ops[0], ast.Is | ast.IsNot):
            searched = [node.left, *node.comparators]
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in SEARCHES:
            searched = [node.func.value, *node.args]
        if any(map(is_core_text, searched)):
            found.append(ast.unparse(node))
    return found


def test_python_does_not_search_the_messages_of_the_core() -> None:
    searches = ["'add' in one.advice", "error.message.replace('a', 'b')", "re.search('a', str(error))"]
    assert find_text_searches("\n".join([*searches, "print(error.message)"])) == searches

    sources = {path: path.read_text(encoding="utf-8") for path in list_python_files()}
    assert [(path.name, found) for path, source in sources.items() for found in find_text_searches(source)] == []


def test_revert_decides_by_no_text_of_a_step() -> None:
    find = partial(find_text_searches, with_equality=True)
    decisions = ["step.detail == TEXT", "step.detail.endswith(TEXT)"]
    assert find("\n".join([*decisions, "step.code == 'final'"])) == decisions

    files = [*PACKAGE.glob("_commands/revert/*.py"), PACKAGE / "models/revert.py", PACKAGE / "cli/_commands/revert.py"]
    assert [(path.name, found) for path in files for found in find(path.read_text(encoding="utf-8"))] == []


WARNING_FILES = (
    "_commands/backup.py", "_commands/check.py", "_commands/ping.py", "_commands/prune.py", "_commands/record.py",
    "_commands/retention.py", "_commands/route.py", "_commands/job/*.py", "_calls/recipients.py", "dcos/_backup.py",
    "cli/_commands/backup.py", "cli/_commands/check.py", "cli/_commands/prune.py", "cli/_commands/record.py",
    "cli/_job.py", "cli/_local_member.py", "cli/_ping.py", "cli/_reload.py", "cli/_repository.py", "cli/_parsing/*.py",
)  # fmt: skip
"""The files of `backup`, the job, `record`, `check` and `prune`."""


def read_warning_files() -> dict[Path, str]:
    files = [sorted(PACKAGE.glob(pattern)) for pattern in WARNING_FILES]
    assert all(files)
    return {path: path.read_text(encoding="utf-8") for found in files for path in found}


def test_the_job_and_its_commands_do_not_even_compare_a_message() -> None:
    find = partial(find_text_searches, with_equality=True)
    assert find("one.message == TEXT") == ["one.message == TEXT"]

    assert [(path.name, found) for path, source in read_warning_files().items() for found in find(source)] == []


def is_passed_on(node: ast.expr) -> bool:
    """Returns whether an expression is only the warnings of a report."""
    return bool(re.fullmatch(r"\w+\.warnings", ast.unparse(node)))


def find_bare_warnings(source: str) -> list[str]:
    """Finds the calls that print, log, issue or report a warning that `make_problem` has not made."""
    found = []
    for call in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)):
        name, first = ast.unparse(call.func), ast.unparse(call.args[0]) if call.args else None
        passed = [keyword.value for keyword in call.keywords if keyword.arg == "warnings"]
        passed += call.args if name == "print_warnings" else []
        if (
            name in ("issue_warnings", "log.notice", "log.warning", "warn_caller", "warnings.warn", "Problem")
            or (name == "print_stderr" and first == "'warning'")
            or not all(map(is_passed_on, passed))
        ):
            found.append(ast.unparse(call))
    return found


def test_no_warning_of_the_job_and_its_commands_lacks_an_id() -> None:
    bare = [
        "log.warning('job', text)",
        "print_stderr('warning', text)",
        "print_warnings([text])",
        "issue_warnings([text])",
        "replace(report, warnings=(text, *report.warnings))",
    ]
    assert find_bare_warnings("\n".join([*bare, "print_warnings(report.warnings)"])) == bare

    sources = read_warning_files()
    assert [(path.name, found) for path, source in sources.items() for found in find_bare_warnings(source)] == []


def test_the_ids_of_warnings_are_in_the_table() -> None:
    makers = r'(?:make_problems?|make_risk|print_warning|\._?warn|\.doubt)\(\s*"([a-z0-9-]+)",'
    assert set(search(makers, "python/dcos_etcd/**/*.py")) <= CLASSES.keys()


def test_each_id_of_the_table_is_used() -> None:
    table = (ROOT / "src/base/problem/table.rs").read_text(encoding="utf-8")
    in_rust = set(search(r"ProblemId::(\w+)", "src/**/*.rs"))
    in_python = {*search(r'"([a-z0-9-]+)"', "python/dcos_etcd/**/*.py"), *FAILURES}
    rows = re.findall(r'(\w+) = "([a-z0-9-]+)",', table)

    assert [name for variant, name in rows if variant not in in_rust and name not in in_python] == []


def test_no_file_imports_a_test_file() -> None:
    imports = re.compile(r"^(?:from [\w.]+ import |from |import )(?:\w+\.)*(?:test_\w+|conftest)\b", re.MULTILINE)
    files = (path for folder in ("tests", "benches", "fuzz", "tools") for path in (ROOT / folder).rglob("*.py"))

    assert [path for path in files if imports.search(path.read_text(encoding="utf-8"))] == []
