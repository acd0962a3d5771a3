"""What stops a repair of containers, and what is only its risk. Fields of a stand-in play the other engines."""

import pytest

import dcos_etcd
from dcos_etcd._cluster.fleet.addresses import choose_addresses
from dcos_etcd._cluster.fleet.pod import HELD, Pod
from dcos_etcd.testing import Cluster
from support.local_docker import local_docker


@pytest.fixture
def docker(tmp_path):
    with Cluster(2) as cluster, local_docker(tmp_path) as stand_in:
        stand_in.register(cluster, "a", "b")
        cluster.put("key", "value")
        yield stand_in


def test_podman_is_a_risk_unless_it_would_relabel_the_volume(docker):
    docker.overrides = {"OCIRuntime": "crun", "HostConfig": {"NetworkMode": "host", "Binds": ["/srv:/data:rw,Z"]}}
    plan = dcos_etcd.plan_recovery(from_member="a", containers="a,b")
    assert [risk.code for risk in plan.risks] == ["untested-engine"]

    docker.overrides["ProcessLabel"] = "system_u:system_r:container_t:s0:c1,c2"
    with pytest.raises(dcos_etcd.RecoveryError, match="SELinux"):
        dcos_etcd.diagnose_all_members(containers="a,b")


def test_a_healthy_diagnosis_lists_an_obstacle_once(docker):
    docker.overrides = {"HostConfig": {"NetworkMode": "host", "AutoRemove": True}}

    diagnosis = dcos_etcd.diagnose_all_members(containers="a,b", dial_timeout=30, command_timeout=30)

    [blocked] = [finding for finding in diagnosis.findings if finding.id == "recovery-blocked"]
    assert (diagnosis.healthy, blocked.evidence.count("--rm")) == (True, 1)


def test_an_access_error_is_no_lost_quorum(tmp_path):
    with local_docker(tmp_path) as docker:
        docker.answer = lambda *_: ("", "permission denied while trying to connect to the Docker daemon")
        with pytest.raises(dcos_etcd.RecoveryError, match="permission denied") as caught:
            dcos_etcd.plan_replacement("a", containers="a,b,c")

    assert "quorum" not in caught.value.message


@pytest.mark.parametrize(
    ("engine", "settings", "risks", "is_refused"),
    [
        ("containerd", {"command": ["etcd"]}, [], False),
        ("containerd", {"lifecycle": {"preStop": {"exec": {"command": ["sleep", "5"]}}}}, [], False),
        ("containerd", {"lifecycle": {"preStop": {"exec": {"command": ["/prestop.sh"]}}}}, ["stop-hook"], False),
        ("cri-o", {}, ["untested-engine"], False),
        ("cri-o", {"command": ["etcd"]}, ["untested-engine"], True),
    ],
)
def test_risks_and_obstacles_of_a_pod(engine, settings, risks, is_refused):
    status = {"containerStatuses": [{"name": "etcd", "containerID": f"{engine}://1"}]}
    pod = Pod({"spec": {"containers": [{"name": "etcd", **settings}]}, "status": status})

    assert ([risk.id for risk in pod.list_risks()], any(pod.list_obstacles())) == (risks, is_refused)


@pytest.mark.parametrize(
    ("observed", "phase", "state"),
    [(2, "waiting", "inactive"), (2, "running", "active"), (1, "waiting", "active"), (None, "waiting", "active")],
)
def test_a_stop_is_confirmed_while_the_other_image_is_in_back_off(observed, phase, state):
    document = {
        "metadata": {"generation": 2, "annotations": {HELD: "etcd"}},
        "spec": {"containers": [{"name": "etcd", "image": "other"}]},
        "status": {
            "observedGeneration": observed,
            "containerStatuses": [{"name": "etcd", "image": "etcd", "state": {phase: {}}}],
        },
    }

    assert Pod(document).read_state("agent").name == state


def test_an_agent_gets_no_address_that_is_fixed_or_in_use():
    subnets = [{"Subnet": "10.0.0.0/29", "Gateway": "10.0.0.6"}, {"Subnet": "fd00::/64"}]
    network = {"IPAM": {"Config": subnets}, "Containers": {"id": {"IPv4Address": "10.0.0.5/29", "IPv6Address": ""}}}

    assert list(choose_addresses(network, {"10.0.0.2", "10.0.0.4"})) == ["10.0.0.3"]
