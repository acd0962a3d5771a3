"""What the transports through `docker` and `kubectl` have in common. Their hosts are names of containers or pods."""

import json
import os
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, Command, Need, UserFlags, etcdctl, using
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.programs import run_program
from dcos_etcd._calls.waiting import CALLER
from dcos_etcd._cluster.fleet.session import Greeting, Hosted
from dcos_etcd._machine.hosting import TLS_FILES, Container, ContainerState, Verb, read_certificates
from dcos_etcd.exceptions import InvalidArgumentError, RecoveryError
from dcos_etcd.models import Finding, RecoveryProgress, Tls
from dcos_etcd.models._problems import make_risk
from dcos_etcd.models.advice import (
    AdviceStep,
    join,
)
from dcos_etcd.models.problem import Problem

ENTRYPOINT = ("/usr/bin/python3", "-I", "-m", "dcos_etcd")
"""As in the `Dockerfile`."""

LOG_LINES = 300
_MAX_LINE_LENGTH = 2000


class Runtime(ABC):
    """Starts agents next to the containers of etcd, and controls these containers for them.

    Attributes:
        login: The user of etcd that the variables of a container have.
    """

    program: str

    def __init__(self, image: str | None, tls: Tls | None, timeout: float) -> None:
        self._given_image, self._tls, self.timeout = image, tls, timeout
        self.image = image or os.environ.get("DCOS_ETCD_IMAGE") or f"localhost/dcos-etcd:{_core.__version__}"
        if self.image.startswith("-"):
            raise InvalidArgumentError(f"{option('image')}: {self.image!r} is no name of an image")
        self._certificates = read_certificates(tls) if tls else None
        self.login: tuple[str, str] | None = None
        self._greetings: dict[str, Hosted] = {}

    @property
    def given_cert(self) -> str | os.PathLike[str] | None:
        """The operator's client certificate, which the agents present instead of the member's."""
        return self._tls.cert if self._tls else None

    @abstractmethod
    def list_hosts(self) -> list[str]:
        """Return the containers or pods that the operator has chosen."""

    def list_missing(self) -> list[str]:
        """Return those of the hosts that do not exist, if others do."""
        return []

    def reaches_addresses(self) -> bool:
        return False

    def share_network(self, _hosts: Iterable[str]) -> bool:
        """Return whether the members of these hosts have one loopback."""
        return False

    @abstractmethod
    def launcher(self, host: str) -> tuple[str, ...]:
        """Return the words with which the operator runs this program with the network and the volumes of a member."""

    @abstractmethod
    def command(self, host: str) -> list[str]:
        """Prepare an agent, and return the command whose stdin and stdout lead to it."""

    @abstractmethod
    def _choice(self) -> list[str]:
        """Return the flag that chooses the members."""

    @abstractmethod
    def _reach_files(self, host: str, line: str) -> str:
        """Return the command that runs a line of shell as root with the volumes of a member, even if it is stopped."""

    @abstractmethod
    def _enter(self, host: str, *flags: str) -> tuple[str, ...]:
        """Return the words that run a program of etcd's own image in its running container."""

    def _mount_for_etcdctl(self, _host: str, _paths: Iterable[str], /, *_flags: str) -> tuple[str, ...]:
        """Return the words that run etcdctl next to a member with files of this machine, if that is possible."""
        return ()

    @abstractmethod
    def _list_risks(self, host: str) -> Iterable[Problem]: ...

    @abstractmethod
    def _describe(self, host: str) -> Container: ...

    @abstractmethod
    def _read_state(self, host: str) -> ContainerState: ...

    @abstractmethod
    def _read_log(self, host: str) -> str:
        """Return the last `LOG_LINES` of etcd's last run."""

    @abstractmethod
    def _stop(self, host: str) -> None: ...

    @abstractmethod
    def _start(self, host: str) -> None: ...

    def describe(self, host: str) -> Container:
        """Return the container as the last `command` has found it."""
        return replace(self._describe(host), certificates=self._certificates)

    def accept(self, host: str, greeting: Greeting) -> bool:
        """Return false if the host needs another agent."""
        assert greeting.hosted is not None  # noqa: S101 - the call has named a container
        self.login = self.login or greeting.hosted.login
        self._greetings[host] = greeting.hosted
        return True

    def control(self, host: str, verb: Verb) -> ContainerState:
        if verb == "stop":
            self._stop(host)
        elif verb == "start":
            self._start(host)
        state = self._read_state(host)
        if verb != "log":
            return state
        return replace(state, log=tuple(line[:_MAX_LINE_LENGTH] for line in self._read_log(host).splitlines()))

    def flags(self) -> list[str]:
        """Return the flags that choose this transport."""
        given = {"image": self._given_image} | {name: getattr(self._tls, name, None) for name in TLS_FILES}
        given["server-name"] = self._tls.server_name if self._tls else None
        words = (word for name, value in given.items() if value for word in (f"--{name}", os.fspath(value)))
        return [*self._choice(), *words]

    def list_risks(self, hosts: Iterable[str]) -> list[Problem]:
        """Return each danger of a stop and a start of these members once."""
        return [
            *dict.fromkeys(risk for host in hosts for risk in (*self._list_risks(host), *self._greetings[host].risks))
        ]

    def to_user_flags(self, user: tuple[str, str] | None, host: str) -> UserFlags:
        """Return the flags with which commands reach etcd from the operator's shell."""
        flags = (*self.flags(), *([f"--user={user[0]}"] if user else []))
        greeting, login = self._greetings[host], user or self.login
        own = dict(flag.removeprefix("--").split("=", 1) for flag in greeting.client_flags)
        files = {name: os.fspath(path) for name in TLS_FILES if (path := getattr(self._tls, name, None))}
        terminal = ["-it"] if login else []  # etcdctl asks for the password
        named = {"user": login[0]} if login else {}
        # The container's own certificate may not be that of root.
        needs_files = "cert" in files or not files.keys() <= own.keys()
        if not needs_files or own.get("endpoints", "").startswith("http:"):
            client, paths = (*self._enter(host, *terminal), "etcdctl"), {}
        else:
            paths = {name: str(Path(path).expanduser().absolute()) for name, path in files.items()}
            client = self._mount_for_etcdctl(host, paths.values(), *terminal)
        if not client:
            return UserFlags(members=flags, tunnel=flags, endpoints=greeting.public_url or "URL", login=files | named)
        arguments = (f"--{name}={value}" for name, value in (named | own | paths).items())
        return UserFlags(members=flags, tunnel=flags, etcdctl=(*client, *arguments))

    def place(self, finding: Finding, user: tuple[str, str] | None, main_host: str) -> Finding:
        """Return a finding whose commands run in the operator's shell, since nobody can log in to a container."""
        host = finding.host if finding.host in self._greetings else main_host
        steps = [replace(step, text=self._write(step, user, host)) for step in finding.steps]
        needs = {step.needs for step in steps if step.kind == "command"}
        return replace(finding, host=None if needs and None not in needs else finding.host, steps=join(steps))

    def mention(self, step: AdviceStep, user: tuple[str, str] | None, host: str) -> str:
        """Write a command for a member as a part of a sentence."""
        return f'"{self._write(step, user, host)}"'

    def _write(self, step: AdviceStep, user: tuple[str, str] | None, host: str) -> str:
        if step.needs == "files":
            return self._reach_files(host, step.text)
        if not step.words:
            return step.text
        program, *arguments = step.words
        with using(self.to_user_flags(user, host)):
            return str(Command(PROGRAM, *arguments, Need.CLUSTER) if program == PROGRAM else etcdctl(*arguments))

    def is_direct(self, _host: str) -> bool:
        return False

    def advise(self, _host: str, _status: int | None, _said: str) -> str:
        return f"{option('image')} must name the image of dcos-etcd {_core.__version__}"

    def _try(self, *words: str) -> subprocess.CompletedProcess[bytes]:
        try:
            # In a session of its own, Ctrl-C does not end a stop or a start halfway.
            return run_program([self.program, *words], self.timeout, start_new_session=True)
        except subprocess.TimeoutExpired:
            raise RecoveryError(f"'{self.program} {words[0]}' did not finish within {self.timeout:g} s") from None
        except OSError as error:
            raise RecoveryError(f"{self.program} can't be run: {error.strerror}; install it on this machine") from None

    def _run(self, *words: str) -> bytes:
        done = self._try(*words)
        if done.returncode != 0:
            raise RecoveryError(f"'{self.program} {words[0]}' has failed: {read_error(done)}")
        return done.stdout

    def _query(self, *words: str) -> Any:  # noqa: ANN401 - any JSON value
        try:
            return json.loads(self._run(*words))
        except ValueError:
            raise RecoveryError(f"'{self.program} {words[0]}' has printed no JSON") from None


def read_error(done: subprocess.CompletedProcess[bytes]) -> str:
    return " ".join(done.stderr.decode(errors="replace").split())[-600:] or f"exit status {done.returncode}"


def report_wait(host: str, step: Literal["checking", "stopping", "starting"], reason: str) -> None:
    if caller := CALLER.get():
        caller.report(RecoveryProgress(host=host, step=step, obstacle=reason))


def describe_untested(engine: str) -> Problem:
    return make_risk(
        "untested-engine",
        f"the containers run on {engine}, with which dcos-etcd is untested. If the stop or the start fails, "
        "you may have to start etcd by hand. The old data is kept",
    )
