"""Follows the steps of the judge in every combination of member states, and checks its rules on the model."""

from __future__ import annotations

import itertools
import random
from typing import get_args

import pytest

from dcos_etcd._cluster.advice.adviser import Adviser
from dcos_etcd._cluster.judge import resizing
from dcos_etcd._cluster.judge.copies import Gap
from dcos_etcd._cluster.judge.steps import judge
from dcos_etcd._cluster.judge.verdict import Action
from judge.cases import list_cases
from judge.model import OLD_WRITES, RARE_STATES, STATES, World
from judge.operators import COMMANDS, HOSTED, HandOperator, read_controls, take

STRICT, LENIENT = (3, 4, 23), (3, 6, 16)
WITH_COMMAND = ("remove", "replace", "back-up", "recover", "salvage", "choose")


def repair(world, kind=None):
    """Follow the first step for all members until the cluster is healthy. Returns the steps, and the named loss."""
    steps, named = [], set()
    while not world.is_healthy:
        verdict, stored = judge(world.see_all()), world.stored
        if not verdict.steps:  # a gone member is no longer listed
            break
        step = verdict.steps[0]
        steps.append((step.action, step.member and step.member.name))
        assert len(steps) <= 3 * len(world.machines) + 2, steps
        if kind:
            check_wording(verdict, step, kind)
        check_proof(world, verdict)
        is_named = take(world, verdict, step)
        assert is_named or stored <= world.stored, steps
        named |= stored - world.stored
    assert world.is_healthy, steps
    assert {step.action for step in judge(world.see_all()).steps} <= {"gather"}
    return steps, named


def check_proof(world, verdict):
    """No step replaces data with which etcd could go on."""
    for step in verdict.steps:
        if step.action in ("replace", "remove"):
            assert not world.is_usable(world.find(step.member), world.find(verdict.serving[0])), step.action
        elif step.action in ("recover", "salvage", "restore"):
            assert not world.can_go_on(), f"a needless {step.action}"


def check_wording(verdict, step, kind):
    controls = {one: read_controls(kind) for one in verdict.members if one.is_examined}
    adviser = Adviser(verdict=verdict, controls=controls, here=None, is_local=False, hint=read_controls(kind))
    worded = adviser.advise(step)
    assert worded.steps or step.action == "log-in"
    commands = [part for part in worded.steps if part.kind == "command"]
    assert commands or step.action not in WITH_COMMAND, step.action
    assert all(command.needs for command in commands)
    is_own_release = worded.place is None or kind in HOSTED
    for command in commands:
        has_plan = command.text.startswith(("dcos-etcdctl recover ", "dcos-etcdctl replace-member "))
        assert command.can_ask == (has_plan and is_own_release), command
    if kind in HOSTED:
        assert not any("SSH" in part.text for part in worded.steps), worded.steps
        for command in commands:
            is_runnable = {
                "shell": command.text.startswith(("dcos-etcdctl", "docker", "kubectl")),
                "files": worded.place,
                "etcd": command.words,
            }
            assert is_runnable[command.needs], command


def check_local_steps(world, steps):
    """The step that one machine sees is safe, and does what the diagnosis of all members does with that member."""
    for machine in (one for one in world.machines if one.power == "on"):
        tried = world.copy()
        verdict = judge(world.see_from(machine))
        if not verdict.steps or verdict.steps[0].action == "gather":
            continue
        check_proof(world, verdict)
        step = verdict.steps[0]
        if step.action == "replace":  # `replace-member` has all evidence, and refuses to drop writes
            members = world.see_all()
            [planned] = judge(members, replacing=next(one for one in members if one.name == machine.name)).steps[-1:]
            if isinstance(planned.loss, Gap):
                continue
        assert take(tried, verdict, step) or world.stored <= tried.stored, (machine.name, step.action)
        is_rebuilt = any(action in ("recover", "salvage", "back-up") for action, _ in steps)
        assert is_rebuilt or step.action == "reconnect" or (step.action, step.member and step.member.name) in steps


def check_case(states, version):
    world = World.create(states, version)
    start, stored = world.copy(), world.stored
    is_preventable = any(one.power != "gone" and stored <= one.writes for one in world.machines)

    steps, named = repair(world)

    kept = world.machines[0].writes if world.machines[0].power == "on" else world.stored
    assert stored - kept <= named, steps
    assert not (is_preventable and named), steps
    check_local_steps(start, steps)
    return steps


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3, 5])
def test_each_state_ends_healthy_without_a_loss_that_is_not_named(size):
    failures = []
    for states, version in list_cases(size):
        try:
            check_case(states, version)
        except AssertionError as error:
            failures.append(f"{states} on {version}: {str(error).splitlines()[0]}")

    assert not failures, "\n".join([f"{len(failures)} states fail", *failures[:25]])


@pytest.mark.parametrize(
    "state", [state for state in STATES if state not in ("off", "gone", "forced", "other directory")]
)
def test_one_broken_member_of_three_takes_one_step_from_its_own_machine(state):
    world = World.create(["running", "running", state], STRICT)
    verdict = judge(world.see_from(world.machines[2]))
    if state == "cut off":  # it can't tell a partition from machines that are off
        verdict = judge(world.see_all())

    for step in verdict.steps[:1]:
        take(world, verdict, step)

    assert world.is_healthy or (state, verdict.steps[0].action) == ("unanswered write", "gather")


@pytest.mark.parametrize("size", [1, 3, 5])
def test_a_majority_with_whole_data_is_started_and_not_recovered(size):
    for others in itertools.combinations_with_replacement(STATES, size // 2):
        if not {"forced", "deleted files", "began anew", "cut off"} & set(others):
            steps = check_case([*["stopped"] * (size // 2 + 1), *others], LENIENT)

            assert "start" in dict(steps), others
            assert not {"recover", "salvage"} & {*dict(steps)}, others


@pytest.mark.parametrize("kind", [*COMMANDS, *HOSTED])
def test_each_action_is_worded_and_leads_to_a_healthy_cluster(kind):
    cases = [(state,) for state in STATES if state != "gone"]
    cases += [("running", "running", state) for state in STATES | RARE_STATES]
    cases += [("running", "running", "running", state, "no data") for state in (*RARE_STATES, "no data")]
    cases += [("running", "other keys", "other keys"), ("began anew", "stopped", "stopped"), ("stopped", "no data")]
    cases.append(("stopped", "moved", "moved"))

    taken = {action for states in cases for action, _ in repair(World.create(states, STRICT), kind)[0]}

    world = World.create(["running", "running", "never added"], STRICT)
    verdict = judge(world.see_endpoints())
    addition = resizing.plan_addition(verdict)
    check_wording(verdict, addition, kind)
    take(world, verdict, addition)
    assert world.is_healthy
    assert taken | {addition.action} == set(get_args(Action))


SEEN_BY_HAND = ("running", "stopped", "unanswered write", "no data", "began anew", "damaged database", "no WAL")
"""Without a comparison of the logs, a copy that was set back looks like any other. So none of these is."""


@pytest.mark.parametrize("kind", COMMANDS)
def test_the_steps_by_hand_end_healthy_with_all_writes_that_a_machine_had(kind):
    dice, failures = random.Random(kind), []
    cases = list(itertools.combinations_with_replacement(SEEN_BY_HAND, 3))
    cases += dice.sample(list(itertools.combinations_with_replacement(SEEN_BY_HAND, 5)), 60)
    cases.append(("running", "running", "running", "no data", "no data"))
    for states in cases:
        world = World.create(dice.sample(states, len(states)), STRICT)
        operator, stored = HandOperator(world, kind), world.stored & OLD_WRITES
        try:
            operator.repair()
            assert stored <= world.stored, f"writes are lost after {operator.steps}"
        except AssertionError as error:
            failures.append(f"{states}: {str(error).splitlines()[0]}")

    assert not failures, "\n".join([f"{len(failures)} states fail", *failures[:25]])
