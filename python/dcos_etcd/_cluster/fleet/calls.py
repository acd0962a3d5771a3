"""The calls of the agent that the commands share. `signatures.py` has the rules for declaring one."""

# mypy: disable-error-code="empty-body"

from collections.abc import Sequence

from dcos_etcd._base.model import model
from dcos_etcd._cluster.fleet.signatures import Call
lazy from dcos_etcd._cluster.examine.peers import Chains, Peer, Probe
lazy from dcos_etcd._cluster.examine.survey import Status, Survey
lazy from dcos_etcd._machine.hosting import Certificates
lazy from dcos_etcd.models import HashKv, MemberSetup


@model
class Startup:
    """The state of an etcd that was started. `has_failed` is true if it does not answer, and its service has failed."""

    status: Status
    has_failed: bool


@model
class Forwarding:
    """The etcd to which an agent relays connections. It has `certificates` only if it uses TLS."""

    status: Status
    certificates: Certificates | None


@Call
def survey(*, unit: str | None, recovery_id: str | None, as_is: bool = False, is_deep: bool = False) -> Survey:
    """Look at the member. `is_deep` checks all pages and keys even during a recovery."""


@Call
def ask_peer(*, setup: MemberSetup, urls: Sequence[str]) -> Probe:
    """Ask another member at its peer URLs."""


@Call
def chains(*, setup: MemberSetup) -> Chains:
    """Return the member's peer certificates."""


@Call
def check_peers(*, setup: MemberSetup, others: tuple[Peer, ...]) -> list[str]:
    """Return the reasons why the member could not listen, or talk to the others."""


@Call
def expect(*, setup: MemberSetup, size: int) -> None:
    """Open a file of so many bytes for `receive`."""


@Call
def probe() -> Startup:
    """Ask the member of the locked recovery for its status."""


@Call
def explain() -> str | None:
    """Return what etcd has logged about a failure since its start."""


@Call
def prove(*, revision: int, setup: MemberSetup | None = None) -> HashKv:
    """Return the hash at a revision, or at the newest for 0. `setup` stands in for a journal."""


@Call
def forward() -> Forwarding:
    """Pass the messages of `relay.py` on to the member from now on. Needs the agent of a container."""
