"""Reports that must not contradict themselves, or blame what can't be the cause."""

from dataclasses import replace
from pathlib import Path

import dcos_etcd
from dcos_etcd._cluster.advice.adviser import Adviser
from dcos_etcd._cluster.diagnose.report import Report
from dcos_etcd._cluster.examine.sources import Answers
from dcos_etcd._cluster.judge.evidence import Evidence, Ids, Settings
from dcos_etcd._cluster.judge.steps import judge
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd.models import Diagnosis, Finding, Member
from dcos_etcd.models.advice import format_advice, join
from judge.cases import see
from support.etcd.diagnosing import ALLOW_EARLY_RECONFIG, diagnose_until, finding_ids, get_finding, list_commands
from support.etcd.flags import QUICK_START

CONTROLS = Controls(start="", stop="", data_dir=Path("/data"))


def make_adviser(examined, absent=(), **options):
    verdict = judge([*examined, *absent])
    return Adviser(verdict=verdict, controls=dict.fromkeys(examined, CONTROLS), here=None, is_local=False, **options)


def advise(adviser):
    return format_advice(adviser.advise(adviser.verdict.steps[0]).steps)


def test_expired_certificates_are_no_partition():
    def list_ids(*faults):
        members = see("running", "running", "running")
        urls = tuple(url for member in members for url in member.peer_urls)
        cut_off = [
            replace(one, answer="no-quorum", unreached=urls, settings=Settings(faults=faults)) for one in members
        ]
        diagnosis = Diagnosis(header=None, members=(), endpoints=(), findings=(), healthy=False)
        return {finding.id for finding in Report(make_adviser(cut_off), Answers(diagnosis, (), ())).build([]).findings}

    expired = Finding(
        id="certificate-expired", severity="critical", message="expired", evidence="", steps=join("Renew it.")
    )

    assert (list_ids(), list_ids(expired)) == ({"partition"}, {"certificate-expired"})


def test_a_host_that_is_left_out_is_not_also_listed():
    *examined, off = see("stopped", "stopped", "off")
    adviser = make_adviser(examined, [off], hosts=(*(one.host for one in examined), f"core@{off.host}"))

    [command] = list_commands(advise(adviser))

    assert command.endswith(f"--without {off.name} --hosts {examined[0].host},{examined[1].host}")


def test_a_mistaken_entry_does_not_leave_out_the_machine_at_its_address():
    [own] = see("stopped")
    entry = Member(id="abc", name="", peer_urls=(f"http://{own.host}:2379",))
    own = replace(own, ids=replace(own.ids, members=(*own.ids.members, entry)))
    mistake = Evidence(host=own.host, name="", peer_urls=entry.peer_urls, is_gone=True)
    adviser = make_adviser([own], [mistake])

    assert f"--hosts {own.host} --without abc" in advise(adviser)
    assert "--without" not in str(adviser.diagnose_all(without=[mistake]))


def test_the_only_member_has_no_network_to_blame():
    listed = Member(id="1", name="m1", peer_urls=("http://10.0.0.1:2380",))
    ids = Ids(cluster="c", member="1", members=(listed,))
    stalled = Evidence(host="10.0.0.1", name="m1", peer_urls=listed.peer_urls, ids=ids, revision=5)
    stalled = replace(stalled, answer="no-quorum", process="running", endpoint="http://10.0.0.1:2379", applied=9)

    advice = advise(Adviser(verdict=judge([stalled]), controls={}, here=None, is_local=True))

    assert ("working disk" in advice, "firewall" in advice) == (True, False), advice


def test_a_dead_learner_can_be_removed_alone(etcd_cluster):
    cluster = etcd_cluster(1, extra_args=[*QUICK_START, *ALLOW_EARLY_RECONFIG])
    cluster.start()
    learner = cluster.add_member(learner=True)
    learner_id = learner.id
    learner.kill()

    found = diagnose_until(cluster, lambda it: ("critical", "member-unreachable") in finding_ids(it))

    _, removal = get_finding(found, "member-unreachable").advice.split("Only if this learner is not needed")
    [command] = list_commands(removal)
    assert f"member remove {learner_id:x}" in command


def test_an_unknown_endpoint_may_be_that_of_a_removed_member(etcd):
    found = dcos_etcd.diagnose(**etcd.access | {"endpoints": [*etcd.endpoints, "http://127.0.0.1:1"]})

    advice = get_finding(found, "endpoint-unreachable").advice
    assert ("was removed" in advice, "`expected_members`" in advice) == (True, True), advice
