"""The cells of a pod that sum up its containers."""

from dcos_etcd.kubernetes._columns.column import NONE, Row
from dcos_etcd.kubernetes._field import Field


def ready(pod: Row) -> str:
    """Count the ready containers. Sidecars count too: these are init containers that keep running."""
    sidecars = _sidecars(pod)
    started = [one for one in _reached(pod) if one["name"].text in sidecars and one["started"]] if sidecars else []
    running = [one for one in pod["status.containerStatuses"] if one["state.running"].is_set]
    counted = [*started, *running] if _is_initialized(pod) else started
    return f"{sum(bool(one['ready']) for one in counted)}/{len(pod['spec.containers']) + len(sidecars)}"


def status(pod: Row) -> str:
    """Return the most specific state: of the deletion, of a container, of an init container, or else of the pod."""
    phase, reason = pod["status.phase"].text, pod["status.reason"].text
    if pod["metadata.deletionTimestamp"]:
        if reason == "NodeLost":
            return "Unknown"
        if phase not in ("Succeeded", "Failed"):
            return "Terminating"
    # A pod with the states of containers has been scheduled.
    is_waiting = not pod["status.containerStatuses"]
    if is_waiting and pod["status.conditions"].find("type", "PodScheduled")["reason"].text == "SchedulingGated":
        reason = "SchedulingGated"
    return (_is_initialized(pod) and _container_status(pod)) or _init_status(pod) or reason or phase


def restarts(pod: Row) -> str:
    """Count the restarts of the containers and sidecars, or of the init containers while these run."""
    if _is_initialized(pod):
        sidecars = _sidecars(pod)
        counted = [one for one in _reached(pod) if one["name"].text in sidecars] if sidecars else []
        counted += pod["status.containerStatuses"]
    else:
        counted = _reached(pod)
    total = sum(one["restartCount"].number for one in counted)
    if not total:
        return "0"
    ends = {end.time: end for one in counted if (end := one["lastState.terminated.finishedAt"]).time}
    return f"{total} ({pod.ago(ends[max(filter(None, ends))])})" if ends else str(total)


def gates(pod: Row) -> str:
    names = pod["spec.readinessGates"].texts("conditionType")
    return f"{sum(map(pod.has_condition, names))}/{len(names)}" if names else NONE


def _sidecars(pod: Field) -> set[str]:
    return {one["name"].text for one in pod["spec.initContainers"] if one["restartPolicy"].text == "Always"}


def _blocking(pod: Field) -> int | None:
    """Return the position of the init container that the pod waits for."""
    states = pod["status.initContainerStatuses"]
    if not states.is_set:
        return None
    for position, one in enumerate(states):
        has_succeeded = one["state.terminated"].is_set and not one["state.terminated.exitCode"]
        if not has_succeeded and not (one["started"] and one["name"].text in _sidecars(pod)):
            return position
    return None


def _reached(pod: Field) -> list[Field]:
    """Return the states of the init containers, up to the one that the pod waits for."""
    position = _blocking(pod)
    return list(pod["status.initContainerStatuses"])[: None if position is None else position + 1]


def _is_initialized(pod: Field) -> bool:
    return _blocking(pod) is None or pod.has_condition("Initialized")


def _init_status(pod: Field) -> str:
    position = _blocking(pod)
    if position is None:
        return ""
    state = _reached(pod)[-1]["state"]
    reason = _exit_reason(state) or state["waiting.reason"].text
    return (
        f"Init:{position}/{len(pod['spec.initContainers'])}" if reason in ("", "PodInitializing") else f"Init:{reason}"
    )


def _container_status(pod: Field) -> str:
    containers = list(pod["status.containerStatuses"])
    reasons = (one["state.waiting.reason"].text or _exit_reason(one["state"]) for one in containers)
    reason = next(filter(None, reasons), "")
    if reason == "Completed" and any(one["ready"] and one["state.running"].is_set for one in containers):
        return "Running" if pod.has_condition("Ready") else "NotReady"
    return reason


def _exit_reason(state: Field) -> str:
    end = state["terminated"]
    if not end.is_set:
        return ""
    return end["reason"].text or (
        f"Signal:{end['signal'].number}" if end["signal"] else f"ExitCode:{end['exitCode'].number}"
    )
