"""The result of one call as the argument of the next."""

import asyncio
from dataclasses import replace

import pytest

import dcos_etcd
from dcos_etcd import aio
from support.stores.age import KEYS


@pytest.fixture(params=["directory", "bucket"])
def location(request, tmp_path):
    if request.param == "directory":
        return tmp_path / "backups"
    request.getfixturevalue("object_store")
    return f"s3://backups/{tmp_path.name}"


@pytest.mark.slow
@pytest.mark.parametrize("recipients", [(), [KEYS[0].public]], ids=["plain", "encrypted"])
def test_each_result_about_a_backup_stands_for_that_backup(etcd, location, recipients, tmp_path):
    repository, identity = dcos_etcd.Repository(location), KEYS[0].write(tmp_path / "key.txt")
    etcd.put("key", "old")
    report = repository.backup(recipients=recipients, **etcd.access)
    [listed] = repository.list()
    [verified] = repository.verify()
    [decision] = repository.prune(keep_last=1, dry_run=True).decisions
    results = [report, listed, verified, decision, dcos_etcd.verify(repository, identity=identity)]
    etcd.put("key", "new")
    repository.backup(recipients=recipients, **etcd.access)

    for result in results:
        with dcos_etcd.open(result, identity=identity) as snapshot:
            assert snapshot["key"].value == b"old"
        assert dcos_etcd.verify(result, identity=identity).status.revision == 2
        assert dcos_etcd.restore(result, data_dir=tmp_path / type(result).__name__, identity=identity).revision == 2
        assert dcos_etcd.compare(result, report, identity=identity).ok
        assert repository.pin(result, "audit").name == listed.name
        assert not repository.unpin(result).pinned


def test_coroutines_take_results(etcd, location, tmp_path):
    async def main():
        repository = aio.Repository(location)
        report = await repository.backup(**etcd.access)
        await repository.pin(report, "audit")
        [listed] = await repository.list()
        exported = await aio.export(await aio.verify(listed), tmp_path / "etcd.db")
        return listed, await aio.restore(exported, data_dir=tmp_path / "data")

    listed, restored = asyncio.run(main())

    assert (listed.pin_reason, restored.path) == ("audit", tmp_path / "etcd.db")


def test_an_empty_list_is_still_true(tmp_path):
    listing = dcos_etcd.Repository(tmp_path).list()

    assert (bool(listing), list(listing), listing.backups) == (True, [], ())


def test_the_revision_of_a_report_includes_writes_after_the_start(etcd, tmp_path):
    etcd.put("key", "value")
    report = dcos_etcd.backup(tmp_path / "etcd.tar", **etcd.access)
    started_earlier = replace(report.manifest, revision=1)

    assert replace(report, manifest=started_earlier).revision == 2
    assert replace(report, manifest=replace(started_earlier, check=None)).revision == 1


@pytest.mark.parametrize("name", ["drill", "open", "restore", "verify"])
def test_a_method_that_is_given_a_backup_names_the_function_for_it(tmp_path, name):
    method = getattr(dcos_etcd.Repository(tmp_path), name)

    with pytest.raises(TypeError, match=rf"^Repository\.{name}\(\) .* call dcos_etcd\.{name}\(backup"):
        method(tmp_path / "backup.tar.zst")
