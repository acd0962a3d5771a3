"""Tests of `put-back` under a real API server."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest
import yaml

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.control_plane import ControlPlane, fill_namespace
from support.waiting import wait_until

pytestmark = pytest.mark.slow


def list_uids(plane: ControlPlane, namespace: str) -> set[str]:
    return {one["metadata"]["uid"] for one in plane.dump(namespace) if one["kind"] != "Event"}


def test_the_keys_of_a_namespace_return_with_all_uids(plane: ControlPlane, tmp_path: Path) -> None:
    fill_namespace(plane, "back")
    backup, uids = plane.backup(tmp_path / "etcd.tar.zst"), list_uids(plane, "back")
    plane.delete_namespace("back")
    refused = call_main("put-back", backup, "--prefix=/registry/deployments/back/", "--yes", *plane.flags)
    assert (refused.returncode, "its namespace back does not exist" in refused.stderr) == (1, True)

    with dcos_etcd.open(backup) as snapshot:
        keys = [entry.key.decode() for entry in snapshot.range()]
    chosen = [key for key in keys if re.search("/back(/|$)", key) and not key.startswith("/registry/events/")]
    with plane.without_controllers():
        done = call_main("put-back", backup, *(f"--exact-key={key}" for key in chosen), "--yes", *plane.flags)
    assert done.returncode == 0, done.stderr
    assert "NodePort" in done.stderr

    # Once a new pod runs, the controllers have seen the old objects.
    plane.kubectl("scale", "deployment/web", "--namespace=back", "--replicas=3")
    wait_until(lambda: plane.api.get("/apis/apps/v1/namespaces/back/deployments/web")["status"].get("replicas") == 3)
    assert uids - list_uids(plane, "back") == set()


def test_a_secret_with_a_retired_key_comes_back_by_the_advice(plane: ControlPlane, tmp_path: Path) -> None:
    """The backup gets another name for the key, so the shared API server need not restart."""
    plane.create_namespace("retired")
    plane.kubectl("create", "secret", "generic", "db", "--namespace=retired", "--from-literal=password=old")
    key, backup, old_config = b"/registry/secrets/retired/db", tmp_path / "old.db", tmp_path / "old.yaml"
    with dcos_etcd.open(plane.backup(tmp_path / "etcd.tar.zst")) as snapshot:
        values = {entry.key: entry.value for entry in snapshot.range()}
    make_snapshot(backup, values | {key: values[key].replace(b":key1:", b":key0:", 1)})
    old_config.write_text(plane.encryption_config.read_text().replace("name: key1", "name: key0"))
    plane.kubectl("delete", "secret", "db", "--namespace=retired")

    refused = call_main("put-back", backup, f"--prefix={key.decode()}", "--yes", *plane.flags)

    assert refused.returncode == 1
    [advice] = re.findall(r"dcos-etcdctl (revert .* CONFIG_OF_THAT_TIME)", refused.stderr)
    done = plane.run(
        "sh",
        "-ec",
        f"{f'{sys.executable} -m dcos_etcd'} {advice.replace('CONFIG_OF_THAT_TIME', str(old_config))} --yes",
    )
    assert done.returncode == 0, done.stderr
    secrets = yaml.safe_load(plane.kubectl("get", "secrets", "--namespace=retired", "--output=yaml"))["items"]
    assert [one["data"] for one in secrets] == [{"password": "b2xk"}]
