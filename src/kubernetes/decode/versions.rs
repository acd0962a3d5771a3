//! Converts the kinds that the API server stores in a version that it does not serve.
//!
//! After a kind becomes stable, its beta version stays in storage for a downgrade. kubectl can't create such an object.

use serde_json::{Map, Value, json};

use super::{Failure, MAX_LEN};
use crate::base::budget::Budget;

/// Stored versions whose objects differ from `v1` only in `apiVersion`, with their kinds.
const SAME_AS_V1: &[(&str, &[&str])] = &[
    (
        "admissionregistration.k8s.io/v1beta1",
        &[
            "MutatingAdmissionPolicy",
            "MutatingAdmissionPolicyBinding",
            "ValidatingAdmissionPolicy",
            "ValidatingAdmissionPolicyBinding",
        ],
    ),
    ("apiregistration.k8s.io/v1beta1", &["APIService"]),
    ("batch/v1beta1", &["CronJob"]),
    ("coordination.k8s.io/v1beta1", &["Lease"]),
    ("networking.k8s.io/v1beta1", &["IPAddress", "IngressClass", "ServiceCIDR"]),
    ("node.k8s.io/v1beta1", &["RuntimeClass"]),
    ("resource.k8s.io/v1beta2", &["DeviceClass", "ResourceClaim", "ResourceClaimTemplate", "ResourceSlice"]),
    ("storage.k8s.io/v1beta1", &["CSIDriver", "CSINode", "CSIStorageCapacity", "VolumeAttributesClass"]),
];

pub(super) fn convert(object: &mut Map<String, Value>, budget: &mut Budget) -> Result<(), Failure> {
    let text = |name| object.get(name).and_then(Value::as_str).unwrap_or_default();
    let (stored, kind) = (text("apiVersion"), text("kind"));
    let stable = format!("{}/v1", stored.split('/').next().unwrap_or_default());
    match (stored, kind) {
        ("apps/v1", "StatefulSet") => {
            name_claim_templates(object);
            return Ok(());
        }
        ("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition") => {
            if let Some(Value::Object(spec)) = object.get_mut("spec") {
                convert_definition(spec, budget)?;
            }
        }
        _ if SAME_AS_V1.iter().any(|(version, kinds)| *version == stored && kinds.contains(&kind)) => {}
        _ => return Ok(()),
    }
    object.insert("apiVersion".to_owned(), stable.into());
    Ok(())
}

fn name_claim_templates(set: &mut Map<String, Value>) {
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

fn convert_definition(spec: &mut Map<String, Value>, budget: &mut Budget) -> Result<(), Failure> {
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
            if let Some(path) = column.remove("JSONPath") {
                column.insert("jsonPath".to_owned(), path);
            }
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
fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}
