"""Fixtures for tests with real etcd clusters; see `dcos_etcd.testing`."""

from __future__ import annotations

import compileall
import dataclasses
import functools
import gc
import os
import random
import re
import shutil
import signal
from contextlib import closing
from typing import TYPE_CHECKING

import pytest

import dcos_etcd
from dcos_etcd.models import _convert
from dcos_etcd.testing import BinariesNotFoundError, Cluster, EtcdBinaries
from support.etcd.flags import GO_VARIABLES
from support.etcd.releases import SUFFIXES, find_etcd
from support.etcd.sample_cluster import SampleSnapshot, make_sample_snapshot
from support.faults.faulty_servers import SilentServer
from support.shared_files import SharedFiles
from support.stores.cloud_settings import isolate

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator
    from pathlib import Path

    from support.stores.object_stores import ObjectStore


pytest_plugins = ["support.plugins.marking", "support.plugins.summary"]

# The assertions of these helpers must show their values.
pytest.register_assert_rewrite(
    "containers.steps", "recover.sites", *(f"safeguards.{name}" for name in ("copies", "jobs", "restores", "sites"))
)


def pytest_configure(config: pytest.Config) -> None:
    # Background jobs of a shell ignore SIGINT. With a handler here, child processes do not inherit this.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    config.addinivalue_line("markers", "damages: the test leaves databases that it damaged on purpose")
    # With PYTHONDONTWRITEBYTECODE, every command that a test runs would compile the package again.
    compileall.compile_dir(dcos_etcd.__path__[0], quiet=2)
    refuse_unknown_keys()
    os.environ.update(GO_VARIABLES)
    # No test may use the developer's own repository or keys.
    isolated = isolate(os.environ)
    os.environ.clear()
    os.environ.update(isolated)
    for name in ("REPOSITORY", "IDENTITY", "RECIPIENTS", "RECIPIENTS_FILE"):
        os.environ.pop(f"DCOS_ETCD_{name}", None)


def refuse_unknown_keys() -> None:
    """A model ignores keys that it lacks, so a misspelled field would keep its default unnoticed."""
    find_converter = _convert._converter

    def find_strict(kind):
        convert = find_converter(kind)

        def check(data):
            unknown = data.keys() - {*kind.__dataclass_fields__, *getattr(kind, "_DERIVED", ())}
            assert not unknown, f"{kind.__name__} lacks the fields {sorted(unknown)}"
            return convert(data)

        return check if dataclasses.is_dataclass(kind) else convert

    _convert._converter = find_strict


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Nearly all objects of the collection live until the end, so the garbage collector need not search them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    """Skips a test that needs a release which is not installed. CI installs all of them first."""
    try:
        return (yield)
    except BinariesNotFoundError as error:
        if re.match(r"no etcd \S+ in ", str(error)):
            pytest.skip(str(error))
        raise


pytest_runtest_setup = pytest_runtest_call


@pytest.fixture(scope="session")
def member() -> Iterator[Cluster]:
    """A member with 40 MB of keys: many messages, and more than a small disk holds. Tests must not write to it."""
    cluster = Cluster(members=1)
    cluster.restore({f"/{number}": random.Random(number).randbytes(500_000).hex() for number in range(40)})
    with cluster:
        yield cluster


@pytest.fixture(scope="session")
def object_store_server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ObjectStore]:
    """moto, or the server that a parameter names, such as `minio` for `support.stores.object_stores.run_minio`."""
    from support.stores import object_stores  # noqa: PLC0415 - it needs boto3, which most tests don't

    name = getattr(request, "param", "moto")
    with getattr(object_stores, f"run_{name}")(tmp_path_factory.mktemp(name)) as server:
        yield server


@pytest.fixture
def object_store(object_store_server: ObjectStore, monkeypatch: pytest.MonkeyPatch) -> ObjectStore:
    """An object store that the environment selects."""
    for name, value in object_store_server.environment.items():
        monkeypatch.setenv(name, value)
    return object_store_server


@pytest.fixture
def silent_server() -> Iterator[SilentServer]:
    with closing(SilentServer()) as server:
        yield server


@pytest.fixture
def scratch(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    """A temporary directory. After the test, etcdutl checks every member database in it.

    The mark `damages` turns the check off. The directory is deleted even after a failure, because members preallocate
    large log files.
    """
    yield tmp_path
    try:
        if request.node.get_closest_marker("damages") is None:
            for db in sorted(tmp_path.rglob("member/snap/db")):
                check_database(db)
    finally:
        shutil.rmtree(tmp_path, ignore_errors=True)


def check_database(db: Path) -> None:
    """Fails if etcdutl finds a defect in a member database. Does nothing if etcdutl is not installed."""
    with_etcdutl = next((found for found in EtcdBinaries.available() if found.etcdutl), None)
    if with_etcdutl:
        with_etcdutl.run_etcdutl("snapshot", "status", db)


@pytest.fixture
def etcd_directory(scratch: Path) -> Path:
    """Makes the fixtures of the pytest plugin use `scratch`, so that their data directories are checked too."""
    return scratch


@pytest.fixture(scope="session")
def shared_files(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> SharedFiles:
    """The store of files that one test process makes and all pytest-xdist workers use."""
    base = tmp_path_factory.getbasetemp()
    # The base directory of a worker is inside the directory of the run.
    return SharedFiles((base.parent if hasattr(pytestconfig, "workerinput") else base) / "shared")


@pytest.fixture(scope="session")
def archive(shared_files: SharedFiles) -> Path:
    """A snapshot with one key: `key` has the value `restored`."""

    def make_archive(directory: Path) -> Path:
        path = directory / "etcd.tar.gz"
        with Cluster(members=1) as cluster:
            cluster.etcdctl("put", "key", "restored")
            dcos_etcd.backup(path, **cluster.access)
        return path

    return shared_files.get_or_make("archive", make_archive)


@pytest.fixture(scope="session")
def source(shared_files: SharedFiles) -> Callable[[str], SampleSnapshot]:
    """Returns a function that takes a release line and returns a snapshot with data of every kind."""

    def make_snapshot(release_line: str, directory: Path) -> SampleSnapshot:
        return make_sample_snapshot(
            find_etcd(release_line),
            directory,
            lambda cluster, path: dcos_etcd.backup(path, **cluster.access),
            SUFFIXES[release_line],
        )

    return lambda release_line: shared_files.get_or_make(
        f"source-{release_line}", functools.partial(make_snapshot, release_line)
    )
