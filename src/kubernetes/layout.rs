//! Decides whether a key is one of Kubernetes and below which root, and names its object.
//!
//! A key is `ROOT/FOLDER/[NAMESPACE/]NAME`. The root is the API server's `--etcd-prefix`, usually `/registry`. The
//! folder of a custom resource is `GROUP/PLURAL`, and a group contains a dot.
//!
//! A root can contain a dot too, so one key can have several splits. Only values prove which of them is right.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use super::resources::{split_version, stored_below};
use super::{Decoder, Form};
use crate::base::error::Result;
use crate::base::progress::Progress;
use crate::snapshot::read::{KeyCursor, KeyRange, SnapshotReader};

/// The default root, and those of OpenShift for the kinds of Kubernetes and for its own.
pub(super) const USUAL: [&str; 3] = ["/registry", "/kubernetes.io", "/openshift.io"];

/// Number of values that are read in a folder whose keys look like those of Kubernetes. The first can be damaged.
const MAX_PROBES: usize = 3;

/// The folders in which the API server keeps its own state.
const INTERNAL: [&str; 3] = ["ranges", "masterleases", "peerserverleases"];

/// The parts of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub struct ObjectKey<'a> {
    /// Such as `/registry`.
    pub root: &'a str,
    /// The API group. It is empty for the core group, and if the key does not show it.
    pub group: &'a str,
    /// The plural name of the resource.
    pub resource: &'a str,
    /// `None` if the resource is not built in.
    pub kind: Option<&'static str>,
    /// `None` for an object of the whole cluster.
    pub namespace: Option<&'a str>,
    /// The name of the object.
    pub name: &'a str,
}

impl<'a> ObjectKey<'a> {
    /// Splits a key after the shortest root that fits. The keys of other programs can have the same shape.
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        // With `--etcd-prefix /` the root is empty. That comes last, because a root can look like a group.
        for (root, rest) in Self::splits(key).skip(1) {
            if is_internal(rest) {
                return None;
            }
            if let Some(found) = Self::built_in(root, rest).or_else(|| Self::custom(root, rest)) {
                return Some(found);
            }
        }
        Self::splits(key).take(1).find_map(|(root, rest)| Self::built_in(root, rest)).or_else(|| {
            let (root, rest) = Self::splits(key).nth(1)?;
            Self::other(root, rest)
        })
    }

    /// Returns the prefix of all objects of this key's resource, and its name. Only the usual roots count.
    pub fn find_kind(key: &[u8]) -> Option<(&[u8], String)> {
        let object = ObjectKey::parse(key).filter(|object| is_usual_root(object.root))?;
        let own_len = object.name.len() + object.namespace.map_or(0, |name| name.len() + 1);
        Some((key.get(..key.len().checked_sub(own_len)?)?, object.full_resource()))
    }

    /// Splits a key whose value may prove a root. Below an unusual root, a built-in kind is the likelier reading.
    pub(super) fn as_proof(key: &'a [u8]) -> Option<Self> {
        let shortest = Self::parse(key)?;
        let built_in = || Self::splits(key).skip(1).find_map(|(root, rest)| Self::built_in(root, rest));
        Some((shortest.kind.is_none() && !is_usual_root(shortest.root)).then(built_in).flatten().unwrap_or(shortest))
    }

    /// Returns whether the object is a volume or a claim.
    pub(super) fn is_disk(&self) -> bool {
        matches!(self.kind, Some("PersistentVolume" | "PersistentVolumeClaim"))
    }

    /// Returns a name such as `secrets` or `deployments.apps`.
    pub(super) fn full_resource(&self) -> String {
        if self.group.is_empty() { self.resource.to_owned() } else { format!("{}.{}", self.resource, self.group) }
    }

    /// Returns the key of the namespace of the object.
    pub(super) fn namespace_key(&self) -> Option<Vec<u8>> {
        self.namespace.map(|name| format!("{}/namespaces/{name}", cluster_root(self.root)).into_bytes())
    }

    /// Returns each root that the key can have with the rest of the key, shortest root first.
    fn splits(key: &'a [u8]) -> impl Iterator<Item = (&'a str, &'a str)> {
        let key = str::from_utf8(key).ok().filter(|key| key.starts_with('/')).unwrap_or_default();
        key.match_indices('/').filter_map(move |(end, _)| Some((key.get(..end)?, key.get(end + 1..)?)))
    }

    /// Splits the key of a kind that is neither built in nor has a group in its key, as those of OpenShift.
    fn other(root: &'a str, rest: &'a str) -> Option<Self> {
        let (resource, rest) = rest.split_once('/')?;
        Self::new(root, "", resource, rest)
    }

    fn built_in(root: &'a str, rest: &'a str) -> Option<Self> {
        stored_below(rest.split_once('/')?.0).iter().find_map(|resource| {
            let rest = rest.strip_prefix(resource.folder)?.strip_prefix('/')?;
            let found = Self::new(root, resource.group, resource.plural, rest)?;
            (found.namespace.is_some() == resource.namespaced).then_some(Self { kind: Some(resource.kind), ..found })
        })
    }

    fn custom(root: &'a str, rest: &'a str) -> Option<Self> {
        let (group, rest) = rest.split_once('/').filter(|(group, _)| group.contains('.'))?;
        let (resource, rest) = rest.split_once('/')?;
        Self::new(root, group, resource, rest)
    }

    /// Splits `rest`, which is `[NAMESPACE/]NAME`.
    fn new(root: &'a str, group: &'a str, resource: &'a str, rest: &'a str) -> Option<Self> {
        let (namespace, name) = rest.split_once('/').map_or((None, rest), |(namespace, name)| (Some(namespace), name));
        let fits = !resource.is_empty() && namespace != Some("") && !name.is_empty() && !name.contains('/');
        fits.then_some(Self { root, group, resource, kind: None, namespace, name })
    }
}

/// The roots that values have proven.
#[derive(Debug, Default)]
pub struct Layout {
    /// The `--etcd-prefix` of each cluster, without a final slash.
    pub roots: Vec<String>,
}

impl Layout {
    /// Finds the roots in a snapshot at a revision. Reads all keys, but only a few values.
    pub fn find(
        reader: &Arc<SnapshotReader>,
        revision: i64,
        decoder: &Decoder,
        progress: &dyn Progress,
    ) -> Result<Self> {
        let all = KeyRange::with_prefix(b"/");
        let mut cursor = KeyCursor::new(Arc::clone(reader), &all, Some(revision), None, true, progress)?;
        let (mut roots, mut probes, mut done) =
            (Vec::<String>::new(), HashMap::<Vec<u8>, usize>::new(), None::<Vec<u8>>);
        for key in std::iter::from_fn(|| Some(cursor.next_keys()).filter(|keys| !keys.is_empty())).flatten() {
            let is_done = done.as_ref().is_some_and(|folder| key.starts_with(folder));
            // Other programs, such as Calico, store keys and values like those of custom resources.
            let parts = (!is_done).then(|| ObjectKey::as_proof(&key)).flatten();
            let Some(parts) = parts.filter(|parts| parts.kind.is_some() || parts.root == USUAL[0]) else { continue };
            let name_len = parts.name.len() + parts.namespace.map_or(0, |name| name.len() + 1);
            let folder = key.get(..key.len() - name_len).unwrap_or_default().to_vec();
            let count = *probes.entry(folder.clone()).and_modify(|count| *count += 1).or_insert(1);
            let mut is_known = roots.iter().any(|root| root == parts.root);
            if !is_known && count <= MAX_PROBES {
                let entry = reader.get_key(&key, Some(revision), progress)?;
                is_known = entry.is_some_and(|entry| is_object(&key, &entry.value, &parts, decoder));
                roots.extend(is_known.then(|| parts.root.to_owned()));
            }
            // Any other folder is only a guess, and can contain the root of a cluster.
            if parts.kind.is_some() && (is_known || count >= MAX_PROBES) {
                done = Some(folder);
            }
        }
        let is_own = |root: &&String| !roots.iter().any(|other| is_part(root, other));
        let mut roots: Vec<_> = roots.iter().filter(is_own).cloned().collect();
        roots.sort();
        Ok(Self { roots })
    }

    /// Returns whether a key is the API server's own, and not that of an object.
    #[cfg(feature = "client")]
    pub(super) fn is_internal(&self, key: &[u8]) -> bool {
        !self.roots.is_empty() && is_internal_key(self.roots.iter().map(String::as_str), key)
    }

    /// Splits a key after the longest proven root, or else as [`ObjectKey::parse`] does.
    pub fn parse<'a>(&self, key: &'a [u8]) -> Option<ObjectKey<'a>> {
        let is_proven = |(root, _): &(&str, &str)| self.roots.iter().any(|one| *one == cluster_root(root));
        let Some((root, rest)) = ObjectKey::splits(key).filter(is_proven).last() else { return ObjectKey::parse(key) };
        let other = || ObjectKey::parse(key).or_else(|| ObjectKey::other(root, rest));
        (!is_internal(rest))
            .then(|| ObjectKey::built_in(root, rest).or_else(|| ObjectKey::custom(root, rest)).or_else(other))?
    }
}

/// Returns whether a value proves that an API server has written it.
fn is_object(key: &[u8], value: &[u8], parts: &ObjectKey<'_>, decoder: &Decoder) -> bool {
    match Form::of(value) {
        Some(Form::Json | Form::Cbor) => decoder.decode(key, value, 0).is_ok_and(|object| {
            // Another program can have a kind with the name of a built-in one, such as `NetworkPolicy`.
            let (group, _) = split_version(object.api_version());
            parts.kind.is_none_or(|kind| (group, object.kind()) == (parts.group, kind))
        }),
        form => form.is_some(),
    }
}

/// Returns whether `root` belongs to the cluster at `other`: as one of its API groups, or as OpenShift's second root.
fn is_part(root: &str, other: &str) -> bool {
    let folder = root.strip_prefix(other).and_then(|rest| rest.strip_prefix('/')?.split('/').next());
    folder.is_some_and(|folder| folder.contains('.')) || (root != other && cluster_root(root) == other)
}

/// Returns whether a path below a root has the API server's own state, such as `ranges/serviceips`.
fn is_internal(path: &str) -> bool {
    path.split('/').next().is_some_and(|folder| INTERNAL.contains(&folder))
}

/// Returns whether a key is the own one of an API server that has one of these roots.
pub(super) fn is_internal_key<'a>(roots: impl Iterator<Item = &'a str>, key: &[u8]) -> bool {
    let mut rests = roots.filter_map(|root| key.strip_prefix(root.as_bytes())?.strip_prefix(b"/"));
    key == b"compact_rev_key" || rests.any(|rest| str::from_utf8(rest).is_ok_and(is_internal))
}

/// Returns whether a root ends as those of API servers usually do.
pub fn is_usual_root(root: &str) -> bool {
    USUAL.iter().any(|usual| root.ends_with(usual))
}

/// Returns the root of the built-in objects. OpenShift has a second root for its own kinds.
pub(super) fn cluster_root(root: &str) -> Cow<'_, str> {
    root.strip_suffix(USUAL[2]).map_or(root.into(), |start| format!("{start}{}", USUAL[1]).into())
}

/// Returns the roots below which the cluster at `root` stores objects.
pub fn all_roots(root: &str) -> Vec<String> {
    let second = root.strip_suffix(USUAL[1]).map(|start| format!("{start}{}", USUAL[2]));
    std::iter::once(root.to_owned()).chain(second).collect()
}
