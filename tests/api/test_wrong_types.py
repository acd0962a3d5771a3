"""Every public function refuses text for a switch, and names an argument of a wrong type."""

import asyncio
import inspect
import itertools
from contextlib import suppress
from functools import partial

import pytest

import dcos_etcd
from dcos_etcd import aio, dcos, kubernetes, testing
from dcos_etcd._servers.processes import ReservedPort
from support.kubernetes.values import config_map

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning", "ignore:.* is deprecated")

PUBLIC = {
    f"{module.__name__}.{name}".removeprefix("dcos_etcd."): getattr(module, name)
    for module in (dcos_etcd, aio, dcos, kubernetes, testing)
    for name in module.__all__
}
FUNCTIONS = {name: value for name, value in PUBLIC.items() if inspect.isfunction(value) and name != "aio.apply"}
METHODS = {
    f"{owner}.{name}": method
    for owner, cls in PUBLIC.items()
    if inspect.isclass(cls)
    for name, method in inspect.getmembers(cls, inspect.isfunction)
    if not name.startswith("_") and method.__module__.startswith("dcos_etcd")
}
READERS = ("Repository.", "Snapshot.", "kubernetes.Cluster.")


def call(function, **arguments):
    result = function(**arguments)
    return asyncio.run(result) if inspect.iscoroutine(result) else result


def test_every_switch_refuses_text(tmp_path):
    repository = dcos_etcd.Repository(tmp_path)
    switches = [
        (partial(function, repository) if name in METHODS else function, parameter)
        for name, function in (FUNCTIONS | METHODS | {"Cluster": testing.Cluster}).items()
        for parameter in inspect.signature(function).parameters.values()
        if isinstance(parameter.default, bool)
        and parameter.name != "salvage"
        and "tuple" not in str(parameter.annotation)
    ]

    assert len(switches) > 100
    for (function, parameter), text in itertools.product(switches, ("false", "0", "No", b"false")):
        assert parameter.kind is parameter.KEYWORD_ONLY
        with pytest.raises(TypeError, match=f"^{parameter.name}: expected True or False"):
            # Without the check, the unknown argument would still keep the function from running.
            call(function, unknown=None, **{parameter.name: text})


@pytest.mark.parametrize("value", [0, 1, None])
def test_a_switch_takes_the_values_that_mean_what_they_say(archive, tmp_path, value):
    given = dcos_etcd.export(archive, tmp_path / "given.db", compact=value)
    plain = dcos_etcd.export(archive, tmp_path / "plain.db", compact=bool(value))

    assert given.path.read_bytes() == plain.path.read_bytes()


@pytest.fixture
def usual(tmp_path, monkeypatch):
    """Valid arguments by name, with which no function reaches a cluster or a machine."""
    monkeypatch.chdir(tmp_path)
    testing.make_snapshot("a.db", config_map("settings"))
    (tmp_path / "kubectl").write_text("#!/bin/sh\nexit 1\n")
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    port = ReservedPort()
    nowhere = f"http://127.0.0.1:{port.number}"
    yield {
        **dict.fromkeys(("path", "a", "b"), "a.db"),
        **dict.fromkeys(("endpoints", "url"), nowhere),
        **dict.fromkeys(("prefix", "key"), "/"),
        "root": tmp_path,
        "data_dir": "data",
        "destination": "second",
        "file": "new.db",
        "ssh": "false",
        "hosts": "m1.invalid",
        "name": "settings",
        "kind": "cm",
        "reason": "upgrade",
        "keys": {},
        "paths": "repo",
        "revision": 2,
        "dry_run": True,
        "dial_timeout": 0.01,
    }
    port.release_port()


@pytest.mark.slow
@pytest.mark.parametrize("name", [*FUNCTIONS, *(name for name in METHODS if name.startswith(READERS)), "Repository"])
def test_a_type_error_names_its_argument(name, usual):
    with dcos_etcd.open("a.db") as snapshot:
        owners = {"Repository": dcos_etcd.Repository("repo"), "Snapshot": snapshot}
        owners["kubernetes.Cluster"] = snapshot.kubernetes()
        owner, _, method = name.rpartition(".")
        function = getattr(owners[owner], method) if name in METHODS else PUBLIC[name]
        parameters = inspect.signature(function).parameters.values()
        defaults = {found.name: found.default for found in parameters if found.kind is not found.VAR_KEYWORD}
        always = ("path", "endpoints", "root", "data_dir", "ssh", "hosts", "dry_run", "dial_timeout")
        valid = {
            key: usual[key] for key, default in defaults.items() if default is inspect.Parameter.empty or key in always
        }
        if name.endswith("revert"):
            valid["revisions"] = 2
        elif method == "drill" and "path" in valid:
            valid["path"] = "missing.db"  # no server starts

        unnamed = []
        for argument, wrong in itertools.product(defaults, (object(), 1.5, [object()])):
            if (argument, wrong) == ("every", 1.5):
                continue  # it is valid, and starts a service
            try:
                with suppress(dcos_etcd.EtcdError, OSError):
                    call(function, **valid | {argument: wrong})
            except (TypeError, AttributeError) as error:
                if not (isinstance(error, TypeError) and str(error).startswith(f"{argument}: ")):
                    unnamed.append(f"{argument}={wrong}: {error}")

    assert unnamed == []


def test_the_message_has_both_types():
    with pytest.raises(TypeError, match=r"^endpoints: expected str or Iterable\[str\], got list\[int\]$"):
        dcos_etcd.member_list([2379])
    with pytest.raises(TypeError, match=r"^path: expected str or PathLike, got None$"):
        dcos_etcd.status(None)


def test_an_error_of_a_callback_is_not_blamed_on_an_argument(archive, tmp_path):
    def fail(_progress):
        raise AttributeError("the caller's own")

    with pytest.raises(AttributeError, match="the caller's own"):
        dcos_etcd.export(archive, tmp_path / "new.db", compact=1, progress=fail)


@pytest.mark.parametrize(
    ("function", "planner"),
    [
        (dcos_etcd.backup, "plan_backup"),
        (lambda path, **options: dcos_etcd.Repository(path).backup(**options), "plan_backup"),
        (lambda path, **options: asyncio.run(aio.backup(path, **options)), "plan_backup"),
        (dcos_etcd.put_back, "plan_put_back"),
        (dcos_etcd.revert, "plan_revert"),
        (dcos_etcd.replace_member, "plan_replacement"),
    ],
)
def test_dry_run_names_the_function_for_a_preview(function, planner):
    with pytest.raises(TypeError, match=rf"for a preview, call {planner}\(\)"):
        function("x", dry_run=True)
