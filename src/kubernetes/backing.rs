//! The fields that describe the disk or the machine behind an object. An undo does not roll those back, so it must not
//! reset the fields either: `revert` keeps them, and `put-back` refuses to overwrite them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

const POLICY: [&str; 2] = ["spec", "persistentVolumeReclaimPolicy"];

/// The fields that a Node gets once, each with its name in messages and the reason why it stays.
const NODE_FIELDS: [(&str, &str, &str); 3] = [
    ("podCIDR", "podCIDR", "another Node may have the old one now"),
    ("podCIDRs", "podCIDR", "another Node may have the old one now"),
    ("providerID", "providerID", "the old one may be that of another machine"),
];

/// The beginnings of the labels that describe the machine of a Node. The scheduler attaches disks by them.
const MACHINE_LABELS: [&str; 7] = [
    "topology.",
    "failure-domain.beta.kubernetes.io/",
    "beta.kubernetes.io/",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "node.kubernetes.io/instance-type",
];

/// What one version of an object says about its disk or its machine.
#[derive(Debug)]
pub enum Backing {
    /// A PersistentVolume or a PVC.
    Disk(Disk),
    /// A Node.
    Machine(Machine),
}

/// See [`Backing::Disk`].
#[derive(Debug)]
pub struct Disk {
    policy: String,
    size: String,
    size_path: [&'static str; 3],
}

/// See [`Backing::Machine`].
#[derive(Debug)]
pub struct Machine {
    uid: String,
    fields: BTreeMap<String, Value>,
    labels: BTreeMap<String, Value>,
}

/// A field of a live object that must not get its old value back.
#[derive(Debug)]
pub struct KeptField {
    /// The names that lead from the object to the field.
    pub path: Vec<String>,
    /// The name of the field in messages.
    pub name: &'static str,
    /// The end of a sentence, after "because".
    pub reason: &'static str,
}

impl Backing {
    /// Reads an object of the core API group. Returns `None` if its kind has no disk or machine.
    pub fn of(kind: &str, object: &Value) -> Option<Self> {
        let disk = |section| {
            let size_path = [section, "capacity", "storage"];
            Self::Disk(Disk { policy: text(object, &POLICY), size: text(object, &size_path), size_path })
        };
        match kind {
            "PersistentVolume" => Some(disk("spec")),
            "PersistentVolumeClaim" => Some(disk("status")),
            "Node" => Some(Self::Machine(Machine {
                uid: text(object, &["metadata", "uid"]),
                fields: select(object, "/spec", |name| NODE_FIELDS.iter().any(|(field, ..)| *field == name)),
                labels: select(object, "/metadata/labels", |name| {
                    MACHINE_LABELS.iter().any(|start| name.starts_with(start))
                }),
            })),
            _ => None,
        }
    }

    /// Returns the fields of this live version that must not be replaced by those of `old`.
    pub fn list_kept(&self, old: &Self) -> Vec<KeptField> {
        match (self, old) {
            (Self::Disk(live), Self::Disk(old)) => live.list_kept(old),
            (Self::Machine(live), Self::Machine(old)) => live.list_kept(old),
            _ => Vec::new(),
        }
    }
}

impl Disk {
    fn list_kept(&self, old: &Self) -> Vec<KeptField> {
        let mut kept = Vec::new();
        if self.policy == "Retain" && deletes_data(&old.policy) {
            kept.push(KeptField::new(&POLICY, "policy", "the old one could delete its disk"));
        }
        let may_have_grown = match parse_quantity(&self.size).zip(parse_quantity(&old.size)) {
            Some((now, before)) => now > before,
            // A PVC has no size until it is bound.
            None => self.size != old.size && !self.size.is_empty() && !old.size.is_empty(),
        };
        if may_have_grown {
            kept.push(KeptField::new(&self.size_path, "size", "a disk does not shrink"));
        }
        kept
    }
}

impl Machine {
    /// A Node that has registered again may be another machine, in another zone.
    fn list_kept(&self, old: &Self) -> Vec<KeptField> {
        let differs = |field: &str| self.fields.get(field) != old.fields.get(field);
        let fields = NODE_FIELDS.into_iter().filter(|(field, ..)| differs(field));
        let mut kept: Vec<_> =
            fields.map(|(field, name, reason)| KeptField::new(&["spec", field], name, reason)).collect();
        if self.uid == old.uid {
            return kept;
        }
        // The same machine gets back the labels that it has lost.
        let lost = old.labels.keys().filter(|_| differs("providerID"));
        for label in self.labels.keys().chain(lost).collect::<BTreeSet<_>>() {
            if self.labels.get(label) != old.labels.get(label) {
                let path = ["metadata", "labels", label.as_str()];
                kept.push(KeptField::new(&path, "machine labels", "it may be in another zone now"));
            }
        }
        kept
    }
}

impl KeptField {
    fn new(path: &[&str], name: &'static str, reason: &'static str) -> Self {
        Self { path: path.iter().copied().map(str::to_owned).collect(), name, reason }
    }
}

/// Returns whether a volume with this reclaim policy loses its data when its PVC is gone.
pub(super) fn deletes_data(policy: &str) -> bool {
    matches!(policy, "Delete" | "Recycle")
}

/// Converts a size of Kubernetes, such as `10Gi`, `500M` or `1e9`, to bytes.
fn parse_quantity(text: &str) -> Option<f64> {
    let (rest, base) = text.strip_suffix('i').map_or((text, 1000_f64), |rest| (rest, 1024_f64));
    let units = [('m', -1), ('k', 1), ('K', 1), ('M', 2), ('G', 3), ('T', 4), ('P', 5), ('E', 6)];
    let found = units.into_iter().find_map(|(unit, power)| Some((rest.strip_suffix(unit)?, power)));
    let (number, power) = found.unwrap_or((text, 0));
    Some(number.parse::<f64>().ok()? * base.powi(power))
}

fn text(object: &Value, path: &[&str]) -> String {
    let found = path.iter().try_fold(object, |value, name| value.get(name));
    found.and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// Returns some fields of the map at `pointer`.
fn select(object: &Value, pointer: &str, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, Value> {
    let fields = object.pointer(pointer).and_then(Value::as_object).into_iter().flatten();
    fields.filter(|(name, _)| is_wanted(name)).map(|(name, value)| (name.clone(), value.clone())).collect()
}
