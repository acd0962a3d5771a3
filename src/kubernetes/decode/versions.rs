//! Converts the kinds that the API server stores in a version that it does not serve.
//!
//! After a kind becomes stable, its beta version stays in storage for a downgrade. kubectl can't create such an object.
//! An upgrade rewrites no objects, so a cluster can also have the versions that any earlier Kubernetes has stored.
//!
//! The results are those of `pkg/apis/GROUP/VERSION/conversion.go` in Kubernetes.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::protobuf::is_zero;
use super::table::TABLE;
use super::{Failure, MAX_LEN};
use crate::base::budget::Budget;

/// Stored versions whose objects differ from `v1` only in `apiVersion`, with their kinds.
const SAME_AS_V1: &[(&str, &[&str])] = &[
    (
        "admissionregistration.k8s.io/v1beta1",
        &[
            "MutatingAdmissionPolicy",
            "MutatingAdmissionPolicyBinding",
            "MutatingWebhookConfiguration",
            "ValidatingAdmissionPolicy",
            "ValidatingAdmissionPolicyBinding",
            "ValidatingWebhookConfiguration",
        ],
    ),
    ("apiregistration.k8s.io/v1beta1", &["APIService"]),
    ("batch/v1beta1", &["CronJob"]),
    ("certificates.k8s.io/v1beta1", &["CertificateSigningRequest"]),
    ("coordination.k8s.io/v1beta1", &["Lease"]),
    ("networking.k8s.io/v1beta1", &["IPAddress", "IngressClass", "ServiceCIDR"]),
    ("node.k8s.io/v1beta1", &["RuntimeClass"]),
    ("rbac.authorization.k8s.io/v1beta1", &["ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"]),
    ("resource.k8s.io/v1beta1", &["DeviceClass"]),
    ("resource.k8s.io/v1beta2", &["DeviceClass", "ResourceClaim", "ResourceClaimTemplate", "ResourceSlice"]),
    ("scheduling.k8s.io/v1beta1", &["PriorityClass"]),
    ("storage.k8s.io/v1alpha1", &["CSIStorageCapacity"]),
    (
        "storage.k8s.io/v1beta1",
        &["CSIDriver", "CSINode", "CSIStorageCapacity", "StorageClass", "VolumeAttachment", "VolumeAttributesClass"],
    ),
];

/// The versions of the group `flowcontrol.apiserver.k8s.io` before `v1`.
const FLOW_CONTROL: [&str; 4] = ["v1alpha1", "v1beta1", "v1beta2", "v1beta3"];

type Fields = Map<String, Value>;

/// The names of a cluster's APIService objects, such as `v1.policy`. The API server stores one for each version of a
/// group that it serves.
#[derive(Debug, Default)]
pub(super) struct Served(pub(super) BTreeSet<String>);

impl Served {
    /// Returns whether the cluster serves a stored version, and is too old to have the kind in `v1`.
    fn needs(&self, group: &str, version: &str, kind: &str) -> bool {
        let witness = match kind {
            // Their groups had a `v1` before them. These groups got theirs in the same release as the kinds.
            "Ingress" | "IngressClass" => "certificates.k8s.io",
            "CronJob" => "policy",
            // The names and columns of custom resources are read from `v1`.
            "CustomResourceDefinition" => return false,
            _ => group,
        };
        self.0.contains(&format!("{version}.{group}")) && !self.0.contains(&format!("v1.{witness}"))
    }
}

pub(super) fn convert(object: &mut Fields, served: &Served, budget: &mut Budget) -> Result<(), Failure> {
    let text = |name| object.get(name).and_then(Value::as_str).unwrap_or_default();
    let (stored, kind) = (text("apiVersion"), text("kind"));
    let (group, version) = stored.split_once('/').unwrap_or_default();
    if served.needs(group, version, kind) {
        return Ok(());
    }
    let is_flow_control = group == "flowcontrol.apiserver.k8s.io" && FLOW_CONTROL.contains(&version);
    let stable = format!("{}/v1", if group == "extensions" { "networking.k8s.io" } else { group });
    match (stored, kind) {
        ("apps/v1", "StatefulSet") => {
            name_claim_templates(object);
            return Ok(());
        }
        ("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition") => {
            if let Some(spec) = child(object, &["spec"]) {
                convert_definition(spec, budget)?;
            }
        }
        ("discovery.k8s.io/v1beta1", "EndpointSlice") => items(object.get_mut("endpoints")).for_each(convert_endpoint),
        ("extensions/v1beta1" | "networking.k8s.io/v1beta1", "Ingress") => convert_ingress(object, budget)?,
        ("policy/v1beta1", "PodDisruptionBudget") => convert_budget(object),
        ("resource.k8s.io/v1beta1", "ResourceClaim") => convert_requests(child(object, &["spec", "devices"]), budget)?,
        ("resource.k8s.io/v1beta1", "ResourceClaimTemplate") => {
            convert_requests(child(object, &["spec", "spec", "devices"]), budget)?;
        }
        ("resource.k8s.io/v1beta1", "ResourceSlice") => convert_devices(object),
        (_, "FlowSchema") if is_flow_control => {}
        (_, "PriorityLevelConfiguration") if is_flow_control => convert_priority_level(object),
        _ if SAME_AS_V1.iter().any(|(version, kinds)| *version == stored && kinds.contains(&kind)) => {}
        _ => return Ok(()),
    }
    object.insert("apiVersion".to_owned(), stable.into());
    Ok(())
}

/// Returns whether this is an alpha or beta version of a built-in kind. No current API server has these on by default.
pub(super) fn is_unserved(api_version: &str, kind: &str) -> bool {
    let version = api_version.rsplit('/').next().unwrap_or_default();
    (version.contains("alpha") || version.contains("beta")) && TABLE.find(&format!("{api_version}.{kind}")).is_some()
}

/// An empty selector matches no pod in `v1beta1`, but all pods in `v1`. So each version writes the other meaning as a
/// test for a label that no pod has.
fn convert_budget(object: &mut Fields) {
    const LABEL: &str = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";
    let Some(selector) = child(object, &["spec", "selector"]) else { return };
    let test = |operator| json!([{"key": LABEL, "operator": operator}]);
    selector.retain(|_, part| !is_zero(part));
    if selector.is_empty() {
        selector.insert("matchExpressions".to_owned(), test("Exists"));
    } else if let Some(Value::Array(tests)) = selector.get_mut("matchExpressions") {
        tests.retain(|test| test.get("key").is_none_or(|key| key != LABEL));
        selector.retain(|_, part| !is_zero(part));
    }
}

/// The zone gets a field of its own. The rest of the topology is deprecated, and does not repeat `nodeName`.
fn convert_endpoint(endpoint: &mut Fields) {
    const HOST: &str = "kubernetes.io/hostname";
    let Some(Value::Object(mut topology)) = endpoint.remove("topology") else { return };
    if let Some(zone) = topology.remove("topology.kubernetes.io/zone") {
        endpoint.insert("zone".to_owned(), zone);
    }
    if topology.get(HOST) == endpoint.get("nodeName") {
        topology.remove(HOST);
    }
    if !topology.is_empty() {
        endpoint.insert("deprecatedTopology".to_owned(), topology.into());
    }
}

fn convert_ingress(object: &mut Fields, budget: &mut Budget) -> Result<(), Failure> {
    let Some(spec) = child(object, &["spec"]) else { return Ok(()) };
    rename(spec, "backend", "defaultBackend");
    convert_backend(child(spec, &["defaultBackend"]), budget)?;
    for http in items(spec.get_mut("rules")).filter_map(|rule| child(rule, &["http"])) {
        for path in items(http.get_mut("paths")) {
            // `v1` requires the field, which came with Kubernetes 1.18.
            path.entry("pathType").or_insert_with(|| "ImplementationSpecific".into());
            convert_backend(child(path, &["backend"]), budget)?;
        }
    }
    Ok(())
}

fn convert_backend(backend: Option<&mut Fields>, budget: &mut Budget) -> Result<(), Failure> {
    let Some(backend) = backend else { return Ok(()) };
    let mut take = |name| backend.remove(name).filter(|value| !is_zero(value));
    let (name, port) = (take("serviceName"), take("servicePort"));
    if name.is_some() || port.is_some() {
        budget.add_map().and_then(|()| budget.add_map())?;
        let port = port.map(|port| (if port.is_string() { "name" } else { "number" }.to_owned(), port));
        let service = json!({"name": name.unwrap_or_else(|| "".into()), "port": Fields::from_iter(port)});
        backend.insert("service".to_owned(), service);
    }
    Ok(())
}

/// Before `v1`, zero shares stand for the default, unless an annotation says that zero is meant.
fn convert_priority_level(object: &mut Fields) {
    const KEEP_ZERO: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";
    let keeps_zero = child(object, &["metadata", "annotations"]).and_then(|all| all.remove(KEEP_ZERO)).is_some();
    if let Some(metadata) = child(object, &["metadata"]) {
        metadata.retain(|name, value| name != "annotations" || !is_zero(value));
    }
    let Some(limited) = child(object, &["spec", "limited"]) else { return };
    rename(limited, "assuredConcurrencyShares", "nominalConcurrencyShares");
    let shares = limited.entry("nominalConcurrencyShares").or_insert_with(|| 0.into());
    if is_zero(shares) && !keeps_zero {
        *shares = 30.into();
    }
}

/// A request for devices without alternatives has its fields below `exactly`.
fn convert_requests(devices: Option<&mut Fields>, budget: &mut Budget) -> Result<(), Failure> {
    for request in items(devices.and_then(|devices| devices.get_mut("requests"))) {
        let (own, mut exactly): (Fields, Fields) =
            std::mem::take(request).into_iter().partition(|(name, _)| name == "name" || name == "firstAvailable");
        *request = own;
        exactly.retain(|name, value| name == "adminAccess" || !is_zero(value));
        if !exactly.is_empty() {
            budget.add_map()?;
            exactly.entry("deviceClassName").or_insert_with(|| "".into());
            request.insert("exactly".to_owned(), exactly.into());
        }
    }
    Ok(())
}

/// The fields below `basic` belong to the device itself.
fn convert_devices(slice: &mut Fields) {
    for device in items(child(slice, &["spec"]).and_then(|spec| spec.get_mut("devices"))) {
        if let Some(Value::Object(basic)) = device.remove("basic") {
            device.extend(basic);
        }
    }
}

fn name_claim_templates(set: &mut Fields) {
    for claim in items(set.get_mut("spec").and_then(|spec| spec.get_mut("volumeClaimTemplates"))) {
        claim.insert("apiVersion".to_owned(), "v1".into());
        claim.insert("kind".to_owned(), "PersistentVolumeClaim".into());
    }
}

/// The fields that `v1beta1` stores once if they are equal for all versions of a definition, and their names in `v1`.
const SHARED_FIELDS: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// Maximum number of versions of a definition. Each gets a copy of the schema.
const MAX_VERSIONS: usize = 64;

fn convert_definition(spec: &mut Fields, budget: &mut Budget) -> Result<(), Failure> {
    let versions = items(spec.get_mut("versions")).count();
    if versions > MAX_VERSIONS {
        return Err(Failure::Damaged(format!("it defines more than {MAX_VERSIONS} versions")));
    }
    if versions > 1 {
        let shared: String =
            SHARED_FIELDS.iter().filter_map(|(name, _)| spec.get(*name)).map(Value::to_string).collect();
        if shared.len() * versions > MAX_LEN {
            return Err(Failure::Damaged(format!("the schemas of its versions have more than {} MiB", MAX_LEN >> 20)));
        }
        (1..versions).try_for_each(|_| budget.add_json(shared.as_bytes()))?;
    }
    spec.remove("version");
    if spec.get("preserveUnknownFields") == Some(&Value::Bool(false)) {
        spec.remove("preserveUnknownFields");
    }
    for (old_name, name) in SHARED_FIELDS {
        let Some(shared) = spec.remove(old_name) else { continue };
        for version in items(spec.get_mut("versions")) {
            version.insert(name.to_owned(), shared.clone());
        }
    }
    for version in items(spec.get_mut("versions")) {
        for column in items(version.get_mut("additionalPrinterColumns")) {
            rename(column, "JSONPath", "jsonPath");
        }
    }
    if let Some(Value::Object(conversion)) = spec.get_mut("conversion") {
        let (client, reviews) =
            (conversion.remove("webhookClientConfig"), conversion.remove("conversionReviewVersions"));
        if let Some(client) = client {
            conversion
                .insert("webhook".to_owned(), json!({"clientConfig": client, "conversionReviewVersions": reviews}));
        }
    }
    Ok(())
}

/// Returns the objects in a list.
fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Fields> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Returns the object at a path.
fn child<'a>(parent: &'a mut Fields, path: &[&str]) -> Option<&'a mut Fields> {
    path.iter().try_fold(parent, |fields, name| fields.get_mut(*name)?.as_object_mut())
}

fn rename(fields: &mut Fields, old_name: &str, name: &str) {
    if let Some(value) = fields.remove(old_name) {
        fields.insert(name.to_owned(), value);
    }
}
