"""Tests that the reports about a repository claim only what was checked."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import dcos_etcd
from support.command_line import call_main
from support.stores.fake_backups import add_drill_result, add_fake_backup, add_fake_changes
from support.stores.http_server import FixedAnswerServer


def test_check_says_what_it_has_not_checked(tmp_path: Path) -> None:
    add_fake_backup(tmp_path, timedelta(hours=1))

    checked = call_main("check", tmp_path, "-w", "json")

    assert (checked.returncode, json.loads(checked.stdout)["not_checked"]) == (0, ["drill-age", "backup-data"])
    assert dcos_etcd.Repository(tmp_path).check(max_age=1, max_drill_age=1).not_checked == ("backup-data",)


def test_list_names_a_revision_whose_last_test_restore_has_failed(tmp_path: Path) -> None:
    add_fake_backup(tmp_path, timedelta(hours=1))
    add_fake_changes(tmp_path, timedelta(minutes=50), "r2-r20")
    add_drill_result(tmp_path, timedelta(minutes=20), None, "damaged", revision=20)
    repository = dcos_etcd.Repository(tmp_path)

    assert "NOT RESTORABLE REASON revision 20 damaged" in " ".join(str(repository.list()).split())
    add_drill_result(tmp_path, timedelta(minutes=10), None, None, revision=20)
    assert "NOT RESTORABLE" not in str(repository.list())


def test_prune_says_that_a_plan_deletes_nothing(tmp_path: Path) -> None:
    add_fake_backup(tmp_path, timedelta(hours=1))
    plan = replace(dcos_etcd.Repository(tmp_path).prune(keep_last=1, keep_within=0, dry_run=True), change_files=3)

    assert str(plan).endswith("files with changes: 3 (to delete)")
    assert str(replace(plan, dry_run=False)).endswith("files with changes: 3 (deleted)")


def test_huge_ages_mean_no_limit(tmp_path: Path) -> None:
    add_fake_backup(tmp_path, timedelta(days=400))
    add_fake_backup(tmp_path, timedelta(days=1))
    repository = dcos_etcd.Repository(tmp_path)

    assert [alarm.id for alarm in repository.check(max_age=1e30, max_drill_age=1e30).alarms] == ["drill-too-old"]
    assert all("within" in decision.keep for decision in repository.prune(keep_within="99999999w").decisions)


def test_metrics_that_cannot_be_written_are_a_failure(tmp_path: Path) -> None:
    add_fake_backup(tmp_path, timedelta(hours=1))
    textfile = tmp_path / "absent" / "etcd.prom"

    with FixedAnswerServer() as service:
        assert call_main("check", tmp_path, "--textfile", textfile, "--ping-url", f"{service.url}/id").returncode == 1

    assert [path for _, path, _ in service.requests] == ["/id/fail"]
    assert f"{textfile} was not written" in call_main("check", tmp_path / "no", "--textfile", textfile).stderr


def test_diff_explains_the_flags_in_its_advice(archive: Path) -> None:
    failed = call_main("diff", archive, archive, "--at-a=1h")

    assert failed.returncode == 2
    assert "--at-a or --at-b for --at" in failed.stderr
