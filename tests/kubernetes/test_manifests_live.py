"""Compares objects with those of a real API server, and lets it create a deleted namespace again."""

from __future__ import annotations

import re
import shlex
import sys

import pytest

import dcos_etcd
from support.command_line import call_main
from support.etcd.recording import record
from support.kubernetes.control_plane import fill_namespace
from support.waiting import wait_for_next_second, wait_until

pytestmark = pytest.mark.slow


def test_every_object_equals_that_of_kubectl(plane, tmp_path) -> None:
    revision, expected = plane.freeze()
    with dcos_etcd.open(plane.backup(tmp_path / "etcd.tar.zst"), revision=revision) as snapshot:
        objects = snapshot.kubernetes(plane.encryption_config).list()

    assert len({one["kind"] for one in expected}) >= 55
    assert {one["metadata"]["uid"]: one for one in objects} == {one["metadata"]["uid"]: one for one in expected}


def test_deleted_namespace_comes_back_with_one_line(plane, tmp_path) -> None:
    core = "/api/v1/namespaces/undo"

    def read_state():
        services = {one["metadata"]["name"]: one["spec"] for one in plane.api.get(f"{core}/services")["items"]}
        return (
            services,
            plane.api.get(f"{core}/secrets/db")["data"],
            plane.api.get(f"{core}/configmaps/odd-strings")["data"],
        )

    fill_namespace(plane, "undo")
    before = read_state()
    with record(repository := tmp_path / "repository", plane.etcd.endpoints) as recorder:
        moment = wait_for_next_second()
        wait_for_next_second()
        plane.delete_namespace("undo")
        recorder.wait_for(plane.read_revision())
    command = [
        sys.executable,
        "-m",
        "dcos_etcd",
        "objects",
        str(repository),
        "-n",
        "undo",
        f"--at={moment.isoformat()}",
    ]
    command += ["--manifests", f"--encryption-config={plane.encryption_config}"]

    done = plane.run("bash", "-o", "pipefail", "-c", f"{shlex.join(command)} | kubectl create -f -")

    assert done.returncode == 0, done.stderr
    patches = re.findall(r"run: (kubectl patch .*)", done.stderr)
    assert [plane.run("sh", "-c", patch).returncode for patch in patches] == [0, 0]
    for workload in ("deployment/web", "statefulset/db"):
        plane.wait_for_rollout("undo", workload)
    assert len(plane.api.get(f"{core}/pods?labelSelector=app%3Dweb")["items"]) == 2
    wait_until(lambda: plane.api.get(f"{core}/pods?labelSelector=job-name%3Dimport")["items"])
    wait_until(lambda: "data" in plane.api.get(f"{core}/secrets/web-token"))
    wait_until(lambda: plane.api.get(f"{core}/persistentvolumeclaims/data-db-0")["status"]["phase"] == "Bound")
    assert plane.api.get("/api/v1/persistentvolumes/undo-db")["status"]["phase"] == "Bound"
    assert read_state() == before


def test_deleted_crd_comes_back_with_its_objects(plane, tmp_path) -> None:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "undo.example", "scope": "Namespaced", "names": {"kind": "Cart", "plural": "carts"}}
    crd = {"metadata": {"name": "carts.undo.example"}, "spec": {**spec, "versions": [version]}}
    carts = "/apis/undo.example/v1/namespaces/undo-crd/carts"
    plane.create_namespace("undo-crd")
    plane.api.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
    wait_until(lambda: plane.api.has(carts))
    plane.api.send("POST", carts, {"apiVersion": "undo.example/v1", "kind": "Cart", "metadata": {"name": "one"}})
    revision = plane.read_revision()
    plane.kubectl("delete", "crd", "carts.undo.example")
    backup = plane.backup(tmp_path / "etcd.tar.zst")

    printed = call_main("objects", backup, "carts", "-n", "undo-crd", f"--revision={revision}", "--manifests")

    assert "run it again" in printed.stderr
    wait_until(lambda: "cart.undo.example/one" in plane.run("kubectl", "create", "-f-", stdin=printed.stdout).stdout)
    assert plane.api.has(f"{carts}/one")
