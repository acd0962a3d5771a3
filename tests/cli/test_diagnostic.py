from __future__ import annotations

import dataclasses
import json

import pytest

import dcos_etcd
from dcos_etcd import cli
from dcos_etcd._cluster.diagnose.endpoints import build_diagnosis
from support import sample_reports
from support.fake_api import FakeApiFunction, replace_api_function
from support.sample_models import REPORTS


def test_an_unhealthy_cluster_exits_1(diagnose: FakeApiFunction, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["diagnostic", "--expect", "10.0.0.1,10.0.0.2", "--expect", "10.0.0.3"]) == 1
    out = capsys.readouterr().out
    assert diagnose.options["expected_members"] == "10.0.0.1,10.0.0.2,10.0.0.3"
    assert out.startswith("unhealthy: the member does not answer [endpoint-unreachable]\n")


def test_a_healthy_cluster_exits_0(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    replace_api_function(monkeypatch, "diagnose", dataclasses.replace(REPORTS["diagnosis"], findings=(), healthy=True))

    assert cli.main(["diagnostic"]) == 0
    assert capsys.readouterr().out.startswith("healthy\n")


def test_diagnostic_prints_one_json_document(diagnose: FakeApiFunction, capsys: pytest.CaptureFixture[str]) -> None:
    del diagnose

    assert cli.main(["diagnostic", "-w", "json"]) == 1
    document = json.loads(capsys.readouterr().out)
    largest_id = 2**64 - 1
    assert document["header"]["member_id"] == document["members"][0]["ID"] == largest_id
    assert document["endpoints"][0]["member_id"] == largest_id
    assert document["endpoints"][0]["member_id_hex"] == f"{largest_id:x}"
    for finding in document["findings"]:
        finding["steps"] = [{"kind": step["kind"], "text": step["text"]} for step in finding["steps"]]
    assert document["findings"] == sample_reports.DIAGNOSIS["findings"]
    assert document["healthy"] is False


def test_advised_commands_contain_the_given_flags(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def command(line, *needs):
        program, *arguments = line.split()
        return {"program": program, "arguments": arguments, "needs": needs}

    steps = [
        "Replace it:",
        command("etcdctl member remove 7", "endpoints", "login"),
        command("etcdctl alarm disarm", "endpoints", "login"),
        "Or run:",
        command("dcos-etcdctl backup a.db --endpoints https://b:2379", "login"),
        "Or run:",
        command("dcos-etcdctl recover --from-member b", "members"),
        "Or run:",
        command("dcos-etcdctl diagnostic --endpoints https://b:2379", "login"),
    ]
    result = sample_reports.DIAGNOSIS | {"findings": [sample_reports.DIAGNOSIS["findings"][0] | {"advice": steps}]}
    monkeypatch.setattr(dcos_etcd, "diagnose", lambda **_: build_diagnosis(result))

    flags = "--endpoints https://a:2379 --cacert ca.pem --user root:secret"
    assert cli.main(["diagnostic", *flags.split()]) == 1

    out = capsys.readouterr().out
    assert "  dcos-etcdctl recover --from-member b --user=root\n" in out
    credentials = "ETCDCTL_CACERT=ca.pem ETCDCTL_USER=root"
    assert (
        f"ETCDCTL_ENDPOINTS=https://a:2379 {credentials} etcdctl member remove 7 && "
        f"ETCDCTL_ENDPOINTS=https://a:2379 {credentials} etcdctl alarm disarm\n"
    ) in out
    for command in ("backup a.db", "diagnostic"):
        assert f" {credentials} dcos-etcdctl {command} --endpoints https://b:2379\n" in out
    assert "secret" not in out
