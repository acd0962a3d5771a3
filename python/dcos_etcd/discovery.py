"""Finds out how etcd is set up on this machine."""

from dcos_etcd._machine.discovery.api import discover_member

__all__ = ["discover_member"]
