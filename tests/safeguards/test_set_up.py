"""A dry run fails if it can see that the real run must fail."""

import pytest

from support.command_line import call_main, cluster_flags


@pytest.mark.parametrize(("command", "name"), [("backup", "new/"), ("backup", "new.tar.zst"), ("record", "new/")])
def test_a_missing_bucket_fails_the_dry_run(single, object_store, command, name):
    flags = ("--dry-run", *cluster_flags(single.cluster.access))

    right = call_main(command, f"{object_store.url}/{name}", *flags, **object_store.environment)
    typo = call_main(command, f"s3://bakups/{name}", *flags, **object_store.environment)

    assert (right.returncode, typo.returncode) == (0, 1)
    assert "the bucket bakups does not exist" in typo.stderr


@pytest.mark.parametrize(("textfile", "status"), [("etcd.prom", 0), ("missing/etcd.prom", 1)])
def test_a_job_and_its_dry_run_agree(single, object_store, tmp_path, textfile, status):
    flags = (f"--textfile={tmp_path / textfile}", *cluster_flags(single.cluster.access))

    for mode in (["--dry-run"], []):
        done = call_main("backup", f"{object_store.url}/{tmp_path.name}/", *flags, *mode, **object_store.environment)
        assert done.returncode == status, done.stderr
