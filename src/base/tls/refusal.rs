//! Explains why the certificate of a server is refused.

use std::error::Error;
use std::io;

use der::asn1::ObjectIdentifier;
use rustls::{CertificateError, OtherError};

use super::certificate::Malformed;
use super::chain::{Distrust, Fault, Place};
use crate::base::clock::format_rfc3339;

/// The parts of the advice that depend on the kind of the server.
pub(crate) struct Advice {
    /// The file with the CA of such a server.
    pub(crate) ca_file: &'static str,
    /// The flag or the variable that takes this file.
    pub(crate) option: &'static str,
    /// What to do if the certificate is for another name.
    pub(crate) other_name: &'static str,
    pub(crate) last_resort: &'static str,
}

impl Advice {
    /// Returns the advice for a server of HTTPS, whose CA file is named by `variable`.
    pub(crate) fn https(variable: &'static str) -> Self {
        Self {
            ca_file: "the server's CA file",
            option: variable,
            other_name: "issue one for this name",
            last_resort: "ask the operator of the server",
        }
    }
}

/// Returns the reason and the advice if the cause of `error` is a refused certificate.
pub(crate) fn explain_refusal(error: &(dyn Error + 'static), advice: &Advice) -> Option<String> {
    // The `source` of an I/O error skips the error that it wraps.
    let mut causes = std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    });
    let rustls::Error::InvalidCertificate(fault) = causes.find_map(<dyn Error>::downcast_ref)? else { return None };
    if let CertificateError::Other(OtherError(cause)) = fault
        && let Some(cause) = cause.downcast_ref()
    {
        return Some(explain(cause, advice));
    }
    // Only the signature of the handshake fails in another way.
    Some(format!(
        "the server's signature can't be verified: its key is of a kind that is not supported, such as RSA with less \
         than 2048 bits, or does not belong to its certificate; give it a new key and certificate, or {}",
        advice.last_resort
    ))
}

/// Says why the certificate of a server is refused, and what to do.
pub(crate) fn explain(cause: &Distrust, advice: &Advice) -> String {
    let Advice { option, last_resort, .. } = advice;
    let (owner, replace) = match cause.place {
        Place::Leaf => ("the server's certificate", "issue a new one".to_owned()),
        Place::Intermediate => ("an intermediate CA certificate that the server sends", pin_instead(option)),
        Place::Root => ("the CA certificate that signed the server's certificate", pin_instead(option)),
    };
    let date = |seconds: i64| format_rfc3339(seconds.cast_unsigned());
    let (text, step) = match &cause.fault {
        Fault::Webpki(error) => return format!("{owner} {}", explain_webpki(error, advice)),
        Fault::Expired(end) => {
            (format!("is expired since {}", date(*end)), "renew it, correct this machine's clock".into())
        }
        Fault::NotValidBefore(start) => {
            (format!("is not valid before {}", date(*start)), "correct this machine's clock".into())
        }
        Fault::Malformed(part) => (describe_malformed(part), "replace it".into()),
        Fault::Unhandled(id) => {
            (format!("marks {} as critical, which is not supported", describe_extension(id)), replace)
        }
        Fault::Purpose if cause.place == Place::Leaf => {
            ("is not for servers".into(), "issue one with serverAuth".into())
        }
        Fault::Purpose => {
            ("is not permitted to sign for servers: its extendedKeyUsage lacks serverAuth".into(), replace)
        }
        Fault::NoCa => ("is not permitted to sign certificates: it lacks CA:TRUE".into(), replace),
        Fault::KeyUsage => ("is not permitted to sign certificates: its keyUsage lacks keyCertSign".into(), replace),
        Fault::PathLen(limit) => {
            (format!("is not permitted to have so many CAs below it: it has pathlen:{limit}"), replace)
        }
        Fault::Policy => ("has no certificate policy that its chain permits, although one is required".into(), replace),
        Fault::Incomparable => (
            "has name constraints, and a certificate below it has a malformed name, or a URI without a DNS name".into(),
            replace,
        ),
        Fault::Repeated => ("has the same names and key as the certificate that it has signed".into(), replace),
    };
    format!("{owner} {text}; {step}, or {last_resort}")
}

fn pin_instead(option: &str) -> String {
    format!("replace it, give the server's certificate itself ({option})")
}

fn describe_malformed(part: &Malformed) -> String {
    match part {
        Malformed::Structure => "is malformed".into(),
        Malformed::Name => "has a subject or issuer with a character or a type of string that is not permitted".into(),
        Malformed::Key => "has a public key that is malformed or compressed".into(),
        Malformed::Extension(id) => format!("is malformed: {} is invalid or repeated", describe_extension(id)),
    }
}

fn describe_extension(id: &[u8]) -> String {
    ObjectIdentifier::from_bytes(id).map_or_else(|_| "an extension".into(), |id| format!("the extension {id}"))
}

/// Explains a fault of the signatures or the names.
fn explain_webpki(error: &webpki::Error, advice: &Advice) -> String {
    use webpki::Error as E;
    let Advice { ca_file, option, other_name, last_resort } = advice;
    let pin = format!("give this certificate itself ({option}), or {last_resort}");
    match error {
        E::UnknownIssuer => {
            format!("is not signed by a trusted CA; give {ca_file}, or this certificate ({option}), or {last_resort}")
        }
        E::InvalidSignatureForPublicKey | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => format!(
            "is not signed by a trusted CA: the CA with that name has another key, or an RSA key of less than 2048 \
             bits; give {ca_file}, or this certificate ({option}), or {last_resort}"
        ),
        E::CertNotValidForName(names) => {
            // webpki describes a name as `DnsName("a")` or `IpAddress(::1)`.
            let hosts = names.presented.iter().filter_map(|name| {
                let host = name.strip_prefix("DnsName(").or_else(|| name.strip_prefix("IpAddress("))?;
                Some(host.trim_matches(['"', ')']).escape_debug().to_string())
            });
            match hosts.collect::<Vec<_>>().join(", ").as_str() {
                "" => {
                    format!("has no subjectAltName, so it is valid for no host; issue one that has, or {last_resort}")
                }
                hosts => format!(
                    "is for another name: it is valid for {hosts}, not for {}; use an endpoint with such a name, or \
                     {other_name}",
                    names.expected.to_str()
                ),
            }
        }
        E::NameConstraintViolation => format!(
            "has a name that its CA is not permitted to sign, or a URI or an email address under a name constraint, \
             which is not supported; {pin}"
        ),
        E::MalformedDnsIdentifier | E::MalformedNameConstraint => {
            format!("has a DNS name that can't be compared with the name constraints of its CA; {pin}")
        }
        E::UnsupportedSignatureAlgorithmContext(_) => {
            format!("is signed with an algorithm that is not supported, such as SHA-1; {pin}")
        }
        E::MaximumPathDepthExceeded | E::MaximumSignatureChecksExceeded | E::MaximumPathBuildCallsExceeded => {
            format!("comes with too many intermediate CA certificates: a chain can have 6; {pin}")
        }
        _ => format!("is malformed, or has a chain that is not supported; issue a new one, or {last_resort}"),
    }
}
