"""The diagnosis of all members, for random findings of their machines."""

import random
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from dcos_etcd._cluster.diagnose import all_members
from dcos_etcd._cluster.examine.local import Examination
from dcos_etcd._cluster.examine.sources import Answers
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Settings
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd.models import Diagnosis, Finding, Member
from dcos_etcd.models.advice import join

ABOUT_MEMBER = ("member-unreachable", "name-unresolved", "linearizable-read-failed", "access-denied", "alarm-corrupt")
ABOUT_CLUSTER = ("quorum-lost", "no-leader", "requests-time-out", "peer-link-broken", "id-of-a-newer-agent")
CAUSED_BY_A_STOP = {"member-unreachable", "name-unresolved", "linearizable-read-failed", "quorum-lost", "no-leader"}


def list_members(size):
    return tuple(Member(id=f"{n}", name=f"m{n}", peer_urls=(f"http://10.0.0.{n}:2380",)) for n in range(1, size + 1))


def make_finding(finding_id, evidence, advice=""):
    return Finding(id=finding_id, severity="critical", message=finding_id, evidence=evidence, steps=join(advice))


def examine(member, members, *, stopped=None, asked=(), local=(), unreached=()):
    """`asked` has the findings of the core, each with the id of its member. `local` has those about the machine."""

    def describe(one):
        state = (
            {"answer": "refuses", "process": "stopped"}
            if one is stopped
            else {"answer": "serves", "process": "running"}
        )
        ids = Ids(cluster="c", member=one.id, members=members)
        return Evidence(host=one.name, name=one.name, peer_urls=one.peer_urls, ids=ids, **state)

    findings = tuple(finding for finding, _ in asked)
    diagnosis = Diagnosis(header=None, members=members, endpoints=(), findings=findings, healthy=not asked)
    return Examination(
        own=replace(describe(member), settings=Settings(), database="whole", revision=5, unreached=unreached),
        others=tuple(describe(other) for other in members if other is not member),
        answers=Answers(diagnosis, (), tuple(subject for _, subject in asked)),
        findings=tuple(local),
        controls=Controls(start="systemctl start etcd", stop="systemctl stop etcd", data_dir=Path("/var/lib/etcd")),
        configured=(),
    )


@pytest.fixture
def merge(monkeypatch):
    monkeypatch.setattr(all_members, "survey_hosts", lambda *_, **__: ({}, {}))

    def diagnose(examinations):
        found = {examination.own.host: examination for examination in examinations}
        transport = SimpleNamespace(place=lambda finding, *_: finding)
        access = SimpleNamespace(runtime=True, user=None, transport=transport)
        fleet = SimpleNamespace(access=access, report=lambda *_: None, attempt=lambda *_, **__: (found, {}))
        request = all_members._Request(hosts=list(found), without=[], unit=None, timeouts={})
        return all_members._Cluster(fleet, request).diagnose()

    return diagnose


def test_no_critical_finding_vanishes_without_an_explanation(merge):
    for seed in range(500):
        chance = random.Random(seed)
        members = list_members(chance.choice([3, 5]))
        stopped = chance.choice([None, None, *members[:2]])
        kinds = [
            *((name, None) for name in ABOUT_CLUSTER),
            *((name, one.id) for name in ABOUT_MEMBER for one in members),
        ]
        seen = {member: chance.sample(kinds, chance.choice([0, 0, 1, 2])) for member in members}
        full_disks = [member for member in members if chance.random() < 0.1]

        diagnosis = merge(
            examine(
                member,
                members,
                stopped=stopped,
                asked=[(make_finding(name, f"{name} of {subject}"), subject) for name, subject in seen[member]],
                local=[make_finding("disk-full", f"disk of {member.id}", "Free space.")] * (member in full_disks),
            )
            for member in chance.sample(members, len(members))
        )

        critical = [finding for finding in diagnosis.findings if finding.severity == "critical"]
        shown = {finding.evidence for finding in critical}
        assert diagnosis.healthy is not bool(stopped or full_disks or any(seen.values())), seed
        assert {f"disk of {member.id}" for member in full_disks} <= shown, seed
        assert not stopped or any(stopped.name in finding.message for finding in critical), seed
        assert all(finding.advice for finding in critical), seed
        for member, found in seen.items():
            for name, subject in found:
                is_explained = (
                    stopped and name in CAUSED_BY_A_STOP and (member is stopped or subject in (None, stopped.id))
                )
                assert is_explained or f"{name} of {subject}" in shown, seed


@pytest.mark.parametrize(("is_peer_url_blocked", "expected"), [(True, "partition"), (False, "member-unreachable")])
def test_a_member_that_serves_but_is_not_reached_needs_only_the_network(merge, is_peer_url_blocked, expected):
    first, second, third = members = list_members(3)
    asked = [(make_finding("member-unreachable", "no route"), second.id)]
    cut_off = examine(third, members, asked=asked, unreached=second.peer_urls if is_peer_url_blocked else ())

    diagnosis = merge([examine(first, members), examine(second, members), cut_off])

    [finding] = diagnosis.findings
    assert (diagnosis.healthy, finding.id, finding.host) == (False, expected, "m3")
    assert "Check the network" in finding.advice
