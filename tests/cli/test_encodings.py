"""Tests of output that stdout can't encode, and of a closed stdout."""

from __future__ import annotations

import io
import itertools
import json
import subprocess
import sys
from contextlib import redirect_stdout
from pathlib import Path

import pytest

from dcos_etcd import cli
from dcos_etcd._base.output.formats import dump_json, escape_bytes, escape_line
from dcos_etcd.testing import make_snapshot

KEYS: dict[str | bytes, str | bytes] = {
    "plain": "x",
    "\u00e9": "\u65e5\u672c",
    "\u65e5": "y",
    "\U0001f600": "z",
    b"\xff": b"\xfe",
}


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    path = tmp_path / "etcd.db"
    make_snapshot(path, KEYS)
    return path


@pytest.mark.parametrize("charset", ["ascii", "latin-1", "utf-8"])
def test_lists_all_keys_with_any_stdout_charset(
    snapshot: Path, charset: str, capfd: pytest.CaptureFixture[str]
) -> None:
    def read_output(*arguments: str) -> list[str]:
        with redirect_stdout(io.TextIOWrapper(io.BytesIO(), encoding=charset)) as stdout:
            assert cli.main(arguments) == 0
        assert capfd.readouterr().err == ""
        stdout.seek(0)
        return stdout.read().splitlines()

    table = read_output("keys", str(snapshot), "-w", "simple")
    rows = [json.loads(line) for line in read_output("keys", str(snapshot), "-w", "json")]
    [entry] = map(json.loads, read_output("get", str(snapshot), "\u00e9", "-w", "json"))

    assert len(table) == len(KEYS)
    assert [row.get("key") for row in rows] == ["plain", "\u00e9", "\u65e5", "\U0001f600", None]
    assert rows[-1]["key_base64"] == "/w=="
    assert (entry["key"], entry["value"]) == ("\u00e9", "\u65e5\u672c")
    assert "\U0001f600" in table


def test_get_ignores_closed_stdout(snapshot: Path) -> None:
    program = f"'{sys.executable}' -m dcos_etcd get '{snapshot}' plain --print-value-only >&-"
    done = subprocess.run(["bash", "-c", program], capture_output=True, timeout=60, check=False)

    assert (done.returncode, done.stderr) == (0, b"")


def test_json_escapes_all_characters_that_tables_escape() -> None:
    for letter in map(chr, range(0x10000)):
        written = dump_json(letter)
        assert json.loads(written) == letter
        if letter != escape_line(letter):
            assert letter not in written


def test_different_keys_are_escaped_differently() -> None:
    pieces = ("k", "\\", "x1b", "\x1b", "n", "\n", "u2028", "\u2028", "base64:", "/w==")
    texts = {"".join(some) for count in range(5) for some in itertools.product(pieces, repeat=count)}
    keys = [text.encode() for text in texts] + [b"\xff", b"\xff\\", b"k\xff"]

    assert len({escape_bytes(key) for key in keys}) == len(keys)
    assert all(escape_bytes(key).isprintable() for key in keys)
    assert [escape_bytes(key) for key in (b"k\x1b", b"k\\x1b", b"\\\x1b")] == [
        "k\\x1b",
        "k\\\\x1b",
        "\\\\\\x1b",
    ]
    assert [escape_bytes(key) for key in (b"\xff", b"base64:/w==")] == [
        "base64:/w==",
        "base64:YmFzZTY0Oi93PT0=",
    ]


@pytest.mark.parametrize("key", ["/calico/ready", "a b", "C:\\dir", "^\\d+$", "\\", "\u65e5", "x-base64:", "k\\x1"])
def test_printable_keys_are_not_escaped(key: str) -> None:
    assert escape_bytes(key.encode()) == key
