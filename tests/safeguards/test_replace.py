"""`replace-member` removes only the planned member, and only if the others have its writes."""

import os
import re
import shlex
import shutil

import pytest

from safeguards.sites import fails, outvote
from support.command_line import call_main
from support.etcd.gateway import connect
from support.faults.agent_calls import answering, before, intercept, kill_at


def list_ids(site):
    return {member["ID"] for member in site.cluster.member_list()}


def test_the_only_copy_of_a_write_needs_drop_writes(site):
    ids = list_ids(site)
    site.stop(site.members[2])
    plan = site.plan_replacement()

    with before("halt", lambda: outvote(site)), fails("has writes that the others lack", "unfinished"):
        plan.apply()
    with site.refuses("has writes that the others lack"):
        site.plan_replacement()

    assert list_ids(site) == ids
    assert "stay in its old data" in " ".join(site.plan_replacement(drop_writes=True).warnings)


@pytest.mark.slow
def test_keys_that_only_the_database_of_a_follower_has_can_be_put_back(site, tmp_path):
    *rolled_back, follower = site.members
    site.cluster.stop()
    for member in site.members:
        shutil.copytree(member.data_dir / "member", tmp_path / member.name)
    site.cluster.start()
    site.cluster.put("only here", "acknowledged")
    site.put("applied by all")
    site.cluster.stop()
    shutil.copy(follower.db, tmp_path / follower.name / "snap")
    for member in site.members:
        shutil.rmtree(member.data_dir / "member")
        shutil.move(tmp_path / member.name, member.data_dir / "member")
    site.start(*rolled_back)
    # The follower skips the new entries up to the index of its database. A lease takes an index, but no revision.
    for _ in range(20):
        connect(site.cluster, rolled_back[0].client_url).call("lease/grant", {"TTL": 3600})
    site.start(follower)
    site.put("later")
    site.cluster.restart()  # writes the last revisions to the databases

    with site.refuses("m3 has writes that the others lack"):
        site.plan_replacement()
    plan = site.plan_replacement(drop_writes=True)
    report = plan.apply()

    assert "writes that only m3 has stay in its old data" in " ".join(plan.warnings)
    assert site.cluster.get("only here") is None
    [advice] = re.findall(r'(put-back [^"]+) --dry-run', " ".join(report.warnings))
    put_back = call_main(*shlex.split(advice), "--yes")
    assert put_back.returncode == 0, put_back.stderr
    assert site.cluster.get("only here") == "acknowledged"


def test_writes_that_can_not_be_compared_are_a_warning(site):
    broken = site.members[2]
    site.stop(broken)
    shutil.rmtree(broken.wal_dir)
    with broken.db.open("r+b") as database:
        database.write(bytes(2 * os.sysconf("SC_PAGE_SIZE")))

    assert f"it is unknown whether {broken.name} has writes" in " ".join(site.plan_replacement().warnings)


def test_it_needs_a_broken_member_and_a_quorum_with_one_hash(site):
    with site.refuses("is healthy"):
        site.plan_replacement()

    site.stop(site.members[2])
    with answering("prove", ["b"], hash=1), site.refuses("must have the same keys"):
        site.plan_replacement()

    site.cluster.stop()
    with site.refuses("can't be replaced"):
        site.plan_replacement()


def test_a_plan_does_not_remove_the_successor_of_its_member(site):
    site.stop(site.members[2])
    plan = site.plan_replacement()
    report = plan.apply()
    assert (report.kept / "member/snap/db").exists()
    site.stop(site.members[2])

    with site.refuses("the members have changed since the plan"):
        plan.apply()


def test_a_member_that_is_healthy_again_is_not_replaced(site):
    site.stop(site.members[2])
    plan = site.plan_replacement()
    site.cluster.start()

    with site.refuses("is healthy"):
        plan.apply()


def test_it_waits_for_the_end_of_a_recovery(site):
    kill_at("stop", site.plan())
    site.stop(site.members[2])

    with site.refuses("is unfinished; first end it"):
        site.plan_replacement()


def test_it_needs_space_its_peers_and_yes(site):
    ids = list_ids(site)
    site.stop(site.members[2])

    with answering("survey", ["c"], free_space=1 << 20), site.refuses("free some space"):
        site.plan_replacement()
    with intercept("check_peers", lambda _: ["it can't listen"]), site.refuses("could not start"):
        site.plan_replacement()
    done = call_main("replace-member", site.members[2].name, "--containers=a,b,c", "--dry-run")

    assert (done.returncode, list_ids(site)) == (0, ids)


def test_a_new_member_with_other_keys_is_no_success(site):
    def lose_revisions(send):
        answer = send()
        return answer | {"status": answer["status"] | {"revision": 1}}

    site.stop(site.members[2])
    plan = site.plan_replacement()

    with (
        answering("prove", ["c"], hash=1),
        intercept("probe", lose_revisions, ["c"]),
        fails("has other keys than the others.*is stopped and removed", "unfinished"),
    ):
        plan.apply()

    assert (site.members[2].running, len(list_ids(site))) == (False, 2)
