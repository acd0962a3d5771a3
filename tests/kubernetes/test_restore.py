"""Tests a restore without flags under a control plane that stays up."""

import json

from support.command_line import call_main
from support.kubernetes.control_plane import ControlPlane
from support.needs import needs
from support.waiting import wait_until

pytestmark = needs("kubernetes")

MAPS = "/api/v1/namespaces/shop/configmaps"


def test_kubectl_shows_only_what_the_backup_has(tmp_path):
    def add(name):
        plane.api.send("POST", MAPS, {"metadata": {"name": name, "labels": {"app": "shop"}}})

    def report(count):
        """Each Event has a lease."""
        event = {"metadata": {"name": "saved"}, "involvedObject": {"namespace": "shop"}, "count": count}
        plane.run("kubectl", "delete", "event", "saved", "--namespace=shop")
        plane.api.send("POST", "/api/v1/namespaces/shop/events", event)

    def list_names():
        """With this version, the API server answers from its cache, as it does for the controllers."""
        done = plane.run("kubectl", "get", "--raw", f"{MAPS}?resourceVersion=0&labelSelector=app")
        return sorted(one["metadata"]["name"] for one in json.loads(done.stdout or "{}").get("items", ()))

    with ControlPlane(tmp_path) as plane:
        plane.create_namespace("shop")
        add("saved")
        report(1)
        backup, [member] = plane.backup(tmp_path / "etcd.tar.zst"), plane.etcd.members
        for number in range(150):
            add(f"lost-{number}")
        report(2)
        plane.etcd.stop()

        place = ["--data-dir", member.data_dir, "--replace", "--name", member.name]
        done = call_main("restore", backup, *place, f"--initial-cluster={member.name}={member.peer_url}")

        assert done.returncode == 0, done.stderr
        plane.etcd.start()
        wait_until(lambda: list_names() == ["saved"])
        add("new")
        wait_until(lambda: list_names() == ["new", "saved"])
        shown = plane.kubectl("get", "configmaps", "--namespace=shop", "--selector=app", "--output=name")
        assert shown.split() == ["configmap/new", "configmap/saved"]
