"""Each command that carries out a plan is confirmed in the same way."""

import json
import os
import sys
from contextlib import contextmanager

import pytest

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect
from support.terminal import QUESTION, open_dialog

COMMANDS = ("recover", "replace-member", "revert", "put-back", "prune", "defrag")


@contextmanager
def ask(*words):
    with open_dialog([sys.executable, "-m", "dcos_etcd", *map(str, words)]) as dialog:
        yield dialog


def answer(words, text, change=lambda: None):
    """Runs a command on a terminal, and returns its status and its output."""
    with ask(*words) as dialog:
        dialog.wait_for_question()
        change()
        dialog.type(text)
        return dialog.finish(), " ".join(dialog.output.split())


def prepare(command, site, tmp_path):
    """Gives the command work. Returns its words, and a function whose result changes with that work."""
    gateway, access = connect(site.cluster), site.cluster.access
    repository = dcos_etcd.Repository(tmp_path / "repo")
    gateway.put(b"/a", b"old")
    old = repository.backup(**access).path
    revision = gateway.put(b"/a", b"bad")
    new = repository.backup(**access).path
    flags, containers = cluster_flags(access), f"--containers={','.join(site.containers)}"

    def read_value():
        return connect(site.cluster).range(b"/a")[0].value

    def list_ids():
        return sorted(member.id for member in dcos_etcd.member_list(site.cluster.endpoints[0]).members)

    if command == "replace-member":
        site.stop(site.members[-1])
    words, observe = {
        "recover": ([old, containers], read_value),
        "replace-member": ([site.members[-1].name, containers], list_ids),
        "revert": ([new, f"--revisions={revision}", *flags], read_value),
        "put-back": ([old, "--prefix=/a", *flags], read_value),
        "prune": ([repository.path, "--keep-last=1", "--keep-within=0"], lambda: len(repository.list().snapshots)),
        "defrag": (flags, lambda: find_database(site).stat().st_ino),
    }[command]
    return [command, *words], observe


def find_database(site):
    return site.members[0].data_dir / "member/snap/db"


@pytest.mark.parametrize("way", ["--yes", "--ask", "terminal"])
@pytest.mark.parametrize("command", COMMANDS)
def test_a_plan_is_carried_out_only_after_a_yes(command, way, request, tmp_path):
    site = request.getfixturevalue("site" if command == "replace-member" else "single")
    words, observe = prepare(command, site, tmp_path)
    words += [way] * (way != "terminal")
    before = observe()

    preview = call_main(*words, "--dry-run")
    assert (preview.returncode, "nothing was changed" in preview.stdout) == (0, True), preview.stderr
    if way != "--yes":
        unattended = call_main(*words)
        assert (unattended.returncode, unattended.stdout) == (2, "")
        assert all(flag in unattended.stderr for flag in ("--dry-run", "--ask", "--yes"))
        assert answer(words, "n\n")[0] == 1
    assert observe() == before

    status = call_main(*words).returncode if way == "--yes" else answer(words, "y\n")[0]

    assert (status, observe() != before) == (0, True)


def test_a_risk_needs_its_code_or_an_answer(single, tmp_path):
    words, observe = prepare("recover", single, tmp_path)
    words += ["--prefix=/a", "--prefix=/typo"]

    for way in ("--dry-run", "--yes"):
        refused = call_main(*words, way, "--json")
        assert (refused.returncode, "--accept prefix-unmatched" in refused.stderr) == (1, True)
        assert json.loads(refused.stdout).keys() >= {"plan", "error"}
    codes = [f"--accept={risk['code']}" for risk in json.loads(refused.stdout)["plan"]["risks"]]
    assert call_main(*words, "--dry-run", *codes).returncode == 0
    assert observe() == b"bad"

    status, output = answer(words, "y\n")
    assert (status, "The plan has a risk" in output, observe()) == (0, True, b"old")


def test_prune_deletes_only_what_it_has_shown(single, tmp_path):
    words, _ = prepare("prune", single, tmp_path)
    repository = dcos_etcd.Repository(words[1])
    first, second = (backup.name for backup in repository.list().snapshots)

    status, output = answer([*words, "--quiet"], "y\n", lambda: repository.backup(**single.cluster.access))

    assert (status, first in output) == (0, True)
    assert [backup.name for backup in repository.list().snapshots][:-1] == [second]


def test_defrag_touches_no_member_that_it_has_shown_as_skipped(site):
    gateway = connect(site.cluster)

    def free_space():
        for _ in range(3):
            gateway.put(b"/large", os.urandom(1 << 20))
        site.cluster.etcdctl("compact", "--physical", str(gateway.put(b"/large", b"")))
        for _ in range(3):  # etcd counts the free pages only after more commits
            site.cluster.etcdctl("compact", "--physical", str(gateway.put(b"/large", b"")))

    free_space()
    flags = cluster_flags(site.cluster.access)
    connect(site.cluster, site.cluster.endpoints[0]).call("maintenance/defragment")
    inode = find_database(site).stat().st_ino

    status, output = answer(["defrag", "--min-gain=1MiB", *flags], "y\n", free_space)

    assert (status, "would be defragmented too" in output) == (1, True), output
    assert find_database(site).stat().st_ino == inode


def test_defrag_drops_only_the_versions_that_it_has_shown(single):
    gateway = connect(single.cluster)
    revision = gateway.put(b"/a", b"shown")
    words = ["defrag", "--compact", *cluster_flags(single.cluster.access)]

    assert answer(words, "y\n", lambda: gateway.put(b"/a", b"later"))[0] == 0

    assert "shown" in single.cluster.etcdctl("get", "/a", f"--rev={revision}")


def test_a_plan_without_work_needs_no_question(single, tmp_path):
    words, _ = prepare("prune", single, tmp_path)

    with ask(*words, "--keep-last=2", "--keep-within=0") as dialog:
        assert (dialog.finish(), QUESTION in dialog.output) == (0, False)
