"""Tests that a model whose methods are generated late is the same as a frozen dataclass, whatever is used first."""

import dataclasses
import inspect
import pickle
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import dcos_etcd
from dcos_etcd._base.model import model


@pytest.fixture
def point():
    @model
    class Point:
        x: int
        y: int = dataclasses.field(default=2, repr=False)

    assert "__init__" not in vars(Point)
    return Point


def test_an_instance_is_frozen_and_comparable(point):
    made = point(x=1)

    assert (made, hash(made), repr(made)[-10:]) == (point(x=1, y=2), hash(point(x=1)), "Point(x=1)")
    with pytest.raises(dataclasses.FrozenInstanceError):
        made.x = 3
    with pytest.raises(TypeError):
        point(1)


def test_the_signature_has_the_fields(point):
    assert str(inspect.signature(point)) == "(*, x: int, y: int = 2) -> None"


def test_a_subclass_has_the_fields_of_its_base(point):
    @dataclasses.dataclass(frozen=True)
    class Named(point):
        name: str

    assert dataclasses.asdict(Named("a", x=1)) == {"x": 1, "y": 2, "name": "a"}


def test_threads_can_create_the_first_instances_together(point):
    barrier = threading.Barrier(8)

    def create(number):
        barrier.wait()
        return point(x=number).x

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(create, range(8))) == list(range(8))


def test_a_pickle_can_have_the_first_instance():
    tls = dcos_etcd.Tls(cert="a")
    program = "import pickle, sys; print(repr(pickle.load(sys.stdin.buffer)))"

    done = subprocess.run([sys.executable, "-c", program], input=pickle.dumps(tls), capture_output=True, check=True)

    assert done.stdout.decode() == f"{tls!r}\n"
