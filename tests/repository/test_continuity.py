"""Tests with a real etcd how an encrypted job tells a loss from normal work. `tests/rust/repository` has many more."""

import re
import shutil

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op
from support.stores.age import KEYS
from support.stores.backups import save
from support.waiting import wait_for_next_second

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


class Site:
    """A cluster with 20 keys that two backups have seen."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory = cluster, directory
        self.repository = dcos_etcd.Repository(directory / "backups")
        self.write("/secret-name/", 20)
        self.repository.backup(recipients=KEYS[0].public, pin="installed", **cluster.access)
        self.write("/more/", 3)
        self.repository.backup(recipients=KEYS[0].public, **cluster.access)
        self.before = self.repository.list().snapshots[-1]
        self.snapshot = dcos_etcd.backup(directory / "newest.db", **cluster.access).path

    def write(self, prefix, count, value=b"secret-value"):
        gateway = connect(self.cluster)
        return max(gateway.put(f"{prefix}{number}".encode(), value) for number in range(count))

    def delete(self, prefix):
        connect(self.cluster).transact([delete_op(prefix.encode(), prefix.encode() + b"\xff")])

    def wipe(self, *, new_keys=2, compact=False):
        self.cluster.remove_data()
        self.cluster.start()
        revision = self.write("/other/", new_keys)
        if compact:
            connect(self.cluster).compact(revision)

    def install_again(self):
        self.cluster.remove_data()
        self.cluster.start()
        self.write("/secret-name/", 20, b"new secret")
        self.write("/more/", 3)

    def restore(self, snapshot, **options):
        self.cluster.remove_data()
        dcos_etcd.restore(snapshot, **self.cluster.members[0].restore_arguments | options)
        self.cluster.start()

    def restore_another(self, **options):
        make_snapshot(self.directory / "other.db", {f"/other/{number}": "value" for number in range(50)})
        self.restore(self.directory / "other.db", **options)

    def run_job(self, cluster=None, **options):
        """Returns the ids of the alerts."""
        wait_for_next_second()
        try:
            self.repository.backup(
                keep_last=1, keep_within=0, recipients=KEYS[0].public, **options, **(cluster or self.cluster).access
            )
        except dcos_etcd.JobError as error:
            return [*error.report.failed_steps, *(alarm.id for alarm in error.report.check.alarms)]
        return []

    def holds(self):
        return {backup.name: backup.held for backup in self.repository.list().snapshots if backup.held}


@pytest.fixture
def site(tmp_path):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield Site(cluster, tmp_path)


BUMP = {"bump_revision": 10**9}
LOSSES = {
    "wiped": lambda site: site.wipe(),
    "wiped and compacted": lambda site: site.wipe(new_keys=60, compact=True),
    "installed again": lambda site: site.install_again(),
    "emptied": lambda site: site.delete("/"),
    "emptied and written to": lambda site: (site.delete("/"), site.write("/other/", 5)),
    "another backup": lambda site: site.restore_another(),
    "another backup with a new id": lambda site: site.restore_another(initial_cluster_token="new", **BUMP),
}


@pytest.mark.parametrize("loss", LOSSES)
def test_a_loss_alerts_and_keeps_the_data_until_a_restore(site, loss):
    LOSSES[loss](site)

    assert [site.run_job(), site.run_job()] == [["cluster-reset"]] * 2
    assert site.holds() == {site.before.name: "before-reset"}
    site.restore(site.snapshot)
    assert [site.run_job(), site.run_job()] == [[], []]


def test_a_deleted_import_is_held_and_fails_no_strict_job(site):
    site.write("/import/", 100)
    site.run_job()
    full = site.repository.list().snapshots[-1].name
    site.delete("/import/")

    assert (site.run_job(strict=True), site.holds()) == ([], {full: "young-keys-deleted"})


def test_a_restore_that_drops_one_key_holds_the_backup_with_it(site):
    site.write("/order/", 1)
    site.run_job()
    newer = site.repository.list().snapshots[-1].name

    site.restore(site.snapshot, **BUMP)

    assert (site.run_job(), site.holds()) == ([], {newer: "before-restore"})


def test_the_metrics_count_the_keys_without_a_lease(site, tmp_path):
    gateway = connect(site.cluster)
    gateway.put(b"/event", b"expires", gateway.grant_lease(3600))

    site.run_job(textfile=tmp_path / "etcd.prom")

    counts = re.findall(r"newest_backup_(keys\w*)\{.*\} (\d+)", (tmp_path / "etcd.prom").read_text())
    assert counts == [("keys", "24"), ("keys_without_lease", "23")]


def test_keys_that_are_put_back_end_the_alert(site):
    site.delete("/")
    assert site.run_job() == ["cluster-reset"]

    dcos_etcd.put_back(site.snapshot, prefix="/", **site.cluster.access)

    assert site.run_job() == []


def test_a_deleted_namespace_is_held_until_it_is_released(site):
    site.write("/namespace/", 100)
    site.run_job()
    site.run_job()
    full = site.repository.list().snapshots[-1].name
    site.delete("/namespace/")

    assert (site.run_job(), site.holds()) == ([], {full: "keys-deleted"})
    assert "kept because many keys were deleted after it" in str(site.repository.list())
    assert site.repository.unpin(full).held is None
    assert [one.backup.name for one in site.repository.prune(keep_last=1, keep_within=0).decisions if not one.keep] == [
        full
    ]


def test_a_recovery_to_older_data_and_its_undo_raise_no_alert(site):
    site.write("/mistake/", 40)
    site.run_job()
    data_dir = site.cluster.members[0].data_dir
    site.cluster.stop()
    shutil.copytree(data_dir, site.directory / "old")

    site.restore(site.snapshot, initial_cluster_token=None, **BUMP)
    assert (site.run_job(), [*site.holds().values()]) == ([], ["keys-deleted"])
    site.cluster.remove_data()
    shutil.move(site.directory / "old", data_dir)
    site.cluster.start()
    assert site.run_job() == []


def test_a_clone_with_the_same_url_alerts_once_both_take_turns(site):
    with Cluster(1, extra_args=[*QUICK_START, f"--advertise-client-urls={site.cluster.endpoints[0]}"]) as clone:
        clone.remove_data()
        dcos_etcd.restore(site.snapshot, **clone.members[0].restore_arguments)
        clone.start()
        flags = ["--dry-run", f"--recipient={KEYS[0].public}", *cluster_flags(clone.access)]
        planned = call_main("backup", site.repository.path, *flags)

        alerts = [site.run_job(cluster) for cluster in (clone, site.cluster, site.cluster)]

    assert (planned.returncode, alerts) == (0, [[], *[["second-cluster"]] * 2])


def test_a_clone_alerts_if_its_job_overlaps_that_of_the_original(site):
    with Cluster(1, extra_args=[*QUICK_START, f"--advertise-client-urls={site.cluster.endpoints[0]}"]) as clone:
        clone.remove_data()
        dcos_etcd.restore(site.snapshot, **clone.members[0].restore_arguments)
        clone.start()
        site.run_job(clone)
        wait_for_next_second()
        archive = save(site.repository, recipients=KEYS[0].public, **site.cluster.access).path
        manifest = archive.with_name(archive.name.partition(".")[0] + ".json")
        unpublished = manifest.rename(site.directory / "unpublished")
        site.run_job(clone)
        unpublished.rename(manifest)

        assert (site.run_job(clone), archive.exists()) == (["second-cluster"], True)


def test_the_alert_after_a_recorded_deletion_points_to_the_later_writes(site):
    with site.repository.record_in_background(recipients=KEYS[0].public, **site.cluster.access):
        site.write("/late/", 2)
        site.delete("/")

    with pytest.raises(dcos_etcd.JobError, match=r"later writes were recorded.* dcos-etcdctl log "):
        site.repository.backup(keep_last=1, keep_within=0, recipients=KEYS[0].public, **site.cluster.access)


def test_a_sample_in_an_unknown_form_leaves_the_backup_good(site):
    manifest = site.before.path.with_name(f"{site.before.name}.json")
    manifest.write_text(manifest.read_text().replace('"sample"', '"later_sample"'))

    assert (site.repository.list().snapshots[-1].problem, site.run_job()) == (None, [])


def test_no_file_shows_a_name_or_a_value(site):
    stored = b"".join(path.read_bytes() for path in site.before.path.parent.iterdir())

    assert (b'"sample"' in stored, b"secret" in stored) == (True, False)


def test_quiet_hides_neither_a_loss_nor_a_missing_yes(site):
    site.wipe()
    site.run_job()
    site.repository.unpin(site.repository.list().snapshots[0].name)
    key = f"--identity={KEYS[0].write(site.directory / 'key.txt')}"

    restored = call_main("restore", site.repository.path, "-q", key, "--data-dir", site.directory / "restored")

    assert (restored.stdout, "may have lost its data" in restored.stderr) == ("", True)
    assert (
        "--yes is needed" in call_main("prune", site.repository.path, "-q", "--keep-last=1", "--keep-within=0").stderr
    )
    assert "--yes is needed" in call_main("defrag", "-q", *cluster_flags(site.cluster.access)).stderr
