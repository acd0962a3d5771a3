"""Finds the member that the kubelet starts as a static pod, as with kubeadm."""

import posixpath
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from dcos_etcd._machine.discovery import process, units
from dcos_etcd._machine.discovery.launch import UNKNOWN, Launch
from dcos_etcd._machine.discovery.machine import Machine, dig, dig_list
from dcos_etcd._machine.discovery.member import BY_HAND, describe
from dcos_etcd._machine.discovery.settings import parse_flags, read_settings
from dcos_etcd._machine.discovery.wrappers import find_etcd
from dcos_etcd._machine.system import STOPPED
from dcos_etcd.exceptions import DiscoveryError
from dcos_etcd.models import MemberSetup, Tls

MANIFESTS = "/etc/kubernetes/manifests"
PARKED = "/etc/kubernetes/stopped"
"""Where manifests are kept while their pods must not run."""

CONTROL_PLANE: tuple[str, ...] = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
"""The programs that must not keep what they have read from the etcd before a recovery."""

JOIN = (
    "this machine has kubeadm, but is no node, as after 'kubeadm reset'. If other members serve, they need no "
    "recovery: remove its old member if they still list it, and run 'kubeadm join' here, as in \"Replace a lost "
    'control-plane node" of the kubeadm guide. Check the cluster on another node'
)

KUBELET_CONFIG = "/var/lib/kubelet/config.yaml"


def find_pods(machine: Machine) -> list[MemberSetup]:
    """Return the member of each manifest, `etcd.yaml` first. Parked manifests count only if there is no other."""
    watched = _find_watched(machine)
    members = _read_directory(machine, watched) or _read_directory(machine, PARKED)
    obstacles = tuple(_check_kubelet(machine, watched)) if members else ()
    return [replace(member, obstacles=member.obstacles + obstacles) for member in members]


def find_misplaced(machine: Machine) -> MemberSetup | None:
    """Return the member of a manifest that was moved out of the kubelet's directory by hand."""
    try:
        found = _read_manifest(machine, posixpath.dirname(MANIFESTS), "etcd.yaml")
    except DiscoveryError:
        return None
    return found[0] if found else None


def find_copies(setup: MemberSetup) -> list[str]:
    """Return the other manifests of the member's pod. A second etcd, such as one for events, has another name."""
    names = {}
    for path in (setup.source, *setup.others):
        if setup.manifest and posixpath.dirname(path) == posixpath.dirname(setup.source):
            with suppress(DiscoveryError):
                names[path] = dig(Machine(Path("/")).read_yaml(path), "metadata", "name")  # a source has the root
    if setup.source not in names:
        return []
    own = names.pop(setup.source)
    return [path for path, name in names.items() if name == own]


def is_reset(machine: Machine) -> bool:
    """Return whether kubeadm is installed, but the machine is no node, as after `kubeadm reset`."""
    has_kubeadm = any("kubeadm" in machine.names(folder) for folder in ("/usr/bin", "/usr/local/bin"))
    names = machine.names(posixpath.dirname(MANIFESTS))
    return has_kubeadm and posixpath.basename(MANIFESTS) in names and "kubelet.conf" not in names


def list_control_plane(machine: Machine, directory: str) -> dict[str, Launch]:
    """Return the manifests of API servers, controller managers and schedulers by their names. Copies count too."""
    found = {}
    for name in (one for one in machine.names(directory) if not one.startswith(".")):
        with suppress(DiscoveryError):
            pod = machine.read_yaml(f"{directory}/{name}")
            for launch in (_to_launch(pod, one) for one in dig_list(pod, "spec", "containers")):
                if launch.words and posixpath.basename(launch.words[0]) in CONTROL_PLANE:
                    found[name] = launch
    return found


def find_external(machine: Machine) -> tuple[str, list[str], Tls | None] | None:
    """Return the manifest of this machine's API server, with the endpoints and the certificates of its etcd."""
    directory = _find_watched(machine)
    for name, launch in list_control_plane(machine, directory).items():
        flags, _ = parse_flags(list(launch.words[1:]))
        if endpoints := [url for url in flags.get("etcd-servers", "").split(",") if url]:
            paths = (flags.get(f"etcd-{kind}file") for kind in ("ca", "cert", "key"))
            cacert, cert, key = (path and str(machine.path(launch.host_path(path) or path)) for path in paths)
            tls = Tls(cacert=cacert or None, cert=cert or None, key=key or None) if cacert or cert else None
            return str(machine.path(f"{directory}/{name}")), endpoints, tls
    return None


def _find_watched(machine: Machine) -> str:
    try:
        path = dig(machine.read_yaml(KUBELET_CONFIG), "staticPodPath")
    except DiscoveryError:
        return MANIFESTS
    is_other = isinstance(path, str) and path.startswith("/") and machine.resolve(path) != machine.resolve(MANIFESTS)
    return str(path) if is_other else MANIFESTS


def _check_kubelet(machine: Machine, watched: str) -> Iterator[str]:
    if watched != MANIFESTS:
        yield f"the kubelet reads its manifests from {watched}, but 'recover' needs them in {MANIFESTS}; {BY_HAND}"
    kubelet = units.read_unit(machine, "kubelet.service") if machine.is_local else None
    if kubelet and kubelet.state in STOPPED:
        yield f"the kubelet is {kubelet.state}, so it can't stop and start etcd; run 'systemctl start kubelet'"


def _read_directory(machine: Machine, directory: str) -> list[MemberSetup]:
    """Read each file that is not hidden, as the kubelet does. An invalid file matters only if it may be the one."""
    members, errors = [], []
    for name in sorted(machine.names(directory), key=lambda name: name != "etcd.yaml"):
        if name.startswith("."):
            continue
        try:
            members += _read_manifest(machine, directory, name)
        except DiscoveryError as error:
            errors += [error] * name.startswith("etcd")
    if errors and not members:
        raise errors[0]
    return members


def _read_manifest(machine: Machine, directory: str, name: str) -> list[MemberSetup]:
    pod = machine.read_yaml(f"{directory}/{name}")
    path = machine.path(directory) / name
    for container in dig_list(pod, "spec", "containers"):
        start = _to_launch(pod, container)
        launch = find_etcd(machine, start)
        if launch is None and dig(container, "name") != "etcd":
            continue
        settings = read_settings(machine, launch or replace(start, words=("etcd",)))
        if settings.stray in ("grpc-proxy", "gateway"):
            continue
        setup = describe(machine, settings, "kubeadm", str(path))
        if launch is None:
            obstacles = [f"{path} starts etcd with an unknown program, so its settings can't be read; {BY_HAND}"]
        else:
            obstacles = [*setup.obstacles, *process.compare(setup, settings)]
        return [replace(setup, manifest=path, obstacles=tuple(obstacles))]
    if name == "etcd.yaml" and pod is not None and not dig_list(pod, "spec", "containers"):
        raise DiscoveryError(f"{path} has no containers; correct the file")
    return []


def _to_launch(pod: dict[str, Any] | None, container: object) -> Launch:
    variables: dict[str, str] = {}
    for entry in dig_list(container, "env"):
        value = UNKNOWN if dig(entry, "valueFrom") else expand(dig(entry, "value") or "", variables)
        variables[str(dig(entry, "name"))] = value
    volumes = {str(dig(one, "name")): dig(one, "hostPath", "path") for one in dig_list(pod, "spec", "volumes")}
    mounts = {}
    for mount in dig_list(container, "volumeMounts"):
        outer = volumes.get(str(dig(mount, "name")))
        below = dig(mount, "subPath") or expand(dig(mount, "subPathExpr") or "", variables)
        mounts[posixpath.normpath(str(dig(mount, "mountPath")))] = f"{outer}/{below}" if outer else ""

    def identity(key: str) -> str:
        numbers = (dig(container, "securityContext", key), dig(pod, "spec", "securityContext", key))
        return next((str(number) for number in numbers if number is not None), "")

    return Launch(
        words=tuple(expand(word, variables) for word in dig_list(container, "command") + dig_list(container, "args")),
        variables=variables,
        directory=str(dig(container, "workingDir") or "/"),
        mounts=mounts,
        in_container=True,
        image=str(dig(container, "image") or ""),
        host_network=dig(pod, "spec", "hostNetwork") is True,
        user=identity("runAsUser"),
        group=identity("runAsGroup"),
    )


def expand(text: object, variables: dict[str, str]) -> str:
    """Replace `$(NAME)`. The kubelet leaves an unknown name as it is."""
    return re.sub(
        r"\$\$|\$\(([^)]*)\)", lambda one: "$" if one[1] is None else variables.get(one[1], one[0]), str(text)
    )
