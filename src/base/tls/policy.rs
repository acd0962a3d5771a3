//! Checks the certificate policies of a chain, as in RFC 5280, 6.1. webpki has no such check.
//!
//! A client of etcd accepts any policy. So only the last level of the RFC's tree is needed, and it is a set.

use std::collections::BTreeSet;

use super::certificate::{Certificate, Oid};

const ANY_POLICY: Oid<'_> = &[0x55, 0x1d, 32, 0];

/// The extensions for policies. Each number says after how many more certificates its rule begins.
#[derive(Debug, Default)]
pub(super) struct Policies<'a> {
    pub(super) asserted: BTreeSet<Oid<'a>>,
    /// A policy of the issuer, and its equivalent in the certificates below.
    pub(super) mappings: Vec<(Oid<'a>, Oid<'a>)>,
    pub(super) require_explicit: Option<u64>,
    pub(super) inhibit_mapping: Option<u64>,
    pub(super) inhibit_any: Option<u64>,
}

/// Returns whether a chain has a common policy, or needs none. `intermediates` begin with the issuer of `leaf`.
pub(super) fn is_satisfied(leaf: &Certificate<'_>, intermediates: &[&Certificate<'_>]) -> bool {
    let mut valid = BTreeSet::from([ANY_POLICY]);
    let (mut explicit, mut mapping, mut any) = (u64::MAX, u64::MAX, u64::MAX);
    let mut all_assert = true;
    for certificate in intermediates.iter().rev() {
        let (policies, is_self_issued) = (&certificate.policies, certificate.issuer == certificate.subject);
        valid = narrow(&valid, &policies.asserted, any > 0 || is_self_issued);
        let maps_any = policies.mappings.iter().any(|&(from, to)| from == ANY_POLICY || to == ANY_POLICY);
        all_assert &= !policies.asserted.is_empty();
        if maps_any && mapping > 0 && all_assert {
            return false;
        }
        let applies = |from| mapping > 0 && (valid.contains(from) || valid.contains(ANY_POLICY));
        let mapped: Vec<_> = policies.mappings.iter().filter(|pair| applies(pair.0)).map(|pair| pair.1).collect();
        for (from, _) in &policies.mappings {
            valid.remove(from);
        }
        valid.extend(mapped);
        let count_down = |left: u64, limit: Option<u64>| {
            left.saturating_sub(u64::from(!is_self_issued)).min(limit.unwrap_or(u64::MAX))
        };
        explicit = count_down(explicit, policies.require_explicit);
        mapping = count_down(mapping, policies.inhibit_mapping);
        any = count_down(any, policies.inhibit_any);
    }
    let is_required = explicit <= 1 || leaf.policies.require_explicit == Some(0);
    !is_required || !narrow(&valid, &leaf.policies.asserted, any > 0).is_empty()
}

/// Returns the policies that remain valid below a certificate.
fn narrow<'a>(valid: &BTreeSet<Oid<'a>>, asserted: &BTreeSet<Oid<'a>>, permits_any: bool) -> BTreeSet<Oid<'a>> {
    let named =
        asserted.iter().filter(|&&one| one != ANY_POLICY && (valid.contains(one) || valid.contains(ANY_POLICY)));
    let inherited = valid.iter().filter(|_| permits_any && asserted.contains(ANY_POLICY));
    named.chain(inherited).copied().collect()
}
