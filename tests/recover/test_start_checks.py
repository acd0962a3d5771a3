"""Nothing stops unless the new cluster can start. A start that fails all the same is explained."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
import trustme

from recover.coordinators import Coordinator, Point
from recover.sites import BACKUP, Site, check_error, lose_data, on_sites
from support.machines.etcd_machines import PKI

pytestmark = pytest.mark.slow

PEER_KEY = f"{PKI}/peer.key"


def issue(site: Site, member, fault: str | None = None) -> None:
    authority = trustme.CA() if fault == "other CA" else site.group.authority
    end = datetime(2020, 1, 1, tzinfo=UTC) if fault == "expired" else None
    address = "10.0.0.1" if fault == "copied" else member.ip
    member.write_certificate("peer", authority.issue_cert(address, not_after=end))


@pytest.mark.parametrize("is_stopped", [False, True])
def test_peer_certificate_that_the_others_would_refuse_stops_nothing(site: Site, *, is_stopped: bool) -> None:
    member = site.members[2]
    if is_stopped:
        member.systemctl("stop", "etcd")
    for fault, text in {"expired": "expired since 2020-01-01", "copied": member.ip, "other CA": "CA"}.items():
        issue(site, member, fault)
        with site.untouched():
            check_error(site.recover(BACKUP, "--yes", site.hosts), "would refuse m3 at https://10.0.0.3:2380", text)

    assert site.recover(BACKUP, "--skip-peer-check", "--dry-run").returncode == 0
    issue(site, member)
    site.succeed(BACKUP, "--yes")
    site.check_new()


def test_addresses_and_files_that_etcd_could_not_use_stop_nothing(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]

    def check(*texts: str) -> None:
        with site.untouched():
            check_error(site.recover(BACKUP, "--yes", site.hosts), *texts)

    member.machine.run_checked("ip", "route", "add", "prohibit", site.members[0].ip)
    check("m3: it can't connect to m1 at https://10.0.0.1:2380")
    member.machine.run_checked("ip", "route", "del", "prohibit", site.members[0].ip)
    member.host_path(PEER_KEY).chmod(0o600)
    check(f"who can't read {PEER_KEY}")
    member.host_path(PEER_KEY).chmod(0o644)
    lose_data(member)
    member.machine.run_checked("chown", "nobody:", member.data_dir)
    check(f"who can't write to {member.data_dir}")
    member.machine.run_checked("chown", "etcd:", member.data_dir)
    member.configure({"listen-peer-urls": "https://10.0.0.77:2380"})
    check("m3: etcd can't listen on 10.0.0.77")


def test_volume_that_is_not_mounted_is_named(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    lose_data(member)
    mount = f"[Mount]\nWhat=tmpfs\nWhere={member.data_dir}\nType=tmpfs\nOptions=mode=1777\n"
    member.write("/etc/systemd/system/var-lib-etcd.mount", mount)
    member.write("/etc/systemd/system/etcd.service.d/volume.conf", f"[Unit]\nRequiresMountsFor={member.data_dir}\n")
    member.systemctl("daemon-reload")

    error = check_error(site.recover(BACKUP, "--yes"), "is not mounted")
    member.run(error.partition("; run ")[2].partition(";")[0])

    site.succeed(BACKUP, "--yes")
    site.check_new()


def test_member_keeps_the_peer_url_to_which_it_has_moved(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    url, gateway = f"https://{member.ip}:2390", member.connect()
    member_id = gateway.call("maintenance/status")["header"]["member_id"]
    gateway.call("cluster/member/update", {"ID": member_id, "peerURLs": [url]})
    member.configure({"listen-peer-urls": url})
    member.systemctl("restart", "etcd")
    site.wait()

    plan = site.succeed(BACKUP, "--yes", site.hosts)["plan"]

    assert any(f"m3 keeps the peer URL {url}" in warning for warning in plan["warnings"])
    site.check_new()
    assert [url] in [one["peerURLs"] for one in member.connect().call("cluster/member/list")["members"]]


@on_sites("systemd", "systemd-3.4")
def test_failed_start_has_the_cause_from_the_log(own_site: Site) -> None:
    site, member = own_site, own_site.members[2]
    with Coordinator(site, Point("start"), BACKUP, site.hosts, "--timeout=15s") as coordinator:
        member.machine.run_checked("sh", "-c", f"echo > {member.settings['peer-key-file']}")
        done = coordinator.finish()

    check_error(done, f"{member.name}: etcd", "its log says: ", "failed to find any PEM data in key input")
