//! The certificates and the proxies of HTTP clients, as the environment selects them.

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Client, ClientBuilder, Proxy, Url};
use rustls::pki_types::CertificateDer;

use super::setting::Setting;
use crate::base::error::{Error, Result, root_cause};
use crate::base::{pem, tls};
use crate::storage::disk::read_key_file;

/// Firewalls reject requests without this header.
const USER_AGENT: &str = concat!("dcos-etcd/", env!("CARGO_PKG_VERSION"));

/// What stands before `_PROXY` in the names of the variables.
const PROXY_SCHEMES: [&str; 3] = ["http", "https", "all"];

/// Returns a builder for a client that trusts the certificates of the system, and uses the proxies in the environment.
pub fn client_builder() -> Result<ClientBuilder> {
    with_proxies(trusting(None)?)
}

/// Returns a builder for a client without a proxy. The certificates in `ca_file` replace those of the system.
pub(super) fn trusting(ca_file: Option<&Setting>) -> Result<ClientBuilder> {
    let roots = ca_file.map(read_roots).transpose()?.or_else(extended_roots);
    let tls = tls::config(roots, false)?.with_no_client_auth();
    Ok(Client::builder().no_proxy().user_agent(USER_AGENT).tls_backend_preconfigured(tls))
}

/// Returns the certificates of the system with those for Python's programs, such as `aws` and `az`, if there are any.
fn extended_roots() -> Option<Vec<CertificateDer<'static>>> {
    let added = read_roots(&Setting::var("REQUESTS_CA_BUNDLE")?).inspect_err(|error| log::warn!("{error}")).ok()?;
    Some([added, tls::system_roots()].concat())
}

/// Returns the reason and the advice if the cause of `error` is a refused certificate. `variable` takes a CA file.
///
/// An unusable `SSL_CERT_FILE` is named too, because it silently takes the place of the system's certificates.
pub(crate) fn explain_distrust(error: &reqwest::Error, variable: &'static str) -> Option<String> {
    let refusal = tls::explain_refusal(error, &tls::Advice::https(variable))?;
    Some(match Setting::var("SSL_CERT_FILE").map(|file| read_roots(&file)) {
        Some(Err(unusable)) => format!("{refusal}. Also, {unusable}"),
        _ => refusal,
    })
}

fn read_roots(file: &Setting) -> Result<Vec<CertificateDer<'static>>> {
    let path = file.path();
    let bytes = read_key_file(&path).map_err(|error| {
        let source = std::io::Error::new(error.kind(), format!("{error}; check {}", file.name));
        Error::io("reading", &path)(source)
    })?;
    let unusable = |error| Error::invalid_argument(format!("{}: {} can't be used: {error}", file.name, path.display()));
    Ok(pem::certificates(&bytes).map_err(unusable)?.into_iter().map(CertificateDer::from).collect())
}

/// Adds the proxies, by the rules of Python, in which the tools of the stores are written. The crate `reqwest` would also
/// silently skip a variable that ends with a line break.
pub(super) fn with_proxies(mut builder: ClientBuilder) -> Result<ClientBuilder> {
    let exceptions = find_proxy_setting("no_proxy").map_or_default(|list| list.text);
    for scheme in PROXY_SCHEMES {
        let Some(setting) = find_proxy_setting(&format!("{scheme}_proxy")) else { continue };
        let (address, exceptions) = (setting.with_scheme("http").line()?, exceptions.clone());
        Proxy::all(&address).map_err(|error| {
            setting.invalid(&format!("is not a URL ({}); write for example http://proxy:3128", root_cause(&error)))
        })?;
        builder = builder.proxy(Proxy::custom(move |url| {
            let is_direct = exceptions.split(',').any(|entry| is_exception(entry.trim(), url));
            ([url.scheme(), "all"].contains(&scheme) && !is_direct).then(|| address.clone())
        }));
    }
    Ok(builder)
}

/// The name in lower case counts even if its value is empty.
fn find_proxy_setting(name: &str) -> Option<Setting> {
    match super::variables::var(name) {
        Some(value) => Setting::new(name, value),
        None => Setting::var(&name.to_ascii_uppercase()),
    }
}

/// Returns whether an entry of `NO_PROXY` matches: `*`, a domain, an address or a network, with or without a port.
fn is_exception(entry: &str, url: &Url) -> bool {
    let (host, port) = match entry.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port)),
        _ => (entry, None),
    };
    if port.is_some_and(|port| port.parse().ok() != url.port_or_known_default()) {
        return false;
    }
    // The matcher has no ports.
    let matcher = Matcher::builder().all("http://proxy").no(host.trim_matches(['[', ']'])).build_lossy();
    url.as_str().parse().is_ok_and(|uri| matcher.intercept(&uri).is_none())
}
