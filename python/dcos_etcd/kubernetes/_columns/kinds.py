"""The columns of each built-in kind, as in Kubernetes 1.34."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from dcos_etcd.kubernetes._columns import pods, summaries
from dcos_etcd.kubernetes._columns.column import (
    AGE,
    NAME,
    NONE,
    UNKNOWN,
    UNSET,
    Column,
    count,
    flag,
    join,
    labels,
    number,
    selector,
    text,
    wide,
)


def _containers(template: str = "spec.template") -> list[Column]:
    path = f"{template}.spec.containers"
    return [
        Column("Containers", lambda row: join(row[path].texts("name"), "")),
        Column("Images", lambda row: join(row[path].texts("image"), "")),
    ]


def _path(name: str, *paths: str, default: str = "") -> Column:
    return Column(name, lambda row: summaries.join_path(*(row[path].text for path in paths)) or default)


_TEMPLATE = wide(*_containers(), selector("Selector", "spec.selector"))
_REPLICAS = (
    number("Desired", "spec.replicas"), number("Current", "status.replicas"), number("Ready", "status.readyReplicas")
)  # fmt: skip
_CREATED = (NAME, replace(text("Created At", "metadata.creationTimestamp", UNKNOWN), type="date"))
_WEBHOOKS = (NAME, count("Webhooks", "webhooks"), AGE)
_CLASSES = (
    Column("StorageClass", summaries.storage_class),
    text("VolumeAttributesClass", "spec.volumeAttributesClassName", UNSET),
)
_VOLUME_MODE = wide(text("VolumeMode", "spec.volumeMode", UNSET))
_QUEUING = "spec.limited.limitResponse.queuing"
_BINDING = (
    NAME,
    _path("Role", "roleRef.kind", "roleRef.name"),
    AGE,
    *wide(
        *(Column(f"{kind}s", partial(summaries.subjects, kind=kind)) for kind in ("User", "Group", "ServiceAccount"))
    ),
)
_EVENT = (
    Column("Last Seen", summaries.last_seen),
    text("Type", "type"),
    text("Reason", "reason"),
    Column("Object", summaries.event_object),
    *wide(Column("Subobject", lambda row: summaries.event_subject(row)["fieldPath"].text)),
    *wide(Column("Source", summaries.event_source)),
    Column("Message", lambda row: (row["message"] or row["note"]).text.strip()),
    *wide(Column("First Seen", summaries.first_seen), Column("Count", summaries.event_count, "integer"), NAME),
)

KINDS: dict[tuple[str, str], Sequence[Column]] = {
    ("", "ConfigMap"): (NAME, count("Data", "data", "binaryData"), AGE),
    ("", "Endpoints"): (NAME, Column("Endpoints", summaries.endpoints), AGE),
    ("", "Event"): _EVENT,
    ("", "LimitRange"): _CREATED,
    ("", "Namespace"): (NAME, text("Status", "status.phase"), AGE),
    ("", "Node"): (
        NAME,
        Column("Status", summaries.node_status),
        Column("Roles", summaries.node_roles),
        AGE,
        text("Version", "status.nodeInfo.kubeletVersion"),
        *wide(
            Column("Internal-IP", partial(summaries.node_address, kind="InternalIP")),
            Column("External-IP", partial(summaries.node_address, kind="ExternalIP")),
            text("OS-Image", "status.nodeInfo.osImage", UNKNOWN),
            text("Kernel-Version", "status.nodeInfo.kernelVersion", UNKNOWN),
            text("Container-Runtime", "status.nodeInfo.containerRuntimeVersion", UNKNOWN),
        ),
    ),
    ("", "PersistentVolume"): (
        NAME,
        text("Capacity", "spec.capacity.storage", "0"),
        Column("Access Modes", lambda row: summaries.access_modes(row["spec.accessModes"])),
        text("Reclaim Policy", "spec.persistentVolumeReclaimPolicy"),
        Column("Status", summaries.volume_status),
        _path("Claim", "spec.claimRef.namespace", "spec.claimRef.name"),
        *_CLASSES,
        text("Reason", "status.reason"),
        AGE,
        *_VOLUME_MODE,
    ),
    ("", "PersistentVolumeClaim"): (
        NAME,
        Column("Status", summaries.volume_status),
        text("Volume", "spec.volumeName"),
        Column("Capacity", summaries.claim_capacity),
        Column("Access Modes", lambda row: summaries.access_modes(row["status.accessModes"])),
        *_CLASSES,
        AGE,
        *_VOLUME_MODE,
    ),
    ("", "Pod"): (
        NAME,
        Column("Ready", pods.ready),
        Column("Status", pods.status),
        Column("Restarts", pods.restarts),
        AGE,
        *wide(
            text("IP", "status.podIP", NONE),
            text("Node", "spec.nodeName", NONE),
            text("Nominated Node", "status.nominatedNodeName", NONE),
            Column("Readiness Gates", pods.gates),
        ),
    ),
    ("", "PodTemplate"): (NAME, *_containers("template"), labels("Pod Labels", "template.metadata.labels")),
    ("", "ReplicationController"): (NAME, *_REPLICAS, AGE, *wide(*_containers(), labels("Selector", "spec.selector"))),
    ("", "ResourceQuota"): (
        NAME,
        Column("Request", partial(summaries.quota, of_limits=False)),
        Column("Limit", partial(summaries.quota, of_limits=True)),
        AGE,
    ),
    ("", "Secret"): (NAME, text("Type", "type"), count("Data", "data"), AGE),
    ("", "Service"): (
        NAME,
        text("Type", "spec.type"),
        text("Cluster-IP", "spec.clusterIP", NONE),
        Column("External-IP", summaries.external_ips),
        Column("Port(s)", summaries.service_ports),
        AGE,
        *wide(labels("Selector", "spec.selector")),
    ),
    ("", "ServiceAccount"): (NAME, count("Secrets", "secrets"), AGE),
    ("admissionregistration.k8s.io", "MutatingWebhookConfiguration"): _WEBHOOKS,
    ("admissionregistration.k8s.io", "ValidatingAdmissionPolicy"): (
        NAME,
        count("Validations", "spec.validations"),
        _path("ParamKind", "spec.paramKind.apiVersion", "spec.paramKind.kind", default=UNSET),
        AGE,
    ),
    ("admissionregistration.k8s.io", "ValidatingAdmissionPolicyBinding"): (
        NAME,
        text("PolicyName", "spec.policyName"),
        Column("ParamRef", summaries.policy_parameters),
        AGE,
    ),
    ("admissionregistration.k8s.io", "ValidatingWebhookConfiguration"): _WEBHOOKS,
    ("apiextensions.k8s.io", "CustomResourceDefinition"): _CREATED,
    ("apiregistration.k8s.io", "APIService"): (
        NAME,
        _path("Service", "spec.service.namespace", "spec.service.name", default="Local"),
        Column("Available", summaries.availability),
        AGE,
    ),
    ("apps", "ControllerRevision"): (
        NAME,
        Column("Controller", summaries.controller),
        number("Revision", "revision"),
        AGE,
    ),
    ("apps", "DaemonSet"): (
        NAME,
        number("Desired", "status.desiredNumberScheduled"),
        number("Current", "status.currentNumberScheduled"),
        number("Ready", "status.numberReady"),
        number("Up-to-date", "status.updatedNumberScheduled"),
        number("Available", "status.numberAvailable"),
        labels("Node Selector", "spec.template.spec.nodeSelector"),
        AGE,
        *_TEMPLATE,
    ),
    ("apps", "Deployment"): (
        NAME,
        Column("Ready", summaries.ready_replicas),
        number("Up-to-date", "status.updatedReplicas"),
        number("Available", "status.availableReplicas"),
        AGE,
        *_TEMPLATE,
    ),
    ("apps", "ReplicaSet"): (NAME, *_REPLICAS, AGE, *_TEMPLATE),
    ("apps", "StatefulSet"): (NAME, Column("Ready", summaries.ready_replicas), AGE, *wide(*_containers())),
    ("autoscaling", "HorizontalPodAutoscaler"): (
        NAME,
        _path("Reference", "spec.scaleTargetRef.kind", "spec.scaleTargetRef.name"),
        Column("Targets", summaries.scaling_targets),
        text("MinPods", "spec.minReplicas", UNSET),
        number("MaxPods", "spec.maxReplicas"),
        number("Replicas", "status.currentReplicas"),
        AGE,
    ),
    ("batch", "CronJob"): (
        NAME,
        text("Schedule", "spec.schedule"),
        text("Timezone", "spec.timeZone", NONE),
        Column("Suspend", lambda row: row["spec.suspend"].text.title() or UNSET),
        count("Active", "status.active"),
        Column("Last Schedule", summaries.last_schedule),
        AGE,
        *wide(*_containers("spec.jobTemplate.spec.template"), selector("Selector", "spec.jobTemplate.spec.selector")),
    ),
    ("batch", "Job"): (
        NAME,
        Column("Status", summaries.job_status),
        Column("Completions", summaries.job_completions),
        Column("Duration", summaries.job_duration),
        AGE,
        *_TEMPLATE,
    ),
    ("certificates.k8s.io", "CertificateSigningRequest"): (
        NAME,
        AGE,
        text("SignerName", "spec.signerName", NONE),
        text("Requestor", "spec.username"),
        Column("RequestedDuration", summaries.signing_duration),
        Column("Condition", summaries.signing_state),
    ),
    ("coordination.k8s.io", "Lease"): (NAME, text("Holder", "spec.holderIdentity"), AGE),
    ("discovery.k8s.io", "EndpointSlice"): (
        NAME,
        text("AddressType", "addressType"),
        Column("Ports", summaries.slice_ports),
        Column("Endpoints", summaries.slice_endpoints),
        AGE,
    ),
    ("events.k8s.io", "Event"): _EVENT,
    ("flowcontrol.apiserver.k8s.io", "FlowSchema"): (
        NAME,
        text("PriorityLevel", "spec.priorityLevelConfiguration.name"),
        number("MatchingPrecedence", "spec.matchingPrecedence"),
        text("DistinguisherMethod", "spec.distinguisherMethod.type", NONE),
        AGE,
        Column("MissingPL", lambda row: row["status.conditions"].find("type", "Dangling")["status"].text or "?"),
    ),
    ("flowcontrol.apiserver.k8s.io", "PriorityLevelConfiguration"): (
        NAME,
        text("Type", "spec.type"),
        text("NominalConcurrencyShares", "spec.limited.nominalConcurrencyShares", NONE),
        text("Queues", f"{_QUEUING}.queues", NONE),
        text("HandSize", f"{_QUEUING}.handSize", NONE),
        text("QueueLengthLimit", f"{_QUEUING}.queueLengthLimit", NONE),
        AGE,
    ),
    ("networking.k8s.io", "IPAddress"): (NAME, Column("ParentRef", summaries.ip_parent)),
    ("networking.k8s.io", "Ingress"): (
        NAME,
        text("Class", "spec.ingressClassName", NONE),
        Column("Hosts", summaries.ingress_hosts),
        Column("Address", lambda row: join(summaries.balancer_addresses(row), "")),
        Column("Ports", lambda row: "80, 443" if row["spec.tls"] else "80"),
        AGE,
    ),
    ("networking.k8s.io", "IngressClass"): (
        NAME,
        text("Controller", "spec.controller"),
        Column("Parameters", summaries.ingress_parameters),
        AGE,
    ),
    ("networking.k8s.io", "NetworkPolicy"): (NAME, selector("Pod-Selector", "spec.podSelector"), AGE),
    ("networking.k8s.io", "ServiceCIDR"): (NAME, Column("CIDRs", lambda row: join(row["spec.cidrs"].texts())), AGE),
    ("node.k8s.io", "RuntimeClass"): (NAME, text("Handler", "handler"), AGE),
    ("policy", "PodDisruptionBudget"): (
        NAME,
        text("Min Available", "spec.minAvailable", "N/A"),
        text("Max Unavailable", "spec.maxUnavailable", "N/A"),
        number("Allowed Disruptions", "status.disruptionsAllowed"),
        AGE,
    ),
    ("rbac.authorization.k8s.io", "ClusterRole"): _CREATED,
    ("rbac.authorization.k8s.io", "ClusterRoleBinding"): _BINDING,
    ("rbac.authorization.k8s.io", "Role"): _CREATED,
    ("rbac.authorization.k8s.io", "RoleBinding"): _BINDING,
    ("resource.k8s.io", "ResourceClaim"): (NAME, Column("State", summaries.device_claim_state), AGE),
    ("resource.k8s.io", "ResourceSlice"): (
        NAME,
        text("Node", "spec.nodeName"),
        text("Driver", "spec.driver"),
        text("Pool", "spec.pool.name"),
        AGE,
    ),
    ("scheduling.k8s.io", "PriorityClass"): (
        NAME,
        number("Value", "value"),
        flag("Global-Default", "globalDefault"),
        AGE,
        text("PreemptionPolicy", "preemptionPolicy"),
    ),
    ("storage.k8s.io", "CSIDriver"): (
        NAME,
        flag("AttachRequired", "spec.attachRequired"),
        flag("PodInfoOnMount", "spec.podInfoOnMount"),
        flag("StorageCapacity", "spec.storageCapacity"),
        Column("TokenRequests", lambda row: join(row["spec.tokenRequests"].texts("audience"), UNSET)),
        flag("RequiresRepublish", "spec.requiresRepublish"),
        Column("Modes", lambda row: join(row["spec.volumeLifecycleModes"].texts())),
        AGE,
    ),
    ("storage.k8s.io", "CSINode"): (NAME, count("Drivers", "spec.drivers"), AGE),
    ("storage.k8s.io", "CSIStorageCapacity"): _CREATED,
    ("storage.k8s.io", "StorageClass"): (
        replace(NAME, read=summaries.class_name),
        text("Provisioner", "provisioner"),
        text("ReclaimPolicy", "reclaimPolicy", "Delete"),
        text("VolumeBindingMode", "volumeBindingMode", "Immediate"),
        flag("AllowVolumeExpansion", "allowVolumeExpansion"),
        AGE,
    ),
    ("storage.k8s.io", "VolumeAttachment"): (
        NAME,
        text("Attacher", "spec.attacher"),
        text("PV", "spec.source.persistentVolumeName"),
        text("Node", "spec.nodeName"),
        flag("Attached", "status.attached"),
        AGE,
    ),
    ("storage.k8s.io", "VolumeAttributesClass"): (NAME, text("DriverName", "driverName"), AGE),
}
"""The columns by group and kind. Other kinds have a name and an age."""
