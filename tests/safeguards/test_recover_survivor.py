"""`from_member` replaces the data of all members, so it must name a member whose data can be trusted."""

import shutil

import pytest

import dcos_etcd
from dcos_etcd import InvalidArgumentError
from support.faults.agent_calls import before


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({}, "give either the path of a backup, or a member"),
        ({"path": "etcd.db", "from_member": "a"}, "give either the path of a backup, or a member"),
        ({"from_member": "a", "revision": 5}, "`revision` needs a backup"),
        ({"path": "etcd.db", "salvage": True}, "salvage=True needs `from_member`"),
    ],
)
def test_an_argument_for_the_other_source_is_not_ignored(arguments, message):
    with pytest.raises(InvalidArgumentError, match=message):
        dcos_etcd.plan_recovery(**arguments, hosts="a", ssh="false")


def test_the_survivor_must_be_in_the_new_cluster(site):
    name = site.members[0].name

    with site.refuses("is none of the hosts a, b, c", InvalidArgumentError):
        site.plan(from_member="d")
    with site.refuses("is also in `without`", InvalidArgumentError):
        site.plan(from_member=name, without=name)


def test_an_empty_member_does_not_replace_the_data_of_the_others(site):
    empty = site.members[0]
    site.cluster.stop()
    shutil.rmtree(empty.data_dir / "member")
    site.restart_alone(empty, f"--initial-cluster={empty.name}={empty.peer_url}")

    with site.refuses("a has never stored a key.* use from_member='b'"):
        site.plan(from_member="a").apply()


def write_briefly(site):
    site.cluster.start()
    site.put("acknowledged")
    site.cluster.stop()


def test_a_stopped_member_is_examined_again_after_it_has_run(single):
    single.cluster.stop()
    revision = single.plan(from_member="a").members[0].revision

    with before("export", lambda: write_briefly(single)):
        plan = single.plan(from_member="a")

    assert (plan.members[0].revision, plan.revision) == (revision + 1, revision + 1)


def test_a_database_that_changes_while_it_is_read_in_place_is_not_sent(single):
    single.cluster.stop()

    with before("fetch", lambda: write_briefly(single)), pytest.raises(dcos_etcd.RecoveryError, match="while it was"):
        single.plan(from_member="a")

    assert (single.plan(from_member="a").apply().outcome, single.read()) == ("recovered", ["acknowledged"])


def test_a_salvage_needs_its_base(single, tmp_path):
    single.cluster.stop()

    with single.refuses("can't read the backup .*missing.db there; copy it into etcd's volume"):
        single.plan(from_member="a", salvage=tmp_path / "missing.db")
