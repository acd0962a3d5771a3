"""Salvages a member whose first WAL files were purged, so that only a backup can confirm its old values."""

import os
import random
import tempfile
from collections import Counter

import pytest

import dcos_etcd
from dcos_etcd._calls.risks import find_risks
from dcos_etcd._cluster.recover.export import export_member
from member.salvaging import erase_entry, salvage, served
from oracle.bbolt import PAGE_SIZE
from support.command_line import call_main
from support.etcd.member_history import History
from support.etcd.releases import find_etcd
from support.exports import pack

pytestmark = [pytest.mark.slow, pytest.mark.damages, pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")]

AGED_DIRECTORIES = int(os.environ.get("DCOS_ETCD_TEST_DIRECTORIES", "36"))


@pytest.fixture(scope="module")
def aged(tmp_path_factory):
    """The history of a member with a purged WAL, its last moment, and the directory of its backups."""
    backups = tmp_path_factory.mktemp("backups")
    history = History.record_aged(find_etcd("3.5"), backups)
    return history, history.moments[-1], backups


def read_rest(path, **options):
    """Returns the hash of all versions of the keys, the times of the leases, the users and the roles."""
    with dcos_etcd.open(path, **options) as snapshot:
        return snapshot.hash_kv(), {lease.id: lease.ttl for lease in snapshot.leases}, snapshot.users, snapshot.roles


def damage_page(history, dice):
    """Returns the last database with one page that is zeroed, overwritten or stale, or with one changed bit."""
    database = bytearray(history.moments[-1].database)
    at = dice.randrange(len(database.rstrip(b"\0")) // PAGE_SIZE) * PAGE_SIZE
    place = slice(at, at + PAGE_SIZE)
    older = (moment.database[place] for moment in reversed(history.moments))
    stale = next((page for page in older if page and page != database[place]), bytes(PAGE_SIZE))
    flipped = (int.from_bytes(database[place], "big") ^ 1 << dice.randrange(8 * PAGE_SIZE)).to_bytes(PAGE_SIZE, "big")
    database[place] = dice.choice([bytes(PAGE_SIZE), dice.randbytes(PAGE_SIZE), stale, flipped])
    return database


def judge_aged(aged, database, base, data_dir):
    """Returns what the report says, and what is true of its result."""
    history, moment, backups = aged
    how = base == "none" or backups / f"{base}.db"
    try:
        found, report = salvage(history.write(data_dir, database, history.wal_at(-1)), how)
    except dcos_etcd.SnapshotError:
        return "refused", ""
    if report.is_exact:
        (data_dir / "whole.db").write_bytes(moment.database)
        is_right = found == served(moment) and read_rest(data_dir, salvage=how) == read_rest(data_dir / "whole.db")
        return "exact", "right" if is_right else "wrong"
    said = "named loss" if report.missing_revisions or report.suspect_keys or report.uncertain_keys else "unchecked"
    named = {*report.suspect_keys, *report.uncertain_keys, *report.unchecked_keys}
    keys = found[1]
    wrong = {key for key in keys.keys() | moment.keys.keys() if keys.get(key) != moment.keys.get(key)}
    unnamed = {key for key in wrong if repr(key)[2:-1] not in named}
    if any(key in keys and (key not in moment.keys or keys[key].value != moment.keys[key].value) for key in unnamed):
        return said, "unnamed wrong value"
    if unnamed:
        return said, "unnamed other difference" if unnamed & keys.keys() else "unnamed missing key"
    return said, "wrong keys named" if wrong else "right"


@pytest.mark.parametrize("base", ["none", "old", "recent"])
def test_only_the_right_data_of_an_aged_member_is_called_exact(base, aged, tmp_path):
    seeds = range(["none", "old", "recent"].index(base), AGED_DIRECTORIES, 3)

    outcomes = {
        seed: judge_aged(aged, damage_page(aged[0], random.Random(seed)), base, tmp_path / "etcd") for seed in seeds
    }

    print(base, sorted(Counter(outcomes.values()).items()))  # noqa: T201 (the result of a long run)
    assert [seed for seed, outcome in outcomes.items() if outcome == ("exact", "wrong")] == []
    assert any(said == "exact" for said, _ in outcomes.values()) == (base == "recent")


def find_old_entry(aged):
    """Returns a large entry that both backups have, and that no later request has changed."""
    history, moment, _ = aged
    entries = (entry for entry in moment.keys.values() if entry.mod_revision < history.moments[10].revision)
    return next(entry for entry in entries if len(entry.value) == 8000)


def change_value(database, entry):
    middle = entry.value[4000:4016]
    assert middle in database
    return database.replace(middle, middle[::-1])


def test_values_that_nothing_has_checked_are_counted_and_named(aged, tmp_path):
    history, moment, backups = aged
    data_dir = history.write(tmp_path, moment.database, history.wal_at(-1))
    before_wal, after_backup = (history.moments[at].revision for at in (19, 15))
    old = sorted(key.decode() for key, entry in moment.keys.items() if entry.mod_revision <= before_wal)

    (found, report), (_, with_backup) = salvage(data_dir), salvage(data_dir, backups / "old.db")

    assert (found, report.way, report.is_complete, report.is_exact) == (served(moment), "last-commit", True, False)
    assert (list(report.unchecked_keys), report.unchecked_count, report.suspect_keys) == (old, len(old), ())
    assert list(with_backup.unchecked_keys) == [k for k in old if moment.keys[k.encode()].mod_revision > after_backup]
    warning = call_main("keys", data_dir, "--salvage").stderr
    assert f"keys whose values nothing has checked ({len(old)}): {old[0]}, " in warning
    assert "leases, users and roles are unchecked" in warning


@pytest.mark.parametrize("base", ["old", "recent"])
def test_a_backup_corrects_a_value_and_a_role(base, aged, tmp_path):
    history, moment, backups = aged
    (tmp_path / "whole.db").write_bytes(moment.database)
    for damaged in (change_value(moment.database, find_old_entry(aged)), moment.database.replace(b"/bob/", b"/rob/")):
        data_dir = history.write(tmp_path / "etcd", damaged, history.wal_at(-1))

        found, report = salvage(data_dir, backups / f"{base}.db")

        assert (found, report.is_exact) == (served(moment), base == "recent")
        assert read_rest(data_dir, salvage=backups / f"{base}.db") == read_rest(tmp_path / "whole.db")
        assert read_rest(data_dir, salvage=True) != read_rest(tmp_path / "whole.db")


def test_a_backup_from_before_the_wal_supplies_a_lost_key(aged, tmp_path):
    history, moment, backups = aged
    entry = find_old_entry(aged)
    data_dir = history.write(tmp_path, erase_entry(moment.database, entry), history.wal_at(-1))

    (_, keys, _), report = salvage(data_dir, backups / "old.db")

    assert (keys[entry.key], report.is_exact) == (entry, False)
    assert entry.key.decode() in report.uncertain_keys
    assert entry.key not in salvage(data_dir)[0][1]


def test_the_wal_is_not_added_to_an_export_without_a_raft_index(aged, tmp_path):
    history, moment, _ = aged
    data_dir = history.write(tmp_path / "etcd", moment.database, history.wal_at(-1))
    with (tmp_path / "base").open("wb") as base:
        pack(export_member(data_dir, base, salvage=True))

    found, report = salvage(data_dir, tmp_path / "base")

    assert (found, report.is_exact) == (served(moment), False)
    assert "does not name its raft index" in report.doubts[-1]


def test_a_key_that_differs_from_the_wal_is_named(aged, tmp_path):
    history, moment, _ = aged
    large = (entry for entry in moment.keys.values() if len(entry.value) == 8000 and not entry.lease)
    suspects = 0
    for entry in sorted(large, key=lambda entry: entry.mod_revision)[-4:]:
        (_, changed), (found, lost) = (
            salvage(history.write(tmp_path, damage(moment.database, entry), history.wal_at(-1)))
            for damage in (change_value, erase_entry)
        )

        # A put with a condition may not have happened, so its key is only unchecked.
        assert entry.key.decode() in changed.unchecked_keys
        assert changed.suspect_keys in ((), (entry.key.decode(),))
        assert found[1].get(entry.key) != entry
        suspects += entry.key.decode() in set(changed.suspect_keys) & set(lost.suspect_keys)
    assert suspects > 0


def test_the_report_of_a_salvage_is_either_a_warning_or_a_risk(aged, tmp_path):
    history, moment, _ = aged
    data_dir = history.write(tmp_path / "etcd", moment.database, history.wal_at(-1))
    with tempfile.TemporaryFile() as target:
        export = pack(export_member(data_dir, target, salvage=True))

    [report] = [problem for problem in find_risks(export.problems) if "was salvaged" in problem.message]

    assert (report.id, report.severity) == (
        ("salvaged", "note") if export.salvage.is_exact else ("salvage-inexact", "risk")
    )
