"""A machine with Debian's Docker, and Compose projects on it. The containers have no route out of their networks."""

from __future__ import annotations

import json
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from support.etcd.releases import find_etcd
from support.machines.containers.images import write_images
from support.machines.containers.set_up import PASSWORD, SET_UPS, Member, SetUp
from support.machines.hosts import EtcdMachine, MachineGroup
from support.machines.kubeadm.node import CONTAINERD_UNIT, configure_runtime, hide_etcd_unit
from support.machines.namespaces import NODE
from support.paths import ROOT

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

PROGRAMS = (
    "/usr/bin/docker",
    "/usr/sbin/dockerd",
    "/usr/sbin/docker-proxy",
    "/usr/libexec/docker/cli-plugins/docker-buildx",
    "/usr/libexec/docker/cli-plugins/docker-compose",
)

DAEMON = {
    # The machine can't change the settings of the kernel.
    **dict.fromkeys(("iptables", "ip6tables", "ip-forward", "ip-masq"), False),
    "exec-opts": ["native.cgroupdriver=cgroupfs"],
    "default-runtime": "without-limits",
    "runtimes": {"without-limits": {"path": "/usr/local/bin/runc-without-limits"}},
}

UNIT = f"""\
{CONTAINERD_UNIT}
Type=notify
Environment=DOCKER_ALLOW_IPV6_ON_IPV4_INTERFACE=1
Environment=DOCKER_BUILDKIT_RUNC_COMMAND=/usr/local/bin/runc-without-limits
ExecStart=/usr/sbin/dockerd --containerd=/run/containerd/containerd.sock
Delegate=yes
"""


class DockerHost(EtcdMachine):
    def __init__(self, group: MachineGroup[DockerHost]) -> None:
        super().__init__(group, "10.0.0.1", "docker")
        self.write_users("etcd")
        self.link_command()
        configure_runtime(self)
        hide_etcd_unit(self)
        self.write("/etc/docker/daemon.json", json.dumps(DAEMON))
        self.write("/etc/systemd/system/docker.service", UNIT)
        # Without a name server, Docker would choose a public one.
        self.write("/etc/resolv.conf", "nameserver 127.0.0.1\n")
        programs = {path: Path(f"{ROOT}/target/docker{path}") for path in PROGRAMS}
        self.boot(programs | {"/usr/bin/etcdctl": find_etcd("3.6").etcdctl})

    def start_daemons(self) -> None:
        for unit in ("containerd", "docker"):
            assert self.machine.run("systemctl", "start", unit).returncode == 0, self.read_journal(f"--unit={unit}")

    def docker(self, *words: str) -> str:
        return self.machine.run_checked("docker", *words)

    def inspect(self, *filters: str) -> list[dict[str, Any]]:
        """Return the containers that match these filters of `docker ps`, by name."""
        found = self.docker("ps", "--all", "--quiet", *(f"--filter={text}" for text in filters)).split()
        containers = json.loads(self.machine.run("docker", "inspect", *found).stdout) if found else []
        return sorted(containers, key=lambda container: container["Name"])


class _Network(MachineGroup[DockerHost]):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory, 1, lambda _: DockerHost(self), NODE)


@contextmanager
def boot_docker(directory: Path) -> Iterator[DockerHost]:
    """A machine without images."""
    with _Network(directory) as network:
        yield network.machines[0]


@contextmanager
def start_docker(directory: Path) -> Iterator[DockerHost]:
    """A machine with the images of the set-ups and of dcos-etcd."""
    with boot_docker(directory) as host:
        for image in write_images(host.host_path("/opt/images")):
            host.docker("load", f"--input=/opt/images/{image.name}")
        yield host


class Project(SetUp):
    """The Compose file `milvus`, `bitnami` or `trio`. Compose merges `override` into it."""

    client = "/usr/bin/docker"

    def __init__(self, host: DockerHost, name: str, override: Mapping[str, object] | None = None) -> None:
        super().__init__(host, name)
        self.host = host
        host.install(SET_UPS / f"{name}.yaml", f"{self.directory}/compose.yaml", 0o644)
        host.write(f"{self.directory}/compose.override.yaml", json.dumps(override or {"services": {}}))
        host.write(f"{self.directory}/.env", f"PASSWORD={PASSWORD}\n")
        self.write_certificates([host], ["etcd1", "etcd2", "etcd3"])
        if name == "bitnami":
            self.login = [f"--user=root:{PASSWORD}"]

    def compose(self, *words: str) -> str:
        return self.host.docker("compose", f"--project-directory={self.directory}", *words)

    def start(self) -> None:
        self.compose("up", "--detach")
        for container in self.host.inspect(f"label=com.docker.compose.project={self.name}"):
            [volume] = (Path(mount["Source"]) for mount in container["Mounts"] if mount["RW"])
            data_dir = volume if self.name == "milvus" else volume / "data"
            name = dict(text.split("=", 1) for text in container["Config"]["Env"]).get("ETCD_NAME", "default")
            self.members.append(Member(name, container["Name"].lstrip("/"), self.host, volume, data_dir))
        self.flags = ["--containers", ",".join(member.container for member in self.members)]
        self.read()

    def remove(self) -> None:
        users = (user["Id"] for user in self.host.inspect() if self._shares_volume(user))
        self.host.machine.run("docker", "rm", "--force", *users)
        self.compose("down", "--volumes", "--timeout=0")
        self.host.machine.run_checked("rm", "-r", self.directory)

    def _shares_volume(self, container: Mapping[str, Any]) -> bool:
        return any(Path(mount["Source"]) == member.volume for mount in container["Mounts"] for member in self.members)

    def describe(self) -> str:
        return self.host.docker("ps", "--all") + self.compose("logs", "--tail=15")
