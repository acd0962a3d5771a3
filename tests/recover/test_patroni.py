"""A real Patroni keeps running through `revert`, `recover` and `replace-member`."""

import json

import pytest

from recover.sites import build_command, lose_data
from support.machines.etcd_machines import PKI
from support.machines.hosts import TEMPORARY
from support.needs import needs
from support.patroni import PREFIX, Patroni
from support.waiting import wait_until

pytestmark = [needs("patroni"), pytest.mark.slow]

CONFIG = f"{PREFIX}config".encode()
LATE = f"{TEMPORARY}/late.tar.zst"


@pytest.fixture
def patroni(own_site):
    files = {"cacert": "ca.crt", "cert": "client.crt", "key": "client.key"}
    paths = {name: str(own_site.members[0].host_path(f"{PKI}/{file}")) for name, file in files.items()}
    etcd = {"hosts": [f"{one.ip}:2379" for one in own_site.members], "protocol": "https", **paths}
    with Patroni(["nsenter", f"--target={own_site.workstation.machine.pid}", "--net"], etcd) as started:
        started.wait_for("pg1")
        yield started


def run(host, *words, status=0):
    done = host.machine.run(*build_command(host, *words))
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout


def test_a_bad_setting_is_taken_back_after_a_switchover(own_site, patroni):
    site, first = own_site, own_site.members[0]
    gateway = first.connect()
    good, revision = gateway.read_keys()[CONFIG].value, gateway.read_revision()
    patroni.control("edit-config", "--force", "--set", "maximum_lag_on_failover=2000000000")
    patroni.switch_to("pg2")
    run(first, "backup", LATE, *site.access)
    span = (f"--revisions={revision + 1}-", f"--prefix={PREFIX}")

    mistakes = json.loads(run(first, "log", LATE, *span, "-w", "json"))["mistakes"]
    for mistake in mistakes:
        first.machine.run(*mistake["revert"].split(), "--yes", *site.access)
    assert first.connect().read_keys()[CONFIG].value == good
    patroni.check("pg2")

    run(first, "revert", LATE, *span, "--yes", *site.access)
    patroni.check("pg2")

    run(first, "put-back", LATE, f"--revision={revision}", f"--prefix={PREFIX}", "--yes", *site.access, status=1)
    patroni.check("pg2")


def test_a_backup_from_before_a_switchover_as_the_manual_says(own_site, patroni):
    site = own_site
    site.back_up(LATE)
    patroni.switch_to("pg2")

    [risk] = site.plan(LATE)["plan"]["risks"]
    assert (risk["code"], f"{PREFIX}leader" in risk["message"]) == ("lock-moved", True)
    patroni.control("pause", "--wait")
    assert site.succeed(LATE, f"--exclude-prefix={PREFIX}", "--yes")["plan"]["risks"] == []
    wait_until(lambda: CONFIG in site.members[0].connect().read_keys())
    patroni.wait_for("pg2")
    patroni.control("resume", "--wait")

    patroni.check("pg2")


def test_a_replacement_and_a_recovery_from_a_member_keep_the_primary(own_site, patroni):
    site, (first, second, lost) = own_site, own_site.members
    lose_data(lost)
    site.wait([first, second])

    run(first, "replace-member", lost.name, "--yes")
    patroni.check("pg1")

    patroni.control("pause", "--wait")
    for member in (second, lost):
        member.crash(member.unit)
    site.succeed(f"--from-member={first.name}", "--yes")
    patroni.wait_for("pg1")
    patroni.control("resume", "--wait")
    patroni.check("pg1")
