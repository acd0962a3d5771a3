"""Tests of `diagnose` with TLS and authentication. Output must not contain secrets."""

from __future__ import annotations

import dataclasses
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Certificates, Cluster, ClusterFactory
from support.command_line import call_main, cluster_flags
from support.etcd.diagnosing import (
    ALLOW_EARLY_RECONFIG,
    LONG_TIMEOUTS,
    diagnose_until,
    finding_ids,
    get_finding,
    remove_wal,
)
from support.etcd.flags import QUICK_START
from support.etcd.gateway import wait_until_writes_are_applied
from support.etcd.releases import LINES, each_line, find_etcd
from support.needs import needs

PASSWORD = "open-sesame-4711"
ROOT = ("root", PASSWORD)
FAST_PASSWORDS = "--bcrypt-cost=4"


@pytest.fixture(scope="module")
def secured_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A member with client certificates and authentication. The common name of the certificate is `root`."""
    binaries, directory = find_etcd(getattr(request, "param", LINES[-1])), tmp_path_factory.mktemp("guarded")
    with Cluster(1, binaries=binaries, tls=True, auth=ROOT, extra_args=QUICK_START, directory=directory) as cluster:
        cluster.etcdctl("put", "secret-key-name", "secret-value-8150")
        cluster.etcdctl("user", "add", f"nobody:{PASSWORD}")
        yield cluster


each_secured_line = pytest.mark.parametrize("secured_cluster", LINES, indirect=True)


@each_line
def test_learner_with_authentication_is_healthy(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(1, auth=ROOT, extra_args=[*ALLOW_EARLY_RECONFIG, FAST_PASSWORDS])
    cluster.start()
    cluster.add_member(learner=True)
    possible = {"facts-incomplete", "learner-not-compared", "member-is-learner"}

    diagnosis = diagnose_until(
        cluster,
        lambda found: found.healthy and {"member-is-learner"} <= {name for _, name in finding_ids(found)} <= possible,
        command_timeout=LONG_TIMEOUTS["command_timeout"],
    )

    assert not any("leader" in finding.evidence for finding in diagnosis.findings)


@pytest.mark.parametrize("release_line", ["3.5", "3.7"])
def test_lost_quorum_is_not_reported_as_access_denied(etcd_cluster: ClusterFactory, release_line: str) -> None:
    cluster = etcd_cluster(2, release_line, auth=ROOT, extra_args=[FAST_PASSWORDS])
    cluster.start()
    wait_until_writes_are_applied(cluster)
    cluster.members[1].kill()

    def is_lost_quorum_reported(found: dcos_etcd.Diagnosis) -> bool:
        # Without a leader, members can't create tokens and reject most requests. This is not an error of the user.
        assert "access-denied" not in {finding.id for finding in found.findings}
        return (
            ("critical", "linearizable-read-failed") in finding_ids(found)
            and "Start etcd on all members" in get_finding(found, "linearizable-read-failed").advice
            and "checking a password needs a leader" in str(found.endpoints[0].error)
        )

    diagnose_until(cluster, is_lost_quorum_reported, command_timeout=1)


@pytest.mark.damages
@pytest.mark.parametrize(("release_line", "auth"), [("3.4", None), ("3.5", ROOT)])
def test_writes_that_time_out_are_not_reported_as_a_missing_role(
    etcd_cluster: ClusterFactory, release_line: str, auth: tuple[str, str] | None
) -> None:
    cluster = etcd_cluster(1, release_line, auth=auth, extra_args=[FAST_PASSWORDS])
    cluster.start()
    remove_wal(cluster)

    found = diagnose_until(
        cluster, lambda found: ("critical", "requests-time-out") in finding_ids(found), command_timeout=1
    )

    assert "no write is applied" in get_finding(found, "requests-time-out").message
    assert not any("role root" in finding.advice for finding in found.findings)


@each_secured_line
@pytest.mark.parametrize("login", ["user and password", "name in the certificate"])
def test_root_gets_a_complete_diagnosis(secured_cluster: Cluster, login: str) -> None:
    access = secured_cluster.access if login == "user and password" else {**secured_cluster.access, "user": None}
    diagnosis = dcos_etcd.diagnose(**access)
    members = dcos_etcd.member_list(**access)

    assert finding_ids(diagnosis) == []
    assert [member.name for member in members.members] == ["m1"]
    assert members.members == diagnosis.members
    assert members.header.member_id == diagnosis.endpoints[0].member_id
    assert diagnosis.endpoints[0].linearizable is not None


@each_secured_line
@pytest.mark.parametrize("cause", ["wrong password", "no role", "name without a user", "no certificate", "another CA"])
def test_reports_why_access_was_denied(secured_cluster: Cluster, tmp_path: Path, cause: str) -> None:
    access = secured_cluster.access
    tls = access["tls"]
    if cause == "wrong password":
        access["user"] = ("root", f"{PASSWORD}-wrong")
    elif cause == "no role":
        access["user"] = ("nobody", PASSWORD)
    elif cause == "no certificate":
        access["tls"] = dcos_etcd.Tls(cacert=tls.cacert)
    else:
        other = Certificates.create(tmp_path / "other", "somebody")
        access["tls"] = dcos_etcd.Tls(cacert=tls.cacert, cert=other.client_cert, key=other.client_key)
        if cause == "another CA":
            access["tls"] = other.tls
    diagnosis = dcos_etcd.diagnose(**access)

    if cause == "no role":
        # Permissions of a user without a role depend on the release, but it can always read the health of the member.
        assert diagnosis.healthy
        assert {name for _, name in finding_ids(diagnosis)} <= {"facts-incomplete", "key-space-not-compared"}
        [entry] = diagnosis.endpoints
        assert "permission denied" in f"{entry.error} {entry.hash_kv_error}"
    else:
        assert finding_ids(diagnosis)[0] == ("critical", "access-denied")
        with pytest.raises(dcos_etcd.AccessDeniedError) as caught:
            dcos_etcd.member_list(**access)
        assert caught.value.endpoint == secured_cluster.endpoints[0]


@needs("releases")
def test_warns_of_a_private_key_that_other_users_can_read(secured_cluster: Cluster, tmp_path: Path) -> None:
    assert secured_cluster.certificates
    key = tmp_path / "my key.pem"
    shutil.copy(secured_cluster.certificates.client_key, key)
    flags = cluster_flags(
        {**secured_cluster.access, "tls": dataclasses.replace(secured_cluster.certificates.tls, key=key)}
    )
    warnings = {}
    for mode in (0o600, 0o640, 0o644):
        key.chmod(mode)
        result = call_main("diagnostic", *flags)
        assert result.returncode == 0
        warnings[mode] = result.stderr

    warning = f"dcos-etcdctl: warning: every user can read the private key {key}; run: chmod o-r '{key}'\n"
    assert warnings == {0o600: "", 0o640: "", 0o644: warning}


@needs("releases")
def test_output_contains_no_secrets(
    secured_cluster: Cluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    outputs: list[str] = []
    for password in (PASSWORD, f"{PASSWORD}-wrong"):
        flags = cluster_flags({**secured_cluster.access, "user": ("root", password)})
        for command in (
            ["diagnostic"],
            ["diagnostic", "-w", "json"],
            ["backup", str(tmp_path / f"{len(outputs)}.tar.gz")],
            ["backup", str(tmp_path / f"{len(outputs)}.tar.zst"), "-w", "json"],
        ):
            result = call_main(*command, *flags)
            outputs.append(result.stdout + result.stderr)
        flags = cluster_flags({**secured_cluster.access, "user": None})
        result = call_main("diagnostic", *flags, ETCDCTL_USER="root", ETCDCTL_PASSWORD=password)
        outputs.append(result.stdout + result.stderr)
    outputs += capfd.readouterr()  # the core would write directly to the file descriptors

    assert any(text.startswith("healthy\n") for text in outputs)
    assert any("authentication failed" in text or "password" in text for text in outputs)
    for text in outputs:
        for secret in (PASSWORD, "secret-key-name", "secret-value-8150", "PRIVATE KEY"):
            assert secret not in text


def test_repr_of_cluster_access_has_no_password() -> None:
    from dcos_etcd._calls.arguments import ClusterAccess  # noqa: PLC0415

    access = ClusterAccess("http://127.0.0.1:1", tls=None, user=ROOT, dial_timeout=1, command_timeout=1)

    assert PASSWORD not in f"{access} {access!r}"
