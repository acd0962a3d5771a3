"""Finds the platform of a member. Nothing else outside of discovery asks for its kind."""

from importlib import import_module

lazy from dcos_etcd._machine.platforms.base import Platform
lazy from dcos_etcd._machine.platforms.controls import Controls
lazy from dcos_etcd._machine.service import Service
lazy from dcos_etcd.models import MemberSetup

_PLATFORMS = {
    "container": "container.Container",
    "dcos": "dcos.Dcos",
    "docker": "hosted.Hosted",
    "k3s": "rancher.K3s",
    "kubeadm": "kubeadm.Kubeadm",
    "rke2": "rancher.Rke2",
    "statefulset": "hosted.Hosted",
    "systemd": "systemd.Systemd",
    "": "systemd.Systemd",  # the controls of an agent that sends no kind
}
"""The module and the class of each kind. Only the one that is needed is imported, so that commands start quickly."""


def find_platform(member: MemberSetup | Controls) -> Platform:
    module, name = _PLATFORMS.get(member.kind, "unknown.UnknownPlatform").split(".")
    platform: type[Platform] = getattr(import_module(f"{__package__}.{module}"), name)
    return platform()


def find_service(setup: MemberSetup) -> Service:
    return find_platform(setup).service(setup)
