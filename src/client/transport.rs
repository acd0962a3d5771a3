//! Opens the stream below gRPC: TCP or a unix socket, with or without TLS.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::UnixStream;
use tonic::transport::Uri;
use tower::{BoxError, ServiceExt};

use super::access::EndpointUrl;
use super::tls::TlsClient;

/// Idle time of a connection before the operating system sends TCP keepalive probes.
const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// Without a buffer, HTTP/2 and TLS would read a snapshot with one system call for each few KiB.
const READ_BUFFER_LEN: usize = 256 << 10;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Opens a stream to an endpoint. The addresses of a host name share the time `timeout`.
pub(super) async fn open(
    endpoint: EndpointUrl,
    tls: TlsClient,
    timeout: Duration,
) -> Result<TokioIo<Box<dyn Stream>>, BoxError> {
    let mut stream: Box<dyn Stream> = if let Some(path) = &endpoint.socket {
        // As in Go, `@` starts the name of an abstract socket.
        let path = path.strip_prefix('@').map_or_else(|| path.clone(), |name| format!("\0{name}"));
        Box::new(UnixStream::connect(path).await?)
    } else {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(TCP_KEEPALIVE));
        tcp.set_connect_timeout(Some(timeout));
        Box::new(tcp.oneshot(Uri::try_from(endpoint.url())?).await?.into_inner())
    };
    stream = Box::new(BufReader::with_capacity(READ_BUFFER_LEN, stream));
    if endpoint.is_tls {
        stream = Box::new(tls.connect(&endpoint.host, stream).await?);
    }
    Ok(TokioIo::new(stream))
}
