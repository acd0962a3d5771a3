"""Tests the settings that a `Repository` holds, and the `id` and `hint` of errors."""

import asyncio
import copy
import inspect
import json
import os
import pickle
import pydoc
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import dcos_etcd
from dcos_etcd import InvalidArgumentError, Repository, aio
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.needs import needs
from support.stores.age import KEYS
lazy from support.stores.object_stores import run_moto

TIMEOUTS = {"ETCDCTL_DIAL_TIMEOUT": "60s", "ETCDCTL_COMMAND_TIMEOUT": "60s"}


def write_settings(path, **variables):
    path.write_text("".join(f"{name}={value}\n" for name, value in (TIMEOUTS | variables).items()))
    return path


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    with run_moto(tmp_path_factory.mktemp("first")) as first, run_moto(tmp_path_factory.mktemp("second")) as second:
        yield first, second


@pytest.fixture
def pair(stores, etcd_state, tmp_path, monkeypatch):
    """Two encrypted repositories with the same URL in two stores. The environment names one that is down."""
    for name, value in (stores[0].environment | {"AWS_ENDPOINT_URL": "http://127.0.0.1:1"}).items():
        monkeypatch.setenv(name, value)
    shared = {"REPOSITORY": f"s3://backups/{tmp_path.name}/", "ETCDCTL_ENDPOINTS": etcd_state.endpoints[0]}
    return [
        Repository(
            env_file=write_settings(
                tmp_path / f"{n}.env", **shared, **store.environment, DCOS_ETCD_RECIPIENTS=key.public
            ),
            identity=key.write(tmp_path / f"{n}.key"),
        )
        for n, (store, key) in enumerate(zip(stores, KEYS, strict=False))
    ]


@needs("programs")
def test_threads_use_two_stores_at_once(pair):
    before = dict(os.environ)

    def use(repository, count):
        for _ in range(count):
            repository.backup(keep_last=5)
        return len(repository.list().backups), repository.check().ok, repository.verify().ok

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(use, pair, [1, 2])) == [(1, True, True), (2, True, True)]
    assert os.environ == before


@needs("programs")
def test_results_keep_the_settings_of_their_repository(pair, etcd_state):
    first, second = pair
    etcd_state.put("/old", "value")
    report = first.backup()
    etcd_state.put("/new", "value")
    second.plan_backup().apply()

    assert dcos_etcd.verify(report).ok
    assert dcos_etcd.verify(copy.deepcopy(report)).ok
    assert dcos_etcd.verify(pickle.loads(pickle.dumps(dcos_etcd.check(first))).repositories[0]).ok  # noqa: S301
    assert dcos_etcd.status(first.list().backups[0]).revision == report.revision
    assert [one.key for one in dcos_etcd.compare(first, second).keys] == [b"/new"]
    assert dcos_etcd.compare(second, only_keys=True).ok  # a new etcd stores its version a moment later
    assert dcos_etcd.verify(dcos_etcd.check(second).repositories[0]).ok
    with pytest.raises(InvalidArgumentError, match="different settings"):
        dcos_etcd.check(pair)


@needs("programs")
def test_a_copy_and_a_check_span_two_stores(pair, tmp_path):
    original = pair[0]
    second = Repository(f"s3://backups/copy-{tmp_path.name}/", env_file=tmp_path / "1.env")
    original.backup()

    assert dcos_etcd.copy(original, second, drill=True).drill.ok
    assert [row.ok for row in dcos_etcd.check([original, second]).repositories] == [True, True]
    assert pair[1].list().backups == ()


@needs("programs")
def test_a_recording_is_undone_with_the_settings(pair, etcd_state, tmp_path):
    etcd_state.put("/team/a", "kept")
    with pair[0].record_in_background(keep_last=3):
        assert etcd_state.delete("/team/a") == 1

    [mistake] = pair[0].log(deleted=True, prefix="/team/").mistakes

    assert f"--env-file {tmp_path}/0.env" in mistake.revert
    assert (dcos_etcd.revert(mistake).ok, etcd_state.get("/team/a")) == (True, "kept")
    assert pair[0].check().ok


@needs("programs")
def test_coroutines_use_two_stores_at_once(pair, tmp_path):
    async def use(number):
        repository = aio.Repository(env_file=tmp_path / f"{number}.env", identity=tmp_path / f"{number}.key")
        return (await aio.verify(await repository.backup())).ok

    async def main():
        return await asyncio.gather(use(0), use(1))

    assert asyncio.run(main()) == [True, True]
    assert [len(repository.list().backups) for repository in pair] == [1, 1]


@needs("programs")
def test_a_callback_does_not_inherit_the_settings(pair, etcd_state, tmp_path):
    plain = partial(dcos_etcd.backup, tmp_path / "plain.db", **etcd_state.access)

    pair[0].backup(on_report=lambda _: plain())

    assert call_main("verify", tmp_path / "plain.db").returncode == 0


@pytest.mark.parametrize("container", [list, iter, set])
def test_check_has_the_settings_of_repositories_in_any_container(tmp_path, container):
    (tmp_path / "env").write_text("DCOS_ETCD_INCLUDES=/x\n")
    repositories = [Repository(tmp_path / "backups", env_file=tmp_path / "env")]

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="DCOS_ETCD_INCLUDES is unknown"):
        dcos_etcd.check(container(repositories))


def test_an_argument_beats_the_file_which_beats_the_environment(etcd_state, tmp_path, monkeypatch):
    etcd_state.put("/key", "value")
    keys = [key.write(tmp_path / f"{number}.key") for number, key in enumerate(KEYS)]
    monkeypatch.setenv("DCOS_ETCD_RECIPIENTS", KEYS[0].public)
    monkeypatch.setenv("DCOS_ETCD_IDENTITY", str(keys[0]))
    own = {"DCOS_ETCD_RECIPIENTS": KEYS[1].public, "DCOS_ETCD_IDENTITY": keys[1], "DCOS_ETCD_INCLUDE": keys[2]}
    file = write_settings(tmp_path / "env", **own, ETCDCTL_ENDPOINTS="http://127.0.0.1:1")

    reports = [
        Repository(tmp_path / "0").backup(**etcd_state.access),
        Repository(tmp_path / "1", env_file=file).backup(**etcd_state.access),
        Repository(tmp_path / "2", env_file=file).backup(**etcd_state.access, recipients=KEYS[2].public, include=[]),
    ]

    listed = [dcos_etcd.files(str(report.path), identity=key).files for report, key in zip(reports, keys, strict=True)]
    assert list(map(len, listed)) == [0, 1, 0]
    assert [dcos_etcd.status(report).revision for report in reports[:2]] == [reports[0].revision] * 2


def test_a_stored_report_without_its_file_asks_no_other_store(etcd_state, tmp_path):
    report = Repository(tmp_path / "backups", env_file=write_settings(tmp_path / "env")).backup(**etcd_state.access)
    stored = pickle.dumps(report)
    (tmp_path / "env").unlink()

    loaded = pickle.loads(stored)  # noqa: S301

    assert loaded == report
    with pytest.raises(InvalidArgumentError, match="cannot read"):
        dcos_etcd.verify(loaded)


@needs("programs")
def test_the_shell_adds_no_endpoint_and_no_recipient_to_the_file(pair, tmp_path, monkeypatch):
    (tmp_path / "keys").write_text(KEYS[2].public)
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1")
    monkeypatch.setenv("DCOS_ETCD_RECIPIENTS_FILE", str(tmp_path / "keys"))

    report = pair[0].backup()

    with pytest.raises(InvalidArgumentError):
        dcos_etcd.status(report, identity=KEYS[2].write(tmp_path / "other.key"))


def test_the_file_has_the_login_and_no_output_has_its_secrets(tmp_path):
    with Cluster(1, tls=True, auth=("root", "hunter2")) as cluster:
        files = {f"ETCDCTL_{name.upper()}": getattr(cluster.access["tls"], name) for name in ("cacert", "cert", "key")}
        login = {"ETCDCTL_ENDPOINTS": cluster.endpoints[0], "ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": "hunter2"}
        repository = Repository(tmp_path / "backups", env_file=write_settings(tmp_path / "env", **files, **login))
        results = [repository, repository.backup(), repository.list(), repository.log(), dcos_etcd.check(repository)]

        assert dcos_etcd.diagnose(**pickle.loads(pickle.dumps(repository)).access).ok  # noqa: S301
    assert "hunter2" not in f"{results!r} {repository._settings!r} {repository.access} {pickle.dumps(results)!r}"


@pytest.mark.parametrize(
    ("variables", "cause"),
    [
        ({}, "needs a path"),
        ({"REPO": "/x"}, "REPO is unknown"),
        ({"REPOSITORY": "$HOME/etcd"}, "DCOS_ETCD_REPOSITORY: .*variable"),
        ({"REPOSITORY": "/x", "ETCDCTL_USER": "root"}, "no password"),
        ({"REPOSITORY": "/x", "ETCDCTL_DIAL_TIMEOUT": "0s"}, "too short"),
        ({"REPOSITORY": "/x", "IDENTITY": "/key"}, "IDENTITY is unknown"),
    ],
)
def test_a_bad_file_is_refused(tmp_path, variables, cause):
    with pytest.raises(InvalidArgumentError, match=cause):
        dcos_etcd.compare(Repository(env_file=write_settings(tmp_path / "env", **variables)))


def test_a_backup_is_saved_before_a_lost_setting_fails_it(etcd_state, tmp_path):
    repository = Repository(tmp_path / "backups", env_file=write_settings(tmp_path / "env", INCLUDE="/etc/hosts"))

    with pytest.raises(dcos_etcd.JobError, match="INCLUDE is unknown"):
        repository.backup(**etcd_state.access)

    assert len(Repository(repository.path).list().backups) == 1


def test_a_call_without_endpoints_does_not_pass_over_those_of_the_shell(etcd_state, tmp_path, monkeypatch):
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "https://10.0.0.1:2379")

    for call in (dcos_etcd.member_list, Repository(tmp_path).backup, lambda: asyncio.run(aio.diagnose())):
        with pytest.raises(InvalidArgumentError, match="ETCDCTL_ENDPOINTS names others"):
            call()
    assert dcos_etcd.member_list(**etcd_state.access).members

    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "localhost:2379")
    with pytest.raises(InvalidArgumentError, match="dial_timeout"):
        dcos_etcd.member_list(dial_timeout=-1)


@pytest.mark.parametrize("name", ["missing.db", "latest", "text", "encrypted.tar.zst.age"])
def test_an_error_has_the_id_and_the_hint_of_the_command(name, etcd_state, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "text").write_text("no snapshot")
    dcos_etcd.backup("encrypted.tar.zst.age", recipients=KEYS[0].public, **etcd_state.access)
    printed = json.loads(call_main("status", name, "--json").stdout)["error"]

    for call in (dcos_etcd.status, lambda path: asyncio.run(aio.status(path))):
        with pytest.raises((dcos_etcd.EtcdError, OSError)) as raised:
            call(name)
        assert raised.value.id == printed["id"]
        assert raised.value.hint or not printed["hint"]


@pytest.mark.parametrize("function", [dcos_etcd.backup, aio.copy, Repository.prune, Repository.record_in_background])
def test_a_shared_option_is_a_keyword_like_any_other(function):
    parameter = inspect.signature(function).parameters["keep_daily"]

    assert (parameter.annotation, parameter.default, parameter.kind) == (int, 0, parameter.KEYWORD_ONLY)
    assert "keep_daily: int = 0" in pydoc.plain(pydoc.render_doc(function))


def test_an_unknown_keyword_is_refused(tmp_path):
    with pytest.raises(TypeError, match=r"Repository\.prune\(\) .* 'keep_dayly'\. Did you mean 'keep_daily'"):
        Repository(tmp_path).prune(keep_dayly=1)
