//! Reads the certificate and key files for TLS, and checks them.
//!
//! tonic does not check PEM files. If a CA file contains no valid certificate, tonic reports an "unknown issuer" error
//! when it connects. This module finds the problem earlier, and its error names the file.

use std::path::Path;

use rustls::RootCertStore;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::access::TlsOptions;
use crate::durable::read_key_file;
use crate::error::{Error, Result};

/// Reads and checks the TLS files. Without a CA file, the client trusts the root certificates of the system.
pub(super) fn load_tls_files(options: &TlsOptions) -> Result<ClientTlsConfig> {
    let mut config = match &options.cacert {
        Some(path) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read_and_check_ca_pem(path)?)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    if let (Some(cert), Some(key)) = (&options.cert, &options.key) {
        config = config.identity(read_and_check_client_identity(cert, key)?);
    }
    if let Some(name) = &options.server_name {
        rustls::pki_types::ServerName::try_from(name.as_str())
            .map_err(|_| Error::invalid_argument(format!("--server-name {name:?} is not a DNS name or IP address")))?;
        config = config.domain_name(name);
    }
    Ok(config)
}

fn read_and_check_ca_pem(path: &Path) -> Result<Vec<u8>> {
    let pem = read_file(path, "reading --cacert")?;
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates("--cacert", path, &pem)? {
        roots.add(certificate).map_err(|error| unusable_tls_file_error("--cacert", path, &error.to_string()))?;
    }
    Ok(pem)
}

fn read_and_check_client_identity(cert_path: &Path, key_path: &Path) -> Result<Identity> {
    let cert_pem = read_file(cert_path, "reading --cert")?;
    let key_pem = read_file(key_path, "reading --key")?;
    let chain = parse_certificates("--cert", cert_path, &cert_pem)?;
    let private_key = PrivateKeyDer::from_pem_slice(&key_pem).map_err(|_| {
        let encrypted = key_pem.windows(9).any(|window| window == b"ENCRYPTED");
        let reason = if encrypted {
            "the private key is encrypted; store it without a passphrase"
        } else {
            "the file contains no PEM private key"
        };
        unusable_tls_file_error("--key", key_path, reason)
    })?;
    match CertifiedKey::from_der(chain, private_key, &default_provider()) {
        Ok(_) => Ok(Identity::from_pem(cert_pem, key_pem)),
        Err(rustls::Error::InconsistentKeys(_)) => Err(Error::invalid_argument(format!(
            "--key {} does not belong to the certificate --cert {}",
            key_path.display(),
            cert_path.display()
        ))),
        Err(rustls::Error::InvalidCertificate(error)) => {
            Err(unusable_tls_file_error("--cert", cert_path, &error.to_string()))
        }
        Err(error) => Err(unusable_tls_file_error("--key", key_path, &error.to_string())),
    }
}

fn parse_certificates(option_name: &str, path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let found: std::result::Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Ok(_) => Err(unusable_tls_file_error(option_name, path, "the file contains no PEM certificate")),
        Err(_) => Err(unusable_tls_file_error(option_name, path, "its PEM data is damaged")),
    }
}

fn read_file(path: &Path, action_in_error: &'static str) -> Result<Vec<u8>> {
    read_key_file(path).map_err(Error::io(action_in_error, path))
}

fn unusable_tls_file_error(option_name: &str, path: &Path, reason: &str) -> Error {
    Error::invalid_argument(format!("{option_name} {} can't be used: {reason}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(tls: &TlsOptions) -> String {
        load_tls_files(tls).map(|_| ()).unwrap_err().to_string()
    }

    #[test]
    fn error_names_a_missing_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("absent.pem");
        let tls = TlsOptions { cacert: Some(path.clone()), ..TlsOptions::default() };

        assert!(matches!(load_tls_files(&tls), Err(Error::Io { path: named, .. }) if named == path));
    }

    #[test]
    fn errors_name_invalid_pem_files() {
        let dir = tempfile::tempdir().unwrap();
        let text = dir.path().join("text.pem");
        std::fs::write(&text, "hello").unwrap();
        let damaged = dir.path().join("damaged.pem");
        std::fs::write(&damaged, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").unwrap();
        let encrypted = dir.path().join("encrypted.pem");
        std::fs::write(
            &encrypted,
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
        )
        .unwrap();

        assert!(message(&TlsOptions { cacert: Some(text.clone()), ..TlsOptions::default() }).contains("text.pem"));
        assert!(
            message(&TlsOptions { cacert: Some(damaged.clone()), ..TlsOptions::default() }).contains("damaged.pem")
        );
        let with_key = |cert: &Path, key: &Path| TlsOptions {
            cert: Some(cert.to_owned()),
            key: Some(key.to_owned()),
            ..TlsOptions::default()
        };
        assert!(message(&with_key(&text, &encrypted)).contains("--cert"));
        assert!(message(&with_key(&damaged, &text)).contains("no PEM private key"));
        assert!(message(&with_key(&damaged, &encrypted)).contains("passphrase"));
    }

    #[test]
    fn rejects_an_invalid_server_name() {
        let tls = TlsOptions { server_name: Some("not a name".to_owned()), ..TlsOptions::default() };

        assert!(message(&tls).contains("--server-name"));
    }
}
