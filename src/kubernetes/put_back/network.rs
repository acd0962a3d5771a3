//! Checks node ports and cluster IPs, the tables that reserve them, and the addresses of the API servers.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::facts::{Address, Facts, State};
use super::findings::escape;
use super::review::{Item, Review};
use crate::base::error::Result;
use crate::base::option::DELETE_EXTRA;
use crate::base::problem::ProblemId;
use crate::commands::put_back::{PlannedChange, PlannedChangeKind};

/// A key of the API server that is no object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Internal {
    PortTable,
    IpTable,
    /// The address of a running API server. It has a lease of etcd.
    ServerAddress,
}

impl Internal {
    /// Returns the root and the meaning of a key.
    pub(super) fn parse(key: &[u8]) -> Option<(&str, Self)> {
        let (parent, name) = str::from_utf8(key).ok()?.rsplit_once('/')?;
        let (root, folder) = parent.rsplit_once('/')?;
        match (folder, name) {
            ("ranges", "servicenodeports") => Some((root, Self::PortTable)),
            ("ranges", "serviceips" | "secondaryserviceips") => Some((root, Self::IpTable)),
            ("masterleases" | "peerserverleases", _) => Some((root, Self::ServerAddress)),
            _ => None,
        }
    }

    fn reserves(self, address: &Address) -> bool {
        matches!((self, address), (Self::PortTable, Address::NodePort(_)) | (Self::IpTable, Address::ClusterIp(_)))
    }
}

/// The changes of the Services of one cluster.
#[derive(Default)]
struct Services<'a> {
    /// The addresses that Services get from the snapshot and don't have now, each with the key of its Service.
    claimed: BTreeMap<Address, &'a [u8]>,
    /// The tables that get their old content.
    tables: Vec<(Internal, &'a [u8])>,
}

/// Collects the changes by root, and compares them with the live Services at the end.
#[derive(Default)]
pub(super) struct NetworkCheck<'a>(BTreeMap<String, Services<'a>>);

impl<'a> NetworkCheck<'a> {
    pub(super) fn add_internal(
        &mut self,
        review: &mut Review<'_>,
        change: &'a PlannedChange,
        root: &str,
        kind: Internal,
    ) {
        let advice = || "choose prefixes without it; the API server maintains this key".to_owned();
        match (kind, change.action) {
            (Internal::ServerAddress, PlannedChangeKind::Create) => {
                let cause = "no API server runs at this address now, and clients would be sent there for ever";
                review.refusals.add(ProblemId::ServerAddress, &change.key, cause, advice);
            }
            (Internal::ServerAddress, _) => {}
            (_, PlannedChangeKind::Delete) => {
                let cause = format!("{DELETE_EXTRA} would delete the table of the ports or addresses that are in use");
                review.refusals.add(ProblemId::AllocationTable, &change.key, &cause, advice);
            }
            _ => self.0.entry(root.to_owned()).or_default().tables.push((kind, &change.key)),
        }
    }

    pub(super) fn add_service(&mut self, item: &Item<'a>) {
        let kept = item.live.as_ref().map_or_default(|live| live.addresses.as_slice());
        for address in item.stored.iter().flat_map(|stored| &stored.addresses).filter(|one| !kept.contains(one)) {
            self.0.entry(item.place.root.to_owned()).or_default().claimed.insert(address.clone(), &item.change.key);
        }
    }

    pub(super) async fn finish(self, review: &mut Review<'_>) -> Result<()> {
        for (root, services) in self.0 {
            services.check(review, &root).await?;
        }
        Ok(())
    }
}

impl Services<'_> {
    async fn check(mut self, review: &mut Review<'_>, root: &str) -> Result<()> {
        let (options, mut live) = (review.options, Vec::new());
        let prefix = format!("{root}/services/specs/");
        let scan = review.live.scan(prefix.as_bytes(), |page| {
            live.extend(page.iter().map(|entry| {
                let Facts { addresses, state, .. } = Facts::read(options, entry);
                (entry.key.clone(), (state == State::Readable).then_some(addresses))
            }));
            Ok(ControlFlow::Continue(()))
        });
        scan.await?;
        live.retain(|(key, _)| review.change(key).is_none());
        for (holder, addresses) in &live {
            for (address, key) in addresses.iter().flatten().filter_map(|one| self.claimed.remove_entry(one)) {
                let cause =
                    format!("its {address} now belongs to {}, and only one of them gets the traffic", escape(holder));
                let advice = || "give one of the two Services another one".to_owned();
                review.warnings.add(ProblemId::AddressTaken, key, &cause, advice);
            }
        }
        self.check_tables(review, &live)?;
        if self.tables.iter().all(|(kind, _)| *kind != Internal::PortTable) {
            self.warn_about_ports(review);
        }
        Ok(())
    }

    /// An old table frees the addresses that Services have got since. `None` stands for those of an encrypted Service.
    fn check_tables(&self, review: &mut Review<'_>, kept: &[(Vec<u8>, Option<Vec<Address>>)]) -> Result<()> {
        for &(kind, table) in &self.tables {
            for services in kept.chunks(1024) {
                let stored = review.stored_facts(services.iter().map(|(key, _)| key.as_slice()))?;
                let newer = services.iter().find(|(key, addresses)| {
                    let is_old = |address| stored.get(key).is_some_and(|old| old.addresses.contains(address));
                    addresses.as_ref().is_none_or(|all| all.iter().any(|one| kind.reserves(one) && !is_old(one)))
                });
                if let Some((key, _)) = newer {
                    let cause = format!("the old table would free what {} uses, for a second Service", escape(key));
                    let advice = || "choose prefixes without it; the API server repairs this table".to_owned();
                    review.refusals.add(ProblemId::AllocationTable, table, &cause, advice);
                    break;
                }
            }
        }
        Ok(())
    }

    fn warn_about_ports(&self, review: &mut Review<'_>) {
        let mut ports = BTreeMap::<_, Vec<_>>::new();
        for (address, key) in &self.claimed {
            if let Address::NodePort(port) = address {
                ports.entry(*key).or_default().push(port.to_string());
            }
        }
        for (key, ports) in ports {
            let cause =
                format!("its NodePort {} is not reserved, so a new Service can get it too", escape(ports.join(", ")));
            let advice = || "create no Service until the API server has repaired this, within three minutes".to_owned();
            review.warnings.add(ProblemId::NodePort, key, &cause, advice);
        }
    }
}
