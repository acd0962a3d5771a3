"""Tests that no public name, parameter, flag, exit status or JSON key is lost, and that each new one is recorded."""

import os
import shutil
import subprocess

import pytest

from dcos.fake_master.master import UNREACHABLE_URL
from dcos_etcd._machine.dcos import local_master
from dcos_etcd.testing import Cluster
from support import api_record
from support.etcd.flags import QUICK_START
from support.paths import TESTS

RECORD = TESTS / "public_api.txt"


def test_the_package_offers_what_is_recorded(tmp_path, monkeypatch):
    """With DCOS_ETCD_UPDATE_API=1, new lines are added to the record first."""
    monkeypatch.setattr(local_master, "CLIENT_PORT", 1)
    monkeypatch.setattr(local_master, "LEADER", "127.0.0.1")
    monkeypatch.setattr(local_master, "MESOS_DNS", UNREACHABLE_URL)
    with Cluster(1, extra_args=QUICK_START) as cluster:
        offered = {*api_record.list_names(), *api_record.list_flags(), *api_record.list_results(cluster, tmp_path)}
    recorded = set(RECORD.read_text(encoding="utf-8").splitlines())
    if os.environ.get("DCOS_ETCD_UPDATE_API") == "1":
        recorded |= offered
        RECORD.write_text("".join(f"{line}\n" for line in sorted(recorded)), encoding="utf-8")

    # A parameter that gets a default breaks no program.
    assert sorted(line for line in recorded - offered if f"{line} optional" not in offered) == [], "these are gone"
    assert sorted(offered - recorded) == [], "record these: make py-test DCOS_ETCD_UPDATE_API=1 ARGS='-k recorded'"


def test_the_record_only_grows():
    if not (shutil.which("git") and (RECORD.parents[1] / ".git").exists()):
        pytest.skip("this is no clone of the repository")
    command = ["git", "-c", "safe.directory=*", "log", "--patch", "--no-color", "--format=", "--", RECORD.name]
    history = subprocess.run(command, cwd=RECORD.parent, check=True, capture_output=True, text=True).stdout

    added = {line[1:] for line in history.splitlines() if line.startswith("+") and not line.startswith("+++")}

    assert sorted(added - set(RECORD.read_text(encoding="utf-8").splitlines())) == []
