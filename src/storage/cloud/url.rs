//! URLs of files in object stores, for example `s3://bucket/etcd/backup.tar.zst`.

use std::fmt;
use std::path::{Path, PathBuf};

use object_store::path::Path as ObjectName;

use crate::base::error::{Error, Result};

/// A kind of object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectService {
    S3,
    GoogleCloudStorage,
    AzureBlobStorage,
}

impl ObjectService {
    /// Returns the environment variable for the address of the store.
    pub(super) fn endpoint_variable(self) -> &'static str {
        match self {
            Self::S3 => "AWS_ENDPOINT_URL",
            Self::GoogleCloudStorage => "GOOGLE_BASE_URL",
            Self::AzureBlobStorage => "AZURE_STORAGE_ENDPOINT",
        }
    }
}

/// Schemes of the supported URLs.
const SCHEMES: [(&str, ObjectService); 3] =
    [("s3", ObjectService::S3), ("gs", ObjectService::GoogleCloudStorage), ("az", ObjectService::AzureBlobStorage)];

/// URL of an object, or of all objects whose names begin with the same prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectUrl {
    pub(super) service: ObjectService,
    pub(super) bucket: String,
    /// Name of the object in the bucket, without a slash at the start and at the end.
    pub(super) key: String,
}

impl ObjectUrl {
    /// Parses a URL such as `s3://bucket/key`. Returns `None` for a local path.
    ///
    /// Python's `Path("s3://bucket/key")` becomes `s3:/bucket/key`, so one slash is enough for a known scheme.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for an unknown scheme, a missing colon or slash, a missing or invalid bucket, and a
    /// URL that contains credentials or options. The message does not contain the text after the scheme if it may
    /// contain a secret.
    pub fn parse(path: &Path) -> Result<Option<Self>> {
        let text = path.to_str().unwrap_or_default();
        let Some((scheme, rest)) = text.split_once(":/") else { return check_spelling(text).map(|()| None) };
        let known = SCHEMES.iter().find(|(known, _)| scheme.eq_ignore_ascii_case(known));
        let Some((scheme, service)) = known else {
            let is_url = rest.starts_with('/') && !scheme.is_empty() && scheme.bytes().all(is_scheme_byte);
            return if is_url { Err(unknown_scheme(scheme)) } else { check_spelling(text).map(|()| None) };
        };
        let rest = rest.strip_prefix('/').unwrap_or(rest);
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.contains(['@', ':']) || rest.contains('?') {
            return Err(Error::invalid_argument(format!(
                "a URL must not contain keys, passwords or options: write {scheme}://BUCKET/NAME, and set keys and \
                 options in the environment"
            )));
        }
        if bucket.is_empty() || !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)) {
            return Err(Error::invalid_argument(format!(
                "{}: the name of the bucket is missing or invalid; write {scheme}://BUCKET/NAME",
                path.display()
            )));
        }
        // `"$REPOSITORY/"` can double a slash. Writes ignore it, so a listing must too, or it would find nothing.
        let key = key.trim_matches('/');
        if let Err(error) = ObjectName::parse(key) {
            return Err(Error::invalid_argument(format!("{}: {error}", path.display())));
        }
        Ok(Some(Self { service: *service, bucket: bucket.to_owned(), key: key.to_owned() }))
    }

    /// Returns whether a text begins with a supported scheme and a colon, or with any scheme and `://`.
    pub(in crate::storage) fn has_scheme(text: &str) -> bool {
        let Some((scheme, rest)) = text.split_once(':') else { return false };
        let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic()) && scheme.bytes().all(is_scheme_byte);
        SCHEMES.iter().any(|(known, _)| scheme.eq_ignore_ascii_case(known)) || (is_scheme && rest.starts_with("//"))
    }

    /// Returns an error if the URL names a bucket, and no object in it.
    pub(super) fn require_object(&self) -> Result<()> {
        if self.key.is_empty() {
            return Err(Error::invalid_argument(format!("{self} is a bucket; add the name of a file")));
        }
        Ok(())
    }

    /// Returns the URL of `name` below this URL.
    pub fn join(&self, name: &str) -> Self {
        let key = [&self.key, name].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
        Self { key, ..self.clone() }
    }

    /// Returns the folder that contains this URL. A bucket is its own folder.
    pub(super) fn folder(&self) -> Self {
        Self { key: self.key.rsplit_once('/').map_or("", |(folder, _)| folder).to_owned(), ..self.clone() }
    }

    /// Returns the name of the object for the crate `object_store`.
    pub(super) fn object_name(&self) -> ObjectName {
        // Names that come from `ObjectUrl::parse` are valid. In other names, `ObjectName::from` replaces the invalid
        // characters.
        ObjectName::parse(&self.key).unwrap_or_else(|_| ObjectName::from(self.key.as_str()))
    }

    /// Returns the URL as a path, for messages.
    pub fn to_path(&self) -> PathBuf {
        self.to_string().into()
    }
}

impl fmt::Display for ObjectUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = SCHEMES.iter().find(|(_, service)| *service == self.service).map_or("", |(scheme, _)| scheme);
        write!(f, "{scheme}://{}/{}", self.bucket, self.key)
    }
}

fn is_scheme_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+-.".contains(&byte)
}

/// Returns an error for `s3:bucket/name`, `s3//bucket/name` and restic's `s3:https://host/bucket`. Otherwise a backup
/// would create a local directory.
fn check_spelling(path: &str) -> Result<()> {
    for (scheme, _) in SCHEMES {
        let (start, rest) = path.split_at_checked(scheme.len()).unwrap_or_default();
        if start.eq_ignore_ascii_case(scheme) && (rest.starts_with(':') || rest.starts_with("//")) {
            return Err(Error::invalid_argument(format!(
                "the URL is misspelled: write {scheme}://BUCKET/NAME, or ./{scheme}... for a local file"
            )));
        }
    }
    Ok(())
}

fn unknown_scheme(scheme: &str) -> Error {
    let advice = match scheme.to_ascii_lowercase().as_str() {
        "http" | "https" => {
            "; for an S3 server, set AWS_ENDPOINT_URL to its address and write s3://BUCKET/NAME".to_owned()
        }
        _ => ": use s3://, gs://, az:// or file://".to_owned(),
    };
    Error::invalid_argument(format!("URLs with {scheme}:// are not supported{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Option<ObjectUrl>> {
        ObjectUrl::parse(Path::new(text))
    }

    #[test]
    fn parses_urls() {
        for (text, normalized) in [
            ("s3://bucket/etcd/x.tar.zst", "s3://bucket/etcd/x.tar.zst"),
            ("S3:/bucket/x", "s3://bucket/x"),
            ("gs://my.bucket_1/a b/", "gs://my.bucket_1/a b"),
            ("s3://bucket//etcd//", "s3://bucket/etcd"),
            ("az://container", "az://container/"),
        ] {
            assert_eq!(parse(text).unwrap().unwrap().to_string(), normalized, "{text}");
        }
        assert_eq!(parse("s3://b").unwrap().unwrap().join("x").to_path(), Path::new("s3://b/x"));
        assert_eq!(parse("s3://b/a/").unwrap().unwrap().join("x").to_path(), Path::new("s3://b/a/x"));
    }

    #[test]
    fn other_paths_are_local() {
        for text in ["x.tar.gz", "/a/b", "a:/b", "./s3://bucket/x", "dir/s3:/x", "s3", "s3/x", "gs.db", "é", ""] {
            assert_eq!(parse(text).unwrap(), None, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_urls() {
        for (text, part) in [
            ("s4://bucket/x", "use s3://"),
            ("https://bucket.s3.amazonaws.com/x", "AWS_ENDPOINT_URL"),
            ("s3:bucket/x", "write s3://"),
            ("GS//bucket/x", "write gs://"),
            ("s3://", "bucket is missing"),
            ("s3:///x", "bucket is missing"),
            ("s3://buck et/x", "invalid"),
            ("s3://bucket/a//x", "bucket/a//x"),
            ("s3://bucket/../x", "bucket/../x"),
        ] {
            let message = parse(text).unwrap_err().to_string();
            assert!(message.contains(part), "{text}: {message}");
        }
    }

    #[test]
    fn rejects_secrets_without_printing_them() {
        for text in ["s3://AKIA:s3cret@bucket/x", "s3://s3cret@bucket/x", "s3://bucket/x?X-Amz-Signature=s3cret"] {
            let message = parse(text).unwrap_err().to_string();
            assert!(message.contains("must not contain") && !message.contains("s3cret"), "{text}: {message}");
        }
    }
}
