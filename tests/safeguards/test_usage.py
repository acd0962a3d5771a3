"""A command that changes data refuses a doubtful command line before it starts."""

import pytest

from support.command_line import call_main


@pytest.mark.parametrize(
    ("command", "cause"),
    [
        ("export a.db -", "can't go to standard output"),
        ("restore a.db --data-dir new --owner 4294967295", "the id is too large"),
        ("restore a.db --data-dir new --prefix=", "must not be empty"),
        ("restore a.db --root . --owner 1:1", "--owner needs --data-dir"),
        ("restore a.db --data-dir new --revision newest-but-one", "is not a revision"),
        ("revert a.db --revisions 2-3 secret/a configmap/b --dry-run", "of the same kinds"),
        ("backup new.db --containers etcd --endpoints http://127.0.0.1:1", "--endpoints cannot be used with"),
    ],
)
def test_a_doubtful_command_line_is_refused(tmp_path, monkeypatch, command, cause):
    monkeypatch.chdir(tmp_path)

    done = call_main(*command.split())

    assert (done.returncode, cause in done.stderr, list(tmp_path.iterdir())) == (2, True, []), done.stderr
