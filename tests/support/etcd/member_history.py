"""Records the files of a real member after each request, and builds damaged data directories from them."""

from __future__ import annotations

import itertools
import random
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import dcos_etcd
from dcos_etcd.models import Entry
from dcos_etcd.testing import Cluster, EtcdBinaries
from oracle.bbolt import PAGE_SIZE
from support.etcd.flags import QUICK_START
from support.etcd.gateway import Gateway, connect, delete_op, encode_base64, put_op
from support.etcd.random_requests import RandomRequests
from support.etcd.wal_segment import SECTOR, WalSegment, find_frames

Workload = Callable[[Gateway, random.Random], Iterator[None]]
"""Sends requests without end, and yields after each."""


def plain_writes(gateway: Gateway, dice: random.Random) -> Iterator[None]:
    """Mostly new keys, all with the same value."""
    while True:
        key = b"/key/%d" % dice.randrange(400)
        gateway.transact([put_op(key, b"v" * 200) if dice.random() < 0.9 else delete_op(key, key + b"5")])
        yield


def kubernetes_writes(gateway: Gateway, dice: random.Random) -> Iterator[None]:
    """As the API server: each write compares the revision of its key, events have leases, and history is compacted."""
    revisions: dict[bytes, int] = {}
    lease, last = gateway.grant_lease(3600), 1
    while True:
        key, chance = b"/registry/%s/%d" % (dice.choice([b"pods", b"events"]), dice.randrange(40)), dice.random()
        if chance < 0.01 and last > 20:
            gateway.compact(last - dice.randrange(10))
            last = 1
        elif chance < 0.03:
            gateway.call("lease/revoke", {"ID": lease})
            yield
            revisions = {key: revision for key, revision in revisions.items() if b"events" not in key}
            lease = gateway.grant_lease(3600)
        else:
            is_put, is_stale = chance < 0.85, dice.random() < 0.1
            write = put_op(key, dice.randbytes(dice.randrange(600)), lease * (b"events" in key))
            compare = {"key": encode_base64(key), "target": "MOD", "mod_revision": revisions.get(key, 0) + is_stale}
            read = {"request_range": {"key": encode_base64(key)}}
            body = {"compare": [compare], "success": [write if is_put else delete_op(key)], "failure": [read]}
            last = int(gateway.call("kv/txn", body)["header"]["revision"])
            if not is_stale:
                revisions[key] = last * is_put
        yield


def all_requests(gateway: Gateway, dice: random.Random) -> Iterator[None]:
    """Nested transactions, leases, compactions and alarms, with many rejected requests."""
    requests = RandomRequests(dice.random(), gateway)
    while True:
        requests.send(1)
        yield


def mixed_writes(gateway: Gateway, dice: random.Random) -> Iterator[None]:
    """Some hundred keys of 0.1 to 8 kB, with deletions, transactions, leases and compactions."""
    leases = [gateway.grant_lease(3600)]

    def put() -> dict[str, object]:
        value = dice.randbytes(dice.choice([100, 300, 1000, 3000, 8000]))
        return put_op(b"/key/%03d" % dice.randrange(600), value, dice.choice(leases) * (dice.random() < 0.1))

    for number in itertools.count(1):
        key, chance = b"/key/%03d" % dice.randrange(600), dice.random()
        if number % 170 == 0:
            gateway.compact(gateway.read_revision() - 30)
        elif chance < 0.01:
            leases.append(gateway.grant_lease(3600))
        elif chance < 0.015 and len(leases) > 1:
            gateway.call("lease/revoke", {"ID": leases.pop(0)})
        elif chance < 0.1:
            gateway.transact([delete_op(key)])
        elif chance < 0.3:
            exists = {"key": encode_base64(key), "target": "VERSION", "result": "GREATER", "version": 0}
            gateway.call("kv/txn", {"compare": [exists], "success": [put(), put_op(b"/last", key)], "failure": [put()]})
        else:
            gateway.transact([put()])
        yield


def add_user(gateway: Gateway, name: str) -> None:
    permission = {"permType": "READ", "key": encode_base64(f"/{name}/".encode())}
    gateway.call("auth/role/add", {"name": name})
    gateway.call("auth/role/grant", {"name": name, "perm": permission})
    gateway.call("auth/user/add", {"name": name, "password": name})
    gateway.call("auth/user/grant", {"user": name, "role": name})


def begin_segment(gateway: Gateway, wal_dir: Path) -> None:
    """Fills the first segment of a WAL with transactions that change nothing."""
    never = {"key": encode_base64(b"absent"), "target": "VERSION", "version": 1}
    while len([*wal_dir.glob("*.wal")]) < 2:
        gateway.call("kv/txn", {"compare": [never], "success": [put_op(b"absent", bytes(1_400_000))]})


@dataclass
class Moment:
    """What etcd has served after a request, and its files at this time."""

    revision: int
    keys: dict[bytes, Entry]
    leases: set[int]
    database: bytes
    wal_end: int


@dataclass
class History:
    moments: list[Moment]
    wal_name: str
    wal: bytes

    @classmethod
    def record(cls, binaries: EtcdBinaries | None, workload: Workload, count: int, seed: object = 0) -> History:
        """Runs a member that commits its database after each request."""
        moments, end = [], 0
        with Cluster(1, binaries=binaries, extra_args=(*QUICK_START, "--backend-batch-limit=1")) as cluster:
            [member], gateway = cluster.members, connect(cluster)
            [segment] = member.wal_dir.glob("*.wal")
            for _ in zip(range(count), workload(gateway, random.Random(str(seed))), strict=False):
                leases = {int(lease["ID"]) for lease in gateway.call("lease/leases").get("leases", [])}
                revision, keys = gateway.read_revision(), gateway.read_keys()
                with segment.open("rb") as file:
                    file.seek(end)
                    end += sum(length for _, length in find_frames(file.read(1 << 16)))
                moments.append(Moment(revision, keys, leases, member.db.read_bytes(), end))
            with segment.open("rb") as file:
                return cls(moments, segment.name, file.read(end))

    @classmethod
    def record_aged(cls, binaries: EtcdBinaries | None, backups: Path) -> History:
        """Runs a member whose WAL has only its last 300 of 1,300 requests. A moment is after each 50 of them.

        The directory `backups` gets `old.db` from before the WAL, and `recent.db`, which the WAL continues.
        """
        moments, flags = [], (*QUICK_START, "--backend-batch-limit=1", "--snapshot-count=100")
        with Cluster(1, binaries=binaries, extra_args=flags) as cluster:
            [member], gateway = cluster.members, connect(cluster)
            events: dict[int, Callable[[], object]] = {
                100: lambda: add_user(gateway, "alice"),
                200: lambda: add_user(gateway, "bob"),
                800: lambda: dcos_etcd.backup(backups / "old.db", **cluster.access),
                1000: lambda: begin_segment(gateway, member.wal_dir),
                1150: lambda: dcos_etcd.backup(backups / "recent.db", **cluster.access),
            }
            requests = mixed_writes(gateway, random.Random(0))
            for done in range(50, 1301, 50):
                list(itertools.islice(requests, 50))
                events.get(done, lambda: None)()
                state = gateway.read_state()
                moments.append(Moment(state.revision, state.keys, set(state.leases), member.db.read_bytes(), 0))
            member.stop()
            segment = WalSegment(member.data_dir)
            moments[-1].database, moments[-1].wal_end = member.db.read_bytes(), segment.end
            return cls(moments, segment.path.name, segment.read(0, segment.end))

    def wal_at(self, moment: int) -> bytearray:
        """Returns the WAL after a request, with some unused space."""
        return bytearray(self.wal[: self.moments[moment].wal_end] + bytes(16 * SECTOR))

    def lose_pages(self, moment: int, dice: random.Random) -> bytes:
        """Returns the database after a request, in which some recently written pages have their earlier content."""
        database = bytearray(self.moments[moment].database)
        earlier: dict[int, bytes] = {}
        for old in reversed(self.moments[max(0, moment - dice.choice([1, 1, 2, 5, 40])) : moment]):
            for at in range(0, len(database), PAGE_SIZE):
                page = old.database[at : at + PAGE_SIZE].ljust(PAGE_SIZE, b"\0")
                if page != database[at : at + PAGE_SIZE]:
                    earlier.setdefault(at, page)
        for at in dice.sample(sorted(earlier), min(len(earlier), dice.choice([1, 1, 1, 2, 3]))):
            database[at : at + PAGE_SIZE] = earlier[at]
        return bytes(database)

    def write(self, data_dir: Path, database: bytes, wal: bytes) -> Path:
        """Replaces a data directory."""
        shutil.rmtree(data_dir, ignore_errors=True)
        for name, content in (("snap/db", database), (f"wal/{self.wal_name}", wal)):
            (data_dir / "member" / name).parent.mkdir(parents=True)
            (data_dir / "member" / name).write_bytes(content)
        return data_dir


def damage_wal(wal: bytearray, end: int, dice: random.Random) -> range:
    """Damages one place of a WAL whose records end at `end`, often near this end. Returns the damaged offsets."""
    at = dice.choice([dice.randrange(end), max(0, end - dice.randrange(1, 12 * SECTOR)), end])
    kind = dice.choice(["bit", "zeros", "garbage", "copy"])
    if kind == "bit":
        new = bytes([wal[at] ^ 1 << dice.randrange(8)])
    elif kind == "garbage":
        new = dice.randbytes(dice.randrange(1, 2 * SECTOR))
    else:
        at -= at % SECTOR
        source = dice.randrange(end // SECTOR) * SECTOR
        new = bytes(SECTOR) if kind == "zeros" else bytes(wal[source : source + 2 * SECTOR])
    wal[at : at + len(new)] = new
    return range(at, at + len(new))
