//! Decides whether a certificate is trusted, by the rules of Go's `crypto/x509`, which etcdctl uses.
//!
//! webpki finds the paths to a trusted certificate, and checks their signatures and name constraints. [`check_path`] has
//! all other rules. Unlike those of webpki, they also apply to the trusted certificate.
//!
//! A certificate that is itself in the CA file is *pinned*, and needs no issuer.
//!
//! A negative serial number is accepted, as in etcdctl 3.5. Unlike etcdctl, a malformed certificate in the CA file is
//! skipped if the chain does not need it.

use std::cell::OnceCell;

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::alg_id::{ML_DSA_44, ML_DSA_65, ML_DSA_87};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};

use super::certificate::{Certificate, Malformed, Oid};
use super::policy;
use super::reduced::{AsSigned, Reduced};

const ANY_PURPOSE: Oid<'_> = &[0x55, 0x1d, 37, 0];

/// The side of a connection that shows a certificate.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Purpose {
    Server,
    Client,
}

impl Purpose {
    fn oid(self) -> Oid<'static> {
        match self {
            Self::Server => &[0x2b, 6, 1, 5, 5, 7, 3, 1],
            Self::Client => &[0x2b, 6, 1, 5, 5, 7, 3, 2],
        }
    }
}

/// Why a certificate is not trusted.
#[derive(Debug, thiserror::Error)]
#[error("the certificate is not trusted")]
pub(crate) struct Distrust {
    pub(super) place: Place,
    pub(super) fault: Fault,
}

/// The place of a certificate in its chain.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Place {
    Leaf,
    Intermediate,
    Root,
}

impl Place {
    fn has(self, fault: impl Into<Fault>) -> Distrust {
        Distrust { place: self, fault: fault.into() }
    }
}

#[derive(Debug)]
pub(super) enum Fault {
    Malformed(Malformed),
    /// A critical extension that is not evaluated.
    Unhandled(Vec<u8>),
    Expired(i64),
    NotValidBefore(i64),
    Purpose,
    NoCa,
    KeyUsage,
    PathLen(u64),
    Policy,
    /// A name can't be compared with the constraints of a CA.
    Incomparable,
    /// The trusted certificate is another edition of one in the chain.
    Repeated,
    Webpki(webpki::Error),
}

impl From<Malformed> for Fault {
    fn from(part: Malformed) -> Self {
        Self::Malformed(part)
    }
}

impl From<webpki::Error> for Fault {
    fn from(error: webpki::Error) -> Self {
        Self::Webpki(error)
    }
}

/// Checks that `roots` contains a certificate, or the CA that has signed it. Names are not checked.
pub(crate) fn verify(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), Distrust> {
    let leaf = read_leaf(certificate)?;
    let intermediates = intermediates.iter().map(|one| Reduced::new(Certificate::parse(one)?, true));
    let intermediates = intermediates.collect::<Result<Vec<_>, _>>().map_err(|part| Place::Intermediate.has(part))?;
    check_use(&leaf.original, purpose, now).map_err(|fault| Place::Leaf.has(fault))?;
    if roots.contains(certificate) {
        return Ok(());
    }
    let sent: Vec<_> = std::iter::once(&leaf).chain(&intermediates).collect();
    let is_issuer = |subject: &[u8]| sent.iter().any(|one| one.original.issuer == subject);
    // The first fault of a CA that fits says more than the error of webpki, which has seen all candidates.
    let cause = OnceCell::new();
    let (mut trusted, mut unreadable) = (Vec::new(), None);
    for root in roots {
        match Certificate::parse(root) {
            Ok(root) if is_issuer(root.subject) => trusted.extend(Reduced::new(root, true)),
            Err(part) if anchor_from_trusted_cert(root).is_ok_and(|root| is_issuer(&root.subject)) => {
                unreadable = Some(Place::Root.has(part));
            }
            _ => {}
        }
    }
    let check = |path: &VerifiedPath<'_>| {
        let middle = path.intermediate_certificates().map(|one| find_original(&intermediates, one.subject()));
        let middle = middle.collect::<Result<Vec<_>, _>>()?;
        let root = find_original(&trusted, &path.anchor().subject)?;
        check_path(&leaf.original, &middle, root, purpose, now).map_err(|distrust| {
            cause.get_or_init(|| distrust);
            webpki::Error::UnknownIssuer
        })
    };
    find_path(&leaf, &sent, &trusted, now, &check)
        .map_err(|error| cause.into_inner().or(unreadable).unwrap_or(Place::Leaf.has(error)))
}

/// Checks that a certificate is valid for a host.
pub(crate) fn check_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Distrust> {
    EndEntityCert::try_from(&read_leaf(certificate)?.copy)
        .and_then(|leaf| leaf.verify_is_valid_for_subject_name(name))
        .map_err(|error| Place::Leaf.has(error))
}

pub(super) fn read_leaf(der: &[u8]) -> Result<Reduced<'_>, Distrust> {
    Reduced::leaf(der).map_err(|part| Place::Leaf.has(part))
}

/// Searches for a path with valid signatures that passes `check`. `sent` begins with `leaf`.
fn find_path(
    leaf: &Reduced<'_>,
    sent: &[&Reduced<'_>],
    trusted: &[Reduced<'_>],
    now: UnixTime,
    check: &dyn Fn(&VerifiedPath<'_>) -> Result<(), webpki::Error>,
) -> Result<(), webpki::Error> {
    let all = default_provider().signature_verification_algorithms.all.iter();
    let of_go = all.filter(|one| ![ML_DSA_44, ML_DSA_65, ML_DSA_87].contains(&one.signature_alg_id()));
    let wrapped: Vec<_> = of_go.map(|&algorithm| AsSigned { algorithm, certificates: sent }).collect();
    let algorithms: Vec<_> = wrapped.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
    let anchors: Vec<_> = trusted.iter().filter_map(|root| anchor_from_trusted_cert(&root.copy).ok()).collect();
    let intermediates: Vec<_> = sent.iter().skip(1).map(|one| CertificateDer::from(&*one.copy)).collect();
    let leaf = EndEntityCert::try_from(&leaf.copy)?;
    // The copies name no purposes, so each one passes.
    leaf.verify_for_usage(&algorithms, &anchors, &intermediates, now, KeyUsage::server_auth(), None, Some(check))
        .map(drop)
}

fn find_original<'a>(candidates: &'a [Reduced<'a>], part: &[u8]) -> Result<&'a Certificate<'a>, webpki::Error> {
    candidates.iter().find(|one| one.holds(part)).map(|one| &one.original).ok_or(webpki::Error::UnknownIssuer)
}

/// Checks that each CA of a path may sign what is below it. `intermediates` begin with the issuer of `leaf`.
fn check_path(
    leaf: &Certificate<'_>,
    intermediates: &[&Certificate<'_>],
    root: &Certificate<'_>,
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), Distrust> {
    let mut below = vec![leaf];
    for (issuer, place) in intermediates.iter().map(|&one| (one, Place::Intermediate)).chain([(root, Place::Root)]) {
        check_use(issuer, purpose, now)
            .and_then(|()| check_issuer(issuer, place, &below))
            .map_err(|fault| place.has(fault))?;
        below.push(issuer);
    }
    if policy::is_satisfied(leaf, intermediates) { Ok(()) } else { Err(Place::Leaf.has(Fault::Policy)) }
}

/// Checks the rules that hold for each certificate of a chain.
fn check_use(certificate: &Certificate<'_>, purpose: Purpose, now: UnixTime) -> Result<(), Fault> {
    let Certificate { not_before, not_after, purposes, .. } = certificate;
    let now = now.as_secs().cast_signed();
    if now > *not_after {
        Err(Fault::Expired(*not_after))
    } else if now < *not_before {
        Err(Fault::NotValidBefore(*not_before))
    } else if let Some(id) = certificate.unhandled {
        Err(Fault::Unhandled(id.to_vec()))
    } else if !purposes.is_empty() && !purposes.contains(&purpose.oid()) && !purposes.contains(&ANY_PURPOSE) {
        Err(Fault::Purpose)
    } else {
        Ok(())
    }
}

fn check_issuer(issuer: &Certificate<'_>, place: Place, below: &[&Certificate<'_>]) -> Result<(), Fault> {
    let is_same =
        |one: &&Certificate<'_>| (one.subject, one.key, &one.names) == (issuer.subject, issuer.key, &issuer.names);
    let mut names = below.iter().flat_map(|one| &one.names);
    if below.iter().any(is_same) {
        Err(Fault::Repeated)
    } else if !issuer.is_ca && (issuer.has_extensions || place != Place::Root) {
        Err(Fault::NoCa)
    } else if issuer.forbids_signing {
        Err(Fault::KeyUsage)
    } else if let Some(limit) = issuer.path_len.filter(|&limit| below.len() as u64 - 1 > limit) {
        Err(Fault::PathLen(limit))
    } else if !issuer.constraints.is_empty() && !names.all(|name| name.is_comparable()) {
        Err(Fault::Incomparable)
    } else {
        Ok(())
    }
}
