//! Leaves the IPVS services of another VRRP daemon alone until this director takes them over (ADR 0007).
//!
//! The kernel records no owner. A service is *found* if it exists unrecorded while such a daemon runs on this machine.

mod hand_back;
mod preview;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

pub use self::hand_back::hand_back;
pub use self::preview::{Preview, preview};
use super::directors_in_pools::must_not_receive_sync;
use super::explain::service_keys;
use crate::kernel_diff::ip_forwarding::NatReplies;
use crate::kernel_diff::ipvs_settings::{SyncDaemon, SyncRole, WantedGlobals};
use crate::kernel_diff::{LOOPBACK, NodePlan, Owned, ServiceKey, Table, Want, arp_sysctls};
use crate::model::{Coexist, Document, Vip};
use crate::time::Mono;
use crate::vrrp::Master;

/// Time after which a running daemon that has not created a found service is taken to have dropped it.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(15);

/// The VIP group of each of the document's IPVS services, and who serves it.
#[derive(Debug)]
pub struct ServiceGroups<'a> {
    document: &'a Document,
    groups: BTreeMap<ServiceKey, &'a Vip>,
    masters: &'a BTreeMap<String, Master>,
}

impl<'a> ServiceGroups<'a> {
    #[must_use]
    pub fn new(document: &'a Document, masters: &'a BTreeMap<String, Master>) -> Self {
        let vips: BTreeMap<&String, &Vip> = document.vips.iter().map(|it| (&it.name, it)).collect();
        let mut groups = BTreeMap::new();
        for service in &document.services {
            let Some(&vip) = vips.get(&service.vip) else { continue };
            groups.extend(service_keys(service, vip).into_iter().map(|key| (key, vip)));
        }
        Self { document, groups, masters }
    }

    /// Returns who serves the service. Every director serves a routed group.
    #[must_use]
    pub fn master(&self, key: &ServiceKey) -> Master {
        match self.groups.get(key) {
            Some(vip) if vip.is_routed() => Master::ThisAgent,
            Some(vip) => self.masters.get(&vip.name).copied().unwrap_or_default(),
            None => Master::Unknown,
        }
    }

    /// Returns the groups that have found services, by name.
    #[must_use]
    pub fn with_found_services(&self, owned: &Owned) -> BTreeMap<&'a String, &'a Vip> {
        let vips = owned.found.services.iter().filter_map(|key| self.groups.get(key));
        vips.map(|vip| (&vip.name, *vip)).collect()
    }

    fn should_take(&self, key: &ServiceKey, has_daemon: bool) -> bool {
        // A contest announces the claim, so even a large table is ready before the other master steps down.
        let is_contested =
            self.groups.get(key).is_some_and(|it| it.vrrp.coexist == Coexist::Contest);
        match self.master(key) {
            Master::ThisAgent => true,
            Master::Member => !has_daemon,
            Master::Router | Master::Unknown => !has_daemon && is_contested,
            Master::LocalProgram => false,
        }
    }

    /// Returns `plan` without the found services and what would alter their traffic, or `None` if the document has no
    /// such service. `has_daemon` is whether the other VRRP daemon runs on this machine.
    #[must_use]
    pub fn restrict(&self, plan: &NodePlan, owned: &Owned, has_daemon: bool) -> Option<NodePlan> {
        let groups = self.with_found_services(owned);
        if groups.is_empty() {
            return None;
        }
        let mut plan = plan.clone();
        plan.table.retain(|key, _| !owned.found.services.contains(key));
        let director = &mut plan.director;
        let addresses: BTreeSet<IpAddr> = groups.values().flat_map(|vip| vip.served()).collect();
        director.marks.retain(|rule| rule.addresses.is_disjoint(&addresses));
        director.conntrack.notrack.retain(|address| !addresses.contains(address));
        director.conntrack.source_nat.retain(|rule| !addresses.contains(&rule.address));
        // While a VIP changes hands, its copy on `lo` receives the packets that are still on their way.
        let yielding = groups.values().filter(|vip| vip.vrrp.coexist == Coexist::Yield);
        for address in yielding.flat_map(|vip| vip.served()) {
            if !owned.addresses.contains(&(LOOPBACK.to_owned(), address)) {
                director.addresses.remove(&address);
            }
        }
        // These settings apply to the whole table, so they cannot wait once the agent serves a part of it.
        let serves = !director.routed.is_empty()
            || plan.table.keys().any(|key| self.master(key) == Master::ThisAgent);
        let has_applied_settings = !plan.table.is_empty()
            && owned.sysctls.keys().any(|name| name.0.starts_with("net/ipv4/vs/"));
        if !serves && !has_applied_settings {
            // A backup that has stopped no longer receives the master's connections, which a takeover needs.
            let may_receive =
                !has_daemon && !must_not_receive_sync(self.document, &plan.real_server);
            let receiver = director.globals.daemon.take().filter(|_| may_receive);
            director.globals = WantedGlobals {
                daemon: receiver.map(|daemon| SyncDaemon { role: SyncRole::Backup, ..daemon }),
                ..WantedGlobals::default()
            };
            let arp_settings = arp_sysctls(&director.addresses);
            director.sysctls = arp_settings.map(|(name, min)| (name, Want::AtLeast(min))).collect();
            director.nat_replies = NatReplies::default();
        }
        Some(plan)
    }
}

/// Moves services between the daemon and lvsmesh.
#[derive(Debug, Default)]
pub struct Marker {
    /// Since when each found service has been missing although the daemon runs, or another program here has its VIP.
    missing_since: BTreeMap<ServiceKey, Mono>,
    had_daemon: bool,
}

impl Marker {
    /// Updates the marks in `owned`. Returns the services that go back to the daemon, and need [`hand_back()`].
    pub fn update(
        &mut self,
        now: Mono,
        owned: &mut Owned,
        table: &Table,
        groups: &ServiceGroups<'_>,
        has_daemon: bool,
    ) -> BTreeSet<ServiceKey> {
        let Owned { services: recorded, found, daemons, .. } = owned;
        let has_started = !std::mem::replace(&mut self.had_daemon, has_daemon) && has_daemon;
        if has_started && !found.services.is_empty() {
            // A starting keepalived replaces the sync daemon with its own, which looks the same.
            daemons.retain(|daemon| daemon.role != SyncRole::Backup);
        }
        let mut handed_back = BTreeSet::new();
        if has_daemon {
            found.services.extend(table.keys().filter(|key| !recorded.contains(key)));
            let lost = found.taken.iter().filter(|key| groups.master(key).is_foreign());
            handed_back.extend(lost.filter(|key| !found.services.contains(key)));
            found.services.extend(&handed_back);
        }
        found.taken.retain(|key| groups.groups.contains_key(key) && !found.services.contains(key));
        recorded.retain(|key| !found.services.contains(key));

        let fleet_serves = groups.masters.values().any(|it| it.is_fleet());
        if fleet_serves && !has_daemon {
            found.services.retain(|key| table.contains_key(key) || groups.groups.contains_key(key));
        }

        let is_expected = |key| has_daemon || groups.master(key) == Master::LocalProgram;
        let missing = found.services.iter().filter(|it| is_expected(it) && !table.contains_key(it));
        self.missing_since = missing
            .map(|key| (*key, self.missing_since.get(key).copied().unwrap_or(now)))
            .collect();
        found.services.retain(|key| {
            let missing_since = self.missing_since.get(key);
            // A backup may have its table only while it is master.
            groups.master(key) == Master::Router
                || missing_since.is_none_or(|since| now.since(*since) < ABANDON_TIMEOUT)
        });

        for key in found.services.extract_if(.., |key| groups.should_take(key, has_daemon)) {
            found.taken.insert(key);
            recorded.insert(key);
        }
        handed_back
    }
}
