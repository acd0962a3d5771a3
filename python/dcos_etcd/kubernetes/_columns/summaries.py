"""The cells that are computed from several fields, for all built-in kinds except pods."""

import re

from dcos_etcd.kubernetes._columns.column import NONE, UNKNOWN, UNSET, Row, format_duration, join, shorten
from dcos_etcd.kubernetes._field import Field

_ACCESS_MODES = {"ReadWriteOnce": "RWO", "ReadOnlyMany": "ROX", "ReadWriteMany": "RWX", "ReadWriteOncePod": "RWOP"}


def ready_replicas(owner: Row) -> str:
    return f"{owner['status.readyReplicas'].number}/{owner['spec.replicas'].number}"


def job_status(job: Row) -> str:
    ended = [name for name in ("Complete", "Failed") if job.has_condition(name)]
    deleted = ["Terminating"] if job["metadata.deletionTimestamp"] else []
    other = [name for name in ("Suspended", "FailureTarget", "SuccessCriteriaMet") if job.has_condition(name)]
    return (ended or deleted or other or ["Running"])[0]


def job_completions(job: Row) -> str:
    succeeded, parallelism = job["status.succeeded"].number, job["spec.parallelism"].number
    if job["spec.completions"].is_set:
        return f"{succeeded}/{job['spec.completions'].number}"
    return f"{succeeded}/1 of {parallelism}" if parallelism > 1 else f"{succeeded}/1"


def job_duration(job: Row) -> str:
    start, end = job["status.startTime"].time, job["status.completionTime"].time
    if start is None:
        return ""
    return format_duration((end - start).total_seconds()) if end else job.since(job["status.startTime"])


def last_schedule(cron_job: Row) -> str:
    time = cron_job["status.lastScheduleTime"]
    return cron_job.age(time) if time else NONE


def controller(found: Row) -> str:
    owner = found["metadata.ownerReferences"].find("controller", "true")
    group = owner["apiVersion"].text.rpartition("/")[0]
    return f"{owner['kind'].text.lower()}{group and '.'}{group}/{owner['name'].text}" if owner else NONE


def balancer_addresses(found: Row) -> list[str]:
    return sorted({one["ip"].text or one["hostname"].text for one in found["status.loadBalancer.ingress"]} - {""})


def external_ips(service: Row) -> str:
    kind, addresses = service["spec.type"].text, service["spec.externalIPs"].texts()
    if kind == "ExternalName":
        return service["spec.externalName"].text
    if kind == "LoadBalancer":
        return join([*balancer_addresses(service), *addresses], "<pending>")
    return join(addresses)


def service_ports(service: Row) -> str:
    return join(
        ":".join(filter(None, (port["port"].text, port["nodePort"].text))) + f"/{port['protocol'].text}"
        for port in service["spec.ports"]
    )


def endpoints(found: Row) -> str:
    listed: list[str] = []
    for subset in found["subsets"]:
        hosts, ports = subset["addresses"].texts("ip"), subset["ports"].texts("port")
        with_ports = [f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for port in ports for host in hosts]
        listed += with_ports or hosts
    return shorten(listed, "" if found["subsets"] else NONE)


def slice_ports(found: Row) -> str:
    return shorten([port["port"].text or port["name"].text or "*" for port in found["ports"]], UNSET)


def slice_endpoints(found: Row) -> str:
    return shorten([address for one in found["endpoints"] for address in one["addresses"].texts()], UNSET)


def ingress_hosts(ingress: Row) -> str:
    hosts = ingress["spec.rules"].texts("host")
    named = [position for position, host in enumerate(hosts) if host][:3]
    # kubectl also counts the rules without a host.
    has_more = len(named) == 3 and named[-1] + 1 < len(hosts)  # noqa: PLR2004
    return join((hosts[position] for position in named), "*") + (f" + {len(hosts) - 3} more..." if has_more else "")


def ingress_parameters(found: Row) -> str:
    target = found["spec.parameters"]
    kind = ".".join(filter(None, (target["kind"].text, target["apiGroup"].text)))
    return f"{kind}/{target['name'].text}" if target else NONE


def ip_parent(address: Row) -> str:
    parent = address["spec.parentRef"]
    resource = ".".join(filter(None, (parent["resource"].text, parent["group"].text))).lower()
    return join_path(resource, parent["namespace"].text, parent["name"].text) or NONE


def node_status(node: Row) -> str:
    state = "Unknown"
    if node["status.conditions"].find("type", "Ready"):
        state = "Ready" if node.has_condition("Ready") else "NotReady"
    return f"{state},SchedulingDisabled" if node["spec.unschedulable"] else state


def node_roles(node: Row) -> str:
    labels, prefix = node["metadata.labels"].mapping, "node-role.kubernetes.io/"
    roles = {key.removeprefix(prefix) for key in labels if key.startswith(prefix)}
    return join(sorted({*roles, labels.get("kubernetes.io/role", "")} - {""}))


def node_address(node: Row, kind: str) -> str:
    return node["status.addresses"].find("type", kind)["address"].text or NONE


def access_modes(modes: Field) -> str:
    return ",".join(short for mode, short in _ACCESS_MODES.items() if mode in modes.texts())


def volume_status(found: Row) -> str:
    return "Terminating" if found["metadata.deletionTimestamp"] else found["status.phase"].text


def storage_class(found: Row) -> str:
    annotations = found["metadata.annotations"].mapping
    return annotations.get("volume.beta.kubernetes.io/storage-class", found["spec.storageClassName"].text)


def claim_capacity(claim: Row) -> str:
    return (claim["status.capacity.storage"].text or "0") if claim["spec.volumeName"] else ""


def class_name(found: Row) -> str:
    annotations = found["metadata.annotations"].mapping
    marks = (annotations.get(f"storageclass.{beta}kubernetes.io/is-default-class") for beta in ("", "beta."))
    return found["metadata.name"].text + (" (default)" if "true" in marks else "")


def quota(found: Row, *, of_limits: bool) -> str:
    used = found["status.used"].mapping
    return ", ".join(
        f"{name}: {used.get(name, '0')}/{hard}"
        for name, hard in found["status.hard"].mapping.items()
        if name.startswith("limits.") == of_limits
    )


def subjects(binding: Row, kind: str) -> str:
    chosen = (one for one in binding["subjects"] if one["kind"].text == kind)
    return ", ".join(join_path(one["namespace"].text, one["name"].text) for one in chosen)


def signing_state(request: Row) -> str:
    conditions = request["status.conditions"].texts("type")
    decision = next((name for name in ("Denied", "Approved") if name in conditions), "Pending")
    return (
        decision + (",Failed" if "Failed" in conditions else "") + (",Issued" if request["status.certificate"] else "")
    )


def signing_duration(request: Row) -> str:
    seconds = request["spec.expirationSeconds"]
    return format_duration(seconds.number) if seconds.is_set else NONE


def availability(service: Row) -> str:
    condition = service["status.conditions"].find("type", "Available")
    state, reason = condition["status"].text or "Unknown", condition["reason"].text
    return f"{state} ({reason})" if reason and state != "True" else state


def policy_parameters(binding: Row) -> str:
    target = binding["spec.paramRef"]
    return f"{target['namespace'].text or '*'}/{target['name'].text}" if target["name"] else UNSET


def device_claim_state(claim: Row) -> str:
    states = {
        "deleted": claim["metadata.deletionTimestamp"].is_set,
        "allocated": claim["status.allocation"].is_set,
        "reserved": bool(claim["status.reservedFor"]),
    }
    return join((name for name, applies in states.items() if applies), "pending")


def scaling_targets(scaler: Row) -> str:
    """Return the current and the target value of the first two metrics of an autoscaler."""
    if scaler["apiVersion"].text == "autoscaling/v1":
        now, goal = scaler["status.currentCPUUtilizationPercentage"], scaler["spec.targetCPUUtilizationPercentage"]
        return f"cpu: {f'{now.text}%' if now.is_set else UNKNOWN}/{goal.text}%" if goal else UNKNOWN
    states = iter(scaler["status.currentMetrics"])
    targets = [_scaling_target(metric, next(states, Field(None))) for metric in scaler["spec.metrics"]]
    shown, more = targets[:2], targets[2:]
    return (", ".join(shown) or NONE) + (f" + {len(more)} more..." if more else "")


def _scaling_target(metric: Field, state: Field) -> str:
    source = re.sub("^.", lambda first: first[0].lower(), metric["type"].text)
    target, current = metric[source]["target"], state[source]["current"]
    measure = next((name for name in ("averageValue", "averageUtilization") if target[name].is_set), "value")
    unit = "%" if measure == "averageUtilization" else ""
    values = f"{current[measure].text + unit if current[measure].is_set else UNKNOWN}/{target[measure].text}{unit}"
    if source in ("resource", "containerResource"):
        return f"{metric[source]['name'].text}: {values}"
    return f"{values} (avg)" if measure == "averageValue" and source != "pods" else values


# An Event has other names for its fields in the group events.k8s.io, so these functions try both.


def first_seen(event: Row) -> str:
    return event.age(event["firstTimestamp"], event["deprecatedFirstTimestamp"], event["eventTime"])


def last_seen(event: Row) -> str:
    time = event["series.lastObservedTime"] or event["lastTimestamp"] or event["deprecatedLastTimestamp"]
    return event.age(time) if time else first_seen(event)


def event_count(event: Row) -> int:
    return (event["series.count"] or event["count"] or event["deprecatedCount"]).number or 1


def event_subject(event: Row) -> Field:
    return event["involvedObject"] or event["regarding"]


def event_object(event: Row) -> str:
    subject = event_subject(event)
    return join_path(subject["kind"].text.lower(), subject["name"].text)


def event_source(event: Row) -> str:
    source = event["source"] or event["deprecatedSource"]
    program = source["component"] or event["reportingComponent"] or event["reportingController"]
    instance = source["host"] or event["reportingInstance"]
    return f"{program.text}, {instance.text}" if instance else program.text


def join_path(*parts: str) -> str:
    return "/".join(filter(None, parts))
