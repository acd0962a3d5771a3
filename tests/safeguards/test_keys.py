"""A job proves its encryption keys, and keeps and reports the last backup with a needed key or an included file."""

import base64
import json
import re
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from safeguards.jobs import Site
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op, put_op
from support.etcd.recording import record
from support.kubernetes.sealed import KEY, NEW, OLD, SECRET, seal, write_config
from support.stores.age import KEYS
from support.stores.corruption import manifest_of
from support.waiting import wait_until

ENCRYPT = f"--recipient={KEYS[0].public}"
FOLDER = (ENCRYPT, "--include=etc")
JOB = (*FOLDER, "--keep-last=1", "--keep-within=0")
CONFIG = Path("etc/config")


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("etc").mkdir()
    Path("etc/ca.key").touch()
    with Cluster(1, extra_args=QUICK_START) as cluster:
        connect(cluster).transact([put_op(b"/registry/other/%02d" % n, SECRET) for n in range(40)])
        yield Site(cluster, tmp_path / "repo")


def put(site, name, value):
    gateway = connect(site.cluster)
    gateway.put(f"{KEY}{name}".encode(), value)
    return gateway.read_revision()


def list_holds(site):
    return [backup.held for backup in site.repository.list()]


def edit_newest(site, edit):
    path = manifest_of(site.repository.list().snapshots[-1])
    manifest = json.loads(path.read_text())
    edit(manifest)
    path.write_text(json.dumps(manifest))


MISTAKES = {
    "another name": lambda: write_config(CONFIG, other=OLD),
    "another secret": lambda: write_config(CONFIG, key=NEW),
    "invalid": lambda: CONFIG.write_text(CONFIG.read_text()[:-20]),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_missing_key_lasts_until_it_is_back(site, mistake):
    write_config(CONFIG, key=OLD)
    put(site, "a", seal("key"))
    site.assert_quiet(*JOB)

    MISTAKES[mistake]()

    assert site.run_job(*JOB) == ["key-missing"]
    site.assert_lasts("key-missing", *FOLDER)
    assert list_holds(site) == ["files-dropped", None]
    write_config(CONFIG, key=OLD)
    site.assert_quiet(*JOB)
    assert list_holds(site) == [None]


def test_the_backup_with_a_missing_key_stays_after_the_unreadable_values_are_deleted(site):
    write_config(CONFIG, key=OLD)
    put(site, "a", seal("key"))
    site.assert_quiet(*JOB)
    write_config(CONFIG, key=NEW)
    assert site.run_job(*JOB) == ["key-missing"]

    connect(site.cluster).transact([delete_op(f"{KEY}a".encode())])

    for _ in range(2):
        site.assert_quiet(*JOB)
    assert list_holds(site) == ["files-dropped", None]


def test_an_acceptance_covers_one_key_until_it_is_back(site):
    write_config(CONFIG, key=OLD)
    put(site, "a", seal("key"))
    put(site, "forgotten", seal("retired"))
    assert site.run_job(*JOB) == ["key-missing"]
    site.accept()
    site.assert_quiet(*JOB)

    write_config(CONFIG, other=OLD)
    assert site.run_job(*JOB) == ["key-missing"]
    assert list_holds(site) == ["files-dropped", None]

    write_config(CONFIG, key=OLD, retired=OLD)
    site.assert_quiet(*JOB)
    write_config(CONFIG, key=OLD)
    assert site.run_job(*JOB) == ["key-missing"]


@pytest.mark.parametrize(("oldest", "newest", "lacks"), [(OLD, OLD, False), (NEW, OLD, True), (OLD, NEW, True)])
@pytest.mark.parametrize("name", ["a.tar.age", "a.tar.zst.age"])
def test_the_oldest_and_the_newest_live_value_decide(site, name, oldest, newest, lacks):
    gateway = connect(site.cluster)
    put(site, "first", seal("key", NEW))
    put(site, "oldest", seal("key", oldest))
    for batch in range(4):
        gateway.transact([put_op(f"{KEY}{batch}-{n}".encode(), seal("key")) for n in range(100)])
    put(site, "newest", seal("key", newest))
    put(site, "last", seal("key", NEW))
    gateway.transact([delete_op(f"{KEY}{dead}".encode()) for dead in ("first", "last")])
    options = {"include": write_config(CONFIG, key=OLD), "recipients": KEYS[0].public, **site.cluster.access}

    report = dcos_etcd.backup(name, **options)

    assert report.manifest.included.lacks_keys == lacks
    assert [warning.id for warning in report.named_warnings] == ["key-missing"] * lacks


def test_valid_padding_proves_no_key(site):
    write_config(CONFIG, key=OLD)
    put(site, "a", seal("key", plain=b"{noise"))

    assert site.run_job(*JOB) == ["key-missing"]


def drop_check(manifest):
    manifest["check"] = {"verdict": "unchecked"}
    manifest["included"]["lacks_keys"] = manifest["inventory"]["keys"] = None


@pytest.mark.parametrize("weaken", [drop_check, lambda manifest: manifest.update(without_quorum=True)])
def test_a_backup_that_proves_nothing_ends_no_state(site, weaken):
    write_config(CONFIG, key=OLD)
    put(site, "a", seal("key"))
    site.back_up(*FOLDER)
    write_config(CONFIG, key=NEW)
    Path("etc/ca.key").unlink()
    site.back_up(*FOLDER)
    write_config(CONFIG, key=OLD)
    Path("etc/ca.key").touch()
    site.assert_quiet(*FOLDER)

    edit_newest(site, weaken)

    assert {warning.id for warning in site.repository.check().named_warnings} == {"key-missing", "files-dropped"}


@pytest.mark.parametrize("end", ["back", "accepted", "unpinned"])
def test_a_dropped_file_lasts_until_it_ends_and_the_next_is_reported_too(site, end):
    for name in ("a", "b"):
        Path("etc", name).touch()
    site.assert_quiet(*JOB)

    Path("etc/a").unlink()

    site.assert_lasts("files-dropped", *FOLDER, fails=False)
    assert list_holds(site) == ["files-dropped", None]
    if end == "back":
        Path("etc/a").touch()
    elif end == "accepted":
        site.accept()
    else:
        site.repository.unpin(site.repository.list().snapshots[0].name)
    site.assert_quiet(*JOB)
    assert list_holds(site) == ["files-dropped"] * (end == "accepted") + [None]
    Path("etc/b").unlink()
    assert site.run_job(*JOB) == ["files-dropped"]


def test_an_emptied_configuration_counts_as_dropped(site):
    write_config(CONFIG, key=OLD)
    put(site, "a", seal("key"))
    site.assert_quiet(*JOB)

    CONFIG.write_text("")

    assert site.run_job(*JOB) == ["files-dropped"]


def test_no_limit_pushes_out_the_last_backup_with_a_path(site):
    for number in range(8):
        (path := Path(f"etc/file{number}")).touch()
        site.back_up(*JOB)
        path.unlink()

    assert list_holds(site) == ["files-dropped"] * 7 + [None]


def test_routine_changes_are_quiet(site):
    (dated := Path("etc/client-2026-12-17-06-00-00.pem")).touch()
    site.assert_quiet(ENCRYPT, "--include=etc/ca.key", f"--include={dated}")
    dated.rename("etc/client-2027-01-04-07-30-00.pem")
    Path("etc/ca.key").write_text("renewed")
    Path("etc/notes").write_text("The EncryptionConfiguration is in the vault.")
    site.assert_quiet(*JOB)

    put(site, "a", seal("old"))
    write_config(CONFIG, old=OLD)
    site.assert_quiet(*JOB)
    write_config(CONFIG, new=NEW)
    put(site, "a", seal("new", NEW))
    site.assert_quiet(*JOB)

    assert list_holds(site) == [None]


def test_the_last_backup_that_needs_no_key_from_elsewhere_stays_with_one_warning(site):
    site.assert_quiet(*JOB)
    put(site, "a", seal("key"))

    assert site.run_job(*JOB) == ["key-not-included"]
    site.assert_quiet(*JOB)
    assert list_holds(site) == ["files-dropped", None]

    write_config(CONFIG, key=OLD)
    site.assert_quiet(*JOB)
    assert list_holds(site) == [None]


def change_host(site):
    """Swaps this host with another one in all manifests, so that the next backup seems to come from there."""
    manifests = [manifest_of(backup) for backup in site.repository.list()]
    own = json.loads(manifests[-1].read_text())["inventory"]["host"]
    for path in manifests:
        path.write_text(
            re.sub(f'"({own}|other)"', lambda it: f'"{"other" if it[1] == own else own}"', path.read_text())
        )


def test_masters_with_files_of_their_own_are_quiet_until_one_drops_a_file(site):
    for master in "1212":
        Path(f"node{master}.pem").touch()
        site.assert_quiet(*FOLDER, f"--include=node{master}.pem")
        change_host(site)
    assert list_holds(site) == [None, None, "files-differ", None]

    assert site.run_job(*FOLDER) == ["files-dropped"]

    assert list_holds(site) == [None, None, "files-dropped", "files-differ", None]
    site.repository.unpin(site.repository.list().snapshots[2].name)
    site.assert_quiet(*JOB)
    assert list_holds(site) == ["files-differ", None]


def test_a_spare_key_of_the_same_name_does_not_replace_a_proven_one(site):
    """Only the first backup opens the value. Its hold for a file ends with the third backup, which has that file."""
    first, second = "--include=node1.pem", "--include=node2.pem"
    for master in "12":
        Path(f"node{master}.pem").touch()
    write_config(CONFIG, key=OLD)
    put(site, "a", seal("key"))
    site.assert_quiet(*JOB, first)
    change_host(site)
    connect(site.cluster).transact([delete_op(f"{KEY}a".encode())])
    write_config(CONFIG, key=NEW)
    site.assert_quiet(*JOB, second)
    assert list_holds(site) == ["files-differ", None]

    put(site, "a", seal("key"))

    assert site.run_job(*JOB, first, second) == ["key-missing"]
    assert list_holds(site) == ["files-dropped", "files-dropped", None]


def test_a_backup_that_ran_at_the_same_time_is_compared_too(site):
    Path("own").touch()
    site.back_up(*FOLDER, "--include=own")
    aside = site.path.rename("aside")
    site.back_up(*FOLDER)
    for file in aside.glob("snapshots/*"):
        file.rename(site.path / "snapshots" / file.name)

    assert site.run_job(*JOB) == ["files-dropped"]


@pytest.mark.parametrize("has_config", [False, True])
def test_a_manifest_without_an_inventory_keeps_its_protection_without_a_lasting_false_alarm(site, has_config):
    if has_config:
        write_config(CONFIG, key=OLD)
    site.back_up(*FOLDER)
    edit_newest(site, lambda manifest: manifest.pop("inventory"))
    put(site, "a", seal("key"))
    CONFIG.unlink(missing_ok=True)

    assert site.run_job(*JOB) == ["files-dropped" if has_config else "key-not-included"]
    assert site.run_job(*JOB) == ["files-dropped"] * has_config
    assert list_holds(site) == ["files-dropped", None]


def test_nothing_in_plain_text_has_a_secret_or_a_path(site):
    write_config(CONFIG, key=OLD)
    put(site, "a", seal("key"))
    site.back_up(*FOLDER)
    paths = json.loads(manifest_of(site.repository.list().snapshots[0]).read_text())["inventory"]["paths"]
    Path("etc/ca.key").unlink()
    write_config(CONFIG, key=NEW)

    reports = site.back_up(*JOB).stdout + site.check("--json").stdout

    stored = "".join(f"{file.name} {file.read_text()}" for file in site.files() if file.suffix not in {"", ".age"})
    for trace in ("ca.key", "etc/", base64.b64encode(OLD).decode(), base64.b64encode(NEW).decode()):
        assert trace not in reports + stored
    assert (len(paths), paths[:8] in reports) == (16, False)


def test_restore_warns_if_its_revision_needs_a_later_key(site):
    write_config(CONFIG, old=OLD)
    before = put(site, "a", seal("old"))
    identity = KEYS[0].write(Path("identity"))

    def warn(revision):
        report = site.repository.restore(data_dir="new", revision=revision, identity=identity, dry_run=True)
        return [warning for warning in report.warnings if "encryption configuration" in warning]

    with record(site.path, site.cluster.endpoints, *FOLDER) as recorder:
        wait_until(lambda: any(site.path.glob("snapshots/*.json")))
        write_config(CONFIG, new=NEW, old=OLD)
        rotated = put(site, "b", seal("new", NEW))
        recorder.wait_for(rotated)
        wait_until(lambda: len(list(site.path.glob("snapshots/*.json"))) == 2)
    first, second = site.repository.list().snapshots
    assert (warn(before), second.revision) == ([], rotated)

    for file in site.path.glob(f"snapshots/{second.name}.*"):
        file.unlink()
    [alone] = warn(rotated)
    assert f"{first.name} lacks: aescbc:v1:new. No later backup" in alone
    put(site, "c", SECRET)
    site.back_up(*FOLDER)
    [helped] = warn(rotated)
    assert f"The backup {site.repository.list().snapshots[-1].name} has them" in helped
