"""Tests the calls between a coordinator and a real agent, over pipes. Needs neither root nor SSH."""

from __future__ import annotations

import sys
from contextlib import ExitStack, closing

import pytest

import dcos_etcd
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.agent import Agent
from dcos_etcd._cluster.fleet import calls, hosts, session, transfer
from dcos_etcd._cluster.fleet.access import check_access
from dcos_etcd._cluster.fleet.signatures import Call
from dcos_etcd._cluster.recover import calls as recover_calls
from dcos_etcd._cluster.recover.export import Holder
from dcos_etcd._cluster.replace import calls as replace_calls
from dcos_etcd._cluster.replace.run import take_step
from dcos_etcd._cluster.replace.steps import Steps
from dcos_etcd.models import MemberSetup
from dcos_etcd.models._convert import _converter
from support.signatures import SIGNATURES

AGENT = """
import os, pathlib, sys
from dcos_etcd._machine import journal
journal.STATE_DIR = pathlib.Path(sys.argv[1])
journal.PATH = journal.STATE_DIR / "recovery.json"
journal._EARLIER_PATH = journal.STATE_DIR / "earlier-recovery.json"
from dcos_etcd._cluster import agent
assert agent.lock.STATE_DIR == journal.STATE_DIR
os.geteuid = lambda: 0
agent.serve()
"""


@pytest.fixture
def connect(tmp_path):
    def start():
        ssh = [sys.executable, "-c", AGENT, str(tmp_path / "state")]
        host = stack.enter_context(closing(hosts.Host("m1", check_access(ssh, None, None, 30), Caller())))
        host.run(lambda _: None)
        return host

    with ExitStack() as stack:
        yield start


def make_setup(data_dir, client_url="http://unused.invalid"):
    return MemberSetup(
        kind="systemd",
        source="test",
        unit="test.service",
        name="m1",
        data_dir=data_dir,
        peer_urls=(),
        client_url=client_url,
        tls=None,
        owner=(0, 0),
    )


def test_each_call_has_a_handler(tmp_path):
    agent, steps = Agent(None, None), Steps(make_setup(tmp_path), None, None, 1, None)

    for side, kind in ((agent, Call), (steps, replace_calls.StepCall)):
        declared = sorted(call.name for call in SIGNATURES if isinstance(call, kind))
        assert sorted(side.bind_calls()) == declared
        assert [name.removeprefix("on_") for name in dir(side) if name.startswith("on_")] == declared


def test_all_types_of_the_calls_are_imported_at_run_time():
    for call in SIGNATURES:
        for kind in call.types.values():
            assert _converter(kind)


def test_a_file_of_several_chunks_travels_both_ways(connect, tmp_path):
    host, content = connect(), b"\xff\n{" * (transfer._CHUNK_SIZE * transfer._END_CHUNKS)
    (tmp_path / "sent").write_bytes(content)

    with pytest.raises(dcos_etcd.RecoveryError, match="no transfer has begun"):
        host.call(session.fetch, offset=0)
    with (tmp_path / "sent").open("rb") as sent, (tmp_path / "fetched").open("wb") as fetched:
        host.send(sent, make_setup(tmp_path))
        host.fetch(fetched)

    assert (tmp_path / "fetched").read_bytes() == content


def test_calls_and_steps_reach_a_member(connect, etcd_cluster):
    cluster = etcd_cluster(1)
    cluster.start()
    [member] = cluster.members
    host, setup = connect(), make_setup(member.data_dir, member.client_url)
    host.lock("", "test")

    [listed] = host.call(replace_calls.members, setup=setup)
    assert listed.name == member.name
    assert host.call(replace_calls.seed, setup=setup).members == (listed,)
    assert host.call(calls.prove, revision=0, setup=setup).revision == 1
    assert take_step(host, setup, replace_calls.probe).status.member_id == listed.id
    with pytest.raises(dcos_etcd.RecoveryError, match="not found"):
        take_step(host, setup, replace_calls.remove, member_id="1")
    assert host.call(recover_calls.reverse, failure=None) is None

    member.stop()
    assert host.call(recover_calls.export, setup=setup, changes=Rewrite(exclude_prefixes=(b"\xff",))).revision == 1
    assert (
        host.call(recover_calls.moved_locks, setup=setup, holders=(Holder(key="lock/a", lease=10, value_crc=0),)) == []
    )
