from __future__ import annotations

import dataclasses
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import cli
from dcos_etcd.testing import make_snapshot
from support.command_line import run_program
from support.fake_api import FakeApiFunction, replace_api_function
from support.sample_models import REPORTS


def test_restore_passes_its_defaults(restore: FakeApiFunction) -> None:
    assert cli.main(["restore", "x"]) == 0
    assert restore.arguments == ("x",)
    assert restore.options == {
        "at": None,
        "data_dir": "default.etcd",
        "initial_cluster_token": None,
        "existing": "refuse",
        "owner": None,
        "bump_revision": None,
        "accept": [],
        "revision": None,
        "prefix": None,
        "exclude_prefix": None,
        "compact": False,
        "disable_auth": False,
        "drop_leases": False,
        "skip_hash_check": False,
        "salvage": False,
        "identity": None,
        "dry_run": False,
        "progress": True,
    }


def test_default_data_dir_contains_the_member_name(restore: FakeApiFunction) -> None:
    assert cli.main(["restore", "x", "--name", "m1", "--initial-cluster", "m1=http://a:1"]) == 0
    assert restore.options["data_dir"] == "m1.etcd"


def test_restore_passes_all_flags(restore: FakeApiFunction) -> None:
    command = (
        "restore x --data-dir d --wal-dir w --name m --initial-cluster m=http://a:1 --initial-cluster-token t "
        "--initial-advertise-peer-urls http://a:1 --bump-revision 7 --mark-compacted --skip-hash-check=true --dry-run "
        "--replace --owner 7:8 --revision 40 --prefix /a --prefix=\udcff --exclude-prefix /a/x --compact "
        "--disable-auth --drop-leases --identity key.txt --accept lock-moved"
    )

    assert cli.main(command.split()) == 0
    assert restore.options == {
        "at": None,
        "data_dir": "d",
        "name": "m",
        "initial_cluster": "m=http://a:1",
        "initial_advertise_peer_urls": "http://a:1",
        "initial_cluster_token": "t",
        "wal_dir": "w",
        "existing": "keep",
        "owner": (7, 8),
        "bump_revision": 7,
        "accept": ["lock-moved"],
        "revision": 40,
        "prefix": [b"/a", b"\xff"],
        "exclude_prefix": [b"/a/x"],
        "compact": True,
        "disable_auth": True,
        "drop_leases": True,
        "skip_hash_check": True,
        "salvage": False,
        "identity": ["key.txt"],
        "dry_run": True,
        "progress": True,
    }


def test_dry_run_prints_the_plan(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    replace_api_function(monkeypatch, "restore", REPORTS["plan"])

    assert cli.main(["restore", "x", "--dry-run"]) == 0
    out = capsys.readouterr().out
    plan = "plan, nothing was written:\n"
    steps = "  1: verify etcd.tar.gz\n  2: go back to revision 40\n  3: disable authentication\n  4: write m1.etcd\n"
    assert out.endswith(plan + steps)
    assert "changed:" not in out


def test_restore_report_lists_only_the_changes(
    restore: FakeApiFunction, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["restore", "x"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert restore.arguments == ("x",)
    assert [line.split(maxsplit=1) for line in lines if line.startswith("changed:")] == [
        ["changed:", "go back to revision 40"],
        ["changed:", "disable authentication"],
    ]

    replace_api_function(monkeypatch, "restore", dataclasses.replace(REPORTS["restore"], changes=()))
    assert cli.main(["restore", "x"]) == 0
    plain = capsys.readouterr().out.splitlines()
    assert len(plain) == len(lines) - 2
    assert "write m1.etcd" not in "".join(plain)


def test_restore_with_a_data_dir_does_not_import_slow_modules(tmp_path: Path) -> None:
    make_snapshot(tmp_path / "etcd.db", {"key": "value"})
    program = """
        import sys
        from dcos_etcd import cli
        assert cli.main(sys.argv[1:]) == 0
        slow = {"dcos_etcd.dcos", "asyncio", "http.client", "logging", "shutil", "socket", "ssl", "urllib.request"}
        sys.exit(sorted(slow & set(sys.modules)))
    """

    result = run_program(program, "restore", tmp_path / "etcd.db", "--data-dir", tmp_path / "data")

    assert result.stderr == "[]\n"


@pytest.mark.parametrize(("warnings", "advice"), [((), ""), (("restore again",), "; read the warnings above first")])
def test_last_line_points_to_warnings(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], warnings: tuple[str, ...], advice: str
) -> None:
    problems = tuple(dcos_etcd.Problem(id="old-data", severity="note", message=text) for text in warnings)
    replace_api_function(monkeypatch, "restore", dataclasses.replace(REPORTS["restore"], problems=problems))

    assert cli.main(["restore", "x"]) == 0
    assert capsys.readouterr().out.splitlines()[-1] == f"restored m1 to m1.etcd{advice}; next: start etcd"
