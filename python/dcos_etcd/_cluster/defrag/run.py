"""Carries out a plan, one member after the other. Each step can be repeated, so an interruption needs no journal."""

from dataclasses import replace

from dcos_etcd._base import clock
from dcos_etcd._base.output.commands import Command, Need
from dcos_etcd._base.output.formats import format_size
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.waiting import pause
from dcos_etcd._cluster.defrag.cluster import DIAGNOSE, Cluster, Space
from dcos_etcd._cluster.defrag.plan import Plan, list_voters
from dcos_etcd.exceptions import DefragError
from dcos_etcd.models import DefragMember, DefragProgress, DefragReport
lazy from dcos_etcd._cluster.defrag.recorder import wait_for_recorder
lazy from dcos_etcd._cluster.examine.survey import Status

_ROOM = 0.9
"""The part of the quota up to which a database has room. The next writes would raise the alarm again above it."""

_SETTLE_TIME, _PAUSE = 30.0, 0.2
"""The seconds in which a member must serve again, and those between two looks."""

_SNAPSHOT_PAUSE = 1.0

_AGAIN = "repeat the command to go on"


class Run:
    """The work for one plan."""

    def __init__(self, cluster: Cluster, plan: Plan) -> None:
        self._cluster, self._plan, self._caller = cluster, plan, cluster.caller
        self._voters = list_voters(plan.report.members)
        self._done: dict[str, str] = {}

    def carry_out(self) -> DefragReport:
        revision = self._plan.report.compact_revision
        if revision is not None:
            self._compact(revision)
        members = tuple(map(self._shrink, self._plan.report.members))
        self._wait_for_health()
        report = replace(self._plan.report, members=members, dry_run=False)
        return self._clear_alarm(report) if self._plan.alarmed else report

    def _compact(self, revision: int) -> None:
        if repository := self._plan.request.repository:
            wait_for_recorder(self._cluster, self._voters[0], repository, revision)
        self._caller.report(DefragProgress(member=None, step="compacting"))
        self._caller.note = f"the old versions may be dropped; {_AGAIN}"
        # Each member compacts by itself, and a defragmentation would copy what it has not dropped yet.
        for member in self._voters:
            self._cluster.run(member, "compact", revision)

    def _shrink(self, member: DefragMember) -> DefragMember:
        if member.action != "defragment":
            return replace(member, size_after=member.size)
        self._wait_for_health()
        space, _ = self._wait_for_snapshots(member)
        if not self._plan.is_worthwhile(self._cluster, member, space):
            return replace(member, action="little-gain", size_after=space.size)
        self._plan.check_files(self._cluster, member, space.used)
        # A backup can have begun since, and the cluster can change during each wait.
        has_waited = True
        while has_waited:
            self._step_down(member)
            _, has_waited = self._wait_for_snapshots(member)
        self._caller.report(DefragProgress(member=member.name, step="defragmenting"))
        self._caller.note = f"{member.name} may still be defragmenting; when it answers, {_AGAIN}"
        self._cluster.run(member, "defragment")
        self._done[member.id] = member.name
        self._caller.note = f"defragmented so far: {', '.join(self._done.values())}; {_AGAIN}"
        return replace(member, size_after=self._cluster.read_space(member).size)

    def _wait_for_snapshots(self, member: DefragMember) -> tuple[Space, bool]:
        """Wait until the member sends no snapshot. Return its sizes then, and whether it has sent one.

        A defragmentation takes etcd's locks first, and then waits for the snapshot, so all requests would hang.
        """
        deadline, has_waited = clock.monotonic() + self._cluster.timeout, False
        while (space := self._cluster.read_space(member)).sends_snapshot:
            if clock.monotonic() > deadline:
                raise DefragError(
                    f"{member.name} is still sending a snapshot, and would not answer until that ends; let the backup "
                    f"finish, or wait longer ({option('timeout')})"
                )
            self._caller.report(DefragProgress(member=member.name, step="waiting for a snapshot"))
            pause(_SNAPSHOT_PAUSE)
            has_waited = True
        return space, has_waited

    def _step_down(self, leader: DefragMember) -> None:
        """Wait for a healthy cluster, in which this member is a follower if there is another voter."""
        states = self._wait_for_health()
        if not states[leader.id].is_leader:
            return
        others = [member for member in self._voters if member is not leader]
        others.sort(key=lambda member: (member.id in self._done, states[member.id].applied_index or 0), reverse=True)
        if heirs := others or self._find_hidden():
            self._caller.report(DefragProgress(member=leader.name, step="passing on the lead"))
            self._cluster.ask(leader, "move-leader", heirs[0].id)
            self._wait_for_health()

    def _find_hidden(self) -> list[DefragMember]:
        """Return the voters that are connected to the cluster, but do not answer here."""
        peers = self._cluster.read_space(self._voters[0]).peers
        return [member for member in self._plan.report.members if member.action == "unreachable" and member.id in peers]

    def _wait_for_health(self) -> dict[str, Status]:
        """Wait until each voter answers a linearizable read, for which it must have applied all earlier writes."""
        deadline = clock.monotonic() + min(_SETTLE_TIME, self._cluster.timeout)
        while True:
            self._caller.check()
            states = self._cluster.read_states(self._voters)
            failing = [member for member in self._voters if not states[member.id].has_quorum]
            if not failing:
                return states
            if clock.monotonic() > deadline:
                raise DefragError(f'{failing[0].name} does not serve: {states[failing[0].id].error}. Run "{DIAGNOSE}"')
            pause(_PAUSE)

    def _clear_alarm(self, report: DefragReport) -> DefragReport:
        # etcd has an alarm for each member. That of a member which is down must go too, or no write succeeds.
        reached = [member for member in report.members if member.action != "unreachable"]
        crowded = [member for member in reached if not self._has_room(member)]
        if full := next((member for member in crowded if member.action != "not-chosen"), None):
            return self._explain_alarm(report, full)
        pending = crowded + [member for member in self._find_hidden() if member.id in self._plan.alarmed]
        if not crowded:
            for member_id in sorted(set(self._plan.alarmed) - {member.id for member in pending}):
                self._cluster.ask(self._voters[0], "disarm", member_id)
        if pending:
            name = pending[0].name
            return replace(
                report, advice=f"{name} is still full: repeat this on its machine with {option('member', name)}"
            )
        return replace(report, alarm="cleared")

    def _explain_alarm(self, report: DefragReport, full: DefragMember) -> DefragReport:
        quota = "an unknown quota" if full.quota is None else f"a quota of {format_size(full.quota)}"
        advice = "delete keys and repeat this, or start every member with a larger --quota-backend-bytes"
        if full.action == "learner":
            advice = "remove this learner, and repeat this"
        elif report.compact_revision is None:
            advice = f"old versions may need the space, so repeat this with {option('compact', value=True)}"
        if full.quota is None and full.action != "learner":
            disarm = Command("etcdctl", "alarm", "disarm", Need.ENDPOINTS, Need.LOGIN)
            advice = f'if that is well below its --quota-backend-bytes, run "{disarm}". Otherwise {advice}'
        advice = f"{full.name} has {format_size(full.size_after or 0)} and {quota}: {advice}"
        return replace(report, largest_prefixes=self._cluster.find_largest(self._voters[0]), advice=advice)

    def _has_room(self, member: DefragMember) -> bool:
        # The members usually have the same quota. If this member's is smaller, it only raises the alarm again.
        quota = member.quota or next((voter.quota for voter in self._voters if voter.quota), None)
        if quota is not None and member.size_after is not None:
            return quota < 0 or member.size_after <= _ROOM * quota
        # A member raises the alarm at its quota, so its size before is a lower limit for that.
        return member.id not in self._plan.alarmed or 0 < (member.size_after or 0) <= _ROOM * (member.size or 0)
