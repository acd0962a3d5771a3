"""Tests the variables for the repository and the keys, and `--env-file`."""

import os
import re

import pytest

from dcos_etcd._calls.keywords import fill_defaults
from dcos_etcd._calls.options import Encryption
from dcos_etcd._calls.recipients import read_recipients
from dcos_etcd.cli._parsing.env_file import load_env_files
from dcos_etcd.cli._parsing.parser import parse_command_line
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.diagnosing import LONG_TIMEOUT_VARIABLES
from support.paths import ROOT
from support.stores.age import KEYS


def succeed(*arguments, **variables):
    done = call_main(*arguments, **LONG_TIMEOUT_VARIABLES, **variables)
    assert done.returncode == 0, done.stderr
    return done.stdout


def list_backups(repository):
    return sorted(path.name for path in (repository / "snapshots").iterdir() if path.suffix != ".json")


def test_commands_need_only_the_file_of_the_units(tmp_path):
    repository, settings = tmp_path / "backups", tmp_path / "backup-etcd.env"
    with Cluster(1, tls=True) as cluster:
        tls = cluster.access["tls"]
        values = iter([repository, cluster.endpoints[0], tls.cacert, tls.cert, tls.key])
        text = re.sub(
            r"(?m)^(\w+)=.*", lambda line: f"{line[1]}={next(values)}", (ROOT / "deploy" / settings.name).read_text()
        )
        identity = KEYS[0].write(tmp_path / "key.txt")
        settings.write_text(f"{text}DCOS_ETCD_RECIPIENTS={KEYS[0].public}\nDCOS_ETCD_IDENTITY={identity}\n")
        flag = f"--env-file={settings}"
        cluster.put("/a", "saved")

        succeed(flag, "backup")
        succeed("diff", cluster.endpoints[0], flag)
        cluster.put("/a", "mistake")
        succeed("put-back", "--prefix", "/a", "--yes", flag)

        assert cluster.get("/a") == "saved"
        succeed("diagnostic", flag)
    [name] = list_backups(repository)
    assert name.endswith(".tar.zst.age")
    assert succeed("get", "--print-value-only", "/a", flag).strip() == "saved"
    assert succeed("get", repository, "--print-value-only", "/a", flag).strip() == "saved"
    assert succeed("keys", "--keys-only", flag) == "/a\n"
    assert name.partition(".")[0] in succeed("list", flag)
    for command in (
        ["verify"],
        ["status"],
        ["stats"],
        ["check", "--max-age=1h"],
        ["prune", "--keep-daily=1", "--dry-run"],
        ["drill"],
    ):
        succeed(*command, flag)
    succeed("restore", "--data-dir", tmp_path / "new", flag)
    assert (tmp_path / "new/member/snap/db").exists()


def test_file_has_the_keys_of_a_bucket(tmp_path, object_store, etcd_state, monkeypatch):
    variables = object_store.environment | {"REPOSITORY": f"{object_store.url}/{tmp_path.name}"}
    (tmp_path / "env").write_text("".join(f"{name}='{value}'\n" for name, value in variables.items()))
    # Without the file, no request can leave this machine.
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1")

    succeed("backup", "--endpoints", etcd_state.endpoints[0], "--env-file", tmp_path / "env")

    assert f"{object_store.url}/{tmp_path.name}/snapshots/" in succeed("verify", "--env-file", tmp_path / "env")


def test_arguments_come_before_files_and_files_before_the_shell(tmp_path):
    for name in ("first", "second"):
        (tmp_path / name).write_text(f"REPOSITORY={tmp_path}/of-first\n")
    files = [f"--env-file={tmp_path / name}" for name in ("first", "second")]

    for arguments, name in (
        ([], "of-shell"),
        (files[:1], "of-first"),
        (files, "of-first"),
        ([*files, "typed"], "typed"),
    ):
        assert name in call_main("list", *arguments, DCOS_ETCD_REPOSITORY=f"{tmp_path}/of-shell").stderr


@pytest.mark.parametrize("token", ["AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"])
def test_key_in_a_file_replaces_the_whole_key_until_the_command_ends(tmp_path, monkeypatch, token):
    (tmp_path / "env").write_text("AWS_ACCESS_KEY_ID=new\nOTHER=1\n")
    monkeypatch.setenv(token, "of-another-key")
    before = dict(os.environ)

    with load_env_files([str(tmp_path / "env")]):
        assert (os.environ["AWS_ACCESS_KEY_ID"], os.environ.get(token)) == ("new", None)

    assert os.environ == before


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line", ["REPOSITORY={}", 'export REPOSITORY="{}"', "  DCOS_ETCD_REPOSITORY = '{}' "])
def test_file_can_be_saved_in_any_way(tmp_path, encoding, line):
    text = "# don't edit\r\n\r\n; für etcd\r\n" + line.format(tmp_path / "für etcd") + "\r\n"
    (tmp_path / "env").write_bytes(text.encode(encoding))

    done = call_main("list", "--env-file", tmp_path / "env")

    assert f"{tmp_path}/für etcd/" in done.stderr
    assert "warning" not in done.stderr


def test_another_encoding_is_refused_only_in_a_value(tmp_path):
    (tmp_path / "env").write_bytes("# für etcd\nREPOSITORY=für-etcd\n".encode("latin-1"))

    done = call_main("list", "--env-file", tmp_path / "env")

    assert (done.returncode, f"line 2 of {tmp_path}/env is not UTF-8" in done.stderr) == (2, True)


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"A=1\n\nAWS_SECRET_ACCESS_KEY: hunter2\n", "line 3 of .* is not NAME=value"),
        (b"password: hunter2==\n", "line 1 of .* is not NAME=value"),
        (b"ABC=hunter2\0\n", "line 1 of .* is not NAME=value"),
        (b'A=1\nB="hunter2\nREPOSITORY=/x\n', "line 2 of .* opens a quote"),
        (b"A=hunter2\n" * 7000, "larger than 64 KiB"),
        (b"REPOSITORY=$HOME/etcd\n", "DCOS_ETCD_REPOSITORY: .*variable"),
        (b"REPOSITORY=/x\nDCOS_ETCD_IDENTITY=AGE-SECRET-KEY-hunter2\n", "DCOS_ETCD_IDENTITY: No such file"),
        (b"REPOSITORY=\n", "required: REPO"),
        (None, "cannot read .*: No such file"),
    ],
    ids=lambda value: "" if isinstance(value, bytes) else value,
)
def test_bad_file_is_refused_without_its_secrets(tmp_path, content, cause):
    if content is not None:
        (tmp_path / "env").write_bytes(content)

    done = call_main("list", "--env-file", tmp_path / "env")

    assert done.returncode == 2
    assert re.search(cause, done.stderr)
    assert "hunter2" not in done.stderr


@pytest.mark.parametrize("line", ["A='1' # large", "ETCDCTL_PASSWORD=a #b"])
def test_a_remark_in_another_value_gets_one_warning(tmp_path, line):
    (tmp_path / "env").write_text(f"{line}\nDCOS_ETCD_SERVICE_HOST=1\nR='a #b'\n")

    stderr = call_main("list", tmp_path / "missing", "--env-file", tmp_path / "env").stderr

    assert "the text after # is part of" in stderr
    assert stderr.count("warning:") == 1


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("DCOS_ETCD_REPO=/x", "rename it to DCOS_ETCD_REPOSITORY"),
        ("repository=/x", "rename it to DCOS_ETCD_REPOSITORY"),
        ("DCOS_ETCD_INCLUDES=/x", "rename it to DCOS_ETCD_INCLUDE"),
        ("IDENTITY=/x", "rename it to DCOS_ETCD_IDENTITY"),
        ("ETCDCTL_ENDPOINT=hunter2", "rename it to ETCDCTL_ENDPOINTS"),
        ("AWS_ENDPONT_URL=hunter2", "rename it to AWS_ENDPOINT_URL"),
        ('Environment="TZ=hunter2"', "remove Environment="),
        ("TMPDIR=/tmp # large", "the text after # is part of TMPDIR"),
        ("DCOS_ETCD_INCLUDE=/a\nDCOS_ETCD_INCLUDE=/b", "line 2 .* sets DCOS_ETCD_INCLUDE again"),
        ("DCOS_ETCD_INCLUDE=/a\nDCOS_ETCD_INCLUDE=", "line 2 .* sets DCOS_ETCD_INCLUDE again"),
        ("REPOSITORY=/a\nDCOS_ETCD_REPOSITORY=/b", "sets DCOS_ETCD_REPOSITORY again"),
    ],
)
@pytest.mark.parametrize("arguments", [["list"], ["list", "typed/"], ["copy", "a/", "b/"]])
def test_a_line_that_would_lose_a_setting_is_an_error(tmp_path, line, cause, arguments):
    (tmp_path / "env").write_text(f"{line}\n")

    done = call_main(*arguments, "--from-env-file" if "copy" in arguments else "--env-file", tmp_path / "env")

    assert (done.returncode, "hunter2" in done.stderr) == (2, False)
    assert re.search(cause, done.stderr)


def test_the_variables_of_other_programs_are_no_mistakes(archive, tmp_path):
    names = ["IDENTITY_ENDPOINT", "REPORT_TO", "INCLUDE_PATH", "ETCD_NAME", "ETCD_CERT_FILE", "ETCDCTL_CA_FILE", "TZ"]
    names += ["AWS_ENDPOINT_URL_STS", "AWS_DEFAULT_REGION", "AWS_ENDPOINT"]
    (tmp_path / "env").write_text("".join(f"{name}=UTC\n" for name in names) + "RECIPIENTS=ops@example.org\n")

    done = call_main("status", archive, "--env-file", tmp_path / "env")

    assert (done.returncode, "env" in done.stderr.replace(str(tmp_path), "")) == (0, False)


@pytest.mark.parametrize("name", ["backups/", "etcd.db"])
def test_a_backup_is_saved_before_a_lost_setting_fails_it(etcd_state, tmp_path, name):
    (tmp_path / "env").write_text("DCOS_ETCD_INCLUDES=/etc/hosts\n")
    flags = ["--env-file", tmp_path / "env", *cluster_flags(etcd_state.access)]

    done = call_main("backup", f"{tmp_path}/{name}", *flags)

    assert (done.returncode, "DCOS_ETCD_INCLUDES is unknown" in done.stderr) == (1, True)
    succeed("verify", tmp_path / name)


@pytest.mark.parametrize(
    "lines",
    [
        f'REPOSITORY={{}}/\nEnvironment="DCOS_ETCD_RECIPIENTS={KEYS[0].public}"\nEnvironment="TZ=UTC"',
        f"REPOSITORY={{}}/\nDCOS_ETCD_RECIPIENT={KEYS[0].public}",
        "REPOSITORY={}/ # the disk",
        'REPOSITORY={}/\nEnvironment="AWS_ENDPOINT_URL=http://127.0.0.1:1"',
        "REPOSITORY={}/\nETCDCTL_ENDPOINT=http://127.0.0.1:1",
    ],
)
def test_no_backup_is_saved_as_plaintext_or_in_a_wrong_place(etcd_state, tmp_path, lines):
    (tmp_path / "env").write_text(lines.format(tmp_path / "backups"))

    done = call_main("backup", "--env-file", tmp_path / "env", *cluster_flags(etcd_state.access))

    assert (done.returncode, os.listdir(tmp_path)) == (2, ["env"])  # noqa: PTH208


@pytest.mark.parametrize("includes", [False, True])
def test_a_backup_by_hand_is_told_each_flag_of_the_job(etcd_state, tmp_path, includes):
    (tmp_path / "ca.crt").write_text("certificate")
    job = [f"--recipient={KEYS[0].public}", *[f"--include={tmp_path}/ca.crt"] * includes]
    backup = ["backup", f"{tmp_path}/backups/", *cluster_flags(etcd_state.access)]
    succeed(*backup, *job)

    refusal = call_main(*backup, "--pin=upgrade").stderr

    assert ("--recipient" in refusal, "--env-file" in refusal, "--include" in refusal) == (True, True, includes)


def test_recipients_are_split_and_yield_to_flags(monkeypatch, tmp_path):
    first, second, third = (key.public for key in KEYS)
    (tmp_path / "keys").write_text(first)
    monkeypatch.setenv("DCOS_ETCD_RECIPIENTS", f"{first}, {second} {third}\nssh-ed25519 AAAA me@host\n")
    monkeypatch.setenv("DCOS_ETCD_RECIPIENTS_FILE", str(tmp_path / "keys"))
    monkeypatch.setenv("DCOS_ETCD_RECIPIENT", first)

    keys, [warning] = read_recipients(fill_defaults(Encryption))

    assert keys == [first, second, third, "ssh-ed25519 AAAA me@host", first]
    assert "DCOS_ETCD_RECIPIENT is ignored; did you mean DCOS_ETCD_RECIPIENTS" in warning.message
    assert read_recipients(fill_defaults(Encryption, recipients=[second])) == ([second], [])


def test_recover_takes_the_repository_only_if_it_needs_a_backup(monkeypatch, tmp_path):
    monkeypatch.setenv("DCOS_ETCD_REPOSITORY", "/backups")
    monkeypatch.setenv("DCOS_ETCD_IDENTITY", str(KEYS[0].write(tmp_path / "key")))

    new = parse_command_line(["recover"])

    assert (new.path, new.identity) == ("/backups/", [str(tmp_path / "key")])
    for flag in ("--undo", "--resume", "--from-member=m1"):
        flags = parse_command_line(["recover", flag])
        assert (flags.path, flags.identity) == (None, None)


def test_only_an_omitted_path_is_replaced():
    assert "required: KEY" in call_main("get", DCOS_ETCD_REPOSITORY="/backups").stderr
    assert (
        "/backups" not in call_main("prune", "", "--keep-daily=1", "--dry-run", DCOS_ETCD_REPOSITORY="/backups").stderr
    )


@pytest.mark.parametrize("variable", ["DCOS_ETCD_RECIPIENTS", "DCOS_ETCD_RECIPIENTS_FILE"])
def test_export_uses_the_public_keys_only_for_an_encrypted_name(archive, tmp_path, variable):
    (tmp_path / "keys").write_text(KEYS[0].public)
    variables = {variable: str(tmp_path / "keys") if variable.endswith("FILE") else KEYS[0].public}

    plain, encrypted = (call_main("export", archive, tmp_path / name, **variables) for name in ("a.db", "a.db.age"))

    assert "restored" in succeed("get", tmp_path / "a.db", "key")
    assert (tmp_path / "a.db.age").read_bytes().startswith(b"age-encryption.org")
    assert (plain.returncode, encrypted.returncode) == (0, 0)
    assert call_main("export", archive, tmp_path / "b.db", "--recipient", KEYS[0].public).returncode == 2
