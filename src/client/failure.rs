//! Describes why a request to etcd failed, and what the user can do.
//!
//! A gRPC code alone does not show the cause of an error. If the user has no permission, etcd 3.4 and 3.5 return the
//! code `Unknown` with the text `auth: permission denied`, and etcd 3.6 returns `PermissionDenied`. If a client
//! certificate is missing, the server just closes the connection after the TLS handshake. So this module also checks
//! the text of an error.

use std::error::Error as StdError;
use std::time::Duration;
use std::{fmt, io};

use tonic::Code;

use super::access::EndpointUrl;
use crate::base::error::{Error, strip_errno};
use crate::base::option::{CERT, KEY, USER, either};

/// Text of the error for a linearizable read during which another leader was elected.
const LEADER_CHANGED: &str = "leader changed";
/// Texts of etcd errors which mean that the request was not executed. The client can send the request again. etcd
/// returns `ErrLeaderChanged` only for reads, and `ErrTooManyRequests` before it proposes the request. Raft returns
/// `ErrProposalDropped` if there is no leader.
const NOT_EXECUTED_ERRORS: [&str; 4] = [LEADER_CHANGED, "no leader", "too many requests", "raft proposal dropped"];
/// Texts of etcd errors after which the request may still be executed, because it may already be in the raft log.
const UNKNOWN_OUTCOME_ERRORS: [&str; 6] = [
    "request timed out",
    "server stopped",
    "raft: stopped",
    "request cancel",
    "context canceled",
    "transport is closing",
];
/// Texts of etcd errors which mean that the server is too slow or stuck.
const OVERDUE_ERRORS: [&str; 3] = ["request timed out", "context deadline exceeded", "too many requests"];
/// Texts of etcd errors which mean that the auth token is older than the last change of users or roles. The request was
/// not executed. The texts are in `isOpPermitted` in etcd's `server/auth/store.go`. `togRPCError` changes them
/// slightly.
const OUTDATED_TOKEN_ERRORS: [&str; 2] = ["revision of auth store is old", "revision in header is old"];

/// Text of the error that tonic returns if an answer is larger than the client accepts.
const MESSAGE_TOO_LARGE: &str = "message length too large";

/// Part of etcd's error message for a request without a user, if authentication is enabled.
const NO_USER: &str = "user name is empty";

/// Texts of etcd errors for a login with an unknown user or a wrong password.
const WRONG_LOGIN_ERRORS: [&str; 2] = ["invalid user ID or password", "authentication failed"];

const NO_SOCKET: &str = "there is no such unix socket";

/// Advice for a server that speaks HTTP, but is not etcd's service for clients.
const PEER_PORT: &str = "this looks like a peer port, or a port for metrics: use one of etcd's --listen-client-urls";

/// Reason for a failed request, as a category.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The connection to the server could not be opened, or it broke.
    Unreachable,
    /// The server did not answer within the time limit.
    TimedOut,
    /// The certificate, the user name or the password was rejected.
    Denied,
    /// The user does not have a role that permits the request.
    PermissionDenied,
    /// The server answered with an error that is not about access.
    ServerError,
}

/// Reason why a request or a connection to an etcd member failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestFailure {
    /// Category of the reason why the request failed.
    pub kind: FailureKind,
    /// Error message that says what happened and what the user can do. It does not contain the endpoint.
    pub message: String,
}

/// Result of a request to one etcd member.
pub type RequestResult<T> = std::result::Result<T, RequestFailure>;

/// State of a connection. It helps to explain why the connection broke.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ConnectionState {
    /// True if the connection uses TLS.
    pub(super) tls: bool,
    /// True if the client has a certificate.
    pub(super) client_certificate: bool,
    /// True if the server has answered a request on this connection. After an answer, a broken connection does not mean
    /// that the server rejected the client certificate.
    pub(super) answered: bool,
    pub(super) port: Port,
}

/// What an endpoint leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// A unix socket.
    Socket,
    /// The default port for the traffic between members.
    Peer,
    Other,
}

impl RequestFailure {
    pub(super) fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Creates the failure for a request that got no answer within `timeout`.
    pub(super) fn timed_out(request_name: &str, timeout: Duration) -> Self {
        Self::new(FailureKind::TimedOut, format!("no answer to {request_name} within {} s", timeout.as_secs_f64()))
    }

    /// Creates the failure for an answer whose parts together are larger than the client accepts.
    pub(super) fn oversized() -> Self {
        Self::new(FailureKind::ServerError, MESSAGE_TOO_LARGE)
    }

    /// Creates the failure for a connection that could not be opened.
    pub(super) fn from_transport(error: &tonic::transport::Error, connection_state: ConnectionState) -> Self {
        Self::from_cause(error, connection_state)
    }

    fn from_cause(error: &(dyn StdError + 'static), connection_state: ConnectionState) -> Self {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        let explained = causes.find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<Self>());
        let mut failure =
            explained.cloned().unwrap_or_else(|| connection_failure(&error_chain(error), connection_state));
        if connection_state.port == Port::Peer && !connection_state.answered && !failure.mentions(&["peer port"]) {
            failure.message.push_str("; note that 2380 is usually the peer port, and 2379 the port for clients");
        }
        failure
    }

    /// Converts an error of the etcd client library to a failure with advice.
    pub(super) fn from_client(error: &etcd_client::Error, connection_state: ConnectionState) -> Self {
        match error {
            // If `source()` returns a cause, tonic created the error on this machine. Errors from the server have none.
            etcd_client::Error::GRpcStatus(status) if status.source().is_some() => {
                Self::from_cause(status, connection_state)
            }
            etcd_client::Error::GRpcStatus(status) => server_failure(status.code(), status.message(), connection_state),
            etcd_client::Error::TransportError(error) => RequestFailure::from_transport(error, connection_state),
            other => Self::new(FailureKind::ServerError, other.to_string()),
        }
    }

    /// Returns whether the server sent no answer at all: it was unreachable, or the request timed out.
    pub fn is_unanswered(&self) -> bool {
        matches!(self.kind, FailureKind::Unreachable | FailureKind::TimedOut)
    }

    /// Returns whether the request was not done in time. etcd has a time limit of its own, and refuses new requests if
    /// too many wait to be applied.
    pub fn is_overdue(&self) -> bool {
        self.kind == FailureKind::TimedOut || self.mentions(&OVERDUE_ERRORS)
    }

    /// Returns whether the machine has answered that no server listens at the endpoint.
    pub fn is_server_absent(&self) -> bool {
        self.kind == FailureKind::Unreachable && self.mentions(&["Connection refused", NO_SOCKET])
    }

    /// Returns the advice of the message, if one side has refused the certificate of the other.
    pub fn tls_remedy(&self) -> Option<String> {
        let is_refusal = self.kind == FailureKind::Denied && self.mentions(&["certificate"]);
        self.message.split_once("; ").filter(|_| is_refusal).map(|(_, advice)| advice.to_owned())
    }

    /// Returns whether an election has interrupted a linearizable read.
    pub fn is_leader_change(&self) -> bool {
        self.mentions(&[LEADER_CHANGED])
    }

    /// Returns whether the request may succeed if the client sends it again.
    pub fn is_transient(&self) -> bool {
        self.is_unanswered() || self.mentions(&NOT_EXECUTED_ERRORS) || self.mentions(&UNKNOWN_OUTCOME_ERRORS)
    }

    /// Returns whether the server may have executed the request, or may still execute it later. An example is a server
    /// that was paused when it received the request.
    pub fn has_unknown_outcome(&self) -> bool {
        self.is_unanswered() || self.mentions(&UNKNOWN_OUTCOME_ERRORS)
    }

    /// Returns whether the server rejected the request because the auth token is older than the last change of users or
    /// roles.
    pub(super) fn is_token_stale(&self) -> bool {
        self.mentions(&OUTDATED_TOKEN_ERRORS)
    }

    fn mentions(&self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.message.contains(text))
    }

    /// Returns whether the host of the endpoint has no address.
    pub fn is_unresolved(&self) -> bool {
        self.kind == FailureKind::Unreachable && self.mentions(&["failed to lookup address"])
    }

    /// Returns whether the requested revision was removed by a compaction.
    pub fn is_compacted(&self) -> bool {
        self.message.contains("required revision has been compacted")
    }

    /// Returns whether the member does not have the requested revision yet.
    pub(super) fn is_future_revision(&self) -> bool {
        self.message.contains("required revision is a future revision")
    }

    /// Returns whether the answer was larger than the client accepts.
    pub fn is_oversized(&self) -> bool {
        self.message.contains(MESSAGE_TOO_LARGE)
    }

    /// Returns whether the server accepted the connection and the user, and then answered with an error.
    pub fn is_after_login(&self) -> bool {
        matches!(self.kind, FailureKind::ServerError | FailureKind::PermissionDenied)
    }

    /// Returns whether access was denied, for example because of a wrong password or certificate.
    pub fn is_denied(&self) -> bool {
        matches!(self.kind, FailureKind::Denied | FailureKind::PermissionDenied)
    }

    /// Returns whether etcd has rejected the user, its password or its roles. A refused TLS connection does not count,
    /// because a load balancer without a server can look the same.
    pub fn is_login_denied(&self) -> bool {
        self.kind == FailureKind::PermissionDenied || self.is_user_missing() || self.mentions(&WRONG_LOGIN_ERRORS)
    }

    /// Returns whether authentication is enabled, and the request had no user.
    pub fn is_user_missing(&self) -> bool {
        self.message.contains(NO_USER)
    }

    /// Returns whether the request failed because the member is a learner. Learners reject most requests.
    pub fn is_learner_refusal(&self) -> bool {
        self.kind == FailureKind::ServerError && self.message.contains("not supported for learner")
    }

    /// Converts the failure to an [`Error`] that contains the endpoint.
    pub fn into_error(self, endpoint: &EndpointUrl) -> Error {
        let (endpoint, message) = (endpoint.to_string(), self.message);
        match self.kind {
            FailureKind::Denied | FailureKind::PermissionDenied => Error::Denied { endpoint, message },
            FailureKind::ServerError => Error::Refused { endpoint, message },
            FailureKind::Unreachable | FailureKind::TimedOut => Error::Unavailable { tried: vec![(endpoint, message)] },
        }
    }
}

impl fmt::Display for RequestFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl StdError for RequestFailure {}

/// Converts an error that the server returned to a [`RequestFailure`] with advice.
pub(super) fn server_failure(code: Code, message: &str, connection_state: ConnectionState) -> RequestFailure {
    let contains = |text: &str| message.contains(text);
    let (kind, advice) = if code == Code::PermissionDenied
        || contains("permission denied")
        || contains("does not have root role")
        || contains("user name not found")
        || contains("auth: user not found")
    {
        (FailureKind::PermissionDenied, &*format!("use a user that has the role root ({USER})"))
    } else if contains(NO_USER) {
        (FailureKind::Denied, &*format!("authentication is enabled: give a user and password ({USER})"))
    } else if WRONG_LOGIN_ERRORS.into_iter().any(contains) {
        (FailureKind::Denied, &*format!("check user name and password ({USER})"))
    } else if contains("invalid auth token") || code == Code::Unauthenticated {
        (FailureKind::Denied, "the token has expired; try again")
    } else if contains("missing grpc-status trailer") {
        // tonic reports a missing grpc-status trailer if a server with TLS stops while it sends an answer.
        (FailureKind::Unreachable, "the connection closed before the answer was complete")
    } else if code == Code::Unimplemented || contains("grpc-status header missing") {
        (FailureKind::Unreachable, "check that this is an etcd client port, and not a peer port")
    } else if code == Code::Unavailable && connection_state.tls && contains("error reading from server") {
        return connection_failure(message, connection_state);
    } else if message.is_empty() {
        return RequestFailure::new(FailureKind::ServerError, format!("the server answered with gRPC code {code:?}"));
    } else {
        return RequestFailure::new(FailureKind::ServerError, message);
    };
    RequestFailure::new(kind, format!("{message}; {advice}"))
}

/// Converts a connection error to a [`RequestFailure`] with advice. `message` contains the messages of the error and
/// all its causes.
fn connection_failure(message: &str, connection_state: ConnectionState) -> RequestFailure {
    let contains_any = |texts: &[&str]| texts.iter().any(|text| message.contains(text));
    let broken_texts =
        ["broken pipe", "Broken pipe", "BrokenPipe", "connection reset", "Connection reset", "closed", "was not ready"];
    let client_certificate_advice = if connection_state.client_certificate {
        &*format!(
            "the server may not accept this client certificate: give one that its trusted CA signed ({CERT}, {KEY})"
        )
    } else {
        &*format!("the server may require a client certificate: give one ({CERT}, {KEY})")
    };
    let is_http2_error =
        contains_any(&["frame with invalid size", "FRAME_SIZE_ERROR", "invalid preface", "PROTOCOL_ERROR"]);
    let is_broken = !connection_state.answered && contains_any(&broken_texts);
    let is_socket = connection_state.port == Port::Socket;
    // The texts of TLS alerts and of HTTP/2 errors are names from the code of libraries, so they are replaced.
    let (kind, cause, advice) = if contains_any(&["alert: CertificateExpired"]) {
        (
            FailureKind::Denied,
            "the client certificate is expired or not valid yet",
            &*format!("renew it ({CERT}, {KEY})"),
        )
    } else if contains_any(&["alert: Certificate", "BadCertificate", "UnknownCA", "AccessDenied", "DecryptError"]) {
        (FailureKind::Denied, "the server has refused the TLS connection", client_certificate_advice)
    } else if contains_any(&["InvalidContentType", "corrupt message", "tls handshake eof"]) {
        let advice = if is_socket {
            either(
                "this socket does not use TLS: try unix://, without --cacert, --cert and other flags for TLS",
                "this socket does not use TLS: try unix://, without `tls`",
            )
        } else if contains_any(&["tls handshake eof"]) {
            // A slow server closes the connection too.
            "either the server is overloaded, or this port does not use TLS: try http://"
        } else {
            "this port does not use TLS: try http://"
        };
        (FailureKind::Unreachable, "no answer to the TLS handshake", advice)
    } else if contains_any(&["NoApplicationProtocol"]) || is_http2_error && !connection_state.answered {
        (FailureKind::Unreachable, "the server does not answer with gRPC", PEER_PORT)
    } else if contains_any(&["ProtocolVersion", "InsufficientSecurity", "peer is incompatible"]) {
        let advice = "it must permit TLS 1.3, or TLS 1.2 with ECDHE and GCM or ChaCha20";
        (FailureKind::Unreachable, "the server offers only old kinds of TLS", advice)
    } else if contains_any(&["HandshakeFailure"]) {
        // With TLS 1.2, a missing client certificate gives only a general alert.
        (FailureKind::Denied, "the TLS handshake has failed", client_certificate_advice)
    } else if contains_any(&["received fatal alert", "peer misbehaved"]) {
        // This can pass, for example while the server's certificate is being replaced.
        (FailureKind::Unreachable, "the TLS connection has failed", "the log of the server has the cause")
    } else if connection_state.tls && is_broken {
        // A server closes the connection after the TLS handshake if the client certificate is missing.
        (FailureKind::Denied, message, client_certificate_advice)
    } else if is_broken {
        let advice = if is_socket {
            "the server may require TLS: try unixs://"
        } else {
            "this is a peer port instead of a client port, or the server requires TLS: try https://"
        };
        (FailureKind::Unreachable, message, advice)
    } else if is_socket && contains_any(&["No such file"]) {
        (FailureKind::Unreachable, NO_SOCKET, "give its absolute path, as in unix:///run/etcd.sock")
    } else {
        return RequestFailure::new(FailureKind::Unreachable, message);
    };
    RequestFailure::new(kind, format!("{cause}; {advice}"))
}

/// Joins the messages of an error and its causes with `": "`. Many libraries repeat the message of the cause, so
/// repeated messages are skipped.
fn error_chain(error: &(dyn StdError + 'static)) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut next: Option<&(dyn StdError + 'static)> = Some(error);
    while let Some(error) = next {
        let text = match error.downcast_ref::<tonic::Status>() {
            Some(status) => status.message().to_owned(),
            None => error.to_string(),
        };
        let text = strip_errno(&text).to_owned();
        if !text.is_empty() && !parts.iter().any(|part| part.contains(&text)) {
            parts.push(text);
        }
        next = error.source();
    }
    // Messages such as "transport error" are removed, because the message of the cause says more.
    if parts.len() > 1 {
        parts.retain(|part| {
            part != "transport error" && part != "tcp connect error" && part != "client error (Connect)"
        });
    }
    parts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: ConnectionState =
        ConnectionState { tls: false, client_certificate: false, answered: false, port: Port::Other };
    const TLS: ConnectionState = ConnectionState { tls: true, ..PLAIN };
    const MUTUAL: ConnectionState = ConnectionState { client_certificate: true, ..TLS };
    const ANSWERED: ConnectionState = ConnectionState { answered: true, ..MUTUAL };

    #[test]
    fn recognizes_denied_access_of_every_etcd_version() {
        for (code, text, kind, advice) in [
            (Code::Unknown, "auth: user name is empty", FailureKind::Denied, "--user"),
            (Code::InvalidArgument, "etcdserver: user name is empty", FailureKind::Denied, "--user"),
            (Code::Unknown, "auth: user not found", FailureKind::PermissionDenied, "--user"),
            (Code::Unknown, "auth: permission denied", FailureKind::PermissionDenied, "root"),
            (Code::PermissionDenied, "etcdserver: permission denied", FailureKind::PermissionDenied, "root"),
            (Code::Unauthenticated, "etcdserver: invalid auth token", FailureKind::Denied, "again"),
            (Code::Unknown, "auth: invalid auth token", FailureKind::Denied, "again"),
            (
                Code::InvalidArgument,
                "etcdserver: authentication failed, invalid user ID or password",
                FailureKind::Denied,
                "password",
            ),
        ] {
            let failure = server_failure(code, text, PLAIN);
            assert_eq!(failure.kind, kind, "{text}");
            assert!(failure.message.contains(advice), "{}", failure.message);
        }
    }

    #[test]
    fn other_server_errors_are_not_denied_access() {
        for (code, text) in [
            (Code::Unavailable, "etcdserver: no leader"),
            (Code::Unavailable, "etcdserver: request timed out"),
            (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
            (Code::Unavailable, "etcdserver: rpc not supported for learner"),
        ] {
            assert_eq!(server_failure(code, text, PLAIN), RequestFailure::new(FailureKind::ServerError, text));
        }
    }

    #[test]
    fn recognizes_transient_errors_and_unknown_outcomes() {
        for (code, text, passes, open) in [
            (Code::Unavailable, "etcdserver: no leader", true, false),
            (Code::Unavailable, "etcdserver: leader changed", true, false),
            (Code::ResourceExhausted, "etcdserver: too many requests", true, false),
            (Code::Unknown, "raft proposal dropped", true, false),
            (Code::Unavailable, "etcdserver: request timed out, possibly due to connection lost", true, true),
            (Code::Unavailable, "etcdserver: server stopped", true, true),
            (Code::Unknown, "raft: stopped", true, true),
            (Code::Unknown, "etcdserver: request cancelled", true, true),
            (Code::Cancelled, "context canceled", true, true),
            (Code::Unknown, "protocol error: missing grpc-status trailer, stream was terminated", true, true),
            (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded", false, false),
            (Code::PermissionDenied, "etcdserver: permission denied", false, false),
            (Code::InvalidArgument, "etcdserver: revision of auth store is old", false, false),
        ] {
            let failure = server_failure(code, text, ANSWERED);
            assert_eq!((failure.is_transient(), failure.has_unknown_outcome()), (passes, open), "{text}");
        }
    }

    #[test]
    fn incomplete_answer_is_a_broken_connection() {
        let text = "protocol error: missing grpc-status trailer, stream was terminated without a final status";
        for connection_state in [PLAIN, TLS, ANSWERED] {
            assert_eq!(server_failure(Code::Unknown, text, connection_state).kind, FailureKind::Unreachable);
        }
    }

    #[test]
    fn explains_connection_errors() {
        for (text, connection_state, kind, advice) in [
            ("connection error detected: frame with invalid size", PLAIN, FailureKind::Unreachable, "peer port"),
            ("received fatal alert: CertificateRequired", TLS, FailureKind::Denied, "--cert"),
            ("received fatal alert: InternalError", MUTUAL, FailureKind::Unreachable, "log of the server"),
            ("received fatal alert: BadCertificate", MUTUAL, FailureKind::Denied, "may not accept"),
            ("connection error: Broken pipe (os error 32)", TLS, FailureKind::Denied, "--cert"),
            ("stream closed because of a broken pipe", MUTUAL, FailureKind::Denied, "may not accept"),
            ("operation was canceled: connection was not ready", TLS, FailureKind::Denied, "--cert"),
            ("operation was canceled: connection was not ready", PLAIN, FailureKind::Unreachable, "https://"),
            ("stream closed because of a broken pipe", ANSWERED, FailureKind::Unreachable, "broken pipe"),
            ("connection error: connection reset", PLAIN, FailureKind::Unreachable, "https://"),
            ("received corrupt message of type InvalidContentType", TLS, FailureKind::Unreachable, "http://"),
            ("tls handshake eof", TLS, FailureKind::Unreachable, "http://"),
            ("operation was canceled: connection closed", PLAIN, FailureKind::Unreachable, "https://"),
            ("Connection refused (os error 111)", TLS, FailureKind::Unreachable, "refused"),
        ] {
            let failure = connection_failure(text, connection_state);
            assert_eq!(failure.kind, kind, "{text}");
            assert!(failure.message.contains(advice), "{}", failure.message);
        }
    }
}
