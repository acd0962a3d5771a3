//! Converts the errors of object stores to errors with advice.

use std::io;
use std::mem;
use std::time::SystemTime;

use bbolt::shorten;
use object_store::client::{HttpError, HttpErrorKind};

use super::access::{NoCredentials, Origin};
use super::answer::Answer;
use super::http::Untrusted;
use super::redirect::Moved;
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

/// Does the same as [`error_while`] for a listing, which counts as not found only if its bucket is missing.
///
/// A store lists a prefix without objects as empty. So any other 404 says nothing about the objects, and must not let
/// an encrypted repository pass for a missing one.
pub(super) fn listing_error(url: &ObjectUrl) -> impl FnOnce(object_store::Error) -> Error + use<> {
    let convert = error_while("listing", url);
    move |error| match error {
        object_store::Error::NotFound { .. } if !lacks_bucket(&error) => {
            convert(object_store::Error::Generic { store: "client", source: NoListing(error).into() })
        }
        _ => convert(error),
    }
}

/// A listing was answered with the status 404.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NoListing(object_store::Error);

/// The failure of a request, with the origin of its credentials.
#[derive(Debug, thiserror::Error)]
#[error("{source}")]
struct SignedFailure {
    origin: Origin,
    source: Box<dyn std::error::Error + Send + Sync>,
}

/// Adds the origin of the credentials to an error that they may have caused.
pub(super) fn with_origin(mut error: object_store::Error, origin: Origin) -> object_store::Error {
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

/// A failed request, with advice and with the store's own reason.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Failure {
    cause: Cause,
    message: String,
}

/// The causes of a failure on which callers act.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The store has rejected a token that has expired.
    Expired,
    /// The store has refused this kind of request, and has not named the credentials themselves as the cause.
    Denied,
    Other(io::ErrorKind),
}

const OTHER: Cause = Cause::Other(io::ErrorKind::Other);
const REJECTED: Cause = Cause::Other(io::ErrorKind::PermissionDenied);

fn has_cause(error: &Error, cause: Cause) -> bool {
    let Error::Io { source, .. } = error else { return false };
    source.get_ref().and_then(|inner| inner.downcast_ref::<Failure>()).is_some_and(|failure| failure.cause == cause)
}

/// Returns whether a request has failed because of expired credentials. A running process can't get new ones from its
/// environment.
pub fn has_expired_credentials(error: &Error) -> bool {
    has_cause(error, Cause::Expired)
}

/// Returns whether a request has failed for lack of a permission.
pub(crate) fn lacks_permission(error: &Error) -> bool {
    has_cause(error, Cause::Denied)
}

/// Does the same as [`lacks_permission`] for an error that is not converted yet.
pub(super) fn is_denial(error: &object_store::Error, url: &ObjectUrl) -> bool {
    explain(error, &Answer::of(error), url).0 == Cause::Denied
}

/// Returns whether the store has answered that the bucket does not exist.
pub(super) fn lacks_bucket(error: &object_store::Error) -> bool {
    matches!(Answer::of(error).code(), "NoSuchBucket" | "ContainerNotFound")
}

/// Converts an error of an object store to an I/O error. Its message says what to change, and what the store has said.
pub(super) fn to_io_error(error: &object_store::Error, url: &ObjectUrl) -> io::Error {
    if let Some(cause) = find_cause::<NoCredentials>(error) {
        return io::Error::new(io::ErrorKind::PermissionDenied, cause.to_string());
    }
    let answer = Answer::of(error);
    let (cause, mut message) = explain(error, &answer, url);
    if let Some(reason) = answer.reason() {
        let sender = if answer.is_foreign() { "The answer says" } else { "The store says" };
        message = format!("{message}. {sender} \"{reason}\"");
    }
    let kind = if let Cause::Other(kind) = cause { kind } else { io::ErrorKind::PermissionDenied };
    io::Error::new(kind, Failure { cause, message })
}

/// Returns the cause of a failure, and a message with the next step.
fn explain(error: &object_store::Error, answer: &Answer, url: &ObjectUrl) -> (Cause, String) {
    use object_store::Error as StoreError;
    let unknown = Origin::new("the credentials");
    let origin = find_cause::<SignedFailure>(error).map_or(&unknown, |failure| &failure.origin);
    let (bucket, credentials, endpoint) = (&url.bucket, &origin.name, url.service.endpoint_variable());
    // Some requests have the same variant of error for every status.
    let is_denied = matches!(error, StoreError::PermissionDenied { .. } | StoreError::Unauthenticated { .. })
        || ["401", "403"].iter().any(|status| answer.status().starts_with(status));
    if let Some(how) = describe_expiry(answer, origin).filter(|_| is_denied || !answer.code().is_empty()) {
        return (Cause::Expired, format!("the credentials have expired{how}; get new ones for {credentials}"));
    }
    if let Some(explained) = explain_code(answer, url, credentials) {
        return explained;
    }
    if let Some(cause) = find_cause::<Untrusted>(error) {
        return (OTHER, cause.to_string());
    }
    if let Some(cause) = find_cause::<Moved>(error) {
        return (OTHER, format!("{cause}; if the bucket {bucket} has moved there, set {endpoint} to its new address"));
    }
    if let Some(OtherRegion(region)) = find_cause(error) {
        let advice = format!("set AWS_REGION to {region}, and {endpoint} to the address for this region if it is set");
        return (OTHER, format!("the bucket {bucket} is in another region; {advice}"));
    }
    if let Some(cause) = find_cause::<HttpError>(error) {
        let kind = if cause.kind() == HttpErrorKind::Timeout { io::ErrorKind::TimedOut } else { io::ErrorKind::Other };
        let message = format!("the store can't be reached: {}; check the network and {endpoint}", root_cause(cause));
        return (Cause::Other(kind), message);
    }
    let status = match answer.status() {
        status if answer.is_foreign() => format!(
            "HTTP status {status}, without an error code of a store, so a proxy or a firewall may have answered; check \
             these, and {endpoint}"
        ),
        status => format!("HTTP status {status}"),
    };
    match error {
        StoreError::NotFound { .. } => (
            Cause::Other(io::ErrorKind::NotFound),
            "there is no such object; add a slash at the end if it is a repository".to_owned(),
        ),
        // With the bucket in the endpoint too, the store takes the listing for the read of an object with that name.
        _ if find_cause::<NoListing>(error).is_some() && !answer.is_foreign() => (
            OTHER,
            format!(
                "{status}; check {endpoint}, and remove the bucket {bucket} from it if the address contains that name"
            ),
        ),
        _ if is_denied && answer.is_foreign() => (Cause::Denied, format!("access denied: {status}")),
        _ if is_denied => (
            Cause::Denied,
            format!(
                "access denied; check {credentials}, and the rights of this user in the bucket {bucket}. The store has \
                 given no reason"
            ),
        ),
        StoreError::Precondition { .. } => (OTHER, "the object was replaced while it was read; try again".to_owned()),
        // This is every answer with the status 409. No request has the condition that its object does not exist.
        StoreError::AlreadyExists { .. } if !answer.is_foreign() => {
            (OTHER, "the store reports a conflict with another request; try again".to_owned())
        }
        // The crate `object_store` has no public types for these two errors.
        _ if answer.contains("redirect without LOCATION") => (
            OTHER,
            format!("the bucket {bucket} is at another address; set AWS_REGION to its region, and check {endpoint}"),
        ),
        _ if answer.ignores_range() => (
            OTHER,
            format!(
                "the server has ignored a request for a part of the object; check that {endpoint} is a store, and \
                 that no proxy drops the header Range"
            ),
        ),
        _ if answer.status().is_empty() => (OTHER, shorten(&root_cause(error))),
        _ => (OTHER, status),
    }
}

/// Returns the words that follow "expired", if a token has expired. Only Amazon has a code for this. The other stores
/// answer as they do for a token that never was valid, which is equally final.
fn describe_expiry(answer: &Answer, origin: &Origin) -> Option<String> {
    match answer.code() {
        "ExpiredToken" | "TokenRefreshRequired" => Some(String::new()),
        "InvalidTokenId" | "InvalidAccessKeyId" | "InvalidAuthenticationInfo" | "AuthenticationRequired" => {
            origin.expires.then(|| ", or are wrong".to_owned())
        }
        // The time of a SAS token can be in a policy of the container.
        "AuthenticationFailed"
            if origin.expires && ["expir", "time frame"].iter().any(|word| answer.contains(word)) =>
        {
            Some(String::new())
        }
        "" | "AuthenticationFailed" | "AuthorizationFailure" => {
            let end = chrono::DateTime::<chrono::Utc>::from(origin.end.filter(|end| *end < SystemTime::now())?);
            Some(format!(" at {end}"))
        }
        _ => None,
    }
}

/// Explains the error code of a store. Returns `None` if there is no code, or if the HTTP status says more.
fn explain_code(answer: &Answer, url: &ObjectUrl, credentials: &str) -> Option<(Cause, String)> {
    let (bucket, code) = (&url.bucket, answer.code());
    // The cause can also be a full account, a policy of the organization, a KMS key, or the address of this machine.
    let denied = format!(
        "access denied to the user of {credentials}; unless the store names another cause, check the rights of this \
         user in the bucket {bucket}"
    );
    Some(match code {
        "" | "NoSuchKey" | "BlobNotFound" | "PreconditionFailed" => return None,
        "AccessDenied" | "AuthorizationPermissionMismatch" => (Cause::Denied, denied),
        // With this code, Azure refuses the client as a whole, and not one kind of request.
        "AuthorizationFailure" => (REJECTED, denied),
        "NoSuchBucket" | "ContainerNotFound" => {
            let endpoint = url.service.endpoint_variable();
            let message = format!("the bucket {bucket} does not exist; check its name and {endpoint}");
            (Cause::Other(io::ErrorKind::NotFound), message)
        }
        // Azure has one code for a wrong key and a wrong clock.
        _ if code == "RequestTimeTooSkewed" || answer.contains("Request date header too old") => (
            REJECTED,
            "the clocks of this machine and of the store differ too much; set the right time and try again".to_owned(),
        ),
        "InvalidAccessKeyId"
        | "SignatureDoesNotMatch"
        | "AuthenticationFailed"
        | "InvalidSecurity"
        | "InvalidToken"
        | "InvalidTokenId"
        | "InvalidAuthenticationInfo"
        | "AuthenticationRequired" => (REJECTED, format!("the store rejects the credentials; check {credentials}")),
        "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated" => {
            let command =
                if code == "InvalidObjectState" { "aws s3api restore-object" } else { "az storage blob set-tier" };
            let message = format!(
                "the object is in a storage class for archives, in which it can't be read; bring it back with \
                 '{command}', which can take hours, and check the lifecycle rules of the bucket {bucket}"
            );
            (REJECTED, message)
        }
        "InvalidRequest" | "MissingContentMD5" if answer.contains("Content-MD5") || answer.contains("Content-Md5") => (
            OTHER,
            format!("the bucket {bucket} needs a checksum, as with Object Lock; set AWS_CHECKSUM_ALGORITHM=sha256"),
        ),
        "InvalidRange" => (OTHER, "the object is empty".to_owned()),
        "AuthorizationHeaderMalformed" => {
            let region =
                answer.element("Region").map_or_else(|| "the region of the bucket".to_owned(), super::answer::to_line);
            (OTHER, format!("the request was refused; set AWS_REGION to {region}, and check {credentials}"))
        }
        _ => (OTHER, "the request was refused".to_owned()),
    })
}

/// Returns the first error of type `E` among an error and its causes.
fn find_cause<'a, E: std::error::Error + 'static>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a E> {
    std::iter::successors(Some(error), |error| error.source()).find_map(|error| error.downcast_ref())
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
            let message = error_while("reading", &url)(with_origin(error, origin)).to_string();
            assert!(message.starts_with("reading s3://bucket/x: ") && message.contains(advice), "{message}");
            assert!(message.ends_with(&format!("The store says \"{code}: why\"")), "{message}");
        }
    }
}
