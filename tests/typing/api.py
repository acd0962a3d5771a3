"""Example code of a user, which must pass a strict type checker. It is never run."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING

import dcos_etcd
from dcos_etcd import aio, dcos

if TYPE_CHECKING:
    from collections.abc import Sequence

    from matplotlib.axes import Axes


def back_up(password: str) -> datetime:
    tls = dcos_etcd.Tls(cacert="ca.pem", cert=Path("client.pem"), key=Path("client.key"), server_name="etcd")
    report = dcos_etcd.backup(
        Path("etcd.tar.zst"),
        endpoints=["https://10.0.0.1:2379", "https://10.0.0.2:2379"],
        tls=tls,
        user=("root", password),
        dial_timeout=2,
        command_timeout=timedelta(seconds=5),
        stall_timeout=30.0,
        max_rate=20 << 20,
        progress=True,
    )
    size: int = report.archive_size
    endpoints: tuple[str, ...] = tuple(skipped.endpoint for skipped in report.skipped)
    print(size, endpoints, report.path.name)
    return report.manifest.created_at


def use_the_settings_of_the_job() -> None:
    access: dcos_etcd.Access = {"endpoints": ["https://10.0.0.1:2379"], "tls": dcos_etcd.Tls(cacert="ca.pem")}
    repository = dcos_etcd.Repository(env_file="job.env", identity=Path("key.txt"))
    repository.backup(**access, keep_daily=14)
    dcos_etcd.put_back(repository, prefix="/app/", **dcos_etcd.discover_access())
    dcos_etcd.diagnose(**repository.access)
    repository.prune(keep_dayly=14)  # type: ignore[call-arg]


async def run_job() -> None:
    plan: dcos_etcd.BackupPlan = await aio.plan_backup("backups/", keep_daily=14)
    dcos_etcd.plan_backup("backups/", keep_daily="14")  # type: ignore[arg-type]
    try:
        print(plan.apply().revision, (await aio.apply(plan)).archive_size)
    except dcos_etcd.JobError as error:
        print(error.report.all_problems)
        print(error.report.no_such_step)  # type: ignore[attr-defined]


def print_progress(event: dcos_etcd.Progress) -> None:
    share: float | None = event.done / event.total if event.total else None
    print(event.stage, share)


def verify_backup(path: str) -> Sequence[dcos_etcd.DataDefect]:
    try:
        report = dcos_etcd.verify(path, progress=print_progress)
    except dcos_etcd.CorruptSnapshotError as error:
        return error.defects
    except dcos_etcd.SnapshotError as error:
        print(error.path)
        raise
    revision: int = report.status.revision
    cluster: str | None = report.manifest.cluster_id if report.manifest else None
    print(revision, cluster, dcos_etcd.status(path).total_key)
    return ()


def restore_member() -> Path:
    cluster = {"m1": ["https://10.0.0.1:2380"], "m2": "https://10.0.0.2:2380"}
    plan = dcos_etcd.restore("etcd.tar.gz", data_dir="m1.etcd", name="m1", initial_cluster=cluster, dry_run=True)
    for step in plan.steps:
        print(step)
    report = dcos_etcd.restore(
        "etcd.tar.gz",
        data_dir=Path("m1.etcd"),
        name="m1",
        initial_cluster="m1=https://10.0.0.1:2380",
        initial_advertise_peer_urls=["https://10.0.0.1:2380"],
        bump_revision=1_000_000_000,
        accept=["prefix-unmatched"],
    )
    return report.wal_dir


class PrintingHooks:
    def on_before_move(self) -> None:
        print("the new directory will be moved into place")

    def on_after_move(self) -> None:
        print("the new directory is in place")


def replace_data_dir() -> Path | None:
    report = dcos_etcd.restore(
        "etcd.tar.gz",
        data_dir="m1.etcd",
        existing="keep",
        copy_entries=["fixtures"],
        owner=(1000, 1000),
        move_hooks=PrintingHooks(),
    )
    return report.replaced


def back_up_and_restore_master() -> list[str]:
    dcos.backup("/root/etcd.tar.gz")
    report = dcos.restore("/root/etcd.tar.gz", masters=["10.0.0.1", "10.0.0.2"], discard_old=True, root="/mnt")
    dcos.backup("/root/etcd.tar.gz", max_rat="1MiB")  # type: ignore[call-arg]
    dcos.restore(dcos_etcd.Repository("/var/backups/etcd"), prefix=["/a/"], at="2h")
    found = dcos.diagnostic()
    if found.local is not None:
        print(found.local.cluster_id, found.masters, report.initial_cluster_token)
    return [member["name"] for member in dcos.member_list()["members"]]


def list_critical_advice() -> list[str]:
    diagnosis = dcos_etcd.diagnose(["http://127.0.0.1:2379"], expected_members=["10.0.0.1"])
    listed = dcos_etcd.member_list("http://127.0.0.1:2379")
    print([member.name for member in listed.members], diagnosis.healthy)
    return [finding.advice for finding in diagnosis.findings if finding.severity == "critical"]


def use_repository() -> Path:
    repository = dcos_etcd.Repository("s3://backups/etcd")
    made: dcos_etcd.BackupReport = repository.backup(endpoints="http://10.0.0.1:2379", max_rate=1 << 20)
    with repository.open() as snapshot:
        print(made.path, len(snapshot))
    with repository.record_in_background(endpoints="http://10.0.0.1:2379", max_delay=0.1, on_notice=print):
        repository.drill(at="random")
    repository.backup(max_rate="20 MiB/s", dial_timeout="2s")
    repository.check(max_age="2h", max_drill_age=timedelta(weeks=1))
    repository.prune(keep_within="1w")
    repository.open(at="5 minutes ago")
    repository.drill(at=timedelta(minutes=5))
    restored: dcos_etcd.RestoreReport = repository.restore(data_dir="m1.etcd", name="m1")
    print(restored.path)
    return repository.list().snapshots[-1].path


async def recover(hosts: list[str]) -> int | None:
    plan = dcos_etcd.plan_recovery("etcd.tar.gz", hosts=hosts, progress=lambda event: print(event.host))
    report: dcos_etcd.RecoveryReport = await aio.apply(await aio.plan_recovery(from_member="m1"), progress=True)
    print(report.members[0].kept, plan.apply().hash, (await aio.undo_recovery(hosts)).outcome)
    return plan.lost_revisions


async def run_coroutines(endpoint: str) -> int:
    backed_up: dcos_etcd.BackupReport = await dcos_etcd.aio.backup(
        "etcd.tar.gz", endpoints=endpoint, progress=print_progress
    )
    verified, members = await asyncio.gather(aio.verify(backed_up.path), aio.member_list(endpoint))
    plan = await aio.plan_put_back(backed_up.path, endpoint, prefix="/")
    done: dcos_etcd.PutBackReport = await asyncio.wait_for(aio.apply(plan, progress=True), 60)
    backups: dcos_etcd.BackupList = await aio.Repository(Path("backups")).list()
    print(backups.snapshots)
    found: dcos_etcd.Comparison = await aio.compare(backed_up.path, [endpoint], values=True)
    print(verified.status.revision, members.members, found.equal)
    return done.updated


def draw_charts(axes: Axes) -> list[str]:
    with dcos_etcd.open("etcd.tar.gz") as snapshot:
        stats = snapshot.stats(depth=2, spans=40)
    drawn: Axes = stats.plot(axes, by="revision")
    drawn = stats.plot(max_prefix_bars=5)
    drawn = dcos_etcd.diagnose().plot(ax=drawn)
    span: dcos_etcd.RevisionRangeStats = stats.spans[0]
    print(drawn.get_title(), span.last - span.first)
    try:
        stats.plot()
    except dcos_etcd.MissingDependencyError as error:
        return [error.package, error.extra]
    except ImportError:
        return []
    return [finding.id for finding in dcos.diagnostic().findings]


def back_up_and_handle_errors() -> str | None:
    try:
        dcos_etcd.backup("etcd.tar.gz")
    except FileExistsError as error:
        return str(error.filename)
    except dcos_etcd.NoEndpointAvailableError as error:
        return error.tried[0][1]
    except TimeoutError:
        return None
    except dcos_etcd.EtcdError as error:
        return error.message
    return dcos_etcd.__version__
