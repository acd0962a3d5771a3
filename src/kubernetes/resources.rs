//! The resources that the API server has built in and stores, from `resources.txt`.
//!
//! `k8s.io/api` has neither their names nor their keys. A test compares the table with a real API server.

use std::sync::LazyLock;

use hashbrown::HashMap;

/// A built-in resource, as in `kubectl api-resources`.
#[derive(Debug, serde::Serialize)]
pub struct Resource {
    /// The API group. It is empty for the core group.
    pub group: &'static str,
    /// The newest version.
    pub version: &'static str,
    /// Such as `Deployment`.
    pub kind: &'static str,
    /// Such as `deployments`.
    pub plural: &'static str,
    /// Such as `deploy`.
    pub short_names: Vec<&'static str>,
    /// True if each object belongs to a namespace.
    pub namespaced: bool,
    /// The part of the etcd keys between the root and the namespace or name, such as `services/specs`.
    pub folder: &'static str,
}

pub(super) const TEXT: &str = include_str!("resources.txt");

/// Returns all built-in resources.
pub fn resources() -> &'static [Resource] {
    static ALL: LazyLock<Vec<Resource>> =
        LazyLock::new(|| TEXT.lines().filter(|line| !line.starts_with('#')).filter_map(parse).collect());
    &ALL
}

/// Returns the resources whose folder is `top`, or is directly below it.
pub(super) fn stored_below(top: &str) -> &'static [&'static Resource] {
    static BY_TOP: LazyLock<HashMap<&str, Vec<&Resource>>> = LazyLock::new(|| {
        let mut by_top = HashMap::<_, Vec<_>>::new();
        for resource in resources() {
            by_top.entry(resource.folder.split('/').next().unwrap_or_default()).or_default().push(resource);
        }
        by_top
    });
    BY_TOP.get(top).map_or(&[], Vec::as_slice)
}

/// Splits an `apiVersion` into its group and its version. The core group is empty.
pub(super) fn split_version(api_version: &str) -> (&str, &str) {
    api_version.split_once('/').unwrap_or(("", api_version))
}

fn parse(line: &'static str) -> Option<Resource> {
    let mut words = line.split_whitespace();
    let (api_version, kind, plural, scope) = (words.next()?, words.next()?, words.next()?, words.next()?);
    let (group, version) = split_version(api_version);
    let short_names = words.next().filter(|names| *names != "-").map_or(Vec::new(), |names| names.split(',').collect());
    let folder = words.next().unwrap_or(plural);
    Some(Resource { group, version, kind, plural, short_names, namespaced: scope == "namespace", folder })
}
