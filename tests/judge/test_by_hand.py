"""The repairs that are printed for client URLs alone. `tests/diagnose/test_advice.py` follows them on real clusters."""

from __future__ import annotations

from dataclasses import fields

import pytest

from dcos_etcd._cluster.diagnose.repairs import add_repairs
from dcos_etcd._cluster.examine.sources import Answers, Details
from dcos_etcd.models import Diagnosis, EndpointFacts, EndpointHealth, Finding, Member
from dcos_etcd.models.advice import join
from support.etcd.diagnosing import list_commands, list_manual_commands

FINDINGS = (
    "member-unreachable",
    "member-unstarted",
    "member-is-learner",
    "expected-member-missing",
    "unexpected-member",
)


def advise(
    finding_ids, *, answering, size=3, has_quorum=True, name="m3", host="10.0.0.{}", subjects=None, version="3.6.16"
):
    """Return the advice for findings about the third member, in a cluster of which the first ones answer."""
    members = tuple(
        Member(
            id=str(number),
            name=name if number == 3 else f"m{number}",
            peer_urls=(f"http://{host.format(number)}:2380",),
            client_urls=(f"http://{host.format(number)}:2379",),
        )
        for number in range(1, size + 1)
    )
    unknown = dict.fromkeys(field.name for field in fields(EndpointFacts))
    read = EndpointHealth(healthy=has_quorum, took_seconds=0, error=None)
    known = {
        "version": version,
        "reachable": True,
        "cluster_id": "c",
        "revision": 9,
        "raft_index": 20,
        "linearizable": read,
    }
    endpoints = tuple(
        EndpointFacts(**unknown | known | {"endpoint": one.client_urls[0], "member_id": one.id, "name": one.name})
        for one in members[:answering]
    )
    findings = tuple(
        Finding(id=one, severity="critical", message="", evidence="", steps=join("Check." if "expected" in one else ""))
        for one in finding_ids
    )
    diagnosis = Diagnosis(header=None, members=members, endpoints=endpoints, findings=findings, healthy=False)
    details = (Details(members=members, is_stuck=False, keys=None),) * answering
    answers = Answers(diagnosis, details, subjects or ("3",) * len(findings))
    return [one.advice for one in add_repairs(answers).findings]


def test_no_member_is_changed_without_a_quorum():
    assert all("etcdctl member" in advise([one], answering=2)[0] for one in FINDINGS)
    assert not [text for text in advise(FINDINGS, answering=1, has_quorum=False) if "etcdctl member" in text]


@pytest.mark.parametrize(("version", "removed"), [("3.4.23", ["5", "4"]), ("3.6.16", ["4"])])
def test_a_second_lost_member_is_removed_first_if_etcd_would_refuse_the_new_one(version, removed):
    text, _ = advise(["member-unreachable"] * 2, answering=3, size=5, subjects=("4", "5"), version=version)

    *removals, addition = list_manual_commands(text)
    assert [command.rpartition("etcdctl member remove ")[2] for command in removals] == removed
    assert addition.startswith("etcdctl member add m4 ")


def test_no_member_is_added_while_etcd_would_refuse_it():
    _, text = advise(["member-unreachable", "expected-member-missing"], answering=2, version="3.4.23")

    assert "A member can be added when" in text


def test_only_one_unexpected_member_is_removed_at_a_time():
    found = advise(["unexpected-member"] * 2, answering=3, size=5, subjects=("4", "5"))

    [removal], others = map(list_commands, found)
    assert removal.endswith(" etcdctl member remove 4")
    assert others == []


@pytest.mark.parametrize(("host", "has_machines"), [("10.0.0.{}", True), ("127.0.0.{}", False), ("10.0.0.1", False)])
def test_all_members_is_advised_only_if_each_member_has_a_machine(host, has_machines):
    [text] = advise(["quorum-lost"], answering=1, has_quorum=False, host=host)

    first = list_commands(text)[0]
    assert (first == "dcos-etcdctl diagnostic --all-members --hosts 10.0.0.1,10.0.0.2,10.0.0.3") == has_machines


@pytest.mark.parametrize("name", ["$(reboot)", "a b", "a;b", "a\nb", "--help", ""])
def test_a_name_from_the_cluster_is_no_flag_and_no_command(name):
    [text] = advise(["member-unreachable"], answering=2, name=name)

    assert list_commands(text)[-1] == "etcdctl member add NAME --learner --peer-urls=http://10.0.0.3:2380"
