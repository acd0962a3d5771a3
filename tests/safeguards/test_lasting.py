"""A danger is reported until it is gone or accepted, and an event reaches the job whichever command has seen it."""

import json
import re
import shlex
import struct

import pytest

from dcos_etcd import restore
from dcos_etcd.testing import Cluster
from safeguards.jobs import Site
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.stores.age import KEYS
from support.waiting import wait_until

OLD_KEY, NEW_KEY = (f"--recipient={key.public}" for key in KEYS[:2])


@pytest.fixture
def site(tmp_path):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        connect(cluster).transact([put_op(b"/app/%02d" % n, b"value") for n in range(100)])
        yield Site(cluster, tmp_path / "repo")


def test_a_change_of_encryption_lasts_until_it_is_accepted_and_returns_with_the_next(site):
    name, flags = "recipient-dropped", [NEW_KEY]
    site.assert_quiet(OLD_KEY)
    site.assert_lasts(name, *flags)
    old_advice = site.advised_flags()

    site.accept()

    site.assert_quiet("--keep-last=1", "--keep-within=0", *flags)
    assert site.repository.list().backups[0].holds == ("recipient-dropped",)
    site.back_up(OLD_KEY, NEW_KEY)
    assert site.run_job(*flags) == [name]
    assert site.check("--strict", *old_advice).returncode == 1


def test_a_change_of_encryption_ends_when_the_recipient_is_back(site):
    name, flags = "recipient-dropped", [NEW_KEY]
    site.assert_quiet(OLD_KEY)
    assert site.run_job(*flags) == [name]

    site.assert_quiet(OLD_KEY, *flags)


def test_a_wrong_key_that_is_corrected_needs_no_acceptance(site):
    site.assert_quiet(OLD_KEY)
    assert site.run_job(NEW_KEY) == ["recipient-dropped"]

    site.assert_quiet("--keep-last=1", "--keep-within=0", OLD_KEY)

    assert [backup.held for backup in site.repository.list()] == ["recipient-dropped", None]
    assert site.run_job(NEW_KEY) == ["recipient-dropped"]


def test_the_return_to_a_retired_key_fails(site):
    for flag in (OLD_KEY, NEW_KEY):
        site.back_up(flag)
    site.accept()

    assert site.run_job(OLD_KEY) == ["recipient-dropped"]


def test_the_command_to_accept_has_the_settings_of_the_job(site, tmp_path):
    settings = tmp_path / "my job.env"
    for key in KEYS[:2]:
        settings.write_text(f"DCOS_ETCD_RECIPIENTS={key.public}\n")
        done = site.back_up(f"--env-file={settings}")

    [command] = re.findall(r"accept that with: dcos-etcdctl (.*) \[recipient-dropped\]", done.stderr)

    assert shlex.split(command)[-2:] == ["--env-file", str(settings)]
    assert call_main(*shlex.split(command)).returncode == 0


def cut_off_leaf(database):
    """Removes the second child from the only branch page, as if the disk had dropped a write of that page."""
    content = database.read_bytes()
    [start] = [at for at in range(0, len(content), 4096) if content[at : at + 10] == struct.pack("<QH", at // 4096, 1)]
    [count] = struct.unpack_from("<H", content, start + 10)
    later = struct.iter_unpack("<IIQ", content[start + 48 : start + 16 + 16 * count])
    with database.open("r+b") as file:
        file.seek(start + 10)
        file.write(struct.pack("<H", count - 1))
        file.seek(start + 32)
        file.write(b"".join(struct.pack("<IIQ", key_offset + 16, size, page) for key_offset, size, page in later))


def test_lost_writes_last_until_they_are_accepted(tmp_path):
    with Cluster(1, extra_args=QUICK_START) as cluster:
        for number in range(20):
            cluster.put(f"key-{number}", "v" * 800)
        cluster.etcdctl("defrag")
        cut_off_leaf(cluster.members[0].db)
        site = Site(cluster, tmp_path / "repo")

        site.assert_lasts("writes-lost")
        verified = call_main("verify", site.repository.list().snapshots[-1].path)
        assert (verified.returncode, "has lost writes" in verified.stderr) == (1, True)
        site.accept()
        site.assert_quiet("--keep-last=1", "--keep-within=0")


def test_a_backup_by_hand_reports_an_older_state(site):
    for flag in (OLD_KEY, NEW_KEY):
        site.back_up(flag)

    done = site.back_up(NEW_KEY)

    assert done.returncode == 1
    assert [warning["id"] for warning in json.loads(done.stdout)["named_warnings"]] == ["recipient-dropped"]


def test_a_service_ends_an_accepted_state_before_its_next_backup(site, tmp_path, monkeypatch):
    site.back_up(OLD_KEY)
    monkeypatch.setattr("dcos_etcd._commands.job.recorder.REFRESH_SECONDS", 0.05)
    metrics = tmp_path / "etcd.prom"

    with site.repository.record_in_background(textfile=metrics, recipients=KEYS[1].public, **site.cluster.access):
        wait_until(lambda: metrics.exists() and 'id="recipient-dropped"' in metrics.read_text())
        site.repository.check(accept=site.repository.check().acceptable)
        wait_until(lambda: "_problem" not in metrics.read_text())


def test_only_what_was_seen_can_be_accepted(site):
    site.back_up(OLD_KEY)
    assert "has nothing to accept" in site.check("--accept=recipient-dropped").stderr
    site.back_up(NEW_KEY)
    [name], before = site.repository.check().acceptable, site.files()

    for wrong in ("recipient-dropped", re.sub(r"\d{4}(?=\d{4}T)", "2999", name)):
        done = site.check("--accept", name, "--accept", wrong)
        assert done.returncode == 2
        assert f"Pass the whole name from its message: {name}" in done.stderr
    assert f"would accept {name}" in site.check("--accept", name, "--dry-run").stderr
    assert site.files() == before


def test_a_second_cluster_can_be_accepted_until_it_writes_again(site):
    path = json.loads(site.back_up().stdout)["path"]
    with Cluster.restored(path, members=1, names="copy", extra_args=QUICK_START) as copy:
        site.run_job("--allow-other-cluster", cluster=copy)
        assert "second-cluster" in site.run_job("--allow-other-cluster")
        assert site.run_job() == ["second-cluster"]

        site.accept()

        assert site.run_job() == []
        assert site.repository.list().warnings == ()
        assert "second-cluster" in site.run_job("--allow-other-cluster", cluster=copy)


def test_a_stopped_recorder_can_be_accepted_until_it_runs_again(site):
    def record_until(seconds_ago):
        with site.repository.record_in_background(**site.cluster.access):
            pass
        file = site.path / "changes/recording-status.json"
        status = json.loads(file.read_text())
        file.write_text(json.dumps(status | {"saved_until": status["saved_until"] - seconds_ago}))

    record_until(7200)
    assert site.run_job() == ["changes-not-recorded"]

    site.accept()

    assert site.run_job() == []
    assert site.repository.check().changes_saved_until is None
    record_until(3600)
    assert site.run_job() == ["changes-not-recorded"]


def test_a_corrupt_backup_can_be_accepted_only_after_a_newer_good_one(site):
    site.back_up()
    [backup] = site.repository.list().backups
    content = backup.path.read_bytes()
    backup.path.write_bytes(content[:100] + bytes(50) + content[150:])
    assert call_main("verify", str(site.path), "--all").returncode == 1
    assert site.repository.check().acceptable == ()
    assert site.run_job() == ["backup-not-restorable"]

    site.accept()

    assert site.run_job() == []


def test_the_job_reports_the_event_of_a_backup_by_hand_once(site):
    for _ in range(2):
        site.assert_quiet()
    connect(site.cluster).transact([delete_op(b"/app/40", b"/app0")])
    for _ in range(2):
        site.back_up()
    site.repository.prune(keep_last=1, keep_within=0)

    by_hand = [json.loads(site.back_up("--keep-last=1", "--keep-within=0").stdout)["problems"] for _ in range(2)]

    assert [len(problems) for problems in by_hand] == [1, 0], "a job without a monitor shows it, and leaves it"
    assert site.check("--strict").returncode == 0
    assert site.run_job(f"--textfile={site.path}.prom") == ["keys-deleted"]
    for _ in range(3):  # a receipt goes one run after its event
        site.assert_quiet("--keep-last=1", "--keep-within=0")
    assert [file.name for file in site.files() if re.search(r"\.(event|reported|shown)\.", file.name)] == []


def test_a_repository_without_a_job_keeps_one_event_of_a_kind(site):
    connect(site.cluster).raise_alarm("NOSPACE")
    for _ in range(3):
        site.back_up()
    site.cluster.etcdctl("alarm", "disarm")
    site.back_up()
    for _ in range(2):  # the marks of a backup go one run after it
        site.repository.prune(keep_last=1, keep_within=0)

    assert len(list(site.path.glob("snapshots/*.event.*"))) == 1
    assert site.run_job() == ["etcd-alarm"]


def test_the_job_reports_the_corrupt_backup_that_a_prune_by_hand_has_found(site):
    for _ in range(3):
        site.back_up()
    newest = site.repository.list().backups[-1].path
    content = newest.read_bytes()
    newest.write_bytes(content[:100] + bytes(50) + content[150:])

    assert [warning.id for warning in site.repository.prune(keep_last=1, keep_within=0).named_warnings] == [
        "backup-corrupt"
    ]
    assert site.run_job("--keep-last=1", "--keep-within=0") == ["backup-corrupt"]
    [receipt] = site.path.glob("snapshots/*.shown.backup-corrupt.*")
    receipt.write_text('{"at": 0}')  # the time for a retry is over
    site.assert_quiet()


def test_a_recorder_reports_the_backup_with_which_it_admits_a_restored_cluster(tmp_path):
    """The default name does not show that it is the same cluster, so the recorder compares the keys in a backup."""
    with Cluster.restored({"/app": "value"}, extra_args=[*QUICK_START, "--name=default"]) as cluster:
        site, reports = Site(cluster, tmp_path / "repo"), []
        path = json.loads(site.back_up().stdout)["path"]
        cluster.put("/lost", "value")
        site.back_up()
        cluster.remove_data()
        restore(path, **cluster.members[0].restore_arguments | {"initial_cluster_token": "new"})
        cluster.start()

        with site.repository.record_in_background(on_report=reports.append, **cluster.access):
            wait_until(lambda: reports)

    assert "before-restore" in [problem.id for problem in reports[0].all_problems]


def test_each_hold_of_a_backup_is_reported_and_unpin_names_them(site):
    for _ in range(2):
        site.assert_quiet(OLD_KEY)
    connect(site.cluster).transact([delete_op(b"/app/40", b"/app0")])

    assert sorted(site.run_job("--keep-last=1", "--keep-within=0", NEW_KEY)) == ["keys-deleted", "recipient-dropped"]

    held = site.repository.list().backups[0]
    assert (held.held, held.holds) == ("recipient-dropped", ("keys-deleted", "recipient-dropped"))
    assert site.repository.prune(keep_last=1, keep_within=0).decisions[0].keep == ("recipient-dropped", "keys-deleted")
    assert call_main("unpin", str(site.path), held.name).stdout.endswith(
        "it was kept because many keys were deleted after it, and later backups lack one of its recipients\n"
    )
