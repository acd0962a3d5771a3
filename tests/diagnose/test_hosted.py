"""What the agent next to a container concludes from its variables and its volume."""

import os
import shutil
from contextlib import nullcontext
from dataclasses import replace

import pytest

from dcos_etcd._cluster.agent import Agent
from dcos_etcd._cluster.fleet.pod import Pod
from dcos_etcd._machine import hosting
from dcos_etcd._machine.discovery.hosted import describe_hosted, find_login
from dcos_etcd._machine.platforms.hosted import Hosted
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect

MARK, POD = "dcos-etcd-0123456789ab", "/pods/apps/etcd-0"


def describe(volume, *variables, words=("/opt/bitnami/scripts/etcd/run.sh",)):
    return hosting.Container(
        kind="docker",
        label="the container etcd",
        image="etcd",
        words=words,
        variables=variables,
        directory="/opt/bitnami/etcd",
        mounts=(hosting.Mount(path="/bitnami/etcd", seen_at=str(volume), is_lasting=True),),
        shares_network=True,
        start="",
        stop="",
        log="",
        mark=MARK,
        pod_key=POD,
    )


def test_bitnami_overwrites_the_data_directory_unless_etcd_is_run_directly(tmp_path):
    variables = ("ETCD_DATA_DIR=/bitnami/etcd/other", "BITNAMI_DEBUG=false")

    assert describe_hosted(describe(tmp_path, *variables)).data_dir == tmp_path / "data"
    assert describe_hosted(describe(tmp_path, *variables, words=("etcd",))).data_dir == tmp_path / "other"


def test_bitnami_replaces_all_variables_by_a_configuration_file(tmp_path):
    variables = ("ETCD_NAME=ignored", "ETCD_CFG_NAME=one", "ETCD_CFG_LISTEN_CLIENT_URLS=http://0.0.0.0:12379")

    setup = describe_hosted(describe(tmp_path, *variables, "ETCD_CFG_DATA_DIR=/bitnami/etcd/own"))
    without_volume = describe_hosted(describe(tmp_path, *variables))

    assert (setup.name, setup.data_dir, setup.client_url) == ("one", tmp_path / "own", "http://127.0.0.1:12379")
    assert "one.etcd outside of a volume" in without_volume.obstacles[0]


def test_bitnami_reads_variables_from_files_and_skips_a_missing_one(tmp_path):
    (tmp_path / "switch").write_text("yes\n")
    (tmp_path / "password").write_text("in a file\n")

    def log_in(file):
        return find_login(describe(tmp_path, "ETCD_ROOT_PASSWORD=given", f"ETCD_ROOT_PASSWORD_FILE={file}"))

    [obstacle] = describe_hosted(describe(tmp_path, "ETCD_DISASTER_RECOVERY_FILE=/bitnami/etcd/switch")).obstacles

    assert "ETCD_DISASTER_RECOVERY" in obstacle
    assert log_in("/bitnami/etcd/password") == ("root", "in a file")
    assert log_in("/bitnami/etcd/none") == ("root", "given")


def list_obstacles(data_dir, monkeypatch):
    container = describe(data_dir, words=("etcd", "--data-dir=/bitnami/etcd"))
    monkeypatch.setattr(hosting, "_current", hosting.Hosting(container, control=None))
    setup = describe_hosted(container)
    return Hosted().service(setup).obstacles()


@pytest.mark.damages
@pytest.mark.parametrize("is_corrupt", [False, True])
@pytest.mark.parametrize(
    ("key", "value", "is_refused"),
    [
        (POD, MARK, True),
        (POD, "k8s:enc:aescbc:v1:key:secret", True),
        (POD, "the pod of another cluster", False),
        (f"{POD}1", "k8s:enc:aescbc:v1:key:secret", False),
    ],
)
def test_the_etcd_that_stores_its_own_pod_is_refused(etcd_cluster, monkeypatch, key, value, is_refused, is_corrupt):
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        [member] = cluster.members
        connect(cluster, member.client_url).put(f"/registry{key}".encode(), value.encode())
        member.stop()
        if is_corrupt:
            os.truncate(member.data_dir / "member/snap/db", 8192)

        assert ["API server" in text for text in list_obstacles(member.data_dir, monkeypatch)] == (
            [True] if is_refused else []
        )


def test_data_that_cannot_be_read_may_be_that_of_the_api_server(tmp_path, monkeypatch):
    (tmp_path / "member/snap/db").mkdir(parents=True)

    [obstacle] = list_obstacles(tmp_path, monkeypatch)

    assert "may be the etcd of the API server" in obstacle


@pytest.mark.parametrize("kind", ["docker", "statefulset"])
@pytest.mark.parametrize(
    ("is_running", "has_copy", "is_own"), [(True, False, True), (False, False, False), (True, True, False)]
)
def test_an_answer_counts_only_if_the_container_runs_with_its_data(
    etcd_cluster, tmp_path, monkeypatch, kind, is_running, has_copy, is_own
):
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        [member] = cluster.members
        volume = shutil.copytree(member.data_dir, tmp_path / "copy") if has_copy else member.data_dir
        words = ("etcd", "--data-dir=/bitnami/etcd", f"--listen-client-urls={member.client_url}")
        state = hosting.ContainerState(name="active", text="restarting", is_running=is_running)
        container = replace(describe(volume, words=words), kind=kind)
        monkeypatch.setattr(hosting, "_current", hosting.Hosting(container, lambda _: state, tmp_path / "state"))
        agent = Agent(None, nullcontext())

        forwarded = agent.on_forward().status
        surveyed = agent.on_survey(None, None, as_is=True).status
        found = agent.on_examine(None, (), dial_timeout=5, command_timeout=5)

    assert [forwarded.answers, surveyed.answers, found.own.answer == "serves"] == [is_own] * 3
    assert ("other-etcd-answers" in [finding.id for finding in found.findings]) != is_own


@pytest.mark.parametrize("phase", ["running", "waiting", "terminated"])
def test_a_pod_runs_only_while_its_etcd_container_does(phase):
    document = {
        "metadata": {},
        "spec": {"containers": [{"name": "etcd", "image": "etcd"}]},
        "status": {"containerStatuses": [{"name": "etcd", "state": {phase: {}}}]},
    }

    assert Pod(document).read_state("agent").is_running == (phase == "running")
