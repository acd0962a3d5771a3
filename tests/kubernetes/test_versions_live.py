"""Tests that a real API server converts old stored versions as the decoder does."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.etcd.gateway import connect
from support.kubernetes.control_plane import ControlPlane
from support.kubernetes.old_versions import OLD_OBJECTS
from support.needs import needs

pytestmark = [needs("kubernetes"), pytest.mark.slow]


def read_objects(plane: ControlPlane) -> list[dict]:
    """Returns the objects without what the API server adds."""
    objects = [plane.api.get(old.path) for old in OLD_OBJECTS]
    for one in objects:
        one.pop("status", None)
        kept = ("name", "namespace", "annotations", "creationTimestamp")
        one["metadata"] = {name: value for name, value in one["metadata"].items() if name in kept}
    return objects


def test_the_api_server_serves_the_same_objects_and_accepts_their_manifests(tmp_path: Path) -> None:
    """It has a control plane of its own, because some of the objects belong to no namespace."""
    backup = tmp_path / "old.db"
    make_snapshot(backup, {old.key: old.stored for old in OLD_OBJECTS})
    names = ["/".join(old.path.split("/")[-2:]) for old in OLD_OBJECTS]
    with ControlPlane(tmp_path) as plane:
        for old in OLD_OBJECTS:
            connect(plane.etcd).put(old.key.encode(), old.stored.encode())
        assert read_objects(plane) == [json.loads(old.served) for old in OLD_OBJECTS]

        plane.kubectl("delete", *names)
        done = call_main("objects", backup, *names, "--manifests")
        assert done.returncode == 0, done.stderr
        created = plane.kubectl("create", "--filename=-", "--output=name", stdin=done.stdout)

        assert len(created.split()) == len(OLD_OBJECTS)
