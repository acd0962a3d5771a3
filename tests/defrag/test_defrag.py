"""Tests `defrag` on real clusters: its order, its refusals, and that it can be repeated after a kill."""

import asyncio
import json
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

import dcos_etcd
from dcos_etcd import _core, aio
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import run_raw
from dcos_etcd._cluster.defrag.cluster import Cluster
from dcos_etcd._machine.data_dir import WAL_SEGMENT
from dcos_etcd.testing import CommandFailedError
from support.command_line import call_main, cluster_flags
from support.etcd.background_writer import BackgroundWriter
from support.etcd.diagnosing import ALLOW_EARLY_RECONFIG, LONG_TIMEOUT_FLAGS
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.gateway import connect, hash_members, open_connection, wait_until_writes_are_applied
from support.etcd.recording import record
from support.etcd.releases import LINES, prefer
from support.faults.faulty_servers import LoadBalancer, TcpProxy
from support.faults.small_disk import mount_tmpfs
from support.needs import needs
from support.processes import pause_process
from support.stores.backups import save
from support.waiting import wait_until

LARGE = b"x" * 1_000_000
QUOTA = 8 << 20
VERSIONS = {"/app/large": [LARGE] * 10}
PATIENT = {"dial_timeout": 60, "command_timeout": 60}


@pytest.fixture
def start(etcd_cluster):
    def start(members=1, version=None, *flags, **options):
        timing = QUICK_START if members == 1 else STABLE_LEADER
        cluster = etcd_cluster(members, version, extra_args=[*timing, *ALLOW_EARLY_RECONFIG, *flags], **options)
        cluster.start()
        return cluster

    return start


def defrag(cluster, *flags):
    return call_main("defrag", *cluster_flags(cluster.access), *LONG_TIMEOUT_FLAGS, *flags)


def start_full(etcd_cluster, members, version, keys, **options):
    """Starts a cluster whose keys exceed its quota. The first write raises the alarm."""
    flags = [*(QUICK_START if members == 1 else STABLE_LEADER), f"--quota-backend-bytes={QUOTA}"]
    cluster = etcd_cluster(members, version, extra_args=flags, **options)
    cluster.restore(keys)
    cluster.start()
    with pytest.raises(CommandFailedError, match="space exceeded"):
        cluster.etcdctl("put", "/app/new", "value")
    return cluster


def write_versions(cluster, count=6):
    gateway = connect(cluster)
    return [gateway.put(b"/app/large", LARGE) for _ in range(count)][-1]


@pytest.mark.slow_with_older_etcd
@pytest.mark.parametrize("version", LINES)
def test_all_members_shrink_while_a_client_writes(version, start):
    cluster, events = start(3, version), []
    write_versions(cluster)
    wait_until_writes_are_applied(cluster)
    for endpoint in cluster.endpoints:
        # The size that etcd reports lacks the open batch of writes, which this request commits.
        connect(cluster, endpoint).call("maintenance/hash")
    leader = cluster.leader()

    with BackgroundWriter(cluster, value_len=1) as writer:
        report = dcos_etcd.defrag(compact=True, progress=events.append, **cluster.access | PATIENT)
        writer.wait_for_write()

    followers = sorted(one.name for one in cluster.members if one is not leader)
    steps = [(name, "defragmenting") for name in followers]
    steps += [(leader.name, "passing on the lead"), (leader.name, "defragmenting")]
    assert [(one.member, one.step) for one in events] == [(None, "checking"), (None, "compacting"), *steps]
    assert [one.size - one.size_after > 3_000_000 for one in report.members] == [True] * 3
    assert {one.quota for one in report.members} == {2 << 30}
    wait_until_writes_are_applied(cluster)
    assert (cluster.leader() is leader, len(hash_members(cluster)), report.ok) == (False, 1, True)


@pytest.mark.parametrize("version", LINES)
def test_a_full_database_takes_writes_again(version, etcd_cluster):
    cluster = start_full(etcd_cluster, 1, version, VERSIONS, tls=True)

    plan, kept, done = (defrag(cluster, *flags) for flags in (["--dry-run"], ["-y"], ["-y", "--compact", "--json"]))

    assert (plan.returncode, "8.4 MB" in plan.stdout, "nothing was changed" in plan.stdout) == (0, True, True)
    assert "would free up to 9." in plan.stdout + plan.stderr
    assert (kept.returncode, "repeat this with --compact" in kept.stdout) == (1, True), kept.stdout + kept.stderr
    assert (done.returncode, json.loads(done.stdout)["report"]["alarm"]) == (0, "cleared")
    cluster.put("/app/new", "value")


def test_the_alarm_stays_if_live_keys_fill_the_quota(etcd_cluster):
    keys = {"/app/small/a": "value"} | {f"/app/large/{number}": LARGE for number in range(10)}
    cluster = start_full(etcd_cluster, 1, prefer("3.5"), keys)

    report = asyncio.run(aio.defrag(compact=True, **cluster.access | PATIENT))

    assert (report.ok, report.alarm, len(connect(cluster).list_alarms())) == (False, "active", 1)
    assert [prefix for prefix, _ in report.largest_prefixes] == ["/app/large/", "/app/small/"]
    assert "--quota-backend-bytes" in report.advice
    assert not any("would free" in text for text in dcos_etcd.defrag(dry_run=True, **cluster.access | PATIENT).warnings)


def test_a_member_with_little_to_gain_is_skipped(start):
    cluster = start()
    write_versions(cluster)

    actions = [
        dcos_etcd.defrag(min_gain=gain, compact=compact, **cluster.access | PATIENT).members[0].action
        for gain, compact in (("1 GB", False), ("1 GB", True), (0, False))
    ]

    assert actions == ["little-gain", "little-gain", "defragment"]


def test_a_kill_at_each_step_is_ended_by_the_same_command(etcd_cluster):
    cluster = start_full(etcd_cluster, 3, None, VERSIONS)
    keys = connect(cluster).read_keys()
    flags = [*cluster_flags(cluster.access), *LONG_TIMEOUT_FLAGS, "--compact", "--yes"]

    for count in range(1, 7):
        with subprocess.Popen([sys.executable, "-m", "dcos_etcd", "defrag", *flags], stderr=subprocess.PIPE) as process:
            assert all(b": " in process.stderr.readline() for _ in range(count))
            process.send_signal(signal.SIGKILL)
    done = defrag(cluster, "--compact", "--yes")

    assert (done.returncode, connect(cluster).list_alarms(), connect(cluster).read_keys()) == (0, set(), keys)
    wait_until_writes_are_applied(cluster)
    assert len(hash_members(cluster)) == 1


def test_it_stops_when_a_member_is_down(start, monkeypatch):
    cluster = start(3)
    revision = write_versions(cluster, 2)
    first, second = sorted((one for one in cluster.members if one is not cluster.leader()), key=lambda one: one.name)

    run = Cluster.run

    def run_and_fail(self, member, *request):
        run(self, member, *request)
        second.kill()

    monkeypatch.setattr(Cluster, "run", run_and_fail)
    monkeypatch.setattr("dcos_etcd._cluster.defrag.run._SETTLE_TIME", 1)

    with pytest.raises(dcos_etcd.DefragError, match=f"{second.name} does not serve.*so far: {first.name};"):
        dcos_etcd.defrag(**cluster.access | PATIENT)
    done = defrag(cluster, "--compact", "--yes")

    assert (done.returncode, f"member {second.name}" in done.stderr, "nothing was changed" in done.stderr) == (
        1,
        True,
        True,
    )
    assert connect(cluster, first.client_url).read_keys(revision - 1)


def test_a_learner_is_skipped(start):
    cluster = start(1, prefer("3.5"))
    learner = cluster.add_member(learner=True)

    report = dcos_etcd.defrag(cluster.endpoints[0], **PATIENT)

    assert {one.name: one.action for one in report.members} == {"m1": "defragment", learner.name: "learner"}
    assert any("no learner" in one for one in report.warnings)


@pytest.mark.parametrize("version", ["3.4", "3.6"])
def test_a_user_without_the_role_root_compacts_nothing(version, start):
    cluster = start(1, version, auth=True)
    revision = write_versions(cluster, 2)
    cluster.etcdctl("user", "add", "app:secret")

    done = call_main("defrag", f"--endpoints={cluster.endpoints[0]}", "--user=app:secret", "--compact", "--yes")

    assert (done.returncode, "role root" in done.stderr) == (1, True), done.stderr
    assert connect(cluster).read_keys(revision - 1)
    assert defrag(cluster, "--compact", "--yes").returncode == 0


@pytest.mark.etcd(version="3.5.1")
def test_a_release_that_can_lose_data_is_refused(etcd):
    done = defrag(etcd, "--yes")

    assert (done.returncode, "3.5.1; upgrade" in done.stderr) == (1, True)


@needs("root")
@pytest.mark.parametrize("flags", [[], ["--compact"]])
def test_a_disk_without_room_is_refused_before_any_change(flags, start, tmp_path):
    with mount_tmpfs(tmp_path / "small", "170m") as disk:
        cluster = start(directory=disk)
        revision = write_versions(cluster, 2)
        done = defrag(cluster, "--yes", *flags)
        old_keys = connect(cluster).read_keys(revision - 1)
        cluster.close()

    assert (done.returncode, "the disk of m1 has" in done.stderr, bool(old_keys)) == (1, True, True), done.stderr


def test_a_compaction_waits_for_the_recorder(start, tmp_path):
    cluster, repository = start(), tmp_path / "repo"
    with record(repository, cluster.endpoints) as recorder:
        recorder.wait_for(write_versions(cluster, 1))
        wait_until(lambda: dcos_etcd.Repository(repository).list().changes_saved_until)
        with pause_process(recorder.process.pid):
            revision = write_versions(cluster, 2)
            refused = defrag(cluster, "--compact", "--yes", f"--repository={repository}", "--timeout=1s")
            assert connect(cluster).read_keys(revision - 1)
        done = defrag(cluster, "--compact", "--yes", f"--repository={repository}")

    assert (refused.returncode, "has saved only revision 2 of 4" in refused.stderr) == (1, True), refused.stderr
    # A long pause of the recorder leaves a gap in the times, but none in the revisions.
    lost = [gap.revisions for gap in dcos_etcd.Repository(repository).list().gaps if gap.revisions]
    assert (done.returncode, lost) == (0, [])


def test_a_compaction_leaves_no_gap_for_a_recorder_that_has_stopped(start, tmp_path, monkeypatch):
    cluster, repository = start(), tmp_path / "repo"
    with record(repository, cluster.endpoints) as recorder:
        recorder.wait_for(write_versions(cluster, 1))
        wait_until(lambda: dcos_etcd.Repository(repository).list().changes_saved_until)
    revision = write_versions(cluster, 2)
    monkeypatch.setattr("dcos_etcd._cluster.defrag.recorder._MAX_SILENCE", timedelta(0))

    with pytest.raises(dcos_etcd.DefragError, match="has stopped, and has saved only revision 2 of 4"):
        dcos_etcd.defrag(compact=True, repository=repository, **cluster.access | PATIENT)

    assert connect(cluster).read_keys(revision - 1)


def test_revisions_from_before_a_restore_do_not_count_as_saved(start, tmp_path):
    cluster, repository = start(), tmp_path / "repo"
    early = dcos_etcd.backup(tmp_path / "early.db", **cluster.access).path
    with record(repository, cluster.endpoints) as recorder:
        recorder.wait_for(write_versions(cluster, 3))
        wait_until(lambda: dcos_etcd.Repository(repository).list().changes_saved_until)
    cluster.stop()
    shutil.rmtree(cluster.members[0].data_dir)
    cluster.restore(early)
    cluster.start()
    cluster.put("/app/new", "unsaved")

    with pytest.raises(dcos_etcd.DefragError, match="has saved nothing of this cluster's timeline"):
        dcos_etcd.defrag(compact=True, repository=repository, timeout=0.01, **cluster.access | PATIENT)
    save(repository, **cluster.access)

    assert dcos_etcd.defrag(compact=True, repository=repository, **cluster.access | PATIENT).ok


def test_early_3_4_never_gets_an_old_temporary_file(start, monkeypatch):
    assert list(map(_core.reuses_defrag_file, ("3.4.0", "3.4.3", "3.4.4", "3.6.0"))) == [True, True, False, False]
    monkeypatch.setattr(_core, "reuses_defrag_file", lambda _: True)
    cluster = start()
    leftover = cluster.members[0].data_dir / "member/snap/db.tmp"
    leftover.touch()

    refused = defrag(cluster, "--compact", "--yes")
    leftover.unlink()
    done = defrag(cluster, "--yes")
    monkeypatch.setattr("dcos_etcd._cluster.defrag.members.find_data_dir", lambda _: None)
    remote = defrag(cluster, "--yes")

    assert [refused.returncode, done.returncode, remote.returncode] == [1, 0, 1]
    assert f'"rm {leftover}", and repeat this; nothing was changed' in refused.stderr
    assert "--member m1" in remote.stderr


@pytest.mark.parametrize("version", LINES)
def test_the_gain_of_a_compaction_counts_on_an_idle_member(version, start, monkeypatch):
    cluster = start(1, version)
    write_versions(cluster, 10)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=WAL_SEGMENT + 3_000_000))

    first, second = (dcos_etcd.defrag(compact=True, min_gain="7 MB", **cluster.access | PATIENT) for _ in range(2))

    assert (first.members[0].size_after < 2_000_000, second.members[0].action) == (True, "little-gain")


def open_snapshot(cluster):
    """Starts a snapshot that is too large for the buffers on its way, and does not read it."""
    write_versions(cluster, 30)
    connection = open_connection(cluster.endpoints[0])
    connection.request("POST", "/v3/maintenance/snapshot", "{}")
    assert connection.getresponse().status == 200
    return closing(connection)


@pytest.mark.slow_with_older_etcd
@pytest.mark.parametrize("version", LINES)
def test_it_waits_for_a_running_snapshot(version, start):
    cluster, steps = start(1, version), []

    def end_snapshot(event):
        steps.append(event.step)
        if event.member:
            snapshot.close()

    with open_snapshot(cluster) as snapshot:
        refused = defrag(cluster, "--yes", "--timeout=1ms")
        dcos_etcd.defrag(progress=end_snapshot, **cluster.access | PATIENT)

    assert "m1 is still sending a snapshot" in refused.stderr
    assert list(dict.fromkeys(steps)) == ["checking", "waiting for a snapshot", "defragmenting"]


@pytest.fixture
def no_metrics(monkeypatch):
    read = Cluster.read_spaces

    def read_without_metrics(*args):
        return {member: replace(space, quota=None, sends_snapshot=None) for member, space in read(*args).items()}

    monkeypatch.setattr(Cluster, "read_spaces", read_without_metrics)


@pytest.mark.slow
@pytest.mark.usefixtures("no_metrics")
def test_a_member_that_dies_is_not_taken_for_a_wrong_port(start):
    cluster = start()
    [member] = cluster.members

    with ThreadPoolExecutor() as pool, open_snapshot(cluster):
        work = pool.submit(dcos_etcd.defrag, **cluster.access | PATIENT)
        wait_until(lambda: any((member.data_dir / "member/snap").glob("db.tmp*")))
        member.kill()

    message = str(work.exception())
    assert ("m1 has stopped answering" in message, "peer port" in message) == (True, False), message


@pytest.mark.usefixtures("no_metrics")
@pytest.mark.parametrize(("setting", "quota"), [(QUOTA, QUOTA), (None, 2 << 30)])
def test_without_metrics_the_settings_give_the_quota(setting, quota, start, monkeypatch):
    cluster = start()
    [member] = cluster.members
    connect(cluster).raise_alarm("NOSPACE")
    setup = SimpleNamespace(data_dir=member.data_dir, peer_urls=(member.peer_url,), quota=setting)
    monkeypatch.setattr("dcos_etcd._cluster.defrag.members.discover_member", lambda: setup)

    report = dcos_etcd.defrag(**cluster.access | PATIENT)

    assert (report.members[0].quota, report.alarm) == (quota, "cleared")
    assert any("no backup is running" in warning for warning in report.warnings)


def test_a_load_balancer_only_finds_the_members(start):
    cluster = start(3)

    with LoadBalancer(cluster.endpoints) as balancer:
        report = dcos_etcd.defrag(balancer.url, **PATIENT)
    single = dcos_etcd.defrag(member="m2", dry_run=True, **cluster.access | PATIENT)

    assert {member.endpoint: member.action for member in report.members} == dict.fromkeys(
        cluster.endpoints, "defragment"
    )
    assert any("lease" in warning for warning in report.warnings)
    assert [member.name for member in single.members if member.action != "not-chosen"] == ["m2"]


def test_the_work_uses_the_connections_of_the_plan(start):
    cluster, counts = start(), []

    with TcpProxy(cluster.endpoints[0]) as proxy:
        for dry_run in (True, False):
            dcos_etcd.defrag(proxy.url, dry_run=dry_run, **PATIENT)
            counts.append(proxy.connections - sum(counts))

    assert counts[0] == counts[1] > 0


def test_a_connection_that_was_closed_between_two_requests_is_replaced(start):
    with TcpProxy(start().endpoints[0]) as proxy:
        links, endpoints = _core.MemberLinks(ClusterAccess([proxy.url], None, None, 60, 60)), [proxy.url]
        run_raw(links.read_space(endpoints))
        proxy.disconnect()
        [space] = run_raw(links.read_space(endpoints))
        proxy.disconnect()
        [state] = run_raw(links.probe(endpoints))

    assert (space["sends_snapshot"], state["has_quorum"], state["error"]) == (False, True, None)


@needs("releases")
def test_a_connection_whose_login_has_failed_is_replaced(start):
    cluster = start(1, "3.4", auth=True)
    # A learner checks no password. In this release, it sends its status without one.
    endpoint = cluster.add_member(learner=True).client_url
    links = _core.MemberLinks(ClusterAccess([endpoint], None, cluster.access["user"], 60, 60))
    [space] = run_raw(links.read_space([endpoint]))

    def promote():
        with suppress(CommandFailedError):  # until the learner has caught up
            return cluster.etcdctl("member", "promote", space["member_id"], endpoints=cluster.endpoints[:1])

    wait_until(promote)

    assert run_raw(links.request(endpoint, "check-root", 0, member_id=int(space["member_id"], 16))) == ()


def test_members_that_serve_only_their_own_machines_go_one_by_one(start):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        cluster = start(3, None, f"--advertise-client-urls=http://127.0.0.1:{closed.getsockname()[1]}")
        leader = cluster.leader()
        other = next(member for member in cluster.members if member is not leader)

        def run_on(member):
            return dcos_etcd.defrag(member.client_url, member=member.name, **PATIENT)

        with pytest.raises(dcos_etcd.DefragError, match=f"one machine after the other.*{leader.name}"):
            dcos_etcd.defrag(leader.client_url, **PATIENT)
        with pytest.raises(dcos_etcd.InvalidArgumentError, match=f"answer here: {leader.name}"):
            dcos_etcd.defrag(leader.client_url, member=other.name, **PATIENT)
        assert [member.action for member in run_on(leader).members] == ["unreachable", "unreachable", "defragment"]
        assert cluster.leader() is not leader

        connect(cluster, other.client_url).raise_alarm("NOSPACE")
        assert f"{other.name} is still full" in run_on(leader).advice
        assert run_on(other).alarm == "cleared"


def test_a_full_cluster_is_repaired_without_its_lost_member(etcd_cluster):
    cluster = start_full(etcd_cluster, 3, None, VERSIONS)
    leader = cluster.leader()
    lost = next(member for member in cluster.members if member is not leader)
    connect(cluster, lost.client_url).raise_alarm("NOSPACE")
    lost.kill()

    report = dcos_etcd.defrag(compact=True, **cluster.access | PATIENT)

    assert [member.name for member in report.members if member.action != "defragment"] == [lost.name]
    assert report.alarm == "cleared"
    connect(cluster, leader.client_url).put(b"/app/new", b"value")
    with pytest.raises(dcos_etcd.DefragError, match=f"member {lost.name} can't be reached"):
        dcos_etcd.defrag(member=leader.name, **cluster.access | PATIENT)


@pytest.mark.parametrize("version", ["3.5", "3.6"])
def test_a_diagnosis_advises_a_compaction_only_if_it_is_needed(version, etcd_cluster):
    spare = [f"/spare/{number}" for number in range(50)]
    cluster = start_full(etcd_cluster, 1, version, VERSIONS | dict.fromkeys(spare, ""))

    def advises_compaction():
        cluster.etcdctl("del", spare.pop())  # etcd counts freed pages at its next commits
        return "defrag --compact" in dcos_etcd.diagnose(**cluster.access | PATIENT).findings[0].advice

    assert advises_compaction()
    connect(cluster).compact(connect(cluster).read_revision())
    wait_until(lambda: not advises_compaction())
    assert dcos_etcd.defrag(**cluster.access | PATIENT).alarm == "cleared"


def test_refuses_to_overwrite_a_database_that_has_taken_the_place_of_its_own(start, tmp_path):
    cluster = start()
    member = cluster.members[0].data_dir / "member"
    shutil.copytree(member.rename(tmp_path / "hidden") / "snap", member / "snap")

    with pytest.raises(dcos_etcd.DefragError, match="would overwrite it"):
        dcos_etcd.defrag(**(cluster.access | PATIENT), min_gain=0)
