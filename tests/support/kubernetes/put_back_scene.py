"""A real etcd and a snapshot that begin with the values of the stored Kubernetes cluster."""

from __future__ import annotations

import base64
import copy
import itertools
import json
import subprocess
from pathlib import Path
from typing import Any

import yaml
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

import dcos_etcd
from dcos_etcd import PutBackPlan
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect, delete_op
from support.kubernetes.stored_cluster import StoredCluster

OTHER_CLUSTER = "is not the cluster that the backup was taken from"
"""The etcd of a scene only stands in for that of the backup, so this warning is left out."""


def read_values(stored: StoredCluster) -> dict[str, bytes]:
    with dcos_etcd.open(stored.backup) as snapshot:
        return {entry.key.decode(): entry.value for entry in snapshot.range()}


class Scene:
    """Changes the cluster or the snapshot, and plans a put-back. `etcd` must have the values of the backup."""

    def __init__(self, etcd: Cluster, stored: StoredCluster, directory: Path) -> None:
        self.etcd, self.stored, self.values = etcd, stored, read_values(stored)
        self._paths = (directory / str(number) for number in itertools.count())

    def put(self, key: str, value: bytes) -> None:
        connect(self.etcd).put(key.encode(), value)

    def delete(self, *keys: str) -> None:
        """Deletes keys. One that ends with a slash is a prefix."""
        deletions = [delete_op(key.encode(), f"{key[:-1]}0".encode() if key.endswith("/") else b"") for key in keys]
        for first in range(0, len(deletions), 128):
            connect(self.etcd).transact(deletions[first : first + 128])

    def read(self, key: str) -> bytes | None:
        return next((entry.value for entry in connect(self.etcd).range(key.encode())), None)

    def edit(self, kind: str, name: str, namespace: str | None = "shop", **sections: dict[str, Any]) -> bytes:
        """Returns a changed object as JSON, which the API server reads for every kind."""
        changed = copy.deepcopy(self.stored.find(kind, name, namespace))
        for section, fields in sections.items():
            changed[section].update(fields)
        return json.dumps(changed).encode()

    def plan(self, *prefixes: str, old: dict[str, bytes] | None = None, **options: Any) -> PutBackPlan:
        """Plans a put-back from the backup, or from a snapshot that has the values `old` in addition."""
        source = self.stored.backup
        if old is not None:
            make_snapshot(source := next(self._paths), self.values | old)
        return dcos_etcd.plan_put_back(source, prefix=prefixes, **self.etcd.access, **options)

    def run(self, source: Path, *flags: str | Path) -> subprocess.CompletedProcess[str]:
        done = call_main("put-back", source, *flags, *cluster_flags(self.etcd.access))
        done.stderr = "".join(line for line in done.stderr.splitlines(keepends=True) if OTHER_CLUSTER not in line)
        return done

    def config(self, *rules: tuple[str, list[dict[str, Any]]]) -> Path:
        """Writes an encryption configuration. Each rule is a resource with its providers."""
        path = next(self._paths)
        resources = [{"resources": [name], "providers": providers} for name, providers in rules]
        path.write_text(yaml.safe_dump({"kind": "EncryptionConfiguration", "resources": resources}))
        return path

    def provider(self, resource: str) -> dict[str, Any]:
        """Returns the provider that has encrypted a resource in the backup."""
        rules = yaml.safe_load(self.stored.encryption_config.read_text())["resources"]
        return next(rule["providers"][0] for rule in rules if resource in rule["resources"])

    def encrypt(self, secret: bytes) -> bytes:
        """Encrypts a Secret with the key of the backup."""
        key = base64.b64decode(self.provider("secrets")["aescbc"]["keys"][0]["secret"])
        iv, padding = bytes(16), 16 - len(secret) % 16
        data = Cipher(algorithms.AES(key), modes.CBC(iv)).encryptor().update(secret + bytes([padding]) * padding)
        return b"k8s:enc:aescbc:v1:key1:" + iv + data


def refused(plan: PutBackPlan) -> dict[str, list[str]]:
    """Returns the refused keys by code."""
    found: dict[str, list[str]] = {}
    for refusal in plan.refusals:
        found.setdefault(refusal.code, []).extend(key.decode() for key in refusal.keys)
    return found


def warnings_of(plan: PutBackPlan) -> str:
    """Returns the warnings of a plan that must not be refused."""
    assert plan.refusals == ()
    return "\n".join(warning for warning in plan.warnings if OTHER_CLUSTER not in warning)
