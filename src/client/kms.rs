//! Asks the KMS v2 plugin of a Kubernetes API server to decrypt a seed. This is gRPC on a unix socket, without TLS.

use std::error::Error;
use std::io;
use std::time::Duration;

use age::secrecy::zeroize::Zeroizing;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::base::threads::spawn_named;

/// Maximum size of an answer in bytes. A seed has 32.
const MAX_ANSWER: usize = 64 << 10;
/// Maximum number of characters of a plugin's error that a message shows.
const MAX_SHOWN: usize = 300;

/// Why a plugin has returned no seed.
#[derive(Debug)]
pub(crate) enum CallError {
    /// No connection was made, or the other side is no plugin for KMS v2.
    Unreachable(String),
    TimedOut,
    /// The plugin has answered with this error.
    Refused(String),
}

#[derive(prost::Message)]
struct DecryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    plaintext: Vec<u8>,
}

/// Sends a `DecryptRequest`, and returns the plaintext. As in Go, `@` starts the name of an abstract socket.
///
/// The call blocks. It has a thread and a runtime of its own, so the caller may be inside another runtime.
pub(crate) fn decrypt(
    socket: &str,
    request: impl prost::Message + 'static,
    timeout: Duration,
) -> Result<Zeroizing<Vec<u8>>, CallError> {
    let path = socket.strip_prefix('@').map_or_else(|| socket.to_owned(), |name| format!("\0{name}"));
    let call = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let limited = async { tokio::time::timeout(timeout, send(path, request)).await };
        runtime.map_err(|error| unreachable(&error))?.block_on(limited).unwrap_or(Err(CallError::TimedOut))
    };
    let thread = spawn_named("dcos-etcd-kms", call).map_err(|error| unreachable(&error))?;
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

async fn send(path: String, request: impl prost::Message + 'static) -> Result<Zeroizing<Vec<u8>>, CallError> {
    let mut stream = Some(UnixStream::connect(path).await.map_err(|error| unreachable(&error))?);
    let connector = tower::service_fn(move |_| {
        std::future::ready(stream.take().map(TokioIo::new).ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)))
    });
    // The URL only names the authority of the request.
    let channel = Endpoint::from_static("http://localhost").connect_with_connector(connector).await;
    let mut client = Grpc::new(channel.map_err(|_| broken())?).max_decoding_message_size(MAX_ANSWER);
    client.ready().await.map_err(|_| broken())?;
    let method = PathAndQuery::from_static("/v2.KeyManagementService/Decrypt");
    let answer = client.unary(Request::new(request), method, ProstCodec::<_, DecryptResponse>::default()).await;
    answer.map(|answer| Zeroizing::new(answer.into_inner().plaintext)).map_err(|status| from_status(&status))
}

fn from_status(status: &Status) -> CallError {
    let text: String = status.message().chars().take(MAX_SHOWN).collect();
    match status.code() {
        // Only a status that was made on this side has a source.
        _ if status.source().is_some() => broken(),
        Code::Unimplemented => CallError::Unreachable("the program there does not serve KMS v2".to_owned()),
        Code::Unavailable | Code::DeadlineExceeded => {
            CallError::Unreachable(format!("it can't reach its service, and answers {text:?}"))
        }
        _ => CallError::Refused(text),
    }
}

fn unreachable(error: &io::Error) -> CallError {
    CallError::Unreachable(error.to_string())
}

fn broken() -> CallError {
    CallError::Unreachable("the connection has ended without an answer in gRPC".to_owned())
}
