"""The check of CI that each refusal has a test. It runs on a small package in a copy of the tools."""

import os
import re
import shutil
import signal
import subprocess
import sys

import pytest

from support.paths import ROOT

SOURCE = """\
def stop(voters):
    if voters < 2:
        raise ValueError(f"only {voters} members could go on")
    if voters > 7:
        raise ValueError("too many members")
"""
FEW = "python/dcos_etcd/_cluster/quorum.py: stop: only {voters} members could go on"
MANY = "python/dcos_etcd/_cluster/quorum.py:5: stop: too many members"

PROGRAM = """\
import os, signal, sys
from dcos_etcd._cluster.quorum import stop
try:
    stop(int(sys.argv[1]))
except ValueError as error:
    print(error, error.__traceback__.tb_next.tb_lineno, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
"""


class Checkout:
    def __init__(self, root):
        self.root, self.log = root, root / "log"
        shutil.copytree(ROOT / "tools/refusals", root / "tools/refusals")
        self.guard("_cluster/")
        self.write("python/dcos_etcd/__init__.py", "")
        self.write("python/dcos_etcd/_cluster/quorum.py", SOURCE)
        self.write("python/dcos_etcd/_cluster/diagnose/quorum.py", SOURCE)
        self.write("tests/test_far.py", "def test_nine():\n    pass\n")
        self.excuse("")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def guard(self, *folders):
        path = self.root / "tools/refusals/refusal_log.py"
        path.write_text(re.sub(r"(?m)^GUARDED = .*", f"GUARDED = {folders}", path.read_text()))

    def excuse(self, text):
        self.write("tests/unreached_refusals.txt", f"# A comment\n\n{text}")

    def reach(self, voters):
        """Runs a process that is killed right after its refusal."""
        paths = f"{self.root}/python:{self.root}/tools/refusals"
        variables = {**os.environ, "DCOS_ETCD_TEST_REFUSALS": str(self.log), "PYTHONPATH": paths}
        command = [sys.executable, "-c", PROGRAM, str(voters)]
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == -signal.SIGKILL, done.stderr
        return done.stdout

    def check(self, *flags, minimum=1):
        command = [sys.executable, "-S", self.root / "tools/refusals/check_refusals.py", self.log, *flags]
        command += [f"--minimum={minimum}"] if minimum is not None else []
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        return done.returncode, done.stdout


@pytest.fixture
def checkout(tmp_path):
    checkout = Checkout(tmp_path)
    assert checkout.reach(1) == "only 1 members could go on 3\n"
    return checkout


def test_fails_with_the_place_until_a_test_reaches_it(checkout):
    status, printed = checkout.check()
    assert status == 1
    assert printed.startswith(f"error: no test reaches this refusal: {MANY}\n")

    checkout.reach(9)

    assert checkout.check() == (0, "The tests have reached 2 of 2 refusals.\n")
    assert checkout.check("--show=_cluster")[1].count("::test_fails_with_the_place_until_a_test_reaches_it") == 2


def test_an_edited_file_is_measured_again(checkout):
    checkout.reach(9)
    checkout.write("python/dcos_etcd/_cluster/quorum.py", f"\n\n{SOURCE}")
    assert "reached 0 of 2" in checkout.check()[1]

    assert checkout.reach(1) == "only 1 members could go on 5\n"
    assert "reached 1 of 2" in checkout.check()[1]


def test_a_class_without_a_call_is_a_refusal_too(checkout):
    checkout.write("python/dcos_etcd/_cluster/quorum.py", "def stop(voters):\n    raise ValueError\n")
    assert "reached 0 of 1" in checkout.check()[1]

    checkout.reach(1)

    assert checkout.check()[0] == 0


def test_a_path_without_refusals_is_an_error(checkout):
    assert checkout.check("--show=diagnose")[0] == 2


@pytest.mark.parametrize(
    ("exceptions", "status", "message"),
    [
        (f"{MANY}\n    tests/test_far.py::test_nine\n", 0, "reached 1 of 2"),
        (f"{MANY}\n    no test can\n{FEW}\n    only a race\n", 0, "note: this run has reached"),
        (f"{MANY}\n", 1, "has no reason"),
        (f"{MANY}\n    tests/test_far.py::test_ten\n", 1, "test_ten, which does not exist"),
        (f"{MANY}\n    no test can\n{MANY} now\n    no test can\n", 1, "reworded or deleted"),
    ],
)
def test_an_exception_needs_a_refusal_and_a_reason(checkout, exceptions, status, message):
    checkout.excuse(exceptions)

    result = checkout.check()

    assert (result[0], message in result[1]) == (status, True), result[1]


def test_an_exception_covers_one_of_two_equal_refusals(checkout):
    checkout.write("python/dcos_etcd/_cluster/quorum.py", f'{SOURCE}    raise ValueError("too many members")\n')
    checkout.excuse(f"{MANY}\n    no test can\n")

    assert checkout.check()[0] == 1


def test_a_run_without_the_measurement_fails(tmp_path):
    status, printed = Checkout(tmp_path).check()

    assert (status, printed.startswith("no refusal was logged")) == (1, True)


def test_each_guarded_folder_needs_a_refusal(checkout):
    checkout.reach(9)
    checkout.guard("_cluster/", "_renamed/")

    status, printed = checkout.check()

    assert (status, re.findall(r"error: the guarded folder (\S+) has no refusal", printed)) == (1, ["_renamed/"])


@pytest.mark.parametrize(("minimum", "status"), [(2, 0), (3, 1), (None, 1)])
def test_too_few_refusals_fail(checkout, minimum, status):
    checkout.reach(9)

    result = checkout.check(minimum=minimum)

    assert (result[0], "have 2 refusals, and the minimum is" in result[1]) == (status, bool(status)), result[1]
