"""`replace-member` drops only the writes that somebody has given up, and lets no member serve without the keys."""

import json
import shlex
import shutil
import threading
from contextlib import closing, suppress
from http import HTTPStatus

import pytest

import dcos_etcd
from dcos_etcd._cluster.replace.run import _MAX_MISMATCHES
from dcos_etcd.models._problems import join_problems
from safeguards.sites import fails, fork, put_at
from support.command_line import call_main
from support.etcd.gateway import GatewayError, connect, encode_base64, open_connection
from support.faults.agent_calls import intercept
from support.waiting import wait_until

LACKING = "m3 has writes that the others lack"


def list_commands(site):
    """Returns the commands that the diagnosis advises, and all of its text."""
    output = call_main("diagnostic", f"--containers={','.join(site.containers)}", "--json").stdout
    steps = [step for finding in json.loads(output)["findings"] for step in finding["steps"]]
    return [step["text"] for step in steps if step["kind"] == "command"], output


def recover_without_the_others(site):
    site.cluster.stop()
    site.plan(from_member="a", containers="a", without=["m2", "m3"]).apply()


def start_apart(site, members):
    """Starts members that were left out, and lets them acknowledge a write."""
    for member in members:
        member.start(wait=False)

    def is_written():
        with suppress(GatewayError, OSError):
            put_at(site, members[-1], "acknowledged")
            return True

    wait_until(is_written)


def plan_return(**options):
    return dcos_etcd.plan_replacement("m3", host="c", containers=["a", "c"], **options)


@pytest.mark.slow
@pytest.mark.parametrize("recoveries", [1, 2])
def test_a_member_with_only_the_writes_from_before_a_recovery_needs_no_flag(site, recoveries):
    site.stop(site.members[2])
    site.put("given up")
    site.cluster.stop()
    for _ in range(recoveries):
        site.plan(containers=["a", "b"], without=["m3"]).apply()

    site.plan_replacement(host="c").apply()

    assert site.read() == ["saved"] * 3


def test_the_later_writes_of_members_that_a_recovery_has_left_out_need_the_flag(site):
    _, *left_out = site.members
    recover_without_the_others(site)
    start_apart(site, left_out)

    with site.refuses(f"{LACKING}: m3 has missed a recovery"):
        plan_return()
    commands, _ = list_commands(site)

    assert all("--drop-writes" in command for command in commands if "replace-member" in command)
    assert {command.split()[1] for command in commands} == {"recover", "replace-member"}
    assert "from before the last recovery" not in " ".join(plan_return(drop_writes=True).warnings)


def test_the_writes_of_a_new_cluster_with_the_former_id_need_the_flag(site):
    _, *left_out = site.members
    for _ in range(10):
        site.put("live")
    recover_without_the_others(site)
    for member in left_out:
        shutil.rmtree(member.data_dir / "member")
    start_apart(site, left_out)
    for member in left_out:
        member.stop()

    with site.refuses(LACKING):
        plan_return()


def test_the_plan_names_the_writes_of_a_member_that_is_forked_with_the_same_id(site):
    fork(site)

    with site.refuses(LACKING):
        site.plan_replacement(host="c")

    assert "writes that only m3 has" in " ".join(site.plan_replacement(host="c", drop_writes=True).warnings)


def test_a_loss_that_grows_is_described_once(site):
    fork(site)
    plan = site.plan_replacement(host="c", drop_writes=True)
    put_at(site, site.members[2], "after the plan")

    warnings = [problem.message for problem in join_problems(plan.problems, plan.apply().problems)]

    assert sum("writes that only m3 has" in warning for warning in warnings) == 1
    assert any("between the plan and its stop" in warning for warning in warnings)


def lose_logs(site, lose):
    """Lets etcd begin a new log over the old databases, of which that of the last member lags behind."""
    site.stop(site.members[2])
    for _ in range(3):
        site.put("live")
    site.cluster.stop()
    for member in site.members:
        lose(member)
    site.docker.register(site.cluster, *site.containers)
    for member in site.members:
        member.start(wait=False)

    def is_applied():
        """etcd skips the new entries up to the index of its database, and never answers their requests."""
        with suppress(OSError), closing(open_connection(site.members[0].client_url, None)) as client:
            client.timeout = 0.3
            client.request("POST", "/v3/kv/put", json.dumps({"key": encode_base64(b"new")}))
            return client.getresponse().status == HTTPStatus.OK

    wait_until(is_applied)
    site.cluster.wait()
    site.put("live")


def follow(site, command):
    done = call_main(*shlex.split(command)[1:], "--accept=other-history", "--accept=salvage-inexact", "--yes")
    assert done.returncode == 0, done.stderr
    assert [connect(site.cluster, url).range(b"old")[0].value for url in site.cluster.endpoints] == [b"1"] * 3


def test_a_wal_that_was_left_behind_is_named_and_no_member_is_replaced(site):
    site.cluster.put("old", "1")
    lose_logs(site, lambda member: member.extra_args.append(f"--wal-dir={member.data_dir / 'wal'}"))

    with site.refuses("has started without its log: its WAL was left behind"):
        site.plan_replacement()
    [command], output = list_commands(site)

    assert f"left behind in {site.members[0].data_dir}/member/wal" in output
    follow(site, command)


def test_a_wal_that_was_copied_prevents_no_replacement(site):
    site.cluster.stop()
    for member in site.members:
        member.extra_args.append(f"--wal-dir={shutil.copytree(member.wal_dir, member.data_dir / 'wal')}")
    site.docker.register(site.cluster, *site.containers)
    site.start(*site.members[:2])

    assert site.plan_replacement().apply().ok


def test_a_learner_without_the_old_keys_never_votes_and_is_not_advised_again(site):
    site.cluster.put("old", "1")
    lose_logs(site, lambda member: shutil.rmtree(member.wal_dir))
    plan = site.plan_replacement()

    with fails("has other keys than the others: it has only revision.*is stopped and removed", "unfinished"):
        plan.apply()

    assert (site.members[2].running, len(site.cluster.member_list())) == (False, 2)
    follow(site, list_commands(site)[0][0])


def test_a_learner_with_another_hash_never_votes(site):
    site.stop(site.members[2])
    plan, are_learners = site.plan_replacement(), []

    def differ(send):
        are_learners.append(any(member.get("isLearner") for member in site.cluster.member_list()))
        key_space = send()
        return key_space and key_space | {"hash": 1}

    with intercept("hash_files", differ), fails("it has the hash 1 at revision", "unfinished"):
        plan.apply()

    assert (set(are_learners), site.members[2].running, len(site.cluster.member_list())) == ({True}, False, 2)
    assert site.plan_replacement(host="c").apply().ok


@pytest.mark.parametrize("change", [None, {"compact_revision": 99, "hash": 1}], ids=["behind", "compacting"])
def test_a_learner_whose_keys_cannot_be_compared_yet_is_waited_for(site, change):
    site.stop(site.members[2])
    plan, are_learners = site.plan_replacement(), []

    def delay(send):
        key_space = send()
        if key_space is None or len(are_learners) > _MAX_MISMATCHES:
            return key_space
        are_learners.append(any(member.get("isLearner") for member in site.cluster.member_list()))
        return change and key_space | change

    with intercept("hash_files", delay):
        assert plan.apply().ok

    assert are_learners == [True] * (_MAX_MISMATCHES + 1)


def test_a_learner_is_proven_despite_a_password_and_a_compaction(site):
    site.cluster.etcdctl("compact", str(connect(site.cluster).put(b"key", b"live")))
    site.stop(site.members[2])
    site.cluster.enable_auth()

    assert site.plan_replacement(user=site.cluster.access["user"]).apply().ok


def test_a_learner_is_proven_while_clients_write(site):
    site.stop(site.members[2])
    gateway, is_done = connect(site.cluster), threading.Event()

    def write():
        while not is_done.is_set():
            gateway.put(b"busy", bytes(1000))

    (writer := threading.Thread(target=write)).start()
    try:
        assert site.plan_replacement().apply().ok
    finally:
        is_done.set()
        writer.join()
