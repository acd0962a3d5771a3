"""Reads the cluster id of masters from their peer ports, because etcd 3.4 does not answer clients without a quorum."""

from __future__ import annotations

import contextlib
import http.client
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

from dcos_etcd._machine.dcos.local_master import peer_url

if TYPE_CHECKING:
    import ssl
    from collections.abc import Iterable

    from dcos_etcd._machine.dcos.local_master import LocalMaster

# The name of the HTTP header that contains the cluster id. etcd 3.4 to 3.7 send it in each response to `GET /members`
# on the peer port.
_CLUSTER_ID = "X-Etcd-Cluster-Id"


def query_cluster_ids(master: LocalMaster, hosts: Iterable[str], timeout_seconds: float) -> dict[str, str]:
    """Return the cluster id of each host that answers on its peer port. All hosts are queried in parallel."""
    host_list = list(hosts)
    if not host_list:
        return {}
    try:
        context = _tls_context(master)
    except OSError:  # the caller reports the unreadable certificate
        return {}
    with ThreadPoolExecutor(len(host_list)) as pool:
        ids = pool.map(partial(_cluster_id, context, timeout_seconds), host_list)
        return {host: found for host, found in zip(host_list, ids, strict=True) if found}


def _tls_context(master: LocalMaster) -> ssl.SSLContext:
    """Create the TLS settings for the peer ports. Only DC/OS Enterprise has a CA that verifies the other masters."""
    import ssl  # noqa: PLC0415 - the container image has no OpenSSL

    tls = master.tls
    if tls is not None:
        context = ssl.create_default_context(cafile=str(tls.cacert))
        context.load_cert_chain(str(tls.cert), str(tls.key))
        return context
    # Without a CA, the TLS certificates of the masters are not verified. With `--peer-auto-tls`, each member has a
    # self-signed certificate, which etcd does not verify either.
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _cluster_id(tls_context: ssl.SSLContext, timeout_seconds: float, host: str) -> str | None:
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls_context)
    )
    with (
        contextlib.suppress(OSError, http.client.HTTPException),
        opener.open(f"{peer_url(host)}/members", timeout=timeout_seconds) as answer,
    ):
        found: str | None = answer.headers[_CLUSTER_ID]
        return found
    return None
