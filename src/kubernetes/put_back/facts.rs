//! The few fields of an object that the checks need. A batch of them is much smaller than its values.

use std::fmt;

use serde_json::Value;

use super::CheckOptions;
use super::encryption::Seal;
use super::findings::escape;
use crate::kubernetes::backing::deletes_data;
use crate::kubernetes::resources::split_version;
use crate::kubernetes::{Backing, Failure, Form, KmsFailure, Object};
use crate::snapshot::schema::KeyVersion;

/// How much of a value can be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum State {
    Readable,
    /// Its key is missing.
    Encrypted,
    Damaged,
    /// It belongs to another program.
    #[default]
    Foreign,
}

/// Another object that an object names.
#[derive(Debug)]
pub(super) struct Reference {
    pub(super) group: String,
    pub(super) kind: String,
    /// `None` for the namespace of the object that has the reference.
    pub(super) namespace: Option<String>,
    pub(super) name: String,
    pub(super) uid: String,
}

/// What only one Service may have.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Address {
    NodePort(i64),
    ClusterIp(String),
}

/// The content of a CustomResourceDefinition.
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) group: String,
    pub(super) kind: String,
    pub(super) plural: String,
    pub(super) is_namespaced: bool,
    pub(super) versions: Vec<String>,
    /// The versions in which objects may be stored.
    pub(super) stored_versions: Vec<String>,
}

/// The fields after `seal` are empty unless the value is readable.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Facts {
    pub(super) state: State,
    /// True if the value begins with bytes that only Kubernetes writes.
    pub(super) has_mark: bool,
    /// Why the plugin of a KMS has not decrypted the value.
    pub(super) kms_failure: Option<KmsFailure>,
    /// `None` for a plain value.
    pub(super) seal: Option<Seal>,
    /// True if the encryption configuration does not let the API server read the value.
    pub(super) is_locked_out: bool,
    pub(super) is_core_namespace: bool,
    /// `apiVersion` without the group.
    pub(super) version: String,
    pub(super) uid: String,
    pub(super) is_being_deleted: bool,
    pub(super) owners: Vec<Reference>,
    /// The PVC to which a PersistentVolume is bound.
    pub(super) claim: Option<Reference>,
    /// True for a PersistentVolume that loses its data when its PVC is gone.
    pub(super) deletes_data: bool,
    pub(super) backing: Option<Box<Backing>>,
    pub(super) addresses: Vec<Address>,
    /// The holder of a Lease.
    pub(super) holder: Option<String>,
    pub(super) definition: Option<Box<Definition>>,
}

impl Facts {
    pub(super) fn read(CheckOptions { decoder, layout, .. }: &CheckOptions, entry: &KeyVersion) -> Self {
        let has_mark = matches!(Form::of(&entry.value), Some(Form::Protobuf | Form::Encrypted));
        let facts = match decoder.decode(&entry.key, &entry.value, entry.mod_revision) {
            Ok(object) => Self::of(&object),
            // JSON that is invalid or very deep may be another program's.
            Err(Failure::NotKubernetes | Failure::Damaged(_)) if !has_mark => return Self::default(),
            Err(Failure::NotKubernetes | Failure::Damaged(_)) => Self { state: State::Damaged, ..Self::default() },
            Err(Failure::Kms { cause, .. }) => {
                Self { state: State::Encrypted, kms_failure: Some(*cause), ..Self::default() }
            }
            Err(_) => Self { state: State::Encrypted, ..Self::default() },
        };
        let is_locked_out = decoder.keys().is_some_and(|keys| !keys.lets_server_read(layout, &entry.key, &entry.value));
        Self { has_mark, seal: Seal::of(&entry.value), is_locked_out, ..facts }
    }

    fn of(object: &Object) -> Self {
        let (value, (group, version)) = (&object.value, split_version(object.api_version()));
        let mut facts = Self {
            state: State::Readable,
            version: version.to_owned(),
            uid: text(value, "/metadata/uid"),
            is_being_deleted: object.metadata("deletionTimestamp").is_some(),
            owners: items(value, "/metadata/ownerReferences").map(Reference::of).collect(),
            backing: Backing::of(object.kind(), value).filter(|_| group.is_empty()).map(Box::new),
            ..Self::default()
        };
        match (group, object.kind()) {
            ("", "Namespace") => facts.is_core_namespace = version == "v1",
            ("", "Service") => facts.addresses = Address::of_service(value),
            ("", "PersistentVolume") => {
                facts.deletes_data = deletes_data(&text(value, "/spec/persistentVolumeReclaimPolicy"));
                let claim = value.pointer("/spec/claimRef").map(Reference::of).filter(|claim| !claim.uid.is_empty());
                facts.claim = claim.map(|claim| Reference { kind: "PersistentVolumeClaim".to_owned(), ..claim });
            }
            ("coordination.k8s.io", "Lease") => {
                facts.holder = Some(text(value, "/spec/holderIdentity")).filter(|holder| !holder.is_empty());
            }
            ("apiextensions.k8s.io", "CustomResourceDefinition") => {
                facts.definition = Some(Definition::of(value).into());
            }
            _ => {}
        }
        facts
    }
}

impl Reference {
    fn of(value: &Value) -> Self {
        Self {
            group: split_version(&text(value, "/apiVersion")).0.to_owned(),
            kind: text(value, "/kind"),
            namespace: Some(text(value, "/namespace")).filter(|namespace| !namespace.is_empty()),
            name: text(value, "/name"),
            uid: text(value, "/uid"),
        }
    }
}

impl Address {
    fn of_service(service: &Value) -> Vec<Self> {
        let ports = items(service, "/spec/ports").map(|port| port.get("nodePort"));
        let ports = ports.chain([service.pointer("/spec/healthCheckNodePort")]).filter_map(|port| port?.as_i64());
        let ips =
            items(service, "/spec/clusterIPs").chain(service.pointer("/spec/clusterIP")).filter_map(Value::as_str);
        let ips = ips.filter(|ip| !["", "None"].contains(ip)).map(|ip| Self::ClusterIp(ip.to_owned()));
        ports.filter(|port| *port != 0).map(Self::NodePort).chain(ips).collect()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodePort(port) => write!(formatter, "NodePort {port}"),
            Self::ClusterIp(ip) => write!(formatter, "cluster IP {}", escape(ip)),
        }
    }
}

impl Definition {
    fn of(value: &Value) -> Self {
        Self {
            group: text(value, "/spec/group"),
            kind: text(value, "/spec/names/kind"),
            plural: text(value, "/spec/names/plural"),
            is_namespaced: text(value, "/spec/scope") != "Cluster",
            versions: items(value, "/spec/versions").map(|version| text(version, "/name")).collect(),
            stored_versions: items(value, "/status/storedVersions").map(|version| text(version, "")).collect(),
        }
    }
}

fn text(value: &Value, pointer: &str) -> String {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn items<'a>(value: &'a Value, pointer: &str) -> std::slice::Iter<'a, Value> {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[][..], Vec::as_slice).iter()
}
