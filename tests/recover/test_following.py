"""The campaigns excuse missing keys after a named loss, so the operator must not see one where none is named.

The real command line prints a prepared plan and report. No machine is needed.
"""

import shlex
from pathlib import Path
from types import SimpleNamespace

import pytest

from dcos_etcd._cluster.recover.api import RecoveryPlan
from dcos_etcd._cluster.recover.backward import add_warnings
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models import RecoveryMember, RecoveryReport
from dcos_etcd.models._problems import make_problem
from recover.following import Operator
from support.command_line import call_main

# With a dependent, the table of the plan has a long label that pads all values.
MEMBER = RecoveryMember(
    host="10.0.0.1", name="m1", state="serving", revision=5, data_dir=Path("/data"), dependents=("kube-apiserver",)
)
FIELDS = {"id": "1", "source": "m1", "revision": 5, "time": None, "new_revision": 9, "members": (MEMBER,)}


@pytest.fixture
def follow(monkeypatch):
    """Returns a function that lets an operator run a recovery with the given result."""

    def run(*, planned=0, lost=0, warnings=(), error=None):
        report = RecoveryReport(
            **FIELDS, outcome="recovered", cluster_id="a", hash=1, proof="", problems=(), lost_revisions=lost
        )

        def work(_caller):
            if error:
                raise RecoveryError(add_warnings(error, report))
            return report

        problems = tuple(make_problem("old-data", text) for text in warnings)
        plan = RecoveryPlan(
            **FIELDS, action="recover", summary="", lost_revisions=planned, problems=problems, _work=work
        )
        monkeypatch.setattr("dcos_etcd.cli._commands.recover.plan_recovery", lambda *_, **__: plan)
        machine = SimpleNamespace(run=lambda *words, **_: call_main(*shlex.split(words[-1])[1:]))
        operator = Operator(site=None)
        finding = {"id": "quorum-lost", "advice": "  dcos-etcdctl recover --from-member m1"}
        operator.follow(SimpleNamespace(name="m1", machine=machine), finding)
        assert (error or "recovered") in operator.log[0]
        return operator

    return run


@pytest.mark.parametrize("planned", [0, 3, None])
@pytest.mark.parametrize(("lost", "is_named"), [(0, False), (10, True), (None, True)])
def test_the_count_of_the_report_decides(follow, planned, lost, is_named):
    operator = follow(planned=planned, lost=lost)

    assert operator.has_named_loss == is_named, operator.log


@pytest.mark.parametrize(("lost", "is_named"), [(0, False), (10, True)])
def test_a_failure_names_its_loss_in_the_error(follow, lost, is_named):
    operator = follow(lost=lost, error="m1 did not start")

    assert operator.has_named_loss == is_named, operator.log
    assert operator.messages[0].count("m1 did not start") == 1


@pytest.mark.parametrize("error", [None, "m1 did not start"])
def test_a_warning_names_the_writes_of_another_timeline(follow, error):
    operator = follow(warnings=("These writes stay in its old data",), error=error)

    assert operator.has_named_loss, operator.log
