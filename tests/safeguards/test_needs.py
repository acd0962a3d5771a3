"""Reports name what a restore needs besides the data, and `drill` proves that encrypted values can be read."""

import base64

import pytest

import dcos_etcd
from dcos_etcd import RestoreNeeds
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.etcd.gateway import connect
from support.etcd.recording import record
from support.kubernetes.kms import Seed, run_plugin
from support.kubernetes.sealed import KEY, NEW, OLD, SECRET, seal, write_config
from support.stores.age import KEYS
from support.stores.backups import save
from support.waiting import wait_for_next_second, wait_until


def test_each_report_has_the_line(single, tmp_path):
    for name in ("retired", "current"):
        connect(single.cluster).put(KEY.encode(), seal(name, plain=SECRET + b" " * 5000))
    single.cluster.enable_auth()
    line = "the encryption key aescbc:v1:current; the Kubernetes PKI; etcd's root login"

    backup = dcos_etcd.backup(tmp_path / "sealed.tar.zst", **single.cluster.access)

    for report in (
        backup,
        dcos_etcd.JobReport(backup=backup),
        dcos_etcd.verify(backup),
        dcos_etcd.drill(backup, members=1),
        dcos_etcd.restore(backup, data_dir=tmp_path / "restored"),
        single.plan(path=backup.path, user=single.cluster.user),
        single.plan(from_member="a", user=single.cluster.user),
    ):
        assert line in " ".join(str(report).split())
    reduced = single.plan(path=backup.path, disable_auth=True, exclude_prefix="/registry/")
    assert (reduced.needs, "needs:" in str(reduced)) == (RestoreNeeds(), False)


def test_only_the_values_of_the_restored_revision_count(tmp_path):
    make_snapshot(path := tmp_path / "etcd.db", {KEY: [seal("old"), seal("new", NEW), SECRET, None], "other": "x"})
    config = write_config(tmp_path / "config", new=NEW)

    needs = [dcos_etcd.restore(path, data_dir=tmp_path / "m", revision=at, dry_run=True).needs for at in (2, 3, 4)]

    assert [one.encryption_keys for one in needs] == [("aescbc:v1:old",), ("aescbc:v1:new",), ()]
    assert dcos_etcd.verify(path).needs == RestoreNeeds()
    drills = [dcos_etcd.drill(path, members=1, revision=at, encryption_config=config) for at in (2, 3)]
    assert [(one.ok, one.decrypted, one.unproven) for one in drills] == [(False, 0, None), (True, 1, None)]


def test_k3s_needs_its_token(single, tmp_path):
    single.cluster.put("/bootstrap/0123456789ab", "sealed")
    assert dcos_etcd.backup(tmp_path / "other.tar", **single.cluster.access).needs == RestoreNeeds()
    connect(single.cluster).put(KEY.encode(), SECRET)

    backup = dcos_etcd.backup(tmp_path / "k3s.tar", **single.cluster.access)

    for report in (backup, dcos_etcd.verify(backup), dcos_etcd.restore(backup, data_dir=tmp_path / "m", dry_run=True)):
        assert str(report.needs) == "the server token of k3s or RKE2"


def test_names_are_escaped_and_limited(tmp_path):
    make_snapshot(odd := tmp_path / "odd.db", {"a": seal("\x1b[2J\n"), "b": seal("a:b"), "c": seal("x" * 200)})
    make_snapshot(many := tmp_path / "many.db", {f"{KEY}{number}": seal(number) for number in range(300)})

    names = [name.removeprefix("aescbc:v1:") for name in dcos_etcd.verify(odd).needs.encryption_keys]
    needs = dcos_etcd.verify(many).needs

    assert names == [r"\x1b[2J\n", "a:b", "x" * 70 + "..."]
    assert (needs.encryption_keys[255:], str(needs).count("aescbc")) == (("...",), 8)


def test_a_wrong_key_fails_the_drill_but_does_not_condemn_the_backup(single, tmp_path):
    connect(single.cluster).put(KEY.encode(), seal("key"))
    repository = dcos_etcd.Repository(path := tmp_path / "repository")
    repository.backup(**single.cluster.access)

    wrong = call_main("drill", path, "--members=1", "--encryption-config", write_config(tmp_path / "config", key=NEW))

    assert (wrong.returncode, "has another secret" in wrong.stdout) == (1, True)
    assert repository.list().drills == ()
    without = call_main("drill", path, "--members=1")
    assert (without.returncode, "--accept unproven" in without.stdout) == (1, True), without.stdout
    assert repository.list().drills == ()
    accepted = call_main("drill", path, "--members=1", "--accept=unproven")
    assert (accepted.returncode, "but it is unproven that 1 value" in accepted.stdout) == (0, True)


def test_list_and_check_show_an_unproven_drill_until_one_has_the_key(single, tmp_path):
    connect(single.cluster).put(KEY.encode(), seal("key"))
    repository = dcos_etcd.Repository(tmp_path / "repository")
    repository.backup(**single.cluster.access)

    def drill(**options):
        dcos_etcd.drill(repository.path, members=1, **options)
        check = repository.check(max_age=3600, max_drill_age=3600)
        return check.ok, check.last_drill.unproven, check.not_checked, "unproven" in str(repository.list())

    assert drill(accept="unproven") == (True, "that 1 value encrypted at rest can be read", ("decryption",), True)
    assert "values encrypted at rest" in str(repository.check())
    wait_for_next_second()
    assert drill(encryption_config=write_config(tmp_path / "config", key=OLD)) == (True, None, (), False)


def test_every_value_must_decode_and_valid_padding_is_no_proof(tmp_path):
    keys = {f"{KEY}{number}": seal("key") for number in range(1100)} | {f"{KEY}z": seal("key", plain=b"{noise")}
    make_snapshot(path := tmp_path / "etcd.db", keys)

    result = dcos_etcd.drill(path, members=1, encryption_config=write_config(tmp_path / "config", key=OLD))

    assert (result.decrypted, f"{KEY}z" in result.failure) == (1100, True)


@pytest.mark.parametrize(
    ("state", "outcome"), [("up", (True, 1, False)), ("down", (True, 0, True)), ("absent", (False, 0, False))]
)
def test_only_a_kms_that_cannot_be_asked_leaves_values_unproven(tmp_path, state, outcome):
    make_snapshot(path := tmp_path / "etcd.db", {KEY: Seed().encrypt(KEY, SECRET)})
    with run_plugin() as plugin:
        if state == "down":
            plugin.kill()
        config = write_config(tmp_path / "config", key=OLD) if state == "absent" else plugin.config()

        result = dcos_etcd.drill(path, members=1, encryption_config=config, accept="unproven")

    assert (result.ok, result.decrypted, bool(result.unproven)) == outcome


def test_the_included_configurations_are_tried_and_never_shown(single, tmp_path):
    folder, identity, gateway = tmp_path / "etc", KEYS[0].write(tmp_path / "identity"), connect(single.cluster)

    def drill(**options):
        repository = dcos_etcd.Repository(tmp_path / "repository")
        backup = save(repository, include=folder, recipients=KEYS[0].public, **single.cluster.access)
        result = dcos_etcd.drill(backup, members=1, identity=identity, **options)
        assert not any(text in repr(result) for text in ("hidden", base64.b64encode(OLD).decode()))
        return result

    gateway.put(KEY.encode(), seal("key", NEW))
    write_config(folder / "broken", hidden=b"short")
    assert "broken is no valid encryption configuration" in drill().failure
    stale = write_config(folder / "a", key=OLD)
    assert "has another secret" in drill().failure
    current = write_config(folder / "b", key=NEW)
    result = drill()
    assert (result.ok, result.decrypted_with) == (True, (str(current),))
    assert f"{stale} can't open all values" in result.warnings[-1]
    assert not drill(encryption_config=stale).ok
    gateway.put(f"{KEY}2".encode(), seal("key"))
    result = drill()
    assert (result.ok, result.decrypted, "no single" in result.warnings[-1]) == (True, 2, True)


def test_recorded_changes_are_decrypted_with_the_files_of_their_backup(single, tmp_path):
    config, identity = write_config(tmp_path / "config", old=OLD), KEYS[0].write(tmp_path / "identity")
    path, gateway = tmp_path / "repository", connect(single.cluster)
    with record(path, single.cluster.endpoints, f"--include={config}", f"--recipient={KEYS[0].public}") as recorder:
        for value in (seal("old"), seal("new", NEW)):
            gateway.put(KEY.encode(), value)
        last = gateway.read_revision()
        wait_until(lambda: any(recorder.repository.glob(f"changes/*-r{last}.*")))

    before = dcos_etcd.drill(path, members=1, identity=identity, revision=last - 1)
    after = dcos_etcd.drill(path, members=1, identity=identity, at="now")

    assert (before.ok, before.decrypted) == (True, 1)
    assert (after.needs.encryption_keys, 'key "new"' in after.failure) == (("aescbc:v1:new",), True)


@pytest.mark.parametrize("mistake", ["moved", "retired too early"])
def test_the_last_backup_with_a_needed_key_stays(single, tmp_path, mistake):
    config, repository = write_config(tmp_path / "etc/config", old=OLD), dcos_etcd.Repository(tmp_path / "repository")
    config.with_name("ca.key").touch()
    connect(single.cluster).put(KEY.encode(), seal("old"))

    def run_job():
        wait_for_next_second()
        options = {"include": config.parent, "recipients": KEYS[0].public, "keep_last": 1, "keep_within": 0}
        return save(repository, **options, **single.cluster.access)

    good = run_job()
    if mistake == "moved":
        config.unlink()
    else:
        write_config(config, older=OLD, new=NEW)
    first, second = run_job(), run_job()

    state = "files-dropped" if mistake == "moved" else "key-missing"
    ids = [{one.id for one in job.named_warnings} for job in (good, first, second)]
    assert ids == [set(), {state}, {state}]
    assert "aescbc:v1:old" in " ".join(second.warnings)
    assert [(one.path, one.held) for one in repository.list()] == [(good.path, "files-dropped"), (second.path, None)]
    write_config(config, new=NEW, old=OLD)
    mended = run_job()
    assert ([one.path for one in repository.list()], mended.manifest.included.lacks_keys) == ([mended.path], False)


def test_a_backup_recognizes_keys_with_odd_names_and_those_of_a_kms(single, tmp_path):
    names, gateway = ["a:b", "x" * 200, "schlüssel"], connect(single.cluster)
    for number, value in enumerate([*map(seal, names), Seed().encrypt(KEY, SECRET)]):
        gateway.put(f"{KEY}{number}".encode(), value)
    include = [write_config(tmp_path / "config", **dict.fromkeys(names, OLD))]

    def lacks_keys():
        path, access = tmp_path / f"{len(include)}.tar.age", single.cluster.access
        return dcos_etcd.backup(path, include=include, recipients=KEYS[0].public, **access).manifest.included.lacks_keys

    assert lacks_keys()
    with run_plugin() as plugin:
        include.append(plugin.config())
        assert not lacks_keys()
