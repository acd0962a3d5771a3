"""What `diagnostic` concludes about members that it reaches only at their peer ports."""

import pytest
import trustme

from support.etcd.deployment import Deployment, diagnose
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.etcd.releases import NEWEST, find_etcd
from support.etcd.setups import KUBERNETES, SETUPS, Setup
from support.needs import needs
from support.sandboxes import Network
from support.waiting import repeat_until, wait_until

pytestmark = needs("root")


def test_a_private_member_that_hangs_is_not_healthy(tmp_path):
    with Network(tmp_path) as network:
        deployment = Deployment(SETUPS["k0s"], network, find_etcd(NEWEST))
        deployment.start_all()
        asking, _, hanging = deployment.members
        assert "member-private" in diagnose(asking, *deployment.access_flags(), *LONG_TIMEOUT_FLAGS).ids

        hanging.check("sh", "-c", "kill -STOP $(pidof etcd)")
        deployment.put(asking)

        for flags in (deployment.access_flags(), []):
            report = diagnose(asking, *flags)
            assert (report.status, "member-unreachable" in report.ids) == (1, True), report.text
            assert f"{hanging.address}:2380: no answer" in report.text


@pytest.mark.slow
def test_a_new_address_does_not_hide_a_new_ca(tmp_path):
    setup = Setup(runs_as="service", size=3, volume="/var/lib/etcd", pki="/etc/pki", flags=KUBERNETES)
    with Network(tmp_path) as network:
        deployment = Deployment(setup, network, find_etcd(NEWEST))
        deployment.start_all()
        moved, authority = deployment.members[2], trustme.CA()
        moved.check("sh", "-c", "kill -KILL $(pidof etcd)")
        wait_until(lambda: moved.run("pidof", "etcd").returncode)
        moved.address = "10.78.0.103"
        moved.check("sh", "-ec", f"ip addr flush dev eth0; ip addr add {moved.address}/24 dev eth0")
        issued = authority.issue_cert("127.0.0.1", moved.address)
        files = {
            "ca.crt": authority.cert_pem,
            "server.crt": issued.cert_chain_pems[0],
            "server.key": issued.private_key_pem,
        }
        for name, pem in files.items():
            moved.write(f"/etc/pki/{name}", pem.bytes().decode())
        deployment.start(moved, setup)

        report = repeat_until(
            lambda: diagnose(moved, "--data-dir=/var/lib/etcd"), lambda it: "address-changed" in it.ids
        )

        report.check_keeps_data()
        assert "not signed by a trusted CA" in report.text
        assert "certificates of the same CA" in report.advice
