//! Reads what the firewall check of a director needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use lvsmesh_core::doctor::Finding;
use lvsmesh_core::doctor::{
    FirewallReport, MasqueradeTrap, PacketRoutes, check_conntrack_table, check_firewall,
    check_masquerade,
};
use lvsmesh_core::kernel_diff::CONNTRACK_SYSCTL;
use lvsmesh_core::kernel_diff::Sysctl;
use lvsmesh_core::model::{AllowedDirectors, Forwarding, Member, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::data_path::{Diagnosis, listeners};
use lvsmesh_kernel::interface::next_hop;
use lvsmesh_kernel::list_firewall_rules;
use lvsmesh_kernel::{conntrack, macvlan, sysctl};
use nix::net::if_::if_nametoindex;

use super::Doctor;
use super::own_addresses::own_interfaces;
use crate::config::Config;

/// Documentation addresses, whose route is that of a distant client. Nothing is sent to them.
const DISTANT_IPV4: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 254));
const DISTANT_IPV6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1));

impl Doctor {
    /// Checks the firewall, and updates its warnings in this node's status.
    pub(super) async fn firewall_findings(&self) -> Vec<Finding> {
        let table = check_conntrack_table(conntrack::entries(), conntrack::capacity());
        let FirewallReport { findings, certain_drops, .. } =
            self.firewall_report().await.unwrap_or_default();
        self.failover_readiness.send_modify(|it| it.firewall_drops = certain_drops);
        table.into_iter().chain(findings).collect()
    }

    /// Updates the firewall warnings in this node's status. Starts no process unless there could be one.
    pub(crate) async fn update_firewall_warnings(&self) {
        if may_translate() || uses_nat(&self.fleet.applied_state()) || is_ipvs_conntrack_on() {
            self.firewall_findings().await;
        } else {
            self.failover_readiness.send_modify(|it| it.firewall_drops.clear());
        }
    }

    /// Returns, by service name and VIP, the listeners whose clients a DNAT rule takes.
    pub(crate) async fn translated_listeners(&self) -> BTreeMap<(String, IpAddr), Diagnosis> {
        let report = if may_translate() { self.firewall_report().await } else { None };
        report.unwrap_or_default().translated
    }

    /// Reports VIPs that `masquerade` would not use if this director held them, also those on trial.
    pub(super) async fn masquerade_findings(&self) -> Vec<Finding> {
        let (state, config) = (self.fleet.applied_state(), Arc::clone(&self.config));
        let id = self.fleet.identity.id;
        let find = move || {
            let own = state.member(id).filter(|it| it.is_director())?;
            let document = state.declared_document();
            let allowed = AllowedDirectors::new(document);
            let groups = document.vips.iter().filter(|it| allowed.may_hold(&it.failover_set, own));
            let interfaces = own_interfaces(&config, document);
            Some(MasqueradeTrap::find(document, groups, &interfaces, &config.interfaces))
        };
        let traps = tokio::task::spawn_blocking(find).await.ok().flatten().unwrap_or_default();
        if traps.is_empty() {
            return Vec::new();
        }
        let listings = list_firewall_rules().await;
        let check = move || check_masquerade(&traps, &listings);
        tokio::task::spawn_blocking(check).await.unwrap_or_default()
    }

    /// Returns `None` unless this node is a director with services.
    async fn firewall_report(&self) -> Option<FirewallReport> {
        let (state, config) = (self.fleet.applied_state(), Arc::clone(&self.config));
        let own = state.member(self.fleet.identity.id).filter(|it| it.is_director())?;
        let groups = served_groups(&state, own);
        state.document().services.iter().find(|it| groups.contains(&it.vip))?;
        let listings = list_firewall_rules().await;
        let check = move || {
            let mut listeners = listeners(&state);
            listeners.retain(|it| groups.contains(&it.service.vip));
            let routes = KernelRoutes { config: &config, groups: &state.document().vips };
            check_firewall(&listings, is_ipvs_conntrack_on(), state.document(), &listeners, &routes)
        };
        tokio::task::spawn_blocking(check).await.ok()
    }
}

/// A DNAT rule turns connection tracking on.
fn may_translate() -> bool {
    conntrack::entries() > 0
}

fn is_ipvs_conntrack_on() -> bool {
    matches!(sysctl::read(&Sysctl(CONNTRACK_SYSCTL.to_owned())), Ok(Some(1..)))
}

fn uses_nat(state: &State) -> bool {
    let mut servers = state.document().pools.iter().flat_map(|pool| state.real_servers(pool));
    state.document().services.iter().any(|it| it.forwarding == Forwarding::Nat)
        || servers.any(|it| it.forwarding == Some(Forwarding::Nat))
}

/// Returns the names of the VIP groups that `director` may hold or announce.
fn served_groups(state: &State, director: &Member) -> BTreeSet<String> {
    let allowed = AllowedDirectors::new(state.document());
    let may_serve = |group: &&Vip| match group.is_routed() {
        true => group.routed.includes(director),
        false => allowed.may_hold(&group.failover_set, director),
    };
    state.document().vips.iter().filter(may_serve).map(|group| group.name.clone()).collect()
}

struct KernelRoutes<'a> {
    config: &'a Config,
    groups: &'a [Vip],
}

impl KernelRoutes<'_> {
    /// Returns `interface` and its devices for virtual MACs, which receive the frames for those.
    fn with_virtual_devices(&self, interface: &str) -> Vec<String> {
        let device = |group: &Vip| {
            let (mac, parent) = (group.virtual_mac()?, if_nametoindex(interface).ok()?);
            Some(macvlan::Device { parent, mac, ipv6: false }.name())
        };
        let groups = self
            .groups
            .iter()
            .filter(|it| self.config.interfaces.local(&it.interface) == interface);
        groups.filter_map(device).chain([interface.to_owned()]).collect()
    }
}

impl PacketRoutes for KernelRoutes<'_> {
    fn server_interfaces(&self, server: IpAddr) -> Vec<String> {
        next_hop(server).map_or_default(|hop| self.with_virtual_devices(&hop.interface))
    }

    fn client_interfaces(&self, group: &Vip, vip: IpAddr) -> Vec<String> {
        if group.is_routed() {
            return Vec::new();
        }
        let mut interfaces =
            self.with_virtual_devices(self.config.interfaces.local(&group.interface));
        let client = if vip.is_ipv6() { DISTANT_IPV6 } else { DISTANT_IPV4 };
        interfaces.extend(next_hop(client).map(|hop| hop.interface));
        interfaces.dedup();
        interfaces
    }
}
