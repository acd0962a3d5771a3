"""`--ask` over SSH: an answer works whatever has become of the sessions, and the question leaves nothing behind."""

from contextlib import contextmanager, suppress

import pytest

from recover.replacing import break_database, check_whole
from recover.sites import BACKUP, JOURNAL, build_command, count_agents
from support.machines.hosts import TEMPORARY
from support.terminal import CTRL_C
from support.waiting import wait_until


@contextmanager
def ask(site, *words):
    """Run a command on the workstation up to its question."""
    with site.workstation.machine.open_dialog(*build_command(site.workstation, *words, "--ask")) as dialog:
        dialog.wait_for_question()
        yield dialog


def answer(dialog, text):
    dialog.type(text)
    return dialog.finish()


def list_sessions(member):
    """Return the ids of sshd's processes on a machine, without the one that listens."""
    found = set()
    for path in member.machine.path("/proc").glob("[0-9]*/comm"):
        with suppress(OSError):
            if path.read_text().startswith("sshd"):
                found.add(path.parent.name)
    return found - {member.host_path("/run/sshd.pid").read_text().strip()}


def send_signal(member, name, processes):
    """A process may have ended with its parent."""
    member.machine.run("sh", "-c", f"kill -{name} {' '.join(processes)}")


def wait_for_agents_to_end(site):
    wait_until(lambda: not any(map(count_agents, site.members)))


def end_sessions(site):
    for member in site.members:
        send_signal(member, "KILL", list_sessions(member))
    wait_for_agents_to_end(site)


def list_files(site):
    """Return the paths at which a coordinator or an agent could leave something."""
    places = (JOURNAL.rpartition("/")[0], TEMPORARY, "/tmp")  # noqa: S108 - on the machines
    hosts = (*site.members, site.workstation)
    return {path for host in hosts for place in places for path in host.machine.path(place).rglob("*")}


def test_yes_recovers_after_the_sessions_have_ended(site):
    with ask(site, "recover", BACKUP) as dialog:
        assert list(map(count_agents, site.members)) == [1, 1, 1]
        end_sessions(site)
        assert answer(dialog, "y\n") == 0, dialog.screen

    site.check_new()


@pytest.mark.slow
def test_yes_recovers_from_a_member_whose_agent_has_ended(site):
    with ask(site, "recover", "--from-member=m1", site.hosts) as dialog:
        end_sessions(site)
        assert answer(dialog, "y\n") == 0, dialog.screen

    site.check_new(site.old.keys)


@pytest.mark.slow
def test_yes_recovers_although_the_sessions_are_silent(site):
    """As behind a firewall that has forgotten the connections."""
    with ask(site, "recover", BACKUP) as dialog:
        frozen = [(member, list_sessions(member)) for member in site.members]
        for member, sessions in frozen:
            assert sessions
            send_signal(member, "STOP", sessions)
        assert answer(dialog, "y\n") == 0, dialog.screen

    site.check_new()
    for member, sessions in frozen:
        send_signal(member, "KILL", sessions)
    wait_for_agents_to_end(site)


@pytest.mark.slow
@pytest.mark.parametrize(("text", "status"), [("no\n", 1), (CTRL_C, 130)], ids=["no", "ctrl-c"])
def test_no_and_ctrl_c_leave_nothing_behind(site, text, status):
    *others, stopped = site.members
    stopped.systemctl("stop", stopped.unit)  # a healthy member is not replaced
    site.wait(others)
    files = list_files(site)

    for words in (("recover", BACKUP), ("recover", "--from-member=m1"), ("replace-member", "m3")):
        with site.untouched(), ask(site, *words, site.hosts) as dialog:
            assert answer(dialog, text) == status, dialog.screen
        assert "nothing was changed" in " ".join(dialog.screen.split())
        assert list_files(site) == files

    wait_until(lambda: not any(map(list_sessions, site.members)))
    stopped.systemctl("start", stopped.unit)
    site.wait()
    site.check_old()


@pytest.mark.slow
def test_yes_replaces_a_member_after_the_sessions_have_ended(site):
    break_database(site, site.members[2])

    with ask(site, "replace-member", "m3", site.hosts) as dialog:
        end_sessions(site)
        assert answer(dialog, "y\n") == 0, dialog.screen

    check_whole(site)
