"""What `recover` sends to the members, and that a changed byte stops it before the swap."""

import glob
import os
import random
import tempfile
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest

import dcos_etcd
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd._calls.waiting import pause
from dcos_etcd._cluster.fleet.hosts import Host
from dcos_etcd._cluster.recover import planning
from dcos_etcd._cluster.recover.export import ChosenData, export_snapshot
from support.command_line import call_main
from support.etcd.gateway import connect, put_op
from support.faults.agent_calls import answering, failing, intercept
from support.stores.age import KEYS
from support.waiting import TIMEOUT, wait_until

DAMAGING_AGENT = """
from dcos_etcd._cluster.recover import member

def restore(*arguments, restore=member.restore, **options):
    report = restore(*arguments, **options)
    if options["name"] == "m3":
        path = options["data_dir"] / "member/snap/db"
        content = bytearray(path.read_bytes())
        content[{position}] ^= 1
        path.write_bytes(content)
    return report

member.restore = restore
"""


def choose(path, file, **options):
    return export_snapshot(path, file, **options).run()


@pytest.mark.parametrize("kind", ["tar.zst", "tar.gz"])
def test_a_backup_is_sent_as_it_is_but_without_encryption_and_files(single, tmp_path, kind):
    secret, identity = tmp_path / "secret", KEYS[0].write(tmp_path / "identity")
    secret.write_bytes(random.Random(1).randbytes(100_000))
    sealed = {"recipients": KEYS[0].public, "include": secret}
    plain = dcos_etcd.backup(tmp_path / f"plain.{kind}", **single.cluster.access)
    with_files = dcos_etcd.backup(tmp_path / f"sealed.{kind}.age", **sealed, **single.cluster.access)

    with tempfile.NamedTemporaryFile() as first, tempfile.NamedTemporaryFile() as second:
        assert choose(plain.path, first).unpacked.database_fd() is None
        assert Path(first.name).read_bytes() == Path(plain.path).read_bytes()
        choose(with_files.path, second, identity=identity).pack()
        assert dcos_etcd.verify(second.name).manifest == replace(with_files.manifest, included=None)
        assert Path(second.name).stat().st_size < secret.stat().st_size

    single.put("later")
    assert single.plan(path=with_files.path, identity=identity).apply().outcome == "recovered"
    assert single.read() == ["live"]


def test_the_stream_shows_the_same_as_the_unpacked_database(single, tmp_path):
    gateway = connect(single.cluster)
    lease = gateway.grant_lease(1000)
    names = [f"/{folder}/{number}".encode() for folder in ("locks", "registry/events") for number in range(60)]
    gateway.transact([put_op(name, b"v" * 500, lease) for name in names])
    gateway.put(names[0], b"without a lease")
    gateway.call("kv/deleterange", {"key": "L2xvY2tzLzE="})  # /locks/1
    exports = []
    for name in ("streamed.tar.zst", "unpacked.db"):
        with tempfile.TemporaryFile() as file:
            exports.append(choose(dcos_etcd.backup(tmp_path / name, **single.cluster.access).path, file).export)

    streamed, unpacked = exports

    assert (len(streamed.holders), streamed.key_count) == (58, 120)
    assert [(one.prefix, one.count) for one in streamed.leased_keys] == [("/locks/", 58), ("/registry/events/", 60)]
    for field in ("holders", "leased_keys", "key_count", "needs", "revision", "database_size", "problems"):
        assert getattr(streamed, field) == getattr(unpacked, field)


def test_options_are_tried_without_packing_the_backup_again(single):
    with tempfile.TemporaryFile() as file:
        data = choose(single.backup, file, changes=Rewrite(compact=True))

        assert os.pread(data.pack().fileno(), 1 << 20, 0) == single.backup.read_bytes()


@pytest.mark.parametrize("source", ["snapshot", "member"])
def test_a_preview_packs_nothing_unless_space_is_short(single, tmp_path, source):
    snapshot = dcos_etcd.backup(tmp_path / "etcd.db", **single.cluster.access).path
    options = {"path": snapshot} if source == "snapshot" else {"from_member": "a"}

    with mock.patch.object(ChosenData, "pack", side_effect=AssertionError), mock.patch.object(Host, "fetch", None):
        preview = single.plan(dry_run=True, **options)
        data = snapshot if source == "snapshot" else "--from-member=a"
        done = call_main("recover", data, "--containers=a", "--dry-run")

    plan = single.plan(**options)
    assert (done.returncode, preview.risks, preview.lost_revisions) == (0, plan.risks, plan.lost_revisions)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="has no data"):
        preview.apply()
    without_archive = planning.WAL_SPACE + dcos_etcd.verify(snapshot).database_size
    with answering("survey", free_space=without_archive), single.refuses("not enough free space"):
        single.plan(dry_run=True, **options)


def test_a_plan_holds_its_data(single):
    plan = single.plan()
    single.backup.write_bytes(b"something else")

    assert (plan.apply().outcome, single.read()) == ("recovered", ["saved"])


def test_a_wrong_host_ends_the_reading_of_the_backup(single):
    def read_for_ever(*_arguments, **_options):
        pause(10 * TIMEOUT)

    with mock.patch.object(planning, "export_snapshot", read_for_ever), failing("survey"), single.refuses("has failed"):
        single.plan()


def test_a_changed_byte_in_the_sent_archive_stops_no_member(site):
    def send(host, chunk, offset, post=Host._post_chunk):
        changed = bytearray(chunk)
        changed[len(chunk) // 4] ^= 0xFF if (host.name, offset) == ("c", 0) else 0
        post(host, changed, offset)

    with mock.patch.object(Host, "_post_chunk", send), site.refuses("c: .*corrupt"):
        site.plan().apply()


@pytest.mark.parametrize("position", ["content.rindex(b'saved')", "4095"], ids=["value", "unused"])
def test_a_changed_byte_in_a_staged_database_stops_no_member(site, tmp_path, monkeypatch, position):
    (tmp_path / "sitecustomize.py").write_text(DAMAGING_AGENT.format(position=position))
    plan = site.plan()
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))

    with site.refuses("the new data differs"):
        plan.apply()


def is_open(path):
    for link in glob.glob("/proc/[0-9]*/fd/*"):  # noqa: PTH207 - Path.glob fails for a process that ends
        with suppress(OSError):
            if Path(link).readlink() == path:
                return True
    return False


@pytest.mark.parametrize(("max_idle", "stays_open"), [(10 * TIMEOUT, True), (0.01, False)])
def test_an_idle_agent_closes_the_surveyed_database(single, tmp_path, monkeypatch, max_idle, stays_open):
    code = f"from dcos_etcd._cluster import agent\nagent.MAX_IDLE = {max_idle}"
    (tmp_path / "sitecustomize.py").write_text(code)
    single.members[0].stop()
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))

    def look(send):
        survey = send()
        wait_until(lambda: is_open(single.members[0].data_dir / "member/snap/db") == stays_open)
        return survey

    with intercept("survey", look):
        assert single.plan().lost_revisions == 1


def test_each_phase_has_a_line_on_a_pipe(single):
    single.members[0].stop()

    done = call_main("recover", single.backup, "--containers=a", "--yes")

    steps = ["checking", "checking", "receiving", "staging", "stopping", "exchanging", "starting", "proving"]
    lines = [line for line in done.stderr.splitlines() if line.startswith(("backup: ", "a: "))]
    assert lines == ["backup: reading", *(f"a: {step}" for step in steps)]
    assert "then swap the data, and start etcd" in " ".join(done.stdout.split())
