"""Results as arguments, and misspelt names. mypy fails if an `ignore` is not needed. This code is never run."""

import dcos_etcd
from dcos_etcd import bakup  # type: ignore[attr-defined]  # noqa: F401


def pass_results_on(repository: dcos_etcd.Repository) -> int:
    report = repository.backup()
    repository.pin(report, "audit")
    dcos_etcd.restore(dcos_etcd.verify(report), data_dir="restored.etcd")
    for backup in repository.list():
        dcos_etcd.open(backup).close()
        dcos_etcd.compare(backup, report)
        repository.unpin(backup)
    return report.revision


async def await_results(repository: dcos_etcd.aio.Repository) -> None:
    for backup in await repository.list():
        await repository.pin(await dcos_etcd.aio.verify(backup), "audit")


def use_submodules() -> type[Exception]:
    dcos_etcd.testing.make_snapshot("etcd.db", {"is master": str(dcos_etcd.dcos.is_master())})
    dcos_etcd.verfy("etcd.db")  # type: ignore[attr-defined]
    return dcos_etcd.exceptions.EtcdError
