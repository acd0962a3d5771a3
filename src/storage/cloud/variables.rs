//! The variables from which the client of a store takes its settings.
//!
//! They are those of the process, unless a program uses several stores. Then each gets a set of its own, so that no key or
//! endpoint reaches another store.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::Arc;

thread_local! {
    static CURRENT: RefCell<Option<Variables>> = const { RefCell::new(None) };
}

/// A whole environment. It has no `Debug`, because it contains secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct Variables(Arc<BTreeMap<OsString, OsString>>);

impl Variables {
    /// Returns the variables that count on this thread.
    pub(super) fn current() -> Self {
        CURRENT.with_borrow(Clone::clone).unwrap_or_else(|| std::env::vars_os().collect())
    }

    /// Runs `work` with these variables. A client that it creates keeps them.
    pub fn scope<T>(&self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self.clone()));
        let result = work();
        CURRENT.set(outer);
        result
    }

    /// Lets a thread of a client use these variables until it ends.
    pub(super) fn adopt(&self) {
        CURRENT.set(Some(self.clone()));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&OsString, &OsString)> {
        self.0.iter()
    }
}

impl FromIterator<(OsString, OsString)> for Variables {
    fn from_iter<T: IntoIterator<Item = (OsString, OsString)>>(variables: T) -> Self {
        Self(Arc::new(variables.into_iter().collect()))
    }
}

/// Returns the value of a variable that counts on this thread.
pub(super) fn var(name: &str) -> Option<OsString> {
    CURRENT.with_borrow(|own| {
        own.as_ref().map_or_else(|| std::env::var_os(name), |own| own.0.get(&OsString::from(name)).cloned())
    })
}
