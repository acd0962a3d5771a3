"""Outages that leave the data intact: the advice names the cause, and replaces nothing."""

import re
from functools import partial

import pytest

from recover.following import DIAGNOSTIC, Operator
from recover.sites import lose_data, stop_all
from support.machines.hosts import OPERATOR_HOME
from support.waiting import repeat_until

pytestmark = pytest.mark.slow

ALL_MEMBERS = f"{DIAGNOSTIC} --all-members"


def wait_for_finding(site, name, command=ALL_MEMBERS):
    operator = Operator(site)

    def diagnose():
        finding = operator.diagnose(site.members[0], command)
        assert not (finding and re.search("dcos-etcdctl (recover|replace-member)", finding["advice"])), finding
        return finding

    return repeat_until(diagnose, lambda finding: finding and finding["id"] == name)


def read_verdict(member, command):
    return member.machine.run(*command.split()).stdout.partition("verdict: ")[2]


def restart_with(site, settings):
    stop_all(site)
    for member in site.members:
        member.configure(settings)
        member.systemctl("start", "--no-block", member.unit)


def test_the_data_is_found_after_a_changed_directory(own_site):
    old = str(own_site.members[0].data_dir)
    restart_with(own_site, {"data-dir": f"{old}/new", "initial-cluster-state": "existing"})

    assert f"Set data-dir to {old}," in wait_for_finding(own_site, "data-dir-elsewhere")["advice"]


def test_members_that_listen_for_peers_on_localhost_are_told_so(own_site):
    restart_with(own_site, {"listen-peer-urls": None})

    assert "etcd listens at http://localhost:2380" in wait_for_finding(own_site, "peer-url-unused")["evidence"]


def test_a_stopped_member_says_whether_the_others_serve_and_all_starts_come_together(own_site):
    first = own_site.members[0]
    first.systemctl("stop", first.unit)
    own_site.wait(own_site.members[1:])
    for member, command in ((first, DIAGNOSTIC), (own_site.members[1], ALL_MEMBERS)):
        verdict = repeat_until(partial(read_verdict, member, command), lambda text: "still served by m2, m3" in text)
    assert "127.0.0.1" not in verdict
    stop_all(own_site)

    assert "no member was found serving" in read_verdict(first, DIAGNOSTIC)
    verdict = read_verdict(first, ALL_MEMBERS)
    assert "no member was found serving" in verdict
    assert verdict.count("systemctl start") == 3, verdict


def test_a_refused_login_leads_to_the_workstation_and_gives_up_no_member(own_site):
    stop_all(own_site)
    for member in own_site.members[1:]:
        member.host_path(f"{OPERATOR_HOME}/.ssh/authorized_keys").unlink()

    finding = wait_for_finding(own_site, "quorum-lost")

    assert f"--all-members --hosts {','.join(member.ip for member in own_site.members)}" in finding["advice"]
    assert "--without" not in finding["advice"]


def test_with_passwords_a_lost_quorum_needs_only_starts(own_site):
    first, *others = own_site.members
    gateway = first.connect()
    gateway.call("auth/user/add", {"name": "root", "password": "pw"})
    gateway.call("auth/user/grant", {"user": "root", "role": "root"})
    gateway.call("auth/enable")
    for member in others:
        member.systemctl("stop", member.unit)

    finding = wait_for_finding(own_site, "local-etcd-silent", f"{ALL_MEMBERS} --user root:pw")

    assert "systemctl start" in finding["advice"]
    plan = first.machine.run("dcos-etcdctl", "recover", "--from-member", first.ip, "--dry-run")
    assert (plan.returncode, "give --user with the role root" in plan.stderr) == (1, True), plan


def test_a_failed_first_start_shows_the_error_of_each_member(own_site):
    for member in own_site.members:
        lose_data(member)
    for member in own_site.members:
        member.configure({"name": f"unlisted-{member.name}"})
        member.systemctl("start", "--no-block", member.unit)

    def shows_errors(names, verdict):
        return all(re.search(f"find local name .{{1,2}}unlisted-{name}", verdict) for name in names)

    for command, names in ((DIAGNOSTIC, ["m1"]), (ALL_MEMBERS, ["m1", "m2", "m3"])):
        repeat_until(partial(read_verdict, own_site.members[0], command), partial(shows_errors, names))
