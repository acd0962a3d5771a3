"""Tests that each coroutine has the same arguments and results as the blocking function with the same name."""

from __future__ import annotations

import inspect

import pytest

import dcos_etcd
from dcos_etcd import aio


@pytest.mark.parametrize("name", sorted({*aio.__all__} - {"Repository"}))
def test_coroutines_have_the_same_arguments_and_documentation(name: str) -> None:
    coroutine = getattr(aio, name)
    blocking = dcos_etcd.PutBackPlan.apply if name == "apply" else getattr(dcos_etcd, name)
    ours, theirs = inspect.signature(coroutine), inspect.signature(blocking)

    assert inspect.iscoroutinefunction(coroutine)
    assert [(one.name, one.kind, one.default) for one in list(ours.parameters.values())[1:]] == [
        (one.name, one.kind, one.default) for one in list(theirs.parameters.values())[1:]
    ]
    assert ours.return_annotation == theirs.return_annotation
    documented = inspect.getdoc(blocking)
    assert documented is not None
    assert documented.partition("Args:")[2] in (inspect.getdoc(coroutine) or "")


def test_every_blocking_function_has_a_coroutine() -> None:
    functions = {name for name in dcos_etcd.__all__ if hasattr(getattr(dcos_etcd, name), "__wrapped__")}

    assert {*aio.__all__} == {*functions, "apply", "Repository"} - {
        "open",
        "open_tunnel",
        "discover_access",
        "discover_member",
    }


def test_repositories_have_the_same_methods() -> None:
    blocking, coroutines = (
        {name for name in vars(repository) if not name.startswith("_")}
        for repository in (dcos_etcd.Repository, aio.Repository)
    )

    assert blocking - coroutines == {"open", "record_in_background"}
