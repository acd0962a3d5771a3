"""Builds the command that starts the agent of a host, and explains its failures."""

import ipaddress
import os
import re
import shlex
import socket
import sys
from collections.abc import Iterable, Sequence
from pathlib import PurePath

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.options import option
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import AdviceStep, Finding
from dcos_etcd.models.problem import Problem

# ssh uses the first value of an option, so the operator's own options come first.
_SSH_OPTIONS = (
    "-T", "-oBatchMode=yes", "-oConnectTimeout=10", "-oServerAliveInterval=5", "-oServerAliveCountMax=3",
    "-oClearAllForwardings=yes", "--",
)  # fmt: skip

# The `PATH` of sudo may lack the program, and on DC/OS its name can lead to the original tool. One line without single
# quotes or exclamation marks means the same to every login shell.
_DEFAULT_COMMAND = (
    'for p in "$(command -v dcos-etcdctl)" /usr/local/bin/dcos-etcdctl /opt/mesosphere/bin/dcos-etcdctl '
    '/opt/dcos-etcd-*/bin/dcos-etcdctl; do test -x "$p" || continue; '
    'case "$(readlink -f "$p")" in /opt/mesosphere/packages/*) continue;; esac; '
    'test "$(id -u)" = 0 && exec "$p" agent; '
    'command -v sudo > /dev/null || { echo "sudo is not installed" >&2; exit 1; }; exec sudo -n "$p" agent; '
    "done; exit 127"
)

# ssh passes the host to the shell of a ProxyCommand, and the hosts can come from a backup.
_HOST = re.compile(r"\w[\w.@:%+-]*|::[\da-fA-F:.]*", re.ASCII)

# Exit statuses of the command.
SSH_FAILED, _NOT_FOUND, _USAGE = 255, 127, 2


def is_host(text: str) -> bool:
    return bool(_HOST.fullmatch(text))


def check_host(host: str, origin: str) -> str:
    if not is_host(host):
        raise InvalidArgumentError(
            f"{origin}: {host!r} is no host name; write [USER@]HOST with letters, digits, dots and dashes, and put "
            f"ports and options into the configuration of ssh or into {option('ssh')}"
        )
    return host


def is_refusal(errors: str) -> bool:
    """Return whether the errors of ssh show that the machine has answered."""
    return bool(re.search("Permission denied|Host key verification failed|authentication failures", errors))


def split_command(name: str, command: str | Sequence[str] | None) -> tuple[str, ...]:
    """Split a command into words as a shell would, but expand nothing."""
    if command is None:
        return ()
    try:
        words = tuple(shlex.split(command) if isinstance(command, str) else map(os.fspath, command))
    except ValueError as error:
        raise InvalidArgumentError(f"{option(name)}: {command!r} can't be split into words: {error}") from None
    if not words or any("\0" in word for word in words):
        raise InvalidArgumentError(f"{option(name)}: {command!r} is no command")
    return words


@model(kw_only=False)
class Transport:
    """The words of `--ssh` and `--remote-command`. Empty means the default. `Runtime` has the same methods."""

    ssh: tuple[str, ...]
    remote_command: tuple[str, ...]

    def is_direct(self, host: str) -> bool:
        """Return whether the agent of a host is started without `ssh`."""
        return not self.ssh and not self.remote_command and os.geteuid() == 0 and _is_this_machine(host)

    def command(self, host: str) -> list[str]:
        if self.is_direct(host):
            return [sys.executable, *["-I"] * sys.flags.isolated, "-m", "dcos_etcd", "agent"]
        ssh = self.ssh or ("ssh",)
        options = _SSH_OPTIONS if PurePath(ssh[0]).name == "ssh" else ()
        remote = [*self.remote_command, "agent"] if self.remote_command else ["sh", "-c", _DEFAULT_COMMAND]
        return [*ssh, *options, host, shlex.join(remote)]

    def flags(self) -> list[str]:
        """Return the flags that choose this transport."""
        given = {"--ssh": self.ssh, "--remote-command": self.remote_command}
        return [word for flag, words in given.items() if words for word in (flag, shlex.join(words))]

    def reaches_addresses(self) -> bool:
        """Return whether the address of a member can stand for its host."""
        return True

    def share_network(self, _hosts: Iterable[str]) -> bool:
        return False

    def list_risks(self, _hosts: Iterable[str]) -> list[Problem]:
        return []

    def place(self, finding: Finding, _user: tuple[str, str] | None, _main_host: str) -> Finding:
        """The operator logs in to the host of a finding, where all kinds of commands work as they are."""
        return finding

    def mention(self, step: AdviceStep, _user: tuple[str, str] | None, host: str) -> str:
        return f'"{step.text}" on {host}'

    def advise(self, host: str, status: int | None, said: str) -> str:
        """Say what to do about a command that has ended with this status before the agent has answered."""
        login = shlex.join([*(self.ssh or ["ssh"]), host])
        if status == _NOT_FOUND:
            bundle = f"dcos-etcd-{_core.__version__}-linux-$(uname -m).tar.xz"
            return (
                f'dcos-etcdctl is not installed there: copy its bundle to the host, and run "sudo tar -xf {bundle} '
                f'-C /opt" there, or give its place with {option("remote_command", "sudo -n PATH")}'
            )
        if status == _USAGE:
            return (
                f"its dcos-etcdctl may be too old for 'recover': install version {_core.__version__} there, and "
                "link /usr/local/bin/dcos-etcdctl to it"
            )
        if status in (None, SSH_FAILED):
            others = f"{option('hosts')} takes other names, and {option('ssh')} another user"
            return f'"{login} true" must work without a password or host-key prompt ({others})'
        if "must have a tty" in said:
            return 'add the line "Defaults:USER !requiretty" for the user of ssh to sudoers there, or log in as root'
        return f'the user of "{login}" must be root, or be allowed to run dcos-etcdctl with sudo and no password'


def _is_this_machine(host: str) -> bool:
    """Return whether a host is the name or an address of this machine. Sends nothing, and asks no name server."""
    if host in ("localhost", socket.gethostname()):
        return True
    try:
        address = ipaddress.ip_address(host)
        with socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM) as probe:  # noqa: PLR2004
            probe.connect((host, 9))
            return ipaddress.ip_address(probe.getsockname()[0]) == address
    except OSError, ValueError:
        return False
