"""Plans to stop deletions in progress, by writes into etcd.

A volume or claim gets its live value without the mark of the deletion. Any other object gets its stored value.
"""

from dataclasses import field, replace

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._commands.put_back import PutBackPlan
from dcos_etcd._commands.revert.cases import DISKS, Case
from dcos_etcd._commands.revert.fields import uid
from dcos_etcd._commands.revert.judge import is_doomed_by
from dcos_etcd._commands.revert.keys import plan_keys
from dcos_etcd._commands.revert.request import Request, run_core
from dcos_etcd.exceptions import EtcdError, ObjectDecodeError
from dcos_etcd.kubernetes._field import Field
from dcos_etcd.kubernetes._resources import Object
lazy from dcos_etcd._commands.revert.casebook import Casebook


@model(kw_only=False)
class Rescue:
    """The deletions that can be stopped.

    Attributes:
        plan: The writes for `cases`, or `None` if there are none.
        obstacle: Why no deletion can be stopped.
        lacks_etcd: The objects that a run with access to etcd would try to rescue.
        outdated: The volumes and claims whose live value can't be edited, and whose stored one has another spec,
            or is being deleted too.
    """

    plan: PutBackPlan | None = None
    cases: set[Case] = field(default_factory=set)
    obstacle: str = ""
    lacks_etcd: set[Case] = field(default_factory=set)
    outdated: set[Case] = field(default_factory=set)


def plan_rescue(
    span: _core.Span, request: Request, book: Casebook, caller: Caller, dying: dict[Case, Object]
) -> Rescue:
    """Plan to stop the deletions of objects, each with its live version."""
    return _plan(span, request, caller, {case: dying[case] for case in _choose(book, dying)})


def _choose(book: Casebook, dying: dict[Case, Object]) -> list[Case]:
    """A pod has lost its containers, and the garbage collector would again delete an object whose owner is gone.

    An object with another UID is a successor of the stored one, and its deletion may be meant.
    """
    written = {case: live if case.resource.name in DISKS else case.read(case.old) for case, live in dying.items()}
    owners = {case: list(Field(version)["metadata.ownerReferences"]) for case, version in written.items()}
    gone: set[str] = set()
    if any(owners.values()):
        keys = {one.key for one in dying}
        gone = {uid(one.read(one.old)) for one in book.cases if not one.new and one.key not in keys}
    return [
        case
        for case, live in dying.items()
        if case.resource.name != "pods"
        and uid(live) == uid(case.read(case.old))
        and not any(one["uid"].text in gone or is_doomed_by(case, one) for one in owners[case])
    ]


def _plan(span: _core.Span, request: Request, caller: Caller, chosen: dict[Case, Object]) -> Rescue:
    if not chosen:
        return Rescue()
    wanted = [(case.key, case.revision, int(live["metadata"]["resourceVersion"])) for case, live in chosen.items()]
    try:
        plan, steps, *_ = plan_keys(span, request, caller, wanted)
        outdated = _find_outdated(caller, plan, [case for case in chosen if case.resource.name in DISKS])
    except (EtcdError, OSError) as error:
        way = f"With access to etcd ({option('endpoints')}), revert stops the deletion instead"
        return Rescue(obstacle=f"{way}, but {getattr(error, 'message', error)}", lacks_etcd=set(chosen))
    if outdated:
        rest = _plan(span, request, caller, {case: live for case, live in chosen.items() if case not in outdated})
        return replace(rest, outdated=rest.outdated | outdated)
    if plan.refusals:
        return Rescue(obstacle=f"The deletion can't be stopped: {steps[0].detail}")
    return Rescue(plan, set(chosen))


def _find_outdated(caller: Caller, plan: PutBackPlan, disks: list[Case]) -> set[Case]:
    """Return those whose spec the plan would or may change, or whose deletion it would not end."""
    if not disks:
        return set()
    live, written = map(dict, run_core(plan._core.read_values(), caller))

    def is_safe(case: Case) -> bool:
        if case.key not in live or case.key not in written:
            return not case.was_terminating  # its stored value can equal the live one, with the mark
        try:
            now, afterwards = (Field(case.read((side[case.key], 0))) for side in (live, written))
        except ObjectDecodeError:
            return False
        return now["spec"].value == afterwards["spec"].value and not afterwards["metadata.deletionTimestamp"]

    return {case for case in disks if not is_safe(case)}
