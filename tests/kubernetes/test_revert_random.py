"""Makes random mistakes among the writes of other programs, and runs the commands that `log` prints for them.

`DCOS_ETCD_TEST_ROUNDS` sets the number of rounds.
"""

from __future__ import annotations

import json
import os
import random
import signal
import time
from contextlib import contextmanager, nullcontext
from itertools import count

import pytest

from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.manifests import apply
from support.kubernetes.accidents.scene import open_scene
from support.kubernetes.accidents.state import list_differences, list_objects, read_state
from support.needs import needs
from support.waiting import repeat_until, wait_until

pytestmark = [needs("kubernetes"), pytest.mark.slow]

ROUNDS = int(os.environ.get("DCOS_ETCD_TEST_ROUNDS", "5"))
SPACES = ("red", "blue", "green")
"""The other programs write in the first two."""
OTHER = "other"
"""The names of their objects begin with this."""


def locate(plural, space, name=""):
    group = {"deployments": "/apis/apps/v1", "apps": "/apis/busy.example/v1"}.get(plural, "/api/v1")
    return f"{group}/namespaces/{space}/{plural}/{name}".rstrip("/")


def list_own(space):
    makers = (make.config_map, make.secret, lambda path: make.service(path, selector={"app": "a"}))
    objects = [one(f"{space}/{name}") for one in makers for name in "ab"]
    return [
        make.namespace(space),
        *objects,
        *(make.workload("Deployment", f"{space}/{name}", replicas=1) for name in "ab"),
    ]


class Actors:
    """A person, and programs like Argo CD, an autoscaler, a runner of CI jobs, and a colleague's Helm."""

    def __init__(self, plane):
        self.plane, self.numbers, self.dice = plane, count(), random.Random(0)

    def send(self, manager, method, path, body=None):
        return self.plane.api.send(method, f"{path}?fieldManager={manager}" if body else path, body)

    def work(self):
        number = str(next(self.numbers))
        for space in SPACES[:2]:
            self.send("argocd", "PATCH", locate("apps", space, OTHER), {"status": {"reconciledAt": number}})
            self.send("autoscaler", "PATCH", locate("configmaps", space, OTHER), {"data": {"time": number}})
            self.send("runner", "POST", locate("secrets", space), make.secret(f"{space}/{OTHER}-{number}"))
            self.send("runner", "DELETE", locate("secrets", space, f"{OTHER}-{number}"))
        if self.dice.random() < 0.2:
            path = locate("services", self.dice.choice(SPACES[:2]), OTHER)
            self.send("helm", "PATCH", path, {"metadata": {"labels": {"release": number}}})

    def list_mistakes(self, space, name):
        bad = f"bad-{next(self.numbers)}"
        image = {"template": {"spec": {"containers": [{"name": "app", "image": f"registry.example/app:{bad}"}]}}}
        patches = [
            ("configmaps", {"data": {"theme": bad}}),
            ("configmaps", {"data": {"theme": None}}),
            ("secrets", {"stringData": {"password": bad, bad: "new"}}),
            ("services", {"spec": {"selector": {"app": bad}}}),
            ("services", {"metadata": {"labels": {bad: "yes"}}}),
            ("deployments", {"spec": {"replicas": 0}}),
            ("deployments", {"spec": image}),
        ]
        deletions = [(plural, None) for plural in ("configmaps", "secrets", "services", "deployments")]
        return [(locate(plural, space, name), patch) for plural, patch in (*patches, *deletions)]

    def err(self):
        """Makes one to four mistakes, each with another object. Returns the deleted paths."""
        dice, spaces = self.dice, self.dice.sample(SPACES, self.dice.choice((1, 1, 2, 3)))
        choices = [one for space in spaces for name in "ab" for one in self.list_mistakes(space, name)]
        chosen = dict(dice.sample(choices, dice.randint(1, 4)))
        if SPACES[2] not in spaces and dice.random() < 0.15:
            chosen[f"/api/v1/namespaces/{SPACES[2]}"] = None
        for _ in range(5):
            self.work()
        for path, patch in chosen.items():
            self.send("kubectl-edit", "PATCH" if patch else "DELETE", path, patch)
            self.work()
        return [path for path, patch in chosen.items() if patch is None]


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    with open_scene(tmp_path_factory.mktemp("random")) as started:
        definition = make.definition("busy.example", "App")
        del definition["spec"]["versions"][0]["subresources"]
        apply(started.plane, definition, *(one for space in SPACES for one in list_own(space)))
        for path in (f"{space}/{OTHER}" for space in SPACES[:2]):
            apply(
                started.plane, make.manifest("busy.example/v1", "App", path), make.config_map(path), make.service(path)
            )
        yield started


@pytest.fixture(scope="module")
def actors(scene):
    return Actors(scene.plane)


def read_others(plane):
    others = (one["metadata"] for one in list_objects(plane) if one["metadata"]["name"].startswith(OTHER))
    return {one["uid"]: one["resourceVersion"] for one in others}


@contextmanager
def delay(recorder):
    """The recorder gets the changes seconds late, as on a busy machine."""
    recorder.process.send_signal(signal.SIGSTOP)
    try:
        yield
        time.sleep(4)
    finally:
        recorder.process.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("seed", range(ROUNDS))
def test_the_printed_commands_take_back_only_the_mistakes(seed, scene, actors):
    plane, actors.dice = scene.plane, random.Random(seed)
    with scene.accident() as accident:
        with delay(scene.recorder) if seed % 10 == 1 else nullcontext():
            deleted = actors.err()
        wait_until(lambda: not any(map(plane.api.has, deleted)))
    others = read_others(plane)

    mistakes = json.loads(accident.log("-w", "json"))["mistakes"]
    for mistake in (one for one in mistakes if one["manager"] is None):
        assert OTHER not in mistake["summary"]
        printed = scene.run_advice(mistake["revert"], "--yes").stdout
        assert read_others(plane) == others, f"{mistake['revert']}\n{printed}"

    def list_own_differences():
        return [line for line in list_differences(accident.before, read_state(plane)) if f"/{OTHER}" not in line]

    repeat_until(list_own_differences, lambda lines: not lines)
    assert {one["manager"] for one in mistakes} <= {None, "helm"}
