"""Single rules of the judge, for the parts of the evidence that the model does not vary."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd._cluster.advice.adviser import Adviser
from dcos_etcd._cluster.judge import copies
from dcos_etcd._cluster.judge.evidence import Evidence, Keys, Log, Run, Seen, Settings, Unknown
from dcos_etcd._cluster.judge.steps import can_replace, judge
from dcos_etcd._cluster.judge.with_quorum import OTHER_DATABASE
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd.models import Member
from dcos_etcd.models._convert import build_model
from dcos_etcd.models.advice import format_advice
from judge.cases import LENIENT, STRICT, list_steps, see
from judge.model import World


def test_an_unknown_part_is_neither_true_nor_false():
    with pytest.raises(TypeError, match="neither true nor false"):
        bool(Evidence(host="a", name="a", peer_urls=()).log)


def test_evidence_passes_through_json_with_its_unknown_parts():
    for one in see("running", "no WAL", "off"):
        sent = build_model(Evidence, json.loads(json.dumps(to_json_value(one))))

        assert (sent.ids, sent.log, sent.revision, sent.version) == (one.ids, one.log, one.revision, one.version)


def test_a_denied_login_comes_before_a_recovery():
    first, second, lost = see("running", "running", "no data")

    assert list_steps([replace(first, answer="denies"), replace(second, answer="denies"), lost]) == [("log-in", "m1")]


def test_a_member_with_other_entries_in_the_same_term_is_not_started():
    *others, stopped = see("running", "running", "stopped")
    other_write = Log(runs=(Run(1, 1, 1, 0), Run(2, 6, 2, 7)), write=6, committed_write=6)

    [step] = judge([*others, replace(stopped, log=other_write)]).steps

    assert (step.action, step.problem.id, step.loss.is_fork) == ("replace", "own-writes", True)


def test_equal_logs_do_not_hide_databases_with_different_histories():
    first, second, _ = see("stopped", "stopped", "stopped")
    old, new = replace(first.log, stored=86, limit=86), replace(second.log, stored=12, limit=14)
    kept, emptied = replace(first, log=old, revision=86), replace(second, log=new, revision=14)

    assert copies.find_ahead(emptied, [kept])[kept].is_fork
    assert copies.find_ahead(kept, [emptied])[emptied].is_fork
    assert copies.choose_survivor([emptied, kept]) is kept
    assert copies.find_ahead(replace(emptied, log=replace(new, limit=86)), [kept]) == {}


@pytest.mark.parametrize(
    ("samples", "compacted", "differs"),
    [
        ({2: 1, 4: 1, 8: 1}, 0, None),
        ({2: 1}, 0, None),  # it lags behind
        ({}, 0, None),
        ({2: 1, 4: 7, 8: 1}, 0, 4),
        ({3: 1, 8: 1}, 0, 2),
        ({3: 1, 8: 1}, 6, None),
        ({3: 1, 8: 1}, None, None),
        ({3: 1, 8: 7}, 6, 8),
    ],
)
def test_equal_logs_and_revisions_do_not_hide_other_keys(samples, compacted, differs):
    first, second, _ = see("stopped", "stopped", "stopped")
    one = replace(first, log=replace(first.log, samples=((2, 1), (4, 1), (8, 1)), compact_revision=0))
    other = replace(second, log=replace(second.log, samples=tuple(samples.items()), compact_revision=compacted))

    found = [gap.evidence for gap in copies.find_ahead(one, [other]).values()]

    assert found == ([f"the databases of m2 and m1 differ at revision {differs}"] if differs else [])


@pytest.mark.parametrize("revision", [2, 36])
@pytest.mark.parametrize("answer", ["serves", "hangs"])
def test_a_wiped_member_is_not_the_best_copy_beside_old_databases(answer, revision):
    def with_database(member, revision, digest, **parts):
        log = replace(member.log, stored=revision, limit=revision, samples=((2, digest),))
        return replace(member, log=log, revision=revision, keys=Unknown("a plan compares no hashes"), **parts)

    first, *others = see("running", "running", "running")
    wiped = with_database(first, revision, 7, empty_start="it was created again")
    old = [with_database(member, 36, 1, answer=answer) for member in others]

    assert judge([wiped, *old]).survivor in old


def test_a_member_that_has_dropped_a_write_is_replaced_and_its_other_keys_are_in_doubt():
    members = [
        replace(one, log=replace(one.log, stored=revision, limit=revision), revision=revision, keys=Keys(revision))
        for one, revision in zip(see("running", "running", "running"), (86, 86, 85), strict=True)
    ]

    [step] = judge(members).steps

    assert (step.action, step.problem.id, step.loss) == ("replace", "key-space-mismatch", OTHER_DATABASE)


def test_a_start_names_a_log_that_could_not_be_compared():
    *others, stopped = see("running", "running", "stopped")
    purged = [replace(one, log=Log(runs=(Run(900, 999, 9, None),), write=999), revision=999) for one in others]

    [step] = judge([*purged, stopped]).steps

    assert (step.action, type(step.loss)) == ("start", Unknown)
    assert judge([*purged, replace(stopped, is_held=True)]).steps[0].loss is None


@pytest.mark.parametrize(
    ("states", "uncompared"),
    [
        (("stopped", "behind", "no data"), []),
        (("running", "running", "no data"), []),
        (("behind", "no data", "no data"), ["m2", "m3"]),
        (("behind", "no WAL", "gone"), ["m2", "m3"]),
        (("no WAL",), ["m1"]),
    ],
)
def test_a_loss_is_known_only_if_each_majority_has_a_compared_log(states, uncompared):
    members = see(*states)

    assert copies.find_uncompared(members[0], members) == uncompared


@pytest.mark.parametrize(
    ("version", "is_strict", "first"),
    [
        (STRICT, True, [("remove", "m5")]),
        ((3, 6, 10), True, [("remove", "m5")]),
        (STRICT, False, []),
        (LENIENT, True, []),
    ],
)
def test_a_second_dead_voter_is_removed_first_if_etcd_would_refuse_the_learner(version, is_strict, first):
    members = see("running", "running", "running", "no data", "no data", version=version)
    members = [replace(one, settings=Settings(is_strict=is_strict)) for one in members]

    assert list_steps(members, replacing=members[3]) == [*first, ("replace", "m4")]


@pytest.mark.parametrize(
    ("states", "version", "expected"),
    [
        (("running", "running", "stopped"), LENIENT, True),
        (("running", "running", "damaged database"), LENIENT, True),
        (("running", "running", "running", "stopped", "no data"), LENIENT, True),
        (("running", "running", "running", "stopped", "no data"), STRICT, False),
        (("running", "stopped", "no data"), LENIENT, False),
        (("old copy runs", "old copy runs", "stopped"), LENIENT, False),
    ],
)
def test_a_replacement_can_go_on_unless_the_others_need_a_step_or_lack_its_writes(states, version, expected):
    members = see(*states, version=version)

    assert can_replace(members, members[-1]) is expected


def test_a_replacement_can_not_go_on_after_it_has_shown_that_the_others_are_damaged():
    new, *others = see("running", "running", "running")
    new = replace(new, keys=Keys(2), revision=1, log=replace(new.log, stored=1, limit=1))
    members = [new, *(replace(one, database="damaged", keys=Keys(1), log=replace(one.log, stored=3)) for one in others)]

    assert not can_replace(members, new)
    assert list_steps(members) == [("stop", "m3"), ("stop", "m1")]


def test_an_older_program_is_upgraded_before_the_member_is_replaced():
    *others, lost = see("running", "running", "no data")

    assert list_steps([*others, replace(lost, version=(3, 4, 23))]) == [("upgrade", "m3")]
    assert list_steps([*others, replace(lost, version=(3, 6, 0))]) == [("replace", "m3")]


def test_a_learner_is_promoted_or_removed():
    learner = Member(id="m4", name="", peer_urls=("m4",), is_learner=True)
    absent = Evidence(host="m4", name="", peer_urls=("m4",), answer="times-out")

    def add(unstarted):
        members = see("running", "running", "running")
        return [
            replace(one, ids=replace(one.ids, members=(*one.ids.members, learner), unstarted=unstarted))
            for one in members
        ]

    assert list_steps([*add(("m4",)), absent]) == [("remove", "")]
    assert list_steps([*add(()), replace(absent, name="m4", answer="follows")]) == [("promote", "m4")]


@pytest.mark.parametrize(
    ("keys", "damaged", "steps"),
    [
        ((Keys(0), Keys(0), Keys(1)), (), [("replace", "m3")]),
        ((Keys(0), Keys(0), Keys(1, is_ahead=True)), (), [("choose", None)]),
        ((Keys(0), Keys(1), Keys(2)), (), [("choose", None)]),
        ((Keys(0), Keys(1), Keys(1)), ("m2", "m3"), [("stop", "m2"), ("stop", "m3")]),
    ],
)
def test_of_different_keys_those_of_an_intact_majority_are_right(keys, damaged, steps):
    members = [
        replace(one, keys=group, database="damaged" if one.name in damaged else "whole")
        for one, group in zip(see("running", "running", "running"), keys, strict=True)
    ]

    assert list_steps(members) == steps


def test_a_member_that_has_never_stored_a_key_is_no_choice():
    first, second, third = see("running", "running", "no data")
    blank = replace(first, keys=Keys(0), revision=1, log=replace(first.log, write=0, committed_write=0))

    assert list_steps([blank, replace(second, keys=Keys(1)), third]) == [("stop", "m1")]


@pytest.mark.parametrize(("group", "steps"), [(0, []), (1, [("replace", "m3")])])
def test_a_member_that_applies_no_write_may_be_slow_unless_its_keys_differ(group, steps):
    *others, third = (replace(one, keys=Keys(0)) for one in see("running", "running", "running"))

    assert list_steps([*others, replace(third, answer="stuck", keys=Keys(group))]) == steps


def test_the_log_of_a_member_that_applies_no_write_is_compared():
    *others, third = see("running", "running", "running")
    stuck, unread = replace(third, answer="stuck"), Unknown("it is on another machine")
    far = [replace(one, database=unread, log=unread) for one in (*others, stuck)]

    assert [step.unknown for step in judge([*others, far[2]]).steps] == [(far[2],)]
    assert [step.unknown for step in judge([*far[:2], stuck]).steps] == [(far[0], far[1])]


@pytest.mark.parametrize(("term", "steps"), [(2, []), (3, [("stop", "m1"), ("stop", "m2")])], ids=["late", "set back"])
def test_a_shorter_log_in_a_later_term_has_lost_writes(term, steps):
    *others, third = see("running", "running", "running")
    longer = Log(runs=(Run(1, 9, 2, 7),), write=9, committed_write=9)
    shorter = Log(runs=(Run(1, 5, 2, 7), Run(6, 6, 3, 0))[: term - 1], write=5, committed_write=5)
    members = [*(replace(one, log=shorter) for one in others), replace(third, answer="stuck", log=longer)]

    assert list_steps(members) == steps


def test_a_member_that_applies_no_write_of_an_empty_cluster_is_not_slow():
    *empty, real = see("began anew", "began anew", "cut off")

    assert list_steps([*empty, replace(real, answer="stuck", unreached=())]) == [("stop", "m1"), ("stop", "m2")]


def test_two_histories_that_share_one_quorum_do_not_go_on():
    first, stopped, third = see("running", "stopped", "running")
    forked = Log(runs=(Run(1, 1, 1, 0), Run(2, 6, 2, 7)), write=6, committed_write=6)
    others = [replace(one, log=forked, revision=2) for one in (stopped, third)]

    verdict = judge([first, *others])

    assert (verdict.serving, verdict.survivor in others, verdict.steps[0].rival) == ([], True, first)


def test_a_quorum_that_needs_a_damaged_member_does_not_go_on():
    first, second, wiped = see("running", "running", "no data")

    assert list_steps([first, replace(second, answer="hangs", database="damaged"), wiped]) == [("stop", "m1")]
    assert list_steps([first, replace(second, answer="stuck"), wiped]) == []  # it may only be slow


def test_members_that_apply_no_write_ask_for_a_silent_one():
    *running, off = see("running", "running", "off")
    stuck = [replace(one, answer="stuck") for one in running]

    [step] = judge([*stuck, off]).steps

    assert (step.action, step.unknown) == ("gather", (off,))
    assert list_steps([*stuck, replace(off, is_gone=True)]) == []


def test_a_member_that_runs_without_an_answer_gets_time_and_keeps_its_data():
    *others, stopped = see("running", "running", "stopped")
    hanging = replace(stopped, answer="hangs", process="running")

    assert list_steps([*others, replace(hanging, process="starting")]) == [("wait", "m3")]
    assert list_steps([*others, hanging]) == [("investigate", "m3")]


@pytest.mark.parametrize(("missed", "is_named"), [(0, False), (1, True)])
def test_a_member_that_returns_after_a_recovery_names_what_the_survivor_lacked(missed, is_named):
    *others, old = see("running", "running", "stopped")
    origin = {"cluster": "new", "former": (old.ids.cluster,), "survivor_revision": old.revision - missed}
    origin["given_up"] = tuple(Seen(old.ids.cluster, run) for run in old.log.runs)
    recovered = [replace(one, ids=replace(one.ids, **origin)) for one in others]

    [step] = judge([*recovered, old]).steps

    assert (step.action, step.loss is not None and step.loss.is_given_up) == ("replace", is_named)


def test_a_recovery_needs_no_login_to_a_learner_that_never_started():
    [own] = see("no WAL")
    learner = Evidence(host="10.0.0.50", name="", peer_urls=("http://10.0.0.50:2380",))
    verdict = judge([own, learner])
    controls = {own: Controls(start="", stop="", data_dir=Path("/data"))}

    advice = Adviser(verdict=verdict, controls=controls, here=own, is_local=True).advise(verdict.steps[0])

    assert f"recover --from-member {own.host} --salvage --without 10.0.0.50" in format_advice(advice.steps)


@pytest.mark.parametrize(("state", "action"), [("stopped", "recover"), ("no WAL", "salvage")])
def test_the_only_copy_is_neither_started_nor_replaced_beside_an_empty_cluster(state, action):
    world = World.create([state, "began anew", "began anew"], STRICT)

    [gather] = judge(world.see_from(world.machines[0])).steps

    assert list_steps(world.see_all()) == [(action, "m1")]
    assert [(step.action, step.member.name) for case in gather.cases for step in case.verdict.steps] == [(action, "m1")]


def list_cases(members):
    [gather] = judge(members).steps
    return [(case.assumption, [step.action for step in case.verdict.steps]) for case in gather.cases]


def test_a_second_member_that_was_only_added_is_started_before_anything_is_restored():
    first, added = World.create(["running", "no data"], STRICT).see_endpoints()
    own, other = first.ids.members
    first = replace(first, ids=replace(first.ids, members=(own, replace(other, name="")), unstarted=(other.id,)))

    assert list_cases([first, replace(added, name="")]) == [("new", ["start"]), ("mistake", ["recover"])]


def test_a_step_that_is_right_in_each_case_is_given_once():
    world = World.create(["stopped", "forced", "stopped"], STRICT)

    assert list_cases(world.see_from(world.machines[0])) == [("as-shown", ["replace"])]


@pytest.mark.parametrize("hidden", ["ids", "revision"])
def test_a_member_that_answers_but_shows_nothing_is_not_restored(hidden):
    first, *silent = World.create(["running", "stopped", "stopped"], STRICT).see_endpoints()
    first = replace(first, **{hidden: Unknown("the login needs a quorum")})

    assert list_cases([first]) == [("as-shown", ["reconnect"])]
    assert list_cases([first, *silent]) == [("intact", ["reconnect"])]


@pytest.mark.parametrize(
    ("states", "started"),
    [
        (("stopped", "stopped", "stopped"), ["m1", "m2", "m3"]),
        (("behind", "stopped", "stopped"), ["m2", "m3", "m1"]),
        (("behind", "behind", "stopped"), ["m3", "m1"]),
    ],
)
def test_members_start_together_unless_those_that_lack_writes_would_be_a_majority(states, started):
    assert list_steps(see(*states)) == [("start", name) for name in started]


@pytest.mark.parametrize(("process", "action"), [("running", "stop"), ("stopped", "replace")])
@pytest.mark.parametrize("address", ["m3", "new"])
def test_a_clone_is_stopped_and_then_replaced_under_its_own_entry(process, action, address):
    first, second, third = see("running", "running", "stopped")
    clone = replace(third, ids=first.ids, process=process, peer_urls=(address,))

    verdict = judge([first, second, clone])

    assert [(step.action, step.problem.id) for step in verdict.steps] == [(action, "member-cloned")]
    assert clone.find_in(verdict.cluster).name == "m3"


def test_a_clone_that_has_renamed_its_source_is_replaced():
    first, second, third = see("running", "running", "stopped")
    listed = tuple(replace(entry, name="m3") if entry.name == "m1" else entry for entry in first.ids.members)
    first, second = (replace(member, ids=replace(member.ids, members=listed)) for member in (first, second))
    clone = replace(third, ids=first.ids)

    verdict = judge([first, second, clone])

    assert [(step.action, step.member) for step in verdict.steps] == [("replace", clone)]
    assert clone.find_in(verdict.cluster).id == third.ids.member


def test_swapped_disks_are_no_clones():
    first, second, third = see("stopped", "stopped", "stopped")

    assert list_steps([first, replace(second, ids=third.ids), replace(third, ids=second.ids)]) == [
        ("investigate", "m2")
    ]


def test_a_partition_keeps_the_reason_that_etcd_has_logged():
    first, second, third = see("running", "running", "running")
    state = "its log says: x509: certificate is valid for 10.0.0.3, not 10.0.0.13"
    rejected = replace(third, answer="no-quorum", unreached=first.peer_urls, has_logged=True, state=state)

    [problem] = judge([first, second, rejected]).problems

    assert (problem.id, state in problem.evidence) == ("partition", True)
