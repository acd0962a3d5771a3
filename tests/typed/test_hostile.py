"""Gives absurd values to every flag and argument. The answer is a result or a message, never a traceback or a panic."""

import asyncio
import inspect
import re
import socket
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from itertools import product
from unittest.mock import Mock

import pytest

import dcos_etcd
from dcos_etcd import aio
from dcos_etcd._commands.drill import attempt, verdict
from dcos_etcd._servers.binaries import BinariesNotFoundError
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect

pytestmark = pytest.mark.slow

# These are no host names, so no flag makes a connection with them.
MALFORMED = ("", "\udcff b", "a\nb \x1b", "[::1", "'%s{0} \\", "\u00e4 " * 3000)
NUMBERS = ("0", "-1", "nan", "\u00b2", "4294967296", "9223372036854775807", "18446744073709551615", "9" * 5000)
UNITS = ("1ns", "9999999999d", "9" * 400 + "d", "0001-01-01", "9999-12-31T23:59:59-14:00", "@0", "4294967296:0")
ADDRESSES = ("--endpoints", "--discovery-srv", "--ping-url")

OBJECTS = (
    *(-1, 0, 2**32, 2**63 - 1, 2**64 - 1, 10**5000, 1e-12, 1e300, float("nan"), float("inf"), Decimal("NaN"), True),
    *(timedelta.max, timedelta.min, timedelta(), date.min, date.max, datetime.min, datetime.max),  # noqa: DTZ901
    *(datetime.max.replace(tzinfo=UTC), datetime.min.replace(tzinfo=timezone.max), b"1", [], "\0", "\ud800"),
    *("", "nan", "9" * 5000, *UNITS),
)
QUANTITIES = (
    r"at(_.)?|revision(_.)?|bump_revision|limit|members|depth|top|spans|.*timeout|max_.*|keep_(?!history).*|.*_every"
)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def repository(cluster, tmp_path_factory):
    repository = dcos_etcd.Repository(tmp_path_factory.mktemp("hostile"))
    repository.backup(**cluster.access)
    with repository.record_in_background(max_delay=0.05, **cluster.access):
        connect(cluster).put(b"/a", b"1")
    return repository


@pytest.fixture
def closed():
    """An endpoint that refuses connections, so that `record` ends."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{reserved.getsockname()[1]}"


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    """Files with absurd names are created here. A drill ends before it starts servers, because it finds no etcd."""
    monkeypatch.chdir(tmp_path)
    for module in (attempt, verdict):
        monkeypatch.setattr(module, "find_server", Mock(side_effect=BinariesNotFoundError("no etcd")))


@pytest.mark.parametrize("command", COMMANDS)
def test_flags_and_arguments(command, cluster, repository, closed, capfd):
    actions = [action for action in build_command_parser(command)._actions if action.nargs != 0]
    valid = {
        "PATH": "new/" if command == "backup" else repository.path,
        "REPO": "new/" if command == "record" else repository.path,
        "A": repository.path,
        "B": repository.path,
        "KEY": "/a",
        "P": "/",
        "--endpoints": closed if command == "record" else cluster.endpoints[0],
        "--mirror": closed,
        "--ssh": "/bin/false",
        "--prefix": "/",
        "--keep-last": "9",
    }
    names = {
        action.option_strings[0] if action.option_strings else action.metavar: action
        for action in actions
        if not action.dest.startswith("unused_")
    }
    base = {name: valid[name] for name in names if name in valid}
    partners = {"--user": ["--password=a"], "--password": ["--user=a"]}

    for name, action in names.items():
        more = NUMBERS + UNITS if action.type not in (None, str) else () if name in ADDRESSES else NUMBERS[:2]
        for value in (*MALFORMED, *more):
            # An empty list would mean the default endpoint.
            given = base | {name: f"{closed},{value}" if name == "--endpoints" else value}
            flags = [f"{one}={text}" for one, text in given.items() if one.startswith("-")] + partners.get(name, [])
            flags += ["--dry-run"] if command in ("put-back", "restore", "install-etcd") or name == "--every" else []
            positionals = [text for one, text in given.items() if not one.startswith("-")]

            output = call_main(command, *flags, "--", *positionals).stderr + capfd.readouterr().err

            assert not re.search("Traceback|this is a bug|panic", output), (name, value[:50], output)


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
def test_functions(cluster, repository, closed):
    make_snapshot("a.db", {"/a": "1"})
    live, path = cluster.access, repository.path
    with dcos_etcd.open("a.db") as snapshot:
        calls = (
            (repository.open, {}),
            (repository.check, {}),
            (repository.drill, {}),
            (repository.prune, {"keep_last": 1, "dry_run": True}),
            (repository.restore, {"data_dir": "data", "dry_run": True}),
            (dcos_etcd.Repository("new").record, {"endpoints": closed}),
            (dcos_etcd.compare, {"a": path, "b": cluster.endpoints}),
            (dcos_etcd.plan_put_back, {"path": path, "prefix": "/", **live}),
            (dcos_etcd.diagnose, live),
            (dcos_etcd.plan_recovery, {"path": path, "ssh": "/bin/false", "hosts": "127.0.0.1"}),
            (aio.member_list, live),
            (snapshot.stats, {}),
            (snapshot.range, {}),
            (snapshot.hash_kv, {}),
        )
        for function, valid in calls:
            names = [name for name in inspect.signature(function).parameters if re.fullmatch(QUANTITIES, name)]
            assert names, function
            for name, value in product(names, OBJECTS):
                with suppress(dcos_etcd.EtcdError):
                    result = function(**valid | {name: value})
                    if inspect.iscoroutine(result):
                        asyncio.run(result)
                    elif hasattr(result, "close"):
                        result.close()


@pytest.mark.parametrize("limit", ["9999999999d", 1e300, timedelta.max])
def test_a_huge_limit_is_no_limit(cluster, limit):
    limits = dict.fromkeys(("dial_timeout", "command_timeout", "stall_timeout"), limit) | {"max_rate": 2**64 - 1}
    repository = dcos_etcd.Repository("new")

    repository.backup(**cluster.access | limits)
    with repository.record_in_background(**cluster.access | limits, max_delay=limit, backup_every=limit):
        revision = connect(cluster).put(b"/b", b"1")

    assert repository.list().spans[-1].last_revision == revision
    assert repository.check(max_age=limit).alarms == ()
    window = timedelta.max if isinstance(limit, float) else limit
    assert all(decision.keep for decision in repository.prune(keep_within=window).decisions)
