//! Asks a cluster whether authentication is enabled, and whether its users and roles have changed.

use std::sync::{Mutex, PoisonError};

use etcd_client::GetOptions;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use super::connect::Connection;
use super::failure::{FailureKind, RequestResult};
use super::requests::{Response, SMALLEST_KEY};
use crate::base::facts::AuthStatus;

/// The accepted user of a connection. etcd-client has no `AuthStatus` request, and does not share its token. So this
/// request gets a token of its own, if the server asks for one.
pub(super) struct Login {
    user: (String, String),
    token: Mutex<Option<String>>,
}

impl Login {
    pub(super) fn new(user: (String, String)) -> Self {
        Self { user, token: Mutex::default() }
    }
}

/// The fields of `etcdserverpb.AuthStatusResponse` after its header.
#[derive(prost::Message)]
struct AuthStatusResponse {
    #[prost(bool, tag = "2")]
    enabled: bool,
    #[prost(uint64, tag = "3")]
    revision: u64,
}

impl Response for Option<AuthStatus> {}
impl Response for etcd_client::AuthenticateResponse {}

impl Connection {
    /// Returns the state of authentication. The revision is unknown on etcd 3.4, and if the user may not read it.
    ///
    /// The result is `None` for a client with only a certificate on etcd 3.4, which is served with and without
    /// authentication.
    pub async fn auth_status(&self) -> RequestResult<Option<AuthStatus>> {
        let mut answer = self.send_auth_status().await;
        if let (Err(failure), Some(login)) = (&answer, &self.login)
            && (failure.kind == FailureKind::Denied || failure.is_token_stale())
        {
            let ((name, password), mut client) = (login.user.clone(), self.client.auth_client());
            let accepted = self.send_request("Authenticate", client.authenticate(name, password)).await?;
            *login.token.lock().unwrap_or_else(PoisonError::into_inner) = Some(accepted.token().to_owned());
            answer = self.send_auth_status().await;
        }
        match answer {
            Ok(None) => self.infer_auth_status().await,
            Err(failure) if failure.is_denied() => Ok(Some(AuthStatus::ENABLED)),
            answer => answer,
        }
    }

    /// Sends `Auth.AuthStatus`. Returns `None` if the server does not have this request.
    async fn send_auth_status(&self) -> RequestResult<Option<AuthStatus>> {
        let mut request = Request::new(());
        let token = self.login.as_ref().and_then(|login| login.token.lock().ok()?.as_ref()?.parse().ok());
        if let Some(token) = token {
            request.metadata_mut().insert("token", token);
        }
        let mut client = Grpc::new(self.channel.clone());
        let send = async {
            client.ready().await?;
            let path = PathAndQuery::from_static("/etcdserverpb.Auth/AuthStatus");
            match client.unary(request, path, ProstCodec::default()).await.map(tonic::Response::into_inner) {
                Ok(AuthStatusResponse { enabled, revision }) => {
                    Ok(Some(AuthStatus { enabled, revision: Some(revision) }))
                }
                Err(status) if status.code() == Code::Unimplemented => Ok(None),
                Err(status) => Err(status.into()),
            }
        };
        Box::pin(self.send_request("AuthStatus", send)).await
    }

    /// Finds out whether the server asks for a user.
    async fn infer_auth_status(&self) -> RequestResult<Option<AuthStatus>> {
        if self.login.is_some() {
            return Ok(Some(AuthStatus::ENABLED));
        }
        let options = GetOptions::new().with_count_only();
        match self.range("a linearizable read", SMALLEST_KEY, options).await {
            Ok(_) if self.connection_state().client_certificate => Ok(None),
            Ok(_) => Ok(Some(AuthStatus { enabled: false, revision: None })),
            Err(failure) if failure.is_denied() => Ok(Some(AuthStatus::ENABLED)),
            Err(failure) => Err(failure),
        }
    }
}
