//! Reads the fields of a certificate that decide whether it is trusted.
//!
//! The rules are those of `ParseCertificate` in Go's `crypto/x509`. Parsers that follow RFC 5280 refuse certificates that
//! clusters use, such as those with a long serial number or a date before 1970.

use std::collections::BTreeSet;

use chrono::DateTime;
use der::asn1::{AnyRef, BitStringRef, IntRef};
use der::{Decode, Reader, SliceReader, Tag, TagNumber, Tagged};

use super::names::{Constraints, Name};
use super::policy::Policies;

/// The encoded arcs of an object identifier. They can be larger than the `ObjectIdentifier` of `der` permits.
pub(super) type Oid<'a> = &'a [u8];

pub(super) const ALT_NAMES: Oid<'_> = &[0x55, 0x1d, 17];
pub(super) const BASIC_CONSTRAINTS: Oid<'_> = &[0x55, 0x1d, 19];
pub(super) const NAME_CONSTRAINTS: Oid<'_> = &[0x55, 0x1d, 30];
const SUBJECT_KEY_ID: Oid<'_> = &[0x55, 0x1d, 14];
const KEY_USAGE: Oid<'_> = &[0x55, 0x1d, 15];
const CRL_POINTS: Oid<'_> = &[0x55, 0x1d, 31];
const POLICIES: Oid<'_> = &[0x55, 0x1d, 32];
const POLICY_MAPPINGS: Oid<'_> = &[0x55, 0x1d, 33];
const AUTHORITY_KEY_ID: Oid<'_> = &[0x55, 0x1d, 35];
const POLICY_CONSTRAINTS: Oid<'_> = &[0x55, 0x1d, 36];
const PURPOSES: Oid<'_> = &[0x55, 0x1d, 37];
const INHIBIT_ANY_POLICY: Oid<'_> = &[0x55, 0x1d, 54];
const AUTHORITY_ACCESS: Oid<'_> = &[0x2b, 6, 1, 5, 5, 7, 1, 1];
const EC_KEY: Oid<'_> = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];

/// The position of `keyCertSign` in the key usage.
const CERT_SIGN: usize = 5;

/// The part of a certificate that can't be read.
#[derive(Debug)]
pub(crate) enum Malformed {
    Structure,
    Name,
    Key,
    Extension(Vec<u8>),
}

impl From<der::Error> for Malformed {
    fn from(_: der::Error) -> Self {
        Self::Structure
    }
}

pub(super) type Result<T> = std::result::Result<T, Malformed>;

/// A certificate of any version. Names, algorithms and the key are the contents of their sequences.
#[derive(Debug, Default)]
pub(super) struct Certificate<'a> {
    /// The bytes that the issuer has signed.
    pub(super) signed: &'a [u8],
    pub(super) algorithm: &'a [u8],
    pub(super) signature: &'a [u8],
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    pub(super) key: &'a [u8],
    pub(super) not_before: i64,
    pub(super) not_after: i64,
    /// False before version 3, where a certificate can't say that it is a CA.
    pub(super) has_extensions: bool,
    pub(super) is_ca: bool,
    /// The number of intermediates that may follow.
    pub(super) path_len: Option<u64>,
    /// True if there is a key usage, and it lacks `keyCertSign`.
    pub(super) forbids_signing: bool,
    pub(super) purposes: Vec<Oid<'a>>,
    pub(super) names: Vec<Name<'a>>,
    pub(super) constraints: Constraints<'a>,
    pub(super) policies: Policies<'a>,
    /// A critical extension that Go does not evaluate.
    pub(super) unhandled: Option<Oid<'a>>,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Self> {
        let outer = AnyRef::from_der(der)?;
        let [body, algorithm, signature, ..] = sequence(outer)?[..] else { return Err(Malformed::Structure) };
        let fields = sequence(body)?;
        let (version, fields) = match fields.split_first() {
            Some((first, rest)) if first.tag() == constructed(0) => (u8::from_der(first.value())?, rest),
            _ => (0, fields.as_slice()),
        };
        let &[serial, signed_algorithm, issuer, validity, subject, key, ref optional @ ..] = fields else {
            return Err(Malformed::Structure);
        };
        let [not_before, not_after, ..] = sequence(validity)?[..] else { return Err(Malformed::Structure) };
        require(version <= 2 && signed_algorithm == algorithm)?;
        serial.decode_as::<IntRef<'_>>()?;
        let mut certificate = Self {
            signed: SliceReader::new(outer.value())?.tlv_bytes()?,
            algorithm: content(algorithm, Tag::Sequence)?,
            signature: content(signature, Tag::BitString)?,
            issuer: read_name(issuer).map_err(|_| Malformed::Name)?,
            subject: read_name(subject).map_err(|_| Malformed::Name)?,
            key: read_key(key).map_err(|_| Malformed::Key)?,
            not_before: read_time(not_before)?,
            not_after: read_time(not_after)?,
            has_extensions: version == 2,
            ..Self::default()
        };
        if let Some(list) = optional.iter().find(|field| version == 2 && field.tag() == constructed(3)) {
            certificate.read_extensions(AnyRef::from_der(list.value())?)?;
        }
        Ok(certificate)
    }

    fn read_extensions(&mut self, list: AnyRef<'a>) -> Result<()> {
        let mut seen = BTreeSet::new();
        for extension in sequence(list)? {
            let (id, is_critical, value) = match sequence(extension)?[..] {
                [id, value] => (oid(id)?, false, value),
                [id, is_critical, value] => (oid(id)?, is_critical.decode_as()?, value),
                _ => return Err(Malformed::Structure),
            };
            let read =
                require(seen.insert(id)).and_then(|()| self.read_extension(id, content(value, Tag::OctetString)?));
            if !read.map_err(|_| Malformed::Extension(id.to_vec()))? && is_critical {
                self.unhandled = Some(id);
            }
        }
        Ok(())
    }

    /// Reads the value of an extension, and returns whether it may be critical.
    fn read_extension(&mut self, id: Oid<'_>, bytes: &'a [u8]) -> Result<bool> {
        let value = || AnyRef::decode(&mut SliceReader::new(bytes)?);
        let items = || sequence(value()?);
        match id {
            BASIC_CONSTRAINTS => {
                let items = items()?;
                self.is_ca = find(&items, Tag::Boolean).map(AnyRef::decode_as).transpose()?.unwrap_or(false);
                self.path_len = find(&items, Tag::Integer).map(number).transpose()?;
            }
            KEY_USAGE => {
                let bits: BitStringRef<'_> = value()?.decode_as()?;
                self.forbids_signing = bits.bits().take(9).any(|bit| bit) && bits.get(CERT_SIGN) != Some(true);
            }
            PURPOSES => self.purposes = items()?.into_iter().map(oid).collect::<Result<_>>()?,
            ALT_NAMES => {
                self.names = Name::parse_all(&items()?)?;
                return Ok(!self.names.is_empty());
            }
            NAME_CONSTRAINTS => {
                self.constraints = Constraints::parse(&items()?)?;
                return Ok(!self.constraints.has_other_kinds);
            }
            POLICIES => {
                for policy in items()? {
                    require(self.policies.asserted.insert(oid(first(policy)?)?))?;
                }
            }
            POLICY_MAPPINGS => {
                for pair in items()? {
                    let [from, to, ..] = sequence(pair)?[..] else { return Err(Malformed::Structure) };
                    self.policies.mappings.push((oid(from)?, oid(to)?));
                }
            }
            POLICY_CONSTRAINTS => {
                let items = items()?;
                self.policies.require_explicit = find(&items, primitive(0)).map(number).transpose()?;
                self.policies.inhibit_mapping = find(&items, primitive(1)).map(number).transpose()?;
            }
            INHIBIT_ANY_POLICY => self.policies.inhibit_any = Some(value()?.decode_as()?),
            CRL_POINTS => {
                for point in items()? {
                    if let Some(name) = find(&sequence(point)?, constructed(0)) {
                        content(AnyRef::from_der(name.value())?, constructed(0))?;
                    }
                }
            }
            SUBJECT_KEY_ID => return content(value()?, Tag::OctetString).map(|_| false),
            AUTHORITY_KEY_ID => return content(value()?, Tag::Sequence).map(|_| false),
            AUTHORITY_ACCESS => {
                return items()?.into_iter().try_for_each(|item| oid(first(item)?).map(drop)).map(|()| false);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Reads a distinguished name, whose values must be valid strings.
fn read_name(name: AnyRef<'_>) -> Result<&[u8]> {
    for set in sequence(name)? {
        for attribute in elements(content(set, Tag::Set)?)? {
            let [id, value, ..] = sequence(attribute)?[..] else { return Err(Malformed::Structure) };
            let text = value.value();
            oid(id)?;
            require(match value.tag() {
                Tag::Utf8String => str::from_utf8(text).is_ok(),
                Tag::PrintableString => text.iter().all(|c| c.is_ascii_alphanumeric() || b" &'()*+,-./:=?".contains(c)),
                Tag::NumericString => text.iter().all(|&c| c.is_ascii_digit() || c == b' '),
                Tag::Ia5String => text.is_ascii(),
                Tag::BmpString => text.len().is_multiple_of(2),
                tag => tag == Tag::TeletexString,
            })?;
        }
    }
    Ok(name.value())
}

/// Reads a public key. The point of an elliptic curve must not be compressed.
fn read_key(key: AnyRef<'_>) -> Result<&[u8]> {
    let [algorithm, bits, ..] = sequence(key)?[..] else { return Err(Malformed::Structure) };
    require(oid(first(algorithm)?)? != EC_KEY || bits.value().starts_with(&[0, 4]))?;
    Ok(key.value())
}

/// Reads a date as a Unix time.
fn read_time(time: AnyRef<'_>) -> Result<i64> {
    let text = String::from_utf8_lossy(time.value());
    let text = match time.tag() {
        Tag::GeneralizedTime => text.into_owned(),
        Tag::UtcTime if *text < *"50" => format!("20{text}"),
        Tag::UtcTime => format!("19{text}"),
        _ => return Err(Malformed::Structure),
    };
    let parse = |format| DateTime::parse_from_str(&text, format).ok();
    Ok(parse("%Y%m%d%H%M%S%#z").or_else(|| parse("%Y%m%d%H%M%#z")).ok_or(Malformed::Structure)?.timestamp())
}

pub(super) fn require(is_valid: bool) -> Result<()> {
    is_valid.then_some(()).ok_or(Malformed::Structure)
}

pub(super) const fn primitive(number: u32) -> Tag {
    Tag::ContextSpecific { constructed: false, number: TagNumber(number) }
}

pub(super) const fn constructed(number: u32) -> Tag {
    Tag::ContextSpecific { constructed: true, number: TagNumber(number) }
}

pub(super) fn elements(bytes: &[u8]) -> Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(bytes)?;
    std::iter::from_fn(|| (!reader.is_finished()).then(|| Ok(AnyRef::decode(&mut reader)?))).collect()
}

/// Returns the first element of a sequence.
pub(super) fn first(value: AnyRef<'_>) -> Result<AnyRef<'_>> {
    Ok(AnyRef::decode(&mut SliceReader::new(content(value, Tag::Sequence)?)?)?)
}

fn sequence(value: AnyRef<'_>) -> Result<Vec<AnyRef<'_>>> {
    elements(content(value, Tag::Sequence)?)
}

fn content(value: AnyRef<'_>, tag: Tag) -> Result<&[u8]> {
    require(value.tag() == tag).map(|()| value.value())
}

fn find<'a>(items: &[AnyRef<'a>], tag: Tag) -> Option<AnyRef<'a>> {
    items.iter().copied().find(|item| item.tag() == tag)
}

fn oid(value: AnyRef<'_>) -> Result<Oid<'_>> {
    require(value.value().last().is_some_and(|&last| last < 0x80))?;
    content(value, Tag::ObjectIdentifier)
}

/// Reads an integer with any tag.
fn number(value: AnyRef<'_>) -> Result<u64> {
    Ok(AnyRef::new(Tag::Integer, value.value())?.decode_as()?)
}
