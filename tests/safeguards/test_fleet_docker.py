"""A member in a container is changed only through a current agent that has the volumes of this very container."""

import pytest

import dcos_etcd
from dcos_etcd import InvalidArgumentError, NoEndpointAvailableError
from safeguards.sites import fails, open_site
from support.faults.agent_calls import answering, before
from support.faults.docker_faults import presenting, replying


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with open_site(1, tmp_path_factory.mktemp("site")) as site:
        yield site


def test_a_recreated_container_is_not_taken_for_the_old_one(single):
    process, plan = single.members[0].pid, single.plan()

    with (
        replying(single.docker, "stop", error="No such container"),
        before("stop", lambda: single.docker.overrides.update(Id="successor")),
        fails("the container a was recreated during", "unfinished"),
    ):
        plan.apply()

    assert (single.members[0].pid, single.read()) == (process, ["live"])


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"image": "--privileged"}, "is no name of an image"),
        ({"image": "etcd", "containers": None, "hosts": "m1", "ssh": "false"}, "image.* needs .*containers"),
        ({"unit": "etcd.service"}, "containers.* cannot be used with .*unit"),
        ({"containers": None, "hosts": "m1", "ssh": ""}, "is no command"),
    ],
)
def test_wrong_arguments(shared, options, message):
    with shared.refuses(message, InvalidArgumentError):
        shared.plan(**options)


def test_no_agent_gets_the_socket_of_docker(shared):
    mounts = [{"Source": "/volume/docker.sock", "Destination": "/docker.sock", "Type": "bind"}]

    with presenting(shared.docker, "a", Mounts=mounts), shared.refuses("it has Docker's socket at /docker.sock"):
        shared.plan()


def test_the_image_must_exist_and_be_current(shared):
    with (
        replying(shared.docker, "image", error="No such image"),
        replying(shared.docker, "pull", error="access denied"),
        shared.refuses(r"can't be pulled \(access denied\); load it"),
    ):
        shared.plan()
    with answering("hello", protocol=1), shared.refuses("Name an image of this version"):
        shared.plan()


def test_docker_must_be_installed_and_answer(shared, tmp_path, monkeypatch):
    with replying(shared.docker, "inspect", output="Usage: docker"), shared.refuses("has printed no JSON"):
        shared.plan()

    monkeypatch.setenv("PATH", str(tmp_path))
    with shared.refuses("docker can't be run: No such file"):
        shared.plan()

    (tmp_path / "docker").write_text("#!/bin/sh\nexec /bin/sleep 600\n")
    (tmp_path / "docker").chmod(0o755)
    with shared.refuses("'docker inspect' did not finish within 0.1 s"):
        shared.plan(timeout=0.1)


def test_a_tunnel_needs_a_container_whose_etcd_answers(single):
    with single.refuses("give .*containers.* or .*statefulset", InvalidArgumentError):
        dcos_etcd.open_tunnel()
    with single.refuses("No such container: gone"), dcos_etcd.open_tunnel(containers="gone"):
        pass

    single.cluster.stop()
    with single.refuses("a: etcd does not answer", NoEndpointAvailableError), dcos_etcd.open_tunnel(containers="a"):
        pass
