"""Tests that a job with a wrong or a missing public key is noticed."""

import hashlib
from datetime import timedelta

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.stores.age import KEYS
from support.stores.backups import save
from support.stores.fake_backups import add_drill_result

OWN, OTHER = KEYS[:2]


@pytest.fixture
def repository(tmp_path):
    return dcos_etcd.Repository(tmp_path / "backups")


@pytest.fixture
def run_job(repository, small_cluster):
    def run(*keys, **options):
        small_cluster.put("key", "value")
        recipients = [key.public for key in keys]
        return save(
            repository, keep_last=1, keep_within=0, recipients=recipients, **options, **small_cluster.access
        ).warnings

    return run


def test_the_last_backup_for_a_dropped_key_stays_until_the_key_is_back(repository, run_job, tmp_path):
    identity, fingerprint = OWN.write(tmp_path / "key.txt"), hashlib.sha256(OWN.public.encode()).hexdigest()[:16]
    assert run_job(OWN) == ()

    for _ in range(2):
        assert f"no longer for {fingerprint}" in run_job(OTHER)[0]
    held, _ = repository.list().snapshots
    assert (held.held, held.recipients) == ("recipient-dropped", (fingerprint,))
    assert [alarm.id for alarm in repository.check(identity=identity).alarms] == ["backup-wrong-key"]

    assert run_job(OTHER, OWN) == ()
    assert (len(repository.list().snapshots), repository.check(identity=identity).ok) == (1, True)


def test_a_bad_backup_for_a_dropped_key_does_not_end_the_hold(repository, small_cluster, tmp_path):
    for keys in ([OWN], [OTHER], [OWN], [OTHER]):
        small_cluster.put("key", "value")
        save(repository, recipients=[key.public for key in keys], **small_cluster.access)
    held, _, bad, _ = repository.list().snapshots

    add_drill_result(tmp_path / "backups", timedelta(0), bad.name, "etcd did not start")
    repository.prune(keep_last=1, keep_within=0)

    oldest = repository.list().snapshots[0]
    assert (oldest.name, oldest.held) == (held.name, "recipient-dropped")


def test_the_last_encrypted_backup_stays(repository, run_job):
    run_job(OWN)

    assert run_job(no_encryption=True) == ()
    assert [backup.held for backup in repository.list().snapshots] == ["recipient-dropped", None]


@pytest.mark.parametrize(
    ("value", "status", "message"),
    [
        ("", 2, "DCOS_ETCD_RECIPIENTS is empty"),
        (f"{OWN.public} # ops, since May", 2, "a comment follows the public key"),
    ],
)
def test_a_broken_variable_is_named(repository, small_cluster, value, status, message):
    done = call_main("backup", repository.path, "-q", *cluster_flags(small_cluster.access), DCOS_ETCD_RECIPIENTS=value)

    assert (done.returncode, message in done.stderr) == (status, True)
