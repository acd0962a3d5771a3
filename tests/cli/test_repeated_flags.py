"""Tests that no flag is dropped silently: a repeated flag adds up, or its last value counts with a warning."""

import pytest

import dcos_etcd
from dcos_etcd.cli._parsing.help import COMMANDS
from dcos_etcd.cli._parsing.parser import build_command_parser, parse_command_line
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, cluster_flags

ADDED_UP = {
    "--accept", "--containers", "--endpoints", "--env-file", "--exact-key", "--exclude-prefix", "--expect",
    "--from-env-file", "--hosts", "--identity", "--include", "--masters", "--object", "--prefix", "--recipient",
    "--recipients-file", "--without",
}  # fmt: skip
TWO_VALUES = {
    "DURATION": ("1s", "2s"),
    "FIRST-LAST": ("2-3", "4-5"),
    "FORMAT": ("table", "json"),
    "TIME": ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"),
    "URL": ("http://127.0.0.1:1/a", "http://127.0.0.1:1/b"),
    "USER[:GROUP]": ("1:1", "2:2"),
}


def list_flags_with_value(command):
    return [action for action in build_command_parser(command)._actions if action.option_strings and action.nargs != 0]


def build_arguments(command):
    required = [action for action in build_command_parser(command)._actions if action.required]
    return [command, *(word for action in required for word in (*action.option_strings, "bash"))]


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS)
def test_each_flag_is_added_up_or_overridden(command):
    for action in list_flags_with_value(command):
        if command == "get" and "--endpoints" in action.option_strings:  # refused
            continue
        first, second = TWO_VALUES.get(action.metavar, ("1", "2"))
        flag, last_spelling = action.option_strings[0], action.option_strings[-1]
        arguments = [*build_arguments(command), flag, first, f"{last_spelling}={second}"]

        if flag in ADDED_UP or (command, flag) == ("revert", "-n"):
            assert getattr(parse_command_line(arguments), action.dest)[-2:] in (["1", "2"], [b"1", b"2"]), flag
        else:
            both, last = parse_command_line(arguments), parse_command_line([*arguments[:-3], arguments[-1]])
            assert getattr(both, action.dest) == getattr(last, action.dest), flag
            [warning] = both.given.warnings
            assert warning.split()[0] in action.option_strings


def test_accepts_the_same_value_twice():
    flags = parse_command_line(["-w", "json", "restore", "a", "--write-out=json", "--name", "m1", "--name", "m1"])

    assert (flags.write_out, flags.name, flags.given.warnings) == ("json", "m1", [])


def test_counts_the_flags_before_the_command():
    flags = parse_command_line(["--endpoints=http://a", "backup", "x", "--endpoints=http://b"])
    assert flags.endpoints == ["http://a", "http://b"]


def test_a_caller_overrides_the_defaults_of_a_wrapper(etcd_state, tmp_path):
    wrapper = ["--user=root", "--password=first-secret", "--command-timeout=1ns"]
    caller = [*cluster_flags(etcd_state.access), "--password=second-secret", "--command-timeout=60s"]

    saved = call_main(*wrapper, "snapshot", "save", tmp_path / "a.db", *caller)

    assert saved.returncode == 0, saved.stderr
    assert dcos_etcd.verify(tmp_path / "a.db").hash_checked
    assert "warning: --password is given with different values; the last one counts" in saved.stderr
    assert "secret" not in saved.stderr


@pytest.mark.parametrize(
    ("before", "after", "name", "value"),
    [
        ([], ["--yes", "--yes=false"], "yes", False),
        ([], ["--yes=0", "--yes=true"], "yes", True),
        (["-q"], ["--quiet=false"], "quiet", False),
        (["--debug"], ["--debug=false"], "debug", False),
        (["--debug=false"], ["--debug"], "debug", True),
        (["--insecure-skip-tls-verify"], ["--insecure-skip-tls-verify=false"], "insecure_skip_tls_verify", False),
    ],
)
def test_the_last_value_of_a_switch_counts(before, after, name, value):
    flags = parse_command_line([*before, "prune", "repository/", "--keep-last=1", *after])

    assert getattr(flags, name) is value
    assert flags.given.warnings == [f"--{name.replace('_', '-')} is given with different values; the last one counts"]


def test_delete_extra_refuses_a_prefix_inside_another(etcd_state, tmp_path):
    make_snapshot(path := tmp_path / "a.db", {"/app/a": "old"})
    for key in ("/app/new", "/apps/new", "/other/new"):
        etcd_state.etcdctl("put", key, "live")

    def put_back(*prefixes):
        flags = [f"--prefix={prefix}" for prefix in prefixes]
        return call_main("put-back", path, *flags, "--delete-extra", "--yes", *cluster_flags(etcd_state.access))

    def list_keys():
        return etcd_state.etcdctl("get", "/", "--prefix", "--keys-only").split()

    for prefixes in (["", "/app/"], ["/app/", ""], ["/app", "/other/", "/app/"]):
        refused = put_back(*prefixes)
        assert (refused.returncode, 'the prefix "/app/" is inside' in refused.stderr) == (2, True)
        for function in (dcos_etcd.put_back, dcos_etcd.plan_put_back):
            with pytest.raises(dcos_etcd.InvalidArgumentError, match="is inside"):
                function(path, prefix=iter(prefixes), delete_extra=True, **etcd_state.access)
    assert len(dcos_etcd.plan_put_back(path, prefix=["", "/app/"], **etcd_state.access)) == 1
    assert list_keys() == ["/app/new", "/apps/new", "/other/new"]

    assert put_back("/app/", "/apps/", "/app/").returncode == 0
    assert list_keys() == ["/app/a", "/other/new"]


def test_warns_about_endpoints_that_a_command_does_not_use(tmp_path):
    make_snapshot(tmp_path / "a.db", {"/a": "1"})

    assert "--endpoints is ignored" in call_main("keys", tmp_path / "a.db", "--endpoints=127.0.0.1:1").stderr
    # The value of the backup would pass for that of the cluster. The variable is in the settings of the job.
    refused = call_main("get", tmp_path / "a.db", "/a", "--endpoints=127.0.0.1:1")
    assert (refused.returncode, refused.stdout) == (2, "")
    assert call_main("get", tmp_path / "a.db", "/a", ETCDCTL_ENDPOINTS="127.0.0.1:1").returncode == 0
    assert "is ignored" in call_main("snapshot", "status", tmp_path / "a.db", "--endpoints=127.0.0.1:1").stderr


def test_get_prints_only_the_key_if_asked(tmp_path):
    make_snapshot(tmp_path / "a.db", {"/a": "secret"})

    assert call_main("get", tmp_path / "a.db", "/a", "--keys-only").stdout == "/a\n"
    assert "secret" not in call_main("get", tmp_path / "a.db", "/a", "--keys-only", "-w", "json").stdout
    assert call_main("get", tmp_path / "a.db", "/", "--prefix", "--keys-only", "--print-value-only").returncode == 2


def test_get_ignores_keys_only_for_the_value_or_history_of_one_key(tmp_path):
    make_snapshot(tmp_path / "a.db", {"/a": "value"})

    for flag in ("--print-value-only", "--history"):
        printed = call_main("get", tmp_path / "a.db", "/a", "--keys-only", flag)
        assert (printed.returncode, printed.stdout) == (0, call_main("get", tmp_path / "a.db", "/a", flag).stdout)
        assert "--keys-only is ignored" in printed.stderr
