"""The learners of the old cluster. A restore can only make voters, and a standby that votes can cost the quorum."""

from collections.abc import Iterable, Iterator, Mapping

from dcos_etcd._base.output.commands import Command
from dcos_etcd._cluster.recover import calls
from dcos_etcd._machine.journal import SIDE_PREFIX, Learner, Recovery, side_root
from dcos_etcd.models import Member
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._cluster.recover.run import Run


def locate(listed: Iterable[Member], surveys: Mapping[str, Survey]) -> tuple[Learner, ...]:
    """Return the learners that are left out. If no host has a voter, those on the hosts become the new cluster."""
    hosts = {member: next((host for host, one in surveys.items() if one.holds(member)), None) for member in listed}
    if set(surveys) <= set(hosts.values()):
        hosts = {member: host for member, host in hosts.items() if host is None}
    return tuple(
        Learner(
            name=member.name or member.id,
            peer_urls=member.peer_urls,
            host=host,
            setup=surveys[host].setup if host else None,
            cluster_id=surveys[host].cluster_id if host else None,
        )
        for member, host in hosts.items()
    )


def retire(run: Run) -> dict[str, str]:
    """Stop the learners, and move their data aside. Returns the failures, by host."""
    learners = {learner.host: learner for learner in run.recovery.learners if learner.host}
    with run.fleet.caller.shield():
        return run.fleet.attempt(
            learners,
            lambda host: host.call(calls.retire, learner=learners[host.name], recovery_id=run.recovery.id),
            is_optional=True,
        )[1]


def warn_about_vote(member: Member) -> str:
    return (
        f"{member.name or member.id} is a learner in the backup, and gets a vote because it is among the hosts. If it "
        "is a standby, recover without it, and add it again afterwards"
    )


def warn_about_retired(recovery: Recovery) -> Iterator[str]:
    """For the plan of an undo, which reaches only the voters."""
    for learner in recovery.learners:
        yield f"an undo does not bring back the learner {learner.name}, if the recovery has stopped it"


def describe(recovery: Recovery, failures: Mapping[str, str]) -> Iterator[str]:
    """Say what becomes of each learner, and how to add it again."""
    for learner in recovery.learners:
        if learner.setup and learner.host not in failures:
            kept = side_root(learner.setup) / f"{SIDE_PREFIX}{recovery.id}"
            state = f"The recovery stops its etcd, and moves its data to {kept}"
        elif recovery.undoes and learner.host is None:
            state = "The undo does not start it, and its etcd must not start with data from before"
        else:
            cause = failures.get(learner.host or "", "it was not reached")
            state = f"It serves outdated keys if it runs ({cause}), so stop its etcd, and move its data away"
        add = Command("etcdctl", "member", "add", learner.name, "--learner", "--peer-urls", ",".join(learner.peer_urls))
        yield (
            f"the learner {learner.name} is left out, because it would get a vote. {state}. To add it again, run "
            f'"{add}" against the new cluster, and start its etcd with the settings that this prints'
        )
