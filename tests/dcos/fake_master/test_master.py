"""Tests of the settings of a master, and of the search for the list of masters."""

from __future__ import annotations

from pathlib import Path

import pytest

import dcos_etcd
from dcos.fake_master.master import MASTERS, OWNER, FakeMaster, FakeMesosDns
from dcos_etcd import dcos
from dcos_etcd._machine.dcos import local_master, master_lists

# Settings.


def test_reads_address_variant_and_certificates(tmp_path: Path) -> None:
    master = local_master.read_local_master(FakeMaster(tmp_path, "10.93.0.7", "enterprise").root)

    assert (master.address, master.enterprise) == ("10.93.0.7", True)
    assert master.client_url("10.93.0.7") == "https://10.93.0.7:2379"
    assert master.tls == dcos_etcd.Tls(
        cacert=tmp_path / "run/dcos/pki/CA/ca-bundle.crt",
        cert=tmp_path / "run/dcos/pki/tls/certs/etcd-client-root.crt",
        key=tmp_path / "run/dcos/pki/tls/private/etcd-client-root.key",
    )
    assert local_master.etcd_owner(master) == OWNER


def test_default_paths_match_dcos(tmp_path: Path) -> None:
    open_one = local_master.LocalMaster(
        root=Path("/"), address="10.0.0.1", enterprise=False, master_count=None, mesos_dns=local_master.MESOS_DNS
    )

    assert open_one.tls is None
    assert open_one.client_url(local_master.LEADER) == "http://master.dcos.thisdcos.directory:2379"
    assert [str(path) for path in (open_one.data_dir, open_one.initial_nodes_path, open_one.initial_state_path)] == [
        "/var/lib/dcos/etcd/default.etcd",
        "/var/lib/dcos/etcd/initial-nodes",
        "/var/lib/dcos/etcd/initial-state",
    ]
    assert not dcos.is_master(tmp_path)


@pytest.mark.parametrize(
    ("path", "content", "complaint"),
    [
        ("opt/mesosphere/bin/detect_ip", "#!/bin/sh\necho fd00::1\n", "supports only IPv4 addresses"),
        ("opt/mesosphere/bin/detect_ip", "#!/bin/sh\necho none\n", "'none', which is not an IP address"),
        ("opt/mesosphere/bin/detect_ip", "#!/bin/sh\necho broken >&2; exit 3\n", "exited with status 3: broken"),
        ("opt/mesosphere/etc/expanded.config.json", "{}", "does not contain dcos_variant"),
        ("opt/mesosphere/etc/expanded.config.json", '{"dcos_variant": "odd"}', "neither open nor enterprise"),
    ],
)
def test_invalid_settings_are_errors(machine: FakeMaster, path: str, content: str, complaint: str) -> None:
    machine.write(path, content, 0o755)

    with pytest.raises(dcos_etcd.DcosError, match=complaint):
        local_master.read_local_master(machine.root)


# List of masters.


def find_masters(
    machine: FakeMaster, given: str | None = None, *, allow_disagreeing_sources: bool = False
) -> master_lists.MasterList:
    return master_lists.find_masters(
        local_master.read_local_master(machine.root), given, allow_disagreeing_sources=allow_disagreeing_sources
    )


def test_order_of_masters_does_not_matter(machine: FakeMaster, mesos_dns: FakeMesosDns) -> None:
    machine.write_initial_nodes(*MASTERS)
    mesos_dns.set_masters(*reversed(MASTERS))

    assert find_masters(machine) == master_lists.MasterList(addresses=MASTERS, source="Mesos-DNS")


def test_mesos_dns_alone_is_enough(machine: FakeMaster, mesos_dns: FakeMesosDns) -> None:
    mesos_dns.set_masters("10.93.0.10", "10.93.0.9")

    assert find_masters(machine).addresses == ("10.93.0.9", "10.93.0.10")


def test_initial_nodes_with_fewer_masters_is_a_warning(machine: FakeMaster) -> None:
    machine.write_initial_nodes(MASTERS[0])
    result = find_masters(machine)

    assert result.addresses == MASTERS
    assert "lists only 10.93.0.1, Mesos-DNS lists 10.93.0.1, 10.93.0.2, 10.93.0.3" in result.warnings[0]


@pytest.mark.parametrize(
    "listed", [("10.93.0.1", "10.93.0.2", "10.93.0.4"), ("10.93.0.2", "10.93.0.3"), (*MASTERS, "10.93.0.4")]
)
def test_error_shows_both_sources_that_disagree(machine: FakeMaster, listed: tuple[str, ...]) -> None:
    machine.write_initial_nodes(*listed)

    with pytest.raises(dcos_etcd.DcosError, match="sources for the list of masters disagree") as caught:
        find_masters(machine)

    assert f"Mesos-DNS says {', '.join(MASTERS)}" in str(caught.value)
    assert f"initial-nodes says {', '.join(listed)}" in str(caught.value)
    assert "masters=[IP, ...]" in str(caught.value)


def test_masters_argument_overrides_other_sources(machine: FakeMaster) -> None:
    machine.write_initial_nodes("10.93.0.1")
    result = find_masters(machine, "10.93.0.1, 10.93.0.5")

    assert (result.addresses, result.source) == (("10.93.0.1", "10.93.0.5"), "--masters")
    assert len(result.warnings) == 2
    assert find_masters(machine, ",".join(MASTERS)).warnings == (
        f"`masters` says {', '.join(MASTERS)}, {machine.state_dir / 'initial-nodes'} says 10.93.0.1: using `masters`",
    )


@pytest.mark.parametrize("given", ["", "10.93.0.1,host", "fd00::1"])
def test_masters_argument_must_be_ip_addresses(machine: FakeMaster, given: str) -> None:
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="`masters`"):
        find_masters(machine, given)


@pytest.mark.parametrize("answer", ["[]", '[{"host":"","ip":""}]', "not json", '{"ip": 3}', '[{"ip": "x"}]'])
def test_uses_initial_nodes_if_mesos_dns_returns_no_list(
    machine: FakeMaster, mesos_dns: FakeMesosDns, answer: str
) -> None:
    machine.write_initial_nodes(*MASTERS)
    mesos_dns.answer = answer
    result = find_masters(machine)

    assert (result.addresses, result.source) == (MASTERS, str(machine.state_dir / "initial-nodes"))
    assert "Mesos-DNS did not return the masters" in result.warnings[0]


@pytest.mark.parametrize(
    "raw",
    [
        b"SSH-2.0-OpenSSH_9.6\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n[{",
        b"",
        b"HTTP/1.1 200 OK\r\n" * 200,
    ],
    ids=["no HTTP", "half", "nothing", "endless headers"],
)
def test_uses_initial_nodes_if_the_answer_is_incomplete(
    machine: FakeMaster, mesos_dns: FakeMesosDns, raw: bytes
) -> None:
    machine.write_initial_nodes(*MASTERS)
    mesos_dns.raw = raw

    result = find_masters(machine)

    assert result.addresses == MASTERS
    assert "Mesos-DNS did not return the masters" in result.warnings[0]


def test_too_few_masters_in_mesos_dns_is_an_error(machine: FakeMaster, mesos_dns: FakeMesosDns) -> None:
    """One mesos-master is down. A restore with the shorter list would lose its etcd member."""
    machine.write_config(num_masters="3")
    mesos_dns.set_masters(*MASTERS[:2])

    with pytest.raises(dcos_etcd.DcosError, match=r"there are 3 masters; give all masters with masters=") as caught:
        find_masters(machine)
    assert f"Mesos-DNS says {', '.join(MASTERS[:2])};" in str(caught.value)

    mesos_dns.answer = "[]"
    machine.write_initial_nodes(*MASTERS[:2])
    with pytest.raises(dcos_etcd.DcosError, match=r"there are 3 masters; give all masters with masters="):
        find_masters(machine)
    (machine.state_dir / "initial-nodes").unlink()

    mesos_dns.set_masters(*MASTERS)
    assert find_masters(machine) == master_lists.MasterList(addresses=MASTERS, source="Mesos-DNS")
    mesos_dns.set_masters(*MASTERS[:2])
    result = find_masters(machine, ",".join(MASTERS[:2]))
    assert (result.addresses, len(result.warnings)) == (MASTERS[:2], 1)
    assert result.warnings[0].endswith("says there are 3 masters: using `masters`")


def test_missing_old_member_is_an_error_unless_it_was_replaced(
    machine: FakeMaster, mesos_dns: FakeMesosDns, archive: Path
) -> None:
    machine.restore_old_data(archive, *MASTERS)
    mesos_dns.set_masters(*MASTERS[:2])
    with pytest.raises(dcos_etcd.DcosError, match=f"default.etcd says {', '.join(MASTERS)}; give all masters"):
        find_masters(machine)

    # One master was replaced, so Mesos-DNS lists three again.
    machine.write_config(num_masters="3")
    now = (*MASTERS[:2], "10.93.0.4")
    mesos_dns.set_masters(*now)
    result = find_masters(machine)
    assert (result.addresses, len(result.warnings)) == (now, 1)
    assert "default.etcd also has the members 10.93.0.3, but Mesos-DNS lists 10.93.0.1, 10.93" in result.warnings[0]

    # The fourth master joined after the old data was written.
    machine.write_config()
    mesos_dns.set_masters(*MASTERS, "10.93.0.4")
    assert find_masters(machine).warnings == ()


def test_lenient_search_merges_all_sources(machine: FakeMaster, mesos_dns: FakeMesosDns, archive: Path) -> None:
    machine.write_config(num_masters="3")
    machine.write_initial_nodes(*MASTERS)
    mesos_dns.set_masters(*MASTERS[:2])
    result = find_masters(machine, allow_disagreeing_sources=True)
    assert (result.addresses, len(result.warnings)) == (MASTERS, 1)
    assert result.source == f"Mesos-DNS and {machine.state_dir / 'initial-nodes'}"
    assert "there are 3 masters" in result.warnings[0]

    now = (*MASTERS[:2], "10.93.0.4")
    mesos_dns.set_masters(*now)
    result = find_masters(machine, allow_disagreeing_sources=True)
    assert (result.addresses, result.source, len(result.warnings)) == (now, "Mesos-DNS", 1)

    mesos_dns.answer = "[]"
    machine.restore_old_data(archive, *now)
    result = find_masters(machine, allow_disagreeing_sources=True)
    assert (result.addresses, len(result.warnings)) == ((*MASTERS, "10.93.0.4"), 2)


@pytest.mark.usefixtures("no_mesos_dns")
def test_error_without_any_source_asks_for_masters_argument(machine: FakeMaster) -> None:
    with pytest.raises(dcos_etcd.DcosError, match=r"Connection refused.*initial-nodes.*give all masters with masters="):
        find_masters(machine)
    machine.write("var/lib/dcos/etcd/initial-nodes", "rubbish")
    with pytest.raises(dcos_etcd.DcosError, match="contains 'rubbish'"):
        find_masters(machine)


@pytest.mark.usefixtures("no_mesos_dns")
def test_initial_nodes_that_contradicts_the_old_data_is_an_error(machine: FakeMaster, archive: Path) -> None:
    machine.restore_old_data(archive, *MASTERS)
    machine.write_initial_nodes(MASTERS[0])

    with pytest.raises(dcos_etcd.DcosError, match="sources for the list of masters disagree") as caught:
        find_masters(machine)
    assert f"default.etcd says {', '.join(MASTERS)}" in str(caught.value)

    machine.write_initial_nodes(*MASTERS)
    assert find_masters(machine).addresses == MASTERS


@pytest.mark.parametrize("separator", ["\n", ",\r\n", " "])
def test_initial_nodes_may_have_one_master_on_each_line(machine, separator):
    nodes = separator.join(f"etcd-{address}=https://{address}:2380" for address in MASTERS)
    machine.write("var/lib/dcos/etcd/initial-nodes", f"{nodes}\n")

    assert (find_masters(machine).addresses, find_masters(machine).warnings) == (MASTERS, ())
