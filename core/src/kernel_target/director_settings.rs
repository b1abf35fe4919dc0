//! A director's kernel settings other than the IPVS table.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::conntrack_rules::conntrack_rules;
use super::directors_in_pools::must_not_receive_sync;
use super::forwarding_setup::NatSettings;
use super::holdings::GroupRoles;
use super::ipvs_sysctls::{Director, director_sysctls, runs_both_sync_daemons};
use super::ipvs_table::service_key;
use crate::kernel_diff::firewall_marks::{MarkRule, Marks};
use crate::kernel_diff::ip_forwarding::NatReplies;
use crate::kernel_diff::ipvs_settings::{SyncDaemon, SyncRole, Timeout, WantedGlobals};
use crate::kernel_diff::{DirectorSettings, RealServerConfig, Sysctl, Want, arp_sysctls};
use crate::model::{Attach, Document, Listen, PortRange, Vip, VipIndex};
use crate::state::State;

/// Computes a director's settings other than the IPVS table. `real_server_config` is the same node's configuration as a
/// real server.
pub(super) fn plan_director_settings(
    state: &State,
    roles: &GroupRoles,
    real_server_config: &RealServerConfig,
    nat: &NatSettings,
) -> DirectorSettings {
    let mut director = settings_from_document(state.document(), roles);
    if let Some(daemon) = &mut director.globals.daemon
        && must_not_receive_sync(state.document(), real_server_config)
    {
        daemon.role = SyncRole::Master;
        director.globals.both_roles = false;
    }
    let sysctls = director_sysctls(state.document(), Director { roles, real_server_config, nat });
    // With `backup_only`, the backup daemon would make a former holder reset the packets that still arrive.
    if let Some(daemon) = &mut director.globals.daemon
        && !roles.released.is_empty()
        && state.document().fleet.ipvs.connections.are_kept()
        && sysctls.get("backup_only") == Some(&1)
    {
        daemon.role = SyncRole::Master;
    }
    if state.has_trials() && state.document().services.is_empty() {
        // These settings and the IPVS sysctls apply to the whole IPVS table, which only another program uses.
        director.globals = WantedGlobals::default();
    } else {
        for (name, value) in sysctls {
            director.sysctls.insert(Sysctl(format!("net/ipv4/vs/{name}")), Want::Exactly(value));
        }
    }
    let services = LazyCell::new(|| state.document().services_by_group());
    for vip in state.document().routed() {
        let addresses =
            vip.served().filter(|address| !real_server_config.addresses.contains(address));
        let mut table: BTreeMap<_, _> =
            addresses.map(|address| (address, BTreeSet::new())).collect();
        for service in services.get(&vip.name).into_iter().flatten() {
            for address in service.served(vip) {
                table
                    .entry(address)
                    .and_modify(|keys| _ = keys.insert(service_key(service, address)));
            }
        }
        director.routed.insert(vip.name.clone(), table);
    }
    director.sysctls.extend(nat.sysctls.clone());
    director.nat_replies.clone_from(&nat.replies);
    // A return route through a local address does not work. The node therefore has the gateway address only while it
    // holds that group, when it needs no return route.
    for route in &real_server_config.paths.routes {
        let group = state.document().held().find(|vip| vip.addresses.contains(&route.gateway));
        if !group.is_some_and(|vip| roles.holds(vip)) {
            director.addresses.remove(&route.gateway);
        }
    }
    director
}

/// Computes the director settings that depend only on the document. The holder runs the master sync daemon and standbys
/// run the backup daemon. With routed groups or named sets, any director may forward, so each runs both.
fn settings_from_document(document: &Document, roles: &GroupRoles) -> DirectorSettings {
    let ipvs = &document.fleet.ipvs;
    let seconds = |duration: Duration| u32::try_from(duration.as_secs()).unwrap_or(u32::MAX);
    let timeouts = [
        (Timeout::Tcp, ipvs.timeouts.tcp),
        (Timeout::TcpFin, ipvs.timeouts.tcp_fin),
        (Timeout::Udp, ipvs.timeouts.udp),
    ];
    let both_roles = runs_both_sync_daemons(document);
    let daemon = ipvs.sync.as_ref().map(|sync| SyncDaemon {
        role: if roles.has_tenure { SyncRole::Master } else { SyncRole::Backup },
        interface: sync.interface.clone(),
        sync_id: sync.id.into(),
        max_length: sync.maxlen.unwrap_or_default(),
        group: Some(sync.group),
        port: sync.port,
        ttl: sync.ttl,
    });
    let copy = roles.runs_copy.then_some(roles.copy_host.master_restarts);
    let excluded = roles.excluded_addresses(document);
    let mut marks = mark_rules(document);
    marks.retain(|rule| rule.addresses.is_disjoint(&excluded));
    let mut conntrack = conntrack_rules(document);
    conntrack.notrack.retain(|address| !excluded.contains(address));
    conntrack.source_nat.retain(|rule| !excluded.contains(&rule.address));
    let responder_groups =
        document.held().filter(|vip| vip.attach == Attach::Responder && !roles.excludes(vip));
    let addresses: BTreeSet<IpAddr> = responder_groups.flat_map(Vip::served).collect();
    let local_vips =
        addresses.iter().copied().chain(document.routed().flat_map(Vip::served)).collect();
    let arp_settings = arp_sysctls(&local_vips).map(|(name, min)| (name, Want::AtLeast(min)));
    let timeouts =
        timeouts.into_iter().filter_map(|(kind, duration)| Some((kind, seconds(duration?))));
    DirectorSettings {
        globals: WantedGlobals { timeouts: timeouts.collect(), daemon, both_roles, copy },
        sysctls: arp_settings.collect(),
        marks,
        conntrack,
        addresses,
        routed: BTreeMap::new(),
        nat_replies: NatReplies::default(),
    }
}

/// Returns one mark rule per IP version for each service that marks its ports.
fn mark_rules(document: &Document) -> Marks {
    let groups = VipIndex::new(document);
    let mut marks = Marks::new();
    for service in &document.services {
        let Listen::Mark { mark, marking: Some(marking) } = &service.listen else { continue };
        let Some(vip) = groups.get(&service.vip) else { continue };
        for ipv6 in [false, true] {
            let addresses: BTreeSet<IpAddr> =
                service.served(vip).filter(|address| address.is_ipv6() == ipv6).collect();
            if !addresses.is_empty() {
                let ports = merge_adjacent_ranges(&marking.ports);
                marks.insert(MarkRule {
                    mark: *mark,
                    addresses,
                    protocol: marking.protocol,
                    ports,
                });
            }
        }
    }
    marks
}

/// Merges adjacent and overlapping port ranges. nftables merges them too, and the observed rule must equal the desired
/// rule.
pub(super) fn merge_adjacent_ranges(ports: &[PortRange]) -> BTreeSet<PortRange> {
    let sorted: BTreeSet<PortRange> = ports.iter().copied().collect();
    let mut merged: Vec<PortRange> = Vec::new();
    for range in sorted {
        match merged.last_mut() {
            Some(last) if range.first <= last.last.saturating_add(1) => {
                last.last = last.last.max(range.last);
            }
            Some(_) | None => merged.push(range),
        }
    }
    merged.into_iter().collect()
}
