"""The core writes the JSON lines of `keys`, `get` and `diff` exactly as all other JSON is written."""

import pytest

import dcos_etcd
from dcos_etcd import _core
from dcos_etcd._base.output.formats import dump_json
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main

EACH_CHARACTER = "".join(map(chr, [*range(0xD800), *range(0xE000, 0x10100)])).encode()
KEYS = {b"/a/plain": b'{"no":"object"}', b"/a/<\n>": EACH_CHARACTER, b"/a/\xff": b"\xfe", b"/a/empty": b""}


@pytest.fixture
def path(tmp_path):
    make_snapshot(tmp_path / "keys.db", KEYS)
    return tmp_path / "keys.db"


def read_entries(path):
    with dcos_etcd.open(path) as snapshot:
        return [(entry.key, entry.value, dict([*entry._asdict().items()][2:])) for entry in snapshot.range()]


@pytest.mark.parametrize(
    ("words", "describe"),
    [
        (["keys"], lambda value: {"size": len(value)}),
        (["get", "/a/", "--prefix"], lambda value: {"value": value}),
        (["get", "/a/", "--prefix", "--keys-only"], lambda _: {}),
    ],
)
def test_entries(path, words, describe):
    expected = [dump_json({"key": key, **fields, **describe(value)}) for key, value, fields in read_entries(path)]

    assert call_main(words[0], path, *words[1:], "--json").stdout.split("\n")[: len(KEYS)] == expected


def test_differences(path, tmp_path):
    make_snapshot(tmp_path / "other.db", {b"/z": b""})
    sides = [(key, fields | {"size": len(value), "value": value}) for key, value, fields in read_entries(path)]
    expected = [dump_json({"part": "keys", "key": key, "change": "removed", "a": a, "b": None}) for key, a in sides]

    done = call_main("diff", path, tmp_path / "other.db", "--values", "--json")

    assert done.stdout.split("\n")[: len(KEYS)] == expected


def test_the_whole_lines_before_a_failure_are_written():
    def fail(_fields):
        raise KeyboardInterrupt

    entries, written = [(b"a", b"text", 1, 1, 1, 0), (b"b", b"k8s\0", 1, 1, 1, 0)], []

    with pytest.raises(KeyboardInterrupt):
        _core.write_entries(entries, "value", fail, written.append)

    assert written == ['{"key":"a","create_revision":1,"mod_revision":1,"version":1,"lease":0,"value":"text"}\n']
