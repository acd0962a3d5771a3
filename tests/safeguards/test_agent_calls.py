"""An agent protects its member from a coordinator that makes calls out of order, and explains what it can't do."""

import os
import threading
from contextlib import ExitStack, closing
from unittest import mock

import pytest

import dcos_etcd
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.agent import Agent
from dcos_etcd._cluster.fleet import calls as shared_calls
from dcos_etcd._cluster.fleet import session
from dcos_etcd._cluster.fleet.access import Choice, check_access
from dcos_etcd._cluster.fleet.hosts import Host
from dcos_etcd._cluster.fleet.wire import Channel, ChannelLostError
from dcos_etcd._cluster.recover import calls
from support.waiting import TIMEOUT

FULL_DISK = """
import errno, types
from dcos_etcd._cluster import agent
from dcos_etcd._cluster.fleet import transfer

def export_member(*_, **__):
    raise OSError(errno.ENOSPC, "No space left on device")

agent.export_member = export_member
transfer.os = types.SimpleNamespace(pwrite=export_member)
"""


@pytest.fixture
def host(single):
    """The connection to the agent of the only member."""
    access = check_access(None, None, None, TIMEOUT, Choice(containers=single.containers))
    with closing(Host("a", access, Caller())) as connected:
        connected.run(lambda _: None)
        yield connected


def test_a_step_needs_the_lock_the_journal_and_its_file(single, host):
    with single.refuses("the machine was not locked"):
        host.call(session.claim, coordinator="test")
    host.lock("another", "test")

    with single.refuses("the machine has no journal of this recovery"):
        host.call(calls.stop)
    with single.refuses("no transfer has begun"):
        host.call(session.received)


@pytest.mark.parametrize(
    "go_on",
    [
        Agent._pause,
        lambda agent: agent._report(dcos_etcd.Progress(stage="check", done=0, total=1)),
        lambda agent: agent._control("stop"),
    ],
    ids=["wait", "progress", "control"],
)
def test_a_step_ends_when_its_coordinator_is_gone(go_on):
    with ExitStack() as stack:
        silence = stack.enter_context(open(os.devnull, "r+b", buffering=0)).fileno()  # noqa: PTH123
        agent = Agent(stack.enter_context(closing(Channel(silence, silence, TIMEOUT))), stack)
        agent.run()

        with pytest.raises(ChannelLostError):
            go_on(agent)


def test_only_the_agent_that_has_exported_the_data_needs_no_transfer(single, host):
    draft = single.plan(from_member="a")._work.args[1]
    setup = draft.surveys["a"].setup
    host.lock(draft.recovery.id, "test")
    assert host.call(calls.open, recovery=draft.recovery, setup=setup, size=1, reuses_export=True) is False

    host.call(calls.export, setup=setup, changes=Rewrite())
    host.call(session.fetch, offset=0)
    assert host.call(calls.open, recovery=draft.recovery, setup=setup, size=1, reuses_export=True) is True
    assert host.call(calls.stage, revision=None, changes=Rewrite()).cluster_id

    # The export may be the base of another member's salvage, or the coordinator may be from an older release.
    host.call(calls.export, setup=setup, changes=Rewrite())
    assert host.call(calls.open, recovery=draft.recovery, setup=setup, size=1) is False
    assert host.call(session.fetch, offset=0) == b"\0"


def test_the_old_data_is_not_deleted_as_if_it_were_staged(single, host):
    report = single.plan().apply()
    host.lock(report.id, "test")
    host.call(shared_calls.expect, setup=host.call(calls.journal, recovery_id=None).setup, size=0)

    with single.refuses("new data can't be staged in the state done"):
        host.call(calls.stage, revision=None, changes=Rewrite())
    with single.refuses("the new data is in place already"):
        host.call(calls.discard, failure="a late error")

    host.close()
    assert (single.plan_undo().apply().outcome, single.read()) == ("undone", ["live"])


def test_data_with_another_revision_than_planned_is_not_staged(single, tmp_path):
    later = tmp_path / "later.tar.zst"
    dcos_etcd.backup(later, **single.cluster.access)
    plan = single.plan()

    with later.open("rb") as file, single.refuses(f"does not contain revision {plan.new_revision}"):
        plan._work.args[1].data.file = file
        plan.apply()


def test_the_stage_waits_for_data_that_is_sent_after_its_call(single):
    post, is_called = Host._post, threading.Event()

    def post_in_order(host, call, /, *args, **kwargs):
        assert call.name != "receive" or is_called.wait(TIMEOUT)
        post(host, call, *args, **kwargs)
        if call.name == "stage":
            is_called.set()

    with mock.patch.object(Host, "_post", post_in_order):
        assert single.plan().apply().outcome == "recovered"


def test_a_failed_transfer_ends_the_stage_and_stops_no_member(single):
    plan = single.plan()

    with (
        mock.patch.object(Host, "_post_chunk", side_effect=OSError("unreadable")),
        pytest.raises(OSError, match="unreadable"),
    ):
        plan.apply()

    assert single.read() == ["live"]
    assert single.plan().apply().outcome == "recovered"


def test_a_full_disk_is_named_and_stops_no_member(single, tmp_path, monkeypatch):
    plan, data_dir = single.plan(), single.members[0].data_dir
    (tmp_path / "sitecustomize.py").write_text(FULL_DISK)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)

    with single.refuses(f"there is no space for a copy of the data in {data_dir}"):
        single.plan(from_member="a")
    with single.refuses(f"the new data can't be written to {data_dir}: No space left"):
        plan.apply()


def test_certificates_that_are_on_no_volume_are_asked_for(single):
    [member] = single.members
    member.extra_args += [f"--listen-client-urls=https://127.0.0.1:{member.port}", "--trusted-ca-file=/in-image/ca.crt"]
    member.extra_args += ["--cert-file=/in-image/server.crt", "--key-file=/in-image/server.key"]

    with single.refuses("these files are on none: /in-image/ca.crt.* pass copies on your machine with --cacert"):
        single.plan()
