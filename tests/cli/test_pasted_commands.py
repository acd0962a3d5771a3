"""Pastes the commands and paths that are printed into bash, and compares the words that the program gets."""

import os
import re
import subprocess
import tarfile

import pytest

from dcos_etcd._base.output.commands import Command
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main
from support.kubernetes.values import config_map

NAMES = ["a'$(touch marker)'b", 'two  "spaces"', "`touch marker`; é"]


@pytest.fixture(params=NAMES)
def name(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield request.param
    assert not (tmp_path / "marker").exists()


def paste(line):
    """Returns the variables of etcdctl, and the arguments, that the first program of a line gets."""
    show = '{ env -0 | grep -z ^ETCDCTL_ | sort -z; printf "%s\\0" "$@"; }'
    script = f"dcos-etcdctl() {show}; chmod() {show}; kubectl() {{ cat; }}; {line}"
    done = subprocess.run(["bash", "-c", script], capture_output=True, check=True, env={"PATH": os.environ["PATH"]})
    return os.fsdecode(done.stdout).split("\0")[:-1]


def find(pattern, text):
    found = re.search(pattern, text)
    assert found, text
    return found[1]


@pytest.mark.parametrize("word", [*NAMES, "", "~", "a\nb", "\x1b[2J", "\u202e", "\udcff", "a\\", "#1", "[::1]"])
def test_any_word_stays_one_word(word):
    line = str(Command("dcos-etcdctl", word))

    assert line.isprintable()
    assert paste(line) == [word]


def test_log_repeats_the_path_the_prefix_and_the_cluster_flags(name):
    make_snapshot(name, {f"/{name}": ["value", None]})
    cluster = ["--endpoints", "https://[::1]:2379", "--cacert", name, "--server-name", name]
    cluster += ["--insecure-skip-tls-verify", "--user"]

    done = call_main("log", name, "--quiet", *cluster, f"{name}:secret")

    command, path, *flags = paste(done.stdout)
    assert (command, os.path.basename(path)) == ("put-back", name)  # noqa: PTH119
    assert flags == ["--deleted", "3", "--prefix", f"/{name}", *cluster, name]


def test_log_names_the_revert_of_an_object(name):
    make_snapshot("a.db", {key: [value, None] for key, value in config_map(name).items()})

    words = paste(call_main("log", "a.db", "--quiet").stdout)

    assert (words[:4], words[-3:]) == (["revert", "a.db", "--revisions", "3"], ["-n", "shop", "--yes"])


@pytest.mark.parametrize("flags", [[], ["--manifests"]])
def test_the_hint_for_a_missing_object_names_its_key(name, flags):
    make_snapshot(name, config_map("other"))

    done = call_main("objects", name, "configmap", name, "-n", "shop", *flags)

    words = paste(find("this shows when: (.*)", done.stderr))
    assert words == ["log", name, "--deleted", "--prefix", f"/registry/configmaps/shop/{name}"]


def test_restore_names_the_data_for_the_other_members(name):
    make_snapshot(name, {f"/{name}": "value"})
    members = "--initial-cluster=a=http://a:2380,b=http://b:2380"

    done = call_main("restore", name, "--name=a", members, "--prefix", f"/{name}")

    path, *flags = paste("dcos-etcdctl " + find("are restored from (.*)", done.stdout))
    assert (os.path.basename(path), flags) == (name, ["--prefix", f"/{name}"])  # noqa: PTH119


def test_diagnostic_passes_the_user_to_the_next_command(name):
    done = call_main("diagnostic", "--endpoints=http://127.0.0.1:1", "--user", f"{name}:secret")

    pasted = paste(find("(dcos-etcdctl diagnostic --all-members.*)", done.stdout))
    assert pasted == ["diagnostic", "--all-members", f"--user={name}"]


def test_a_file_with_two_snapshots_offers_a_path_for_each(name):
    with tarfile.open(name, "w") as archive:
        for number in "12":
            make_snapshot(f"{number}.db", {"/a": number})
            archive.add(f"{number}.db")

    offered = find(r"paths[^']*('.*#1') for 1.db", call_main("verify", name).stderr)

    [path] = paste(f"dcos-etcdctl {offered}")
    assert call_main("verify", path).returncode == 0


def test_the_warning_about_a_readable_key_names_its_file(name):
    os.close(os.open(name, os.O_CREAT))
    os.chmod(name, 0o644)  # noqa: PTH101

    done = call_main("verify", "missing.db", "--identity", name)

    assert paste(find("run: (chmod .*)", done.stderr)) == ["o-r", name]
