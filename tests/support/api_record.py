"""Lists what programs can rely on, as the lines of `public_api.txt`."""

import inspect
import json
import pkgutil
import re
from importlib import import_module

import dcos_etcd
from dcos.fake_master.master import FakeMaster
from dcos_etcd import pytest_plugin
from dcos_etcd._calls.signatures import read_signature
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser, build_global_parser
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect, delete_op
from support.kubernetes.values import config_map
from support.sources import read_source
from support.stores.age import KEYS
from support.waiting import wait_until

SPECIAL_METHODS = {
    "__aenter__", "__bool__", "__call__", "__contains__", "__enter__", "__getitem__", "__init__", "__iter__",
    "__len__", "_repr_html_",
}  # fmt: skip


def list_names():
    """Yields the names of all public modules, the members of their classes, and the parameters of their functions."""
    packages = pkgutil.walk_packages(dcos_etcd.__path__, "dcos_etcd.")
    seen = set()
    for module in [dcos_etcd, *(import_module(one.name) for one in packages if "._" not in one.name)]:
        for name in getattr(module, "__all__", ()):
            value, path = getattr(module, name), f"{module.__name__}.{name}"
            yield f"name {path}"
            if id(value) not in seen:
                seen.add(id(value))
                yield from list_members(path, value) if inspect.isclass(value) else list_parameters(path, value)


def list_members(path, cls):
    own = [base for base in cls.__mro__ if base.__module__.startswith("dcos_etcd")]
    if issubclass(cls, BaseException):
        yield from (f"base {path} {base.__name__}" for base in cls.__mro__[1:] if base not in Exception.__mro__)
    inspect.getmembers(cls)  # the methods of a model and of a repository are made at their first use
    names = {name for base in own for name in (*vars(base), *inspect.get_annotations(base))}
    names.update(re.findall(r"self\.(\w+)(?:: [^=\n]+)? = ", read_source(cls)))
    for name in names:
        if not name.startswith("_") or name in SPECIAL_METHODS:
            yield f"member {path}.{name}"
            # The fields of a dataclass are its parameters.
            is_listed = name == "__init__" and getattr(getattr(cls, "__dataclass_params__", None), "frozen", False)
            if not is_listed:
                yield from list_parameters(f"{path}.{name}", getattr(cls, name, None))


def list_parameters(path, function):
    """Yields the parameters of a function. A line also says if one is positional, or can be omitted."""
    if (
        not (inspect.isfunction(function) or inspect.ismethod(function))
        or function.__name__ == "_no_init_or_replace_init"
    ):
        return
    for position, parameter in enumerate(read_signature(function).parameters.values()):
        name = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind, parameter.name)
        if name != "self" and not name.startswith("_"):
            place = f" #{position}" if parameter.kind is parameter.POSITIONAL_OR_KEYWORD else ""
            yield f"parameter {path} {name}{place}{'' if parameter.default is parameter.empty else ' optional'}"


def list_flags():
    """Yields the commands with their flags, and what the pytest plugin offers."""
    parsers = {"*": build_global_parser()} | {name: build_command_parser(name) for name in COMMANDS}
    for command, parser in parsers.items():
        yield from (f"flag {command} {flag}" for flag in parser._option_string_actions)
        positionals = [action for action in parser._actions if not action.option_strings]
        yield from (f"argument {command} #{position} {action.metavar}" for position, action in enumerate(positionals))
    for name, value in vars(pytest_plugin).items():
        if type(value).__name__ == "FixtureFunctionDefinition" and not name.startswith("_"):
            yield f"fixture {name}"
    yield from (f"mark {pytest_plugin.MARK} {name}" for name in pytest_plugin.MARK_ARGUMENTS)
    yield from (f"pytest-option {flag}" for flag in pytest_plugin.OPTIONS)


def list_json_keys(document, path=""):
    if isinstance(document, list):
        for item in document:
            yield from list_json_keys(item, f"{path}[]")
    elif isinstance(document, dict):
        for key, item in document.items():
            yield f"{path}.{key}"
            yield from list_json_keys(item, f"{path}.{key}")


def list_results(cluster, directory, run=call_main):
    """Runs each command in several situations, and yields its exit status and the keys of its JSON output."""
    for situation, command, *arguments in list_situations(cluster, directory):
        result = run(command, *arguments, "--write-out=json")
        yield f"exit {command} ({situation}) {result.returncode}"
        # `objects` indents one document, as kubectl does.
        for line in [result.stdout] if result.stdout.startswith("{\n") else result.stdout.splitlines():
            yield from (f"json {command} {key}" for key in list_json_keys(json.loads(line)))


def list_object_situations(archive, directory):
    """Yields the situations with Kubernetes objects. `archive` has none."""
    make_snapshot(objects := directory / "objects.db", config_map("settings"))
    yield from [("listed", "objects", objects), ("no object", "objects", objects, "cm/other")]
    yield from [("unknown kind", "objects", objects, "unknown"), ("no Kubernetes", "objects", archive)]
    [(key, old)], [new] = config_map("settings").items(), config_map("settings", data={"a": "b"}).values()
    make_snapshot(changed := directory / "changed.db", {key: [old, new]})
    yield from [("history", "objects", changed, "cm", "--history"), ("object", "get", changed, key)]
    yield "objects", "diff", objects, changed, "--values"


def list_situations(cluster, directory):
    """Yields the name of a situation, a command and its arguments. Between them, the cluster and the files change."""
    gateway, access = connect(cluster), cluster_flags(cluster.access)
    archive, damaged, empty = directory / "etcd.tar.gz", directory / "damaged.db", directory / "empty.db"
    make_snapshot(empty, {})
    damaged.write_bytes(empty.read_bytes()[:-1] + bytes([empty.read_bytes()[-1] ^ 1]))
    gateway.put(b"/text", b"text", gateway.grant_lease(3600))
    gateway.put(b"/\xff/binary", b"\xff")
    gateway.put(b"/deleted", b"value")
    gateway.transact([delete_op(b"/deleted")])
    for arguments in (["user", "add", "u:p"], ["role", "add", "r"], ["role", "grant-permission", "r", "read", "/a"]):
        cluster.etcdctl(*arguments)

    yield "saved", "backup", archive, "--endpoints=http://127.0.0.1:1", *access
    yield "planned", "backup", directory / "planned.db", "--dry-run", *access
    yield "file exists", "backup", archive, *access
    yield "no server", "backup", directory / "other.tar.gz", "--endpoints=http://127.0.0.1:1"
    yield "unknown flag", "backup", archive, "--unknown"
    yield (
        "job with an alert",
        "backup",
        f"{directory}/job/",
        "--keep-last=1",
        "--keep-within=0",
        "--max-drill-age=1d",
        *access,
    )
    key, with_files = KEYS[0].write(directory / "files.key"), f"{directory}/files/"
    include = (with_files, f"--recipient={KEYS[0].public}", f"--include={archive}", *access)
    yield "with files", "backup", *include
    yield "extracted", "files", with_files, "--identity", key, "--extract", directory / "extracted"
    yield "no files", "files", archive, "--extract", directory / "none"
    yield "missed path", "backup", *include, "--include", directory / "missing"
    for command in ("verify", "status", "keys", "stats"):
        yield "valid", command, archive
        yield "no file", command, directory / "missing.db"
    yield from [("damaged", "verify", damaged), ("listed", "log", archive, "--keys")]
    yield from [
        ("no keys", "keys", empty),
        ("text", "get", archive, "/text"),
        ("binary", "get", archive, "/\udcff/binary"),
        ("deleted", "get", archive, "/deleted", "--history"),
        ("no key", "get", archive, "/deleted"),
    ]
    yield from list_object_situations(archive, directory)
    yield "restored", "restore", archive, "--data-dir", directory / "m1", "--prefix=/"
    yield "directory exists", "restore", archive, "--data-dir", directory / "m1"
    yield "damaged", "restore", damaged, "--data-dir", directory / "m2"
    yield from [(name, "export", archive, directory / "new.zip") for name in ("written", "file exists")]
    yield from [("planned", "defrag", *access), ("done", "defrag", "--yes", *access)]
    yield from [
        ("no data", "recover"),
        ("no agent", "recover", archive, "--hosts=m1", "--ssh=false"),
        ("no name", "replace-member"),
        ("no agent", "replace-member", "m1", "--hosts=m2", "--ssh=false"),
        ("planned", "install-etcd", "3.6.999", "--dry-run", f"--mirror={directory.as_uri()}"),
        ("no version", "install-etcd", "new", f"--mirror={directory.as_uri()}"),
    ]
    yield "equal", "diff", archive, archive
    yield from [("different", "diff", *sides, "--values") for sides in ((archive, empty), (empty, archive))]
    yield "no file", "diff", archive, directory / "missing.db"
    yield "healthy", "diagnostic", *access
    yield "no server", "diagnostic", "--endpoints=http://127.0.0.1:1"
    master = FakeMaster(directory / "master", "127.0.0.1")
    master.restore_old_data(archive, "127.0.0.1")
    yield "stopped master", "diagnostic", "--root", master.root, "--masters=127.0.0.1"
    deletion = gateway.transact([delete_op(b"/", b"0")])
    late = dcos_etcd.backup(directory / "late.db", **cluster.access).path
    yield from [("listed", "log", late), ("not confirmed", "revert", late, f"--revisions={deletion}", *access)]
    yield "written", "revert", late, f"--revisions={deletion}", "--yes", *access
    gateway.transact([delete_op(b"/", b"0")])
    yield "written", "put-back", archive, "--prefix=/", "--yes", *access
    yield "not confirmed", "put-back", archive, "--prefix=/", *access
    yield from list_repository_situations(cluster, damaged, directory)


def list_repository_situations(cluster, damaged, directory):
    """Yields the situations with a repository. `damaged` is a damaged snapshot."""
    gateway = connect(cluster)
    repository = dcos_etcd.Repository(directory / "repository")
    with repository.record_in_background(max_delay=0.05, **cluster.access):
        wait_until(lambda: repository.list().snapshots)
        gateway.put(b"/text", b"recorded")
    yield "restorable", "drill", repository.path, "--members=1"
    yield "planned", "copy", repository.path, directory / "second", "--dry-run"
    yield "copied", "copy", repository.path, directory / "second", "--keep-last=9"
    yield "no original", "copy", directory / "missing", directory / "third"
    yield "damaged", "drill", damaged, "--members=1"
    yield "planned", "drill", repository.path, "--dry-run"
    yield "planned", "drill", directory / "missing.db", "--dry-run"
    yield "listed", "list", repository.path
    yield "no repository", "list", directory / "missing"
    yield "healthy", "check", repository.path, "--max-age=1d"
    yield "too old", "check", repository.path, "--max-age=1ms", "--max-drill-age=1ms"
    yield "all", "verify", repository.path, "--all"
    name = repository.list().snapshots[0].name
    yield "pinned", "pin", repository.path, name, "--reason=upgrade"
    yield "unpinned", "unpin", repository.path, name
    yield "planned", "prune", repository.path, "--keep-last=1", "--keep-within=0", "--dry-run"
    yield "no rule", "prune", repository.path, "--dry-run"
