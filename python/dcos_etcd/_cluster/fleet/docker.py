"""Reaches members through `docker`. Each agent is a container with the volumes, the network and the user of etcd."""

import io
import posixpath
import re
import tarfile
import threading
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property
from pathlib import PurePosixPath
from typing import Any

from dcos_etcd._base.output.commands import Command
from dcos_etcd._base.output.options import option
from dcos_etcd._cluster.fleet.addresses import choose_addresses, list_fixed
from dcos_etcd._cluster.fleet.runtime import LOG_LINES, Runtime, describe_untested, read_error, report_wait
from dcos_etcd._cluster.fleet.session import Greeting
from dcos_etcd._machine.hosting import LOOPBACK_OBSTACLE, Container, ContainerState, Mount
from dcos_etcd._machine.system import find_entry
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import Tls
from dcos_etcd.models.problem import Problem

_NAME = re.compile(r"[a-zA-Z0-9][\w.-]*", re.ASCII)
_MISSING = re.compile(r"No such (?:container|object): (\S+)")
_CONFIG_FILE = re.compile(r"""(?:-config-file[= ]|\bETCD_CONFIG_FILE=)["']?([^\s"';]+)""")
_STOPPED = (0, 137, 143)
"""The exit statuses after `docker stop`."""
_GRACE = 2
"""Seconds until SIGKILL. etcd can wait long for clients and peers, and its WAL has each write that it has confirmed."""
_MANAGERS = {"com.docker.swarm.task.id": "Docker Swarm", "io.kubernetes.pod.name": "the kubelet"}
"""The labels of the programs that replace a container when it stops."""


class Docker(Runtime):
    """The containers of `--containers`."""

    program = "docker"

    def __init__(self, names: list[str], image: str | None, tls: Tls | None, timeout: float) -> None:
        super().__init__(image, tls, timeout)
        if not names or len(set(names)) < len(names) or not all(map(_NAME.fullmatch, names)):
            raise InvalidArgumentError(
                f"{option('containers')}: list each container once, as 'docker ps -a' names it, with commas between"
            )
        self._names = names
        self._found: dict[str, dict[str, Any]] = {}
        self._users: dict[str, str] = {}
        self._on_loopback: set[str] = set()
        self._addresses: dict[str, list[str]] = {}
        self._choosing = threading.Lock()
        self._pulling, self._has_image = threading.Lock(), False

    def list_hosts(self) -> list[str]:
        return self._names

    def _choice(self) -> list[str]:
        return ["--containers", ",".join(name for name in self._names if name not in self._missing)]

    def list_missing(self) -> list[str]:
        return self._missing

    @cached_property
    def _missing(self) -> list[str]:
        missing = self._find_missing(self._names) if len(self._names) > 1 else []
        return missing if missing != self._names else []

    def _find_missing(self, names: list[str]) -> list[str]:
        """A daemon that does not answer says nothing about a container."""
        done = self._try("inspect", "--type=container", "--format={{.Id}}", "--", *names)
        reported = _MISSING.findall(done.stderr.decode(errors="replace"))
        return [name for name in names if name in reported]

    def share_network(self, hosts: Iterable[str]) -> bool:
        networks = set()
        for host in hosts:
            found = self._found[host]
            network = _choose_network(found)
            owner = self._inspect(network.partition(":")[2]) if network.startswith("container:") else found
            networks.add(network if network == "host" else owner["Id"])
        return len(networks) == 1

    def launcher(self, host: str) -> tuple[str, ...]:
        flags = (f"--user={self._users[host]}", f"--network=container:{host}", f"--volumes-from={host}")
        return (self.program, "run", "--rm", "-i", "--env=ETCDCTL_PASSWORD", *flags, self.image)

    def command(self, host: str) -> list[str]:
        self._found[host] = found = self._inspect(host)
        if sockets := [mount["Destination"] for mount in found["Mounts"] if mount["Source"].endswith("docker.sock")]:
            raise RecoveryError(f"it has Docker's socket at {sockets[0]}, which no agent may get; remove this mount")
        if _is_labelled_privately(found) and self._is_podman(found):
            raise RecoveryError(
                "Podman would relabel its :Z volume for the agent, and SELinux would then lock etcd out of its data; "
                "use --endpoints for a backup, and 'diagnostic' or 'restore' with --data-dir on the volume"
            )
        self._pull(host)
        limits = found["HostConfig"]
        self._users[host] = self._find_user(found)
        flags = [f"--user={self._users[host]}", f"--network={self._choose_agent_network(host)}"]
        for flag, key in (("cap-drop", "CapDrop"), ("group-add", "GroupAdd"), ("add-host", "ExtraHosts")):
            flags += [f"--{flag}={value}" for value in limits.get(key) or ()]
        if limits.get("UsernsMode"):
            flags.append(f"--userns={limits['UsernsMode']}")
        flags += self._choose_addresses(host)
        # Docker's snap starts no container with this option, so the agent has it only if etcd does.
        flags += [
            f"--security-opt={value}"
            for value in limits.get("SecurityOpt") or ()
            if value.startswith("no-new-privileges")
        ]
        # Docker would log the snapshots that pass through stdout.
        flags += ["--log-driver=none", "--workdir=/"]
        return [self.program, "run", "-i", "--rm", f"--volumes-from={found['Id']}", *flags, self.image, "agent"]

    def accept(self, host: str, greeting: Greeting) -> bool:
        super().accept(host, greeting)
        network = self._choose_agent_network(host)
        if greeting.hosted and greeting.hosted.needs_network:
            self._on_loopback.add(host)
        return network == self._choose_agent_network(host)

    def _reach_files(self, host: str, line: str) -> str:
        flags = ["--rm", "--user=0:0", "--network=none", f"--volumes-from={host}", "--entrypoint=sh"]
        if mode := self._found[host]["HostConfig"].get("UsernsMode"):
            flags.append(f"--userns={mode}")
        return str(Command(self.program, "run", *flags, self.image, "-c", line))

    def _enter(self, host: str, *flags: str) -> tuple[str, ...]:
        return (self.program, "exec", *flags, host)

    def _mount_for_etcdctl(self, host: str, paths: Iterable[str], /, *flags: str) -> tuple[str, ...]:
        shared = ("--user=0:0", f"--network=container:{host}", f"--volumes-from={host}")
        files = (f"--volume={path}:{path}:ro" for path in dict.fromkeys(paths))
        image = self._found[host]["Config"]["Image"]
        return (self.program, "run", "--rm", *flags, *shared, *files, "--entrypoint=etcdctl", image)

    def _list_risks(self, host: str) -> Iterator[Problem]:
        if self._is_podman(self._found[host]):
            yield describe_untested("Podman")

    def _is_podman(self, found: dict[str, Any]) -> bool:
        """Podman's own client has a field that Docker lacks. Behind Docker's client, only the version shows it."""
        return "OCIRuntime" in found or b"Podman" in self._try("version").stdout

    @cached_property
    def _members(self) -> list[dict[str, Any]]:
        return [self._found.get(name) or self._inspect(name) for name in self._names if name not in self._missing]

    def _choose_addresses(self, host: str) -> list[str]:
        network = self._choose_agent_network(host)
        with self._choosing:
            if not (fixed := list_fixed(self._members, network)):
                return []
            [found] = self._query("network", "inspect", "--", network)
            self._addresses[host] = [*choose_addresses(found, fixed.union(*self._addresses.values()))]
        return [f"--ip{'6' if ':' in address else ''}={address}" for address in self._addresses[host]]

    def _choose_agent_network(self, host: str) -> str:
        found = self._found[host]
        can_join = host in self._on_loopback and found["State"]["Status"] == "running"
        return f"container:{found['Id']}" if can_join else _choose_network(found)

    def _inspect(self, host: str) -> dict[str, Any]:
        try:
            found: dict[str, Any] = self._query("inspect", "--type=container", "--", host)[0]
        except RecoveryError as error:
            if not self._find_missing([host]):
                raise RecoveryError(
                    f"{error}; 'docker ps -a' must work for this user, and list the container"
                ) from None
            service = self._try(
                "ps", "--all", f"--filter=label=com.docker.compose.service={host}", "--format={{.Names}}"
            )
            names = ", ".join(service.stdout.decode(errors="replace").split())
            hint = f"the Compose service {host} has the containers {names}" if names else "see 'docker ps -a'"
            if not names:
                hint += (
                    ". If it was removed, as by 'docker compose down', recreate it with 'docker compose up "
                    "--no-start', or work on its volume with 'diagnostic --data-dir' and 'restore --data-dir'"
                )
            raise RecoveryError(f"{error}; {hint}") from None
        return found

    def _pull(self, host: str) -> None:
        """A pull in `docker run` could outlast the time for the greeting."""
        with self._pulling:
            if not self._has_image and self._try("image", "inspect", self.image).returncode != 0:
                report_wait(host, "checking", f"the image {self.image} is missing, so Docker tries to pull it")
                pulled = self._try("pull", "--quiet", self.image)
                if pulled.returncode != 0:
                    raise RecoveryError(
                        f"the image {self.image} can't be pulled ({read_error(pulled)}); load it with 'docker load', "
                        f"or name another with {option('image')}"
                    )
            self._has_image = True

    def _find_user(self, found: dict[str, Any]) -> str:
        """Return the ids of etcd's user. Its name exists only in its own image."""
        user, _, group = (found["Config"].get("User") or "0:0").partition(":")
        if not (user.isdecimal() and group):
            entry = self._look_up(found, "/etc/passwd", user)
            user, group = (entry[2], group or entry[3]) if entry else (user, group or "0")
        if not group.isdecimal() and (entry := self._look_up(found, "/etc/group", group)):
            group = entry[2]
        return f"{user}:{group}"

    def _look_up(self, found: dict[str, Any], path: str, name_or_id: str) -> list[str] | None:
        return find_entry(self._read_file(found, path) or "", name_or_id)

    def _copy_config(self, found: dict[str, Any]) -> Iterator[tuple[str, str]]:
        """Yield the path and the text of a configuration file that the agent can't see."""
        config = found["Config"]
        for name in _CONFIG_FILE.findall(" ".join((*found["Args"], *(config.get("Env") or ())))):
            path = PurePosixPath(posixpath.normpath(posixpath.join(config.get("WorkingDir") or "/", name)))
            is_mounted = any(path.is_relative_to(mount["Destination"]) for mount in found["Mounts"])
            if not is_mounted and (text := self._read_file(found, str(path))) is not None:
                yield str(path), text

    def _read_file(self, found: dict[str, Any], path: str) -> str | None:
        copied = self._try("cp", "--follow-link", f"{found['Id']}:{path}", "-")
        if copied.returncode != 0:
            return None
        with tarfile.open(fileobj=io.BytesIO(copied.stdout)) as archive:
            file = archive.extractfile(archive.getmembers()[0])
            return file.read().decode(errors="replace") if file else None

    def _describe(self, host: str) -> Container:
        found = self._found[host]
        config = found["Config"]
        paths = {posixpath.normpath(mount["Destination"]): mount["Type"] for mount in found["Mounts"]}
        network = self._choose_agent_network(host)
        container = Container(
            kind="docker",
            label=f"the container {host}",
            image=config["Image"],
            words=(found["Path"], *found["Args"]),
            variables=(f"HOSTNAME={config['Hostname']}", *(config.get("Env") or ())),
            directory=config.get("WorkingDir") or "/",
            mounts=tuple(Mount(path=path, seen_at=path, is_lasting=kind != "tmpfs") for path, kind in paths.items()),
            shares_network=network == "host" or network.startswith("container:"),
            start=str(Command(self.program, "unpause" if found["State"].get("Paused") else "start", host)),
            stop=str(Command(self.program, "stop", host)),
            log=str(Command(self.program, "logs", host)),
            obstacles=tuple(_find_obstacles(found)),
            files=tuple(self._copy_config(found)),
        )
        if network == _choose_network(found):
            return container
        return replace(container, obstacles=(*container.obstacles, LOOPBACK_OBSTACLE))

    def _read_state(self, host: str) -> ContainerState:
        found = self._inspect(host)
        # Compose may have given the name to a container with other volumes than those of the agent.
        if found["Id"] != self._found[host]["Id"]:
            raise RecoveryError(f"the container {host} was recreated during this command")
        state = found["State"]
        if state["Running"] or state.get("Restarting"):
            network = (found["NetworkSettings"].get("Networks") or {}).get(_choose_network(found), {})
            return ContainerState(
                name="active",
                text=state["Status"],
                is_running=not state.get("Restarting"),
                started_at=state.get("StartedAt", ""),
                restarts=found["RestartCount"],
                address=network.get("IPAddress", ""),
            )
        if state.get("OOMKilled"):
            return ContainerState(name="failed", text="stopped, because it ran out of memory")
        if state["ExitCode"] in _STOPPED:
            return ContainerState(name="inactive", text="stopped")
        return ContainerState(
            name="failed", text=f"stopped with exit status {state['ExitCode']} {state['Error']}".strip()
        )

    def _read_log(self, host: str) -> str:
        since = self._inspect(host)["State"]["StartedAt"]
        done = self._try("logs", f"--since={since}", f"--tail={LOG_LINES}", host)
        return (done.stdout + done.stderr).decode(errors="replace")

    def _stop(self, host: str) -> None:
        self._run("stop", "-t", str(_GRACE), self._found[host]["Id"])

    def _start(self, host: str) -> None:
        self._run("start", self._found[host]["Id"])


def _choose_network(found: dict[str, Any]) -> str:
    mode: str = found["HostConfig"]["NetworkMode"]
    networks = found["NetworkSettings"].get("Networks") or {}
    return mode if mode in networks else next(iter(networks), mode)


def _is_labelled_privately(found: dict[str, Any]) -> bool:
    """Return whether SELinux confines a container, and one of its volumes has the option `Z`."""
    options = [mount.get("Mode") or "" for mount in found["Mounts"]]
    options += [bind.rpartition(":")[2] for bind in found["HostConfig"].get("Binds") or ()]
    return bool(found.get("ProcessLabel")) and "Z" in ",".join(options).split(",")


def _find_obstacles(found: dict[str, Any]) -> Iterator[str]:
    if found["HostConfig"].get("AutoRemove"):
        yield "the container was started with --rm, so a stop deletes it; recreate it without this flag"
    for label, manager in _MANAGERS.items():
        if label in (found["Config"].get("Labels") or {}):
            yield f"{manager} would replace the container at its stop; stop it there, and use 'restore'"
