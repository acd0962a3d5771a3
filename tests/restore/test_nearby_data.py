"""A restore that finds no member to replace stops at the member data near its path."""

import pytest

import dcos_etcd


def list_risks(archive, data_dir, **options):
    try:
        dcos_etcd.restore(archive, data_dir=data_dir, **options)
    except dcos_etcd.RiskError as error:
        return list(error.risks)
    return []


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(
    ("present", "given"),
    [(".", "data"), (".", "etcd/data"), (".", "member"), ("default.etcd", "data"), ("data", "new/data"), ("data", ".")],
)
def test_names_the_data_that_etcd_may_use(archive, tmp_path, present, given, dry_run):
    volume = tmp_path / "volume"
    dcos_etcd.restore(archive, data_dir=volume / present)

    [risk] = list_risks(archive, volume / given, existing="keep", dry_run=dry_run)

    assert (risk.code, f"there is one in {volume / present}. " in risk.message) == ("data-elsewhere", True)
    assert ("the restore moves" in risk.message) == (given in {".", "member"})


@pytest.mark.parametrize("given", ["..", "member", "member/snap", "member/wal"])
def test_the_data_of_a_running_etcd_is_not_moved(archive, etcd_cluster, given):
    cluster = etcd_cluster(1)
    cluster.start()
    data_dir = cluster.members[0].data_dir

    with pytest.raises(dcos_etcd.DataDirInUseError):
        dcos_etcd.restore(archive, data_dir=(data_dir / given).resolve(), existing="keep")

    assert (data_dir / "member/snap/db").exists()


def test_members_may_share_a_parent_directory(archive, tmp_path):
    dcos_etcd.restore(archive, data_dir=tmp_path / "m1")

    assert list_risks(archive, tmp_path / "m2") == []
    assert list_risks(archive, tmp_path / "m2", existing="keep") == []


def test_data_that_was_set_aside_is_not_named(archive, tmp_path):
    for name in ("m1.etcd.old-20261123T015900Z", "recovery-1"):
        dcos_etcd.restore(archive, data_dir=tmp_path / name)

    assert list_risks(archive, tmp_path / "m1.etcd", existing="keep") == []
