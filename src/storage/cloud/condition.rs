//! Lets the store refuse to complete an upload if its name is taken.
//!
//! The crate `object_store` has this condition only for objects that are sent in one request. So it is added to the
//! request that completes an upload in parts, on its way to the store.

use http::header::IF_NONE_MATCH;
use http::{HeaderValue, Method};
use object_store::client::HttpRequest;

use super::answer::Answer;
use super::blob::has_shared_key;

/// How much an upload depends on the condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// The name is unique, or the service has no such condition.
    None,
    /// The name was free a moment ago. The request is repeated without the condition if the store does not know it.
    Preferred,
    /// Nothing else protects an object of that name.
    Required,
}

tokio::task_local! {
    /// The condition for the upload that the current task completes.
    pub(super) static CONDITION: Condition;
}

/// Returns the conditional form of a request that completes an upload, and whether the condition may be dropped.
pub(super) fn add_to(request: &HttpRequest) -> Option<(HttpRequest, bool)> {
    let condition = CONDITION.try_with(|condition| *condition).ok().filter(|found| *found != Condition::None)?;
    let query = request.uri().query()?;
    let completes =
        (request.method() == Method::POST && query.contains("uploadId=")) || query.contains("comp=blocklist");
    // The signature of an account key of Azure covers this header. Such a key may always read.
    (completes && !has_shared_key(request)).then(|| {
        let mut request = request.clone();
        request.headers_mut().insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        (request, condition == Condition::Preferred)
    })
}

/// Returns whether the store has refused an upload because its name is taken.
pub(super) fn is_taken(error: &object_store::Error) -> bool {
    matches!(
        Answer::of(error).code(),
        "PreconditionFailed" | "ConditionNotMet" | "BlobAlreadyExists" | "UnauthorizedBlobOverwrite"
    )
}
