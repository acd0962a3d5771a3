"""A member under Compose returns with only Docker and the image."""

import shutil

import pytest

from support.machines.containers.compose import Project, start_docker
from support.machines.containers.images import PRODUCT
from support.machines.hosts import LINK
from support.needs import needs
from total_loss import steps
from total_loss.steps import paste

pytestmark = [needs("docker", "stores"), pytest.mark.slow]


def test_the_image_restores_an_encrypted_backup_from_the_bucket(tmp_path):
    with (
        start_docker(tmp_path / "machines") as host,
        steps.run_store(host.group),
        Project(host, "milvus", {"services": {"etcd": {"container_name": "etcd"}}}) as project,
    ):
        project.put("saved")
        steps.bring_keys(host)
        # The Compose service can't take this backup, because its network has no route to the store.
        project.run("backup", "--env-file=/root/rescue.env", f"--recipient={steps.KEY.public}")
        project.compose("down", "--timeout=0")
        shutil.rmtree(host.machine.path(project.members[0].volume))
        host.docker("rmi", "--force", PRODUCT)
        host.host_path(LINK).unlink()

        steps.bring_image(host)
        for block in steps.RUNBOOK["Compose"]:
            paste(host, steps.VALUES.text + block.text.replace("/srv/app", str(project.directory)))

        assert project.read() == {"saved"}
