"""No archive makes `files` write outside of its directory, or create anything but plain files."""

import random
import shutil
import stat
import tarfile
import zipfile
from collections import Counter

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.included import add_files, make_entry, pack

TYPES = [tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.FIFOTYPE, tarfile.DIRTYPE, tarfile.GNUTYPE_SPARSE]
FILE = make_entry("etc/key", b"right")


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    directory = tmp_path_factory.mktemp("archive")
    make_snapshot(directory / "a.db", {"/app": "value"})
    return dcos_etcd.export(directory / "a.db", directory / "a.tar").path


def draw_entry(rng, outside):
    def pick(usual, hostile):
        return rng.choice(hostile if rng.random() < 0.12 else usual)

    names = [pick("abc", ["..", "..", ".", "a/", "x" * 300, "a\0", "\x1b"]) for _ in range(rng.randint(1, 3))]
    return make_entry(
        pick([""], [f"{outside}/"]) + "/".join(names),
        rng.randbytes(rng.choice([0, 5, 512])),
        mode=pick([0o600, 0o755], [0o4755, 0o2755, 0o1777]),
        type=pick([tarfile.REGTYPE], TYPES),
        linkname=str(outside),
    )


def test_random_archives_give_exactly_their_files_or_nothing(archive, tmp_path):
    forged, target, outcomes = tmp_path / "forged.tar", tmp_path / "1/2/3/new", Counter()
    target.parent.mkdir(parents=True)
    forged.touch()
    before = set(tmp_path.rglob("*"))
    for seed in range(600):
        rng = random.Random(seed)
        entries = sorted((draw_entry(rng, tmp_path) for _ in range(rng.randint(1, 3))), key=lambda one: one[0].name)
        inner = bytearray(pack(entries))
        if rng.random() < 0.2:
            inner[rng.randrange(1024)] ^= 1 << rng.randrange(8)
        forged.write_bytes(add_files(archive, entries, inner[: rng.randrange(20_000)]))

        try:
            dcos_etcd.files(forged, extract=target)
        except dcos_etcd.CorruptSnapshotError:
            outcomes["refused"] += 1
        except OSError:
            outcomes["not writable"] += 1
        else:
            outcomes["written"] += 1
            files = [path for path in target.rglob("*") if not stat.S_ISDIR(path.lstat().st_mode)]
            assert {path.lstat().st_mode & ~0o777 for path in files} == {stat.S_IFREG}, seed
            found = {str(path.relative_to(target)): path.read_bytes() for path in files}
            assert found == {header.name: content for header, content in entries}, seed
            shutil.rmtree(target)
        assert set(tmp_path.rglob("*")) == before, seed
    assert len(outcomes) == 3


@pytest.mark.parametrize(
    "stored",
    [
        [],
        [FILE, make_entry("more")],
        [make_entry("etc/key", b"wrong")],
        [make_entry("etc/other", b"right")],
        [make_entry("etc/key", b"right", mode=0o4644)],
        [make_entry("etc/key", b"right", type=tarfile.SYMTYPE)],
    ],
)
def test_verify_compares_the_files_with_the_manifest(archive, tmp_path, stored):
    (tmp_path / "forged.tar").write_bytes(add_files(archive, [FILE], pack(stored)))

    with pytest.raises(dcos_etcd.CorruptSnapshotError, match="the included files are corrupt"):
        dcos_etcd.verify(tmp_path / "forged.tar")


def test_an_included_database_is_not_taken_for_the_snapshot(archive, tmp_path):
    make_snapshot(tmp_path / "other.db", {"/a": "", "/b": "", "/c": ""})
    other = make_entry("etcd_snapshot.db", (tmp_path / "other.db").read_bytes())
    with zipfile.ZipFile(tmp_path / "a.zip", "w") as packed:
        packed.writestr("a.tar", add_files(archive, [other]))

    assert dcos_etcd.verify(tmp_path / "a.zip").status == dcos_etcd.verify(archive).status
    assert "unpack it first" in str(dcos_etcd.files(tmp_path / "a.zip"))
