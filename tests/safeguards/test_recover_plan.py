"""What the plan of `recover` refuses, and which risks it names."""

import json
import shutil
from dataclasses import replace

import pytest
import trustme

import dcos_etcd
from dcos_etcd.testing import Certificates, Cluster
from safeguards.sites import Site, find_side, list_risks
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.faults.agent_calls import answering, intercept, kill_at
from support.faults.docker_faults import presenting
from support.local_docker import local_docker


def test_no_member_is_left_serving_the_old_data(site):
    with site.refuses("which would keep the old data"):
        site.plan(containers=["a", "b"])
    with site.refuses("there would be two clusters"):
        site.plan(containers=["a"], without=[member.name for member in site.members[1:]])


def test_a_loopback_url_in_another_network_is_refused(site):
    with presenting(site.docker, "c", HostConfig={"NetworkMode": "container:c"}):
        with site.refuses("has no peer URL that the others can reach"):
            site.plan()
        site.plan(skip_peer_check=True)


def test_another_cluster_is_no_target_and_its_backup_is_a_risk(single, tmp_path):
    with Cluster(1, extra_args=QUICK_START) as other:
        other.put("other", "value")
        backup = dcos_etcd.backup(tmp_path / "other.tar.zst", **other.access)
        single.docker.register(other, "other")

        with single.refuses("different clusters"):
            single.plan(containers=["a", "other"])
        assert "other-cluster" in list_risks(single.plan(path=backup.path))


def test_the_plan_names_what_is_lost(single):
    plan = single.plan()

    assert (list_risks(plan), plan.lost_revisions) == ([], 1)
    assert "still has a quorum" in " ".join(plan.warnings)
    assert list_risks(single.plan(prefix="key")) == ["keys-dropped"]


def test_the_new_revision_is_above_all_that_clients_have_seen(single):
    single.plan().apply()
    seen = connect(single.cluster).read_revision()

    assert single.plan().new_revision > seen
    single.plan_undo().apply()
    assert single.plan().new_revision > seen


def test_a_lock_that_may_have_another_holder_is_a_risk(single, tmp_path):
    gateway = connect(single.cluster)
    gateway.put(b"leader", b"old", gateway.grant_lease(600))
    backup = dcos_etcd.backup(tmp_path / "lock.tar.zst", **single.cluster.access)
    gateway.put(b"leader", b"new", gateway.grant_lease(600))
    single.cluster.stop()

    assert list_risks(single.plan(path=backup.path)) == ["lock-moved"]
    shutil.rmtree(single.members[0].data_dir / "member")
    plan = single.plan(path=backup.path)
    assert (list_risks(plan), "no member shows who has them now" in "".join(plan.warnings)) == ([], True)
    with single.refuses("has no data"):
        single.plan(from_member="a")


def test_a_backup_from_before_authentication_is_a_risk(single, tmp_path):
    single.cluster.enable_auth()
    later = dcos_etcd.backup(tmp_path / "later.tar.zst", **single.cluster.access)

    assert list_risks(single.plan()) == ["auth-off"]
    assert list_risks(single.plan(disable_auth=True)) == []
    assert list_risks(single.plan(path=later.path, user=single.cluster.user)) == []


def test_an_undo_to_data_without_authentication_is_a_risk(single):
    single.plan().apply()
    assert list_risks(single.plan_undo()) == []
    single.cluster.enable_auth()
    plan = single.plan_undo(user=single.cluster.user)

    assert list_risks(plan) == ["auth-off"]
    plan.apply(accept="auth-off")
    single.cluster.user = None
    assert single.read() == ["live"]


def test_a_result_that_could_not_be_proven_is_refused(single, tmp_path):
    single.cluster.enable_auth()
    backup = dcos_etcd.backup(tmp_path / "auth.tar.zst", **single.cluster.access)

    for user in (None, ("root", "wrong")):
        with single.refuses("the result could not be checked"):
            single.plan(path=backup.path, user=user)


@pytest.mark.parametrize("name", ["node", None])
def test_a_stopped_member_needs_a_login_unless_its_certificate_is_root(tmp_path, name):
    files, authority = Certificates.create(tmp_path / "pki"), trustme.CA()
    files = replace(files, client_cert=files.server_cert, client_key=files.server_key)
    authority.cert_pem.write_to_path(files.ca)

    def issue(user):
        issued = authority.issue_cert("127.0.0.1", common_name=user)
        issued.cert_chain_pems[0].write_to_path(files.server_cert)
        issued.private_key_pem.write_to_path(files.server_key)

    issue(None)
    with Cluster(1, tls=files, extra_args=QUICK_START) as cluster, local_docker(tmp_path) as docker:
        site = Site(cluster, docker, tmp_path)
        cluster.enable_auth()
        site.backup = dcos_etcd.backup(tmp_path / "auth.tar.zst", **cluster.access).path
        cluster.stop()
        issue(name)

        with site.refuses("is not for a user with the role root"):
            site.plan()
        assert site.plan(user=cluster.user).ok
        issue("root")
        assert site.plan().apply().outcome == "recovered"


def test_a_survivor_that_lacks_writes_is_named(site):
    others = site.members[:2]
    site.stop(others[0])
    site.put("missed")
    site.cluster.stop()
    assert list_risks(site.plan(from_member="a")) == ["survivor-behind"]

    for member in others:
        shutil.rmtree(member.data_dir / "member")
    site.start(*others)
    with site.refuses("started without data, and c has the data from before"):
        site.plan(from_member="a")


def test_an_unfinished_recovery_is_not_buried_and_an_old_one_needs_its_id(single):
    plan = single.plan()
    kill_at("stop", plan)
    with single.refuses("is unfinished; first end it"):
        single.plan()

    [path] = single.members[0].data_dir.rglob("recovery.json")
    journal = json.loads(path.read_text())
    journal["recovery"]["planned_at"] = "2020-01-01T00:00:00Z"
    path.write_text(json.dumps(journal))

    with single.refuses("may have been in use since then"):
        single.plan_resume()
    single.plan_resume(recovery_id=plan.id).apply()
    with single.refuses("may have been in use since then"):
        single.plan_undo()


def test_no_member_is_skipped_unless_the_others_can_go_on(site):
    kill_at("begin", site.plan())
    with site.refuses("no quorum without"):
        site.plan_resume(without=["b", "c"])
    with site.refuses("not certain that .* has got the new data"):
        site.plan_resume(without=["c"])

    site.plan_resume().apply()

    with site.refuses("could keep the recovered cluster running"):
        site.plan_undo(without=["b", "c"])


def test_an_undo_names_its_loss_and_needs_the_old_members_and_data(single):
    single.plan().apply()
    single.put("later")
    assert single.plan_undo().lost_revisions == 1

    single.add_learner()
    with single.refuses("joined the cluster after the recovery"):
        single.plan_undo()

    shutil.rmtree(find_side(single.members[0]))
    with single.refuses("the old data is no longer in"):
        single.plan_undo()


def test_a_member_needs_space_and_its_peers(single):
    with answering("survey", free_space=1 << 20), single.refuses("not enough free space"):
        single.plan()
    with intercept("check_peers", lambda _: ["it can't listen"]), single.refuses("could not start"):
        single.plan()


def test_the_command_changes_nothing_without_yes(single):
    done = call_main("recover", single.backup, "--containers=a")

    assert (done.returncode, single.read()) == (2, ["live"])
