"""Runs each Rust test of the workspace in a process of its own. `#[ignore]` stands for the marker `slow`."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from support.paths import ROOT

SKIP = re.compile(r"^skipped \S+: (.*)", re.MULTILINE)
"""A line of `src/base/skip.rs`. Rust's harness counts such a test as passed."""


def run_cargo(*arguments, **more):
    # The build needs the protoc of this Python's environment.
    variables = os.environ | more | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = ["cargo", "test", "--workspace", "--quiet", *arguments]
    return subprocess.check_output(command, cwd=ROOT, env=variables, text=True)


def list_names(program, *flags):
    listed = subprocess.check_output([program, "--list", "--format=terse", *flags], text=True)
    return [line.removesuffix(": test") for line in listed.splitlines()]


def list_tests():
    for message in map(json.loads, run_cargo("--tests", "--no-run", "--message-format=json").splitlines()):
        if (program := message.get("executable")) and message["profile"]["test"]:
            package, ignored = Path(message["manifest_path"]).parent, list_names(program, "--ignored")
            for name in list_names(program):
                marks = [pytest.mark.slow] if name in ignored else []
                yield pytest.param(program, package, name, id=f"{message['target']['name']}::{name}", marks=marks)


# Cargo builds in parallel, so its order differs between the workers.
@pytest.mark.parametrize(("program", "package", "name"), sorted(list_tests(), key=lambda case: case.id))
def test_rust(program, package, name):
    command = [program, "--exact", "--include-ignored", name]

    done = subprocess.run(command, cwd=package, capture_output=True, text=True, errors="replace", check=False)

    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done.stdout + done.stderr
    if skipped := SKIP.search(done.stdout):
        pytest.skip(skipped[1])


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 20, 5))
def test_more_simulated_repositories(first):
    seeds = f"{first}..{first + 5}"
    arguments = ["--test=repository", "--", "--include-ignored", "--skip=prune_of_a_copy", "--test-threads=1"]

    assert "test result: ok" in run_cargo(*arguments, DCOS_ETCD_TEST_SEEDS=seeds)


@pytest.mark.slow
def test_the_examples_of_doc_comments():
    assert "test result: ok" in run_cargo("--doc")
