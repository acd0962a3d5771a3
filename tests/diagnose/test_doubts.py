"""A diagnosis that can't show that the members have the right keys is not healthy, unless that is accepted."""

from dataclasses import replace

import pytest

from dcos_etcd._cluster.diagnose.doubts import require_certainty
from dcos_etcd.models import Finding
from support.command_line import call_main
from support.sample_models import REPORTS


@pytest.mark.parametrize("code", ["started-empty", "key-space-denied", "key-space-not-compared"])
def test_a_doubt_fails_until_its_own_code_is_accepted(code):
    finding = Finding(id=code, severity="warning", message="", evidence="")
    diagnosis = replace(REPORTS["diagnosis"], findings=(finding,), healthy=True)

    failed = require_certainty(diagnosis, ["another-code"])

    assert (failed.ok, failed.findings[0].severity, code in failed.findings[0].advice) == (False, "critical", True)
    assert require_certainty(diagnosis, [code]) == diagnosis


def test_no_other_finding_can_be_accepted():
    done = call_main("diagnostic", "--endpoints=http://127.0.0.1:1", "--accept=quorum-lost")

    assert (done.returncode, "can't accept 'quorum-lost', but only started-empty" in done.stderr) == (2, True)
