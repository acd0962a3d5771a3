"""Tests of the command line on a fake DC/OS master."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from dcos.fake_master.master import FakeMaster
from support.command_line import call_main
from support.needs import needs


def test_invalid_path_is_wrong_usage(machine: FakeMaster, tmp_path: Path) -> None:
    (tmp_path / "there").touch()
    for path, complaint in (("there", "already exists"), ("no/such", "parent directory of")):
        result = call_main("backup", tmp_path / path, "--root", machine.root)

        assert result.returncode == 2
        assert complaint in result.stderr
    result = call_main("restore", tmp_path / "absent", "--root", machine.root)
    assert (result.returncode, "does not exist" in result.stderr) == (2, True)


def test_rejects_master_flags_with_generic_flags(machine: FakeMaster) -> None:
    for words in (
        ["restore", "x", "--masters=10.0.0.1", "--data-dir=d"],
        ["restore", "x", f"--root={machine.root}", "--initial-cluster=a=http://b:1"],
        ["diagnostic", "--masters=10.0.0.1", "--endpoints=http://a:1"],
        ["backup", "x", f"--root={machine.root}", "--user=a:b"],
    ):
        result = call_main(*words)

        assert result.returncode == 2
        assert "cannot be used with" in result.stderr


def test_error_on_a_machine_that_is_not_a_master(tmp_path: Path) -> None:
    for words in (["backup", str(tmp_path / "x")], ["diagnostic"]):
        result = call_main(*words, "--root", tmp_path)

        assert result.returncode == 1
        assert "this is not a DC/OS master" in result.stderr


@needs("root")
@pytest.mark.usefixtures("no_mesos_dns")
def test_restore_and_diagnostic_need_only_the_root_flag(machine: FakeMaster, archive: Path) -> None:
    machine.write_old_member()
    machine.write("opt/mesosphere/bin/detect_ip", "#!/bin/sh\necho 127.93.0.1\n", 0o755)

    result = call_main("restore", archive, "--root", machine.root, "--masters", "127.93.0.1", "-w", "json")

    assert result.returncode == 0, result.stderr
    report = json.loads(result.stdout)
    assert report["replaced"] == str(machine.state_dir / machine.list_old_data_dirs()[0])
    assert "using --masters" in result.stderr

    result = call_main(
        "restore",
        archive,
        "--root",
        machine.root,
        "--masters",
        "127.93.0.1",
        "--prefix=key",
        "--disable-auth=true",
        "--bump-revision=100000000000000",
    )
    assert result.returncode == 0, result.stderr
    changed = [line.split(maxsplit=1)[1] for line in result.stdout.splitlines() if line.startswith("changed:")]
    assert changed == [
        'keep keys that begin with "key" (dropped versions: 0)',
        "disable authentication (it was not enabled)",
        "raise the revision to 100000000000002, and mark everything up to it as compacted",
    ]
    report = json.loads(
        call_main("restore", archive, "--root", machine.root, "--masters", "127.93.0.1", "-w", "json").stdout
    )

    result = call_main("diagnostic", "--root", machine.root, "-w", "json")
    assert result.returncode == 1
    document = json.loads(result.stdout)
    assert (document["header"], document["members"], document["healthy"]) == (None, [], False)
    assert document["local"]["cluster_id"] == report["cluster_id"]
    result = call_main("diagnostic", "--root", machine.root)
    assert result.stdout.startswith("unhealthy: ")
    assert f" etcd-127.93.0.1 ({report['member_id']})\n" in result.stdout
    assert "masters: 127.93.0.1 (from " in result.stdout


def test_a_missing_certificate_does_not_lead_in_a_circle(tmp_path: Path) -> None:
    machine = FakeMaster(tmp_path / "root", variant="enterprise")

    result = call_main("diagnostic", "--root", machine.root, "-w", "json")

    [advice] = [one["advice"] for one in json.loads(result.stdout)["findings"] if one["id"] == "certificate-unreadable"]
    assert ("as root" in advice) is (os.geteuid() != 0)
