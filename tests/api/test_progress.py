from __future__ import annotations

import io
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd._calls.progress import open_progress
from dcos_etcd.models import Progress


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize("progress", [None, False])
def test_without_progress_there_is_no_callback(progress: bool | None) -> None:  # noqa: FBT001
    with open_progress(progress) as callback:
        assert callback is None


def test_a_function_is_called_with_progress_events() -> None:
    events: list[Progress] = []

    with open_progress(events.append) as callback:
        assert callback is not None
        callback("read", 1, None)
        callback("read", 2, 2)

    assert events == [Progress(stage="read", done=1, total=None), Progress(stage="read", done=2, total=2)]


def replace_stderr_with_terminal(monkeypatch: pytest.MonkeyPatch) -> Terminal:
    """Replace stderr with a terminal. This is not a fixture, because pytest restores stderr after the fixtures."""
    terminal = Terminal()
    monkeypatch.setattr("sys.stderr", terminal)
    monkeypatch.setenv("TERM", "xterm")
    return terminal


@pytest.mark.parametrize("stderr", [io.StringIO(), None])
def test_no_bar_is_drawn_without_a_terminal(monkeypatch: pytest.MonkeyPatch, stderr: io.StringIO | None) -> None:
    monkeypatch.setattr("sys.stderr", stderr)

    with open_progress(True) as callback:
        assert callback is None


def test_a_bar_is_drawn_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = replace_stderr_with_terminal(monkeypatch)

    with open_progress(True) as callback:
        assert callback is not None
        callback("receive", 0, 1000)
        assert not terminal.getvalue(), "fast calls show no progress"
        monkeypatch.setattr("dcos_etcd._calls.progress._DELAY_SECONDS", 0)
        callback("receive", 500, 1000)
        callback("check", 1000, 1000)

    assert "receiving" in terminal.getvalue()
    assert "checking" in terminal.getvalue()


def test_an_invalid_progress_argument_is_rejected_before_the_file_is_opened(tmp_path: Path) -> None:
    untyped: Any = 3
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="progress: 3 is neither a bool nor callable"):
        dcos_etcd.verify(tmp_path / "absent.tar.gz", progress=untyped)
