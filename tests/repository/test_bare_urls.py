"""Tests what a bucket URL without its slash means."""

import json

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, cluster_flags
from support.stores.http_server import FixedAnswerServer
from support.stores.object_stores import BUCKET, run_moto

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

BOTH = "names both a single file and a repository"
COMMANDS = [
    "restore URL --data-dir new --dry-run",
    "restore URL --at now --data-dir new --dry-run",
    "export URL new.db --dry-run",
    "get URL /key",
    "verify URL",
    "verify URL --all",
    "status URL",
    "log URL",
    "diff URL URL",
    "drill URL --dry-run",
    "put-back URL --prefix /key --dry-run CLUSTER",
    "revert URL --to now --prefix /key --dry-run CLUSTER",
    "list URL",
    "check URL",
    "prune URL --keep-last=9 --dry-run",
    "backup URL --keep-last=9 --dry-run CLUSTER",
    "backup URL --keep-last=9 CLUSTER",
]


@pytest.fixture
def url(object_store, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return f"{object_store.url}/{tmp_path.name}.prod"


def back_up(cluster, url, value, **options):
    cluster.put("/key", value)
    return dcos_etcd.backup(url, **options, **cluster.access)


def read(url, **options):
    with dcos_etcd.open(url, **options) as snapshot:
        return snapshot["/key"].value.decode(), BOTH in str(snapshot.warnings)


@pytest.mark.slow
@pytest.mark.parametrize("has_file", [False, True])
def test_each_command_takes_the_url_and_warns_if_both_exist(small_cluster, url, has_file):
    if has_file:
        back_up(small_cluster, url, "file")
    back_up(small_cluster, f"{url}/", "repository")
    values = {"URL": [url], "CLUSTER": cluster_flags(small_cluster.access)}

    for command in COMMANDS:
        done = call_main(*(one for word in command.split() for one in values.get(word, [word])), "-q")
        assert (done.returncode, BOTH in done.stderr) == (0, has_file), (command, done.stderr)


def test_a_job_creates_the_repository_and_a_backup_finds_it(small_cluster, url):
    back_up(small_cluster, url, "old", keep_last=9)
    back_up(small_cluster, url, "new")

    old, _ = dcos_etcd.Repository(url).list().snapshots
    assert [read(url), read(url, at=old.name)] == [("new", False), ("old", False)]
    assert "in the repository" in call_main("backup", url, "--dry-run", *cluster_flags(small_cluster.access)).stdout
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="choose the changes"):
        dcos_etcd.plan_revert(url, prefix="/key", **small_cluster.access)


def test_a_ping_does_not_move_a_backup(small_cluster, url):
    back_up(small_cluster, f"{url}-old/", "first")

    with FixedAnswerServer() as service:
        new, old = (back_up(small_cluster, one, "value", ping_url=service.url) for one in (url, f"{url}-old"))
        plans = [
            dcos_etcd.plan_backup(f"{url}-{end}", ping_url=service.url, **small_cluster.access)
            for end in ("new", "old")
        ]

    assert (str(new.path), "-old/snapshots/" in str(old.path), len(service.requests)) == (url, True, 2)
    assert [(plan.is_repository, plan.is_job) for plan in plans] == [(False, False), (True, True)]


def test_only_a_time_prefers_the_repository_to_the_file(small_cluster, url):
    back_up(small_cluster, url, "file")
    assert [read(url), read(url, at="now")] == [("file", False)] * 2

    back_up(small_cluster, url, "repository", keep_last=9)

    assert [read(url), read(url, at="now")] == [("file", True), ("repository", True)]
    assert read(f"{url}/") == ("repository", False)
    assert "/snapshots/" in str(dcos_etcd.restore(url, at="now", data_dir="new").path)
    refused = call_main("backup", url, *cluster_flags(small_cluster.access))
    assert (refused.returncode, BOTH in refused.stderr) == (1, True)


def test_a_url_with_two_meanings_is_a_python_warning(small_cluster, url):
    back_up(small_cluster, url, "file")
    back_up(small_cluster, f"{url}/", "repository")

    with pytest.warns(dcos_etcd.SnapshotWarning, match=BOTH):
        assert read(url) == ("file", True)


def test_a_database_is_written_beside_the_repository_with_a_warning(small_cluster, url):
    back_up(small_cluster, f"{url}/", "repository")

    assert BOTH in str(back_up(small_cluster, url, "file", kind="db").warnings)
    assert read(url) == ("file", True)


def test_the_directory_of_another_tool_is_read_but_gets_no_backup(object_store, small_cluster, url):
    make_snapshot("other.db", {"/key": "other"})
    object_store.connect().upload_file("other.db", BUCKET, f"{url.rpartition('/')[2]}/other.db")

    assert read(url) == ("other", False)
    assert str(back_up(small_cluster, url, "file").path) == url


def test_keys_that_only_write_or_only_read_one_object_work(small_cluster, tmp_path, monkeypatch):
    url, keys = f"s3://{BUCKET}/single", {}

    def log_in(name):
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", keys[name]["AccessKeyId"])
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", keys[name]["SecretAccessKey"])

    # These are the requests that create the bucket and the users.
    with run_moto(tmp_path, INITIAL_NO_AUTH_ACTION_COUNT="7") as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL", server.endpoint)
        iam = server.connect("iam")
        for name, actions in {"writer": ["s3:PutObject"], "reader": ["s3:GetObject", "s3:HeadObject"]}.items():
            policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": "*"}]}
            iam.create_user(UserName=name)
            iam.put_user_policy(UserName=name, PolicyName=name, PolicyDocument=json.dumps(policy))
            keys[name] = iam.create_access_key(UserName=name)["AccessKey"]

        log_in("writer")
        assert "can't be listed" not in " ".join(back_up(small_cluster, url, "file").warnings)
        log_in("reader")
        with dcos_etcd.open(url) as plain, dcos_etcd.open(url, at="now") as newest:
            assert (plain["/key"].value, plain.warnings) == (b"file", ())
            assert (newest["/key"].value, "can't be listed" in " ".join(newest.warnings)) == (b"file", True)


def test_the_dry_run_of_a_drill_opens_a_single_object(small_cluster, url):
    missing = call_main("drill", f"{url}.tar.zst", "--dry-run")
    back_up(small_cluster, f"{url}.tar.zst", "file")

    present = call_main("drill", f"{url}.tar.zst", "--dry-run")

    assert [(done.returncode, "would restore" in done.stdout) for done in (missing, present)] == [(1, False), (0, True)]
