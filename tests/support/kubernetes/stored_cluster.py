"""A small repository of a real Kubernetes cluster, for tests without a control plane.

It has the sample objects of `control_plane` in the namespaces `shop` and `shop-test`. Only `shop` has a helm
release. Custom resources are JSON in `shop`, and CBOR in `shop-test`. The moments are the states after these steps:

    start       shortly after the only backup, which also has all earlier versions
    image       kubectl -n shop set image deployment/web web=registry.example/web:1.1       (from 1.0)
    scale       kubectl -n shop scale deployment/web --replicas=3                           (from 2)
    secret      kubectl -n shop patch secret db, with the password `second-password`        (from `first-password`)
    deletion    kubectl delete namespace shop-test

`make stored-cluster` writes it again, with other times, revisions and names of pods.
"""

from __future__ import annotations

import gzip
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.paths import TESTS

DIRECTORY = TESTS / "kubernetes" / "stored"


@dataclass(frozen=True)
class Moment:
    revision: int
    time: str
    """A value for `--at` that selects this revision."""


@dataclass(frozen=True)
class StoredCluster:
    repository: Path
    backup: Path
    """The backup file in the repository."""
    encryption_config: Path
    moments: dict[str, Moment]
    objects: list[dict[str, Any]]
    """`kubectl get -o json --show-managed-fields` of all objects at the moment `secret`."""

    @classmethod
    def read(cls, directory: Path) -> StoredCluster:
        moments = json.loads((directory / "moments.json").read_text())
        return cls(
            repository=directory / "repository",
            backup=next(directory.glob("repository/snapshots/*.tar.*")),
            encryption_config=directory / "encryption.yaml",
            moments={name: Moment(**moment) for name, moment in moments.items()},
            objects=json.loads(gzip.decompress((directory / "kubectl.json.gz").read_bytes())),
        )

    def find(self, kind: str, name: str, namespace: str | None = None) -> dict[str, Any]:
        """Returns one of `objects`."""
        [found] = (one for one in self.objects if identify(one) == (kind, namespace, name))
        return found


def identify(one: dict[str, Any]) -> tuple[str, str | None, str]:
    """Returns the kind, the namespace and the name of an object."""
    return one["kind"], one["metadata"].get("namespace"), one["metadata"]["name"]
