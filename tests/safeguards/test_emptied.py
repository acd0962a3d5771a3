"""The alert about an emptied cluster ends when its keys are back, and not when other keys take their place."""

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards.jobs import Site
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture
def site(tmp_path):
    """Two backups have seen 20 keys."""
    with Cluster(1, extra_args=QUICK_START) as cluster:
        site = Site(cluster, tmp_path / "repo")
        write(site, "/app/", 20)
        assert [site.run_job(), site.run_job()] == [[], []]
        yield site


def write(site, prefix, count):
    gateway = connect(site.cluster)
    return max(gateway.put(f"{prefix}{number}".encode(), b"value") for number in range(count))


def delete(site, prefix):
    connect(site.cluster).transact([delete_op(prefix.encode(), prefix.encode() + b"\xff")])


def empty(site):
    delete(site, "/")
    assert list_alerts(site) == ["cluster-reset"]


def revert(site, revision, prefix="/", source=None):
    flags = [f"--revisions={revision}", f"--prefix={prefix}", "--yes", *cluster_flags(site.cluster.access)]
    done = call_main("revert", source or site.path, *flags)
    assert done.returncode == 0, done.stderr


def list_alerts(site):
    site.back_up()
    return [alarm.id for alarm in site.repository.check().alarms]


@pytest.mark.parametrize(
    ("deleted", "added", "is_named"), [("/none", 3, True), ("/none", 50, True), ("/app/19", 3, False)]
)
def test_a_revert_ends_the_alert_whatever_has_changed_since_the_last_backup(site, deleted, added, is_named):
    delete(site, deleted)
    revision = write(site, "/new/", added)
    empty(site)

    # `log` advises the path of the backup that has the deletion.
    revert(site, revision + 1, source=site.repository.list().snapshots[-1].path if is_named else None)

    assert list_alerts(site) == []
    with dcos_etcd.open(site.path) as snapshot:
        assert snapshot["/new/0"].value == b"value"


def test_keys_that_are_put_back_beside_new_ones_end_the_alert(site):
    archive = site.repository.list().snapshots[-1].path
    empty(site)
    write(site, "/new/", 3)

    dcos_etcd.put_back(archive, prefix="/", **site.cluster.access)

    assert list_alerts(site) == []


def test_a_revert_of_a_few_keys_leaves_the_alert_of_a_refilled_cluster(site):
    revision = write(site, "/new/", 3)
    empty(site)
    write(site, "/other/", 30)

    revert(site, revision + 1, "/new/")

    assert list_alerts(site) == ["cluster-reset"]


def test_a_revert_of_a_later_deletion_leaves_the_alert(site):
    empty(site)
    revision = write(site, "/other/", 30)
    delete(site, "/")
    site.back_up()

    revert(site, revision + 1)

    assert list_alerts(site) == ["cluster-reset"]


@pytest.mark.parametrize("count", [10, 40])
def test_keys_that_are_published_again_fail_one_run_and_hold_the_backup_before(site, count):
    before = site.repository.list().snapshots[-1]
    delete(site, "/")
    write(site, "/other/", count)

    first, second = site.back_up(), site.back_up()

    assert (first.returncode, "[keys-replaced]" in first.stderr, second.returncode) == (1, True, 0)
    site.repository.prune(keep_last=1, keep_within=0)
    held, _ = site.repository.list().snapshots
    assert (held.name, held.held, site.repository.check().ok) == (before.name, "keys-deleted", True)
