"""Tests of backup, member list and diagnosis with a real etcd on a fake master."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import dcos_etcd
from dcos.fake_master.master import MASTERS, FakeMaster, FakeMesosDns, restore_on_master
from dcos_etcd import Finding, cli, dcos
from dcos_etcd._cluster.judge.evidence import Evidence, Ids
from dcos_etcd._machine.dcos import local_master as _local_master
from dcos_etcd.dcos import _diagnostic
from dcos_etcd.testing import Cluster
from support.etcd.diagnosing import LONG_TIMEOUT_VARIABLES, LONG_TIMEOUTS
from support.etcd.gateway import connect
from support.needs import needs
from support.stores.age import KEYS

if TYPE_CHECKING:
    from support.stores.object_stores import ObjectStore


@pytest.fixture
def master(
    tmp_path: Path, etcd_state: Cluster, mesos_dns: FakeMesosDns, monkeypatch: pytest.MonkeyPatch
) -> tuple[FakeMaster, Cluster]:
    monkeypatch.setattr(_local_master, "CLIENT_PORT", int(etcd_state.endpoints[0].rpartition(":")[2]))
    monkeypatch.setattr(_local_master, "LEADER", "leader.invalid")
    mesos_dns.set_masters("127.0.0.1")
    return FakeMaster(tmp_path / "root", "127.0.0.1"), etcd_state


def test_backup_uses_this_master_if_the_leader_fails(master: tuple[FakeMaster, Cluster], tmp_path: Path) -> None:
    machine, cluster = master
    cluster.etcdctl("put", "key", "value")

    report = dcos.backup(tmp_path / "etcd.tar.gz", root=machine.root, **LONG_TIMEOUTS)

    assert report.endpoint == cluster.endpoints[0]
    assert "the leading master's etcd was not used (http://leader.invalid:" in report.warnings[0]
    assert dcos_etcd.verify(tmp_path / "etcd.tar.gz").status.total_key == 1
    with pytest.raises(dcos_etcd.ArchiveExistsError):
        dcos.backup(tmp_path / "etcd.tar.gz", root=machine.root)


def test_the_plan_of_a_backup_finds_the_endpoint(master, tmp_path):
    machine, cluster = master

    plan = dcos.plan_backup(tmp_path / "etcd.tar.gz", root=machine.root, **LONG_TIMEOUTS)

    assert (plan.endpoint, (tmp_path / "etcd.tar.gz").exists()) == (cluster.endpoints[0], False)


def test_backup_includes_files(master, tmp_path, monkeypatch):
    monkeypatch.setattr(_local_master, "LEADER", "localhost")
    key = KEYS[0].write(tmp_path / "key")

    report = dcos.backup(
        f"{tmp_path}/repo/", root=master[0].root, recipients=KEYS[0].public, include=key, **LONG_TIMEOUTS
    )

    assert [file.path for file in dcos_etcd.files(report, identity=key).files] == [str(key)]


@needs("root")
def test_a_repository_is_a_path(master: tuple[FakeMaster, Cluster], tmp_path: Path) -> None:
    machine, cluster = master
    repository = dcos_etcd.Repository(tmp_path / "repository")
    saved = dcos.backup(repository, root=machine.root, **LONG_TIMEOUTS)
    cluster.stop()

    report = dcos.restore(repository, existing="discard", root=machine.root)

    assert (report.revision, machine.list_old_data_dirs()) == (saved.manifest.revision, [])


@needs("root")
def test_backs_up_to_a_bucket_on_one_master_and_restores_all_masters(
    master: tuple[FakeMaster, Cluster],
    object_store: ObjectStore,
    mesos_dns: FakeMesosDns,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    machine, _ = master
    monkeypatch.delenv("http_proxy")
    for name, value in LONG_TIMEOUT_VARIABLES.items():
        monkeypatch.setenv(name, value)
    url = f"{object_store.url}/{tmp_path.name}/"

    def run_on_master(command: str, machine: FakeMaster) -> dict[str, object]:
        assert cli.main([command, url, f"--root={machine.root}", "-w", "json"]) == 0
        return dict(json.loads(capsys.readouterr().out))

    backup = run_on_master("backup", machine)
    mesos_dns.set_masters(*MASTERS)
    restores = [run_on_master("restore", FakeMaster(tmp_path / address, address)) for address in MASTERS]

    assert {(report["path"], report["cluster_id"]) for report in restores} == {
        (backup["path"], restores[0]["cluster_id"])
    }
    assert len({report["member_id"] for report in restores}) == len(MASTERS)


def test_backup_fails_if_no_etcd_runs(machine: FakeMaster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    machine.write("opt/mesosphere/bin/detect_ip", "#!/bin/sh\necho 127.93.0.1\n", 0o755)
    monkeypatch.setattr(_local_master, "LEADER", "leader.invalid")

    with pytest.raises(dcos_etcd.NoEndpointAvailableError) as caught:
        dcos.backup(tmp_path / "etcd.tar.gz", root=machine.root)

    assert "http://127.93.0.1:2379" in str(caught.value)
    assert "http://leader.invalid:2379" in str(caught.value)
    assert not (tmp_path / "etcd.tar.gz").exists()


def test_no_warning_if_the_leader_is_used(
    master: tuple[FakeMaster, Cluster], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine, cluster = master
    monkeypatch.setattr(_local_master, "LEADER", "localhost")
    connect(cluster).raise_alarm("CORRUPT")

    report = dcos.backup(tmp_path / "etcd.tar.gz", root=machine.root, accept="data-doubtful", **LONG_TIMEOUTS)

    assert report.endpoint.startswith("http://localhost:")
    assert [skipped.endpoint for skipped in report.skipped] == [cluster.endpoints[0]]
    assert not [warning for warning in report.warnings if "was not used" in warning]


def test_member_list_matches_etcdctl(master: tuple[FakeMaster, Cluster]) -> None:
    machine, cluster = master

    assert dcos.member_list(root=machine.root, **LONG_TIMEOUTS) == cluster.etcdctl_json("member", "list")


def test_diagnostic_of_a_healthy_master(master: tuple[FakeMaster, Cluster]) -> None:
    machine, cluster = master

    found = dcos.diagnostic(root=machine.root, **LONG_TIMEOUTS)

    assert found.healthy
    assert (found.masters, found.masters_source, found.local) == (("127.0.0.1",), "Mesos-DNS", None)
    assert [member.name for member in found.diagnosis.members] == [cluster.members[0].name]


def test_diagnostic_of_a_healthy_master_without_a_complete_list(
    master: tuple[FakeMaster, Cluster], mesos_dns: FakeMesosDns
) -> None:
    machine, _ = master
    machine.write_config(num_masters="3")
    machine.write_initial_nodes("127.0.0.1")

    for answer, source in ((mesos_dns.answer, "Mesos-DNS"), ("[]", "initial-nodes")):
        mesos_dns.answer = answer
        found = dcos.diagnostic(root=machine.root, **LONG_TIMEOUTS)
        assert found.healthy
        assert source in found.masters_source
        assert "masters-unclear" in {finding.id for finding in found.findings}


def test_diagnostic_queries_this_master_even_if_it_is_not_listed(
    master: tuple[FakeMaster, Cluster], mesos_dns: FakeMesosDns
) -> None:
    machine, cluster = master
    mesos_dns.set_masters("127.93.0.9")

    found = dcos.diagnostic(root=machine.root, **LONG_TIMEOUTS)

    ids = {finding.id for finding in found.findings}
    assert "not-a-master" in ids
    assert not {"local-etcd-silent", "cluster-unreachable"} & ids
    assert (found.masters, found.local) == (("127.93.0.9",), None)
    reachable = {facts.endpoint for facts in found.diagnosis.endpoints if facts.reachable}
    assert reachable == set(cluster.endpoints)


def test_finds_masters_of_another_cluster(master: tuple[FakeMaster, Cluster]) -> None:
    """Two of the three masters are in one cluster, and one was not restored."""
    machine, _ = master
    local_master = _local_master.read_local_master(machine.root)
    one, two, three = "aa", "bb", "aa"

    def find(*clusters: str) -> list[Finding]:
        members = [
            Evidence(host=host, name=host, peer_urls=(), ids=Ids(cluster=cluster, member=host, members=()))
            for host, cluster in zip(MASTERS, clusters, strict=False)
        ]
        return list(_diagnostic._find_outsiders(local_master, members))

    [finding] = find(one, two, three)
    assert (finding.id, finding.severity) == ("master-not-restored", "critical")
    assert "10.93.0.2" in finding.message
    assert [finding.id for finding in find(one, two)] == ["masters-split"]
    assert find(one, three) == []


@needs("root")
def test_diagnostic_reads_the_data_dir_if_etcd_is_down(
    machine: FakeMaster, mesos_dns: FakeMesosDns, archive: Path
) -> None:
    mesos_dns.set_masters("127.93.0.1")
    machine.write("opt/mesosphere/bin/detect_ip", "#!/bin/sh\necho 127.93.0.1\n", 0o755)
    report = restore_on_master(machine, archive)
    (machine.state_dir / "initial-state").unlink()

    found = dcos.diagnostic(root=machine.root)

    assert not found.healthy
    ids = [finding.id for finding in found.findings]
    assert {"cluster-unreachable", "local-etcd-silent", "start-file-missing"} <= set(ids)
    assert "systemctl start dcos-etcd" in " ".join(finding.advice for finding in found.findings)
    assert found.local is not None
    assert (found.local.cluster_id, found.local.member_id) == (report.cluster_id, report.member_id)
    assert (found.local.name, found.local.revision) == ("etcd-127.93.0.1", report.bumped_revision)
    assert found.local.defects == ()


@pytest.mark.usefixtures("no_mesos_dns")
def test_diagnostic_of_a_master_without_data(machine: FakeMaster) -> None:
    machine.write("opt/mesosphere/bin/detect_ip", "#!/bin/sh\necho 127.93.0.1\n", 0o755)
    shutil.rmtree(machine.state_dir)

    found = dcos.diagnostic(root=machine.root)

    ids = {finding.id for finding in found.findings}
    assert {"masters-unknown", "cluster-unreachable", "data-dir-missing"} <= ids
    assert "start-file-missing" not in ids
    assert not found.healthy
    with_list = dcos.diagnostic(root=machine.root, masters="127.93.0.1")
    assert "masters-unknown" not in {finding.id for finding in with_list.findings}


def test_unreadable_certificate_is_a_finding(tmp_path: Path) -> None:
    machine = FakeMaster(tmp_path / "root", variant="enterprise")

    found = dcos.diagnostic(root=machine.root)

    assert "certificate-unreadable" in {finding.id for finding in found.findings}
    assert not found.healthy
