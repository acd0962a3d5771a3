"""Hides each fact of each member in turn. Knowing less must never lead to a step that gives up more data."""

from dataclasses import fields, replace

import pytest

from dcos_etcd._cluster.judge.evidence import Evidence, Unknown
from dcos_etcd._cluster.judge.steps import judge
from judge.cases import list_cases
from judge.model import World

FACTS = [field.name for field in fields(Evidence) if isinstance(field.default, Unknown)]


def find_given_up(world, members):
    """Returns the acknowledged writes that the unconditional steps take out of the data directories."""
    given_up = set()
    for step in judge(members).steps:
        if step.rival is not None:
            continue
        if step.action == "restore":
            kept = []
        elif step.action in ("recover", "salvage", "back-up"):
            kept = [world.find(step.member)]
        elif step.action == "replace":
            kept = [one for one in world.machines if one is not world.find(step.member) and one.power != "gone"]
        else:
            continue
        given_up |= world.stored.difference(*(one.writes for one in kept))
    return given_up


def hide(members, fact):
    """Yields the evidence without a fact of one member, and then without that fact of all."""
    for hidden in (*([member] for member in members), members):
        yield [replace(member, **{fact: Unknown("hidden")}) if member in hidden else member for member in members]


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_an_unknown_fact_never_costs_more_writes(size):
    failures = []
    for states, version in list_cases(size):
        world = World.create(states, version)
        members = world.see_all()
        unavoidable = find_given_up(world, members)
        for fact in FACTS:
            if any(not isinstance(getattr(member, fact), Unknown) for member in members):
                worse = [less for less in hide(members, fact) if not find_given_up(world, less) <= unavoidable]
                failures += [f"{fact} of {states}: {judge(less).steps[0].action}" for less in worse[:1]]

    assert not failures, "\n".join([f"{len(failures)} states fail", *failures[:25]])


@pytest.mark.parametrize("fact", FACTS)
@pytest.mark.parametrize(
    "states", [["running"], ["stopped"], ["running"] * 3, ["stopped"] * 3, ["running", "running", "stopped"]]
)
def test_an_unknown_fact_never_moves_intact_data(states, fact):
    for members in hide(World.create(states, (3, 6, 16)).see_all(), fact):
        assert {step.action for step in judge(members).steps} <= {"gather", "start", "investigate"}
