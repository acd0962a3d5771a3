"""`--ask` on a real terminal: it carries out the plan that it has shown, or nothing."""

import json
import re
import shlex
import shutil
import signal
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd._base.output.commands import UserFlags, using
from support.command_line import call_main
from support.etcd.gateway import connect
from support.faults.agent_calls import failing, kill_at
from support.file_trees import read_tree
from support.terminal import CTRL_C, CTRL_D, QUESTION, open_dialog
from support.waiting import wait_until

PROGRAM = (sys.executable, "-m", "dcos_etcd")


@contextmanager
def ask(site, *words):
    """Runs a command up to its question."""
    with open_dialog([*PROGRAM, *words, f"--containers={','.join(site.containers)}", "--ask"]) as dialog:
        dialog.wait_for_question()
        # Python would notice a signal from just before its read only after the next line.
        wait_until(lambda: "(sleeping)" in Path(f"/proc/{dialog.process.pid}/status").read_text())
        yield dialog


def answer(dialog, text):
    dialog.type(text)
    return dialog.finish()


def test_the_data_of_the_plan_is_restored_although_now_has_moved_on(single, tmp_path):
    repository = dcos_etcd.Repository(tmp_path / "repo")
    single.put("shown")
    repository.backup(**single.cluster.access)
    single.put("given up")

    with ask(single, "recover", tmp_path / "repo", "--at=now") as dialog:
        [shown] = re.findall(r"\d{8}T\d{6}Z-[0-9a-f]{4}\b", dialog.output)
        single.put("later")
        repository.backup(**single.cluster.access)
        status = answer(dialog, "y\n")

    assert (status, single.read()) == (0, ["shown"]), dialog.output
    assert (single.members[0].data_dir / f"recovery-{shown}").is_dir()
    with ask(single, "recover", "--undo") as dialog:
        assert (answer(dialog, "yes\n"), single.read()) == (0, ["later"]), dialog.output


@pytest.mark.parametrize(("text", "status"), [("no\n", 1), ("\n", 1), (CTRL_D, 1), (CTRL_C, 130), (None, 143)])
def test_only_yes_changes_anything(single, text, status):
    single.cluster.stop()
    files = read_tree(single.members[0].data_dir)

    with single.unchanged(), ask(single, "recover", "--from-member=a") as dialog:
        if text is None:
            dialog.process.send_signal(signal.SIGTERM)
        assert answer(dialog, text or "") == status

    assert "nothing was changed" in dialog.output
    assert read_tree(single.members[0].data_dir) == files


def test_what_was_typed_before_the_plan_is_no_answer(single):
    after_one_line = ["sh", "-c", 'read -r line && exec "$@"', "sh"]
    command = [*after_one_line, *PROGRAM, "recover", single.backup, "--containers=a", "--ask"]

    with single.unchanged(), open_dialog(command) as dialog:
        dialog.type("a pasted block\ny\n")
        dialog.wait_for_question()
        assert answer(dialog, "n\n") == 1


@pytest.mark.parametrize("flags", [["--dry-run"], ["--ask", "--dry-run"]])
def test_a_dry_run_asks_nothing(single, flags):
    with single.unchanged(), open_dialog([*PROGRAM, "recover", single.backup, "--containers=a", *flags]) as dialog:
        dialog.type("y\n")
        assert (dialog.finish(), QUESTION in dialog.output) == (0, False)

    assert dialog.output.endswith("replace --dry-run by --ask or --yes\n")


def test_only_the_advice_for_people_asks(site):
    site.stop(lost := site.members[-1])
    shutil.rmtree(lost.data_dir / "member")

    follow_both_forms(site, "replace-member")

    assert site.read() == ["live"] * 3


def test_the_advice_of_an_agent_asks_too(single):
    kill_at("stop", single.plan())

    follow_both_forms(single, "recover --resume")

    assert single.read() == ["saved"]


def follow_both_forms(site, verb):
    """Runs the command in the JSON of `diagnostic`, as a preview, and then the one in its report."""
    diagnostic = ("diagnostic", f"--containers={','.join(site.containers)}")
    finding = json.loads(call_main(*diagnostic, "--json").stdout)["findings"][0]
    step = next(step for step in finding["steps"] if step["kind"] == "command")
    assert (step["text"].startswith(f"dcos-etcdctl {verb} "), step["can_ask"]) == (True, True), finding
    assert "--ask" not in json.dumps(finding)
    with site.unchanged():
        preview = call_main(*shlex.split(step["text"])[1:], "--dry-run")
    assert (preview.returncode, preview.stdout.endswith("by --ask or --yes\n")) == (0, True), preview

    [printed] = re.findall(rf"run: +(dcos-etcdctl {verb} .*)", call_main(*diagnostic).stdout)
    assert printed == f"{step['text']} --ask"
    with open_dialog([*PROGRAM, *shlex.split(printed)[1:]]) as dialog:
        dialog.wait_for_question()
        assert answer(dialog, "y\n") == 0, dialog.output


def test_no_advice_skips_the_next_plan(single):
    kill_at("exchange", single.plan())

    with ask(single, "recover", "--resume") as dialog:
        single.cluster.start()
        assert answer(dialog, "y\n") == 1

    assert ("nothing was changed" in " ".join(dialog.output.split()), "--yes" in dialog.output) == (True, False)
    with using(UserFlags(answer="--ask")):
        plan = single.plan_resume()
    with failing("exchange"), pytest.raises(dcos_etcd.RecoveryError, match="recover --resume --ask"):
        plan.apply()


def test_a_replacement_removes_only_the_members_of_its_plan(site):
    for member in site.members:
        member.extra_args.append("--strict-reconfig-check=false")  # accepts a learner while a member is down
    site.cluster.restart()
    site.stop(lost := site.members[-1])

    with site.unchanged(), ask(site, "replace-member", lost.name) as dialog:
        assert answer(dialog, "n\n") == 1
    with ask(site, "replace-member", lost.name) as dialog:
        connect(site.cluster).call("cluster/member/add", {"peerURLs": ["http://127.0.0.1:1"], "isLearner": True})
        site.put("live")
        with site.unchanged():
            assert answer(dialog, "y\n") == 1
    assert "the members have changed since the plan was made" in dialog.output

    with ask(site, "replace-member", lost.name) as dialog:
        assert "http://127.0.0.1:1" in dialog.output
        assert (answer(dialog, "y\n"), site.read()) == (0, ["live"] * 3), dialog.output


@pytest.mark.parametrize("command", ["recover", "replace-member"])
@pytest.mark.parametrize(
    ("flags", "message"),
    [([], "not on a terminal"), (["--yes"], "cannot be used with --yes"), (["--json"], "the output is JSON")],
)
def test_it_is_refused_before_anything_is_read(command, flags, message):
    done = call_main(command, "missing", "--hosts=m1", "--ssh=false", "--ask", *flags)

    assert (done.returncode, message in done.stderr) == (2, True), done.stderr


@pytest.mark.parametrize("redirection", ["< /dev/null", "> /dev/null", "2> /dev/null"])
def test_nobody_is_asked_about_a_plan_that_they_can_not_see(redirection):
    command = [*PROGRAM, "recover", "missing", "--hosts=m1", "--ssh=false", "--ask"]

    with open_dialog(["sh", "-c", f'exec "$@" {redirection}', "sh", *command]) as dialog:
        assert dialog.finish() == 2
