from __future__ import annotations

import dataclasses
import inspect
import json
import os
import pickle
import typing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from dcos_etcd import models
from dcos_etcd._base.output.formats import dump_json, format_size, to_json_value
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd.cli._commands.diagnostic import diagnosis_json
from dcos_etcd.models import (
    BackupManifest,
    BackupReport,
    Diagnosis,
    RestoreReport,
    SnapshotStatus,
    VerifyReport,
)
from dcos_etcd.models._convert import UrlPath, build_model
from dcos_etcd.models.snapshot import status_cells
from support import sample_reports
from support.sample_reports import copy_with_fields

REPORTS: list[tuple[Any, dict[str, Any]]] = [
    (BackupReport, sample_reports.BACKUP),
    (VerifyReport, sample_reports.VERIFY),
    (RestoreReport, sample_reports.RESTORE),
    (Diagnosis, sample_reports.DIAGNOSIS),
    (BackupManifest, sample_reports.MANIFEST),
    (SnapshotStatus, sample_reports.STATUS),
]

# These models are named tuples, because a report can contain many of them.
NAMED_TUPLES = ("Entry", "KeyWithValueSize", "KeyWithVersionCount", "LoggedChange")


def list_dataclass_models() -> list[Any]:
    """Return all models that are dataclasses. `DataDirMoveHooks` is a protocol, and `Access` a dictionary."""
    return [
        getattr(models, name) for name in models.__all__ if name not in {"Access", "DataDirMoveHooks", *NAMED_TUPLES}
    ]


def test_models_are_frozen_and_documented() -> None:
    for model in list_dataclass_models():
        parameters = model.__dataclass_params__

        assert parameters.frozen
        assert parameters.eq
        assert all(field.kw_only for field in dataclasses.fields(model))
        document = inspect.getdoc(model) or ""
        public = [field.name for field in dataclasses.fields(model) if not field.name.startswith("_")]
        assert [name for name in public if f"{name}: " not in document] == []


@pytest.mark.parametrize("name", NAMED_TUPLES)
def test_named_tuples_are_documented_and_can_be_pickled(name: str) -> None:
    model = getattr(models, name)
    document = inspect.getdoc(model) or ""
    made = model(*range(len(model._fields)))

    assert [field for field in model._fields if f"{field}: " not in document] == []
    assert pickle.loads(pickle.dumps(made)) == made  # noqa: S301 - the test pickled it itself
    assert not hasattr(made, "__dict__")


@pytest.mark.parametrize(("model", "data"), REPORTS, ids=lambda value: getattr(value, "__name__", None))
def test_reports_contain_the_data_of_the_core_and_are_immutable(model: Any, data: dict[str, Any]) -> None:
    report = build_model(model, data)

    assert pickle.loads(pickle.dumps(report)) == report  # noqa: S301 - the test pickled it itself
    assert hash(report) == hash(build_model(model, data))
    with pytest.raises(dataclasses.FrozenInstanceError):
        setattr(report, dataclasses.fields(report)[0].name, None)
    assert not [field.name for field in dataclasses.fields(report) if isinstance(getattr(report, field.name), list)]
    known = json.dumps(to_json_value(report))
    assert [text for text in collect_strings(data) if json.dumps(text)[1:-1] not in known] == []


def collect_strings(value: Any) -> list[str]:
    if isinstance(value, dict):
        return [text for one in value.values() for text in collect_strings(one)]
    if isinstance(value, list):
        return [text for one in value for text in collect_strings(one)]
    return [value] if isinstance(value, str) else []


def test_created_at_is_converted_to_utc() -> None:
    manifest = build_model(
        BackupManifest, copy_with_fields(sample_reports.MANIFEST, created_at="2026-11-22T22:04:05+01:00")
    )

    assert manifest.created_at == datetime(2026, 11, 22, 21, 4, 5, tzinfo=UTC)
    assert manifest.created_at.utcoffset() == timedelta(0)


def test_reports_keep_paths_that_are_not_utf8() -> None:
    name = b"\xff.tar.gz".decode(errors="surrogateescape")
    report = build_model(BackupReport, copy_with_fields(sample_reports.BACKUP, path=name))

    assert report.path == Path(name)
    assert bytes(report.path) == b"\xff.tar.gz"


def test_long_values_are_cut_in_repr() -> None:
    entry = models.Entry(b"/a", b"x" * 5000, 2, 2, 1, 0)

    assert repr(entry).startswith("Entry(key=b'/a', value=b'xxx")
    assert "x'... (5000 bytes), create_revision=2, " in repr(entry)
    assert repr(entry._replace(value=b"1")) == (
        "Entry(key=b'/a', value=b'1', create_revision=2, mod_revision=2, version=1, lease=0)"
    )


def test_type_hints_of_all_models_can_be_resolved() -> None:
    for name in models.__all__:
        if name != "DataDirMoveHooks":
            assert typing.get_type_hints(getattr(models, name))


def test_diagnosis_json_begins_like_the_member_list_of_etcdctl() -> None:
    text = dump_json(diagnosis_json(build_model(Diagnosis, sample_reports.DIAGNOSIS)))

    assert text.startswith(
        '{"header":{"cluster_id":8728544135174399746,"member_id":18446744073709551615,"raft_term":2},'
        '"members":[{"ID":18446744073709551615,"name":"m1","peerURLs":["http://127.0.0.1:42341"],'
        '"clientURLs":["http://127.0.0.1:42340"]},'
        '{"ID":7,"peerURLs":["http://127.0.0.1:42343"],"isLearner":true}],'
        '"endpoints":[{'
    )
    endpoints = json.loads(text)["endpoints"]
    assert [one["member_id"] for one in endpoints] == [18446744073709551615, None]
    assert [one["member_id_hex"] for one in endpoints] == ["ffffffffffffffff", None]
    assert endpoints[0]["hash_kv"] == sample_reports.DIAGNOSIS["endpoints"][0]["hash_kv"]


def test_the_status_table_has_the_columns_of_etcdutl() -> None:
    status = SnapshotStatus(hash=0xA3B1DDFF, revision=2, total_key=7, total_size=20480, version="")

    assert status_cells(status) == ("a3b1ddff", "2", "7", "20 kB", "")
    assert format_blocks(status._printable().blocks) == (
        "+----------+----------+------------+------------+-----------------+\n"
        "|   HASH   | REVISION | TOTAL KEYS | TOTAL SIZE | STORAGE VERSION |\n"
        "+----------+----------+------------+------------+-----------------+\n"
        "| a3b1ddff |        2 |          7 |      20 kB |                 |\n"
        "+----------+----------+------------+------------+-----------------+"
    )


def test_any_number_can_be_formatted_as_a_size() -> None:
    assert [format_size(size) for size in (-1, 20480, 2**64)] == ["0 B", "20 kB", "18 EB"]


def test_json_has_the_same_escapes_as_go() -> None:
    assert dump_json({"name": "a<b>&\u2028é"}) == '{"name":"a\\u003cb\\u003e\\u0026\\u2028é"}'


def test_the_path_of_an_object_is_its_url_for_each_function_that_takes_a_path() -> None:
    path = UrlPath("s3://bucket/a") / "etcd.db"

    assert str(path) == os.fspath(path) == "s3://bucket/a/etcd.db"
