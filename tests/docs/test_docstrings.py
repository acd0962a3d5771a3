"""Runs the `>>>` examples in docstrings with the servers of the documentation."""

from __future__ import annotations

import doctest
import importlib
import subprocess
from pathlib import Path

import pytest

import dcos_etcd
from support.docs.stable_leaders import use_stable_leaders
from support.etcd.releases import find_etcd

pytest.importorskip("tomllib", reason="the documentation is tested with CPython 3.11 or newer")

from support.docs.page_runner import SINGLE, PageRunner, use_long_timeouts

PACKAGE = Path(dcos_etcd.__file__).parent

MODULES = [
    ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")
    for path in sorted(PACKAGE.rglob("*.py"))
    # The examples in `dcos` need a master.
    if ">>> " in path.read_text(encoding="utf-8") and path.parent.name != "dcos"
]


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


@pytest.mark.parametrize("module", MODULES)
def test_examples_run(module, runner):
    examples = doctest.DocTestRunner(verbose=False)
    for test in doctest.DocTestFinder().find(importlib.import_module(module)):
        for example in test.examples:
            example.source = runner.insert_real_paths(example.source)
        examples.run(test)

    assert examples.failures == 0
    assert examples.tries > 0
