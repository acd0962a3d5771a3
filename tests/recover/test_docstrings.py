"""Runs the examples in docstrings that need SSH, systemd or a DC/OS master."""

import pytest

from recover.coordinators import Point, kill_at
from recover.sites import BACKUP, Site, lose_data, on_sites
from support.docs.docstrings import ON_MASTER, ON_MEMBER, RECOVERIES, REPLACEMENTS, example_command
from support.machines.hosts import TEMPORARY, Host
from support.waiting import repeat_until

pytestmark = pytest.mark.slow


def run_example(host: Host, name: str) -> None:
    host.machine.run_checked(*example_command(name, TEMPORARY))


def repeat_example(host: Host, name: str) -> None:
    """For examples that leave the cluster unchanged. A busy computer can exceed their default timeouts."""
    repeat_until(lambda: host.machine.run(*example_command(name, TEMPORARY)), lambda done: done.returncode == 0)


def test_examples_on_a_member(site: Site) -> None:
    for name in ON_MEMBER:
        repeat_example(site.members[0], name)


def test_examples_of_recoveries(new_site: Site) -> None:
    for name in RECOVERIES:
        if name == "plan_undo":
            new_site.members[0].connect().put(b"after the recovery", b"")
        if name == "plan_resume":
            new_site.old = new_site.check_raised()
            kill_at(new_site, Point("exchange", 1), BACKUP)
        run_example(new_site.workstation, name)

    new_site.check_new()


@pytest.mark.parametrize("name", REPLACEMENTS)
def test_examples_of_replacements(own_site: Site, name: str) -> None:
    *others, lost = own_site.members
    lose_data(lost)
    own_site.wait(others)

    run_example(own_site.workstation, name)

    assert own_site.read() == own_site.old


@on_sites("dcos")
def test_examples_on_a_master(own_site: Site) -> None:
    *while_running, restore = ON_MASTER
    for name in while_running:
        repeat_example(own_site.members[0], name)
    own_site.group.stop()

    run_example(own_site.members[0], restore)
