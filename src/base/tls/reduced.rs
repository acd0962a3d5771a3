//! Gives webpki a copy of a certificate with only what it shall check: names, name constraints, key and signature.
//!
//! webpki follows the rules of the public web, and has no options for them. It refuses `CA:TRUE` in the certificate of a
//! server, critical policies, and constraints for directory names. [`super::chain`] checks all that the copy lacks.

use der::asn1::AnyRef;
use der::{Encode, Tag};
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};

use super::certificate::{ALT_NAMES, BASIC_CONSTRAINTS, Certificate, NAME_CONSTRAINTS, Oid, Result, constructed};
use super::names::Name;

/// A certificate and its copy for webpki.
#[derive(Debug)]
pub(super) struct Reduced<'a> {
    pub(super) original: Certificate<'a>,
    pub(super) copy: CertificateDer<'static>,
}

impl<'a> Reduced<'a> {
    /// Reads the first certificate of a chain.
    pub(super) fn leaf(der: &'a [u8]) -> Result<Self> {
        Self::new(Certificate::parse(der)?, false)
    }

    pub(super) fn new(original: Certificate<'a>, is_issuer: bool) -> Result<Self> {
        let always = [encode(Tag::UtcTime, b"700101000000Z")?, encode(Tag::GeneralizedTime, b"99991231235959Z")?];
        let algorithm = encode(Tag::Sequence, original.algorithm)?;
        let body = sequence(&[
            encode(constructed(0), &2.to_der()?)?,
            1.to_der()?,
            algorithm.clone(),
            encode(Tag::Sequence, original.issuer)?,
            sequence(&always)?,
            encode(Tag::Sequence, original.subject)?,
            encode(Tag::Sequence, original.key)?,
            encode(constructed(3), &extensions(&original, is_issuer)?)?,
        ])?;
        let copy = sequence(&[body, algorithm, encode(Tag::BitString, original.signature)?])?;
        Ok(Self { original, copy: copy.into() })
    }

    /// Returns whether `part` is a slice of the copy. Equal bytes are no proof: two certificates can have equal copies.
    pub(super) fn holds(&self, part: &[u8]) -> bool {
        self.copy.as_ptr_range().contains(&part.as_ptr())
    }
}

fn extensions(certificate: &Certificate<'_>, is_issuer: bool) -> der::Result<Vec<u8>> {
    let name = |name: &Name<'_>| encode(name.kind, name.value);
    let mut list = vec![
        extension(BASIC_CONSTRAINTS, &[is_issuer.to_der()?])?,
        extension(ALT_NAMES, &certificate.names.iter().map(name).collect::<der::Result<Vec<_>>>()?)?,
    ];
    let mut subtrees = Vec::new();
    for (number, names) in [(0, &certificate.constraints.permitted), (1, &certificate.constraints.excluded)] {
        if !names.is_empty() {
            let bases = names.iter().map(|base| sequence(&[name(base)?])).collect::<der::Result<Vec<_>>>()?;
            subtrees.push(encode(constructed(number), &bases.concat())?);
        }
    }
    if !subtrees.is_empty() {
        list.push(extension(NAME_CONSTRAINTS, &subtrees)?);
    }
    sequence(&list)
}

fn extension(id: Oid<'_>, items: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    sequence(&[encode(Tag::ObjectIdentifier, id)?, encode(Tag::OctetString, &sequence(items)?)?])
}

fn sequence(items: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    encode(Tag::Sequence, &items.concat())
}

fn encode(tag: Tag, content: &[u8]) -> der::Result<Vec<u8>> {
    AnyRef::new(tag, content)?.to_der()
}

/// A signature algorithm that reads the bytes that the issuer has signed, instead of those of the copy.
#[derive(Debug)]
pub(super) struct AsSigned<'a> {
    pub(super) algorithm: &'static dyn SignatureVerificationAlgorithm,
    pub(super) certificates: &'a [&'a Reduced<'a>],
}

impl SignatureVerificationAlgorithm for AsSigned<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> std::result::Result<(), InvalidSignature> {
        let certificate = self.certificates.iter().find(|one| one.holds(message)).ok_or(InvalidSignature)?;
        self.algorithm.verify_signature(public_key, certificate.original.signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
