"""The calls that `hosts.py` makes itself: the greeting, the lock, and the transfer of files."""

# mypy: disable-error-code="empty-body"

from dcos_etcd._base.model import model
from dcos_etcd._cluster.fleet.signatures import Call
lazy from dcos_etcd._machine.hosting import Container
lazy from dcos_etcd.models.problem import Problem


@model(repr=False)
class Hosted:
    """What the agent of a container has found.

    Attributes:
        owner: The owner of the data.
        login: A user of etcd in the container's variables.
        needs_network: True if etcd can be reached only from its own network.
        client_flags: The flags for an etcdctl in the container.
        public_url: The client URL for an etcdctl outside of it.
        risks: What its start script can do to a repair.
    """

    owner: tuple[int, int]
    login: tuple[str, str] | None
    needs_network: bool = False
    client_flags: tuple[str, ...] = ()
    public_url: str | None = None
    risks: tuple[Problem, ...] = ()


@model
class Greeting:
    """All fields have defaults, so that the answer of an agent with another protocol can be read too."""

    protocol: int | None = None
    version: str = ""
    is_root: bool = False
    hosted: Hosted | None = None


@Call
def hello(*, user: tuple[str, str] | None, timeout: float, container: Container | None = None) -> Greeting:
    """Begin a connection. `user` has the name and the password for etcd. Every protocol must understand this call."""


@Call
def lock(*, recovery_id: str) -> str:
    """Lock the machine, and return the last coordinator that has acted on it."""


@Call
def claim(*, coordinator: str) -> None:
    """Shut out all earlier coordinators."""


@Call
def fetch(*, offset: int) -> bytes:
    """Return a chunk of the agent's file, which is empty at its end."""


@Call
def receive(chunk: bytes, /, *, offset: int) -> None:
    """Write a chunk to the agent's file, even during another call. This call has no answer."""


@Call
def received() -> None:
    """Wait until the agent's file is complete."""
