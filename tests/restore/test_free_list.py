"""`--compact` saves the keys of a database whose list of free pages is broken, and of no other damaged database."""

import struct
import tempfile

import pytest

import dcos_etcd
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._cluster.recover.export import export_snapshot
from dcos_etcd.testing import Cluster, make_snapshot
from oracle.bbolt import BRANCH, LEAF, PAGE_SIZE, fnv1a_hash
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.trailer import append_trailer, read_without_trailer
from support.exports import pack

KEYS = {f"/{number:03}".encode(): b"v" * 500 for number in range(40)}
FREE_LIST = 0x10
ADVICE = "only the list of free pages is broken"


class Database:
    """A snapshot with two more pages: a list of free pages, and the only free page."""

    def __init__(self, path):
        self.path = path
        make_snapshot(path, KEYS)
        self.data = bytearray(read_without_trailer(path))
        self.list_page = len(self.data) // PAGE_SIZE
        self.free_page = self.list_page + 1
        self.data += bytes(2 * PAGE_SIZE)
        self.point_to(self.list_page)
        self.set_list(self.free_page)

    def point_to(self, page):
        for meta in (16, PAGE_SIZE + 16):
            struct.pack_into("<QQ", self.data, meta + 32, page, len(self.data) // PAGE_SIZE)
            struct.pack_into("<Q", self.data, meta + 56, fnv1a_hash(self.data[meta : meta + 56]))

    def set_list(self, *ids, flags=FREE_LIST):
        start = self.list_page * PAGE_SIZE
        struct.pack_into(f"<QHHI{len(ids)}Q", self.data, start, self.list_page, flags, len(ids), 0, *ids)

    def find(self, flags):
        return next(page for page in range(2, self.list_page) if self.data[page * PAGE_SIZE + 8] == flags)

    def leak_old_leaf(self):
        start, copy = self.find(LEAF) * PAGE_SIZE, self.free_page * PAGE_SIZE
        self.data[copy:] = struct.pack("<Q", self.free_page) + self.data[start + 8 : start + PAGE_SIZE]
        self.set_list()

    def cut_off_last_leaf(self):
        self.data[self.find(BRANCH) * PAGE_SIZE + 10] -= 1

    def damage_leaf(self):
        self.set_list(3)
        self.data[self.find(LEAF) * PAGE_SIZE + 8] = 0x20

    def save(self):
        self.path.write_bytes(append_trailer(self.data))
        return self.path


BROKEN_LISTS = {
    "points to a leaf": lambda database: database.point_to(database.find(LEAF)),
    "points outside": lambda database: database.point_to(1 << 40),
    "points to a meta page": lambda database: database.point_to(0),
    "bad page": lambda database: database.set_list(flags=0x40),
    "free and used": lambda database: database.set_list(database.find(LEAF), database.free_page),
    "leaked": Database.leak_old_leaf,
    "freed twice": lambda database: database.set_list(database.free_page, database.free_page),
}


@pytest.fixture
def database(tmp_path):
    database = Database(tmp_path / "etcd.db")
    assert dcos_etcd.verify(database.save()).pages_free == 1
    return database


def read_keys(path):
    with dcos_etcd.open(path) as snapshot:
        return {entry.key: entry.value for entry in snapshot.range()}


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("fault", BROKEN_LISTS)
def test_compact_saves_the_keys(database, tmp_path, fault):
    BROKEN_LISTS[fault](database)
    path = database.save()

    for command in (["verify"], ["restore", "--data-dir", tmp_path / "new"]):
        refused = call_main(*command, path)
        assert (refused.returncode, ADVICE in refused.stderr, "--skip" in refused.stderr) == (1, True, False)
    restored = call_main("restore", path, "--data-dir", tmp_path / "new", "--compact")

    assert (restored.returncode, "--compact ignores it" in restored.stderr) == (0, True)
    assert read_keys(tmp_path / "new/member/snap/db") == KEYS


def test_etcd_starts_with_the_saved_keys(database):
    BROKEN_LISTS["free and used"](database)
    path = database.save()
    assert ADVICE in call_main("drill", path).stdout + call_main("drill", path).stderr
    cluster = Cluster(1, extra_args=QUICK_START)

    report = dcos_etcd.restore(path, compact=True, **cluster.members[0].restore_arguments)

    assert any("list of free pages" in warning for warning in report.warnings)
    with cluster:
        cluster.put("new", "1")
        assert cluster.etcdctl("get", "--prefix", "/").encode().split() == [x for pair in KEYS.items() for x in pair]


def test_a_recovery_sends_a_valid_database(database):
    BROKEN_LISTS["points to a leaf"](database)

    with tempfile.NamedTemporaryFile() as target:
        export = pack(export_snapshot(database.save(), target, changes=Rewrite(compact=True)))

        assert any("list of free pages" in problem.message for problem in export.problems)
        assert (dcos_etcd.verify(target.name).warnings, read_keys(target.name)) == ((), KEYS)


@pytest.mark.parametrize("damage", [Database.cut_off_last_leaf, Database.damage_leaf])
def test_other_damage_is_refused(database, tmp_path, damage):
    damage(database)
    path = database.save()

    for done in (call_main("verify", path), call_main("restore", path, "--data-dir", tmp_path / "new", "--compact")):
        assert (done.returncode, "is corrupt" in done.stderr, ADVICE in done.stderr) == (1, True, False)


@pytest.mark.parametrize("trailer", [b"", bytes(32)])
def test_a_missing_or_wrong_hash_must_be_skipped(database, tmp_path, trailer):
    BROKEN_LISTS["bad page"](database)
    database.path.write_bytes(database.data + trailer)
    restore = ("restore", database.path, "--data-dir", tmp_path / "new")

    assert (ADVICE in call_main("verify", database.path).stderr) == (not trailer)
    assert call_main(*restore, "--compact").returncode == 1
    assert "--compact --skip-hash-check" in call_main(*restore, "--skip-hash-check").stderr
    assert call_main(*restore, "--compact", "--skip-hash-check").returncode == 0
