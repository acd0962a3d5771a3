//! Converts the errors of object stores to errors with advice.

use std::io;
use std::mem;
use std::sync::Arc;
use std::time::SystemTime;

use object_store::client::{HttpError, HttpErrorKind};

use super::access::{NoCredentials, Origin};
use super::http::Untrusted;
use super::region::OtherRegion;
use super::url::ObjectUrl;
use crate::base::error::{Error, root_cause};

/// Returns a function for `map_err`. It converts an error of an object store to an [`Error`] that contains the failed
/// action, for example `reading`, and the URL.
pub(super) fn error_while(
    failed_action: &'static str,
    url: &ObjectUrl,
) -> impl FnOnce(object_store::Error) -> Error + use<> {
    let url = url.clone();
    move |error| Error::Io { action: failed_action, path: url.to_path(), source: to_io_error(&error, &url) }
}

/// The failure of a request, with the origin of its credentials.
#[derive(Debug, thiserror::Error)]
#[error("{source}")]
struct SignedFailure {
    origin: Arc<Origin>,
    source: Box<dyn std::error::Error + Send + Sync>,
}

/// Adds the origin of the credentials to an error that they may have caused.
pub(super) fn with_origin(mut error: object_store::Error, origin: Arc<Origin>) -> object_store::Error {
    use object_store::Error::{Generic, PermissionDenied, Unauthenticated};
    if let Generic { source, .. } | PermissionDenied { source, .. } | Unauthenticated { source, .. } = &mut error {
        *source = Box::new(SignedFailure { origin, source: mem::replace(source, "".into()) });
    }
    error
}

/// Creates the error for a request that failed on this machine, for example because it was cancelled.
pub(super) fn aborted(reason: &'static str) -> object_store::Error {
    object_store::Error::Generic { store: "client", source: format!("the request was aborted: {reason}").into() }
}

/// Creates the error for an answer whose body was cut on its way.
pub(super) fn wrong_length() -> object_store::Error {
    let source = "the store sent only a part of the requested bytes; try again".into();
    object_store::Error::Generic { store: "client", source }
}

/// The store has rejected a token that has expired.
#[derive(Debug, thiserror::Error)]
#[error("the credentials have expired {how}; get new ones for {origin}")]
struct ExpiredCredentials {
    how: String,
    origin: String,
}

/// Returns whether a request has failed because of expired credentials. A running process can't get new ones from its
/// environment.
pub fn has_expired_credentials(error: &Error) -> bool {
    let Error::Io { source, .. } = error else { return false };
    source.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<ExpiredCredentials>)
}

/// The store has refused a request, and has not named the credentials themselves as the cause.
#[derive(Debug, thiserror::Error)]
#[error("access denied; check {credentials}, and the rights of this user in the bucket {bucket}")]
struct AccessDenied {
    credentials: String,
    bucket: String,
}

/// Returns whether a request has failed for lack of a permission. The answer to `HEAD` has no error code, so there a
/// wrong key looks the same.
pub(super) fn lacks_permission(error: &Error) -> bool {
    let Error::Io { source, .. } = error else { return false };
    source.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<AccessDenied>)
}

/// Returns whether the store has answered that the bucket does not exist.
pub(super) fn lacks_bucket(error: &object_store::Error) -> bool {
    xml_text(&error.to_string(), "Code").is_some_and(|code| code == "NoSuchBucket" || code == "ContainerNotFound")
}

/// Converts an error of an object store to an I/O error. Its message says what to change, and contains no secrets.
pub(super) fn to_io_error(error: &object_store::Error, url: &ObjectUrl) -> io::Error {
    use object_store::Error as StoreError;
    let answer = error.to_string();
    let code = xml_text(&answer, "Code").unwrap_or_default();
    if let Some(cause) = find_cause::<NoCredentials>(error) {
        return io::Error::new(io::ErrorKind::PermissionDenied, cause.to_string());
    }
    let unknown = Origin::new("the credentials");
    let origin = find_cause::<SignedFailure>(error).map_or(&unknown, |failure| &failure.origin);
    // The error of a listing has the same variant for every status.
    let is_denied = matches!(error, StoreError::PermissionDenied { .. } | StoreError::Unauthenticated { .. })
        || ["401", "403"].iter().any(|status| answer.contains(&format!("status code: {status}")));
    if let Some(how) = describe_expiry(code, &answer, origin).filter(|_| is_denied || !code.is_empty()) {
        let expired = ExpiredCredentials { how, origin: origin.name.clone() };
        return io::Error::new(io::ErrorKind::PermissionDenied, expired);
    }
    let (bucket, credentials, endpoint) = (&url.bucket, &origin.name, url.service.endpoint_variable());
    let (kind, message) = if let Some(message) = explain_code(code, url, &answer, credentials) {
        message
    } else if let Some(cause) = find_cause::<Untrusted>(error) {
        (io::ErrorKind::Other, cause.to_string())
    } else if let Some(OtherRegion(region)) = find_cause(error) {
        let advice = format!("set AWS_REGION to {region}, and {endpoint} to the address for this region if it is set");
        (io::ErrorKind::Other, format!("the bucket {bucket} is in another region; {advice}"))
    } else if let Some(cause) = find_cause::<HttpError>(error) {
        let advice = format!("check the network and {endpoint}");
        let kind = if cause.kind() == HttpErrorKind::Timeout { io::ErrorKind::TimedOut } else { io::ErrorKind::Other };
        (kind, format!("the store can't be reached: {}; {advice}", root_cause(cause)))
    } else {
        match error {
            StoreError::NotFound { .. } => (
                io::ErrorKind::NotFound,
                "there is no such object; add a slash at the end if it is a repository".to_owned(),
            ),
            _ if is_denied => {
                let denied = AccessDenied { credentials: credentials.clone(), bucket: bucket.clone() };
                // With this code, Azure refuses the client as a whole, and not one kind of request.
                if code == "AuthorizationFailure" {
                    (io::ErrorKind::PermissionDenied, denied.to_string())
                } else {
                    return io::Error::new(io::ErrorKind::PermissionDenied, denied);
                }
            }
            StoreError::Precondition { .. } => {
                (io::ErrorKind::Other, "the object was replaced while it was read; try again".to_owned())
            }
            // This is every answer with the status 409. No request has the condition that its object does not exist.
            StoreError::AlreadyExists { .. } => {
                (io::ErrorKind::Other, "the store reports a conflict with another request; try again".to_owned())
            }
            // The crate `object_store` has no public type for this error.
            _ if answer.contains("redirect without LOCATION") => (
                io::ErrorKind::Other,
                format!(
                    "the bucket {bucket} is at another address; set AWS_REGION to its region, and check {endpoint}"
                ),
            ),
            _ => (io::ErrorKind::Other, root_cause(error)),
        }
    };
    io::Error::new(kind, message)
}

/// Returns what shows that a token has expired. Only Amazon has a code for this. The other stores answer as they do for
/// a token that never was valid, which is equally final.
fn describe_expiry(code: &str, answer: &str, origin: &Origin) -> Option<String> {
    match code {
        "ExpiredToken" | "TokenRefreshRequired" => Some(format!("({code})")),
        "InvalidTokenId" | "InvalidAccessKeyId" | "InvalidAuthenticationInfo" | "AuthenticationRequired" => {
            origin.expires.then(|| format!("({code}), or are wrong"))
        }
        // The time of a SAS token can be in a policy of the container.
        "AuthenticationFailed"
            if origin.expires && ["expir", "time frame"].iter().any(|word| answer.contains(word)) =>
        {
            Some(format!("({code})"))
        }
        "" | "AuthenticationFailed" | "AuthorizationFailure" => {
            let end = chrono::DateTime::<chrono::Utc>::from(origin.end.filter(|end| *end < SystemTime::now())?);
            Some(format!("at {end}"))
        }
        _ => None,
    }
}

/// Explains the error code in the XML answer of a store. Returns `None` if there is no code, or if the HTTP status of
/// the answer says more.
fn explain_code(code: &str, url: &ObjectUrl, answer: &str, credentials: &str) -> Option<(io::ErrorKind, String)> {
    let (bucket, message) = (&url.bucket, xml_text(answer, "Message").unwrap_or_default());
    Some(match code {
        // The rights in the bucket are not the cause.
        "AccessDenied" if message.to_ascii_lowercase().contains("kms") => (
            io::ErrorKind::PermissionDenied,
            format!("access denied: {message}; check the rights of this user for the KMS key"),
        ),
        ""
        | "AccessDenied"
        | "AuthorizationFailure"
        | "AuthorizationPermissionMismatch"
        | "NoSuchKey"
        | "BlobNotFound"
        | "PreconditionFailed" => {
            return None;
        }
        "NoSuchBucket" | "ContainerNotFound" => {
            let endpoint = url.service.endpoint_variable();
            (io::ErrorKind::NotFound, format!("the bucket {bucket} does not exist; check its name and {endpoint}"))
        }
        "InvalidAccessKeyId"
        | "SignatureDoesNotMatch"
        | "AuthenticationFailed"
        | "InvalidSecurity"
        | "InvalidToken"
        | "InvalidTokenId"
        | "InvalidAuthenticationInfo"
        | "AuthenticationRequired" => (
            io::ErrorKind::PermissionDenied,
            format!("the store rejects the credentials ({code}); check {credentials}"),
        ),
        "RequestTimeTooSkewed" => (
            io::ErrorKind::PermissionDenied,
            "the clocks of this machine and of the store differ too much; set the right time and try again".to_owned(),
        ),
        "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated" => {
            let command =
                if code == "InvalidObjectState" { "aws s3api restore-object" } else { "az storage blob set-tier" };
            let message = format!(
                "the object is in a storage class for archives, in which it can't be read ({code}); bring it back with \
                 '{command}', which can take hours, and check the lifecycle rules of the bucket {bucket}"
            );
            (io::ErrorKind::PermissionDenied, message)
        }
        "InvalidRange" => (io::ErrorKind::Other, "the object is empty".to_owned()),
        "AuthorizationHeaderMalformed" => {
            let region = xml_text(answer, "Region").unwrap_or("the region of the bucket");
            (io::ErrorKind::Other, format!("{code}: {message}; set AWS_REGION to {region}, and check {credentials}"))
        }
        _ => (io::ErrorKind::Other, format!("{code}: {message}")),
    })
}

/// Returns the first error of type `E` among an error and its causes.
fn find_cause<'a, E: std::error::Error + 'static>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a E> {
    std::iter::successors(Some(error), |error| error.source()).find_map(|error| error.downcast_ref())
}

/// Returns the text of the first XML element `name` in `text`, which is the error message of a store.
pub(super) fn xml_text<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once("</").map(|(content, _)| content)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn errors_contain_advice() {
        let url = ObjectUrl::parse(Path::new("s3://bucket/x")).unwrap().unwrap();
        for (code, advice) in [
            ("NoSuchBucket", "the bucket bucket does not exist"),
            ("SignatureDoesNotMatch", "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
            ("RequestTimeTooSkewed", "clock"),
            ("InvalidObjectState", "aws s3api restore-object"),
            ("BlobArchived", "az storage blob set-tier"),
            ("EntityTooLarge", "EntityTooLarge: why"),
        ] {
            let source = format!("status 400: <Error><Code>{code}</Code><Message>why</Message></Error>").into();
            let error = object_store::Error::Generic { store: "S3", source };
            let origin = Origin::new("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
            let message = error_while("reading", &url)(with_origin(error, origin.into())).to_string();
            assert!(message.starts_with("reading s3://bucket/x: ") && message.contains(advice), "{message}");
        }
    }
}
