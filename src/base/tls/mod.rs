//! Checks the certificates of all servers: etcd, object stores and monitoring services.

mod certificate;
mod chain;
mod names;
mod policy;
mod reduced;
mod refusal;

use std::sync::{Arc, OnceLock};

use rustls::client::WantsClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, OtherError, SignatureScheme};

use self::chain::{Distrust, read_leaf};
pub(crate) use self::chain::{Purpose, check_name, verify};
pub(crate) use self::refusal::{Advice, explain, explain_refusal};
use super::error::{Error, Result};

/// Returns the Unix time after which a certificate is expired, or `None` if it can't be parsed.
pub(crate) fn expiry(der: &[u8]) -> Option<i64> {
    certificate::Certificate::parse(der).ok().map(|certificate| certificate.not_after)
}

/// Begins the settings of a client that trusts `roots`, or else the certificates of the system. With `is_off`, it trusts
/// every server.
pub(crate) fn config(
    roots: Option<Vec<CertificateDer<'static>>>,
    is_off: bool,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let provider = Arc::new(default_provider());
    let roots = roots.map_or_default(OnceLock::from);
    let verifier = Verifier { roots, algorithms: provider.signature_verification_algorithms, is_off };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| Error::invalid_argument(format!("TLS can't be used: {error}")))?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Reads the CA certificates of the system, which may have none.
pub(crate) fn system_roots() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

#[derive(Debug)]
struct Verifier {
    /// Without a CA file, the first handshake reads the certificates of the system.
    roots: OnceLock<Vec<CertificateDer<'static>>>,
    algorithms: WebPkiSupportedAlgorithms,
    /// True if every server is accepted. Its signature is then not checked either, because any key would do.
    is_off: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        if !self.is_off {
            let roots = self.roots.get_or_init(system_roots);
            verify(certificate, intermediates, roots, Purpose::Server, now)?;
            check_name(certificate, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        if self.is_off {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, &read_leaf(certificate)?.copy, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        if self.is_off {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, &read_leaf(certificate)?.copy, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl From<Distrust> for rustls::Error {
    fn from(cause: Distrust) -> Self {
        CertificateError::Other(OtherError(Arc::new(cause))).into()
    }
}
