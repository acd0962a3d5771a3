"""Tests of DC/OS Enterprise, with mutual TLS, authentication, and a client certificate for the user root."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from dcos.machines.procedures import (
    SavedCluster,
    check_cluster,
    check_members,
    check_owners,
    follow_advice,
    raise_revision,
    repeat_diagnosis,
    restore_all,
    run_command,
    wait_for_finding,
    wait_until_healthy,
)
from support.machines.bed import BACKUPS, CA, CLIENT_CERT, CLIENT_KEY, DCOS_SHELL, INSPECTOR, DcosTestBed
from support.waiting import repeat_until, wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def saved(past: Callable[..., SavedCluster]) -> SavedCluster:
    return past("enterprise")


@pytest.fixture(scope="module")
def bed(saved: SavedCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DcosTestBed]:
    """A running cluster. Tests may change its keys."""
    with saved.make_bed(tmp_path_factory.mktemp("enterprise")) as made:
        made.start()
        yield made


def test_diagnostic_prints_no_keys_or_secrets(bed: DcosTestBed) -> None:
    """The output is part of diagnostics bundles, which leave the cluster."""
    master = bed.masters[0]
    keys = master.connect().read_keys()

    # The service that makes the bundles does not pass its environment on.
    output = run_command(f"env -i {DCOS_SHELL} dcos-etcdctl diagnostic 2>&1", master)
    output += run_command("dcos-etcdctl diagnostic -w json 2>&1", master)
    master.stop()
    output += master.run_cli("diagnostic").stdout
    bed.start()

    for secret in (*keys, *(entry.value for entry in keys.values())):
        text = secret.decode(errors="replace")
        # Short keys, and the key "large", also occur in normal text. So do the addresses that `check_cluster` writes.
        assert len(text) < 6 or text in bed.ips or text not in output, text
    for text in (
        "alice",
        "reader",
        "wonderland",
        INSPECTOR[1],
        *master.path(CLIENT_KEY).read_text().splitlines()[1:-1],
    ):
        assert text not in output


DIAGNOSE_AS_OTHER_USER = """
import os
from dcos_etcd import dcos
dcos.diagnostic()  # imports all modules, because another user may not be allowed to read them
os.seteuid(65534)
result = {finding.id: {"id": finding.id, "advice": finding.advice} for finding in dcos.diagnostic().findings}
"""


def test_advice_works_with_certificates(bed: DcosTestBed) -> None:
    """Only root can read the certificates. Advised commands for etcdctl need them."""
    found = bed.leader.python(DIAGNOSE_AS_OTHER_USER)
    for name in ("certificate-unreadable", "data-dir-unreadable"):
        repeat_diagnosis(found[name], bed.leader)

    bed.leader.etcdctl("member", "add", "gone", "--peer-urls=https://172.16.0.99:2380")
    wait_for_finding(bed.leader, "unexpected-member")
    follow_advice(wait_for_finding(bed.leader, "member-unstarted", "etcdctl member remove"), bed.leader)

    check_members(bed.masters)


PYTHON_FUNCTIONS = """
import os, sys
from dcos_etcd import dcos
report = dcos.backup(sys.argv[1], dial_timeout=60, command_timeout=60)
os.remove(sys.argv[1])
found = dcos.diagnostic()
result = [report.manifest.revision, found.healthy, list(found.masters), dcos.member_list()["members"]]
"""


def test_python_functions_use_the_certificates(bed: DcosTestBed) -> None:
    master = bed.masters[1]
    revision = master.connect().read_revision()
    expected = [revision, True, bed.ips, master.etcdctl_json("member", "list")["members"]]

    repeat_until(lambda: master.python(PYTHON_FUNCTIONS, f"{BACKUPS}/python.tar.gz"), lambda found: found == expected)


def test_record_finds_the_certificates(bed: DcosTestBed) -> None:
    master = bed.masters[2]
    setup = master.python("import dcos_etcd; one = dcos_etcd.discover_member(); result = one.name, one.obstacles")
    assert setup == [f"etcd-{master.ip}", []]

    master.machine.spawn("/var/log/record", "sh", "-c", f"echo $$ > /root/pid; exec dcos-etcdctl record {BACKUPS}/all")
    wait_until(lambda: list(master.machine.path(BACKUPS).glob("all/snapshots/*.json")))
    master.machine.run_checked("sh", "-c", "kill $(cat /root/pid)")

    assert f"--endpoints {master.client_url} --cacert {CA}" in master.host_path("/var/log/record").read_text()


def test_restores_keys_users_and_roles(bed: DcosTestBed, saved: SavedCluster) -> None:
    assert "https://master.dcos.thisdcos.directory:2379" in saved.backup_output
    assert saved.state.users == {"root": ("root",), "alice": ("reader",), INSPECTOR[0]: ("root",)}

    bed.stop()
    restore_all(bed)
    bed.run_on_each(check_owners)
    bed.start()

    check_cluster(bed, raise_revision(saved.state))
    # Authentication is still enabled: alice can log in, but may read only the keys of her role.
    flags = [f"--endpoints={bed.leader.client_url}", f"--cacert={CA}", f"--cert={CLIENT_CERT}", f"--key={CLIENT_KEY}"]
    read_as_alice = ["etcdctl", *flags, "--user=alice:wonderland", "get", "a"]
    repeat_until(lambda: bed.leader.machine.run(*read_as_alice), lambda done: "permission denied" in done.stderr)
    assert len(wait_until_healthy(bed.masters[2])["members"]) == 3
