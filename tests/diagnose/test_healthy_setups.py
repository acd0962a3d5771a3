"""A healthy etcd, as other projects set it up, is healthy for each way to call `diagnostic`."""

import json
import sys

import pytest

from support.etcd.deployment import Deployment, Report, diagnose
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS, LONG_TIMEOUTS
from support.etcd.releases import NEWEST, find_etcd
from support.etcd.setups import SETUPS
from support.needs import needs
from support.sandboxes import Network

pytestmark = needs("root")

CALL = """
import dataclasses, json, operator, sys, dcos_etcd.dcos
arguments = json.loads(sys.argv[2])
if tls := arguments.pop("tls", None):
    arguments["tls"] = dcos_etcd.Tls(**tls)
report = operator.attrgetter(sys.argv[1])(dcos_etcd)(**arguments)
findings = [dataclasses.asdict(finding) | {"advice": finding.advice} for finding in report.findings]
print(json.dumps({"healthy": report.ok, "findings": findings}))
"""


def call(sandbox, function, **arguments):
    return Report(sandbox.run(sys.executable, "-c", CALL, function, json.dumps(arguments)))


def list_ways(name):
    setup = SETUPS[name]
    ways = ["no-flags", "endpoints", "data-dir", "diagnose", "dcos.diagnostic" if name == "dcos" else "diagnose_member"]
    if setup.size == 1 and setup.runs_as != "container":
        ways += ["all-members", "diagnose_all_members"]
    if setup.is_exposed:
        ways += ["visitor-endpoints", "visitor-data-dir-endpoints"]
    return [*ways, "visitor-data-dir", "visitor-diagnose_member"]


def check_way(deployment, visitor, way):
    setup, member = deployment.setup, deployment.members[0]
    sandbox, host = (visitor, member.address) if way.startswith("visitor-") else (member, "127.0.0.1")
    way = way.removeprefix("visitor-")
    flags = {
        "no-flags": [],
        "all-members": ["--all-members"],
        "endpoints": deployment.access_flags(host),
        "data-dir": [f"--data-dir={setup.data_dir}"],
        "data-dir-endpoints": [f"--data-dir={setup.data_dir}", *deployment.access_flags(host)],
    }
    arguments = {
        "diagnose": {"endpoints": deployment.url(host), "tls": deployment.tls},
        "diagnose_member": {"data_dir": setup.data_dir} if sandbox is visitor else {},
    }
    has_only_volume = sandbox is visitor and "endpoints" not in way
    advertises_own_address = "{" in setup.settings.get("advertise-client-urls", "")
    is_reachable = not has_only_volume or (advertises_own_address and not setup.pki)

    # The other members of k0s accept only the clients of their own machine.
    accepted = ["key-space-not-compared"] * (setup is SETUPS["k0s"])

    if way in flags:
        report = diagnose(
            sandbox,
            *flags[way],
            *(f"--accept={code}" for code in accepted),
            *(LONG_TIMEOUT_FLAGS if is_reachable else []),
        )
    else:
        report = call(
            sandbox, way, accept=accepted, **arguments.get(way, {}), **(LONG_TIMEOUTS if is_reachable else {})
        )

    if is_reachable:
        report.check_healthy()
        return
    report.check_keeps_data()
    assert not report.healthy, report.text
    # The right address is in the data, if there is one, but the certificates are not.
    missing = ("endpoints", "cacert", "tls") if advertises_own_address else ("endpoints",)
    prefix = "--" if way in flags else ""
    assert any(prefix + name in report.advice for name in missing), report.text


@pytest.mark.parametrize("name", SETUPS)
def test_is_healthy(name, tmp_path):
    failures = []
    with Network(tmp_path) as network:
        deployment = Deployment(SETUPS[name], network, find_etcd(NEWEST))
        deployment.start_all()
        visitor = deployment.add_visitor()
        for way in list_ways(name):
            try:
                check_way(deployment, visitor, way)
            except AssertionError as error:
                failures.append(f"[{way}] {error}")
    if failures:
        pytest.fail("\n".join(failures))
