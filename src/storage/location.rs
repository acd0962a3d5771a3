//! Where a file or a directory is: on this machine, or in an object store.

use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};

#[cfg(feature = "client")]
use super::cloud::{ObjectUrl, Remote};
use crate::base::advice::shell_word;
use crate::base::problem::{ProblemId, Problems};

/// Number of bytes that are requested first of a file whose size is unknown. Most manifests and change files have fewer.
pub const SMALL_FILE_LEN: u64 = 256 << 10;

/// A local path, or a URL with the client of its object store. The file does not have to exist.
///
/// Clones and all locations that are derived from one location share its client, and so its connections.
#[derive(Debug, Clone)]
pub struct Location {
    /// The path or URL as it was written.
    text: PathBuf,
    #[cfg(feature = "client")]
    remote: Option<Box<Remote>>,
}

impl Location {
    /// Parses what a user has given: a path, or a URL such as `s3://bucket/name` or `file:///dir/name`. Creates the
    /// client of an object store, but sends no request.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) for a mistyped path or URL, and for invalid settings
    /// of the store in the environment.
    #[cfg(feature = "client")]
    pub fn parse(text: &Path) -> crate::Result<Self> {
        let text = super::spelling::resolve_path(text)?;
        let remote = ObjectUrl::parse(&text)?.map(Remote::new).transpose()?.map(Box::new);
        Ok(Self { text, remote })
    }

    /// Makes all requests of this location's client wait for up to 90 seconds if the object store is unavailable.
    #[cfg(feature = "client")]
    pub fn outlasting_outages(self) -> Self {
        if let Some(remote) = &self.remote {
            remote.outlast_outages();
        }
        self
    }

    /// Asks the store whether an object has exactly this URL. Returns false for a local path.
    #[cfg(feature = "client")]
    pub fn is_object(&self) -> crate::Result<bool> {
        self.as_remote().map_or(Ok(false), Remote::is_object)
    }

    /// Adds to the [`Self::warnings`] of a URL.
    #[cfg(feature = "client")]
    pub fn warn(&self, warning: String) {
        if let Some(remote) = &self.remote {
            remote.warn(warning);
        }
    }

    /// Returns the warnings about an unmounted disk, about the meaning of a URL, and about checks of uploads that the credentials did not permit.
    pub fn warnings(&self) -> Problems {
        match self.place() {
            Place::Local(path) => Problems::of(ProblemId::Store, super::disk::warn_about_mount(path)),
            #[cfg(feature = "client")]
            Place::Remote(remote) => remote.warnings(),
        }
    }

    /// Removes and returns the [`Self::warnings`].
    #[cfg(feature = "client")]
    pub fn take_warnings(&self) -> Problems {
        self.as_remote().map_or_else(|| self.warnings(), Remote::take_warnings)
    }

    /// Makes the next listings and reads ask the object store, even if this command has just done so.
    pub fn forget(&self) {
        #[cfg(feature = "client")]
        self.remote.iter().for_each(|remote| remote.forget());
    }

    /// Requests files in an object store that are about to be read in this order, for as long as the result is kept.
    ///
    /// Each file comes with the number of bytes that will be read from its start, or else with [`SMALL_FILE_LEN`]. A file
    /// that is read twice must be listed twice.
    #[cfg_attr(not(feature = "client"), expect(unused_variables))]
    pub fn fetch_ahead(files: impl IntoIterator<Item = (Self, u64)>) -> FetchedAhead {
        #[cfg(feature = "client")]
        let objects: Vec<_> = files.into_iter().filter_map(|(file, len)| Some((*file.remote?, len))).collect();
        FetchedAhead {
            #[cfg(feature = "client")]
            _announcement: objects.get(1).and_then(|_| objects.first()?.0.announce(&objects)),
        }
    }

    /// Returns the location of a path on this machine, even if it looks like a URL.
    pub fn local(path: impl Into<PathBuf>) -> Self {
        Self {
            text: path.into(),
            #[cfg(feature = "client")]
            remote: None,
        }
    }

    /// Returns the location of `name` in this directory.
    pub fn join(&self, name: &str) -> Self {
        #[cfg(feature = "client")]
        if let Some(remote) = &self.remote {
            let joined = Self::from(remote.join(name));
            // An empty name adds a slash, as it does to a local path.
            return if name.is_empty() { Self { text: joined.text.join(""), ..joined } } else { joined };
        }
        Self::local(self.text.join(name))
    }

    /// Returns the directory that contains this location. Returns `None` for `/` and for a bucket.
    pub fn parent(&self) -> Option<Self> {
        #[cfg(feature = "client")]
        if let Some(remote) = &self.remote {
            return remote.parent().map(Self::from);
        }
        let parent = self.text.parent()?;
        Some(Self::local(if parent.as_os_str().is_empty() { Path::new(".") } else { parent }))
    }

    /// Returns the last part of the path. Returns `None` for a bucket, and for a name that is not UTF-8.
    pub fn file_name(&self) -> Option<&str> {
        #[cfg(feature = "client")]
        if let Some(remote) = &self.remote {
            return remote.file_name();
        }
        self.text.file_name().and_then(OsStr::to_str)
    }

    /// Returns whether the location was written with a slash at its end.
    pub fn ends_with_slash(&self) -> bool {
        self.text.as_os_str().as_encoded_bytes().ends_with(b"/")
    }

    /// Returns the path or URL for messages and reports.
    pub fn to_path(&self) -> PathBuf {
        self.text.clone()
    }

    /// Returns the path or URL as one word of a shell command.
    pub fn quoted(&self) -> String {
        shell_word(&self.text)
    }

    /// Returns the path on this machine, or `None` for a URL.
    pub fn as_local(&self) -> Option<&Path> {
        #[cfg(feature = "client")]
        if self.remote.is_some() {
            return None;
        }
        Some(&self.text)
    }

    /// Returns the place in an object store, or `None` for a local path.
    #[cfg(feature = "client")]
    pub fn as_remote(&self) -> Option<&Remote> {
        self.remote.as_deref()
    }

    pub(super) fn place(&self) -> Place<'_> {
        #[cfg(feature = "client")]
        if let Some(remote) = &self.remote {
            return Place::Remote(remote);
        }
        Place::Local(&self.text)
    }
}

/// The result of [`Location::fetch_ahead`]. Dropping it cancels the requests.
pub struct FetchedAhead {
    #[cfg(feature = "client")]
    _announcement: Option<super::cloud::Announcement>,
}

/// The two kinds of a [`Location`].
pub(super) enum Place<'a> {
    Local(&'a Path),
    #[cfg(feature = "client")]
    Remote(&'a Remote),
}

#[cfg(feature = "client")]
impl From<Remote> for Location {
    fn from(remote: Remote) -> Self {
        Self { text: remote.to_path(), remote: Some(Box::new(remote)) }
    }
}

impl PartialEq for Location {
    fn eq(&self, other: &Self) -> bool {
        #[cfg(feature = "client")]
        if self.remote.is_some() || other.remote.is_some() {
            return self.remote == other.remote;
        }
        self.text == other.text
    }
}

impl Eq for Location {}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.display().fmt(f)
    }
}

#[cfg(all(test, feature = "client"))]
mod tests {
    use super::*;

    #[test]
    fn derives_local_locations() {
        let dir = Location::parse(Path::new("file:///var/backups/")).unwrap();
        let file = dir.join("a.db");

        assert_eq!((dir.ends_with_slash(), file.ends_with_slash()), (true, false));
        assert_eq!((file.as_local(), file.file_name()), (Some(Path::new("/var/backups/a.db")), Some("a.db")));
        assert_eq!(file.parent(), Some(dir));
        assert_eq!(Location::local("a.db").parent(), Some(Location::local(".")));
        assert_eq!(Location::local("/").parent(), None);
    }
}
