"""Tests `diagnostic` as in a container: with variables or a volume, and without systemd and SSH."""

import fcntl
import json
import os
import re
import shutil
import subprocess

import pytest

from dcos_etcd._cluster.examine import local
from dcos_etcd._machine.discovery import process
from support.command_line import call_main, environment
from support.etcd.diagnosing import ALLOW_EARLY_RECONFIG, list_commands, run_until_accepted
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.needs import needs
from support.waiting import repeat_until

pytestmark = needs("releases")


@pytest.fixture
def cluster(etcd_cluster):
    with etcd_cluster(3, "3.6", extra_args=ALLOW_EARLY_RECONFIG) as started:
        started.put("/key", "value")
        yield started


def list_variables(cluster, member):
    return {
        "ETCD_NAME": member.name,
        "ETCD_DATA_DIR": str(member.data_dir),
        "ETCD_ADVERTISE_CLIENT_URLS": member.client_url,
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": member.peer_url,
        "ETCD_INITIAL_CLUSTER": ",".join(f"{name}={url}" for name, url in cluster.initial_cluster.items()),
    }


def wait_for(finding, *flags, **variables):
    """Returns the advice of the first finding, when it is this one. No advice may need SSH."""

    def diagnose():
        return json.loads(call_main("diagnostic", "--json", *flags, **variables).stdout)

    report = repeat_until(diagnose, lambda one: (one["findings"][0]["id"] if not one["healthy"] else None) == finding)
    assert not re.search("SSH|all-members|dcos-etcdctl (recover|replace-member)|systemctl", json.dumps(report))
    return report["findings"][0]["advice"] if finding else ""


def paste(cluster, command):
    path = f"{cluster.binaries.etcdctl.parent}:{environment()['PATH']}"
    options = {"env": environment(PATH=path), "capture_output": True, "text": True}
    return run_until_accepted(lambda: subprocess.run(["bash", "-c", command], check=False, **options))


def test_a_removed_member_is_named_and_joins_again(cluster):
    first, _, member = cluster.members
    variables, others = list_variables(cluster, member), f"--endpoints={first.client_url}"
    assert wait_for(None, **variables) == ""
    cluster.etcdctl("member", "remove", f"{member.id:x}", endpoints=[first.client_url])
    member.kill()

    [add] = list_commands(wait_for("member-removed", f"--data-dir={member.data_dir}", others, **variables))
    printed = paste(cluster, add)
    shutil.rmtree(member.data_dir)
    settings = re.findall(r'^ETCD_(\w+)="(.*)"$', printed, re.MULTILINE)
    member.extra_args = [f"--{name.lower().replace('_', '-')}={value}" for name, value in settings]
    member.start()
    assert not list_commands(wait_for("member-is-learner", **variables))
    paste(cluster, *list_commands(wait_for("member-is-learner", f"--data-dir={member.data_dir}", others)))

    assert wait_for(None, **variables) == ""


def test_whole_data_is_started_and_not_replaced(cluster):
    first, _, member = cluster.members
    connect(cluster, member.client_url).read_keys()
    member.stop()

    advice = wait_for("local-etcd-silent", f"--data-dir={member.data_dir}", f"--endpoints={first.client_url}")

    assert advice.startswith("No corruption was found in its data. Start")


def test_a_member_that_is_ending_is_started_and_not_replaced(cluster, monkeypatch):
    """The lock plays an etcd that has closed its ports. It ends while the diagnosis looks at it."""
    first, _, member = cluster.members
    connect(cluster, member.client_url).read_keys()
    member.stop()
    seen = []

    def find_holder(data_dir):
        seen.append(process.find_holder(data_dir))
        if len(seen) == 4:
            database.close()
        return seen[-1]

    monkeypatch.setattr("dcos_etcd._cluster.examine.member._START_TIME", -1.0)
    monkeypatch.setattr(local, "_PATIENCE", 300.0)
    monkeypatch.setattr(local, "find_holder", find_holder)
    with (member.data_dir / "member/snap/db").open("rb") as database:
        fcntl.flock(database, fcntl.LOCK_EX)
        done = call_main("diagnostic", "--json", f"--data-dir={member.data_dir}", f"--endpoints={first.client_url}")

    assert seen[0] == os.getpid()
    assert json.loads(done.stdout)["findings"][0]["advice"].startswith("No corruption was found in its data. Start")


def test_a_volume_without_variables_never_joins_with_the_defaults_of_etcd(cluster):
    first, _, member = cluster.members
    connect(cluster, member.client_url).read_keys()
    member.kill()
    flags = f"--data-dir={member.data_dir}", f"--endpoints={first.client_url}"

    os.truncate(member.data_dir / "member/snap/db", 8192)
    _, rejoin = list_commands(wait_for("data-dir-damaged", *flags))
    shutil.rmtree(member.data_dir / "member")
    empty, alone = wait_for("data-dir-missing", *flags), wait_for("data-dir-missing", flags[0])

    assert f"member add {member.name} --learner --peer-urls={member.peer_url}" in rejoin
    assert (list_commands(empty), "with the variables ETCD_NAME" in empty) == ([], True)
    assert ("with their --endpoints" in alone.partition("Only if not")[0], "localhost:2380" in alone) == (True, False)


def test_steps_by_hand_name_the_flags_and_their_exceptions(cluster, tmp_path):
    first, _, member = cluster.members
    member.kill()
    shutil.rmtree(member.data_dir / "member")
    (empty := tmp_path / "volume" / "data").mkdir(parents=True)
    flags = f"--data-dir={member.data_dir}", f"--endpoints={first.client_url}"

    rejoin = wait_for("data-dir-missing", *flags, **list_variables(cluster, member))
    restore = wait_for("data-dir-missing", f"--data-dir={empty}")

    assert re.search(r"--containers .* --statefulset .* Bitnami's Helm chart 11 or newer", rejoin)
    assert re.search(r"--containers .* leave out --name and --initial-cluster", restore, re.DOTALL)


def test_the_last_volume_is_given_to_all(cluster, tmp_path):
    survivor, *lost = cluster.members
    connect(cluster, survivor.client_url).read_keys()
    for member in cluster.members:
        member.kill()
    for member in lost:
        shutil.rmtree(member.data_dir)

    advice = wait_for("local-etcd-silent", **list_variables(cluster, survivor))
    export, restore = (one.replace("BACKUP_DIR", str(tmp_path)) for one in list_commands(advice))
    paste(cluster, export)
    for member in cluster.members:
        paste(cluster, restore.replace("NAME", member.name).replace(" DIR ", f" {member.data_dir} "))
    cluster.start()

    assert advice.index("as soon as most members run") < advice.index("Only if most members have lost their data")
    assert cluster.get("/key") == "value"


def test_a_wrong_path_is_not_taken_for_lost_data(etcd_cluster, tmp_path):
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        data_dir = cluster.members[0].data_dir
        for path in (data_dir.parent, data_dir / "member", tmp_path / "typo"):
            done = call_main("diagnostic", f"--data-dir={path}")

            assert (done.returncode, done.stdout) == (2, "")
            assert ("no directory" if path.name == "typo" else f"the data is in {data_dir}") in done.stderr


def test_a_running_learner_beside_two_voters_is_a_warning(etcd_cluster):
    with etcd_cluster(2, extra_args=ALLOW_EARLY_RECONFIG) as cluster:
        voter, learner = cluster.members[0], cluster.add_member(learner=True)

        for flag in (f"--endpoints={voter.client_url}", f"--data-dir={voter.data_dir}"):
            wait_for(None, flag)
            findings = json.loads(call_main("diagnostic", "--json", flag).stdout)["findings"]
            assert {finding["id"]: finding["severity"] for finding in findings}["member-is-learner"] == "warning"
        learner.kill()
        assert call_main("diagnostic", f"--endpoints={voter.client_url}").returncode == 1


@pytest.mark.damages
def test_a_member_whose_files_were_all_deleted_is_not_healthy(etcd_cluster):
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        [member] = cluster.members
        cluster.put("/key", "value")
        shutil.rmtree(member.data_dir / "member")

        advice = wait_for("database-deleted", **list_variables(cluster, member))

    assert advice.startswith("Do not restart etcd.")
    assert list_commands(advice)[0].startswith("dcos-etcdctl backup BACKUP_DIR/")


def test_says_that_the_files_of_an_etcd_elsewhere_were_not_examined(etcd_cluster, tmp_path):
    with etcd_cluster(1, extra_args=QUICK_START) as cluster:
        variables = list_variables(cluster, cluster.members[0]) | {"ETCD_DATA_DIR": str(tmp_path)}

        report = json.loads(call_main("diagnostic", "--json", **variables).stdout)

    [finding] = [finding for finding in report["findings"] if finding["id"] == "member-not-examined"]
    assert finding["severity"] == "warning"
    assert f"nothing shows that it uses {tmp_path}" in finding["evidence"]
