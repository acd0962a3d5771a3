"""Tests that messages and reports fit a terminal, and that their commands can be pasted."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.printable import ReportTable
from dcos_etcd._base.output.text import format_blocks
from dcos_etcd.cli._commands.objects import history
from dcos_etcd.cli._output import format_message
from dcos_etcd.models import Finding, RevertStep
from dcos_etcd.models.advice import condition, in_shell, join
from dcos_etcd.models.diagnosis import FOLLOW_FIRST
from dcos_etcd.models.revert import steps_table
from dcos_etcd.testing import Cluster, make_snapshot
from support import terminal
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.sample_models import REPORTS

MAIN = "import sys; from dcos_etcd.cli import main; sys.exit(main())"
COMMAND = str(Command("dcos-etcdctl", "revert", ".", "--prefix", 'it\'s  a "key"; or. Not', "--cacert", "/long" * 20))
FINDING = Finding(id="cause", severity="critical", message="m2 is down", evidence="refused", steps=join("Start it."))


def show(*blocks) -> list[str]:
    return terminal.remove_styles(format_blocks(blocks, terminal.COLUMNS)).splitlines()


def show_findings(*findings: Finding) -> list[str]:
    return show(*replace(REPORTS["diagnosis"], findings=findings)._printable().terminal_blocks)


def test_an_error_is_wrapped_only_on_a_terminal() -> None:
    path = " ".join(["a-missing-file"] * 10)

    shown = terminal.run_python(MAIN, "status", path)[1]
    [piped] = call_main("status", path).stderr.splitlines()

    assert max(map(len, shown.splitlines())) <= terminal.COLUMNS
    assert shown.split() == piped.split()


@pytest.mark.parametrize("command", [COMMAND, "ETCDCTL_USER='a b' etcdctl alarm disarm && systemctl start etcd"])
@pytest.mark.parametrize(
    "message",
    ["fix it: {}", "run {}; or wait", 'see "{}", or wait', "run '{}' once", "fix it: {}. Wait", "run: {} [id]"],
)
def test_a_command_in_a_message_has_its_own_line(message: str, command: str) -> None:
    assert f"    {command}" in format_message("hint", message.format(command), terminal.COLUMNS).splitlines()


@pytest.mark.parametrize(
    "message",
    ["a.db: dcos-etcdctl reads it, but others don't", "failed: kubectl can't log in", "see 'dcos-etcdctl list'"],
)
def test_a_sentence_about_a_program_is_no_command(message: str) -> None:
    assert format_message("hint", message, terminal.COLUMNS) == f"hint: {message}"


def test_a_command_of_revert_has_its_own_line() -> None:
    for key in (b"/a", b"/long" * 20):
        step = RevertStep(key=key, action="conflict", detail=f"to undo it, run: {COMMAND}")
        assert show(steps_table("", [step]))[-1] == f"    {COMMAND}"


def test_a_table_breaks_no_word() -> None:
    field = "spec.template.spec.containers[web].image"

    lines = show(ReportTable("", ("MANAGER", "CHANGE"), [("m" * 50, f"{field}  1 -> 2")]))

    assert lines[1:] == ["m" * 50, f"  {field}  1 -> 2"]


def test_a_usage_line_is_not_broken() -> None:
    shown = terminal.run_python(MAIN, "restore", "a.db", "m1.etcd")[1]

    assert "    dcos-etcdctl restore PATH [flags]" in shown.splitlines()


def test_the_changes_of_an_object_stand_below_their_revision() -> None:
    image = "spec.template.spec.containers[web].image  registry.example/web:1.0 -> registry.example/web:1.1"
    time = "2026-12-27T07:46:46Z"
    rows = [
        (9, time, "helm", "created"),
        (477, time, "kubectl", image),
        (477, time, "kubectl", "spec.replicas  2 -> 3"),
    ]
    table = ReportTable("", ("REVISION", "TIME", "MANAGER", "CHANGE"), rows, right_aligned=["REVISION"])

    assert history._format_block(table, terminal.COLUMNS).splitlines() == [
        "REVISION  TIME                  MANAGER",
        "       9  2026-12-27T07:46:46Z  helm",
        "          created",
        "     477  2026-12-27T07:46:46Z  kubectl",
        "          spec.template.spec.containers[web].image  registry.example/web:1.0 ->",
        "            registry.example/web:1.1",
        "          spec.replicas  2 -> 3",
    ]
    assert history._format_block(table, 200) == history._format_block(table, None) == format_blocks([table])


def test_a_diagnosis_ends_with_the_command_and_its_machine() -> None:
    lines = show_findings(replace(FINDING, steps=join("Start it:", in_shell(COMMAND)), host="10.0.0.2"))

    assert lines[-6:-4] == [f"verdict: {lines[0]}", "  clients:  still served by m1"]
    assert lines[-2:] == ["  run on 10.0.0.2:", f"    {COMMAND}"]


def test_a_last_resort_is_printed_once_after_its_condition() -> None:
    lines = show_findings(
        replace(FINDING, steps=join("Start it.", condition("Only if its data is lost"), in_shell(COMMAND)))
    )

    assert (lines[-2], "".join(lines).count(COMMAND)) == ("  advice:   Only if its data is lost:", 1)


def test_merged_findings_keep_evidence_that_differs() -> None:
    lines = show_findings(FINDING, replace(FINDING, message="m3 is down", evidence="timeout"))

    assert lines[-3:] == ["  evidence: refused", "  also:     m3 is down: timeout", "  advice:   Start it."]


def test_a_consequence_has_one_line() -> None:
    lines = show_findings(FINDING, replace(FINDING, id="effect", steps=join(FOLLOW_FIRST)))

    assert lines[1:4] == ["", "critical: m2 is down [effect]", ""]


def test_three_full_members_fit_30_lines() -> None:
    with Cluster(3, extra_args=[*QUICK_START, "--quota-backend-bytes=16384"]) as cluster:
        for member in cluster.members:
            connect(cluster).call(
                "maintenance/alarm", {"action": "ACTIVATE", "memberID": member.id, "alarm": "NOSPACE"}
            )
        status, shown = terminal.run_python(MAIN, "diagnostic", *cluster_flags(cluster.access))

    lines = terminal.remove_styles(shown).splitlines()
    assert (status, lines[0].split()[0]) == (1, "unhealthy:")
    assert len(lines) <= 30, shown
    assert "    dcos-etcdctl defrag " in "\n".join(lines).partition("\nverdict: ")[2]


def test_the_step_after_a_restore_is_wrapped_except_for_its_arguments(tmp_path) -> None:
    make_snapshot(path := tmp_path / "a.db", {"/a": "1"})
    data = [str(path), "--drop-leases", "--bump-revision", "2000000000"]
    member = ["--name=m1", "--initial-cluster=m1=http://127.0.0.1:1,m2=http://127.0.0.1:2"]

    shown = terminal.run_python(MAIN, "restore", *data, *member, f"--data-dir={tmp_path}/m1")[1]

    *opening, arguments = shown[shown.rindex("restored m1") :].splitlines()
    assert all(len(line) <= terminal.COLUMNS or " " not in line for line in opening)
    assert arguments.split() == data
    assert " ".join(opening).endswith("next: start etcd once all 2 members are restored from")


def test_a_single_byte_is_singular(tmp_path) -> None:
    make_snapshot(path := tmp_path / "a.db", {"/a": "1"})

    assert " 1 byte\n" in call_main("get", path, "/a", "-w", "table").stdout


def test_the_help_says_what_the_encryption_variables_do() -> None:
    assert "DCOS_ETCD_IDENTITY file with the private key that decrypts" in " ".join(call_main("--help").stdout.split())
