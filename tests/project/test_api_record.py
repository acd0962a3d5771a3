"""Tests that `public_api.txt` has exactly the public names, parameters, flags, exit statuses and JSON keys."""

import os

from dcos.fake_master.master import UNREACHABLE_URL
from dcos_etcd._machine.dcos import local_master
from dcos_etcd.testing import Cluster
from support import api_record
from support.etcd.flags import QUICK_START
from support.paths import TESTS

RECORD = TESTS / "public_api.txt"


def test_the_package_offers_what_is_recorded(tmp_path, monkeypatch):
    """With DCOS_ETCD_UPDATE_API=1, the record is rewritten first."""
    monkeypatch.setattr(local_master, "CLIENT_PORT", 1)
    monkeypatch.setattr(local_master, "LEADER", "127.0.0.1")
    monkeypatch.setattr(local_master, "MESOS_DNS", UNREACHABLE_URL)
    with Cluster(1, extra_args=QUICK_START) as cluster:
        offered = {*api_record.list_names(), *api_record.list_flags(), *api_record.list_results(cluster, tmp_path)}
    if os.environ.get("DCOS_ETCD_UPDATE_API") == "1":
        RECORD.write_text("".join(f"{line}\n" for line in sorted(offered)), encoding="utf-8")
    recorded = set(RECORD.read_text(encoding="utf-8").splitlines())

    update = "make test-all DCOS_ETCD_UPDATE_API=1 ARGS='-k recorded'"
    # A parameter that gets a default breaks no program.
    gone = sorted(line for line in recorded - offered if f"{line} optional" not in offered)
    assert gone == [], f"these are gone. If the manual shows one, add an upgrade step to the changelog. Then: {update}"
    assert sorted(offered - recorded) == [], f"record these: {update}"
