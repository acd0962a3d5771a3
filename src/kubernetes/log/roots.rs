//! Tells the keys of Kubernetes from others with the same shape. A deletion has no value that would show it.

use crate::commands::log::Change;
use crate::kubernetes::layout::{USUAL, is_internal_key};
use crate::kubernetes::{Decoder, Form, Layout, ObjectKey};

const MAX_ROOTS: usize = 64;

/// The prefixes below which API servers write.
#[derive(Debug)]
pub(super) struct Roots {
    proven: Layout,
    /// The usual roots count until a value shows that another program uses them.
    assumed: Vec<&'static str>,
}

impl Default for Roots {
    fn default() -> Self {
        Self { proven: Layout::default(), assumed: USUAL.to_vec() }
    }
}

impl Roots {
    /// Returns whether a key is the API server's own, and not that of an object.
    pub(super) fn is_internal(&self, key: &[u8]) -> bool {
        is_internal_key(self.proven.roots.iter().map(String::as_str).chain(self.assumed.iter().copied()), key)
    }

    /// Returns the parts of the key of an object.
    pub(super) fn split<'a>(&self, key: &'a [u8]) -> Option<ObjectKey<'a>> {
        self.proven.parse(key)
    }

    /// Returns the parts of a key if the change is that of an object.
    pub(super) fn parse<'a>(&mut self, change: &Change<'a>, decoder: &Decoder) -> Option<ObjectKey<'a>> {
        let (key, form) = (change.kv.key, Form::of(change.kv.value));
        let is_below = |root: &str| key.strip_prefix(root.as_bytes()).is_some_and(|rest| rest.starts_with(b"/"));
        if self.proven.roots.iter().any(|root| is_below(root)) {
            return self.proven.parse(key).filter(|_| change.is_deletion || form.is_some());
        }
        let is_assumed = self.assumed.iter().any(|root| is_below(root));
        if change.is_deletion {
            return is_assumed.then(|| ObjectKey::parse(key)).flatten();
        }
        let is_object = matches!(form, Some(Form::Protobuf | Form::Encrypted))
            || (is_assumed && decoder.decode(key, change.kv.value, 0).is_ok());
        if !is_object {
            self.assumed.retain(|root| !is_below(root));
            return None;
        }
        let parsed = ObjectKey::as_proof(key).filter(|_| self.proven.roots.len() < MAX_ROOTS)?;
        self.proven.roots.push(parsed.root.to_owned());
        Some(parsed)
    }
}
