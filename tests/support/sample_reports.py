"""Reports in the format of the Rust core: dicts, lists, numbers and strings."""

from __future__ import annotations

import copy
import dataclasses
from typing import Any

from dcos_etcd.models import EndpointFacts

MANIFEST: dict[str, Any] = {
    "format_version": 1,
    "created_at": "2026-11-22T21:04:05Z",
    "tool": "dcos-etcd 0.1.0",
    "endpoint": "http://127.0.0.1:2379",
    "cluster_id": "95c0b97798b70158",
    "member_id": "2bf4ebf7445e1eb9",
    "etcd_version": "3.6.11",
    "storage_version": "3.6.0",
    "revision": 42,
    "raft_term": 3,
    "raft_index": 99,
    "members": [
        {
            "id": "2bf4ebf7445e1eb9",
            "name": "m1",
            "peer_urls": ["http://127.0.0.1:42901"],
            "client_urls": ["http://127.0.0.1:2379"],
            "is_learner": False,
        }
    ],
    "size": 20480,
    "sha256": "ab" * 32,
    "check": None,
    "included": None,
}

STATUS: dict[str, Any] = {
    "hash": 554914620,
    "revision": 10,
    "total_key": 7,
    "total_size": 20480,
    "version": "3.6.0",
}

BACKUP: dict[str, Any] = {
    "pin": None,
    "held": [],
    "include_error": None,
    "needs": None,
    "path": "etcd.tar.gz",
    "compression": "gzip",
    "archive_size": 4096,
    "endpoint": "http://127.0.0.1:2379",
    "skipped": [{"endpoint": "http://127.0.0.1:1", "reason": "connection refused"}],
    "manifest": MANIFEST,
    "duration_seconds": 1.25,
    "problems": [{"id": "store", "severity": "note", "message": "a learner sent it", "fails": False}],
    "kind": "tar.gz",
    "without_quorum": False,
    "corrupt_member": False,
    "archive_blake3": "ab" * 32,
    "encrypted": False,
}

VERIFY: dict[str, Any] = {
    "path": "etcd.tar.gz",
    "kind": "tar.gz",
    "file_size": 4096,
    "database_size": 20480,
    "sha256": "ab" * 32,
    "hash_checked": True,
    "status": STATUS,
    "key_count": STATUS["total_key"],
    "manifest": MANIFEST,
    "pages": 5,
    "pages_free": 1,
    "problems": [],
}

RESTORE: dict[str, Any] = {
    "path": "etcd.tar.gz",
    "data_dir": "m1.etcd",
    "wal_dir": "m1.etcd/member/wal",
    "name": "m1",
    "member_id": "2bf4ebf7445e1eb9",
    "cluster_id": "95c0b97798b70158",
    "initial_cluster_token": "etcd-cluster",
    "members": [{"id": "2bf4ebf7445e1eb9", "name": "m1", "peer_urls": ["http://127.0.0.1:42901"]}],
    "revision": 42,
    "bumped_revision": 1042,
    "snapshot_members": 3,
    "database_size": 20480,
    "sha256": "ab" * 32,
    "rewritten": {
        "revision": 40,
        "keys": 5,
        "versions": 12,
        "versions_dropped": 3,
        "database_size": 16384,
    },
    "replaced": None,
    "dry_run": False,
    "steps": [
        "verify etcd.tar.gz",
        "go back to revision 40",
        "disable authentication",
        "write m1.etcd",
    ],
    "changes": ["go back to revision 40", "disable authentication"],
    "problems": [],
}

# This report contains the largest possible id.
DIAGNOSIS: dict[str, Any] = {
    "header": {"cluster_id": "792204a52763a702", "member_id": "ffffffffffffffff", "raft_term": 2},
    "members": [
        {
            "id": "ffffffffffffffff",
            "name": "m1",
            "peer_urls": ["http://127.0.0.1:42341"],
            "client_urls": ["http://127.0.0.1:42340"],
            "is_learner": False,
        },
        {"id": "7", "name": "", "peer_urls": ["http://127.0.0.1:42343"], "client_urls": [], "is_learner": True},
    ],
    "endpoints": [
        {
            "endpoint": "http://127.0.0.1:42340",
            "given": True,
            "reachable": True,
            "denied": False,
            "error": None,
            "member_id": "ffffffffffffffff",
            "cluster_id": "7921fc5a8b8e3c02",
            "name": "m1",
            "version": "3.6.11",
            "storage_version": "3.6.0",
            "db_size": 20480,
            "db_size_in_use": 16384,
            "db_size_quota": 2147483648,
            "leader": "ffffffffffffffff",
            "is_learner": False,
            "raft_term": 2,
            "raft_index": 18,
            "raft_index_later": None,
            "raft_applied_index": 18,
            "revision": 10,
            "alarms": [],
            "errors": [],
            "linearizable": {"healthy": True, "took_seconds": 0.0019, "error": None},
            "serializable": {"healthy": True, "took_seconds": 0.0008, "error": None},
            "hash_kv": {"hash": 537411191, "revision": 10, "compact_revision": -1},
            "hash_kv_error": None,
            "members": ["ffffffffffffffff", "7"],
        },
        {
            **dict.fromkeys(field.name for field in dataclasses.fields(EndpointFacts)),
            "endpoint": "http://127.0.0.1:1",
            "given": False,
            "reachable": False,
            "denied": False,
            "error": "connection refused",
            "alarms": [],
            "errors": [],
        },
    ],
    "findings": [
        {
            "id": "endpoint-unreachable",
            "severity": "critical",
            "endpoint": "http://127.0.0.1:1",
            "message": "the member does not answer",
            "evidence": "connection refused",
            "advice": "start it",
            "steps": [{"kind": "sentence", "text": "start it"}],
        },
        {
            "id": "db-nearly-full",
            "severity": "warning",
            "endpoint": None,
            "message": "the database takes 91 % of its quota, says <script>alert(1)</script>",
            "evidence": "1.9 GB of 2.1 GB",
            "advice": "compact & defragment",
            "steps": [{"kind": "sentence", "text": "compact & defragment"}],
        },
    ],
    "healthy": False,
}

RECOVERY: dict[str, Any] = {
    "id": "20261122T210405Z-2d5a",
    "outcome": "recovered",
    "source": "etcd.tar.gz",
    "revision": 42,
    "time": "2026-11-22T21:04:05Z",
    "new_revision": 1000000050,
    "cluster_id": "95c0b97798b70158",
    "hash": 537411191,
    "proof": "every member answers with the new cluster id and the hash of the chosen data",
    "members": [
        {
            "host": "10.0.0.1",
            "name": "<b>m1</b>",
            "data_dir": "/var/lib/etcd",
            "state": "serving",
            "revision": 1000000050,
            "kept": "/var/lib/etcd/recovery-20261122T210405Z-2d5a",
        }
    ],
    "problems": [],
}


def copy_with_fields(report: dict[str, Any], **fields: object) -> dict[str, Any]:
    """Return a copy of a report with other values for some fields."""
    return {**copy.deepcopy(report), **fields}


REPLACEMENT = {
    "name": "m3",
    "host": "10.0.0.3",
    "member_id": "7",
    "kept": "/var/lib/etcd/recovery-20261123T015900Z-7",
    **{name: RECOVERY[name] for name in ("cluster_id", "revision", "hash", "members", "problems")},
}
