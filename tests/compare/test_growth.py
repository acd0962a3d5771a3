"""Tests the sums of a comparison, and the prefixes that `stats` chooses."""

import pytest
lazy from matplotlib.figure import Figure

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.needs import needs


def compare(directory, a, b, **options):
    for name, keys in (("a.db", a), ("b.db", b)):
        make_snapshot(directory / name, keys)
    return dcos_etcd.compare(directory / "a.db", directory / "b.db", ignore_rewritten=True, **options)


def list_sums(comparison):
    return [(one.kind or one.prefix, one.added, one.removed, one.changed, one.size_change) for one in comparison.growth]


def test_all_differences_are_summed_by_prefix(tmp_path):
    a = {"/app/a": "1", "/app/b": "1", "/old/x": "x" * 50, "same": "1"}
    b = {"/app/a": "1234", "/app/b": "1", "/app/c/d": "x" * 100, "flat": "1", "same": "1"}

    sums = list_sums(compare(tmp_path, a, b, limit=1))

    assert sums == [(b"/app/", 1, 0, 1, 111), (b"/old/", 0, 1, 0, -56), (b"", 1, 0, 0, 5)]


def test_a_prefix_with_nearly_all_of_the_change_is_divided(tmp_path):
    b = {"/app/one/a": "x" * 2000, "/app/two/a": "x" * 1000, "/tiny/a": ""}

    assert [name for name, *_ in list_sums(compare(tmp_path, {}, b))] == [b"/app/one/", b"/app/two/", b"/tiny/"]


def test_kubernetes_is_summed_by_kind(tmp_path):
    b = {f"/registry/pods/{namespace}/web": "x" * 1000 for namespace in ("shop", "blog")}
    b |= {"/registry/example.com/widgets/shop/w": "x" * 100, "/registry/minions/node-1": "x" * 10}

    sums = list_sums(compare(tmp_path, {}, b))

    assert [one[:2] for one in sums] == [("pods", 2), ("widgets.example.com", 1), ("nodes", 1)]


def test_many_prefixes_lose_no_key(tmp_path):
    b = {f"/users/{number}/name": "x" for number in range(10_100)}

    assert list_sums(compare(tmp_path, {}, b)) == [(b"/users/", len(b), 0, 0, sum(len(key) + 1 for key in b))]


@needs("programs")
def test_the_sums_are_printed_and_drawn(tmp_path):
    comparison = compare(tmp_path, {"/old/a": "x" * 494}, {f"/p{number:02}/a": "x" * 94 for number in range(14)})

    axes = comparison.plot(Figure().subplots())

    assert ["/old/", "0", "1", "0", "-500", "B"] in map(str.split, str(comparison).splitlines())
    assert [bar.get_width() for bar in axes.patches if bar.get_width()] == [*[100] * 11, 300, 500]
    assert len(comparison.to_pandas("growth")) == 15


@pytest.mark.parametrize(
    ("keys", "prefixes"),
    [
        (["/registry/pods/a/1", "/registry/secrets/a/1"], [b"", b"/registry/pods/", b"/registry/secrets/"]),
        (["/registry/1", "/registry/2"], [b"", b"/registry/"]),
    ],
)
def test_stats_divides_a_prefix_with_nearly_all_bytes(tmp_path, keys, prefixes):
    make_snapshot(tmp_path / "etcd.db", {"compact_rev_key": "5"} | dict.fromkeys(keys, "x" * 1000))

    with dcos_etcd.open(tmp_path / "etcd.db") as snapshot:
        assert sorted(group.prefix for group in snapshot.stats().prefixes) == prefixes
