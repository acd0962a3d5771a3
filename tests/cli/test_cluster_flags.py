from __future__ import annotations

import argparse
import subprocess
from typing import Any

import pytest

from dcos_etcd import cli
from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import read_connection
from dcos_etcd.models import Tls
from support.command_line import run
from support.fake_api import FakeApiFunction


def parse_cluster_flags(arguments: list[str], **environment: str) -> dict[str, Any]:
    parser = argparse.ArgumentParser()
    shared.add_cluster_flags(parser)
    return read_connection(parser.parse_args(arguments), environment)


def test_defaults_match_etcdctl() -> None:
    assert parse_cluster_flags([]) == {"tls": None, "user": None, "dial_timeout": 2.0, "command_timeout": 5.0}


def test_endpoints_can_be_lists_and_repeated() -> None:
    given = parse_cluster_flags(["--endpoints", "http://a:2379, http://b:2379,", "--endpoints=http://c:2379"])

    assert given["endpoints"] == ["http://a:2379", "http://b:2379", "http://c:2379"]


def test_reads_etcdctl_variables() -> None:
    given = parse_cluster_flags(
        [],
        ETCDCTL_ENDPOINTS="https://a:2379,https://b:2379",
        ETCDCTL_CACERT="ca.pem",
        ETCDCTL_CERT="c.pem",
        ETCDCTL_KEY="c.key",
        ETCDCTL_USER="root",
        ETCDCTL_PASSWORD="secret",
        ETCDCTL_DIAL_TIMEOUT="1s",
        ETCDCTL_COMMAND_TIMEOUT="1m",
    )

    assert given == {
        "endpoints": ["https://a:2379", "https://b:2379"],
        "tls": Tls(cacert="ca.pem", cert="c.pem", key="c.key"),
        "user": ("root", "secret"),
        "dial_timeout": 1.0,
        "command_timeout": 60.0,
    }


def test_flag_overrides_variable() -> None:
    given = parse_cluster_flags(
        ["--endpoints", "http://flag:2379", "--dial-timeout", "3s"],
        ETCDCTL_ENDPOINTS="http://variable:2379",
        ETCDCTL_DIAL_TIMEOUT="9s",
    )

    assert (given["endpoints"], given["dial_timeout"]) == (["http://flag:2379"], 3.0)


def test_password_can_contain_colons() -> None:
    assert parse_cluster_flags(["--user", "root:a:b"])["user"] == ("root", "a:b")
    assert parse_cluster_flags(["--user", "root:"])["user"] == ("root", "")
    assert parse_cluster_flags(["--user", "a:b", "--password", "c"])["user"] == ("a:b", "c")


def test_an_empty_password_flag_is_ignored() -> None:
    assert parse_cluster_flags(["--user", "root:secret", "--password", ""])["user"] == ("root", "secret")


def test_rejects_unsupported_variables() -> None:
    for variable, value in (
        ("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "perhaps"),
        ("ETCDCTL_DISCOVERY_SRV", "example.org"),
        ("ETCDCTL_DISCOVERY_SRV_NAME", "etcd"),
        ("ETCDCTL_API", "2"),
        ("ETCDCTL_DIAL_TIMEOUT", "5"),
    ):
        with pytest.raises(UsageError, match=variable):
            parse_cluster_flags([], **{variable: value})


def test_ignores_a_token_with_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    assert parse_cluster_flags([], ETCDCTL_AUTH_JWT_TOKEN="secret") == parse_cluster_flags([])

    [warning] = capsys.readouterr().err.splitlines()
    assert "warning: ETCDCTL_AUTH_JWT_TOKEN is ignored" in warning
    assert "secret" not in warning


def test_accepts_unsupported_variables_with_default_value() -> None:
    for variable, value in (
        ("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "false"),
        ("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", ""),
        ("ETCDCTL_INSECURE_TRANSPORT", "true"),
        ("ETCDCTL_API", "3"),
    ):
        assert parse_cluster_flags([], **{variable: value}) == parse_cluster_flags([])


def test_accepts_cluster_flags_before_the_command(backup: FakeApiFunction) -> None:
    arguments = ["--endpoints", "http://a:2379", "--dial-timeout=1s", "backup", "x", "--endpoints", "http://b:2379"]

    assert cli.main(arguments) == 0
    assert backup.options["endpoints"] == ["http://a:2379", "http://b:2379"]
    assert backup.options["dial_timeout"] == 1.0


def test_missing_password_without_terminal_is_an_error() -> None:
    # `start_new_session` detaches the process from the terminal of the test run.
    result = run("backup", "x", "--user", "root", stdin=subprocess.DEVNULL, start_new_session=True)

    assert result.returncode == 2
    assert result.stderr.splitlines()[0] == (
        "dcos-etcdctl: error: no password for user 'root', and no terminal to ask for it"
    )
