"""Encryption never ends by omission: plaintext is refused before it is written, unless it is meant."""

import asyncio
import re
from uuid import uuid4

import pytest

import dcos_etcd
from dcos_etcd import InvalidArgumentError, aio
from dcos_etcd.testing import Certificates, Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.age import KEYS, back_up_by_mistake
from support.stores.http_server import FixedAnswerServer, raw_answer
from support.waiting import wait_until

KEY = KEYS[0].public
BOTH_WAYS = r"Pass recipients=.*pass no_encryption=True"


@pytest.fixture(scope="module")
def member():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        cluster.put("key", "value")
        yield cluster


@pytest.fixture
def repository(member, tmp_path):
    """A repository with one encrypted backup."""
    made = dcos_etcd.Repository(tmp_path / "repo")
    made.backup(recipients=KEY, **member.access)
    return made


def problems(repository):
    return [warning.id for warning in repository.list().named_warnings]


def test_no_writer_adds_plaintext_to_an_encrypted_repository(member, repository, archive, tmp_path):
    root, before = tmp_path / "repo", set(tmp_path.rglob("*"))

    for write in (
        lambda: repository.backup(**member.access),
        lambda: repository.backup(allow_other_cluster=True, keep_last=1, **member.access),
        lambda: asyncio.run(aio.backup(root, **member.access)),
        lambda: repository.record(on_start=lambda: pytest.fail("the recorder runs"), **member.access),
        lambda: dcos_etcd.plan_backup(root, **member.access),
        lambda: dcos_etcd.backup(root / "by-hand.tar.gz", **member.access),
        lambda: dcos_etcd.backup(root / "snapshots" / "by-hand.db", **member.access),
        lambda: dcos_etcd.export(archive, root / "by-hand.db"),
        lambda: dcos_etcd.backup(f"{root}/manual/", **member.access),
        lambda: dcos_etcd.export(archive, root / "manual" / "2027" / "by-hand.db"),
    ):
        with pytest.raises(InvalidArgumentError, match=BOTH_WAYS):
            write()
    done = call_main("backup", root, *cluster_flags(member.access))

    assert (done.returncode, "--recipient" in done.stderr, "--no-encryption" in done.stderr) == (2, True, True)
    assert set(tmp_path.rglob("*")) == before


def test_the_flag_covers_only_its_own_backup(member, repository, tmp_path):
    variables = {"DCOS_ETCD_RECIPIENTS": KEY, "DCOS_ETCD_INCLUDE": __file__}
    for _ in range(3):
        done = call_main("backup", repository.path, "--no-encryption", *cluster_flags(member.access), **variables)
        assert done.returncode == 0, done.stderr

    assert [backup.encrypted for backup in repository.list().backups] == [True, False, False, False]
    assert problems(repository) == []
    with pytest.raises(InvalidArgumentError, match=BOTH_WAYS):
        repository.backup(**member.access)
    repository.backup(recipients=KEY, **member.access)
    assert problems(repository) == []
    next((tmp_path / "repo").glob("snapshots/*.tar.zst")).unlink()
    repository.prune(keep_last=9)
    assert len(list(tmp_path.rglob("*.no-encryption"))) == 2


def test_plaintext_by_mistake_is_reported_until_it_is_deleted(member, repository):
    plain = back_up_by_mistake(repository, member)
    assert problems(repository) == ["not-encrypted"]
    with pytest.raises(InvalidArgumentError, match=BOTH_WAYS):
        repository.backup(**member.access)

    call_main("backup", repository.path, f"--recipient={KEY}", *cluster_flags(member.access))
    assert problems(repository) == ["not-encrypted"]

    plain.unlink()
    assert "not-encrypted" not in problems(repository)


def test_an_accepted_end_of_encryption_counts_until_the_next_encrypted_backup(member, repository):
    back_up_by_mistake(repository, member)
    repository.check(accept=repository.check().acceptable)

    assert repository.backup(**member.access).warnings == ()
    repository.backup(recipients=KEY, **member.access)
    with pytest.raises(InvalidArgumentError, match=BOTH_WAYS):
        repository.backup(**member.access)


@pytest.mark.parametrize("backup_every", [1, "1h"])
def test_a_recorder_stops_when_its_repository_becomes_encrypted(member, tmp_path, backup_every):
    repository = dcos_etcd.Repository(tmp_path)

    def encrypt():
        repository.backup(recipients=KEY, **member.access)
        if backup_every == "1h":
            member.restart()  # a new connection brings the next look at the repository forward

    with pytest.raises(InvalidArgumentError, match=BOTH_WAYS):
        repository.record(on_start=encrypt, backup_every=backup_every, **member.access)


def test_a_recorder_stores_plaintext_on_purpose(member, repository):
    with repository.record_in_background(no_encryption=True, **member.access):
        wait_until(lambda: len(repository.list().backups) == 2)

    assert (repository.list().backups[-1].encrypted, problems(repository)) == (False, [])


@pytest.mark.parametrize(
    ("name", "value", "cause"),
    [
        ("DCOS_ETCD_RECIPIENTS", " ", "DCOS_ETCD_RECIPIENTS is empty"),
        ("DCOS_ETCD_RECIPIENTS_FILE", "", "DCOS_ETCD_RECIPIENTS_FILE is empty"),
        ("DCOS_ETCD_RECIPIENTS_FILE", "/missing", "No such file"),
        ("DCOS_ETCD_RECIPIENT", "", "DCOS_ETCD_RECIPIENT is unknown"),
        ("dcos_etcd_recepients", KEY, "is unknown"),
        ("ETCDCTL_RECIPIENTS", KEY, "is unknown"),
        ("DCOS_ETCD_PUBLIC_KEY", KEY, "is unknown"),
        ("RECIPIENTS", KEY, "is unknown"),
    ],
)
def test_a_broken_variable_is_refused(member, tmp_path, monkeypatch, name, value, cause):
    monkeypatch.setenv(name, value)

    with pytest.raises(InvalidArgumentError, match=f"{cause}.*pass no_encryption=True"):
        dcos_etcd.backup(tmp_path, **member.access)

    assert list(tmp_path.iterdir()) == []
    assert not dcos_etcd.backup(tmp_path, no_encryption=True, **member.access).encrypted


@pytest.mark.parametrize("line", [f"RECIPIENTS={KEY}", "RECIPIENTS=", f'Environment="DCOS_ETCD_RECIPIENTS={KEY}"'])
def test_a_broken_line_of_a_settings_file_is_refused(member, tmp_path, line):
    (tmp_path / "env").write_text(line)

    done = call_main("backup", tmp_path / "a.db", "--env-file", tmp_path / "env", *cluster_flags(member.access))

    assert (done.returncode, "pass --no-encryption" in done.stderr) == (2, True)


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ({"recipients": ""}, "is empty"),
        ({"recipients": [" "]}, "is empty"),
        ({"recipients": KEY, "no_encryption": True}, "can't be combined"),
    ],
)
def test_a_doubtful_argument_is_refused(member, tmp_path, arguments, cause):
    with pytest.raises(InvalidArgumentError, match=cause):
        dcos_etcd.backup(tmp_path, **arguments, **member.access)


def test_python_reads_the_variable_and_ignores_those_of_other_programs(member, tmp_path, monkeypatch):
    monkeypatch.setenv("RECIPIENTS", "ops@example.com")
    monkeypatch.setenv("SOPS_AGE_RECIPIENTS", KEY)
    assert not dcos_etcd.backup(tmp_path, **member.access).encrypted

    monkeypatch.setenv("DCOS_ETCD_RECIPIENTS", KEY)
    assert dcos_etcd.backup(tmp_path, **member.access).encrypted


def test_an_export_decrypts_into_a_bucket_only_on_purpose(repository, archive, object_store, tmp_path, monkeypatch):
    url, identity = f"{object_store.url}/{uuid4()}", KEYS[0].write(tmp_path / "key")
    renamed = tmp_path / "renamed.tar.zst"
    renamed.write_bytes(repository.list().backups[0].path.read_bytes())

    for source, dry_run in ((repository, False), (renamed, False), (renamed, True)):
        with pytest.raises(InvalidArgumentError, match=r"Add \.age to the name.*no_encryption=True"):
            dcos_etcd.export(source, f"{url}/a.db", identity=identity, dry_run=dry_run)

    dcos_etcd.export(repository, f"{url}/a.db", identity=identity, no_encryption=True)
    dcos_etcd.export(archive, f"{url}/b.db", identity=identity)
    monkeypatch.setenv("DCOS_ETCD_RECIPIENTS", KEY)
    with pytest.raises(InvalidArgumentError, match=r"must end with \.age.*no_encryption=True"):
        dcos_etcd.export(archive, f"{url}/c.db")
    assert dcos_etcd.verify(dcos_etcd.export(repository, tmp_path / "local.db", identity=identity).path).ok


@pytest.mark.parametrize("name", ["recipients", "recipients_file"])
def test_an_empty_list_of_recipients_is_refused(member, tmp_path, name):
    with pytest.raises(InvalidArgumentError, match=f"`{name}` is empty"):
        dcos_etcd.backup(tmp_path / "etcd.tar.zst", **{name: []}, **member.access)


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("400 BadRequest", "the request was refused"),
        ("404 <html>nginx</html>", "HTTP status 404 Not Found, without an error code of a store"),
        ("404 NoSuchBucket", "the bucket backups does not exist"),
    ],
    ids=["400", "page", "bucket"],
)
@pytest.mark.parametrize(
    "command",
    ["backup {repository}/", "backup {repository}", "backup {file}", "export {archive} {file}", "record {repository}/"],
)
def test_a_failed_listing_lets_no_plaintext_through(member, archive, object_store, command, fault, reason):
    name = str(uuid4())
    url = f"{object_store.url}/{name}"
    repository = dcos_etcd.Repository(f"{url}/")
    repository.backup(recipients=KEY, **member.access)
    words = [word.format(repository=url, file=f"{url}/by-hand.tar.zst", archive=archive) for word in command.split()]
    flags, writes = [] if "export" in words else cluster_flags(member.access), []

    def fail_listing(request):
        writes.extend([request] * request.startswith(("PUT", "POST")))
        return fault if "list-type" in request and name in request else None

    with FaultyHttpProxy(object_store.endpoint, fail_listing) as proxy:
        done = call_main(*words, *flags, AWS_ENDPOINT_URL=proxy.url)

    assert (done.returncode, writes) == (1, []), done.stderr
    assert f"snapshots: {reason}" in done.stderr


def test_a_key_that_is_limited_to_its_folder_stores_plaintext(member, object_store):
    name = str(uuid4())

    with FaultyHttpProxy(object_store.endpoint, lambda line: None if name in line else "403 AccessDenied") as proxy:
        url = f"{object_store.url}/parent/{name}/a.tar.zst"
        done = call_main("backup", url, *cluster_flags(member.access), AWS_ENDPOINT_URL=proxy.url)

    assert (done.returncode, dcos_etcd.verify(url).ok) == (0, True), done.stderr


@pytest.mark.parametrize("command", ["backup", "backup --dry-run", "record"])
@pytest.mark.parametrize("denied", ["GET|HEAD", r"(GET|HEAD) (?!.*list-type)"], ids=["write", "write and list"])
def test_a_key_that_cannot_read_lets_no_plaintext_through(member, object_store, command, denied):
    repository = dcos_etcd.Repository(f"{object_store.url}/{uuid4()}/")
    repository.backup(recipients=KEY, **member.access)
    flags = [repository.path, *cluster_flags(member.access)]

    with FaultyHttpProxy(object_store.endpoint, lambda line: 403 if re.match(denied, line) else None) as proxy:
        done = call_main(*command.split(), *flags, AWS_ENDPOINT_URL=proxy.url)
        assert (done.returncode != 0, "--no-encryption" in done.stderr) == (True, True), done.stderr
        for flag in (f"--recipient={KEY}", "--no-encryption"):
            assert call_main("backup", *flags, flag, AWS_ENDPOINT_URL=proxy.url).returncode == 0

    assert sorted(backup.encrypted for backup in repository.list().backups) == [False, True, True]
    assert "not-encrypted" not in problems(repository)


def test_a_store_cannot_redirect_a_read_to_plain_http(object_store, tmp_path):
    certificates = Certificates.create(tmp_path)
    with FixedAnswerServer(certificates=certificates) as store, FixedAnswerServer() as other:
        store.raw = raw_answer(307, Location=f"{other.url}/moved")

        done = call_main("list", f"{object_store.url}/", AWS_ENDPOINT_URL=store.url, AWS_CA_BUNDLE=str(certificates.ca))

    assert (done.returncode, other.requests, "redirects from HTTPS to HTTP" in done.stderr) == (1, [], True)
