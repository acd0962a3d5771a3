//! Reads alternative names and name constraints, of the four kinds that Go evaluates. webpki compares them.

use std::net::{IpAddr, Ipv6Addr};

use der::asn1::AnyRef;
use der::{Tag, Tagged};

use super::certificate::{Malformed, Result, constructed, elements, first, primitive, require};

const EMAIL: Tag = primitive(1);
const DNS: Tag = primitive(2);
const URI: Tag = primitive(6);
const IP: Tag = primitive(7);

/// The first bytes of an IPv4 address in the form of IPv6.
const MAPPED: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Name<'a> {
    pub(super) kind: Tag,
    pub(super) value: &'a [u8],
}

impl<'a> Name<'a> {
    fn new(name: AnyRef<'a>) -> Option<Self> {
        [EMAIL, DNS, URI, IP].contains(&name.tag()).then(|| Self { kind: name.tag(), value: name.value() })
    }

    /// Reads alternative names. `::ffff:10.0.0.1` also stands for `10.0.0.1`, so constraints apply to both.
    pub(super) fn parse_all(items: &[AnyRef<'a>]) -> Result<Vec<Self>> {
        let mut names = Vec::new();
        for name in items.iter().copied().filter_map(Self::new) {
            require(match name.kind {
                IP => matches!(name.value.len(), 4 | 16),
                URI => name.value.is_ascii() && uri_host(name.text()).is_some_and(is_domain),
                _ => name.value.is_ascii(),
            })?;
            names.push(name);
            names.extend(
                name.value.strip_prefix(&MAPPED).filter(|_| name.kind == IP).map(|value| Self { value, ..name }),
            );
        }
        Ok(names)
    }

    /// Returns whether the name can be compared with constraints. Below a CA that has any, each name must be.
    pub(super) fn is_comparable(self) -> bool {
        match self.kind {
            DNS => is_domain(self.text()),
            EMAIL => self.text().rsplit_once('@').is_some_and(|(user, host)| is_mail_user(user) && is_domain(host)),
            URI => {
                let host = uri_host(self.text()).and_then(|host| host.split(':').next()).unwrap_or_default();
                !host.is_empty() && !host.starts_with('[') && host.parse::<IpAddr>().is_err()
            }
            _ => true,
        }
    }

    fn is_constraint(self) -> bool {
        if self.kind == IP {
            let mask = self.value.iter().skip(self.value.len() / 2);
            let bits = mask.flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1 == 0));
            return matches!(self.value.len(), 8 | 32) && bits.is_sorted();
        }
        let text = self.text();
        self.value.is_ascii() && text != "." && is_domain(text.strip_prefix('.').unwrap_or(text))
    }

    fn text(self) -> &'a str {
        str::from_utf8(self.value).unwrap_or_default()
    }
}

/// The names that a CA may and may not sign.
#[derive(Debug, Default)]
pub(super) struct Constraints<'a> {
    pub(super) permitted: Vec<Name<'a>>,
    pub(super) excluded: Vec<Name<'a>>,
    /// True if constraints were left out, such as those for directory names.
    pub(super) has_other_kinds: bool,
}

impl<'a> Constraints<'a> {
    pub(super) fn parse(lists: &[AnyRef<'a>]) -> Result<Self> {
        let mut constraints = Self::default();
        require(lists.is_sorted_by(|a, b| a.tag().number() < b.tag().number()))?;
        for list in lists {
            let names = match list.tag() {
                tag if tag == constructed(0) => &mut constraints.permitted,
                tag if tag == constructed(1) => &mut constraints.excluded,
                _ => return Err(Malformed::Structure),
            };
            for subtree in elements(list.value())? {
                let name = Name::new(first(subtree)?);
                require(name.is_none_or(Name::is_constraint))?;
                constraints.has_other_kinds |= name.is_none();
                names.extend(name);
            }
        }
        require(constraints.has_other_kinds || !constraints.is_empty())?;
        Ok(constraints)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.permitted.is_empty() && self.excluded.is_empty()
    }
}

fn is_domain(text: &str) -> bool {
    text.is_empty() || text.split('.').all(|label| !label.is_empty() && label.bytes().all(|c| c.is_ascii_graphic()))
}

/// Returns whether `text` has only letters, digits and `signs`.
fn has_only(text: &str, signs: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

/// Returns whether `text` may stand before the `@` of an email address. Escapes with a backslash are refused.
fn is_mail_user(text: &str) -> bool {
    match text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(quoted) => !quoted.contains(|c: char| c.is_ascii_control() || c == '"' || c == '\\'),
        None => text.split('.').all(|word| !word.is_empty() && has_only(word, "!#$%&'*+-/=?^_`{|}~")),
    }
}

/// Returns the host of a URI with its port, or `None` if Go's `url.Parse` refuses the URI. The host of `urn:a` is empty.
fn uri_host(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.contains(|c: char| c.is_ascii_control()) || !is_escaped(fragment) {
        return None;
    }
    let is_scheme = |text: &str| text.starts_with(|c: char| c.is_ascii_alphabetic()) && has_only(text, "+-.");
    let uri = uri.split('?').next()?;
    let rest = match uri.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) && !rest.starts_with('/') => return Some(""),
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        Some((segment, _)) if !segment.contains('/') => return None,
        _ => uri,
    };
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    (is_escaped(rest) && has_only(user, "-._:~!$&'()*+,;=%@") && is_uri_host(host)).then_some(host)
}

fn is_uri_host(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).unwrap_or((text, ""));
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => has_only(host, "-._~!$&'()*+,;=<>\""),
    };
    is_valid && port.bytes().all(|c| c.is_ascii_digit())
}

/// Returns whether two hexadecimal digits follow each `%`.
fn is_escaped(text: &str) -> bool {
    text.split('%').skip(1).all(|rest| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2)
}
