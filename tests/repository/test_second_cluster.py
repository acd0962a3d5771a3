"""Tests that whoever chooses a backup learns of a copy of the cluster that writes to the same repository."""

import json
import shutil
from types import SimpleNamespace

import pytest

import dcos_etcd
from dcos_etcd._calls.risks import find_risks
from dcos_etcd._cluster.recover.export import export_snapshot
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.stores.backups import save
from support.waiting import wait_for_next_second

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


def back_up(cluster, path):
    cluster.put("/site", cluster.members[0].name)
    wait_for_next_second()
    return save(dcos_etcd.Repository(path), allow_other_cluster=True, **cluster.access)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Production and its copy are allowed to take turns. `stages[n]` is the repository after `n` backups."""
    root = tmp_path_factory.mktemp("shared")
    with Cluster(1, names="prod", extra_args=QUICK_START) as prod:
        for number in range(20):
            prod.put(f"/app/{number}", "value")
        reports, stages = [back_up(prod, root / "repo")], {}
        with Cluster.restored(reports[0].path, members=1, names="copy", extra_args=QUICK_START) as copy:
            for count, cluster in enumerate([copy, prod, copy], 2):
                reports.append(back_up(cluster, root / "repo"))
                stages[count] = shutil.copytree(root / "repo", root / str(count))
            names = [report.path.name for report in reports]
            yield SimpleNamespace(prod=prod, copy=copy, reports=reports, stages=stages, names=names)


def find_named(site, text):
    """Returns the numbers of the backups that a text offers."""
    return [number for number, name in enumerate(site.names, 1) if f"/snapshots/{name} for " in text]


@pytest.mark.parametrize("count", [2, 3, 4])
@pytest.mark.parametrize(
    "command",
    [
        "restore REPO --data-dir new",
        "restore REPO --at now --data-dir new --json",
        "export REPO new.db",
        "list REPO",
        "get REPO /site",
        "verify REPO",
        "verify REPO --all",
        "status REPO",
        "log REPO",
        "diff REPO REPO",
        "drill REPO --dry-run",
        "put-back REPO --prefix /site --dry-run CLUSTER",
        "revert REPO --to now --prefix /site --allow-other-cluster --dry-run CLUSTER",
    ],
)
def test_a_quiet_command_names_the_newest_backup_of_each_cluster(site, count, command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    values = {"REPO": [site.stages[count]], "CLUSTER": cluster_flags(site.prod.access)}

    done = call_main(*(one for word in command.split() for one in values.get(word, [word])), "-q")

    writes = command.startswith(("restore", "export", "put-back", "revert"))
    assert (done.returncode, find_named(site, done.stderr)) == (writes, [count - 1, count]), done.stderr


def test_recover_has_a_risk_until_a_backup_is_named(site, tmp_path):
    def find_risk(path):
        with (tmp_path / "export").open("w+b") as file:
            found = find_risks(export_snapshot(path, file).run().export.problems)
        return [find_named(site, risk.message) for risk in found if risk.id == "second-cluster" and risk.fails]

    assert [*map(find_risk, [site.stages[2], site.stages[4], site.reports[2].path])] == [[[1, 2]], [[3, 4]], []]


def test_no_warning_leads_from_a_named_backup_to_the_repository(site):
    with dcos_etcd.open(site.reports[2].path, at="now") as snapshot:
        assert snapshot.warnings == (
            f"no recorded changes are added to a single backup, so the data ends at revision {snapshot.revision}",
        )


@pytest.mark.parametrize("count", [2, 3, 4])
def test_prune_keeps_the_newest_backup_of_each_cluster(site, count, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(site.stages[count], tmp_path / "repo"))
    for backup in repository.list().snapshots:
        if backup.held:
            repository.unpin(backup.name)

    repository.prune(keep_last=1, keep_within=0)

    listed = repository.list()
    assert [backup.path.name for backup in listed.snapshots] == site.names[count - 2 : count]
    assert find_named(site, str(listed.warnings)) == [count - 1, count]


def test_a_copy_that_writes_often_does_not_prune_the_original(site, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(site.stages[2], tmp_path / "repo"))
    for _ in range(2):
        back_up(site.copy, repository)
        repository.prune(keep_last=1, keep_within=0)

    assert repository.check().alarms == ()
    assert find_named(site, str(repository.list().warnings)) == [1]


def test_the_warning_ends_after_a_day_if_the_new_cluster_is_a_replacement(site, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(site.stages[2], tmp_path / "repo"))
    path = max((tmp_path / "repo/snapshots").glob("*.json"))
    manifest = json.loads(path.read_text())
    manifest["continuity"]["turn_began_at"] -= 24 * 3600
    path.write_text(json.dumps(manifest))

    back_up(site.copy, repository)

    with dcos_etcd.open(repository) as snapshot:
        assert (snapshot.warnings, repository.list().warnings) == ((), ())


def test_the_time_of_the_copy_has_a_warning_after_the_alert(site, tmp_path):
    repository = dcos_etcd.Repository(shutil.copytree(site.stages[3], tmp_path / "repo"))
    for _ in range(16):
        site.prod.put("/more", "value")
        save(repository, **site.prod.access)
    assert repository.check().alarms == ()

    with dcos_etcd.open(repository, at=repository.list().snapshots[1].created_at) as snapshot:
        assert (snapshot["/site"].value, find_named(site, str(snapshot.warnings))) == (b"copy1", [1, 2])
        assert "two clusters have written" in str(snapshot.warnings)


def test_a_possible_replacement_is_a_warning(site):
    with pytest.warns(dcos_etcd.SnapshotWarning, match="has begun to write"):
        dcos_etcd.open(site.stages[2]).close()
