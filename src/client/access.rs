//! Options for connecting to an etcd cluster: endpoints, user, timeouts, and the files for TLS.

use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::time::Duration;

use crate::base::error::{Error, Result};
use crate::base::option::either;
use crate::base::option::{CERT, COMMAND_TIMEOUT, DIAL_TIMEOUT, ENDPOINTS, KEY, USER};

/// TLS options for connections to an etcd cluster. All fields are optional. Without a CA file, the client trusts the
/// root certificates of the system.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// Path of a PEM file with the CA certificates that the client trusts. It can also contain the servers' own.
    pub cacert: Option<PathBuf>,
    /// Path of a PEM file with the client's certificate, followed by its intermediate certificates.
    pub cert: Option<PathBuf>,
    /// Path of a PEM file with the client's private key. The key must not be encrypted.
    pub key: Option<PathBuf>,
    /// Host name in the server certificates. Only needed if the endpoint has a different host name.
    pub server_name: Option<String>,
    /// Accepts every server, without a check of its certificate.
    pub insecure_skip_tls_verify: bool,
}

/// Options for connecting to an etcd cluster: endpoints, TLS, user and timeouts.
#[derive(Clone)]
pub struct ClusterAccess {
    /// Endpoints in etcdctl's format: `host:port`, `http[s]://host:port` or `unix[s]://path`.
    pub endpoints: Vec<String>,
    /// TLS options. If they are given, endpoints without a scheme and with `unix:` also use TLS.
    pub tls: Option<TlsOptions>,
    /// User name and password for etcd's authentication.
    pub user: Option<(String, String)>,
    /// Time limit for opening a connection. It includes the name lookup, TCP and TLS.
    pub dial_timeout: Duration,
    /// Time limit for one request to a member.
    pub command_timeout: Duration,
}

impl ClusterAccess {
    /// Creates options for `endpoints` with etcdctl's default timeouts, without TLS and without a user.
    #[allow(dead_code, reason = "for tests and fuzzers")]
    pub fn new(endpoints: Vec<String>) -> Self {
        let (dial_timeout, command_timeout) = (Duration::from_secs(2), Duration::from_secs(5));
        Self { endpoints, tls: None, user: None, dial_timeout, command_timeout }
    }

    /// Parses the endpoints and removes duplicates. The order of the endpoints stays the same.
    pub(super) fn parse_endpoints(&self) -> Result<Vec<EndpointUrl>> {
        let mut parsed: Vec<EndpointUrl> = Vec::new();
        for text in &self.endpoints {
            let endpoint = EndpointUrl::parse(text, self.tls.is_some())?;
            if !parsed.iter().any(|known| known.url == endpoint.url) {
                parsed.push(endpoint);
            }
        }
        if parsed.is_empty() {
            return Err(Error::invalid_argument(format!("no endpoint given ({ENDPOINTS})")));
        }
        Ok(parsed)
    }

    /// Checks the timeouts, the user name, and that a certificate and its private key are given together.
    pub(super) fn validate(&self) -> Result<()> {
        if self.dial_timeout.is_zero() || self.command_timeout.is_zero() {
            return Err(Error::invalid_argument(format!(
                "{DIAL_TIMEOUT} and {COMMAND_TIMEOUT} must be greater than 0"
            )));
        }
        if self.user.as_ref().is_some_and(|(name, _)| name.is_empty()) {
            return Err(Error::invalid_argument(format!(
                "the user name is empty ({})",
                either("--user name:password", "`user`")
            )));
        }
        match &self.tls {
            Some(TlsOptions { cert: Some(_), key: None, .. }) => {
                Err(Error::invalid_argument(format!("{CERT} needs its private key ({KEY})")))
            }
            Some(TlsOptions { cert: None, key: Some(_), .. }) => {
                Err(Error::invalid_argument(format!("{KEY} needs its certificate ({CERT})")))
            }
            _ => Ok(()),
        }
    }
}

/// The debug output does not contain the password, because debug output can end up in logs and tracebacks.
impl fmt::Debug for ClusterAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user_name = self.user.as_ref().map(|(name, _)| name);
        write!(f, "ClusterAccess({:?}, tls: {:?}, user: {user_name:?})", self.endpoints, self.tls)
    }
}

/// URL of an etcd endpoint. It is printed exactly as the user typed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointUrl {
    typed_text: String,
    pub(super) is_tls: bool,
    url: String,
    /// The name that the server's certificate must have.
    pub(super) host: String,
    /// The path of a unix socket.
    pub(super) socket: Option<String>,
}

impl EndpointUrl {
    /// Parses an endpoint of the form `host:port`, `http[s]://host[:port]` or `unix[s]:[//]path`. As in etcdctl,
    /// `tls_if_no_scheme` decides about TLS without a scheme, and with `unix:`.
    pub fn parse(endpoint: &str, tls_if_no_scheme: bool) -> Result<Self> {
        let endpoint = endpoint.trim();
        if let Some(socket) = parse_socket(endpoint, tls_if_no_scheme) {
            return Ok(socket);
        }
        if endpoint.contains('@') {
            // The error message does not contain the endpoint, because the text before the `@` may be a password.
            return Err(Error::invalid_argument(format!(
                "an endpoint contains a user name or password (`@`): use {USER} instead"
            )));
        }
        parse_url(endpoint, tls_if_no_scheme).ok_or_else(|| {
            Error::invalid_argument(format!(
                "endpoint {endpoint:?} is not valid: give host and port, for example http://10.0.0.1:2379 or \
                 https://[::1]:2379, or a socket such as unix:///run/etcd.sock, and separate several \
                 endpoints by commas"
            ))
        })
    }

    /// Returns the endpoint as a URL with scheme, host and port. Different spellings of one endpoint have the same URL.
    pub fn url(&self) -> &str {
        &self.url
    }
}

impl fmt::Display for EndpointUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.typed_text)
    }
}

fn parse_socket(endpoint: &str, tls_if_no_scheme: bool) -> Option<EndpointUrl> {
    let (scheme, rest) = endpoint.split_once(':')?;
    let is_tls = match scheme {
        "unix" => tls_if_no_scheme,
        "unixs" => true,
        _ => return None,
    };
    let path = Some(rest.strip_prefix("//").unwrap_or(rest)).filter(|path| !path.is_empty())?;
    // etcd names its sockets like hosts, as in `localhost:2379`.
    let name = path.rsplit('/').next()?;
    Some(EndpointUrl {
        typed_text: endpoint.to_owned(),
        is_tls,
        url: format!("{}://{path}", if is_tls { "unixs" } else { "unix" }),
        host: name.rsplit_once(':').map_or(name, |(host, _)| host).to_owned(),
        socket: Some(path.to_owned()),
    })
}

fn parse_url(endpoint: &str, tls_if_no_scheme: bool) -> Option<EndpointUrl> {
    let (scheme, address) = endpoint.split_once("://").unwrap_or(("", endpoint));
    let is_tls = match scheme.to_ascii_lowercase().as_str() {
        "" => tls_if_no_scheme,
        "http" => false,
        "https" => true,
        _ => return None,
    };
    // etcdctl ignores a path, such as `/v3`. Without a port, the URL is more likely that of a file.
    let address = match address.split_once('/') {
        Some((server, "")) => server,
        Some((server, path)) if !scheme.is_empty() && server.contains(':') && !path.contains(':') => server,
        _ => address,
    };
    let (host, port) = match address.rsplit_once(':') {
        Some(("", port)) => ("localhost", port),
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ if scheme.is_empty() => return None,
        _ => (address, if is_tls { "443" } else { "80" }),
    };
    let is_valid_host = match host.strip_prefix('[') {
        Some(ipv6) => ipv6.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)),
    };
    let is_valid_port =
        port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0);
    let scheme = if is_tls { "https" } else { "http" };
    (is_valid_host && is_valid_port).then(|| EndpointUrl {
        typed_text: endpoint.to_owned(),
        is_tls,
        url: format!("{scheme}://{host}:{port}"),
        host: host.trim_matches(['[', ']']).to_owned(),
        socket: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_contains_no_password() {
        let mut access = ClusterAccess::new(vec!["a:2379".to_owned()]);
        access.user = Some(("root".to_owned(), "s3cret".to_owned()));
        let text = format!("{access:?}");

        assert!(text.contains("root"));
        assert!(!text.contains("s3cret"), "{text}");
    }

    #[test]
    fn removes_duplicate_endpoints() {
        let access = ClusterAccess::new(vec!["a:2379".to_owned(), "http://a:2379/".to_owned(), "b:2379".to_owned()]);

        assert_eq!(access.parse_endpoints().unwrap().len(), 2);
        assert!(matches!(ClusterAccess::new(Vec::new()).parse_endpoints(), Err(Error::InvalidArgument { .. })));
    }

    #[test]
    fn rejects_a_certificate_without_a_key() {
        let mut access = ClusterAccess::new(vec!["a:2379".to_owned()]);
        access.tls = Some(TlsOptions { cert: Some("c.pem".into()), ..TlsOptions::default() });

        assert!(access.validate().unwrap_err().to_string().contains("--key"));
    }

    #[test]
    fn parses_endpoints_like_etcdctl() {
        for (text, tls_if_no_scheme, url) in [
            ("127.0.0.1:2379", false, "http://127.0.0.1:2379"),
            ("127.0.0.1:2379", true, "https://127.0.0.1:2379"),
            ("http://etcd-1.local:2379/", true, "http://etcd-1.local:2379"),
            ("HTTPS://etcd-1.local:2379", false, "https://etcd-1.local:2379"),
            ("https://etcd.example", false, "https://etcd.example:443"),
            (" [::1]:2379 ", false, "http://[::1]:2379"),
            ("https://[fe80::1]", false, "https://[fe80::1]:443"),
            ("http://a:2379/v3", false, "http://a:2379"),
            (":2379", false, "http://localhost:2379"),
            ("unix:///run/etcd@1.sock", false, "unix:///run/etcd@1.sock"),
            ("unix:/run/etcd.sock", true, "unixs:///run/etcd.sock"),
            ("unixs:localhost:1", false, "unixs://localhost:1"),
        ] {
            assert_eq!(EndpointUrl::parse(text, tls_if_no_scheme).unwrap().url(), url, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_endpoints() {
        for text in [
            "",
            "localhost",
            "localhost:",
            "localhost:0",
            "localhost:+79",
            "localhost:65536",
            "localhost:port",
            "http://",
            "https://a/backup.db",
            "http://a:2379/ http://b:2379",
            "a b:2379",
            "::1:2379",
            "[::1]",
            "[::1:2379",
            "[nonsense]:2379",
            "[::1]x",
            "ftp://a:2379",
            "unix://",
            "unixs:",
        ] {
            assert!(matches!(EndpointUrl::parse(text, false), Err(Error::InvalidArgument { .. })), "{text}");
        }
    }

    #[test]
    fn rejects_a_password_in_an_endpoint_without_printing_it() {
        let message = EndpointUrl::parse("http://root:s3cret@a:2379", false).unwrap_err().to_string();

        assert!(message.contains("--user"));
        assert!(!message.contains("s3cret"), "{message}");
    }
}
