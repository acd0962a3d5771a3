"""Restores the recorded cluster, so that it uses its revisions again for other changes."""

from __future__ import annotations

import json
import shutil
import time
from pathlib import Path
from typing import Any

import dcos_etcd
from dcos_etcd.testing import Member
from record.soak.audit import Answer, to_time
from record.soak.history import History, fingerprint, read_entries
from record.soak.system import FaultySystem
from support.command_line import call_main
from support.etcd.gateway import hash_members, wait_until_writes_are_applied
from support.stores.selections import Selection
from support.waiting import wait_for_next_second

EXACT = "--bump-revision=0"
DROP_LEASES = "--drop-leases"


def restore_cluster(system: FaultySystem, *, is_stopped: bool = False) -> str:
    """Restores two members, and the third one when the others are recorded. Returns the arguments, for the log."""
    cluster, audit, dice = system.cluster, system.audit, system.dice
    if not is_stopped:
        system.stop()
    selection = choose_selection(system)
    is_fixed = selection.at or isinstance(selection.revision, int)
    if not is_fixed or dice.random() < 0.5:
        system.close()
    excluded = dice.choice((None, None, "/1", "/constant"))
    # Each history gets revisions above those of all earlier ones, or a restore would refuse.
    bump = f"--bump-revision={100_000 + max(one.revision for one in audit.histories)}"
    flags = [bump if dice.random() < 0.3 else EXACT, *([DROP_LEASES] if dice.random() < 0.3 else ())]
    flags += [f"--exclude-prefix={excluded}", "--accept=prefix-unmatched"] if excluded else []
    if selection.path != audit.repository:
        flags, excluded = [EXACT], None
    answer = audit.ask(selection)
    assert isinstance(answer, Answer), answer
    with selection.open() as snapshot:
        entries = [it for it in read_entries(snapshot) if not (excluded and it.key.startswith(excluded.encode()))]
    expected = fingerprint(it._replace(lease=0) if DROP_LEASES in flags else it for it in entries)

    *early, late = dice.sample(cluster.members, len(cluster.members))
    report, second_report = (restore_member(member, selection, flags) for member in early)
    assert report["cluster_id"] == second_report["cluster_id"], selection
    # No second belongs to both histories.
    wait_for_next_second()
    history = History(inherited=report["bumped_revision"] or answer.revision)
    audit.histories[-1].ended_at = history.started_at
    audit.histories.append(history)
    system.start_without(late)
    audit.expect(history.fingerprints[history.inherited] == expected, f"{selection} {flags} has restored other data")
    if excluded or DROP_LEASES in flags:
        history.observe_past(system.gateway)
    system.wait_until_recorded(repair=False)

    # The newest data is now that of the new cluster, so the first report names the data.
    if selection.path == audit.repository and not is_fixed:
        warning = "".join(one for one in report["warnings"] if "for the other members" in one)
        # If the latest revision is that of a backup, the report has its path.
        [selection] = selection.find_advice(warning) or [Selection(Path(report["path"]))]
        assert selection.revision or not report["has_recorded_changes"], warning
    late_report = restore_member(late, selection, flags)
    assert late_report["cluster_id"] == report["cluster_id"], f"{selection} {flags}:\n{report}\n{late_report}"
    system.repair()
    wait_until_writes_are_applied(cluster)
    assert len(hash_members(cluster, history.revision)) == 1
    return " ".join([*selection.arguments(), *flags])


def choose_selection(system: FaultySystem) -> Selection:
    """Takes the kinds of selection in turn, beginning with a random one."""
    repository, ranges, dice = system.audit.repository, system.audit.list_ranges(), system.dice
    newest = max(ranges, key=lambda one: one.seconds[-1])
    seconds = [second for second in dice.choice((newest, dice.choice(ranges))).seconds if second < time.time()]
    selections = [
        Selection(repository, at=to_time(dice.choice(seconds))),
        Selection(repository, revision=dice.choice(newest.revisions)),
        Selection(repository, revision="latest"),
        Selection(repository),
        Selection(dcos_etcd.Repository(repository).list().snapshots[-1].path),
    ]
    system.restore_kind += 1
    return selections[system.restore_kind % len(selections)]


def restore_member(member: Member, selection: Selection, flags: list[str]) -> dict[str, Any]:
    """Replaces the data directory of a stopped member. Returns the report."""
    shutil.rmtree(member.data_dir)
    own_flags = [flag for flag in member.restore_flags if not flag.startswith("--initial-cluster-token")]
    restored = call_main("restore", *selection.arguments(), *own_flags, *flags, "-w", "json")
    assert restored.returncode == 0, restored.stderr
    return json.loads(restored.stdout)
