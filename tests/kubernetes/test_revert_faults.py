"""`revert` meets an obstacle. It must name what is done and what is left, and a repeated run must finish."""

from __future__ import annotations

import json
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from dcos_etcd._servers.processes import ReservedPort
from support.command_line import has_crashed
from support.etcd.gateway import connect
from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.manifests import apply
from support.kubernetes.accidents.scene import Accident, Scene, list_names, open_scene
from support.kubernetes.accidents.webhook import run_webhook
from support.kubernetes.control_plane import ControlPlane
from support.needs import needs
from support.processes import wait_until_ended
from support.waiting import wait_until

pytestmark = [needs("kubernetes"), pytest.mark.slow]

DELETED = {"secrets/db", "configmaps/web", "services/web"}
"""The objects of `delete_objects`. They are created again in this order."""


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    with open_scene(tmp_path_factory.mktemp("obstacles")) as started:
        yield started


def delete_objects(scene: Scene, space: str) -> Accident:
    """Creates a namespace with the objects `DELETED`, and deletes them."""
    service = make.service(f"{space}/web", clusterIP="None")  # an address could be in use in another cluster
    objects = [make.secret(f"{space}/db"), make.config_map(f"{space}/web"), service]
    apply(scene.plane, make.namespace(space), *objects)
    with scene.accident() as accident:
        scene.plane.kubectl("delete", *sorted(DELETED), f"--namespace={space}")
    return accident


def finish(accident: Accident, *flags: str) -> set[str]:
    """Runs `revert` again, which must complete the work. Returns what this run has created."""
    result = accident.revert("--yes", *flags)["result"]
    assert result["complete"]
    accident.wait_until_undone()
    return list_names(result["done"], "create")


def try_config_map(plane: ControlPlane, space: str) -> bool:
    """Returns whether admission allows the ConfigMap of `delete_objects`."""
    return plane.run("kubectl", "create", "configmap", "web", "-n", space, "--dry-run=server").returncode == 0


def write_kubeconfig(plane: ControlPlane, account: str, path: Path) -> Path:
    """Writes a kubeconfig for the service account `NAMESPACE/NAME`."""
    space, _, name = account.partition("/")
    config = yaml.safe_load(plane.kubeconfig.read_text())
    config["users"][0]["user"]["token"] = plane.kubectl("create", "token", name, f"--namespace={space}").strip()
    path.write_text(yaml.safe_dump(config))
    return path


def test_without_kubectl(scene, tmp_path) -> None:
    accident = delete_objects(scene, "no-kubectl")

    with scene.expect_no_writes():
        refused = scene.run(*accident.command("--yes"), status=1, PATH=str(tmp_path))

    assert "kubectl" in refused.stderr
    assert "PATH" in refused.stderr
    assert finish(accident) == DELETED


def test_another_cluster_needs_a_flag(scene, plane) -> None:
    """The shared control plane is the other cluster."""
    accident = delete_objects(scene, "other-cluster")
    plane.create_namespace("other-cluster")
    other, secret = f"--kubeconfig={plane.kubeconfig}", "/api/v1/namespaces/other-cluster/secrets/db"

    refused = scene.run(*accident.command("--yes", other), status=2)

    assert "--allow-other-cluster" in refused.stderr
    assert not plane.api.has(secret)
    with scene.expect_no_writes():
        copied = accident.revert("--yes", other, "--allow-other-cluster")
    assert list_names(copied["result"]["done"]) == DELETED
    assert plane.api.get(secret)["data"] == accident.before["Secret other-cluster/db"]["data"]
    assert finish(accident) == DELETED


def test_a_user_without_the_right(scene, tmp_path) -> None:
    def grant(*rules) -> None:
        apply(scene.plane, *make.access("rights/intern", *rules))
        verb, resource = rules[-1]["verbs"][-1], rules[-1]["resources"][0]
        wait_until(lambda: scene.plane.run("kubectl", intern, "auth", "can-i", verb, resource).returncode == 0)

    apply(scene.plane, make.namespace("rights"), *make.access("rights/intern"))
    intern = f"--kubeconfig={write_kubeconfig(scene.plane, 'rights/intern', tmp_path / 'kubeconfig')}"
    accident = delete_objects(scene, "rights")

    with scene.expect_no_writes():
        refused = scene.run(*accident.command("--yes", intern), status=2)
    assert "kube-system" in refused.stderr
    assert "forbidden" in refused.stderr.lower()

    grant(make.rule("*", "get", "list"), make.rule("services", "*"), make.rule("configmaps", "patch", "create"))
    result = accident.revert("--yes", intern, status=1)["result"]
    assert (list_names(result["done"]), list_names(result["left"])) == (DELETED - {"secrets/db"}, {"secrets/db"})
    assert "forbidden" in result["left"][0]["detail"].lower()

    apply(scene.plane, *make.access("rights/intern"))
    assert finish(accident) == {"secrets/db"}


def test_an_admission_policy_refuses_one_object(scene) -> None:
    accident = delete_objects(scene, "policy")
    version = "admissionregistration.k8s.io/v1"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}
    check = {"expression": "object.metadata.name != 'web'", "message": "This name is reserved."}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [check]}
    binding = {"policyName": "names", "validationActions": ["Deny"]}
    objects = [
        make.manifest(version, "ValidatingAdmissionPolicy", "names", spec=policy),
        make.manifest(version, "ValidatingAdmissionPolicyBinding", "names", spec=binding),
    ]
    apply(scene.plane, *objects)
    try:
        wait_until(lambda: not try_config_map(scene.plane, "policy"))
        result = accident.revert("--yes", status=1)["result"]
        text = scene.run(*accident.command("--yes"), status=1)
    finally:
        scene.plane.kubectl("delete", "--filename=-", stdin=make.format_file(*objects))

    assert (list_names(result["done"]), result["complete"]) == (DELETED - {"configmaps/web"}, False)
    assert [(step["name"], check["message"] in step["detail"]) for step in result["left"]] == [("web", True)]
    assert check["message"] in text.stdout + text.stderr
    wait_until(lambda: try_config_map(scene.plane, "policy"))
    assert finish(accident) == {"configmaps/web"}


def test_without_the_key_a_custom_resource_waits_for_its_secret(scene) -> None:
    """Its operator would make a new password."""
    objects = [make.secret("no-key/db"), make.manifest("keys.example/v1", "Database", "no-key/db")]
    apply(scene.plane, make.namespace("no-key"), make.definition("keys.example", "Database"))
    apply(scene.plane, *objects, make.config_map("no-key/web"))
    with scene.accident() as accident:
        scene.plane.kubectl("delete", "secret/db", "database/db", "configmap/web", "--namespace=no-key")
    command = [one for one in accident.command("--yes", "-w", "json") if not one.startswith("--encryption-config")]

    refused = scene.run(*command, status=1)

    result = json.loads(refused.stdout)["result"]
    assert list_names(result["done"]) == {"configmaps/web"}
    assert "--encryption-config" in refused.stderr
    assert finish(accident) == list_names(result["left"]) == {"secrets/db", "databases/db"}


def test_a_backup_whose_revisions_are_compacted(scene, tmp_path) -> None:
    accident = delete_objects(scene, "compacted")
    connect(scene.plane.etcd).compact(accident.last)
    backup = scene.plane.backup(tmp_path / "etcd.tar.zst")

    with scene.expect_no_writes():
        refused = scene.run(*accident.command("--yes", path=backup), status=1)

    assert "compacted" in refused.stderr
    assert finish(accident) == DELETED


@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL], ids=lambda one: one.name)
def test_a_signal_halfway(scene, tmp_path, ending) -> None:
    space = ending.name.lower()
    accident = delete_objects(scene, space)
    scene.kubectl.take_pids()

    with run_webhook(tmp_path / "tls") as webhook, (tmp_path / "output").open("w") as output:
        apply(scene.plane, make.webhook(space, "configmaps", webhook.client))
        wait_until(lambda: try_config_map(scene.plane, space) and webhook.called.is_set())
        process = subprocess.Popen(accident.command("--yes"), env=scene.environment, stdout=output, stderr=output)
        try:
            wait_until(lambda: webhook.holding.is_set() or process.poll() is not None)
            process.send_signal(ending)
            wait_until(lambda: process.poll() is not None)
        finally:
            process.kill()
            process.wait()
        printed, pids = (tmp_path / "output").read_text(), scene.kubectl.take_pids()

        assert process.returncode in {-ending, 128 + ending}, printed
        assert pids
        assert wait_until_ended(pids)
        assert not has_crashed(printed)
        if ending != signal.SIGKILL:
            assert "1 object written so far; to finish, run the same command with --revisions " in printed
        webhook.release.set()
        scene.plane.kubectl("delete", "validatingwebhookconfiguration", space)
        assert finish(accident) == DELETED - {"secrets/db"}


def test_a_stuck_namespace_without_etcd(scene, request) -> None:
    port = ReservedPort()
    request.addfinalizer(port.release_port)
    plane = scene.plane
    objects = [make.config_map("stuck/held", finalizers=[make.FINALIZER]), make.secret("stuck/db")]
    apply(plane, make.namespace("stuck"), *objects, make.secret("default/outside"))
    with scene.accident() as accident:
        plane.kubectl("delete", "namespace/stuck", "secret/outside", "--namespace=default", "--wait=false")
        wait_until(lambda: make.FINALIZER in str(plane.api.get("/api/v1/namespaces/stuck")["status"]))
    command = [one for one in accident.command("--yes") if one not in plane.flags]
    command.append(f"--endpoints=http://127.0.0.1:{port.number}")

    first = scene.run(*command, "--timeout=1s", "-w", "json", status=1)

    result = json.loads(first.stdout)["result"]
    assert list_names(result["done"]) == {"secrets/outside"}
    assert list_names(result["left"]) == {"namespaces/stuck", "configmaps/held", "secrets/db"}
    details = {step["name"]: step["detail"] for step in result["left"]}
    assert [name for name in sorted(details) if make.FINALIZER in details[name]] == ["held", "stuck"]
    assert "--endpoints" in first.stderr

    [advice] = re.findall("kubectl patch .*", details["held"])
    scene.run("sh", "-c", advice)
    scene.run(*command, "--timeout=200s")
    accident.wait_until_undone()
