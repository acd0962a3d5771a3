"""Tests of restores that change the database, without an etcd server: arguments, reports and free space."""

from __future__ import annotations

import html
import subprocess
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, run_program
from support.faults.small_disk import mount_tmpfs
from support.needs import needs

MIB = 1 << 20


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    """A snapshot with the revisions 2 to 7: puts of `/a/1`, `/a/2` and `/b/1`, its deletion, and two puts of `/c`."""
    path = tmp_path / "made.db"
    make_snapshot(path, {"/a/1": "1", "/a/2": "2", "/b/1": ["3", None], "/c": ["5", "6"]})
    return path


@pytest.fixture
def plan_restore(snapshot: Path, tmp_path: Path) -> Callable[..., dcos_etcd.RestoreReport]:
    return lambda **options: dcos_etcd.restore(snapshot, data_dir=tmp_path / "m", **options, dry_run=True)


def test_prefixes_are_bytes_or_strings_or_lists_of_them(
    plan_restore: Callable[..., dcos_etcd.RestoreReport],
) -> None:
    for options, keys in (
        ({"prefix": "/a/"}, 2),
        ({"prefix": [b"/a/", "/c"]}, 3),
        ({"prefix": iter([memoryview(b"/a/")])}, 2),
        ({"exclude_prefix": bytearray(b"/a/")}, 1),
    ):
        rewritten = plan_restore(**options).rewritten
        assert rewritten is not None
        assert rewritten.keys == keys
    for argument in ("prefix", "exclude_prefix"):
        for wrong in (3, [b"/a", 3], [b"/a", [b"/b"]]):
            with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"^{argument}: .* is neither bytes nor str"):
                plan_restore(**{argument: wrong})


def test_token_contains_the_hash_of_the_snapshot(plan_restore: Callable[..., dcos_etcd.RestoreReport]) -> None:
    report = plan_restore(bump_revision=0)

    assert report.initial_cluster_token == f"etcd-cluster-{report.sha256}"
    assert plan_restore().initial_cluster_token.startswith(f"{report.initial_cluster_token}-")


# Reports and warnings


def test_all_report_formats_list_the_changes(snapshot: Path, tmp_path: Path) -> None:
    options = (f"--data-dir={tmp_path / 'm'}", "--revision=6", "--prefix=/a/", "--prefix=/c")
    done = call_main("restore", snapshot, *options, "--drop-leases", "--bump-revision=9")

    assert done.returncode == 0, done.stderr
    changes = [
        line.removeprefix("changed:").strip() for line in done.stdout.splitlines() if line.startswith("changed:")
    ]
    assert changes == [
        "go back to revision 6 (dropped versions: 1)",
        'keep keys that begin with "/a/" or "/c" (dropped versions: 2)',
        "drop all leases (leases: 0, versions with a lease: 0)",
        "raise the revision to 15, and mark everything up to it as compacted",
    ]
    report = dcos_etcd.restore(
        snapshot, data_dir=tmp_path / "n", revision=6, prefix=["/a/", "/c"], disable_auth=True, bump_revision=0
    )
    assert report.changes == (*changes[:2], "disable authentication (it was not enabled)")
    assert set(report.changes) < set(report.steps)
    shown = html.unescape(report._repr_html_())
    assert all(change in shown for change in report.changes)
    assert report.steps[0] not in shown


def test_rejects_a_bump_that_is_too_small(plan_restore: Callable[..., dcos_etcd.RestoreReport]) -> None:
    for by in (1, 2):
        message = f"up to 7, so raising the revision from 5 to {5 + by} is not enough.* Omit `bump_revision`"
        with pytest.raises(dcos_etcd.InvalidArgumentError, match=message):
            plan_restore(revision=5, bump_revision=by)

    report = plan_restore(revision=5, bump_revision=3)

    assert (report.bumped_revision, report.revision, report.warnings) == (8, 7, ())
    assert plan_restore(bump_revision=1).warnings == ()


def test_a_prefix_with_only_deleted_keys_is_a_risk(plan_restore: Callable[..., dcos_etcd.RestoreReport]) -> None:
    with pytest.raises(dcos_etcd.RiskError) as caught:
        plan_restore(revision=5, prefix=["/a/", "/b/", "/none"], bump_revision=0)

    deleted, unknown = caught.value.risks
    assert deleted.message.startswith('`prefix` "/b/" matches only deleted keys of ')
    assert unknown.message.startswith('`prefix` "/none" matches no live key of ')
    assert plan_restore(revision=4, prefix=["/a/", "/b/"]).warnings == ()


def test_warns_if_no_live_key_is_restored(plan_restore: Callable[..., dcos_etcd.RestoreReport]) -> None:
    report = plan_restore(revision=5, exclude_prefix="/a/", bump_revision=0)

    assert report.rewritten is not None
    assert (report.rewritten.keys, report.rewritten.versions) == (0, 2)
    assert report.warnings == ("no live key is restored: the options match none at revision 5",)


@pytest.mark.parametrize("dry_run", [True, False])
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"prefix": "zzz"}, r'`prefix` "zzz" matches no live key of .*made\.db at revision 7'),
        ({"prefix": ["/b/", "/x"]}, r'(?s)`prefix` "/b/" matches .*`prefix` "/x" matches no live key'),
        ({"prefix": "/c", "revision": 5}, r'`prefix` "/c" matches no live key of .* at revision 5'),
        ({"prefix": "/c", "exclude_prefix": "/c"}, r'`prefix` "/c" matches no live key'),
        ({"prefix": "z", "bump_revision": 0}, r'`prefix` "z" matches no live key'),
    ],
    ids=lambda value: str(value) if isinstance(value, dict) else "",
)
def test_rejects_prefixes_without_live_keys(
    snapshot: Path, tmp_path: Path, options: dict[str, Any], message: str, *, dry_run: bool
) -> None:
    data_dir = tmp_path / "m"
    (data_dir / "member" / "snap").mkdir(parents=True)
    (data_dir / "precious").write_text("old")

    with pytest.raises(dcos_etcd.RiskError, match=message):
        dcos_etcd.restore(snapshot, data_dir=data_dir, existing="discard", dry_run=dry_run, **options)

    assert sorted(path.name for path in tmp_path.iterdir()) == ["m", "made.db"]
    assert (data_dir / "precious").read_text() == "old"


@pytest.mark.parametrize("keys", [{}, {"/a": ["1", None]}], ids=["none", "deleted"])
def test_a_prefix_of_an_empty_snapshot_can_be_accepted(tmp_path: Path, keys: dict[str, Any]) -> None:
    make_snapshot(tmp_path / "empty.db", keys)

    report = dcos_etcd.restore(tmp_path / "empty.db", data_dir=tmp_path / "m", prefix="/b", accept="prefix-unmatched")

    assert report.rewritten is not None
    assert report.rewritten.keys == 0
    [accepted] = {*report.warnings} ^ {*dcos_etcd.verify(report.path).warnings}
    assert '`prefix` "/b" matches no live key' in accepted


# Free space


@pytest.fixture(scope="module")
def large_archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A small archive with a database of 40 MiB."""
    directory = tmp_path_factory.mktemp("large")
    make_snapshot(directory / "etcd_snapshot.db", {f"/{n}": bytes(MIB) for n in range(40)})
    # The archive has the format of the old DC/OS tool: the database is the only entry.
    subprocess.run(["tar", "-czf", "large.tar.gz", "etcd_snapshot.db"], cwd=directory, check=True)
    return directory / "large.tar.gz"


def read_content_size(large_archive: Path) -> int:
    """Returns the size of the archive's content in bytes: the database and its hash."""
    return dcos_etcd.verify(large_archive).database_size + 32


@needs("root")
def test_checks_free_space_for_the_decompressed_archive(
    large_archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    size = read_content_size(large_archive)
    needed = size + 2 * 64_000_000 + 4 * MIB
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    # A process that has ever had a private key keeps all temporary files in TMPDIR.
    with mount_tmpfs(tmp_path / "disk", f"{needed + 20 * MIB}") as disk, ProcessPoolExecutor(1) as fresh:
        archive = disk / "large.tar.gz"
        archive.write_bytes(large_archive.read_bytes())
        target = disk / "m"
        dcos_etcd.restore(archive, data_dir=target, dry_run=True)
        for dry_run in (False, True):
            with pytest.raises(dcos_etcd.NoDiskSpaceError) as caught:
                fresh.submit(dcos_etcd.restore, archive, data_dir=target, compact=True, dry_run=dry_run).result()
            assert caught.value.needed == needed + size
            assert str(caught.value.path) == str(target)
            assert [path.name for path in disk.iterdir()] == ["large.tar.gz"]

        # The archive and its temporary files are now on another file system, so there is enough space.
        report = dcos_etcd.restore(large_archive, data_dir=target, compact=True)
        assert report.rewritten is not None
        assert report.rewritten.keys == 40


@needs("root")
def test_decompresses_to_tmpdir_if_the_disk_is_too_small(
    large_archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    size = read_content_size(large_archive)
    with (
        mount_tmpfs(tmp_path / "disk", f"{size // 2}") as disk,
        mount_tmpfs(tmp_path / "tmp", f"{size * 3 // 2}") as temporary,
    ):
        archive = disk / "large.tar.gz"
        archive.write_bytes(large_archive.read_bytes())
        monkeypatch.setenv("TMPDIR", str(temporary))
        options: dict[str, Any] = {"data_dir": tmp_path / "m", "compact": True}

        # A dry run writes two temporary files to TMPDIR, each as large as the database.
        with pytest.raises(dcos_etcd.NoDiskSpaceError) as caught:
            dcos_etcd.restore(archive, **options, dry_run=True)
        assert (caught.value.needed, str(caught.value.path)) == (2 * size, str(temporary))
        report = dcos_etcd.restore(archive, **options)
        assert report.rewritten is not None

        monkeypatch.setenv("TMPDIR", str(disk))
        with pytest.raises(dcos_etcd.NoDiskSpaceError) as caught:
            dcos_etcd.restore(archive, **{**options, "data_dir": tmp_path / "n"})
        assert (caught.value.needed, str(caught.value.path)) == (size, str(disk))


def test_write_error_of_a_dry_run_names_the_directory(snapshot: Path, tmp_path: Path) -> None:
    program = (
        "import resource, sys, dcos_etcd\n"
        "resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096))\n"
        "try:\n"
        "    dcos_etcd.restore(sys.argv[1], data_dir=sys.argv[2], compact=True, dry_run=True)\n"
        "except OSError as error:\n"
        "    print(error.filename)\n"
    )
    done = run_program(program, snapshot, tmp_path / "m")

    assert done.stdout == f"{tmp_path}\n"
