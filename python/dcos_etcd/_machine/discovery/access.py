"""Chooses the URL and the certificates with which a process on this machine reaches its member."""

import contextlib
import os
import posixpath
import socket
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from dcos_etcd import _core
from dcos_etcd._machine.discovery.launch import UNKNOWN
from dcos_etcd._machine.discovery.shell import read_script
from dcos_etcd._machine.system import is_loopback
from dcos_etcd.exceptions import DiscoveryError
from dcos_etcd.models import PeerSetup, Tls
lazy from dcos_etcd._machine.discovery.machine import Machine
lazy from dcos_etcd._machine.discovery.settings import Settings

# etcdadm writes this file for the shell of the operator.
_ETCDCTL_FILE = "/etc/etcd/etcdctl.env"
# With `auto-tls`, etcd writes its certificate to this file in the data directory.
_AUTO_CERTIFICATE = "fixtures/client/cert.pem"
_WILDCARDS = {"": ("127.0.0.1",), "0.0.0.0": ("127.0.0.1",), "::": ("127.0.0.1", "::1")}  # noqa: S104


class _Url(NamedTuple):
    scheme: str
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.scheme}://{f'[{self.host}]' if ':' in self.host else self.host}:{self.port}"


def choose_access(machine: Machine, settings: Settings, data_dir: Path) -> tuple[str, Tls | None, str | None]:
    """Return the client URL, its certificates, and the reason why it can't be used, if there is one."""
    advertised = _parse(settings.urls("advertise-client-urls"))
    listening = _parse(settings.urls("listen-client-urls")) if settings.launch.host_network else advertised
    urls, sockets = _list_urls(listening, advertised), _list_sockets(machine, settings)
    if not urls and not sockets:
        reason = "has no client URL that this machine can reach; add http://127.0.0.1:2379 to its listen-client-urls"
        return settings["listen-client-urls"].partition(",")[0], None, reason
    # The other members are reached with the same certificates, so a plain URL needs them too if there are any.
    certificate = _find_file(machine, settings, settings["cert-file"])
    has_tls = not urls or any(url.scheme == "https" for url in urls)
    tls = _choose_tls(machine, settings, certificate) if certificate and has_tls else None
    if plain := next((url for url in urls if url.scheme == "http"), None):
        return str(plain), tls, None
    if certificate and tls and urls:
        url, server_name = _fit_certificate(machine, certificate, listening, advertised)
        return str(url), replace(tls, server_name=server_name), None
    # With certificates, `unix://` would use TLS.
    if plain_socket := next((url for url in sockets if url.startswith("unix:")), None):
        return plain_socket, None, None
    socket_names = [posixpath.basename(url).partition(":")[0] for url in sockets]
    hosts = [*(url.host for url in listening), *socket_names, *(url.host for url in advertised)]
    hosts = [*filter(None, hosts), "localhost", "127.0.0.1"]
    if certificate and tls:
        return sockets[0], replace(tls, server_name=_find_name(certificate, hosts)), None
    return str((*urls, *sockets)[0]), *_pin(settings, data_dir / _AUTO_CERTIFICATE, hosts)


def describe_peer(machine: Machine, settings: Settings) -> PeerSetup:
    """Return how the member listens, and connects to the others."""

    def find(name: str) -> str | None:
        return _find_file(machine, settings, settings[f"peer-{name}-file"])

    listening = (*settings.urls("listen-peer-urls"), *settings.urls("listen-client-urls"))
    gates = settings["feature-gates"].replace(" ", "").lower()
    switches = ("initial-corrupt-check", "experimental-initial-corrupt-check")
    names = (f"{side}{kind}-file" for side in ("", "peer-") for kind in ("cert", "client-cert", "trusted-ca"))
    peer = PeerSetup(
        certificates=tuple(
            dict.fromkeys(filter(None, (_find_file(machine, settings, settings[one]) for one in names)))
        ),
        forces_new_cluster=settings.is_on("force-new-cluster"),
        joins=settings["initial-cluster-state"] == "existing",
        serves_v2=settings.is_on("enable-v2"),
        is_strict=not settings["strict-reconfig-check"] or settings.is_on("strict-reconfig-check"),
        listen_urls=tuple(url for url in listening if settings.launch.host_network and UNKNOWN not in url),
        initial_urls=tuple(one.partition("=")[2] for one in settings.urls("initial-cluster") if UNKNOWN not in one),
        compares_hashes="initialcorruptcheck=true" in gates or any(map(settings.is_on, switches)),
    )
    cert, key, authority = find("cert"), find("key"), find("trusted-ca")
    # With a list from DNS, etcd expects the domain in the certificates, and not the host.
    if not cert or not key or settings["discovery-srv"] or UNKNOWN in settings["peer-trusted-ca-file"]:
        return peer
    tls = Tls(cacert=authority, cert=find("client-cert") or cert, key=find("client-key") or key)
    return replace(peer, cert=cert, tls=tls, checks_clients=bool(authority) or settings.is_on("peer-client-cert-auth"))


def leads_here(urls: Iterable[str], peer: PeerSetup) -> bool:
    """Return whether the member of this machine listens at one of the URLs."""
    return any(_leads_to(url, _parse(peer.listen_urls)) for url in _parse(urls))


def current_tls(tls: Tls | None) -> Tls | None:
    """Leave out a certificate from `auto-tls` that etcd has not written yet. No such server is trusted until then."""
    cacert = str(tls and tls.cacert)
    if tls and cacert.endswith(_AUTO_CERTIFICATE) and not _core.certificate_has_name(cacert, tls.server_name or ""):
        return replace(tls, cacert=None)
    return tls


def _pin(settings: Settings, certificate: Path, hosts: list[str]) -> tuple[Tls | None, str | None]:
    """Trust only the certificate from `auto-tls`. If it is missing, etcd makes one for the hosts that it listens on."""
    if not settings.is_on("auto-tls"):
        return None, "has no cert-file that this machine can read; give it one, or set auto-tls"
    path = str(certificate)
    name = _find_name(path, hosts)
    tls = Tls(cacert=path, server_name=name or hosts[0])
    if not os.access(path, os.R_OK) or (name and _core.is_signed_by(path, path, as_client=False)):
        return tls, None
    fault = "is expired or is for another address"
    return tls, f"has a certificate from auto-tls that {fault}; delete {certificate.parent} and restart etcd"


def _find_name(certificate: str, hosts: list[str]) -> str | None:
    return next((host for host in hosts if _core.certificate_has_name(certificate, host)), None)


def _list_sockets(machine: Machine, settings: Settings) -> list[str]:
    """Return the URLs of the member's unix sockets, with their absolute paths on this machine."""
    urls = []
    for url in settings.urls("listen-client-urls"):
        scheme, _, path = url.partition("://")
        if scheme in ("unix", "unixs") and UNKNOWN not in url and (outer := settings.launch.host_path(path)):
            urls.append(f"{scheme}://{machine.path(outer).absolute()}")
    return urls


def _fit_certificate(
    machine: Machine, certificate: str, listening: list[_Url], advertised: list[_Url]
) -> tuple[_Url, str | None]:
    """Return a URL whose host is in the server's certificate, or else another URL and a name that is in it."""
    urls = _list_urls(listening, advertised)
    hosts = [url.host for url in (*urls, *advertised) if _core.certificate_has_name(certificate, url.host)]
    for url in urls:
        if url.host in hosts:
            return url, None
    # An advertised name can belong to a load balancer, which leads to any member.
    for url in advertised:
        if url.host in hosts and machine.is_local and _leads_to(url, listening):
            return url, None
    if hosts:
        return urls[0], hosts[0]
    return next((url for url in urls if url in advertised), urls[0]), None


def _parse(texts: Iterable[str]) -> list[_Url]:
    urls = []
    for text in texts:
        with contextlib.suppress(ValueError):
            parts = urlsplit(text)
            if parts.scheme in ("http", "https") and parts.port and UNKNOWN not in text:
                urls.append(_Url(parts.scheme, parts.hostname or "", parts.port))
    return urls


def _list_urls(listening: list[_Url], advertised: list[_Url]) -> list[_Url]:
    """Return the URLs that are certain to lead to the member. Loopback comes first, because no firewall blocks it."""
    urls = []
    for url in listening:
        hosts = _WILDCARDS.get(url.host, (url.host,))
        urls += [url._replace(host=host) for host in hosts + ("localhost",) * ("127.0.0.1" in hosts)]
    return sorted(urls, key=lambda url: (not is_loopback(url.host), url not in advertised and url.host == "localhost"))


def _leads_to(url: _Url, listening: list[_Url]) -> bool:
    """Return whether the member listens on each address of a URL. Only an address of this machine can be bound."""
    hosts = {one.host for one in listening if (one.scheme, one.port) == (url.scheme, url.port)}
    try:
        for family, kind, _, _, address in socket.getaddrinfo(url.host, 0, type=socket.SOCK_STREAM):
            if hosts.isdisjoint((address[0], *_WILDCARDS)):
                return False
            with socket.socket(family, kind) as probe:
                probe.bind(address)
    except OSError, UnicodeError:
        return False
    return True


def _find_file(machine: Machine, settings: Settings, path: str) -> str | None:
    if not path or UNKNOWN in path:
        return None
    return str(machine.path(settings.launch.host_path(path) or settings.launch.absolute(path)))


def _choose_tls(machine: Machine, settings: Settings, certificate: str) -> Tls:
    """Return the first CA that has signed the server's certificate, and the first certificate that etcd accepts."""
    etcdctl = _read_etcdctl(machine, settings)

    def of_etcd(name: str) -> str | None:
        return _find_file(machine, settings, settings[name])

    def of_etcdctl(name: str) -> str | None:
        path = etcdctl.get(f"ETCDCTL_{name}") or etcdctl.get(f"ETCDCTL_{name}_FILE", "")
        return str(machine.path(path)) if path.startswith("/") and machine.exists(path) else None

    trusted = of_etcd("trusted-ca-file")
    named = [one for one in (of_etcdctl("CACERT"), trusted) if one]
    nearby = [f"{posixpath.dirname(certificate)}/{name}" for name in ("ca.crt", "ca.pem", "server-ca.crt")]
    # `None` stands for the CAs of the system. The certificate itself comes last, because it fits no other member.
    authorities = (*filter(None, (*named, of_etcd("peer-trusted-ca-file"))), *nearby, None, certificate)
    signers = (one for one in authorities if _core.is_signed_by(certificate, one, as_client=False))
    cacert = next(signers, named[0] if named else None)
    # etcd asks for a certificate as soon as it has a CA for clients.
    if not trusted and not settings.is_on("client-cert-auth"):
        return Tls(cacert=cacert)
    prefixes = ("", "client-", "peer-client-", "peer-")
    pairs = [(of_etcdctl("CERT"), of_etcdctl("KEY"))]
    pairs += [(of_etcd(f"{prefix}cert-file"), of_etcd(f"{prefix}key-file")) for prefix in prefixes]
    complete = [(cert, key) for cert, key in pairs if cert and key]
    accepted = [pair for pair in complete if trusted and _core.is_signed_by(pair[0], trusted, as_client=True)]
    cert, key = (*accepted, *complete, (None, None))[0]
    return Tls(cacert=cacert, cert=cert, key=key)


def _read_etcdctl(machine: Machine, settings: Settings) -> dict[str, str]:
    """Return the variables for etcdctl: those in the environment of etcd, or else those of etcdadm."""
    launch = settings.launch
    if any(name.startswith("ETCDCTL_CERT") for name in launch.variables):
        return launch.variables
    try:
        script = read_script(f"{machine.read(_ETCDCTL_FILE) or ''}\netcdctl", [], launch)
    except DiscoveryError:
        return launch.variables
    return (script or launch).variables
