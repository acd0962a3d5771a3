"""The data decides between copies, and not the number of machines that run."""

from dataclasses import replace

import pytest

from dcos_etcd._cluster.judge.evidence import Log, Run
from dcos_etcd.models import Finding, HashKv
from judge.cases import LENIENT, list_steps, see
from judge.model import World
from judge.operators import advise, list_unconditional


def with_hashes(members, hashes):
    return [
        replace(
            member,
            stored_hash=HashKv(hash=number, revision=5, compact_revision=-1),
            differs_at_start=not member.is_running,
        )
        for member, number in zip(members, hashes, strict=True)
    ]


def test_two_stopped_copies_outvote_the_one_that_runs():
    assert list_steps(with_hashes(see("running", "fails", "fails"), [9, 1, 1])) == [("stop", "m1")]
    assert list_steps(with_hashes(see("stopped", "fails", "fails"), [9, 1, 1])) == [("start", "m2"), ("start", "m3")]


def test_without_a_majority_the_operator_chooses():
    members = with_hashes(see("running", "fails", "fails"), [1, 2, 3])

    assert (list_unconditional(advise(members)), advise(members).count("--from-member")) == ([], 3)


def test_a_member_that_fails_its_initial_check_against_a_quorum_is_replaced():
    *serving, failed = see("running", "running", "fails")

    assert list_steps([*serving, replace(failed, differs_at_start=True)]) == [("replace", "m3")]


def see_empty_majority(**facts):
    *serving, real = see("running", "running", "fails")
    log = Log(runs=(Run(1, 1, 1, 0), Run(2, 3, 2, 77)), write=3, committed_write=3)
    return [
        *(replace(member, log=log, revision=2, key_count=1, **facts) for member in serving),
        replace(real, key_count=4),
    ]


def test_a_majority_that_has_started_empty_gets_the_only_good_copy():
    assert list_steps(see_empty_majority(empty_start="logged")) == [("recover", "m3")]


def test_members_that_got_their_data_back_after_an_empty_start_keep_it():
    *serving, stopped = see("running", "running", "stopped")

    assert list_steps([*(replace(member, empty_start="logged") for member in serving), stopped]) == [("start", "m3")]


def test_the_higher_revision_is_dropped_only_on_a_condition():
    advice = advise(see_empty_majority())

    assert list_unconditional(advice) == []
    assert "m3 has revision 5 and 4 keys; m1 has revision 2 and 1 key;" in advice
    assert advice.index("  dcos-etcdctl recover --from-member m3") < advice.index("replace-member m3 --drop-writes")


@pytest.mark.parametrize("kind", ["k3s", "rke2"])
@pytest.mark.parametrize("facts", [{}, {"revision": 1, "log": Log()}])
def test_a_server_without_a_quorum_is_offered_the_plain_reset(kind, facts):
    world = World.create(["running", "stopped", "stopped"], LENIENT)
    own, *others = world.see_from(world.machines[0])

    advice = advise([replace(own, **facts), *others], kind, is_local=True)

    assert ("server --cluster-reset" in advice, "restore-path" in advice) == (True, False)


@pytest.mark.parametrize(
    ("facts", "cause"),
    [
        ({}, "The cause is unknown"),
        ({"newer_files": ("/etc/ca.crt",)}, "/etc/ca.crt on m3"),
        (
            {"clues": (Finding(id="disk-slow", severity="warning", message="", evidence="7 s", steps=()),)},
            "on m3, 7 s",
        ),
    ],
)
def test_the_cause_is_unknown_only_if_nothing_was_found(facts, cause):
    *serving, silent = see("running", "running", "does not join")

    advice = advise([*serving, replace(silent, **facts)])

    assert (cause in advice, "unknown" in advice) == (True, not facts)
