"""`check` of several repositories, and what the other commands say about the folder that holds them."""

import asyncio
import json
import re
import shutil
import socket
from datetime import timedelta

import pytest

import dcos_etcd
from support.command_line import call_main
from support.faults.faulty_servers import FaultyHttpProxy
from support.needs import needs
from support.stores.age import KEYS
from support.stores.fake_backups import add_drill_result, add_fake_backup
from support.stores.http_server import FixedAnswerServer
from support.waiting import wait_for_time_between_changes


@pytest.fixture
def folder(tmp_path, etcd_state):
    """Has `prod`, which is encrypted and has passed a drill, and `stage`."""
    folder = tmp_path / "clusters"
    dcos_etcd.backup(f"{folder}/prod/", recipients=KEYS[0].public, **etcd_state.access)
    dcos_etcd.backup(f"{folder}/stage/", **etcd_state.access)
    add_drill_result(folder / "prod", timedelta(hours=3), None, None, revision=1)
    return folder


def read_verdicts(*paths, **options):
    return {row.name: row.ok for row in dcos_etcd.check(paths, **options).repositories}


def test_each_repository_has_a_named_row(folder):
    done = call_main("check", folder)

    assert (done.returncode, done.stderr) == (0, "")
    assert re.search(r"(?m)^prod +healthy +\S+Z +.*Z, in 1.5 s +[\d.]+ k?B +yes$", done.stdout)
    assert re.search(r"(?m)^stage +healthy +\S+Z +.* - +[\d.]+ k?B +no$", done.stdout)


def test_one_failure_fails_all_outputs_by_name(folder, tmp_path):
    (folder / "new").mkdir()
    textfile = tmp_path / "all.prom"

    with FixedAnswerServer() as service:
        done = call_main("check", folder, "--json", f"--textfile={textfile}", f"--ping-url={service.url}/all")

    report, metrics = json.loads(done.stdout), textfile.read_text()
    assert (done.returncode, report["ok"], report["healthy"]) == (1, False, False)
    assert [(row["name"], row["ok"]) for row in report["repositories"]] == [
        ("new", False),
        ("prod", True),
        ("stage", True),
    ]
    assert [(alarm["id"], alarm["message"][:4]) for alarm in report["alarms"]] == [("no-backup", "new:")]
    assert re.findall(r'_alarms\{repository=".*/(\w+)/",role="overview"\} (\d)', metrics) == [
        ("new", "1"), ("prod", "0"), ("stage", "0")
    ]  # fmt: skip
    assert metrics.count("# TYPE dcos_etcd_repository_alarms ") == 1
    assert [(path, body[:4]) for _, path, body in service.requests] == [("/all/fail", "new:")]


def test_one_repository_keeps_its_report(folder):
    report = json.loads(call_main("check", folder / "stage", "--json").stdout)

    assert (report["backups"], report["repository"], "repositories" in report) == (1, f"{folder}/stage/", False)


def test_a_folder_with_one_repository_is_still_a_table(folder):
    shutil.rmtree(folder / "prod")

    assert [row["name"] for row in json.loads(call_main("check", folder, "--json").stdout)["repositories"]] == ["stage"]


def test_a_missing_repository_hides_no_other(folder):
    done = call_main("check", folder / "gone", "--max-age=2h", folder / "prod", folder / "prod")

    assert (done.returncode, re.findall(r"(?m)^(\w+)  +(not checked|healthy)", done.stdout)) == (
        1, [("gone", "not checked"), ("prod", "healthy")]
    )  # fmt: skip
    assert "No such file or directory [check-failed]" in done.stdout


def test_a_repository_that_hangs_hides_no_other(folder, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{silent.getsockname()[1]}")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
        overview = dcos_etcd.check(["s3://backups/far/", folder], timeout=5)

    assert [row.ok for row in overview.repositories] == [True, True, False]
    assert "has not ended in 5 s" in overview.alarms[0].message


def test_no_repository_is_a_failure(tmp_path):
    assert (call_main("check", tmp_path).returncode, dcos_etcd.check(tmp_path).ok) == (1, False)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="the list is empty"):
        dcos_etcd.check([])


def test_a_repository_that_has_lost_its_backups_keeps_its_row(folder):
    shutil.rmtree(folder / "prod/snapshots")

    assert read_verdicts(folder) == {"prod": False, "stage": True}


def test_other_entries_are_skipped_and_deeper_ones_found(folder, etcd_state):
    for name in ("lost+found", ".snapshot", "postgres", "east", "k3s"):
        (folder / name).mkdir()
    (folder / "README").write_text("backups")
    (folder / "postgres/dump.sql").write_text("select")
    shutil.copytree(folder / "stage", folder / "east/edge")
    shutil.copytree(folder / "stage", folder / "lab-2026-01")
    dcos_etcd.backup(folder / "k3s/etcd-snapshot.db", **etcd_state.access)

    overview = dcos_etcd.check(folder)

    assert [row.name for row in overview.repositories] == ["east/edge", "k3s", "lab-2026-01", "prod", "stage"]
    assert (overview.ok, overview.warnings[-1].endswith("skipped: postgres")) == (True, True)


def test_a_backup_into_the_folder_hides_no_repository(folder, etcd_state):
    add_fake_backup(folder / "stage", timedelta(days=-1))

    done = call_main("backup", f"{folder}/", "--endpoints", etcd_state.endpoints[0], "--dial-timeout=30s")

    assert f"{folder}/prod/" in done.stderr
    assert read_verdicts(folder) == {"clusters": True, "clusters/prod": True, "clusters/stage": False}


def test_an_empty_place_beside_repositories_keeps_its_row(folder, etcd_state):
    (folder / "never").mkdir()
    call_main("backup", f"{folder}/", "--endpoints", etcd_state.endpoints[0], "--dial-timeout=30s")

    assert read_verdicts(folder)["clusters/never"] is False


def test_nested_folders_have_a_row_for_each_repository_and_no_other(folder, tmp_path, etcd_state):
    with dcos_etcd.Repository(folder / "stage").record_in_background(**etcd_state.access):
        etcd_state.put("/recorded", "value")
    shutil.copytree(folder, tmp_path / "all/etcd")
    shutil.copytree(folder / "stage", tmp_path / "all/off/dev")
    (tmp_path / "all/off/never").mkdir()

    assert read_verdicts(tmp_path / "all") == {
        "etcd/prod": True,
        "etcd/stage": True,
        "off/dev": True,
        "off/never": False,
    }
    assert not re.search("/snapshots|/changes", call_main("list", tmp_path / "all").stderr)


def test_a_path_that_cannot_be_read_gets_an_alarm_but_no_time(tmp_path):
    call_main("check", tmp_path / "missing", "--textfile", tmp_path / "etcd.prom")

    assert re.findall(r"_(alarms|check_timestamp_seconds)\{", (tmp_path / "etcd.prom").read_text()) == ["alarms"]


def test_the_options_count_for_each_repository(folder):
    assert read_verdicts(folder, max_drill_age="1d") == {"prod": True, "stage": False}
    assert read_verdicts(folder, identity=KEYS[1].write(folder.parent / "other.txt")) == {"prod": False, "stage": True}


@needs("programs")
def test_a_prefix_is_checked_without_listing_all_its_objects(object_store, etcd_state, monkeypatch):
    for name in ("a", "b", "denied"):
        dcos_etcd.backup(f"{object_store.url}/fleet/{name}/", **etcd_state.access)
    requests = []

    def deny(request):
        requests.append(request)
        return "403 AccessDenied" if "denied" in request else None

    with FaultyHttpProxy(object_store.endpoint, deny) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        assert read_verdicts(f"{object_store.url}/fleet") == {"a": True, "b": True, "denied": False}

    assert ["delimiter" in one for one in requests if re.search(r"prefix=fleet%2F(&|$)", one)] == [True]


@needs("programs")
def test_python_has_a_table_and_a_plot(folder, tmp_path):
    from matplotlib.figure import Figure  # noqa: PLC0415 - only this test needs it

    overview = asyncio.run(dcos_etcd.aio.check([folder, tmp_path / "gone"], textfile=tmp_path / "all.prom"))
    table, axes = overview.to_pandas().set_index("name"), overview.plot(Figure().subplots())

    assert table.loc["clusters/prod", ["ok", "last_drill_seconds", "encrypted"]].tolist() == [True, 1.5, True]
    assert (table.loc["gone", "problems"], str(table["restorable_until"].dt.tz)) == (["check-failed"], "UTC")
    assert overview.to_pandas("problems")["id"].tolist() == ["check-failed"]
    assert {"backup", "passed drill"} <= {text.get_text() for text in axes.get_legend().get_texts()}
    assert (tmp_path / "all.prom").read_text().count("_alarms{") == 3


@pytest.mark.parametrize(
    "words",
    [
        "list {}",
        "verify {} --json",
        "verify {} --all",
        "status {}",
        "get {} key",
        "keys {}",
        "stats {}",
        "log {}",
        "drill {}",
        "files {}",
        "restore {} --data-dir new",
        "restore {} --data-dir new --at 1h",
        "export {} new.db",
        "diff {} {}",
        "prune {} --keep-last 1 --dry-run",
        "pin {} 20270101T000000Z-r1-4f2a9c --reason upgrade",
        "check {} --accept is-copy",
        "copy {} new/",
        "copy {}prod/ {}",
    ],
)
def test_other_commands_name_the_repositories_of_a_folder(folder, monkeypatch, words):
    monkeypatch.chdir(folder.parent)

    done = call_main(*words.replace("{}", "clusters/").split())

    assert (done.returncode > 0, "pass clusters/prod/ or clusters/stage/" in done.stderr) == (True, True), done.stderr
    assert not re.search('not an etcd snapshot|no complete backup|"valid":false', done.stdout + done.stderr)
    assert sorted(path.name for path in folder.iterdir()) == ["prod", "stage"]


def test_accept_takes_one_repository(folder):
    assert call_main("check", folder / "prod", folder / "stage", "--accept=is-copy").returncode == 2


def test_two_settings_files_may_not_name_two_repositories(folder, tmp_path):
    for name, repository in (("a", "prod"), ("b", "stage/"), ("c", "stage")):
        (tmp_path / name).write_text(f"REPOSITORY={folder}/{repository}\n")

    different, same = (call_main("check", "--env-file", tmp_path / one, "--env-file", tmp_path / "b") for one in "ac")

    assert (different.returncode, "another repository" in different.stderr, same.returncode) == (2, True, 0)


def test_all_reports_agree_on_the_restorable_time_and_the_drill(tmp_path, small_cluster):
    original, copy = dcos_etcd.Repository(tmp_path / "original"), dcos_etcd.Repository(tmp_path / "copy")
    with original.record_in_background(**small_cluster.access):
        small_cluster.put("recorded", "value")
        wait_for_time_between_changes(small_cluster)
        small_cluster.put("last", "value")
    drills = [original.drill(members=1), (copied := dcos_etcd.copy(original, copy, drill=True)).drill]

    for repository, drill in zip((original, copy), drills, strict=True):
        listed, check = repository.list(), repository.check(textfile=tmp_path / "one.prom")
        [row], metrics = dcos_etcd.check(repository).repositories, (tmp_path / "one.prom").read_text()
        gauges = {name: float(value) for name, value in re.findall(r"(?m)^dcos_etcd_repository_(\w+)\S+ (.*)", metrics)}
        until = listed.restorable[-1].ended_at
        assert {listed.restorable_until, check.restorable_until, row.restorable_until, drill.data_time} == {until}
        assert listed.last_drill == check.last_drill == drill
        assert (row.last_drill_at, row.last_drill_seconds) == (drill.finished_at, drill.seconds)
        assert gauges["restorable_until_timestamp_seconds"] == until.timestamp()
        assert gauges["last_drill_duration_seconds"] == drill.seconds
        for report in (listed, check, drill, *[copied] * (repository is copy)):
            facts = (repository.path, f"{until:%FT%TZ}", f"{drill.finished_at:%FT%TZ}", f"{drill.seconds:.1f} s")
            assert [fact for fact in facts if fact not in str(report)] == []
        with repository.open(at=until) as snapshot:
            assert snapshot["recorded"].value == b"value"
