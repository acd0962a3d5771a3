"""Chooses the address of an agent in a network of Docker. Does no I/O.

Docker gives out the lowest free address, and reserves none for a stopped container. An agent could so take the fixed
address of a member, which then can't start.
"""

import secrets
from collections.abc import Iterable, Iterator
from ipaddress import ip_address, ip_interface, ip_network
from typing import Any

from dcos_etcd._machine.discovery.machine import dig, dig_list

_KEYS = ("IPv4Address", "IPv6Address")
_CHOICES = 64
"""An address is drawn from so many at the end of a subnet, because two commands can run at the same time."""


def list_fixed(containers: Iterable[dict[str, Any]], network: str) -> set[str]:
    settings = (dig(found, "NetworkSettings", "Networks", network, "IPAMConfig") or {} for found in containers)
    return {fixed[key] for fixed in settings for key in _KEYS if fixed.get(key)}


def choose_addresses(network: dict[str, Any], reserved: set[str]) -> Iterator[str]:
    """Yield a free address for each subnet that has a reserved one. `network` is from `docker network inspect`."""
    used = [found.get(key) for found in (network.get("Containers") or {}).values() for key in _KEYS]
    for config in dig_list(network, "IPAM", "Config"):
        subnet = ip_network(config["Subnet"], strict=False)
        others = (*reserved, *used, config.get("Gateway"), *(config.get("AuxiliaryAddresses") or {}).values())
        taken = {ip_interface(address).ip for address in others if address}
        # The last address is for broadcasts, and the first two are the network and its default gateway.
        last = (subnet[-offset] for offset in range(2, min(2 + _CHOICES, subnet.num_addresses - 1)))
        free = [address for address in last if address not in taken]
        if free and any(ip_address(address) in subnet for address in reserved):
            yield str(secrets.choice(free))
