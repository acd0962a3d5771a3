"""Tests that the same restore command gives the same cluster id on a member that is restored after the others run."""

import re

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.waiting import wait_for_next_second


def without_token(member):
    return {**member.restore_arguments, "initial_cluster_token": None}


@pytest.mark.parametrize("is_recorded", [False, True])
def test_the_last_member_skips_the_backups_of_the_cluster_that_waits_for_it(is_recorded, scratch):
    repository = dcos_etcd.Repository(scratch / "backups")
    with Cluster(3, directory=scratch / "cluster", extra_args=QUICK_START) as cluster:
        first, second, last = cluster.members
        cluster.etcdctl("put", "key", "old")
        repository.backup(**cluster.access)
        if is_recorded:
            with repository.record_in_background(**cluster.access):
                cluster.etcdctl("put", "key", "recorded")
        cluster.remove_data()
        [cluster_id] = {repository.restore(**without_token(member)).cluster_id for member in (first, second)}
        first.start(wait=False)
        second.start()
        wait_for_next_second()
        newest = repository.backup(endpoints=first.client_url)
        assert newest.manifest.cluster_id == cluster_id

        report = repository.restore(**without_token(last))

        assert (report.cluster_id, report.has_recorded_changes) == (cluster_id, is_recorded)
        assert any(str(newest.path) in warning for warning in report.warnings)
        other_flags = {**without_token(last), "data_dir": scratch / "other", "drop_leases": True}
        assert repository.restore(**other_flags).path == newest.path
        last.start()
        assert dcos_etcd.diagnose(**cluster.access).healthy


@pytest.mark.parametrize("flags", [("--at", "1s"), ("--at", "now"), ("--revision", "latest")])
def test_a_moving_moment_gets_a_warning_with_a_fixed_one(flags, scratch):
    repository = dcos_etcd.Repository(scratch / "backups")
    with Cluster(1, extra_args=QUICK_START) as cluster, repository.record_in_background(**cluster.access):
        cluster.etcdctl("put", "key", "value")
    wait_for_next_second()
    wait_for_next_second()
    several = ["--name=a", "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2", "--dry-run"]

    def restore(*arguments):
        done = call_main("restore", repository.path, "--data-dir", scratch / "new", *arguments)
        assert done.returncode == 0, done.stderr
        return done.stderr.partition("choose the data with ")[2].partition("\n")[0]

    fixed = restore(*flags, *several)

    assert "--at 20" in fixed
    assert restore(*fixed.split(), *several) == ""
    assert restore(*flags, "--dry-run") == ""


def test_the_next_step_names_the_history(scratch):
    repository = dcos_etcd.Repository(scratch / "backups")
    with Cluster(1, extra_args=QUICK_START) as cluster, repository.record_in_background(**cluster.access):
        cluster.put("key", "value")
    several = ["--name=a", "--initial-cluster=a=http://127.0.0.1:2380,b=http://127.0.0.1:2"]

    done = call_main("restore", repository.path, "--revision=latest", "--data-dir", scratch / "new", *several)

    assert re.search(r"are restored from \S+ --at 20\S+Z --revision 2$", done.stdout), done
