"""Runs the `>>>` examples in docstrings with the servers of the documentation."""

from __future__ import annotations

import doctest
import importlib
import inspect
import subprocess
from contextlib import ExitStack
from operator import attrgetter
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.docs.docstrings import ON_MACHINES
from support.docs.page_runner import SINGLE, PageRunner, use_long_timeouts
from support.docs.stable_leaders import use_stable_leaders
from support.etcd.releases import find_etcd
from support.local_docker import local_docker
from support.needs import needs
from support.stores.http_server import FixedAnswerServer

pytestmark = needs("programs")

PACKAGE = Path(dcos_etcd.__file__).parent

MODULES = [
    ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")
    for path in sorted(PACKAGE.rglob("*.py"))
    if ">>> " in path.read_text(encoding="utf-8")
]
FUNCTIONS = {
    f"{module.__name__}.{name}": getattr(module, name)
    for module in (dcos_etcd, dcos_etcd.dcos, dcos_etcd.kubernetes, dcos_etcd.testing)
    for name in module.__all__
    if inspect.isfunction(getattr(module, name))
}
PING_URL = "https://monitor.example"


def find_examples():
    """Returns the examples by their docstrings. Methods and `aio` repeat some, so the first place counts."""
    tests = [
        test
        for module in map(importlib.import_module, MODULES)
        for test in doctest.DocTestFinder().find(module, extraglobs={"dcos_etcd": dcos_etcd})
    ]
    return {test.docstring: test for test in reversed(tests) if test.examples}


EXAMPLES = find_examples()
# `tests/recover/test_docstrings.py` runs these.
REMOTE_DOCSTRINGS = {attrgetter(name)(dcos_etcd).__doc__ for name in ON_MACHINES}
LOCAL_EXAMPLES = [test for docstring, test in EXAMPLES.items() if docstring not in REMOTE_DOCSTRINGS]


@pytest.fixture
def runner(tmp_path, monkeypatch):
    """A cluster with two backups, between which a key was deleted."""
    monkeypatch.chdir(tmp_path)
    runner = PageRunner(tmp_path, find_etcd("3.6"))
    try:
        with use_stable_leaders(), use_long_timeouts():
            endpoint = runner.insert_real_paths(SINGLE[0])
            dcos_etcd.backup("monday.tar.gz", endpoints=endpoint)
            subprocess.run([runner.programs.etcdctl, "del", "/calico/ready"], env=runner.environment, check=True)
            dcos_etcd.backup("tuesday.tar.gz", endpoints=endpoint)
            yield runner
    finally:
        runner.close()


@pytest.mark.parametrize("name", FUNCTIONS)
def test_each_public_function_has_an_example_that_calls_it(name):
    function = FUNCTIONS[name]

    assert function.__doc__ in EXAMPLES, "add a `>>>` example to the docstring"
    examples = EXAMPLES[function.__doc__].examples
    assert any(f"{function.__name__}(" in example.source for example in examples)
    assert not any(example.options.get(doctest.SKIP) for example in examples)


@pytest.mark.parametrize("test", LOCAL_EXAMPLES, ids=attrgetter("name"))
def test_examples_run(test, runner, tmp_path):
    code = "".join(example.source for example in test.examples)
    with ExitStack() as stack:
        monitor = stack.enter_context(FixedAnswerServer())
        if "containers=" in code:
            stack.enter_context(local_docker(tmp_path)).register(stack.enter_context(Cluster(1)), "etcd")
        # An example can read this file, or create it.
        if 'backup("etcd.tar.gz"' not in code:
            Path("etcd.tar.gz").hardlink_to("tuesday.tar.gz")
        for example in test.examples:
            example.source = runner.insert_real_paths(example.source).replace(PING_URL, monitor.url)
            example.want = runner.insert_real_paths(example.want)

        result = doctest.DocTestRunner(verbose=False).run(test)

    assert result.failed == 0
