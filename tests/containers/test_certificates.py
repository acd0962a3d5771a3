"""Certificates that only the operator has, with the stand-in for `docker`."""

import re
import shlex
import shutil
import subprocess

import pytest

import dcos_etcd
from dcos_etcd._cluster.fleet.docker import Docker
from dcos_etcd._cluster.fleet.runtime import Runtime
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.diagnosing import LONG_TIMEOUT_VARIABLES
from support.etcd.flags import QUICK_START
from support.local_docker import local_docker


@pytest.fixture
def cluster():
    with Cluster(1, tls=True, extra_args=QUICK_START) as started:
        started.put("key", "value")
        yield started


@pytest.fixture
def docker(cluster, tmp_path):
    """The container has its certificates at paths that the agent lacks."""
    with local_docker(tmp_path) as docker:
        docker.register(cluster, "etcd")
        docker.overrides["Args"] = [
            word.replace("-file=/", "-file=/image/") for word in cluster.members[0].command()[1:]
        ]
        yield docker


def run(*words):
    done = call_main(*words, "--containers=etcd", **LONG_TIMEOUT_VARIABLES)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.usefixtures("docker")
def test_the_error_names_flags_that_work(cluster, tmp_path):
    tls, backup = cluster.access["tls"], tmp_path / "backup.db"
    for words in (["diagnostic"], ["backup", backup], ["recover", backup, "--dry-run"]):
        status, error = run(*words)
        named = set(re.findall(r"--(cacert|cert|key)\b", error))
        assert (status, len(named), "--server-name" in error) == (1, 3, True), error
        flags = [f"--{name}={getattr(tls, name)}" for name in named]

        status, output = run(*words, *flags, "--server-name=localhost")

        assert (status, "ignored" in output) == (0, False), output
    assert run("backup", tmp_path / "other.db", *flags, "--server-name=other")[0] == 1


def test_a_plan_takes_the_user_from_the_operators_certificate(tmp_path):
    with Cluster(1, tls=True, auth=True, extra_args=QUICK_START) as cluster, local_docker(tmp_path) as docker:
        docker.register(cluster, "etcd")
        backup = dcos_etcd.backup(tmp_path / "backup.db", **cluster.access).path
        tls = cluster.access["tls"]

        with_own = run("recover", backup, "--dry-run")
        plan = ("recover", backup, "--dry-run", f"--cacert={tls.cacert}")
        with_root = run(*plan, f"--cert={tls.cert}", f"--key={tls.key}")
        other_cert = shutil.copy(cluster.certificates.server_cert, tmp_path / "other.crt")
        with_other = run(*plan, f"--cert={other_cert}", f"--key={cluster.certificates.server_key}")

    assert (with_own[0], "role root" in with_own[1]) == (1, True), with_own
    assert with_root[0] == 0, with_root
    assert (with_other[0], f"{other_cert} is not for a user" in with_other[1]) == (1, True), with_other


def advise_removal(cluster):
    cluster.etcdctl("member", "add", "new", "--learner", "--peer-urls=https://127.0.0.2:1")
    timeouts = {"dial_timeout": 30, "command_timeout": 30}
    diagnosis = dcos_etcd.diagnose_all_members(
        containers="etcd", without="127.0.0.2", client_tls=cluster.access["tls"], **timeouts
    )
    steps = [step for finding in diagnosis.findings for step in finding.steps]
    return shlex.split(next(step.text for step in steps if step.words[:3] == ("etcdctl", "member", "remove")))


@pytest.mark.usefixtures("docker")
def test_an_advised_etcdctl_gets_the_address_and_the_operators_files(cluster):
    words, tls = advise_removal(cluster), cluster.access["tls"]

    _image, *arguments = words[words.index("--entrypoint=etcdctl") + 1 :]
    subprocess.run([cluster.binaries.etcdctl, *arguments], check=True)

    assert {f"--volume={path}:{path}:ro" for path in (tls.cacert, tls.cert, tls.key)} < set(words)
    assert len(dcos_etcd.member_list(**cluster.access).members) == 1


def test_without_mounts_as_for_a_pod_etcdctl_gets_the_advertised_url(cluster, docker, monkeypatch):
    monkeypatch.setattr(Docker, "_mount_for_etcdctl", Runtime._mount_for_etcdctl)
    docker.overrides["Args"].append("--advertise-client-urls=https://localhost:1,https://etcd.localhost:2379")

    assert advise_removal(cluster)[0] == "ETCDCTL_ENDPOINTS=https://etcd.localhost:2379"
