//! The only knowledge about Calico: where it stores the addresses that it has given to containers.
//!
//! Calico trusts these keys, and does not ask the running containers. So older data makes it give the address of a
//! newer container to a second one.

use std::collections::BTreeSet;

use serde::Deserialize;

/// The warning of each command that rolls these keys back.
pub const ROLLBACK_WARNING: &str = "this rolls back Calico's address assignments (/calico/ipam/). Addresses that \
     Calico has given out since the time of the restored data can be given out again, so replace all containers that \
     have started since then";

/// Returns whether a key belongs to Calico.
pub fn is_own_key(key: &[u8]) -> bool {
    key.starts_with(b"/calico/")
}

/// Returns whether a key belongs to Calico's IP address management.
pub fn is_ipam_key(key: &[u8]) -> bool {
    key.starts_with(b"/calico/ipam/")
}

/// Returns whether a new DC/OS master writes such a key by itself, before it runs any workload.
pub fn is_set_up_key(key: &[u8]) -> bool {
    const OF_WORKLOADS: [&str; 3] = ["workloadendpoints/", "networkpolicies/", "networksets/"];
    is_own_key(key) && !OF_WORKLOADS.iter().any(|kind| String::from_utf8_lossy(key).contains(kind))
}

/// Returns whether a key has a block of addresses.
pub fn is_block_key(key: &[u8]) -> bool {
    key.starts_with(b"/calico/ipam/v2/assignment/")
}

/// The fields of `AllocationBlock` in libcalico-go that say who has each address.
#[derive(Default, Deserialize)]
struct Block {
    /// For each address in use, the position of its holder in `attributes`.
    allocations: Vec<Option<usize>>,
    attributes: Option<Vec<Holder>>,
}

#[derive(Deserialize)]
struct Holder {
    handle_id: Option<String>,
}

impl Block {
    /// A missing value is a block without addresses.
    fn parse(value: Option<&[u8]>) -> Option<Self> {
        value.map_or_else(|| Some(Self::default()), |json| serde_json::from_slice(json).ok())
    }

    /// Returns the position of each address in use, with the name of its holder.
    fn assignments(&self) -> BTreeSet<(usize, Option<&str>)> {
        let name = |holder: usize| self.attributes.as_ref()?.get(holder)?.handle_id.as_deref();
        let allocations = self.allocations.iter().enumerate();
        allocations.filter_map(|(address, holder)| holder.map(|holder| (address, name(holder)))).collect()
    }
}

/// Returns whether the `newer` value of a block has an assignment that the `restored` value lacks. Returns `None` if a
/// value has an unknown format.
pub fn loses_assignments(newer: &[u8], restored: Option<&[u8]>) -> Option<bool> {
    if Some(newer) == restored {
        return Some(false);
    }
    Some(!Block::parse(Some(newer))?.assignments().is_subset(&Block::parse(restored)?.assignments()))
}
