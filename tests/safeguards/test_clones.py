"""A clone never becomes the newest data by itself, and a restore on the same members needs no flag."""

import json
import re
import shlex

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards.jobs import Site
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.grpc_proxy import run_grpc_proxy
from support.etcd.recording import record
from support.waiting import wait_until

KEYS = {f"/app/{number}": "value" for number in range(20)}
DEFAULT_NAME = [*QUICK_START, "--name=default"]
REFUSAL = "contains backups of another cluster"
ALLOW = "--allow-other-cluster"


@pytest.fixture
def site(request, tmp_path):
    with Cluster.restored(KEYS, extra_args=getattr(request, "param", QUICK_START)) as cluster:
        site = Site(cluster, tmp_path / "repo")
        site.seed = json.loads(site.back_up().stdout)["path"]
        yield site


@pytest.fixture
def clone(site):
    with Cluster.restored(site.seed, names="staging", extra_args=QUICK_START) as cluster:
        cluster.put("/site", "staging")
        yield cluster


def assert_refused(site, cluster, *flags):
    files = site.files()
    done = site.back_up(*flags, cluster=cluster)
    assert (done.returncode, REFUSAL in done.stderr, site.files()) == (2, True, files), done.stderr
    return done.stderr


def test_a_clone_can_neither_back_up_nor_record(site, clone):
    files = site.files()

    assert_refused(site, clone, "--keep-last=1", "--keep-within=0")
    assert_refused(site, clone, "--dry-run")
    for add_data in (site.repository.backup, site.repository.record):
        with pytest.raises(dcos_etcd.InvalidArgumentError, match=REFUSAL):
            add_data(**clone.access)

    assert site.files() == files
    site.assert_quiet()


@pytest.mark.parametrize("flags", [[], ["--dry-run"]])
def test_a_proxy_does_not_hide_a_clone(site, clone, flags, tmp_path):
    with run_grpc_proxy(clone, tmp_path) as proxy:
        done = call_main("backup", site.path, f"--endpoints={proxy}", *flags)

    assert (REFUSAL in done.stderr, len(site.repository.list().snapshots)) == (True, 1), done.stderr


def test_the_advised_command_hands_the_repository_over(site, clone):
    [advice] = re.findall(r"run 'dcos-etcdctl (.*)' once", assert_refused(site, clone))

    assert call_main(*shlex.split(advice), *cluster_flags(clone.access)).returncode == 0

    assert site.run_job(cluster=clone) == []
    assert_refused(site, site.cluster)
    assert "[second-cluster]" in site.back_up(ALLOW).stderr
    assert_refused(site, clone)


def test_a_restore_stops_before_it_gives_the_original_the_data_of_a_clone(site, clone, tmp_path):
    def restore(source, cluster, *flags):
        [member] = cluster.members
        peers = [
            f"--initial-cluster={member.name}={member.peer_url}",
            f"--initial-advertise-peer-urls={member.peer_url}",
        ]
        return call_main("restore", source, f"--data-dir={tmp_path}/new", f"--name={member.name}", *peers, *flags)

    site.back_up(ALLOW, cluster=clone)

    done = restore(site.path, site.cluster)

    assert (done.returncode != 0, "[second-cluster]" in done.stderr, (tmp_path / "new").exists()) == (True, True, False)
    assert site.seed in done.stderr
    assert restore(site.seed, site.cluster, "--dry-run").returncode == 0
    assert restore(site.path, site.cluster, "--dry-run", "--accept=second-cluster").returncode == 0
    # The clone may be the same cluster after a move. Only the user knows.
    assert "[second-cluster]" in restore(site.path, clone).stderr
    assert restore(site.path, clone, "--accept=second-cluster").returncode == 0


def test_the_recorder_of_the_old_cluster_stops_after_a_handover(site, clone):
    with record(site.path, site.cluster.endpoints, "--max-delay=10ms") as recorder:
        wait_until(lambda: site.back_up(ALLOW, cluster=clone) and recorder.process.poll() is not None)

        assert REFUSAL in recorder.log.read_text()
    assert REFUSAL in call_main("record", site.path, *cluster_flags(site.cluster.access)).stderr


def test_an_unchecked_backup_of_a_clone_does_not_lock_out_the_original(site, clone):
    site.back_up(ALLOW, cluster=clone)
    # A writer that can't list the repository stores no sample.
    path = max(site.path.glob("snapshots/*.json"))
    path.write_text(json.dumps(json.loads(path.read_text()) | {"continuity": None}))

    assert_refused(site, clone)
    assert site.back_up().returncode == 0


@pytest.mark.parametrize("site", [QUICK_START, DEFAULT_NAME], ids=["named", "default"], indirect=True)
def test_a_restore_in_place_needs_no_flag(site):
    site.cluster.remove_data()
    dcos_etcd.restore(site.seed, **site.cluster.members[0].restore_arguments | {"initial_cluster_token": "new"})
    site.cluster.start()

    assert site.back_up("--dry-run").returncode == 0
    site.assert_quiet()


@pytest.mark.parametrize("site", [DEFAULT_NAME], ids=["default"], indirect=True)
def test_the_default_name_does_not_admit_a_clone(site):
    with Cluster.restored(site.seed, extra_args=DEFAULT_NAME) as clone:
        message = assert_refused(site, clone)

        assert [cluster.endpoints[0] in message for cluster in (site.cluster, clone)] == [True, True]


@pytest.mark.parametrize("site", [DEFAULT_NAME], ids=["default"], indirect=True)
def test_the_default_name_at_the_same_address_does_not_admit_other_keys(site, tmp_path):
    with Cluster.restored({f"/other/{number}": "value" for number in range(30)}, extra_args=QUICK_START) as other:
        dcos_etcd.backup(tmp_path / "other.db", **other.access)
    site.cluster.remove_data()
    arguments = site.cluster.members[0].restore_arguments | {"initial_cluster_token": "new"}
    dcos_etcd.restore(tmp_path / "other.db", **arguments)
    site.cluster.start()

    assert_refused(site, site.cluster)


def test_the_same_name_at_another_address_needs_the_flag(site):
    with Cluster.restored(site.seed, extra_args=QUICK_START) as moved:
        assert moved.members[0].name == site.cluster.members[0].name
        assert_refused(site, moved)

        assert site.run_job(ALLOW, cluster=moved) == []

        assert site.run_job(cluster=moved) == []
        assert_refused(site, site.cluster)


def test_a_clone_with_the_same_address_uses_up_no_rule_of_the_original(site):
    def list_own():
        ids = {file.stem: json.loads(file.read_text())["cluster_id"] for file in site.path.glob("snapshots/*.json")}
        return sorted(name for name, cluster_id in ids.items() if cluster_id == original)

    original = json.loads(next(site.path.glob("snapshots/*.json")).read_text())["cluster_id"]
    keep, address = ("--keep-last=4", "--keep-within=0"), f"--advertise-client-urls={site.cluster.endpoints[0]}"
    with Cluster.restored(site.seed, extra_args=[*QUICK_START, address]) as clone:
        for cluster in (clone, site.cluster) * 3:
            site.back_up(cluster=cluster)
        own = list_own()
        assert len(own) == 4

        assert site.run_job(*keep, cluster=clone) == ["second-cluster"]
        assert list_own() == own

    site.back_up()
    site.accept()
    assert site.run_job("--keep-last=6", "--keep-within=0") == []
    assert list_own()[:4] == own
    site.repository.prune(keep_last=1, keep_within=0, accept="shorter-policy")
    assert [backup.name for backup in site.repository.list().snapshots if not backup.held] == list_own()[-1:]


def test_a_stored_event_with_an_unknown_id_is_ignored(site):
    name = site.repository.list().snapshots[0].name
    (site.path / f"snapshots/{name}.event.new-cluster").write_text('["the cluster is new to this repository"]')

    site.assert_quiet("--keep-last=1", "--keep-within=0")
