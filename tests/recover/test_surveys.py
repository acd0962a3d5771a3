"""What a plan concludes from the survey of a real data directory. Needs neither root nor SSH."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from unittest.mock import Mock

import pytest

from dcos_etcd._cluster.examine import survey as surveying
from dcos_etcd._cluster.examine.peers import Probe
from dcos_etcd._cluster.fleet import surveys
from dcos_etcd._cluster.recover import risks
from dcos_etcd._cluster.replace import finding
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import Member, MemberSetup, PeerSetup


@pytest.fixture
def survey(etcd_cluster, monkeypatch):
    """The survey of a member whose first start has failed."""
    member = etcd_cluster(2).members[0]
    subprocess.run([*member.command(), "--initial-cluster-state=existing"], capture_output=True, check=False)
    monkeypatch.setattr(surveying, "find_service", lambda _: Mock(is_started=lambda: False))
    monkeypatch.setattr(surveying, "read_replacement", lambda: None)
    setup = MemberSetup(
        kind="systemd",
        source="test",
        name="m1",
        data_dir=member.data_dir,
        peer_urls=(),
        client_url=member.client_url,
        tls=None,
        owner=(0, 0),
        enables_v2=True,
    )
    found = surveying.take_survey(setup, None, None)
    member.db.unlink()
    return found


def test_an_unused_directory_is_no_data(survey):
    assert survey.inode is not None
    assert (survey.describe("m1", "").state, survey.log, survey.has_v2_keys) == ("no data", None, None)


def test_the_setting_of_v2_counts_only_without_data(survey):
    def warn(*, has_v2_keys):
        members = {"m1": survey, "m2": replace(survey, has_v2_keys=has_v2_keys)}
        return [*risks.warn_about_settings(members), *risks.warn_about_v2_keys(members)]

    assert ["has enable-v2" in warning for warning in warn(has_v2_keys=None)] == [True]
    assert warn(has_v2_keys=False) == []
    assert ["the old data of m2 has some" in warning for warning in warn(has_v2_keys=True)] == [True]


def test_a_peer_url_that_would_stay_closed_is_refused(survey, monkeypatch):
    def is_refused(listener, process, reach="closed", advertised="192.0.2.2"):
        monkeypatch.setattr(surveys, "ask_peer", lambda *_: Probe(reach=reach))
        setup = replace(survey.setup, peer=PeerSetup(listen_urls=(f"http://{listener}", "http://0.0.0.0:2379")))
        members = {"m1": survey, "m2": replace(survey, setup=setup, evidence=replace(survey.evidence, process=process))}
        urls = {"m1": ("http://192.0.2.1:2380",), "m2": (f"http://{advertised}:2380",)}
        try:
            surveys.check_peers(Mock(run=lambda hosts, _: dict.fromkeys(hosts, "")), members, urls, "the new cluster")
        except RecoveryError as error:
            return "m2: nothing listens at its peer URL" in str(error)
        return False

    assert is_refused("localhost:2380", "stopped")
    assert is_refused("192.0.2.2:2390", "starting")
    assert is_refused("192.0.2.9:2380", "running")
    assert not is_refused("0.0.0.0:2380", "running")
    assert not is_refused("192.0.2.9:2380", "stopped"), "NAT"
    assert not is_refused("localhost:2380", "stopped", reach="silent"), "a proxy"
    assert not is_refused("192.0.2.2:2380", "running", advertised="m2.invalid")


def test_members_whose_data_is_out_of_sight_are_counted_by_their_answers(survey, monkeypatch):
    members = tuple(Member(id=name, name=name, peer_urls=(f"http://{name}:2380",)) for name in ("a1", "a2", "a3"))
    found = {}
    for member in members:
        serving = replace(survey.status, answers=True, has_quorum=True, cluster_id="c", member_id=member.id)
        setup = replace(survey.setup, name=member.name, peer_urls=member.peer_urls)
        found[member.name] = replace(survey, setup=setup, status=survey.status if member.id == "a3" else serving)
    monkeypatch.setattr(finding, "survey_hosts", lambda *_, **__: (found, {}))
    monkeypatch.setattr(finding, "list_members", lambda *_: members)
    request = finding.Request(name="a3", host="a3", hosts=[*found], unit=None, drop_writes=False, skip_peer_check=False)

    scene = finding.Finder(Mock(), request).find()

    assert (list(scene.others), scene.old) == (["a1", "a2"], members[2:])


@pytest.mark.parametrize(
    ("hosts", "is_dead"), [(["a1", "a2"], False), (["a1", "a2"], True), (["a1", "a2", "root@a3"], True)]
)
def test_the_host_that_a_member_leaves_is_tried_once_even_if_it_is_not_named(survey, monkeypatch, hosts, is_dead):
    members = tuple(Member(id=name, name=name, peer_urls=(f"http://{name}:2380",)) for name in ("a1", "a2", "a3"))
    tried = []

    def describe(host):
        serving = replace(survey.status, answers=True, has_quorum=True, cluster_id="c", member_id=host)
        setup = replace(survey.setup, name=host, peer_urls=(f"http://{host}:2380",))
        return replace(survey, setup=setup, status=serving if host in ("a1", "a2") else survey.status)

    def survey_hosts(_fleet, names, *_, **__):
        tried.extend(names)
        failures = {name: "no route" for name in names if is_dead and name.endswith("a3")}
        return {name: describe(name) for name in names if name not in failures}, failures

    monkeypatch.setattr(finding, "survey_hosts", survey_hosts)
    monkeypatch.setattr(finding, "list_members", lambda *_: members)
    request = finding.Request(name="a3", host="a4", hosts=hosts, unit=None, drop_writes=False, skip_peer_check=False)

    scene = finding.Finder(Mock(), request).find()

    assert (list(scene.old_hosts), sum(name.endswith("a3") for name in tried)) == ([] if is_dead else ["a3"], 1)
