"""`--containers` with containers that are stopped, removed, wiped or unrelated, and the advice for them."""

import json
import re
from contextlib import contextmanager

import pytest

from containers import steps
from support.machines.containers.compose import Project, start_docker
from support.needs import needs
from support.waiting import repeat_until

pytestmark = [needs("docker"), pytest.mark.slow]

ETCD = ("localhost/plain-etcd:1", "etcd", "--data-dir=/data")
CLIENTS = ("--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379")


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    with start_docker(tmp_path_factory.mktemp("docker")) as started:
        yield started


@contextmanager
def by_hand(host, *names):
    """Yield a set-up for containers that the test creates with `docker run`."""
    set_up = Project(host, "milvus")
    set_up.flags = ["--containers", ",".join(names)]
    try:
        yield set_up
    finally:
        host.machine.run("docker", "rm", "--force", "--volumes", *names)
        host.machine.run_checked("rm", "-r", set_up.directory)


def start_on_host_network(host, name, *flags):
    host.docker("run", "--detach", f"--name={name}", "--network=host", "--volume=/data", *ETCD, *flags)


def etcdctl(host, port, *words):
    def attempt():
        return host.machine.run("etcdctl", f"--endpoints=127.0.0.1:{port}", "--command-timeout=2s", *words)

    return repeat_until(attempt, lambda done: done.returncode == 0).stdout.strip()


def list_commands(report):
    assert "run on" not in report, report
    return re.findall(r"(?m)^ +run: +(.*)", report)


def test_the_etcd_at_the_port_of_a_stopped_container_is_not_its_own(host):
    with by_hand(host, "old", "new") as set_up:
        for name in ("old", "new"):
            start_on_host_network(host, name, *CLIENTS)
            etcdctl(host, 2379, "put", "mark", name)
            if name == "old":
                host.docker("stop", name)
        backup = f"{set_up.directory}/backup.db"

        assert "old and new are different clusters" in set_up.run("backup", backup, status=1)
        set_up.flags = ["--containers", "old"]
        assert "the container old is stopped" in set_up.run("backup", backup, status=1)
        assert "other-etcd-answers" in set_up.run("diagnostic", status=1)
        output = set_up.run("recover", "--from-member=old", "--yes", status=1)

        assert "serving" not in output
        assert "address already in use" in output.lower()
        assert etcdctl(host, 2379, "get", "mark", "--print-value-only") == "new"


def test_the_loss_is_unknown_after_a_wipe(host):
    with Project(host, "milvus") as project:

        def plan():
            return json.loads(project.paste(f"dcos-etcdctl recover {backup} --dry-run -w json {flags} 2>/dev/null"))[
                "plan"
            ]

        backup, flags, [member] = steps.back_up(project), " ".join(project.flags), project.members
        assert plan()["lost_revisions"] == 1
        project.compose("down")
        assert "docker compose up --no-start" in project.run("diagnostic", status=1)
        project.compose("up", "--no-start")
        assert plan()["lost_revisions"] == 1
        host.machine.run_checked("rm", "-r", f"{member.data_dir}/member")
        project.compose("start")

        for value in ("at the revision of the backup", "after it"):
            project.put(value)
            found = plan()
            assert (found["lost_revisions"], found["risks"]) == (None, [])
            assert "the timeline of" in found["replaced"]
        assert "lost revisions: unknown" in project.run("recover", backup, "--yes")


def test_unrelated_containers_are_named_as_such(host):
    with Project(host, "milvus") as first, Project(host, "bitnami") as second:
        first.put("first")
        first.flags = ["--containers", f"{first.members[0].container},{second.members[0].container}"]

        for words in (["backup", f"{first.directory}/backup.db"], ["diagnostic"]):
            output = first.run(*words, status=1)
            assert "are different clusters" in output
            assert "replace-member" not in output


def test_the_advice_for_a_removed_container_works_as_pasted(host):
    with Project(host, "trio") as project:
        survivor, broken, removed = project.members
        project.put(steps.LATER)
        host.docker("rm", "--force", removed.container)
        broken.crash(corrupt=True)

        report = project.run("diagnostic", status=1)
        assert f"No such container: {removed.container}" in report
        assert "--hosts" not in report
        command = list_commands(project.paste(list_commands(report)[0], status=1))[0]
        project.run("recover", f"--from-member={survivor.container}", f"--without={removed.name}", "--dry-run")
        project.paste(command)

        assert project.etcdctl(broken, "get", "mark", "--print-value-only") == steps.LATER


def test_the_advice_for_a_full_database_works_as_pasted(host):
    with by_hand(host, "full") as set_up:
        start_on_host_network(host, "full", *CLIENTS, "--quota-backend-bytes=1000000")
        etcdctl(host, 2379, "put", "mark", "small")
        set_up.paste("while head -c 100000 /dev/zero | tr '\\0' x | etcdctl put mark; do sleep .1; done")

        command = list_commands(set_up.run("diagnostic", status=1))[0]
        set_up.paste(f"{command} --yes")

        assert etcdctl(host, 2379, "alarm", "list") == ""


def test_the_base_of_a_salvage_is_a_path_in_the_container(host):
    with Project(host, "bitnami") as project:
        [member], backup = project.members, f"{project.directory}/base.tar.zst"
        project.put(steps.SAVED)
        project.run("backup", backup)
        project.put(steps.LATER)
        host.docker("kill", member.container)
        host.machine.run_checked("truncate", "--size=8K", f"{member.data_dir}/member/snap/db")
        words = ("recover", f"--from-member={member.container}", "--yes")

        assert "its path in the container" in project.run(*words, f"--salvage-base={backup}", status=1)
        host.machine.run_checked("install", "--owner=1001", backup, str(member.volume))
        project.run(*words, "--salvage-base=/bitnami/etcd/base.tar.zst")

        assert project.read() == {steps.LATER}


def test_a_member_with_a_loopback_url_on_a_shared_network_is_replaced(host):
    ports = {"h1": 2179, "h2": 2279, "h3": 2379}
    cluster = ",".join(f"{name}=http://127.0.0.1:{port + 1}" for name, port in ports.items())
    with by_hand(host, *ports) as set_up:
        for name, port in ports.items():
            urls = {"listen-client": port, "advertise-client": port}
            urls |= {"listen-peer": port + 1, "initial-advertise-peer": port + 1}
            flags = (f"--{flag}-urls=http://127.0.0.1:{number}" for flag, number in urls.items())
            start_on_host_network(host, name, f"--name={name}", f"--initial-cluster={cluster}", *flags)
        etcdctl(host, ports["h1"], "put", "mark", steps.LATER)
        host.docker("stop", "h2")
        [mount] = host.inspect("name=^h2$")[0]["Mounts"]
        host.machine.run_checked("rm", "-r", f"{mount['Source']}/member")
        host.docker("start", "h2")

        steps.follow_advice(set_up, "replace-member")

        assert etcdctl(host, ports["h2"], "get", "mark", "--print-value-only") == steps.LATER


def test_what_the_agent_cannot_see_is_not_missing(host):
    """The container has no volume, has its configuration file inside, and listens only on its loopback."""
    with by_hand(host, "hidden") as set_up:
        host.machine.run_checked("sh", "-c", "echo 'data-dir: /inside' >/root/etcd.yaml")
        host.docker("create", "--name=hidden", *ETCD[:2], "--config-file", "/etcd.yaml")
        host.docker("cp", "/root/etcd.yaml", "hidden:/etcd.yaml")
        host.docker("start", "hidden")

        assert "verdict: healthy" in set_up.run("diagnostic")
        set_up.run("backup", f"{set_up.directory}/backup.db")
        host.docker("stop", "hidden")
        assert list_commands(set_up.run("diagnostic", status=1)) == ["docker start hidden"]


class Trio:
    """Three containers of user 1001 on the host's network. Their volumes have other paths on the host."""

    def __init__(self, host, set_up):
        self.host, self.set_up = host, set_up
        self.cluster = ",".join(f"t{number}=http://127.0.0.1:2{number}80" for number in (1, 2, 3))

    def create(self, number, *more, peer_port=80):
        volume = f"{self.set_up.directory}/{number}"
        self.set_up.paste(f"install -d -o 1001 {volume}")
        ports = {
            "listen-client": 79,
            "advertise-client": 79,
            "listen-peer": peer_port,
            "initial-advertise-peer": peer_port,
        }
        flags = [f"--{flag}-urls=http://127.0.0.1:2{number}{port}" for flag, port in ports.items()]
        options = ("--detach", f"--name=t{number}", "--user=1001:0", "--network=host", f"--volume={volume}:/data")
        self.host.docker(
            "run", *options, *ETCD, f"--name=t{number}", f"--initial-cluster={self.cluster}", *flags, *more
        )

    def paste(self, command):
        self.set_up.paste(f"cd {self.set_up.directory} && {command}")

    def follow(self, text, *flags):
        return steps.follow_advice(self.set_up, text, *flags)

    def etcdctl(self, *words):
        return etcdctl(self.host, 2179, *words)

    def check(self):
        for port in (2179, 2279, 2379):
            assert etcdctl(self.host, port, "get", "mark", "--print-value-only") == steps.SAVED
        self.set_up.run("diagnostic")


@pytest.fixture
def trio(host):
    with by_hand(host, "t1", "t2", "t3") as set_up:
        started = Trio(host, set_up)
        for number in (1, 2, 3):
            started.create(number)
        started.etcdctl("put", "mark", steps.SAVED)
        yield started


def test_the_advice_for_files_and_containers_works_as_pasted(trio):
    trio.paste("docker stop t3")
    trio.follow("docker start")
    trio.check()

    trio.paste("docker stop t3 && chown -R 0:1 3 && chmod 700 3")
    trio.follow("chown")
    trio.follow("docker start")  # only now can the data be checked
    trio.check()


def test_the_advice_for_the_list_of_members_works_as_pasted(trio):
    trio.etcdctl("member", "add", "typo", "--peer-urls=http://127.0.0.1:2980")
    trio.follow("member remove", "--without=127.0.0.1")
    trio.check()

    trio.paste("docker rm --force t3")
    trio.create(3, peer_port=81)
    trio.follow("member update")
    trio.check()

    trio.etcdctl("member", "remove", re.search(r"(\w+), started, t3", trio.etcdctl("member", "list"))[1])
    trio.paste("docker rm --force t3 && rm -r 3")
    trio.etcdctl("member", "add", "t3", "--learner", "--peer-urls=http://127.0.0.1:2380")
    trio.create(3, "--initial-cluster-state=existing")
    trio.follow("member promote")
    trio.check()


@pytest.mark.parametrize("first", ["t1", "t2", "t3"], ids=["together", "source first", "clone first"])
def test_the_advice_for_a_clone_works_as_pasted(trio, first):
    trio.paste(f"docker stop t2 t3 && rm -r 3/member && cp -a 2/member 3/ && docker start {first}")
    if first != "t1":
        trio.etcdctl("put", "mark", steps.SAVED)
    trio.paste("docker start t2 t3")

    # Depending on the leader's log, the clone keeps running or panics, and so does its source.
    assert any(re.search("run: +dcos-etcdctl (replace-member|recover)", trio.follow("")) for _ in range(3))

    trio.check()


def test_the_advice_for_deleted_files_works_as_pasted(trio):
    trio.paste("rm -r ?/member")
    report = trio.follow("dcos-etcdctl backup")
    trio.paste(list_commands(report)[-1])
    trio.check()

    trio.paste("docker stop t1 t2 t3 && rm -r ?/* && mv etcd-rescue-*.zst BACKUP")
    trio.follow("recover BACKUP")
    trio.check()


def test_no_agent_takes_the_fixed_address_of_a_stopped_member(host):
    host.docker("network", "create", "--subnet=10.99.0.0/24", "fixed")
    with by_hand(host, "first") as set_up:
        host.docker(
            "run", "--detach", "--name=first", "--network=fixed", "--ip=10.99.0.2", "--volume=/data", *ETCD, *CLIENTS
        )
        host.docker("exec", "first", "etcdctl", "--command-timeout=1m", "put", "mark", steps.SAVED)
        host.docker("stop", "first")

        set_up.run("recover", "--from-member=first", "--yes")
