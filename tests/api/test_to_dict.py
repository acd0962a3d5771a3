"""Every report becomes plain data with `to_dict`."""

import dataclasses
import inspect
import json

import pytest

import dcos_etcd
from dcos_etcd import dcos, kubernetes
from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd._base.output.report import ReportDisplay
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.kubernetes.values import config_map
from support.sample_models import REPORTS
from support.stores.age import KEYS
from support.stores.backups import save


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


@pytest.fixture(scope="module")
def gained(tmp_path_factory):
    """Real results, each with the nested models that it has gained since 0.4.0."""
    directory = tmp_path_factory.mktemp("gained")
    repository, identity = dcos_etcd.Repository(directory / "repository"), KEYS[0].write(directory / "key")
    with Cluster(1, auth=True, extra_args=QUICK_START) as cluster:
        encrypted = repository.backup(recipients=KEYS[0].public, include=identity, **cluster.access)
        plain = save(repository, no_encryption=True, **cluster.access)
        cluster.stop()
        diagnosis = dcos_etcd.diagnose(cluster.endpoints)
    return [
        (diagnosis.findings[0], ["steps"]),
        (repository.list().backups[-1], ["check"]),
        (encrypted.manifest, ["check", "included"]),
        (plain, ["named_warnings", "needs"]),
        (dcos_etcd.verify(plain), ["needs"]),
        (dcos_etcd.restore(plain, data_dir=directory / "restored"), ["needs"]),
        (dcos_etcd.drill(plain, members=1), ["needs"]),
        (dataclasses.replace(repository.check(), named_warnings=plain.named_warnings), ["named_warnings"]),
    ]


@pytest.mark.parametrize("convert", [dataclasses.asdict, to_json_value])
def test_a_model_is_rebuilt_with_the_nested_models_that_it_has_gained(gained, convert):
    for model, names in gained:
        rebuilt = type(model)(**dataclasses.asdict(model) | {name: convert(model)[name] for name in names})

        assert all(getattr(model, name) for name in names), model
        assert [getattr(rebuilt, name) for name in names] == [getattr(model, name) for name in names]


def test_a_finding_is_rebuilt_from_its_diagnosis():
    diagnosis = dcos_etcd.diagnose("http://127.0.0.1:1")

    for data in (diagnosis.to_dict(), dataclasses.asdict(diagnosis)):
        rebuilt = [dcos_etcd.Finding(**one) for one in data["findings"]]
        assert [(one, one.steps) for one in rebuilt] == [(one, one.steps) for one in diagnosis.findings] != []


def test_a_stored_backup_is_its_item_of_the_list(etcd_state, tmp_path):
    report = dcos_etcd.backup(repository := dcos_etcd.Repository(tmp_path), **etcd_state.access)
    [backup] = listed = repository.list()

    assert [backup.to_dict()] == listed.to_dict()["snapshots"]
    assert json.loads(json.dumps(backup.to_dict()))["path"] == str(report.path)
    assert dcos_etcd.StoredBackup(**dataclasses.asdict(backup)) == backup
