"""Checks that the members run which have clients only on their own machines.

The core reports `member-private` for an open peer port. But the kernel also accepts connections for an etcd that hangs.
"""

from typing import Any

from dcos_etcd._calls.waiting import open_pool
from dcos_etcd._cluster.examine import peers
from dcos_etcd._cluster.findings import SEVERITIES


def confirm(result: Any, timeout: float) -> Any:  # noqa: ANN401 - the stub names only some keys of the core's result
    """Return a diagnosis of the core in which each private member without an answer is unreachable."""
    urls = {member["id"]: member["peer_urls"] for member in result["members"]}
    clusters = {facts["cluster_id"] for facts in result["endpoints"]}

    def check(finding: dict[str, Any]) -> dict[str, Any]:
        if finding["id"] != "member-private":
            return finding
        peer_urls = urls.get(finding["member_id"], [])[:1]
        probe = peers.ask(None, peer_urls, timeout)
        # Only a process that runs can refuse a client without a peer certificate.
        is_refusing = probe.reach == "rejected" and peer_urls[0].startswith("https://")
        if is_refusing or (probe.cluster_id is not None and probe.cluster_id in clusters):
            return finding
        name = next((member["name"] for member in result["members"] if member["id"] == finding["member_id"]), "")
        reason = probe.error or "a server of another cluster answers"
        return finding | {
            "id": "member-unreachable",
            "severity": "critical",
            "message": f"member {name or finding['member_id']} can't be reached",
            "evidence": f"no client URL reaches it, and its peer port is open, but {', '.join(peer_urls)}: {reason}",
            "advice": [],
        }

    with open_pool(len(urls)) as pool:
        findings = sorted(pool.map(check, result["findings"]), key=lambda found: SEVERITIES.index(found["severity"]))
    is_healthy = result["healthy"] and all(finding["severity"] != "critical" for finding in findings)
    return result | {"findings": findings, "healthy": is_healthy}
