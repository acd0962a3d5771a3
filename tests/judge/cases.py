"""Evidence from the model, for the tests of the judge."""

import itertools
import random

from dcos_etcd._cluster.judge.steps import judge
from judge.model import STATES, World

STRICT, LENIENT = (3, 5, 29), (3, 5, 30)


def see(*states, version=LENIENT):
    return World.create(states, version).see_all()


def list_steps(members, **options):
    return [(step.action, step.member and step.member.name) for step in judge(members, **options).steps]


def list_cases(size):
    """The order of the members only breaks ties, so each combination has one, by chance."""
    dice = random.Random(size)
    cases = list(itertools.combinations_with_replacement(STATES, size))
    for states in cases if size < 5 else dice.sample(cases, 400):
        if set(states) != {"gone"}:
            yield dice.sample(states, size), dice.choice(((3, 4, 23), (3, 6, 16)))
