"""Words the conditions of steps that are right only if a unit or a host is still meant to be in use."""

from dcos_etcd._base.output.commands import PROGRAM, Command
from dcos_etcd._cluster.advice.situation import Situation, label
from dcos_etcd._cluster.judge import copies
from dcos_etcd.models.advice import Advice, condition, in_shell, join
lazy from dcos_etcd._cluster.judge.verdict import Step


def ask_about_units(situation: Situation, step: Step) -> Advice:
    """Return the condition of a step that would bring back a disabled unit, whose old data clients would then get."""
    for member, controls in situation.controls.items():
        is_affected = step.problem.member is member or not situation.verdict.serving
        if controls.successor and is_affected:
            command = Command(PROGRAM, "diagnostic", "--unit", controls.successor)
            return join(
                f"On {label([member])}, {controls.unit} is disabled, and {controls.successor} is enabled and runs.",
                condition(f"Only if {controls.unit} was retired"),
                "Keep it stopped, and remove its unit file. Examine its successor on that host:",
                in_shell(command),
                condition(f"Only if {controls.unit} is still in use"),
            )
    return ()


def ask_about_strangers(situation: Situation, step: Step) -> Advice:
    """Return the condition of a step that would stop or overwrite a host which may serve another application now."""
    verdict = situation.verdict
    if step.action in ("recover", "salvage"):
        affected = verdict.members
    elif step.action in ("replace", "stop") and step.member:
        affected = [step.member]
    else:
        return ()
    kept = next(iter(verdict.serving), verdict.survivor)
    strangers = [member for member in affected if kept and member.has_keys and copies.are_strangers(member, kept)]
    if not strangers:
        return ()
    who = label(strangers)
    left_out = (*(member for member in verdict.members if member.is_gone), *strangers)
    command = situation.diagnose_all(without=left_out)
    return join(
        f"{who} and the cluster of {label([kept])} do not list each other.",
        condition(f"Only if {who} has left on purpose"),
        "Keep its data, and remove it from initial-cluster on the other hosts. Until then, leave it out:",
        in_shell(command),
        condition(f"Only if {who} belongs to this cluster"),
    )
