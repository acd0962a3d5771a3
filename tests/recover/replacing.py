"""Runs `replace-member` on a site, and checks that the rest of the cluster does not notice."""

from __future__ import annotations

import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPException

from recover.sites import build_command
from support.etcd.gateway import GatewayError, encode_base64
from support.waiting import wait_until


def replace(site, *words, on=None):
    host = on or site.workstation
    return host.machine.run(*build_command(host, "replace-member", *words))


def succeed(site, *words, on=None):
    done = replace(site, *words, "--yes", "-w", "json", on=on)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def break_database(site, member):
    member.crash(member.unit)
    member.machine.run_checked("truncate", "-s", "1000", f"{member.data_dir}/member/snap/db")
    site.wait([one for one in site.members if one is not member])


def list_members(member):
    return member.connect().call("cluster/member/list")["members"]


def check_whole(site):
    """Check that three voters serve the old cluster."""
    site.wait()
    view, members = site.read(), list_members(site.members[0])
    assert view.cluster_id == site.old.cluster_id
    assert site.old.keys.items() <= view.keys.items()
    assert sorted((one["name"], one.get("isLearner")) for one in members) == [(one.name, None) for one in site.members]
    return view


@contextmanager
def serving(site, others):
    """Write during the block. At its end, the cluster is whole and has each acknowledged write, without a restart."""
    events, acknowledged, ended = [one.read_events() for one in others], [], threading.Event()

    def write():
        for number in itertools.takewhile(lambda _: not ended.wait(0.05), itertools.count()):
            key = b"/during/%d" % number
            with suppress(OSError, HTTPException, GatewayError):
                others[0].connect().call("kv/put", {"key": encode_base64(key)}, retries=0)
                acknowledged.append(key)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            wait_until(lambda: acknowledged)
            yield
        finally:
            ended.set()
    writer.result()
    wait_until(lambda: len({one.connect().read_revision() for one in site.members}) == 1)
    assert set(acknowledged) <= check_whole(site).keys.keys()
    assert [one.read_events() for one in others] == events
