"""Words what was found about the cause of a failure for which the judge has no repair."""

lazy from dcos_etcd._cluster.advice.situation import Situation
lazy from dcos_etcd._cluster.judge.evidence import Evidence


def describe_causes(situation: Situation, member: Evidence) -> str:
    """Return the clues of all members, because one slow or outdated member can stall the others."""
    places: dict[str, list[str]] = {}
    for other in situation.verdict.members:
        for clue in other.clues:
            places.setdefault(clue.advice, []).append(f"on {other.name}, {clue.evidence}")
    text = "".join(f"A likely cause: {'; '.join(found)}. {advice} " for advice, found in places.items())
    text += describe_newer_files(situation)
    if member.is_running and member.refusals:
        text += "Check the network and the firewall for the connections that fail. "
    return text if text or member.has_logged else "The cause is unknown. "


def describe_newer_files(situation: Situation) -> str:
    outdated = (member for member in situation.verdict.members if member.newer_files)
    files = "; ".join(f"{', '.join(member.newer_files)} on {member.name}" for member in outdated)
    return files and (
        f"These files have changed since etcd was started: {files}. etcd reads its settings and its CA only at its "
        "start. If the changes are right and keep the data directory, restart etcd there, one member at a time. "
    )


def describe_checks(member: Evidence) -> str:
    return "Its data has passed its checks" if member.database == "whole" else "No corruption was found in its data"
