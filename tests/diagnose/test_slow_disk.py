"""A slow disk can't be had for real, so the clock and the sync are played."""

import os
import time

import pytest

from dcos_etcd._cluster.examine import clues
from dcos_etcd.models import MemberSetup


@pytest.mark.parametrize(("seconds", "is_slow"), [([0.4, 0.5, 0.4], True), ([0.4, 0.01], False), ([0.01], False)])
def test_only_three_slow_syncs_are_reported(seconds, is_slow, tmp_path, monkeypatch):
    setup = MemberSetup(
        kind="systemd", source="", name="a", data_dir=tmp_path, peer_urls=(), client_url="", tls=None, owner=(0, 0)
    )
    passed, left = [], list(seconds)
    monkeypatch.setattr(os, "fdatasync", lambda _: passed.append(left.pop(0)))
    monkeypatch.setattr(time, "monotonic", lambda: sum(passed))

    found = clues.check_sync(setup)

    assert (found is not None, left, list(tmp_path.iterdir())) == (is_slow, [], [])
