"""Every report becomes plain data with `to_dict`."""

import dataclasses
import inspect
import json

import pytest

import dcos_etcd
from dcos_etcd import dcos, kubernetes
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.kubernetes.values import config_map
from support.sample_models import REPORTS


def assert_plain(report):
    document = report.to_dict()
    assert json.loads(json.dumps(document)) == document
    assert document["ok"] is report.ok
    return document


def test_every_report_has_fields_or_lists_its_content():
    public = [getattr(module, name) for module in (dcos_etcd, dcos, kubernetes) for name in module.__all__]
    reports = [cls for cls in public if inspect.isclass(cls) and issubclass(cls, ReportDisplay)]

    assert dcos_etcd.PutBackPlan in reports
    assert [cls for cls in reports if not dataclasses.is_dataclass(cls) and "_content" not in vars(cls)] == []


@pytest.mark.parametrize("report", REPORTS.values(), ids=REPORTS)
def test_samples_are_plain_data(report):
    assert_plain(report)


def test_it_has_the_values_of_the_command(archive, tmp_path):
    printed = call_main("export", archive, tmp_path / "a.db", "--dry-run", "--json").stdout

    assert dcos_etcd.export(archive, tmp_path / "a.db", dry_run=True).to_dict() == json.loads(printed)


def test_plans_lists_and_binary_keys(tmp_path):
    make_snapshot(path := tmp_path / "a.db", {b"\xff": ["1", "2"], **config_map("settings")})

    with Cluster(1, extra_args=QUICK_START) as cluster, dcos_etcd.open(path) as snapshot:
        plan = dcos_etcd.plan_put_back(path, prefix="", **cluster.access)
        objects = snapshot.kubernetes()

        assert assert_plain(plan)["changes"][-1]["key_base64"] == "/w=="
        for listed in (objects.list("cm"), objects.manifests("cm")):
            assert assert_plain(listed)["items"] == list(listed) != []
        for report in (snapshot.stats(), objects.history("cm"), dcos_etcd.compare(path, **cluster.access)):
            assert_plain(report)


def test_a_stored_backup_is_its_item_of_the_list(etcd_state, tmp_path):
    report = dcos_etcd.backup(repository := dcos_etcd.Repository(tmp_path), **etcd_state.access)
    [backup] = listed = repository.list()

    assert [backup.to_dict()] == listed.to_dict()["snapshots"]
    assert json.loads(json.dumps(backup.to_dict()))["path"] == str(report.path)
