"""Tests `install-etcd` against a mirror on 127.0.0.1."""

import asyncio
import json
import os
import pwd
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd._commands.install_etcd import download
from dcos_etcd._servers import install
from dcos_etcd.testing import Certificates, EtcdBinaries, make_snapshot
from support.command_line import call_main
from support.etcd.mirror import fake_binaries, serve_mirror, write_checksum
from support.stores.http_server import FixedAnswerServer, raw_answer

REAL_ETCD = EtcdBinaries.find()
VERSION = "3.6.2"
MIB = 1 << 20


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.delenv("DCOS_ETCD_BINARIES", raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("PATH", "")
    return tmp_path / "dcos-etcd" / "etcd"


@pytest.fixture(autouse=True)
def mirror(tmp_path, monkeypatch):
    """Also replaces the default address."""
    with serve_mirror(tmp_path / "mirror") as mirror:
        monkeypatch.setattr(install, "OFFICIAL_DOWNLOADS", mirror.url)
        monkeypatch.setenv("no_proxy", "*")
        yield mirror


@pytest.fixture
def silent_server():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server, f"--mirror=http://127.0.0.1:{server.getsockname()[1]}"


def report(*arguments, **variables):
    done = call_main("install-etcd", *arguments, "--json", **variables)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def failure(cache, *flags):
    done = call_main("install-etcd", VERSION, *flags)
    assert (done.returncode, list(cache.iterdir())) == (1, [])
    assert f"etcd {VERSION} was not installed: " in done.stderr
    return done.stderr


def test_fixtures_and_drills_use_the_installed_release(mirror, cache, tmp_path):
    mirror.publish(REAL_ETCD.version, {"etcd": REAL_ETCD.etcd.read_bytes()})
    make_snapshot(tmp_path / "a.db", {"/a": "1"})

    report(REAL_ETCD.version)

    assert EtcdBinaries.find().etcd == cache / REAL_ETCD.version / "etcd"
    assert dcos_etcd.drill(tmp_path / "a.db", members=1).ok


@pytest.mark.parametrize(("words", "version"), [([], "3.7.5"), (["3.5"], "3.5.30"), (["v3.8.0-rc.1"], "3.8.0-rc.1")])
def test_downloads_a_release_once(words, version, mirror, cache):
    archive = mirror.publish(version)

    assert report(*words) == {"ok": True, "version": version, "directory": str(cache / version), "state": "installed"}
    archive.unlink()
    assert report(*words)["state"] == "already installed"


def test_a_binary_that_does_not_run_is_not_installed(mirror, cache):
    mirror.publish(VERSION)
    report(VERSION)
    (cache / VERSION / "etcd").write_bytes(b"")

    done = call_main("install-etcd", VERSION)

    assert (done.returncode, "does not run; delete that directory" in done.stderr) == (1, True)


def test_unpacks_only_the_binaries(mirror, cache):
    mirror.publish(VERSION, {"README.md": b"", "../../../outside": b"", "etcdutl": "etcd"})

    report(VERSION)

    assert sorted(path.name for path in cache.rglob("*")) == [VERSION, "etcd", "etcdctl"]


def test_installs_from_a_directory_into_the_first_directory_of_the_variable(mirror, tmp_path):
    mirror.publish(VERSION)
    copy = mirror.directory.rename(tmp_path / "copy")

    report(VERSION, f"--mirror={copy.as_uri()}/", DCOS_ETCD_BINARIES=f"{tmp_path}/a:{tmp_path}/b")

    assert (tmp_path / "a" / VERSION / "etcdutl").exists()


def test_a_user_without_a_home_directory_gets_the_etcd_on_the_path(monkeypatch):
    monkeypatch.delenv("XDG_CACHE_HOME")
    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setenv("PATH", str(REAL_ETCD.etcd.parent))
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)

    assert EtcdBinaries.find() == REAL_ETCD
    with pytest.raises(dcos_etcd.EtcdError, match=r"no home directory.*set DCOS_ETCD_BINARIES"):
        dcos_etcd.install_etcd(VERSION)


WITHOUT_ROOT = """
import os, sys
from dcos_etcd import EtcdError, install_etcd
from dcos_etcd.testing import EtcdBinaries
if os.getuid() == 0:
    os.setuid(65534)
print(EtcdBinaries.find().etcd)
try:
    install_etcd(mirror=sys.argv[1])
except EtcdError as error:
    print(error)
"""


def test_the_cache_of_another_user_does_not_hide_the_etcd_on_the_path(cache, mirror):
    cache.parent.mkdir(mode=0)
    with tempfile.TemporaryDirectory() as public:
        Path(public).chmod(0o755)
        etcd, _ = (shutil.copy(program, public) for program in (REAL_ETCD.etcd, REAL_ETCD.etcdctl))
        command = [sys.executable, "-c", WITHOUT_ROOT, mirror.url]
        found, refusal = subprocess.check_output(command, env=os.environ | {"PATH": public}, text=True).splitlines()
    cache.parent.rmdir()

    assert found == etcd
    assert "Permission denied; set DCOS_ETCD_BINARIES" in refusal


def test_python_installs_a_release(mirror, cache):
    mirror.publish(VERSION)

    planned = dcos_etcd.install_etcd(VERSION, dry_run=True)
    installed = asyncio.run(dcos_etcd.aio.install_etcd(VERSION))

    assert (planned.state, installed.state, installed.directory) == ("not installed", "installed", cache / VERSION)
    assert dcos_etcd.install_etcd(VERSION).to_dict() == report(VERSION)


@pytest.mark.parametrize("variable", ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"])
def test_trusts_the_same_servers_as_a_ping(variable, cache, tmp_path, monkeypatch):
    certificates = Certificates.create(tmp_path / "tls")
    with serve_mirror(tmp_path / "secured", certificates) as secured:
        secured.publish(VERSION)
        assert "not signed by a trusted CA" in failure(cache, "--mirror", secured.url)
        with pytest.raises(dcos_etcd.EtcdError, match="not signed by a trusted CA"):
            dcos_etcd.ping(f"{secured.url}/")

        monkeypatch.setenv(variable, str(certificates.ca))

        assert dcos_etcd.install_etcd(VERSION, mirror=secured.url).state == "installed"
        dcos_etcd.ping(f"{secured.url}/")


@pytest.mark.parametrize("name", ["mistyped.crt", "empty.crt"])
def test_a_refusal_names_an_unusable_ca_file(name, tmp_path, monkeypatch):
    (tmp_path / "empty.crt").touch()
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / name))
    with serve_mirror(tmp_path / "secured", Certificates.create(tmp_path / "tls")) as secured:
        with pytest.raises(dcos_etcd.EtcdError, match=f"not signed by a trusted CA.*{name}"):
            dcos_etcd.install_etcd(VERSION, mirror=secured.url)
        with pytest.raises(dcos_etcd.EtcdError, match=f"not signed by a trusted CA.*{name}"):
            dcos_etcd.ping(f"{secured.url}/")


def test_names_a_missing_file_of_a_local_mirror(cache, tmp_path):
    assert "SHA256SUMS: No such file or directory" in failure(cache, f"--mirror={tmp_path.as_uri()}")


def test_a_socks_proxy_for_all_programs_is_named(mirror, cache, monkeypatch):
    mirror.publish(VERSION)
    for name in ("no_proxy", "NO_PROXY", "http_proxy", "HTTP_PROXY", "all_proxy"):
        monkeypatch.delenv(name, raising=False)

    done = call_main("install-etcd", VERSION, ALL_PROXY="socks5://127.0.0.1:1")

    assert (done.returncode, (cache / VERSION / "etcd").exists()) == (1, False)
    assert "ALL_PROXY" in done.stderr


def test_follows_redirects(mirror):
    names = ("SHA256SUMS", mirror.publish(VERSION).name)
    with FixedAnswerServer() as server:
        server.first_answers = [raw_answer(302, Location=f"{mirror.url}/v{VERSION}/{name}") for name in names]

        assert report(VERSION, "--mirror", server.url)["state"] == "installed"
        assert server.first_answers == []


@pytest.mark.parametrize("is_encrypted", [True, False], ids=["to HTTPS", "to HTTP"])
def test_a_redirect_must_keep_the_encryption(is_encrypted, cache, tmp_path, monkeypatch):
    certificates = Certificates.create(tmp_path / "tls")
    monkeypatch.setenv("SSL_CERT_FILE", str(certificates.ca))
    with (
        serve_mirror(tmp_path / "next", certificates if is_encrypted else None) as target,
        FixedAnswerServer(certificates=certificates) as server,
    ):
        target.publish(VERSION)
        server.answer_with = lambda path, _: raw_answer(302, Location=target.url + path)

        if is_encrypted:
            assert report(VERSION, "--mirror", server.url)["state"] == "installed"
        else:
            assert "redirects from HTTPS to HTTP" in failure(cache, "--mirror", server.url)


def test_a_dry_run_sends_no_request(cache):
    with FixedAnswerServer() as server:
        assert report("--dry-run", "--mirror", server.url)["state"] == "not installed"

    assert (server.requests, cache.exists()) == ([], False)


def test_refuses_a_truncated_archive(mirror, cache):
    archive = mirror.publish(VERSION)
    archive.write_bytes(archive.read_bytes()[:-20])

    assert "is corrupt: its SHA-256 is" in failure(cache)
    write_checksum(archive)
    assert "is not a valid tar.gz archive" in failure(cache)


@pytest.mark.parametrize(("size", "reason"), [(MIB, "has no checksum for"), (MIB + 1, "exceeds the limit of 1 MiB")])
def test_refuses_an_unusable_list_of_checksums(size, reason, mirror, cache):
    mirror.publish(VERSION).with_name("SHA256SUMS").write_bytes(b"\xff" * size)

    assert f"SHA256SUMS {reason}" in failure(cache)


@pytest.mark.parametrize("limit", ["MAX_ARCHIVE_MIB", "MAX_UNPACKED_MIB"])
def test_refuses_a_large_archive(limit, mirror, cache, monkeypatch):
    monkeypatch.setattr(install, limit, 1)
    mirror.publish(VERSION, {"README.md": random.Random(1).randbytes(MIB)})

    assert ".tar.gz exceeds the limit of 1 MiB" in failure(cache)


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"etcdctl": "etcd"}, "lacks etcd or etcdctl"),
        ({"etcd": b"\x7fELF"}, "does not run on this machine"),
        (fake_binaries("3.6.20"), "contains etcd 3.6.20"),
    ],
)
def test_refuses_wrong_binaries(files, reason, mirror, cache):
    mirror.publish(VERSION, files)

    assert reason in failure(cache)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [(raw_answer(404), "has this version"), (raw_answer(503), "503; try again"), (b"SSH-2.0\r\n", "is not valid")],
)
def test_explains_the_answer_of_the_server(answer, reason, cache):
    with FixedAnswerServer() as server:
        server.raw = answer

        assert reason in failure(cache, "--mirror", server.url)


def test_gives_up_on_a_silent_server(silent_server, cache, monkeypatch):
    monkeypatch.setattr(install, "STALL_TIMEOUT", 0.05)
    _, flag = silent_server

    assert "timed out" in failure(cache, flag)


def test_a_failed_connection_points_to_the_proxy(cache, monkeypatch):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("http_proxy", f"http://me:secret@127.0.0.1:{closed.getsockname()[1]}")
        monkeypatch.setenv("no_proxy", "")

        error = failure(cache)

    assert ("HTTP_PROXY" in error, "secret" in error) == (True, False)


def test_a_signal_leaves_nothing(silent_server, cache):
    server, flag = silent_server
    with subprocess.Popen([sys.executable, "-m", "dcos_etcd", "install-etcd", flag]) as process, server.accept()[0]:
        process.terminate()

        assert (process.wait(), list(cache.iterdir())) == (128 + signal.SIGTERM, [])


def test_two_installations_can_overlap(mirror, cache):
    mirror.publish(VERSION)

    def fetch(directory):
        install.fetch_official(download, install.archive_url(VERSION), directory)
        assert EtcdBinaries.available([cache]) == []
        report(VERSION)

    assert [install.install(fetch, VERSION)] == list(cache.iterdir())


@pytest.mark.parametrize(("name", "fix"), [(f"{VERSION}/notes", "delete it"), ("", "set DCOS_ETCD_BINARIES")])
def test_keeps_a_file_that_is_in_the_way(name, fix, mirror, cache):
    mirror.publish(VERSION)
    (cache / name).parent.mkdir(parents=True)
    (cache / name).touch()

    done = call_main("install-etcd", VERSION)

    assert (done.returncode, fix in done.stderr, (cache / name).is_file()) == (1, True, True)


@pytest.mark.parametrize(
    "word", ["", "3.99", "../3.6.2", "--mirror=", "--mirror=http://me:secret@127.0.0.1:1", "--mirror=file:///a%00"]
)
def test_refuses_a_wrong_argument(word):
    done = call_main("install-etcd", word, "--dry-run")

    assert (done.returncode, "secret" in done.stderr) == (2, False)
