"""Writes the files that `support.kubernetes.stored_cluster` describes. `make stored-cluster` runs it."""

from __future__ import annotations

import gzip
import json
import shutil
import tempfile
from pathlib import Path

from support.etcd.recording import record
from support.kubernetes.control_plane import ControlPlane, fill, fill_namespace
from support.kubernetes.stored_cluster import DIRECTORY
from support.waiting import wait_for_next_second


def find_quiet_moment(plane: ControlPlane) -> dict[str, object]:
    """Returns a revision, and a time with two seconds without a change before and after it."""
    while True:
        revision = plane.read_revision()
        seconds = [wait_for_next_second() for _ in range(5)]
        if plane.read_revision() == revision:
            return {"revision": revision, "time": f"{seconds[2]:%Y-%m-%dT%H:%M:%SZ}"}


def store(plane: ControlPlane, repository: Path) -> None:
    fill(plane)
    plane.cbor = True
    plane.restart()
    fill_namespace(plane, "shop-test")
    find_quiet_moment(plane)

    with record(repository, plane.etcd.endpoints, "--max-delay=3s") as recorder:
        moments = {"start": find_quiet_moment(plane)}
        for name, command in {
            "image": "set image deployment/web web=registry.example/web:1.1",
            "scale": "scale deployment/web --replicas=3",
            "secret": 'patch secret db --patch={"stringData":{"password":"second-password"}}',
        }.items():
            plane.kubectl("--namespace=shop", *command.split())
            plane.wait_for_rollout("shop", "deployment/web")
            moments[name] = find_quiet_moment(plane)
        objects = plane.dump()
        assert plane.read_revision() == moments["secret"]["revision"], "a controller has written meanwhile: try again"
        plane.delete_namespace("shop-test")
        moments["deletion"] = find_quiet_moment(plane)
        # A repository ends with its last change, and the last moment must be inside.
        plane.kubectl("label", "node", "worker-1", "rack=1")
        recorder.wait_for(plane.read_revision())
        recorder.stop()

    shutil.rmtree(DIRECTORY, ignore_errors=True)
    shutil.copytree(repository, DIRECTORY / "repository")
    shutil.copy(plane.encryption_config, DIRECTORY)
    (DIRECTORY / "moments.json").write_text(json.dumps(moments, indent=2) + "\n")
    (DIRECTORY / "kubectl.json.gz").write_bytes(gzip.compress(json.dumps(objects, separators=(",", ":")).encode()))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, ControlPlane(Path(temporary), cbor=False) as started:
        store(started, Path(temporary, "repository"))
