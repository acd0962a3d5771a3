"""`--containers` with a real Docker. No set-up publishes a port."""

import json
import shlex
import sys

import pytest

from containers import steps
from recover.coordinators import Point
from support.machines.containers.compose import Project, start_docker
from support.machines.containers.images import PRODUCT
from support.machines.containers.set_up import PASSWORD
from support.needs import needs
from support.waiting import repeat_until, wait_until

pytestmark = needs("docker")


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    with start_docker(tmp_path_factory.mktemp("docker")) as started:
        yield started


@pytest.mark.slow
def test_a_single_member_with_a_removal_note_is_recovered(host):
    with Project(host, "bitnami") as project:
        backup = steps.back_up(project)
        note = steps.write_removal_note(project.members[0])
        steps.check_refusal(project, ["recover", backup], "member_removal.log")
        host.machine.run_checked("chmod", "g+w", project.members[0].volume)

        steps.recover(project, backup)

        assert not note.exists()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["milvus", "bitnami", "trio"])
def test_recover_undo_and_recover_corrupt_data(host, name):
    with Project(host, name) as project:
        backup = steps.back_up(project)
        steps.recover_and_undo(project, backup)
        steps.recover_from_corruption(project, backup)


@pytest.mark.slow
def test_salvage(host):
    with Project(host, "milvus") as project:
        steps.salvage(project)


@pytest.mark.slow
def test_replace_a_member_and_recover_from_a_survivor(host):
    with Project(host, "trio") as project:
        steps.replace_member(project)
        steps.recover_from_survivor(project)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "phases"),
    [("trio", steps.PHASES), ("milvus", steps.PHASES[2:4]), ("bitnami", steps.PHASES[2:3])],
    ids=["trio", "milvus", "bitnami"],
)
def test_diagnostic_says_how_to_end_a_killed_recovery(host, name, phases):
    with Project(host, name) as project:
        backup = steps.back_up(project)
        for point, flag in phases:
            steps.kill_and_go_on(project, backup, point, flag)


@pytest.mark.slow
def test_diagnostic_says_how_to_end_a_killed_replacement(host):
    with Project(host, "trio") as project:
        for point in steps.REPLACEMENT_STEPS:
            steps.replace_member(project, point)


@pytest.mark.slow
def test_backups_of_a_member_with_defaults_go_on_after_a_recovery(host):
    with Project(host, "milvus") as project:
        repository = f"{project.directory}/backups/"
        project.put(steps.SAVED)
        project.run("backup", repository)

        for words in ((repository, "--at=now"), ("--undo",)):
            project.run("recover", *words, "--yes")
            project.run("backup", repository)


@pytest.mark.slow
def test_diagnostic_waits_for_the_start_script(host):
    with Project(host, "bitnami") as project:
        project.compose("restart")

        project.run("diagnostic")


@pytest.mark.slow
def test_the_start_script_deletes_neither_the_old_data_nor_the_journal(host):
    with Project(host, "bitnami") as project:
        [member] = project.members
        # Only with this right is there a place outside of the data directory.
        host.machine.run_checked("chmod", "g+w", member.volume)
        steps.recover(project, steps.back_up(project))

        note = steps.write_removal_note(member)
        member.crash()
        wait_until(lambda: not note.exists())

        assert project.read() == {""}
        assert any(steps.LATER.encode() in path.read_bytes() for path in steps.list_databases(member))
        assert list(host.machine.path(member.volume / ".dcos-etcd").rglob("recovery.json"))


@pytest.mark.slow
def test_the_agent_has_only_the_rights_of_etcd_and_shows_no_password(host):
    with Project(host, "bitnami") as project:
        with steps.HeldRecovery(project, Point("begin"), steps.back_up(project)):
            [agent] = host.inspect(f"ancestor={PRODUCT}", "status=running")
            arguments = host.machine.run_checked("ps", "-eww", "-o", "args")

        assert PASSWORD not in json.dumps(agent) + arguments
        assert agent["Config"]["User"].partition(":")[0] == "1001"
        assert {mount["Destination"] for mount in agent["Mounts"] if mount["Type"] != "tmpfs"} == {"/bitnami/etcd"}
        assert (agent["HostConfig"]["Privileged"], agent["HostConfig"]["CapAdd"]) == (False, None)
        assert agent["HostConfig"]["LogConfig"]["Type"] == "none"


@pytest.mark.slow
def test_refuses_a_missing_image_and_data_outside_a_volume(host):
    with Project(host, "milvus") as project:
        words = ["recover", steps.back_up_with_etcdctl(project)]
        steps.check_refusal(project, [*words, "--image=localhost/missing:1"], "localhost/missing:1", "--image")

        project.compose("run", "--detach", "--name=bare", "etcd", "etcd", "--data-dir=/elsewhere")
        project.flags = ["--containers", "bare"]
        [before] = host.inspect("name=bare")
        steps.check_refusal(project, words, "/elsewhere", "volume")
        assert host.inspect("name=bare")[0]["State"] == before["State"]


@pytest.mark.slow
def test_refuses_disaster_recovery(host):
    override = {"services": {"etcd": {"environment": {"ETCD_DISASTER_RECOVERY": "yes"}}}}
    with Project(host, "bitnami", override) as project:
        steps.check_refusal(project, ["recover", steps.back_up_with_etcdctl(project)], "ETCD_DISASTER_RECOVERY")


def test_the_shipped_schedule_goes_on_through_a_recovery(host):
    with Project(host, "milvus") as project:
        project.put(steps.SAVED)
        with steps.schedule(project) as compose:
            project.run("recover", steps.REPOSITORY, "--at=now", "--yes")
            compose("restart")

            log = repeat_until(lambda: compose("logs"), lambda text: text.count("next backup") > 1)
            assert log.count("ok: backup") == 2, log
            compose("exec", "-T", "backup", "/usr/bin/python3", "-m", "dcos_etcd", "check", "--max-age=2h")


@pytest.mark.slow
def test_python_takes_containers_too(host):
    with Project(host, "milvus") as project:
        backup, chosen = steps.back_up(project), f"containers=[{project.members[0].container!r}]"
        program = (
            f"import dcos_etcd; dcos_etcd.plan_recovery({backup!r}, {chosen}).apply(); "
            f"assert dcos_etcd.diagnose_all_members({chosen}).healthy"
        )
        project.paste(shlex.join([sys.executable, "-c", program]))

        assert project.read() == {steps.SAVED}
