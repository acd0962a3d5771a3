"""Finds the list of masters in Mesos-DNS, in `initial-nodes`, or in the `--masters` argument.

If `--masters` is given, it is used, and other sources that disagree are reported as warnings. Otherwise:

| Mesos-DNS | other sources | result |
|---|---|---|
| answers | none disagrees | the list from Mesos-DNS |
| answers | `initial-nodes` lists some of its masters, including this one | the list from Mesos-DNS, and a warning |
| answers | `initial-nodes` lists another master, or does not list this one | an error that shows both lists |
| answers | `num_masters` in the DC/OS configuration is another number | an error that shows both |
| answers | the old data has another member, and `num_masters` is unknown | an error that shows both lists |
| answers | the old data has another member, and `num_masters` fits the list | the list from Mesos-DNS, and a warning |
| fails | `initial-nodes` exists, and no source disagrees | the list from `initial-nodes` |
| fails | `initial-nodes` exists, but the old data has other members | an error that shows both lists |
| fails | `initial-nodes` exists, but `num_masters` is another number | an error that shows both |
| fails | `initial-nodes` does not exist | an error that asks for `--masters` |

Mesos-DNS lists only masters with a running mesos-master, so a master that is down is missing in its list, like a master
that was removed. Only `num_masters`, which is fixed when DC/OS is installed, separates these cases: if a master is
down, the list is too short, and if it was replaced, the list has the full length.

DC/OS writes `initial-nodes` once, when a master joins, with the masters of that time. That is why this file may list
only some of the masters.

The functions that only read (`diagnostic`, `member_list`) never fail because of a disagreement. They use all masters
from all sources, or only the list from Mesos-DNS if its length is `num_masters`.
"""

import http.client
import ipaddress
import json
import re
import urllib.error
import urllib.request
from collections.abc import Iterable
from dataclasses import replace
from urllib.parse import urlsplit

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.options import either, option
from dcos_etcd._calls.arguments import to_list
from dcos_etcd._calls.tasks import run_quietly
from dcos_etcd._machine.dcos.local_master import LocalMaster, parse_ipv4
from dcos_etcd.exceptions import DcosError, InvalidArgumentError
from dcos_etcd.models import DataDirInspection

# The timeout in seconds for a request to Mesos-DNS, which runs on this machine.
_MESOS_DNS_TIMEOUT = 10


@model
class MasterList:
    """The addresses of all masters, and their source.

    Attributes:
        addresses: The addresses in ascending order.
        source: The source of the list, as text for reports.
        warnings: Sources that failed or disagree.
    """

    addresses: tuple[str, ...]
    source: str
    warnings: tuple[str, ...] = ()


def find_masters(
    master: LocalMaster, given_masters: str | Iterable[str] | None, *, allow_disagreeing_sources: bool = False
) -> MasterList:
    """Find the addresses of all masters. The table at the top of this file shows which source is used.

    `given_masters` is the value of `--masters`. Functions that only read set `allow_disagreeing_sources`, to get a
    warning instead of an error.

    Raises:
        DcosError: The sources disagree, or no source has a list.
        InvalidArgumentError: `given_masters` contains something else than IP addresses.
    """
    wanted = None if given_masters is None else _parse_masters(given_masters)
    mesos_dns, mesos_dns_error = _query_mesos_dns(master)
    initial_nodes, initial_nodes_error = _read_initial_nodes(master)
    old_members = _old_addresses(master)
    sources = _MasterListSources(master, mesos_dns, initial_nodes, old_members, allow_disagreeing_sources)
    if wanted is not None:
        warnings = [
            f"{option('masters')} says {_join(wanted)}, {name} says {text}: using {option('masters')}"
            for name, text in sources.disagreements(wanted).items()
        ]
        return MasterList(addresses=wanted, source="--masters", warnings=tuple(warnings))
    if mesos_dns is not None:
        return _reconcile(sources, mesos_dns)
    if initial_nodes is None:
        raise DcosError(
            f"the list of masters is unknown: Mesos-DNS ({master.mesos_dns}): {mesos_dns_error}; {initial_nodes_error}"
            f"; give all masters with {name_masters()}"
        )
    source = str(master.initial_nodes_path)
    found = MasterList(addresses=initial_nodes, source=source)
    if sources.disagreements(initial_nodes):
        found = _report_conflict(sources, found)
    warnings = [f"Mesos-DNS did not return the masters ({mesos_dns_error}): using the list from {found.source}"]
    warnings += found.warnings
    if initial_nodes == (master.address,):
        warnings.append(f"{source} lists only this master; if there are others, give all masters with {name_masters()}")
    return replace(found, warnings=tuple(warnings))


@model(kw_only=False)
class _MasterListSources:
    """The lists of masters from all sources. A list is `None` if its source is not available."""

    master: LocalMaster
    mesos_dns: tuple[str, ...] | None
    initial_nodes: tuple[str, ...] | None
    old_members: tuple[str, ...] | None
    may_disagree: bool
    """True if the caller accepts sources that disagree."""

    @property
    def by_source(self) -> dict[str, tuple[str, ...]]:
        """The available lists by the name of their source, for messages."""
        master = self.master
        lists = {
            "Mesos-DNS": self.mesos_dns,
            str(master.initial_nodes_path): self.initial_nodes,
            str(master.data_dir): self.old_members,
        }
        return {name: found for name, found in lists.items() if found is not None}

    def disagreements(self, masters: tuple[str, ...]) -> dict[str, str]:
        """Return the sources that disagree with a list of masters, and what each of them says instead."""
        others = {name: _join(found) for name, found in self.by_source.items() if set(found) != set(masters)}
        if self.master.master_count not in (None, len(masters)):
            others[str(self.master.config_path)] = f"there are {self.master.master_count} masters"
        return others


def _reconcile(sources: _MasterListSources, mesos_dns: tuple[str, ...]) -> MasterList:
    """Return the list from Mesos-DNS if its differences from the other sources are harmless.

    Otherwise, the result is that of `_report_conflict`.
    """
    master = sources.master
    initial_nodes = set(sources.initial_nodes or mesos_dns)
    other_members = tuple(host for host in sources.old_members or () if host not in mesos_dns)
    found = MasterList(addresses=mesos_dns, source="Mesos-DNS")
    is_complete = master.master_count == len(mesos_dns)
    is_compatible = initial_nodes == set(mesos_dns) or (
        initial_nodes < set(mesos_dns) and master.address in initial_nodes
    )
    if not is_compatible or (other_members and not is_complete) or master.master_count not in (None, len(mesos_dns)):
        return _report_conflict(sources, found, keep_preferred_list=is_complete)
    warnings: list[str] = []
    if initial_nodes != set(mesos_dns):
        warnings.append(
            f"{master.initial_nodes_path} lists only {_join(sources.initial_nodes or ())}, Mesos-DNS lists "
            f"{_join(mesos_dns)}: using the list from Mesos-DNS"
        )
    if other_members:
        warnings.append(
            f"{master.data_dir} also has the members {_join(other_members)}, but Mesos-DNS lists "
            f"{_join(mesos_dns)}, which are all {master.master_count} masters of "
            f"{master.config_path}: assuming that the others were replaced; if they were not, give all masters "
            f"with {name_masters()}"
        )
    return replace(found, warnings=tuple(warnings))


def _report_conflict(
    sources: _MasterListSources, preferred_list: MasterList, *, keep_preferred_list: bool = False
) -> MasterList:
    """Report that the sources disagree about the masters, by default with an error that shows each source's list.

    If the sources may disagree, return all masters and a warning instead. If `keep_preferred_list` is also true, the
    returned list has only the masters of `preferred_list`.
    """
    statements = {
        preferred_list.source: _join(preferred_list.addresses),
        **sources.disagreements(preferred_list.addresses),
    }
    listed = "; ".join(f"{name} says {text}" for name, text in statements.items())
    message = f"the sources for the list of masters disagree: {listed}"
    if not sources.may_disagree:
        raise DcosError(f"{message}; give all masters with {name_masters()}")
    merged = _sort_unique(host for addresses in sources.by_source.values() for host in addresses)
    if keep_preferred_list or set(merged) == set(preferred_list.addresses):
        return replace(preferred_list, warnings=(message,))
    return MasterList(addresses=merged, source=" and ".join(sources.by_source), warnings=(message,))


def _parse_masters(given_masters: str | Iterable[str]) -> tuple[str, ...]:
    listed = [text.strip() for text in to_list(given_masters)]
    if not listed:
        raise InvalidArgumentError(f"{option('masters')}: at least one address is needed")
    try:
        return _sort_unique(parse_ipv4(text, option("masters")) for text in listed)
    except DcosError as error:
        raise InvalidArgumentError(error.message) from None


def _query_mesos_dns(master: LocalMaster) -> tuple[tuple[str, ...] | None, str]:
    """Return the masters, or `None` and the reason why there is no valid list."""
    # Requests to Mesos-DNS do not use the proxy from the environment, because Mesos-DNS runs on this machine.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(master.mesos_dns, timeout=_MESOS_DNS_TIMEOUT) as answer:
            hosts = json.load(answer)
        # Mesos-DNS returns an empty address for an unknown name.
        found = [host["ip"] for host in hosts if host["ip"]]
        if not found:
            return None, "it lists no master"
        return _sort_unique(parse_ipv4(text, "Mesos-DNS") for text in found), ""
    except urllib.error.URLError as error:
        if isinstance(error, urllib.error.HTTPError):
            error.close()
        return None, f"{error.reason}"
    except OSError as error:
        return None, error.strerror or str(error) or type(error).__name__
    except http.client.HTTPException, ValueError, KeyError, TypeError, AttributeError:
        return None, "its answer is not a list of hosts"
    except DcosError as error:
        return None, error.message


def _read_initial_nodes(master: LocalMaster) -> tuple[tuple[str, ...] | None, str]:
    """Return the masters, or `None` and the reason why there is no valid list."""
    path = master.initial_nodes_path
    try:
        content, _, _ = _core.read_small_file(str(path))
    except OSError as error:
        return None, f"{path}: {error.strerror}"
    found: set[str] = set()
    for node in re.split(r"\s*[,\n]\s*|\s+(?=[^\s=]+=)", _core.decode_text(content).strip()):
        _, _, url = node.partition("=")
        try:
            found.add(parse_ipv4(urlsplit(url.strip()).hostname or url, str(path)))
        except DcosError, ValueError:
            return None, f"{path} contains {node!r} instead of etcd-IP=https://IP:2380"
    return _sort_unique(found), ""


def _old_addresses(master: LocalMaster) -> tuple[str, ...] | None:
    """Return the addresses of the members in the old data directory, or `None` if it has none."""
    found = try_inspect(master)
    if found is None:
        return None
    hosts = {urlsplit(url).hostname or "" for member in found.members_at_start for url in member.peer_urls}
    try:
        return _sort_unique(parse_ipv4(host, str(master.data_dir)) for host in hosts) or None
    except DcosError, ValueError:
        return None


def inspect_data_dir(master: LocalMaster, *, check_pages: bool) -> DataDirInspection:
    """Inspect the data directory of this master, and with `check_pages` also check all pages of the database."""
    return run_quietly(
        DataDirInspection, _core.inspect_member_dir(str(master.data_dir), wal_dir=None, check_pages=check_pages)
    )


def try_inspect(master: LocalMaster) -> DataDirInspection | None:
    try:
        return inspect_data_dir(master, check_pages=False)
    except OSError:
        return None


def _sort_unique(addresses: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(addresses), key=ipaddress.ip_address))


def _join(addresses: Iterable[str]) -> str:
    return ", ".join(addresses)


def name_masters() -> str:
    """Return the option that gives all masters, for advice."""
    return either("--masters IP,...", "masters=[IP, ...]")
