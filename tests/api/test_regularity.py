"""Holds all public functions and result classes to the same rules. They are found by inspection."""

from __future__ import annotations

import argparse
import inspect
import pydoc
import re
import shutil
from collections import defaultdict
from types import SimpleNamespace
from typing import Unpack, get_origin

import pytest

import dcos_etcd
from dcos_etcd import Repository, aio, dcos, kubernetes
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser
from dcos_etcd.dcos import _options
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START

PUBLIC = {
    prefix + name: getattr(module, name)
    for prefix, module in (("", dcos_etcd), ("dcos.", dcos), ("kubernetes.", kubernetes))
    for name in module.__all__
}
CLASSES = {name: one for name, one in PUBLIC.items() if inspect.isclass(one) and not issubclass(one, BaseException)}
REPORTS = {name: one for name, one in CLASSES.items() if issubclass(one, ReportDisplay)}
FUNCTIONS = {name: one for name, one in PUBLIC.items() if inspect.isfunction(one)}
METHODS = {
    f"{owner}.{name}": method
    for owner, cls in CLASSES.items()
    for name, method in inspect.getmembers(cls, inspect.isfunction)
    if not name.startswith("_") and method.__module__.startswith("dcos_etcd")
}
PARAMETERS = {name: inspect.signature(one).parameters for name, one in (FUNCTIONS | METHODS).items()}


def list_takers(parameter):
    return {name for name, parameters in PARAMETERS.items() if parameter in parameters}


# Arguments

# The only names whose type differs between functions, apart from `None`.
SEVERAL_TYPES = {
    "deleted": "`put_back` also takes the revisions here, as released",
    "existing": "a DC/OS master always has a directory",
    "kind": "of a file, or of a Kubernetes object, as released",
    "name": "`plan_revert` and `manifests` take several",
    "namespace": "`plan_revert` takes several",
    "path": "`put_back` also takes an open snapshot",
    "progress": "a recovery and a defragmentation have their own events",
    "revision": "an open snapshot has no later data, and so no `latest`",
}


def test_one_name_has_one_type():
    types = defaultdict(set)
    for parameters in PARAMETERS.values():
        for one in parameters.values():
            if one.kind is not one.VAR_KEYWORD:
                types[one.name].add(str(one.annotation).removesuffix(" | None"))

    assert {name for name, found in types.items() if len(found) > 1} == set(SEVERAL_TYPES)


@pytest.mark.parametrize(
    ("name", "companions"),
    [
        ("discard_old", "existing"),
        ("deleted", "revisions"),
        ("recipients", "recipients_file"),
        ("at", "revision identity"),
        ("ssh", "hosts remote_command unit user progress"),
        ("tls", "endpoints user dial_timeout command_timeout"),
        ("endpoints", "tls"),
    ],
)
def test_arguments_come_together(name, companions):
    assert list_takers(name)
    assert [(one, other) for other in companions.split() for one in list_takers(name) - list_takers(other)] == []


def test_the_source_is_called_path():
    first = {name: next(iter(PARAMETERS[name].values())) for name in FUNCTIONS}

    assert {one.name for one in first.values() if "PathLike" in str(one.annotation)} == {"a", "path", "paths", "root"}


@pytest.mark.parametrize(
    ("options", "target", "fixed"),
    [
        (_options.BackupOptions, "backup", "path endpoints tls containers statefulset context image"),
        (_options.MemberListOptions, "member_list", "endpoints tls"),
        (
            _options.RestoreOptions,
            "restore",
            "path data_dir name initial_cluster existing copy_entries owner move_hooks accept dry_run",
        ),
    ],
)
def test_the_options_for_dcos_are_those_that_are_passed_on(options, target, fixed):
    assert set(options.__annotations__) == set(PARAMETERS[target]) - set(fixed.split())


def test_a_type_checker_knows_every_argument():
    rests = [one for parameters in PARAMETERS.values() for one in parameters.values() if one.kind is one.VAR_KEYWORD]

    assert {get_origin(one.annotation) for one in rests} == {Unpack}


def test_each_slow_function_is_also_a_coroutine():
    blocking = {name for name in FUNCTIONS if "." not in name} - {
        "open",
        "open_tunnel",
        "discover_access",
        "discover_member",
    }

    assert blocking == set(aio.__all__) - {"Repository", "apply"}
    assert [name for name in blocking if inspect.signature(getattr(aio, name)).parameters != PARAMETERS[name]] == []


# Paths


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    """A cluster whose repository has a backup with `/a/1`, `/a/2`, `/b/1` and `/c/1`, and the deletion of `/c/1`."""
    repository = Repository(tmp_path_factory.mktemp("repository"))
    with Cluster(1, extra_args=QUICK_START) as cluster:
        for key in ("/b/1", "/a/1", "/c/1", "/a/2"):
            cluster.put(key, "value")
        repository.backup(**cluster.access)
        with repository.record_in_background(**cluster.access):
            cluster.etcdctl("del", "/c/1")
        yield SimpleNamespace(repository=repository, cluster=cluster, access=cluster.access)


@pytest.fixture
def repository(recorded, tmp_path):
    return Repository(shutil.copytree(recorded.repository, tmp_path / "repository"))


# What each function needs besides its path, and what it then returns.
CALLS = {
    "backup": ({}, lambda report: report.path.parent.name == "snapshots"),
    "compare": ({}, lambda found: found.equal),
    "copy": ({"destination": "second"}, lambda report: report.copy.change_files > 0),
    "drill": ({"members": 1}, lambda result: result.revision == 6),
    "export": ({"file": "new.db"}, lambda report: report.revision == 6),
    "files": ({}, lambda report: report.path.parent.name == "snapshots"),
    "log": ({}, lambda log: log.has_times),
    "open": ({}, lambda snapshot: snapshot.revision == 6),
    "plan_backup": ({}, lambda plan: plan.is_repository),
    "plan_put_back": ({"prefix": "", "revision": 5}, lambda plan: len(plan) == 1),
    "plan_revert": ({"revisions": 6}, lambda plan: [step.key for step in plan.steps] == [b"/c/1"]),
    "put_back": ({"prefix": "/a/", "revision": 5}, lambda report: report.planned.unchanged == 2),
    "restore": ({"data_dir": "new"}, lambda report: report.revision == 6),
    "revert": ({"revisions": 2}, lambda report: report.ok and [step.action for step in report.ledger] == ["keep"]),
    "status": ({}, lambda status: status.revision == 6),
    "verify": ({}, lambda report: (report.status.revision, report.incr_revision) == (5, 6)),
}
# These need machines. They only pass their path on to the functions above, or to `export_snapshot`.
ON_MACHINES = {"dcos.backup", "dcos.plan_backup", "dcos.restore", "plan_recovery"}


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("name", sorted((list_takers("path") | list_takers("a")) & FUNCTIONS.keys() - ON_MACHINES))
def test_a_repository_is_a_path(name, repository, recorded, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    arguments, is_right = CALLS[name]
    access = recorded.access if "endpoints" in PARAMETERS[name] else {}

    assert is_right(FUNCTIONS[name](repository, **arguments, **access))


def test_a_repository_in_an_object_store_keeps_its_url(object_store, recorded):
    repository = Repository(f"{object_store.url}/regularity")
    report = dcos_etcd.backup(repository, **recorded.access)

    assert dcos_etcd.verify(repository).path == report.path
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.reset(repository)
        assert cluster.get("/a/1") == "value"


# Prefixes and limits


def read_restored(path, **options):
    dcos_etcd.restore(path, data_dir="restored", existing="discard", **options)
    with dcos_etcd.open("restored") as snapshot:
        return list(snapshot)


@pytest.fixture
def readers(repository, tmp_path, monkeypatch):
    """For each function with `prefix`, one that returns how many of the four keys it has chosen."""
    import pyarrow as pa  # noqa: PLC0415

    monkeypatch.chdir(tmp_path)
    path = repository.list().snapshots[-1].path

    def count_changes(**options):
        changes = []
        dcos_etcd.log(path, on_change=changes.append, **options)
        return len(changes)

    with dcos_etcd.open(path) as snapshot:
        yield {
            "compare": lambda **options: dcos_etcd.compare(path, snapshot.at_revision(1), **options).counts.removed,
            "log": count_changes,
            "restore": lambda **options: len(read_restored(path, **options)),
            "Snapshot.range": lambda **options: len(list(snapshot.range(**options))),
            "Snapshot.stats": lambda **options: snapshot.stats(**options).total.keys,
            "Snapshot.to_arrow": lambda **options: pa.table(snapshot.to_arrow(**options)).num_rows,
            "Snapshot.to_pandas": lambda **options: len(snapshot.to_pandas(**options)),
        }


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize(
    ("prefix", "count"), [(None, 4), ("", 4), (b"/a/", 2), (["/c/", "/a/"], 3), (("/a/", "/a/1"), 2), (["/a/", ""], 4)]
)
def test_a_prefix_has_one_meaning(readers, prefix, count):
    assert {name: read(prefix=prefix) for name, read in readers.items()} == dict.fromkeys(readers, count)


def test_an_empty_list_of_prefixes_is_refused(readers):
    for read in readers.values():
        with pytest.raises(dcos_etcd.InvalidArgumentError, match="the list is empty"):
            read(prefix=[])


@pytest.mark.parametrize("limit", [None, 0])
def test_no_limit_has_one_meaning(repository, limit):
    path = repository.list().snapshots[-1].path
    with dcos_etcd.open(path) as snapshot:
        assert len(list(snapshot.range(limit=limit))) == 4
        assert dcos_etcd.log(path, limit=limit) == dcos_etcd.log(path, limit=1000)
        # As released, 0 lets `compare` only count.
        assert len(dcos_etcd.compare(path, snapshot.at_revision(1), limit=limit).keys) == (4 if limit is None else 0)


# Results


def build(cls, **values):
    """Return a result that has only these attributes."""
    result = cls.__new__(cls) if issubclass(cls, list) else object.__new__(cls)
    for name, value in values.items():
        object.__setattr__(result, name, value)
    return result


def build_with_verdict(name, *, ok):
    diagnosis = build(dcos_etcd.Diagnosis, healthy=ok)
    values = {
        "Comparison": {"equal": ok},
        "CopyReport": {"missed": () if ok else ("corrupt",)},
        "Diagnosis": {"healthy": ok},
        "DrillResult": {"failure": None if ok else "damaged"},
        "FilesReport": {"files": (), "directory": None, "missed": () if ok else ("/key: denied",)},
        "JobReport": {
            "backup": None,
            "copy": None,
            "prune": None,
            "check": None,
            "earlier_events": (),
            "own_warnings": (),
            "strict": False,
            "failed_steps": () if ok else (dcos_etcd.FailedStep(step="prune", message="denied"),),
        },
        "Overview": {"repositories": [ok]},
        "PutBackReport": {
            "planned": SimpleNamespace(create=1, update=1, delete=0, held=0),
            "conflicts": (),
            "created": 1,
            "updated": 0,
            "deleted": 0,
            "already_correct": int(ok),
        },
        "RepositoryCheck": {"healthy": ok, "strict": False},
        "RepositoryVerification": {"backups": [SimpleNamespace(failure=None, checked="hash")] * ok, "failures": ()},
        "RevertReport": {"complete": ok},
        "dcos.Diagnostic": {"diagnosis": diagnosis},
    }
    return build(REPORTS[name], **values[name])


def has_verdict(cls):
    return any(
        hasattr(cls, name) or name in getattr(cls, "__dataclass_fields__", ())
        for name in ("healthy", "failure", "equal", "conflicts", "left", "missed", "failures", "failed_steps")
    )


@pytest.mark.parametrize("ok", [True, False])
@pytest.mark.parametrize("name", [name for name, cls in REPORTS.items() if has_verdict(cls)])
def test_a_verdict_is_in_ok_and_is_the_truth_of_its_result(name, ok):
    result = build_with_verdict(name, ok=ok)

    assert result.ok is bool(result) is ok


RISK = dcos_etcd.Problem(id="other-data", severity="risk", message="")
INEXACT = build(dcos_etcd.Salvage, is_exact=False)
# The other reports: attributes with which each is `ok`, and those of which each makes it fail.
FLAWS = {
    "BackupList": {"damaged": ((), [1]), "failed_drills": ((), [1]), "snapshots": ((), [SimpleNamespace(problem="x")])},
    "BackupPlan": {"include_error": (None, "/key: denied")},
    "ChangeLog": {"problems": ((), [dcos_etcd.Problem(id="changes-damaged", severity="note", message="")])},
    "DataDirInspection": {"exists": (True, False), "defects": ((), [1])},
    "DefragReport": {"alarm": ("cleared", "active")},
    "PutBackPlan": {"_refusals": ((), [1]), "_held": ((), [1])},
    "RecoveryPlan": {"problems": ((), [RISK]), "salvage": (None, INEXACT)},
    "ReplacementPlan": {"problems": ((), [RISK])},
    "RevertPlan": {"steps": ([SimpleNamespace(action="create")], [SimpleNamespace(action="conflict")])},
    "kubernetes.ObjectHistory": {"errors": ((), [1])},
}


@pytest.mark.parametrize("name", [name for name, cls in REPORTS.items() if not has_verdict(cls)])
def test_each_report_is_ok_unless_it_has_a_flaw(name):
    cls, flaws = REPORTS[name], FLAWS.get(name, {})
    good = {attribute: value for attribute, (value, _) in flaws.items()}
    good |= {"dry_run": False} if name == "DefragReport" else {}

    assert build(cls, **good).ok is True
    assert [one for one, (_, bad) in flaws.items() if build(cls, **good | {one: bad}).ok is not False] == []


@pytest.mark.parametrize("ok", [True, False])
@pytest.mark.parametrize("name", [name for name, cls in CLASSES.items() if hasattr(cls, "ok")])
def test_the_truth_of_each_result_is_its_ok(name, ok, monkeypatch):
    cls = CLASSES[name]
    result = build(cls)
    if issubclass(cls, list):
        assert (result.ok, bool(result)) == (True, False)
        result.append(None)
        assert result
    else:
        monkeypatch.setattr(cls, "ok", ok)
        assert bool(result) is ok


def test_the_help_has_the_functions_and_no_classes():
    headings = re.findall("^[A-Z ]+$", pydoc.render_doc(dcos_etcd, renderer=pydoc.plaintext), re.MULTILINE)

    assert "FUNCTIONS" in headings
    assert "CLASSES" not in headings


def list_tables(cls):
    """Return the attributes that are tuples of public classes, apart from the warnings."""
    hints = {name: str(hint) for name, hint in inspect.get_annotations(cls).items() if name != "problems"}
    rows = {name: re.match(r"tuple\[(?:\w+\.)*(\w+), \.\.\.\]", hint) for name, hint in hints.items()}
    known = {name.rpartition(".")[2]: one for name, one in CLASSES.items()}
    return {name: known[row[1]] for name, row in rows.items() if row and row[1] in known and name[0] != "_"}


@pytest.mark.parametrize("cls", REPORTS.values(), ids=REPORTS)
def test_a_report_with_rows_has_to_pandas(cls):
    has_rows = list_tables(cls) or hasattr(cls, "__iter__") or "ReportTable(" in inspect.getsource(cls)

    assert hasattr(cls, "to_pandas") or not has_rows


@pytest.mark.parametrize(
    ("name", "table"),
    [
        (name, table)
        for name, cls in REPORTS.items()
        for table in list_tables(cls)
        if len(list_tables(cls)) > 1 or "table" in PARAMETERS.get(f"{name}.to_pandas", ())
    ],
)
def test_each_table_has_its_columns_even_without_rows(name, table):
    cls = REPORTS[name]
    result = cls() if issubclass(cls, list) else build(cls, **dict.fromkeys(list_tables(cls), ()))
    frame = result.to_pandas(table)

    fields = [field for field in inspect.get_annotations(list_tables(cls)[table]) if not field.startswith("_")]
    if (name, table) == ("Overview", "repositories"):
        fields = fields[:7]  # one row for each repository, without the nested results
    fields = ["warnings" if field == "problems" else field for field in fields]
    assert [field for field in fields if not any(column.startswith(field) for column in frame)] == []
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"use one of .*{table}"):
        result.to_pandas("warnings")


# Commands

# The functions that do the work of each command.
COUNTERPARTS = {
    "backup": "open_tunnel backup dcos.backup",
    "check": "Repository.check check",
    "copy": "copy",
    "defrag": "defrag",
    "diagnostic": "diagnose diagnose_member diagnose_all_members dcos.diagnostic",
    "diff": "compare",
    "drill": "drill",
    "export": "export",
    "files": "files",
    "get": "open Snapshot.range",
    "install-etcd": "install_etcd",
    "keys": "open Snapshot.range",
    "list": "Repository.list",
    "log": "log",
    "objects": "open Snapshot.kubernetes kubernetes.Cluster.list kubernetes.Cluster.history "
    "kubernetes.Cluster.manifests",
    "pin": "Repository.pin",
    "prune": "Repository.prune",
    "put-back": "put_back",
    "record": "Repository.record",
    "recover": "plan_recovery plan_resume plan_undo RecoveryPlan.apply",
    "replace-member": "plan_replacement ReplacementPlan.apply",
    "restore": "restore dcos.restore",
    "revert": "plan_revert",
    "serve": "open Snapshot.kubernetes kubernetes.Cluster.serve",
    "stats": "open Snapshot.stats",
    "status": "status",
    "unpin": "Repository.unpin",
    "verify": "verify Repository.verify",
}
# Flags that are an argument with another name, or a function or method.
OTHER_NAMES = {
    "all": "all_backups",
    "all_members": "diagnose_all_members",
    "all_namespaces": "namespace",
    **dict.fromkeys(("cacert", "cert", "key", "server_name"), "client_tls"),
    "expect": "expected_members",
    "from_env_file": "from_env",
    "history": "Snapshot.history",
    "html": "Diagnosis.to_html",
    "id": "recovery_id",
    "keys": "on_change",
    "manifests": "kubernetes.Cluster.manifests",
    "ping_url": "ping",
    "recipient": "recipients",
    "replace": "existing",
    "resume": "plan_resume",
    "salvage_base": "salvage",
    "undo": "plan_undo",
}
# Flags that choose what is printed, or whether the plan is applied.
OF_THE_SHELL = {
    "ask", "dry_run", "env_file", "help", "json", "output", "print_value_only", "quiet", "show_managed_fields",
    "verbose", "write_out", "yes",
}  # fmt: skip
# Flags that only change the printed text: decoded Kubernetes objects, and the advised commands.
FOR_THE_EYE = {
    "diff": {"encryption_config", "show_secrets"},
    "get": {"encryption_config", "show_secrets"},
    "log": {"all", "endpoints"},
}
# These commands reach no endpoint for their work. The flag only stops a user who believes that they do.
GUARDS = {"recover": {"endpoints"}, "replace-member": {"endpoints"}}


@pytest.mark.parametrize("command", sorted(set(COMMANDS) - {"completion"}))
def test_each_flag_has_a_counterpart(command):
    groups = [one for one in build_command_parser(command)._action_groups if one.title != "cluster flags"]
    shown = [action for one in groups for action in one._group_actions if action.help != argparse.SUPPRESS]
    long = (next((flag for flag in action.option_strings if flag.startswith("--")), None) for action in shown)
    flags = {flag[2:].replace("-", "_") for flag in long if flag} - OF_THE_SHELL - FOR_THE_EYE.get(command, set())
    flags -= GUARDS.get(command, set())
    offered = {parameter for name in COUNTERPARTS[command].split() for parameter in PARAMETERS[name]}
    # `--password` is a part of `user`.
    offered |= {"password"} if "user" in offered else set()

    assert [flag for flag in flags - offered if OTHER_NAMES.get(flag) not in offered | PARAMETERS.keys()] == []
