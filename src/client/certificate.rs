//! Predicts whether TLS would accept a certificate file. A file that can't be read or parsed is never accepted.

use std::path::Path;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::base::{pem, tls};
use crate::storage::disk::read_key_file;

pub(super) const PEER_ADVICE: tls::Advice = tls::Advice {
    ca_file: "the CA file of the members",
    option: "etcd's peer-trusted-ca-file",
    other_name: "issue one for this peer URL",
    last_resort: "skip this check",
};

/// Returns whether a server's certificate is valid for a host name or an IP address.
pub fn has_name(certificate: &Path, host: &str) -> bool {
    let chain = read_chain(certificate);
    let (Some(first), Ok(name)) = (chain.first(), ServerName::try_from(host)) else { return false };
    tls::check_name(first, &name).is_ok()
}

/// Returns whether the file `authority` contains a certificate or its CA, for the use by a client or by a server.
/// `None` means the CAs of the system.
pub fn is_signed_by(certificate: &Path, authority: Option<&Path>, as_client: bool) -> bool {
    check_chain(&read_chain(certificate), authority, as_client).is_ok()
}

/// Returns the Unix time at which each certificate of a file expires.
pub fn read_expiries(path: &Path) -> Vec<i64> {
    read_chain(path).iter().filter_map(|der| tls::expiry(der)).collect()
}

/// Returns the certificates of a file in DER. A key in the same file is left out.
pub fn read_chain(path: &Path) -> Vec<CertificateDer<'static>> {
    // Opening a named pipe would block.
    let file = if path.is_file() { read_key_file(path).unwrap_or_default() } else { Vec::new() };
    pem::certificates(&file).unwrap_or_default().into_iter().map(CertificateDer::from).collect()
}

/// Checks the chain of another member: that of its server at `host`, or without a host that of its client.
///
/// # Errors
/// The reason why a member with the CAs in `authority` refuses the chain, with advice.
pub fn check_peer(chain: &[CertificateDer<'_>], authority: Option<&Path>, host: Option<&str>) -> Result<(), String> {
    check_chain(chain, authority, host.is_none())?;
    let name = host.and_then(|host| ServerName::try_from(host).ok());
    let checked = chain.first().zip(name).map(|(first, name)| tls::check_name(first, &name));
    checked.unwrap_or(Ok(())).map_err(|cause| tls::explain(&cause, &PEER_ADVICE))
}

fn check_chain(chain: &[CertificateDer<'_>], authority: Option<&Path>, as_client: bool) -> Result<(), String> {
    let (first, rest) = chain.split_first().ok_or("the certificate can't be read")?;
    let purpose = if as_client { tls::Purpose::Client } else { tls::Purpose::Server };
    let roots = authority.map_or_else(tls::system_roots, read_chain);
    tls::verify(first, rest, &roots, purpose, UnixTime::now()).map_err(|cause| tls::explain(&cause, &PEER_ADVICE))
}
