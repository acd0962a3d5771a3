"""Tests of `diagnose` with real clusters. The rules are tested in `src/commands/diagnose/rules/tests.rs`."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster, ClusterFactory
from support.command_line import call_main, cluster_flags
from support.etcd.background_writer import BackgroundWriter
from support.etcd.diagnosing import (
    LONG_TIMEOUT_FLAGS,
    SLOW_READ,
    diagnose_cluster,
    diagnose_until,
    finding_ids,
    get_finding,
)
from support.etcd.flags import STABLE_LEADER
from support.etcd.gateway import wait_until_writes_are_applied
from support.etcd.releases import oldest_and_newest
from support.faults.faulty_servers import SilentServer
from support.processes import pause_process
from support.waiting import wait_until


@pytest.mark.slow
@oldest_and_newest
def test_json_output_has_the_status_of_each_member(etcd_cluster: ClusterFactory) -> None:
    cluster = etcd_cluster(3, extra_args=STABLE_LEADER)
    cluster.start()
    cluster.etcdctl("put", "a", "b")
    wait_until_writes_are_applied(cluster)
    first = cluster.members[0].client_url

    (listed, result), statuses = call_with_stable_status(
        cluster,
        lambda: (
            cluster.etcdctl("member", "list", "--write-out=json", endpoints=[first]).rstrip("\n"),
            call_main("diagnostic", "-w", "json", f"--endpoints={first}", *LONG_TIMEOUT_FLAGS),
        ),
    )
    assert (result.returncode, result.stderr) == (0, "")
    # The output starts with the same bytes as `member list`, so programs that parse that can parse this too.
    assert result.stdout.startswith(listed.removesuffix("}") + ",")
    document = json.loads(result.stdout)
    assert list(document) == ["header", "members", "endpoints", "findings", "healthy", "keys_compared", "serving", "ok"]
    assert document["keys_compared"]
    assert [finding for finding in document["findings"] if finding["id"] != SLOW_READ] == []
    assert {entry["name"] for entry in document["endpoints"]} == {"m1", "m2", "m3"}
    for entry in document["endpoints"]:
        status = statuses[entry["endpoint"]]
        assert entry["member_id"] == status["header"]["member_id"]
        assert entry["member_id_hex"] == f"{status['header']['member_id']:x}"
        assert entry["cluster_id_hex"] == f"{document['header']['cluster_id']:x}"
        assert entry["leader_hex"] == f"{status['leader']:x}"
        assert (entry["version"], entry["revision"]) == (status["version"], status["header"]["revision"])
        assert (entry["db_size"], entry["raft_term"]) == (status["dbSize"], status["raftTerm"])
        assert entry["linearizable"]["healthy"]
        assert entry["serializable"]["healthy"]
        assert entry["linearizable"]["took_seconds"] > 0
    assert len({entry["hash_kv"]["hash"] for entry in document["endpoints"]}) == 1

    leader = cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)
    with pause_process(follower.pid):
        diagnosis = diagnose_until(
            cluster,
            lambda found: finding_ids(found) == [("critical", "member-unreachable")],
            endpoints=[leader.client_url],
            command_timeout=1,
        )
    assert get_finding(diagnosis, "member-unreachable").endpoint == follower.client_url
    assert "no answer" in get_finding(diagnosis, "member-unreachable").evidence


def call_with_stable_status[T](cluster: Cluster, function: Callable[[], T]) -> tuple[T, dict[str, dict[str, Any]]]:
    """Calls a function, and returns its result and the `etcdctl endpoint status` of each member.

    Repeats this until the status does not change during the call, because of a new leader or a larger database.
    """

    def read_statuses() -> dict[str, dict[str, Any]]:
        return {entry["Endpoint"]: entry["Status"] for entry in cluster.etcdctl_json("endpoint", "status")}

    def call_once() -> tuple[T, dict[str, dict[str, Any]]] | None:
        before, result, after = read_statuses(), function(), read_statuses()
        names = ("dbSize", "leader", "raftTerm")
        is_stable = all(before[endpoint][name] == after[endpoint][name] for endpoint in after for name in names)
        return (result, after) if is_stable else None

    found = wait_until(call_once)
    assert found
    return found


# Expected members, and members that never started


def test_compares_the_members_with_the_expected_ones(etcd_state: Cluster) -> None:
    assert finding_ids(diagnose_cluster(etcd_state, expected_members="m1")) == []
    assert finding_ids(diagnose_cluster(etcd_state, expected_members="127.0.0.1,10.9.9.9")) == [
        ("critical", "expected-member-missing")
    ]
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"^`expected_members` .* matches no member") as caught:
        diagnose_cluster(etcd_state, expected_members=["10.9.9.9"])
    result = call_main("diagnostic", *cluster_flags(etcd_state.access), "--expect", "10.9.9.9")

    assert (result.returncode, result.stdout) == (2, "")
    assert result.stderr == f"dcos-etcdctl: error: {caught.value.message.replace('`expected_members`', '--expect')}\n"


def test_two_urls_of_one_server_are_not_duplicate_members(etcd_state: Cluster) -> None:
    [endpoint] = etcd_state.endpoints
    with BackgroundWriter(etcd_state) as writer:
        for _ in range(5):
            diagnosis = diagnose_cluster(etcd_state, endpoints=[endpoint, endpoint.replace("127.0.0.1", "localhost")])

            assert "duplicate-member-id" not in {finding.id for finding in diagnosis.findings}, diagnosis.findings
            assert [entry.endpoint for entry in diagnosis.endpoints] == [endpoint]
            writer.wait_for_write()


# Endpoints that do not answer


@pytest.mark.parametrize("user", [None, ("root", "pw")], ids=["no user", "user"])
def test_tries_a_silent_endpoint_once(
    silent_server: SilentServer, tmp_path: Path, user: tuple[str, str] | None
) -> None:
    diagnosis = dcos_etcd.diagnose([silent_server.url, f"{silent_server.url}/"], user=user, command_timeout=0.3)

    assert silent_server.count_connections() == 1
    assert finding_ids(diagnosis) == [("critical", "cluster-unreachable")]
    assert silent_server.url in get_finding(diagnosis, "cluster-unreachable").evidence
    assert str(diagnosis).count(silent_server.url) == 1, "the report names the endpoint once"
    with pytest.raises(dcos_etcd.NoEndpointAvailableError, match="no answer"):
        dcos_etcd.member_list([silent_server.url], user=user, command_timeout=0.3)
    assert silent_server.count_connections() == 2
    with pytest.raises(dcos_etcd.NoEndpointAvailableError) as caught:
        dcos_etcd.backup(tmp_path / "a.tar.gz", endpoints=silent_server.url, user=user, command_timeout=0.3)
    assert [endpoint for endpoint, _ in caught.value.tried] == [silent_server.url]
    assert silent_server.count_connections() == 3


def test_diagnoses_other_endpoints_if_one_is_silent(silent_server: SilentServer, etcd_state: Cluster) -> None:
    endpoints = [silent_server.url, *etcd_state.endpoints]
    expected = [("critical", "endpoint-unreachable")]

    # The short timeout can also end a request to the running member. Then the calls are repeated.
    diagnosis = diagnose_until(
        etcd_state, lambda found: finding_ids(found) == expected, endpoints=endpoints, command_timeout=0.3
    )

    assert [entry.endpoint for entry in diagnosis.endpoints] == endpoints
    assert [entry.reachable for entry in diagnosis.endpoints] == [False, True]

    def list_member_names() -> list[str]:
        with suppress(dcos_etcd.NoEndpointAvailableError):
            return [member.name for member in dcos_etcd.member_list(endpoints, command_timeout=0.3).members]
        return []

    assert wait_until(list_member_names) == ["m1"]
