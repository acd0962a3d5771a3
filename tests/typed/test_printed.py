"""Tests that a command accepts what another one has printed."""

import json
import re
import shlex
import shutil
import socket
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd._base.output.formats import escape_bytes, unescape_bytes
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser
from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.paths import ROOT

ODD_KEYS = (b"/a\x00b", b"/b\xff", b"/c\x1b[0m", b"/d\\n", b"/e\\\t", "/f\u202e".encode(), b"base64:AAAA", b"C:\\dir")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, extra_args=QUICK_START) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def backups(cluster, tmp_path_factory):
    """A repository with two backups of the same second, and the name of the first. `/n` is 1 in it, and then 2."""
    repository = dcos_etcd.Repository(tmp_path_factory.mktemp("backups"))
    for value in (b"1", b"2"):
        connect(cluster).put(b"/n", value)
        repository.backup(**cluster.access)
    stamp = repository.list().snapshots[-1].name.partition("-")[0]
    for file in list(Path(repository.path, "snapshots").iterdir()):
        file.rename(file.with_name(stamp + file.name[len(stamp) :]))
    return repository.path, call_main("list", repository.path).stdout.splitlines()[1].split()[0]


def test_the_name_of_a_backup_chooses_it(cluster, backups, tmp_path):
    path, name = backups
    revision = dcos_etcd.Repository(path).list().snapshots[0].revision

    for source in ([path + name], [f"{path}snapshots/{name}"], [path, "--at", name]):
        assert call_main("get", *source, "/n", "--print-value-only").stdout == "1"
        restored = call_main("restore", *source, "--data-dir", tmp_path / "m", "--dry-run", "-w", "json")
        assert json.loads(restored.stdout)["revision"] == revision
        plan = call_main("put-back", *source, "--prefix=/n", "--dry-run", "-w", "json", *cluster_flags(cluster.access))
        assert json.loads(plan.stdout.splitlines()[-1])["plan"]["update"] == 1
    assert dcos_etcd.verify(path + name).path.name.startswith(name)
    assert dcos_etcd.status(path + name).revision == revision
    assert dcos_etcd.compare(path, path + name, at_a=name).equal
    assert not dcos_etcd.compare(path, path, at_a=name).equal
    drilled = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy")).drill(at=name, members=1)
    assert (drilled.backup, drilled.failure) == (name, None)


def test_a_name_without_its_repository_gets_advice(backups):
    path, name = backups
    other = name[:-6] + "000000"

    for missing in (name, path + other):
        assert "no such file or backup; write REPO/NAME" in call_main("verify", missing).stderr
    with pytest.raises(dcos_etcd.InvalidArgumentError, match=r"`at_b`: .* or the name of a backup in the repository"):
        dcos_etcd.compare(path, path, at_b=other)


def test_the_name_of_another_tools_backup_chooses_it(tmp_path):
    for day in ("01", "02"):
        make_snapshot(tmp_path / f"snapshot_2020-01-{day}_060000.db", {"/day": day})
    name = dcos_etcd.Repository(tmp_path).list().snapshots[0].name

    for source in ([tmp_path / name], [tmp_path, "--at", name]):
        assert call_main("get", *source, "/day", "--print-value-only").stdout == "01"


def test_the_printed_age_is_a_time_and_a_duration(backups):
    path, _ = backups

    assert dcos_etcd.Repository(path).check(max_age="3 hours").alarms == ()
    for age in ("3 hours", "-5m"):
        assert "no backup from" in call_main("keys", path, "--at", age).stderr


def test_the_id_of_a_member_names_it(cluster):
    [member] = dcos_etcd.member_list(**cluster.access).members

    assert dcos_etcd.diagnose(**cluster.access, expected_members=member.id).healthy


def test_printed_keys_choose_their_keys(cluster, tmp_path):
    path = tmp_path / "a.db"
    make_snapshot(path, {key: str(number) for number, key in enumerate(ODD_KEYS)})
    printed = call_main("keys", path, "--keys-only").stdout.splitlines()

    assert len(printed) == len(ODD_KEYS)
    for text in printed:
        key = ODD_KEYS[int(call_main("get", path, text, "--print-value-only").stdout)]
        assert escape_bytes(key) == text
        for command in (["keys", path, "--prefix", text], ["get", path, text, "--prefix"]):
            assert call_main(*command, "--keys-only").stdout == f"{text}\n"
        assert json.loads(call_main("stats", path, "--prefix", text, "-w", "json").stdout)["total"]["keys"] == 1
        for command in (
            ["diff", path, cluster.endpoints[0], *LONG_TIMEOUT_FLAGS],
            ["put-back", path, "--dry-run", *cluster_flags(cluster.access)],
        ):
            listed = call_main(*command, "--prefix", text).stdout.splitlines()
            assert (listed[1].endswith(f"  {text}"), listed[2]) == (True, ""), listed


def test_restore_repeats_a_printed_prefix_for_the_other_members(tmp_path):
    make_snapshot(tmp_path / "a.db", dict.fromkeys(ODD_KEYS, "1"))
    members = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2"
    source = [tmp_path / "a.db", r"--prefix=/a\x00", r"--prefix=/d\\n"]

    for name in "ab":
        done = call_main("restore", *source, members, f"--name={name}", "--data-dir", tmp_path / name)
        with pytest.warns(dcos_etcd.SnapshotWarning), dcos_etcd.open(tmp_path / name / "member/snap/db") as restored:
            assert list(restored) == [b"/a\x00b", b"/d\\n"]
        source = shlex.split(done.stdout.splitlines()[-1].partition(" from ")[2])


def test_a_key_with_the_same_text_comes_first(tmp_path):
    path = tmp_path / "a.db"
    make_snapshot(path, {r"/a\n": "literal", "/a\n": "line feed"})

    found = call_main("get", path, r"/a\n", "--print-value-only")

    assert found.stdout == "literal"
    assert call_main("get", path, found.stderr.split()[-1], "--print-value-only").stdout == "line feed"


def test_only_printed_forms_are_decoded():
    for text in (b"/a", b"base64:", b"base64:no key", rb"C:\new\dir", rb"\x41", rb"\ud800", b"\xff"):
        assert unescape_bytes(text) is None, text


def test_advised_commands_have_their_flags():
    sources = (*ROOT.glob("src/**/*.rs"), *ROOT.glob("python/**/*.py"))
    text = "".join(path.read_text(encoding="utf-8") for path in sources if "tests" not in str(path.relative_to(ROOT)))
    # A long message continues in the next line.
    text = re.sub(r'\\\n *|"\n *f?"', "", text)
    advised = {
        (command, flag)
        for command, rest in re.findall(r"(?:dcos-etcdctl|\{PROGRAM\}) ([a-z-]+) ([^'`\"\n;&|\\]*)", text)
        for flag in re.findall(r"(?<!\S)--[a-z-]+", rest)
        if command in COMMANDS
    }

    # Commands that are values.
    for command, rest in re.findall(r'(?:Command\(PROGRAM, |Command::own\(&\[)["\']([a-z-]+)(.*)', text):
        advised |= {(command, flag) for flag in re.findall(r"""["'](--[a-z-]+)""", rest)}

    assert {("get", "--history"), ("log", "--deleted"), ("backup", "--accept")} <= advised
    assert [one for one in advised if one[1] not in build_command_parser(one[0])._option_string_actions] == []


def test_diff_does_not_advise_the_flag_that_it_refuses(backups):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        failed = call_main("diff", backups[0], f"http://127.0.0.1:{closed.getsockname()[1]}")

    assert (failed.returncode, "check the URL" in failed.stderr, "--endpoints" in failed.stderr) == (2, True, False)
