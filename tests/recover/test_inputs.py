"""Chooses data and hosts for a recovery. Bad input gives one clear error, while etcd keeps running."""

from __future__ import annotations

import os
import random
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from recover.coordinators import Coordinator, Point
from recover.sites import BACKUP, SAVED, Site, build_command, check_error
from support.machines import ssh
from support.machines.hosts import BUNDLE, LINK, OPERATOR_HOME, TEMPORARY
from support.stores.age import KEYS
from support.waiting import wait_for_next_second, wait_until

pytestmark = pytest.mark.slow


@contextmanager
def hide(path: Path) -> Iterator[None]:
    hidden = path.rename(path.with_name("hidden"))
    yield
    hidden.rename(path)


def refuse(site: Site, words: list[str], *texts: str) -> str:
    with site.untouched():
        error = check_error(site.recover(*words, "--yes"), *texts)
    site.check_old()
    return error


# Hosts


@pytest.mark.parametrize(
    ("hosts", "texts"),
    [
        ("m1,m2,m3,m4", ["m4", "Could not resolve hostname"]),
        ("m1,m2", ["m3", "--hosts m1,m2,10.0.0.3", "--without m3"]),
        ("m1,m2,m3,10.0.0.3", ["m3 and 10.0.0.3", "only once"]),
        ("m1,m2,m3,m3", ["m3", "twice"]),
    ],
    ids=["unknown", "missing", "two-names", "twice"],
)
def test_wrong_list_of_hosts(site: Site, hosts: str, texts: list[str]) -> None:
    refuse(site, [BACKUP, f"--hosts={hosts}"], *texts)


def test_text_of_the_user_is_never_shell_code(site: Site) -> None:
    trace = f"{TEMPORARY}/trace"
    for host in (f"m3;touch {trace}", f"$(touch {trace})", f"-oProxyCommand=touch {trace}"):
        refuse(site, [BACKUP, f"--hosts=m1,m2,{host}"], "no host name")
    refuse(site, [BACKUP, f"--unit=etcd;touch {trace}"], "etcd;touch")
    refuse(
        site, [BACKUP, f"--remote-command=sudo -n dcos-etcdctl;touch {trace}"], "dcos-etcdctl;touch: command not found"
    )

    assert not any(host.host_path(trace).exists() for host in (*site.members, site.workstation))


def test_no_right_to_sudo(site: Site) -> None:
    member = site.members[1]
    member.write("/etc/sudoers", ssh.SUDO_DEFAULTS, 0o440)

    refuse(site, [BACKUP], member.ip, "sudo", "password")
    refuse(site, [BACKUP, "--remote-command=dcos-etcdctl"], "does not run as root")

    # root needs no sudo, and a rule for this one program is enough.
    site.plan(BACKUP, "--ssh=ssh -l root")
    member.write("/etc/sudoers", f"{ssh.SUDO_DEFAULTS}{ssh.OPERATOR} ALL=(root) NOPASSWD: {LINK}\n", 0o440)
    site.plan(BACKUP)
    member.write("/etc/sudoers", ssh.SUDO_DEFAULTS + ssh.SUDO_RULE, 0o440)


def test_a_recovery_logs_in_to_each_host_once(site: Site) -> None:
    script, logins = f"{OPERATOR_HOME}/counting/ssh", f"{OPERATOR_HOME}/logins"
    site.workstation.write(script, f'#!/bin/sh\necho login >> {logins}\nexec /usr/bin/ssh "$@"\n', 0o755)

    site.succeed(BACKUP, "--yes", site.hosts, f"--ssh={script}")

    site.check_new()
    assert site.workstation.host_path(logins).read_text() == "login\n" * 3


def test_key_is_not_accepted(site: Site) -> None:
    member = site.members[2]
    with hide(member.host_path(f"{OPERATOR_HOME}/.ssh/authorized_keys")):
        refuse(site, [BACKUP], member.ip, "Permission denied")


def test_tool_is_missing_on_a_host(site: Site) -> None:
    member = site.members[2]
    with hide(member.host_path(LINK)):
        site.plan(BACKUP)  # the bundle is found without a link
        with hide(member.host_path(BUNDLE)):
            refuse(site, [BACKUP], member.ip, "not installed", "bundle")


def test_output_of_a_login_script_is_skipped(site: Site) -> None:
    member, script = site.members[0], f"{OPERATOR_HOME}/.ssh/rc"
    member.write(script, "echo '{welcome'; echo noise >&2; printf 'no line break'\n")

    site.plan(BACKUP, f"--remote-command=sudo -n {BUNDLE}/bin/dcos-etcdctl")

    member.host_path(script).unlink()


def test_smaller_cluster_without_a_dead_machine(own_site: Site) -> None:
    site = own_site
    *others, dead = site.members
    site.power_off(dead)
    with site.untouched():
        check_error(site.recover(BACKUP, "--yes"), dead.ip, f"--without {dead.ip}")

    site.succeed(BACKUP, "--yes", "--without", dead.ip)

    site.check_new(members=others)
    assert sorted(one["name"] for one in others[0].connect().call("cluster/member/list")["members"]) == ["m1", "m2"]
    site.succeed("--undo", "--yes", on=others[0])
    site.check_raised(others)


def test_full_disk_on_one_member(own_site: Site) -> None:
    """The disk is too full for the plan, or gets full after it."""
    site, member, backup = own_site, own_site.members[1], f"{TEMPORARY}/large.tar.zst"
    site.members[0].connect().put(b"large", random.Random(1).randbytes(1_000_000))
    site.back_up(backup)
    site.diverge()
    member.systemctl("stop", "etcd")
    member.mount_data_dir("400m")
    member.systemctl("start", "etcd")
    filler = member.machine.path(f"{member.data_dir}/lost+found/filler")

    def fill_disk() -> None:
        # etcd needs a little space to keep running.
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler.parent).free - 500_000)

    fill_disk()
    refuse(site, [backup], member.ip, "not enough free space")

    # The transfer and the restore run together, so either can meet the full disk.
    for call in ("receive", "stage"):
        filler.unlink()
        with site.untouched(), Coordinator(site, Point(call), backup) as coordinator:
            coordinator.wait_for(member.ip)
            fill_disk()
            check_error(coordinator.finish(), member.ip, "space", "nothing was changed")
        site.check_old()


# Data


@pytest.mark.parametrize("damage", ["changed", "cut", "missing"])
def test_damaged_backup(site: Site, damage: str) -> None:
    path = f"{TEMPORARY}/{damage}.tar.zst"
    content = site.workstation.host_path(BACKUP).read_bytes()
    middle = len(content) // 2
    if damage != "missing":
        rest = b"damage" + content[middle + 6 :] if damage == "changed" else b""
        site.workstation.host_path(path).write_bytes(content[:middle] + rest)

    refuse(site, [path], path)


def test_encrypted_backup_needs_its_key_only_on_the_workstation(site: Site) -> None:
    """The backup is larger than one message."""
    path, identity = f"{TEMPORARY}/etcd.tar.zst.age", f"{TEMPORARY}/identity"
    large = {b"large%d" % number: random.Random(number).randbytes(1_000_000) for number in range(6)}
    for key, value in large.items():
        site.members[0].connect().put(key, value)
    keys = site.read().keys
    site.back_up(path, f"--recipient={KEYS[0].public}")
    site.diverge()
    site.workstation.write(identity, KEYS[0].private, 0o600)
    site.workstation.machine.run_checked("chown", ssh.OPERATOR, identity)

    refuse(site, [path], "--identity")
    site.succeed(path, "--identity", identity, "--yes")

    site.check_new(keys)
    site.succeed(BACKUP, "--yes", "--exclude-prefix=deleted")
    site.check_new({b"marker": SAVED[b"marker"]})


def test_repository_gives_its_newest_data_and_the_plan_names_it(own_site: Site) -> None:
    """A recorder that keeps running adds a backup of the recovered cluster, so "the newest data" changes."""
    site, repository = own_site, f"{TEMPORARY}/repository/"
    first = site.members[0]
    first.machine.spawn(
        "/var/log/record.log", *build_command(first, "record", repository, "--max-delay=50ms", *site.access)
    )
    wait_until(lambda: [*first.host_path(repository).glob("snapshots/*.json")])
    good = first.connect().put(b"recorded", b"good")
    wait_until(lambda: [*first.host_path(repository).glob(f"changes/*-r{good}.*")])
    keys = site.read().keys
    bad = first.connect().put(b"recorded", b"bad")
    wait_until(lambda: [*first.host_path(repository).glob(f"changes/*-r{bad}.*")])

    plan = site.plan(repository, on=first)["plan"]
    assert (plan["revision"], plan["lost_revisions"]) == (bad, 0)
    moment = wait_for_next_second()
    result = site.succeed(repository, f"--revision={good}", "--yes", on=first)

    view = site.check_new(keys)
    assert (result["plan"]["revision"], result["plan"]["lost_revisions"]) == (good, 1)
    wait_until(lambda: len([*first.host_path(repository).glob("snapshots/*.json")]) > 1)
    assert site.plan(repository, on=first)["plan"]["revision"] == view.revision
    assert site.plan(repository, f"--at={moment.isoformat()}", on=first)["plan"]["revision"] == bad


def test_survivor_that_gets_writes_after_the_plan_loses_none(site: Site) -> None:
    with Coordinator(site, Point("lock"), "--from-member=m1") as coordinator:
        site.diverge()
        with site.untouched():
            check_error(coordinator.finish(), "writes since its data was copied")

    site.check_old()
