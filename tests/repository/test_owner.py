"""Tests who owns the files that root adds to a repository."""

import os

import pytest

import dcos_etcd
from support.needs import needs

pytestmark = needs("root")


@pytest.mark.parametrize(("name", "owner"), [(".", (65532, 65533)), ("new", (0, 0))])
def test_files_get_the_owner_of_the_repository_and_not_of_its_parent(small_cluster, tmp_path, name, owner):
    os.chown(tmp_path, 65532, 65533)
    repository = dcos_etcd.Repository(tmp_path / name)

    repository.backup(pin="audit", **small_cluster.access)
    with repository.record_in_background(**small_cluster.access):
        small_cluster.put("key", "value")

    assert {(path.stat().st_uid, path.stat().st_gid) for path in tmp_path.rglob("*")} == {owner}
