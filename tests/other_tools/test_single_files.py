"""Tests that every command reads single files of other tools: codecs, zip and tar."""

import bz2
import gzip
import json
import lzma
import random
import re
import shutil
import struct
import subprocess
import tarfile
import zipfile
import zlib
from dataclasses import dataclass
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags, run_program
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.needs import needs
from support.stores import age
from support.stores.other_tools import FILES, pack_tar, pack_zip

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@dataclass
class Sample:
    """A running cluster, its keys, a snapshot of them, and an older snapshot."""

    cluster: Cluster
    keys: dict
    path: Path
    older: bytes

    @property
    def content(self):
        return self.path.read_bytes()


@pytest.fixture(scope="module")
def sample(tmp_path_factory):
    directory = tmp_path_factory.mktemp("single")
    with Cluster(1, extra_args=QUICK_START) as cluster:
        gateway = connect(cluster)
        gateway.put(b"/text", b"value")
        cluster.etcdctl("snapshot", "save", str(directory / "older.db"))
        gateway.put(b"/random", random.Random(1).randbytes(300_000))
        gateway.put(b"/zeros", bytes(100_000))
        cluster.etcdctl("snapshot", "save", str(directory / "s.db"))
        yield Sample(cluster, gateway.read_keys(), directory / "s.db", (directory / "older.db").read_bytes())


def write(directory, content, name="backup"):
    (directory / name).write_bytes(content)
    return directory / name


def read_format(path, sample):
    """Returns the kind and the entry of a file, which must have the database of the sample."""
    report = dcos_etcd.verify(path)
    assert (report.sha256, report.hash_checked, report.warnings) == (sample.content[-32:].hex(), True, ())
    return report.kind, report.entry


def run_shell(script, programs, sample, directory):
    """Returns the file `out`, which a script makes from `s.db`."""
    if missing := [program for program in programs if not shutil.which(program)]:
        pytest.skip(f"the program {missing[0]} is not installed")
    shutil.copy(sample.path, directory)
    subprocess.run(["/bin/sh", "-ec", script], cwd=directory, check=True)
    return directory / "out"


@needs("programs")
@pytest.mark.parametrize("tool", FILES)
def test_etcd_starts_with_the_keys_of_each_tool(tool, sample, tmp_path):
    name, pack = FILES[tool]
    path = write(tmp_path, pack(sample.path), name)
    cluster = Cluster(1, extra_args=QUICK_START)
    dcos_etcd.restore(path, identity=age.KEYS[0].write(tmp_path / "key"), **cluster.members[0].restore_arguments)
    with cluster:
        assert connect(cluster).read_keys() == sample.keys


@pytest.mark.slow
@pytest.mark.parametrize("is_remote", [False, True])
def test_every_reading_command_takes_a_zip_file(is_remote, sample, tmp_path, request):
    path = write(tmp_path, pack_zip({"a/old": sample.older, "a/new": sample.content}), "two.zip")
    path = f"{request.getfixturevalue('object_store').upload(path) if is_remote else path}#2"
    live = cluster_flags(sample.cluster.access)

    for command, *flags in (["status"], ["keys"], ["stats"], ["get", "/text"], ["diff", sample.path]):
        found, expected = (call_main(command, one, *flags) for one in (path, sample.path))
        assert found.returncode == 0, found.stderr
        assert found.stdout.split()[-3:] == expected.stdout.split()[-3:]
    assert call_main("put-back", path, "--prefix", "/", "--dry-run", *live).returncode == 0
    report = json.loads(call_main("verify", path, "-w", "json").stdout)
    assert (report["kind"], report["entry"]) == ("zip", "a/new")
    with dcos_etcd.open(path) as snapshot:
        assert (snapshot.kind, snapshot.entry) == ("zip", "a/new")
    assert str(dcos_etcd.restore(path, data_dir=tmp_path / "new").path) == path


TWO_MEMBERS = ("--name", "a", "--initial-cluster", "a=http://localhost:2380,b=http://localhost:2381")


def test_the_other_members_are_sent_to_the_same_data(sample, tmp_path):
    path = write(tmp_path, pack_zip({"old": sample.older, "new.part": sample.content}), "two.zip")

    first = call_main("restore", f"{path}#2", "--data-dir", tmp_path / "a", *TWO_MEMBERS)
    second = call_main("restore", tmp_path / "a", "--data-dir", tmp_path / "b", "--skip-hash-check", *TWO_MEMBERS)

    assert f"restored from '{path}#2'\n" in first.stdout
    assert f"restored from a copy of this machine's {tmp_path}/a " in second.stdout


def test_discard_old_keeps_a_source_that_is_named_by_its_parent(sample, tmp_path):
    data_dir = tmp_path / "lib/etcd"
    dcos_etcd.restore(sample.path, data_dir=data_dir)

    failed = call_main("restore", data_dir.parent, "--data-dir", data_dir, "--discard-old", "--skip-hash-check")

    assert "which --discard-old would delete" in failed.stderr


@needs("programs")
@pytest.mark.parametrize(
    ("script", "kind"),
    [
        ("gzip --rsyncable < s.db; head -c 9000 /dev/zero", "db.gz"),
        ("gzip < s.db | gzip", "db.gz.gz"),
        ("zstd --ultra -22 --long=31 -qc s.db", "db.zst"),
        ("zstd --long < s.db", "db.zst"),
        ("pzstd -qc s.db", "db.zst"),
        ("xz -9 -T0 < s.db", "db.xz"),
        ("xz -0 -T2 --block-size=100k --check=sha256 < s.db", "db.xz"),
        ("xz -0 --check=none < /dev/null; xz -0 --check=crc32 < s.db", "db.xz"),
        ("lzma < s.db", "db.lzma"),
        ("bzip2 < /dev/null; bzip2 -1 < s.db", "db.bz2"),
        ("lz4 -9 -BD -B4 -BX --content-size -c s.db", "db.lz4"),
        ("lz4 -l < s.db", "db.lz4"),
    ],
)
def test_reads_the_output_of_compressors(script, kind, sample, tmp_path):
    path = run_shell(f"({script}) > out", script.split()[:1], sample, tmp_path)
    assert read_format(path, sample) == (kind, None)


def pack_raw(data, method, size, crc=0):
    """Returns a zip file with the entry `s`, whose data is already compressed."""
    content = bytearray(pack_zip({"s": data}, zipfile.ZIP_STORED))
    entry = content.rindex(b"PK\1\2")
    content[8] = content[entry + 10] = method
    struct.pack_into("<III", content, entry + 16, crc, len(data), size)
    return bytes(content)


def pack_deflate64(content):
    """Deflate without references to earlier bytes is also deflate64."""
    deflate = zlib.compressobj(wbits=-15, strategy=zlib.Z_HUFFMAN_ONLY)
    return pack_raw(deflate.compress(content) + deflate.flush(), 9, len(content), zlib.crc32(content))


LONG = "d" * 90 + "/" + "e" * 90 + "/" + "f" * 120


@pytest.mark.parametrize(
    ("script", "kind", "entry"),
    [
        ("tar -cf out --format=v7 s.db", "tar", "s.db"),
        ("mkdir d; mv s.db d/etcd_snapshot.db; tar -czf out -C d .", "tar.gz", "etcd_snapshot.db"),
        (f"tar -cf out --format=gnu --transform 's,.*,{LONG},' s.db", "tar", LONG),
        (f"tar -cf out --format=pax --transform 's,.*,{LONG},' s.db", "tar", LONG),
        ("ln s.db latest; ln -s s.db link; tar -cf out link s.db latest", "tar", "s.db"),
        ("cp --sparse=always s.db holes; tar -cSf out --format=gnu holes", "tar", "holes"),
        *(
            (f"cp --sparse=always s.db holes; tar -cSf out --format=pax --sparse-version={one} holes", "tar", "holes")
            for one in ("0.0", "0.1", "1.0")
        ),
        ("zip -q -fz out.zip s.db; mv out.zip out", "zip", "s.db"),
        ("zip -q - - < s.db | cat > out", "zip", "-"),
    ],
)
def test_reads_the_output_of_archivers(script, kind, entry, sample, tmp_path):
    path = run_shell(script, ["zip" if kind == "zip" else "tar"], sample, tmp_path)
    assert read_format(path, sample) == (kind, entry)


@pytest.mark.parametrize(
    ("pack", "kind", "entry"),
    [
        (zlib.compress, "db.zlib", None),
        (lambda db: pack_zip({"s": db}, zipfile.ZIP_STORED, zip64=True), "zip", "s"),
        (pack_deflate64, "zip", "s"),
        (lambda db: pack_zip({"s": db}, zipfile.ZIP_BZIP2), "zip", "s"),
        (lambda db: pack_zip({"__MACOSX/._s": b"\0\5\26\7" + bytes(200), "s": db}), "zip", "s"),
        (lambda db: lzma.compress(pack_tar({"._s": b"\0\5\26\7", "s": db, "z": b""}), preset=0), "tar.xz", "s"),
        (lambda db: bz2.compress(pack_tar({"a.zip": pack_zip({"s": db})})), "tar.bz2", "a.zip/s"),
        (lambda db: pack_tar({"../../s.gz": gzip.compress(db)}), "tar", "../../s.gz"),
    ],
)
def test_finds_the_snapshot_in_layers(pack, kind, entry, sample, tmp_path):
    assert read_format(write(tmp_path, pack(sample.content)), sample) == (kind, entry)
    assert list(tmp_path.iterdir()) == [tmp_path / "backup"]


def test_decrypts_our_archive_inside_of_a_tar(sample, tmp_path):
    dcos_etcd.backup(tmp_path / "a.tar.zst.age", recipients=[age.KEYS[0].public], **sample.cluster.access)
    path = write(tmp_path, pack_tar({"a": (tmp_path / "a.tar.zst.age").read_bytes()}))

    assert "--identity FILE" in call_main("verify", path).stderr
    assert dcos_etcd.verify(path, identity=age.KEYS[0].write(tmp_path / "key")).entry == "a/etcd_snapshot.db"


def test_each_path_in_the_list_of_several_snapshots_works(sample, tmp_path):
    path = write(tmp_path, gzip.compress(pack_tar({"old": sample.older, "new.zip": pack_zip({"s": sample.content})})))

    refused = call_main("restore", path, "--data-dir", tmp_path / "data")

    assert refused.returncode != 0
    choices = re.findall(r"'(\S+)' for (\S+)", refused.stderr)
    assert {name: dcos_etcd.status(choice).revision for choice, name in choices} == {"old": 2, "new.zip/s": 4}
    assert "has no snapshot with this number" in call_main("verify", f"{path}#3").stderr


def test_the_snapshot_before_the_end_of_a_truncated_tar_can_be_chosen(sample, tmp_path):
    whole = gzip.compress(pack_tar({"s": sample.content, "image": random.Random(2).randbytes(1 << 20)}))
    [choice] = re.findall(r"'(\S+)' for s ", call_main("keys", write(tmp_path, whole[:-9000])).stderr)

    assert read_format(choice, sample) == ("tar.gz", "s")


def test_names_the_flag_for_a_wrong_hash_only_if_it_helps(sample, tmp_path):
    changed = write(tmp_path, sample.content.replace(b"value", b"vaLue"))
    restore = ("restore", changed, "--data-dir", tmp_path / "data")

    assert "'restore --skip-hash-check'" in call_main("verify", changed).stdout
    assert "'restore --skip-hash-check'" in call_main(*restore).stderr
    assert call_main(*restore, "--skip-hash-check").returncode == 0
    without_pages = write(tmp_path, sample.content[:8192].ljust(len(sample.content), b"\1"))
    assert "--skip-hash-check" not in call_main("verify", without_pages).stdout


def test_a_snap_file_of_raft_points_to_the_database(sample, tmp_path):
    dcos_etcd.restore(sample.path, data_dir=tmp_path / "data")
    [snap] = (tmp_path / "data/member/snap").glob("*.snap")

    assert "they are in member/snap/db" in call_main("verify", snap).stderr
    assert call_main("verify", tmp_path / "data", "--skip-hash-check").returncode == 0


def test_a_changed_byte_in_a_plain_tar_is_found_by_every_reader(sample, tmp_path):
    path = write(tmp_path, pack_tar({"s": sample.content.replace(b"value", b"vaLue")}))
    for command in ("verify", "status", "keys"):
        refused = call_main(command, path)
        assert "expected sha256" in refused.stdout + refused.stderr


@pytest.mark.parametrize(
    ("script", "advice"),
    [
        ("zip -q -P secret out.zip s.db; mv out.zip out", "protected by a password; unpack it first: unzip"),
        ("zip -q out.zip s.db; head -c -30 out.zip > out", "probably truncated"),
        ("zip -q out.zip s.db; cat out.zip out.zip > out", "several zip files were joined"),
        ("zstd --long=31 < s.db > out", "zstd -dc --long=31 < FILE > COPY"),
        ("xz --lzma2=preset=0,dict=192MiB < s.db > out", "xz -dc < FILE > COPY"),
        (r"printf '\037\235\220' > out", "gzip -dc < FILE > COPY"),
        (r"printf 'SQLite format 3\0' > kine-state-backup.db; tar -czf out kine*", "kine instead of etcd"),
        ("tar -cf out -C /etc passwd", "none of the files in the archive (1) is a database of etcd: passwd"),
    ],
)
def test_names_a_way_on_for_files_that_cannot_be_read(script, advice, sample, tmp_path):
    refused = call_main("verify", run_shell(script, script.split()[:1], sample, tmp_path))
    assert (refused.returncode, advice in refused.stderr) == (1, True), refused.stderr


def make_bomb(compress, start):
    """Returns 64 GiB of zeros after `start`, in streams of 16 MiB."""
    return compress(start) + compress(bytes(16 << 20)) * 4096


def announce(name):
    info = tarfile.TarInfo(name)
    info.size = 64 << 30
    return info.tobuf(tarfile.GNU_FORMAT)


def make_zip_bomb(start):
    """Returns a zip file whose entry has 2 GiB of zeros after `start`."""
    deflate = zlib.compressobj(wbits=-15)
    first, zeros = (deflate.compress(part) + deflate.flush(zlib.Z_FULL_FLUSH) for part in (start, bytes(16 << 20)))
    return pack_raw(first + zeros * 128 + deflate.flush(), zipfile.ZIP_DEFLATED, len(start) + (2 << 30))


@pytest.mark.slow
def test_bombs_are_refused_with_little_memory_and_disk_space(sample, tmp_path):
    entry = pack_tar({"s": sample.older})[: 512 + len(sample.older) + 480]
    bombs = {
        make_zip_bomb(sample.older): "its database needs only",
        make_zip_bomb(b""): "none of the files",
        make_bomb(lzma.compress, entry + announce("skipped")): "which is the limit",
        make_bomb(bz2.compress, announce("s") + sample.older): "its database needs only",
        make_bomb(bz2.compress, entry + announce("member/wal/0.wal")): "which is the limit",
        make_bomb(bz2.compress, b""): "it starts with zeros",
    }
    code = """
        import resource, sys, dcos_etcd
        resource.setrlimit(resource.RLIMIT_AS, (1 << 30, 1 << 30))
        resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
        for path in sys.argv[1:]:
            try:
                print(dcos_etcd.verify(path))
            except dcos_etcd.EtcdError as error:
                print(error)
    """
    done = run_program(code, *(write(tmp_path, bomb, str(number)) for number, bomb in enumerate(bombs)))

    for line, expected in zip(done.stdout.splitlines(), bombs.values(), strict=True):
        assert expected in line
