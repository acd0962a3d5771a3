"""A coordinator repeats a step after a lost connection, but not for ever, and never after another has taken over."""

import re
from contextlib import ExitStack

import pytest

import dcos_etcd
from dcos_etcd._cluster.fleet.wire import PROTOCOL
from safeguards.sites import fails
from support.faults.agent_calls import disconnecting
from support.faults.docker_faults import replying

GREET = f"""echo '{{"result": {{"protocol": {PROTOCOL}, "is_root": true}}}}'"""
WAIT = "cat > /dev/null"


def plan_through(directory, script):
    """Plans with a shell script in the place of `ssh`."""
    program = directory / "connect"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    dcos_etcd.plan_replacement("m1", hosts="m1", ssh=[str(program)], timeout=0.1)


def test_a_step_is_repeated_with_a_new_agent(single):
    with disconnecting("exchange", lambda: None):
        single.plan().apply()

    assert single.read() == ["saved"]


def test_a_coordinator_stops_after_another_has_taken_over(single):
    process, plan = single.members[0].pid, single.plan()

    with disconnecting("stop", lambda: single.plan_undo().apply()), fails("has taken over", "unfinished"):
        plan.apply()

    assert (single.members[0].pid, single.read()) == (process, ["live"])


def test_a_host_that_stays_lost_is_not_tried_again(single):
    plan = single.plan()

    with ExitStack() as faults, pytest.MonkeyPatch.context() as patch:
        patch.setattr("dcos_etcd._cluster.fleet.hosts._RECONNECT_TIME", 0)
        outage = replying(single.docker, "inspect", error="the daemon is down")
        with (
            disconnecting("stop", lambda: faults.enter_context(outage)),
            fails("a new one failed.*the daemon is down.*a: the connection is lost", "unfinished"),
        ):
            plan.apply()

    assert single.read() == ["live"]


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        (f"{GREET}; echo Goodbye; {WAIT}", "it sent b'Goodbye' instead of a message"),
        (f"""{GREET}; echo '{{"result": null, "bytes": 5000000}}'; {WAIT}""", "it announced more than 4 MiB"),
        (f"grep -q hello; exec <&-; {GREET}; exec sleep 600", "the connection has ended"),
        (f"{GREET}; {WAIT}", "no answer for 5 s"),
    ],
    ids=["text", "long payload", "deaf", "silent"],
)
def test_a_broken_connection_is_given_up(tmp_path, script, reason):
    with fails(re.escape(f"the connection was lost ({reason}), and a new one failed: can't log in"), "unchanged"):
        plan_through(tmp_path, f'mkdir "$0.ran" 2> /dev/null || exit 255\n{script}')


def test_a_step_that_ends_each_agent_is_given_up(tmp_path):
    with fails("the connection was lost again", "unchanged"):
        plan_through(tmp_path, f'echo run >> "$0.log"; grep -q hello; {GREET}')

    assert (tmp_path / "connect.log").read_text().split() == ["run"] * 4


def test_ssh_must_be_installed(tmp_path):
    with fails("can't be run: No such file or directory; install the client of OpenSSH", "unchanged"):
        dcos_etcd.plan_replacement("m1", hosts="m1", ssh=[str(tmp_path / "ssh")])
