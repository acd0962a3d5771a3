"""Files that a terminal, a shell or a download has changed are read, or the error names the cause and a way on."""

import base64
import bz2
import gzip
import io
import lzma
import random
import re
import subprocess
import zipfile

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.stores import age
from support.stores.other_tools import pack_tar, pack_zip

KEYS = {b"/a": b"two\nlines", b"/b": b"dos\r\nlines", b"/c": random.Random(1).randbytes(9000)}
BANNER = b'Defaulted container "etcd" out of: etcd, setup (init)\n'
LOG = b'{"level":"info","msg":"fetched snapshot"}\nSnapshot saved at /dev/stdout\n'
LIMIT = 128 << 10

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


def make_zip(content):
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w", zipfile.ZIP_DEFLATED) as packed:
        packed.writestr("snapshot", content)
    return archive.getvalue()


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    """The content of a snapshot in each format."""
    directory = tmp_path_factory.mktemp("formats")
    make_snapshot(directory / "etcd.db", KEYS)
    with Cluster.restored(directory / "etcd.db", extra_args=QUICK_START) as cluster:
        for kind in ("db", "tar", "tar.gz", "tar.zst"):
            dcos_etcd.backup(directory / f"backup.{kind}", **cluster.access)
    made = {path.name.partition(".")[2]: path.read_bytes() for path in directory.glob("backup.*")}
    others = {"gz": gzip.compress, "xz": lzma.compress, "bz2": bz2.compress, "zip": make_zip}
    return made | {kind: pack(made["db"]) for kind, pack in others.items()}


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path / "it's a backup"


def read_keys(path):
    with dcos_etcd.open(path) as snapshot:
        return {entry.key: entry.value for entry in snapshot.range()}


def check_ignored(path, before, after):
    report = dcos_etcd.verify(path)
    (warning,) = report.warnings
    for side, text in (("before", before), ("after", after)):
        assert (f"{len(text)} byte{'s' * (len(text) != 1)} of text {side}" in warning) == bool(text), warning
    assert (report.hash_checked, read_keys(path)) == (True, KEYS)


def get_error(path, *flags):
    done = call_main("verify", path, *flags)
    assert done.returncode == 1
    return done.stderr + done.stdout


@pytest.mark.parametrize("kind", ["db", "tar", "tar.gz", "tar.zst", "gz", "xz", "bz2", "zip"])
def test_text_around_a_file_is_ignored(files, path, kind):
    for before, after in (
        (BANNER, b""),
        (b"", LOG),
        ("\x1b[1m█ Grüße\r\n".encode(), b"\n"),
        (b"Gr\xfc\xdfe", b"Snapshot saved"),
    ):
        path.write_bytes(before + files[kind] + after)
        check_ignored(path, before, after)


@pytest.mark.parametrize("length", [1, 32, 480, 512, 1024, 4064, 4096, LIMIT])
def test_text_of_any_length_is_ignored(files, path, length):
    text = (LOG * 2000)[:length]
    for before, after in ((text, b""), (b"", text), (text, text)):
        for pack in (bytes, gzip.compress):
            path.write_bytes(pack(before + files["db"] + after))
            check_ignored(path, before, after)


def test_text_around_an_encrypted_file_is_ignored(path):
    age.KEYS[0].write(path.with_name("key.txt"))
    with Cluster.restored(KEYS, extra_args=QUICK_START) as cluster:
        dcos_etcd.backup("backup.tar.zst.age", recipients=[age.KEYS[0].public], **cluster.access)
    path.write_bytes(BANNER + path.with_name("backup.tar.zst.age").read_bytes() + LOG)

    (warning,) = dcos_etcd.verify(path, identity="key.txt").warnings

    assert f"{len(BANNER)} bytes of text before" in warning
    assert f"{len(LOG)} bytes of text after" in warning


def test_text_around_a_tar_in_a_compression_is_ignored(files, path):
    for before, after in ((BANNER, b""), (b"", LOG)):
        path.write_bytes(gzip.compress(before + files["tar"] + after))
        check_ignored(path, before, after)


@pytest.mark.parametrize("kind", ["db", "tar.zst"])
def test_every_command_warns_about_text(files, path, kind):
    path.write_bytes(BANNER + files[kind] + (LOG if kind == "db" else b""))
    cluster = Cluster(1, extra_args=QUICK_START)
    report = dcos_etcd.restore(path, **cluster.members[0].restore_arguments)
    assert any("Defaulted container" in warning for warning in report.warnings)

    with cluster:
        assert {key: cluster.get_bytes(key) for key in KEYS} == KEYS
        put_back = ("put-back", path, "--prefix=/", "--dry-run", f"--endpoints={cluster.endpoints[0]}")
        commands = [("status", path), ("keys", path), ("get", path, "/a"), ("diff", path, path), put_back]
        for command in [*commands, ("drill", path, "--members=1")]:
            done = call_main(*command)
            assert (done.returncode, "text before the snapshot" in done.stdout + done.stderr) == (0, True), done


@pytest.mark.parametrize("trailer", [b"", bytes(range(200, 232))])
@pytest.mark.parametrize("after", [b"pod deleted\n", b"x" * 32, b"x" * 4096])
def test_text_needs_a_matching_hash(files, path, trailer, after):
    path.write_bytes(files["db"][:-32] + trailer + after)

    error = get_error(path)

    assert f"{len(after)} bytes of text after the snapshot" in error
    assert "--skip-hash-check" in error
    assert call_main("restore", path, "--data-dir=new", "--skip-hash-check").returncode == 0
    assert read_keys("new/member/snap/db") == KEYS


@pytest.mark.parametrize("after", [bytes(100), b"x" * (LIMIT + 512)], ids=["zeros", "long text"])
def test_names_the_end_of_a_snapshot_before_other_data(files, path, after):
    path.write_bytes(files["db"] + after)

    assert f"'head -c {len(files['db'])}'" in get_error(path)


def to_crlf(content):
    return content.replace(b"\n", b"\r\n")


REVERSIBLE = {
    "tty": ("CRLF", to_crlf),
    "tty with messages": ("CRLF", lambda content: to_crlf(BANNER + content + LOG)),
    "UTF-16": ("UTF-16", lambda content: content.decode("cp437").encode("utf-16")),
    "Latin-1": ("Latin-1", lambda content: content.decode("latin-1").encode()),
    "base64": ("base64", base64.b64encode),
    "wrapped base64": ("base64", lambda content: to_crlf(BANNER + base64.encodebytes(content) + LOG)),
    "base64 from PowerShell": (
        "base64",
        lambda content: to_crlf(base64.encodebytes(content)).decode().encode("utf-16"),
    ),
    "hex": ("hex", lambda content: content.hex("\n", 30).encode()),
}


@pytest.mark.slow
@pytest.mark.parametrize("change", REVERSIBLE)
@pytest.mark.parametrize(("kind", "pack"), [("db", bytes), ("tar", bytes), ("tar.zst", bytes), ("db", gzip.compress)])
def test_the_advised_command_undoes_a_change(files, path, change, kind, pack):
    cause, convert = REVERSIBLE[change]
    path.write_bytes(pack(convert(files[kind])))

    error = get_error(path)

    assert cause in error
    [command] = {
        text.splitlines()[0].partition("this command writes: ")[2]
        for text in (error, call_main("keys", path).stderr, call_main("restore", path, "--data-dir=new").stderr)
    }
    subprocess.run(["sh", "-c", command], check=True)
    assert dcos_etcd.verify(f"{path}.fixed").hash_checked
    assert read_keys(f"{path}.fixed") == KEYS


@pytest.mark.parametrize("kind", ["db", "tar", "tar.gz"])
def test_names_replaced_bytes(files, path, kind):
    path.write_bytes(files[kind].decode(errors="replace").encode())

    assert "U+FFFD" in get_error(path)


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"<!DOCTYPE html>\n<html><title>404 Not Found</title></html>", "HTML ('404 Not Found')"),
        (b'<?xml version="1.0"?><Error><Code>AccessDenied</Code></Error>', "XML ('AccessDenied')"),
        (b'{"kind":"Status","code":403}', "JSON, such as the error page"),
        (b'{"header":{"revision":2},"kvs":[{"key":"YQ==","mod_revision":2}],"count":1}', "JSON can't be imported"),
        (b"version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 20512\n", "git lfs pull"),
        (LOG, "messages of 'etcdctl snapshot save'"),
    ],
)
def test_names_what_was_saved_instead(path, content, words):
    path.write_bytes(content)

    assert words in get_error(path)


@pytest.mark.parametrize("kind", ["db", "tar.gz"])
@pytest.mark.parametrize("length", [0, 8192])
def test_names_an_unfinished_file(files, path, kind, length):
    part = path.with_suffix(".part")
    part.write_bytes(files[kind][:length])

    assert "the ending .part shows" in get_error(part, "--skip-hash-check")


@pytest.mark.parametrize("change", [BANNER.__add__, base64.encodebytes])
def test_names_a_changed_entry_of_an_archive(files, path, change):
    path.write_bytes(pack_zip({"new": change(files["db"])}))
    assert re.search("its entry new can't be used: .* unpack it, and pass that file", get_error(path))

    path.write_bytes(pack_tar({"old": files["db"], "new": change(files["db"]), "log": LOG}))
    [warning] = dcos_etcd.verify(path).warnings
    assert re.match("new in .* may contain another snapshot", warning)


@pytest.mark.parametrize("last_hash", [b"\x01\xfe" * 16, b"a\xfe" * 16], ids=["binary", "like text"])
def test_readers_warn_about_a_second_snapshot_after_the_first(files, path, last_hash):
    path.write_bytes(files["db"] + files["db"][:-64] + bytes(32) + last_hash)
    with dcos_etcd.open(path) as snapshot:
        assert "data was appended" in snapshot.warnings[0]
