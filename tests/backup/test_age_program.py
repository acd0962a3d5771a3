"""Tests that files and keys are exchanged with the programs `age` and `ssh-keygen`, in both directions."""

import os
import re

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.needs import needs
from support.stores.age import KEYS, call, decrypt

pytestmark = needs("programs")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(members=1, extra_args=QUICK_START) as cluster:
        cluster.etcdctl("put", "key", "value")
        yield cluster


@pytest.fixture
def snapshot(tmp_path):
    make_snapshot(tmp_path / "snapshot.db", {"key": "value", "large": os.urandom(200_000)})
    return tmp_path / "snapshot.db"


def generate(directory, kind):
    """Return the files with a new private key and its public key."""
    private, public = directory / "key", directory / "key.pub"
    program, *flags = kind.split()
    if program == "ssh-keygen":
        call(program, "-q", "-N", "", "-C", "backup key", *flags, "-f", private)
        return private, public
    if "-pq" in flags and not re.search(rb"devel|1\.[3-9]", call("age", "--version")):
        pytest.skip("post-quantum keys need age 1.3")
    call(program, *flags, "-o", private)
    public.write_bytes(call(program, "-y", private))
    return private, public


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind", ["age-keygen", "age-keygen -pq", "ssh-keygen -t ed25519", "ssh-keygen -t rsa", "ssh-keygen -t rsa -m PEM"]
)
def test_exchanges_files(cluster, snapshot, tmp_path, kind):
    private, public = generate(tmp_path, kind)
    without_comment = " ".join(public.read_text().split()[:2])
    for number, flag in enumerate([f"--recipient={without_comment}", f"--recipients-file={public}"]):
        ours, plain = tmp_path / f"{number}.tar.zst.age", tmp_path / "plain"
        created = call_main("backup", ours, flag, *cluster_flags(cluster.access))
        assert created.returncode == 0, created.stderr
        plain.write_bytes(decrypt(ours, private))
        assert dcos_etcd.verify(plain).sha256 == dcos_etcd.verify(ours, identity=private).sha256

    for flags in ([], ["--armor"]):
        theirs = tmp_path / "theirs.age"
        theirs.write_bytes(call("age", *flags, "--recipients-file", public, snapshot))
        assert dcos_etcd.verify(theirs, identity=private).sha256 == dcos_etcd.verify(snapshot).sha256
        assert "is encrypted; give the file with the private key" in call_main("verify", theirs).stderr


def test_comments_can_have_any_encoding(cluster, tmp_path):
    private, public, path = KEYS[0].write(tmp_path / "key"), tmp_path / "key.pub", tmp_path / "a.tar.age"
    private.write_bytes(b"# caf\xe9\r\n%s\r\n" % KEYS[0].private.encode())
    public.write_bytes(b"# caf\xe9\r\n%s\r\n" % KEYS[0].public.encode())

    assert call_main("backup", path, "--recipients-file", public, *cluster_flags(cluster.access)).returncode == 0

    assert call_main("get", path, "key", "--print-value-only", "--identity", private).stdout == "value"


def test_appended_bytes_are_damage(snapshot, tmp_path):
    path, content = tmp_path / "a.age", snapshot.read_bytes()[:-32]
    snapshot.write_bytes(content + bytes(-len(content) % 65536))
    path.write_bytes(call("age", "--recipient", KEYS[0].public, snapshot) + b"\1")

    with pytest.raises(dcos_etcd.CorruptSnapshotError, match="encrypted file is corrupt"):
        dcos_etcd.verify(path, identity=KEYS[0].write(tmp_path / "key"))


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ("-t ed25519 -a 1 -N secret", "with a passphrase"),
        ("-t rsa -b 2048 -m PEM -N secret", "with a passphrase"),
        ("-t rsa -b 2048 -m PKCS8", "not a private key in the format of OpenSSH"),
    ],
)
def test_the_advice_for_an_unreadable_ssh_key_works(snapshot, tmp_path, flags, reason):
    private, public = generate(tmp_path, f"ssh-keygen {flags}")
    path = tmp_path / "a.age"
    path.write_bytes(call("age", "--recipients-file", public, snapshot))

    failed = call_main("verify", path, "--identity", private)

    assert (failed.returncode, reason in failed.stderr, "ssh-keygen -p -N ''" in failed.stderr) == (2, True, True)
    call("ssh-keygen", "-p", "-N", "", "-P", "secret", "-f", private)
    assert call_main("verify", path, "--identity", private).returncode == 0


def test_names_unsupported_ssh_keys(snapshot, tmp_path):
    private, public = generate(tmp_path, "ssh-keygen -t ecdsa")
    backup = ("backup", tmp_path / "a.tar.age", "--endpoints=127.0.0.1:1")

    for command in (("verify", snapshot, "--identity", private), (*backup, "--recipients-file", public)):
        assert "type ecdsa-sha2-nistp256 are not supported" in call_main(*command).stderr
    for flag in (f"--recipient={private.read_text()}", f"--recipients-file={private}"):
        failed = call_main(*backup, flag)
        assert (failed.returncode, private.read_text().split("\n")[1] in failed.stderr) == (2, False)


@pytest.mark.parametrize("kind", ["ssh-keygen -t ecdsa", "ssh-keygen -t rsa -b 1024"])
def test_skips_unsupported_ssh_keys_in_a_file_with_others(cluster, tmp_path, kind):
    (tmp_path / "usable").mkdir()
    private, usable = generate(tmp_path / "usable", "ssh-keygen -t ed25519")
    _, listed = generate(tmp_path, kind)
    listed.write_text(listed.read_text() + usable.read_text())
    flags = ("--recipients-file", listed, *cluster_flags(cluster.access))

    saved = call_main("backup", tmp_path / "a.db.age", *flags)

    assert saved.returncode == 0, saved.stderr
    assert re.search("warning: .* unusable key in line 1: .* is skipped", saved.stderr)
    assert call_main("verify", tmp_path / "a.db.age", "--identity", private).returncode == 0
    listed.write_text(f"{listed.read_text()}{usable.read_text()[:60]}\n")
    mistyped = call_main("backup", tmp_path / "b.db.age", *flags)
    assert (mistyped.returncode, "unusable key in line 3" in mistyped.stderr) == (2, True)


def test_names_passphrases(snapshot, tmp_path):
    """The program reads a passphrase only from a terminal, so this file has only the header of one."""
    path = tmp_path / "a.age"
    path.write_text(f"age-encryption.org/v1\n-> scrypt {'A' * 22} 18\n{'A' * 43}\n--- {'A' * 43}\n{'':32}")
    path.chmod(0o600)

    assert "is encrypted with a passphrase; decrypt it first: age --decrypt" in call_main("verify", path).stderr
    assert "--identity <(age --decrypt FILE)" in call_main("verify", snapshot, "--identity", path).stderr


SAVED_FORMS = (
    lambda text: text.encode("utf-8-sig"),
    lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    lambda text: f"\ufeff{text}".encode("utf-16-be"),
    lambda text: f"# Schlüssel\n{text}\x1a".encode("latin-1"),
    lambda text: "".join(f"\t  {line} \u00a0\n\n" for line in text.splitlines()).encode(),
    lambda text: "".join(f'"{line}"  # from the vault\r' for line in text.splitlines()).encode(),
)


@pytest.mark.parametrize("kind", ["age-keygen", "ssh-keygen -t ed25519", "ssh-keygen -t rsa -m PEM"])
def test_reads_key_files_as_people_save_them(cluster, tmp_path, kind):
    private, public = generate(tmp_path, kind)
    texts = {path: path.read_text() for path in (private, public)}

    for number, save in enumerate(SAVED_FORMS):
        for path, text in texts.items():
            path.write_bytes(save(text))
        archive = tmp_path / f"{number}.db.age"
        saved = call_main("backup", archive, "--recipients-file", public, *cluster_flags(cluster.access))
        verified = call_main("verify", archive, "--identity", private)
        swapped = call_main("backup", tmp_path / "b.db.age", "--recipients-file", private)

        assert (saved.returncode, verified.returncode) == (0, 0), (number, saved.stderr, verified.stderr)
        assert re.search(rf"{private} has an unusable key in line \d: .* but a private one", swapped.stderr)
        assert texts[private].splitlines()[2][20:40] not in swapped.stderr
