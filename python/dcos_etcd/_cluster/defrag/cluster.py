"""The requests of a defragmentation, each to one member."""

import copy
from collections.abc import Sequence
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import PROGRAM, Command, Need
from dcos_etcd._calls.arguments import ClusterAccess, StrPath, core_path
from dcos_etcd._calls.tasks import run_quietly, run_raw
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._cluster.examine.survey import Status
from dcos_etcd.exceptions import DefragError, NoEndpointAvailableError
from dcos_etcd.models._convert import build_model
lazy from dcos_etcd.models import DefragMember

DIAGNOSE = Command(PROGRAM, "diagnostic", Need.CLUSTER)

_SHOWN_PREFIXES = 5


@model
class Space:
    """As `Space` in the core."""

    member_id: str
    size: int
    used: int
    quota: int | None
    alarmed: tuple[str, ...]
    sends_snapshot: bool | None
    peers: tuple[str, ...]


class Cluster:
    """`timeout` is the timeout for a compaction or a defragmentation of one member."""

    def __init__(self, access: ClusterAccess, timeout: float, caller: Caller) -> None:
        self.access, self.timeout, self.caller = access, timeout, caller
        self._links = _core.MemberLinks(access)

    def try_address(self, url: str) -> Status:
        """Ask on a new connection, for which a load balancer chooses a member again."""
        return run_quietly(Status, _core.request_status(access=self._reach(url)))

    def read_states(self, members: Sequence[DefragMember]) -> dict[str, Status]:
        answers = run_raw(self._links.probe([member.endpoint for member in members]))
        return {member.id: build_model(Status, answer) for member, answer in zip(members, answers, strict=True)}

    def measure_keys(self, member: DefragMember) -> int:
        """Read all live keys, and return the bytes that they need in full pages."""
        return run_raw(_core.measure_live_keys(access=self._reach(member.endpoint, self.timeout)))

    def find_saved(self, member: DefragMember, repository: StrPath) -> int | None:
        """Return the last saved revision of the cluster's timeline, or `None` if the recorder stores no timelines."""
        return run_raw(_core.find_saved_revision(core_path(repository), access=self._reach(member.endpoint)))

    def read_spaces(self, members: Sequence[DefragMember]) -> dict[str, Space]:
        answers = run_raw(self._links.read_space([member.endpoint for member in members]))
        spaces = {member.id: build_model(Space, answer) for member, answer in zip(members, answers, strict=True)}
        for member in members:
            if spaces[member.id].member_id != member.id:
                raise DefragError(f"{member.endpoint} leads to several members; give the address of each member")
        return spaces

    def read_space(self, member: DefragMember) -> Space:
        return self.read_spaces([member])[member.id]

    def find_largest(self, member: DefragMember) -> tuple[tuple[str, int], ...]:
        task = _core.find_largest_prefixes(_SHOWN_PREFIXES, access=self._reach(member.endpoint, self.timeout))
        return tuple(run_raw(task))

    def ask(
        self, member: DefragMember, kind: Literal["check-root", "move-leader", "disarm"], target: str = "0"
    ) -> None:
        """Send a short request. `target` is the id of the new leader, or the id in the alarm."""
        run_raw(self._links.request(member.endpoint, kind, int(target, 16), member_id=int(member.id, 16)))

    def run(self, member: DefragMember, kind: Literal["compact", "defragment"], revision: int = 0) -> None:
        """Wait for a long request. After a cancellation, the member still carries it out."""
        task = self._links.request(member.endpoint, kind, revision, member_id=int(member.id, 16), timeout=self.timeout)
        try:
            run_raw(task)
        except NoEndpointAvailableError as error:
            error.message += f'; {member.name} has stopped answering, so check its log, and run "{DIAGNOSE}"'
            raise

    def _reach(self, endpoint: str, timeout: float | None = None) -> ClusterAccess:
        access = copy.copy(self.access)
        access.endpoints, access.command_timeout = [endpoint], timeout or access.command_timeout
        return access
