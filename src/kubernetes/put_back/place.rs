//! The place of an object among the keys, and the keys of the objects that it needs.

use std::ops::Deref;

use crate::kubernetes::layout::cluster_root;
use crate::kubernetes::{Layout, ObjectKey, resources};

const DEFINITIONS: (&str, &str) = ("apiextensions.k8s.io", "customresourcedefinitions");

/// The parts of the key of an object.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place<'a> {
    parts: ObjectKey<'a>,
    /// The prefix of the keys of all objects of this resource.
    pub(super) folder: &'a [u8],
}

impl<'a> Deref for Place<'a> {
    type Target = ObjectKey<'a>;

    fn deref(&self) -> &Self::Target {
        &self.parts
    }
}

impl<'a> Place<'a> {
    pub(super) fn parse(key: &'a [u8], layout: &Layout) -> Option<Self> {
        let parts = layout.parse(key)?;
        let name_len = parts.name.len() + parts.namespace.map_or(0, |one| one.len() + 1);
        Some(Self { parts, folder: key.get(..key.len().checked_sub(name_len)?)? })
    }

    /// Returns the prefix of the namespaces for the objects below `root`.
    pub(super) fn namespaces(root: &str) -> Vec<u8> {
        format!("{}/namespaces/", cluster_root(root)).into_bytes()
    }

    /// Returns the prefix of the CustomResourceDefinitions for the objects below `root`.
    pub(super) fn definitions(root: &str) -> Vec<u8> {
        format!("{}/{}/{}/", cluster_root(root), DEFINITIONS.0, DEFINITIONS.1).into_bytes()
    }

    /// Returns the folder of a built-in kind below the root, and whether the kind has namespaces.
    pub(super) fn built_in_folder(group: &str, kind: &str) -> Option<(String, bool)> {
        let found = resources().iter().find(|one| one.group == group && one.kind == kind)?;
        Some((found.folder.to_owned(), found.namespaced))
    }

    pub(super) fn is(&self, group: &str, resource: &str) -> bool {
        self.kind.is_some() && self.group == group && self.resource == resource
    }

    pub(super) fn is_namespace(&self) -> bool {
        self.is("", "namespaces")
    }

    pub(super) fn is_definition(&self) -> bool {
        self.is(DEFINITIONS.0, DEFINITIONS.1)
    }

    pub(super) fn is_event(&self) -> bool {
        self.is("", "events")
    }

    /// Returns the key that the definition of a custom resource would have.
    pub(super) fn definition_key(&self) -> Option<Vec<u8>> {
        let is_custom = self.kind.is_none() && !self.group.is_empty();
        is_custom.then(|| [Self::definitions(self.root), self.full_resource().into_bytes()].concat())
    }

    /// Returns a prefix of all objects in this namespace or of this definition. Returns `None` for other objects.
    pub(super) fn content(&self) -> Option<Vec<u8>> {
        if self.is_namespace() {
            return Some(format!("{}/", self.root).into_bytes());
        }
        let (plural, group) = self.name.split_once('.').filter(|_| self.is_definition())?;
        Some(format!("{}/{group}/{plural}/", self.root).into_bytes())
    }
}
