//! A director's kernel settings other than the IPVS table.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::connection_expiry::{EXPIRE_NODEST_CONN, expires_connections_by_default};
use super::conntrack_rules::conntrack_rules;
use super::directors_in_pools::must_not_receive_sync;
use super::forwarding_setup::NatSettings;
use super::holdings::GroupRoles;
use super::ipvs_table::service_key;
use super::standby_tables::needs_backup_only;
use crate::kernel_diff::firewall_marks::{MarkRule, Marks};
use crate::kernel_diff::ip_forwarding::NatReplies;
use crate::kernel_diff::ipvs_settings::{
    BACKUP_ONLY, SyncDaemon, SyncRole, Timeout, WantedGlobals,
};
use crate::kernel_diff::{DirectorSettings, RealServerConfig, Sysctl, Want, arp_sysctls};
use crate::model::ipvs::setting_named;
use crate::model::{
    Attach, Connections, Document, Listen, OnFailure, PoolIndex, PortRange, Scheduler, Vip,
    VipIndex,
};
use crate::state::State;

/// IPVS sysctls for routed VIPs. The router may move a connection to another director at any packet, and may send ICMP
/// errors to any director.
const ROUTED_SYSCTLS: [(&str, i64); 3] =
    [("sloppy_tcp", 1), ("sloppy_sctp", 1), ("schedule_icmp", 1)];

/// The `conn_reuse_mode` with which a SYN is scheduled anew, although the director has seen only the client's FIN.
const RESCHEDULE_AFTER_FIN: i64 = 3;

/// Sync each connection immediately, then every 10 s while it has traffic. By default the kernel repeats a connection
/// only every 50 packets, so a quiet one would not reach a director that has rebooted.
const TIMED_SYNC_SYSCTLS: [(&str, i64); 2] = [("sync_period", 0), ("sync_refresh_period", 10)];

/// Returns the IPVS sysctls that are enabled under every profile to move clients off a dead real server, each with its
/// purpose and side effect. Omits sysctls that the document sets.
#[must_use]
pub fn implied_sysctls(document: &Document) -> Vec<(&'static str, &'static str)> {
    let pools = PoolIndex::new(document);
    let drains_on_failure =
        |pool: &str| pools.get(pool).is_some_and(|pool| pool.on_failure == OnFailure::Drain);
    let has_udp_service = document.services.iter().any(|it| it.is_udp() && !it.one_packet);
    let has_persistent_drain = document
        .services
        .iter()
        .any(|it| !it.persistence.timeout.is_zero() && drains_on_failure(&it.pool));
    let candidates = [
        (
            has_udp_service,
            EXPIRE_NODEST_CONN,
            "so that UDP flows leave a dead real server; it also ends TCP connections to a removed real server at their next packet",
        ),
        (
            has_persistent_drain,
            "expire_quiescent_template",
            "so that persistent clients leave a failed real server; they also leave a drained one",
        ),
    ];
    let configured = document.fleet.ipvs.sysctls.effective();
    candidates
        .into_iter()
        .filter(|(needed, name, _)| *needed && !configured.contains_key(name))
        .map(|(_, name, reason)| (name, reason))
        .collect()
}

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
    let backup_only = Sysctl(BACKUP_ONLY.to_owned());
    if roles.allows_backup_only && needs_backup_only(state.document(), real_server_config) {
        director.sysctls.insert(backup_only.clone(), Want::Exactly(1));
    }
    // With `backup_only`, the backup daemon would make a former holder reset the packets that still arrive.
    if let Some(daemon) = &mut director.globals.daemon
        && !roles.released.is_empty()
        && state.document().fleet.ipvs.connections.are_kept()
        && director.sysctls.get(&backup_only) == Some(&Want::Exactly(1))
    {
        daemon.role = SyncRole::Master;
    }
    if expires_connections_by_default(state.document()) {
        let name = Sysctl(format!("net/ipv4/vs/{EXPIRE_NODEST_CONN}"));
        director.sysctls.insert(name, Want::Exactly(1));
    }
    if state.has_trials() && state.document().services.is_empty() {
        // These settings apply to the whole IPVS table, which only another program uses.
        director.globals = WantedGlobals::default();
        director.sysctls.retain(|name, _| !name.0.starts_with("net/ipv4/vs/"));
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

/// Returns the default `sync_threshold` (the packet at which a connection is first synced), or `None` to keep the
/// kernel's default.
///
/// To keep connections, the threshold is 2: the second packet establishes a TCP connection, and the kernel does not
/// sync at the first (`ip_vs_sync_conn_needed`). The kernel requires a value below `sync_period`
/// (`proc_do_sync_threshold`).
fn sync_threshold(keep_connections: bool, sysctls: &BTreeMap<&'static str, i64>) -> Option<i64> {
    let threshold = if keep_connections { 2 } else { ipvs_sysctl_default("sync_threshold") };
    let period =
        sysctls.get("sync_period").copied().unwrap_or_else(|| ipvs_sysctl_default("sync_period"));
    let clamped = if period == 0 { threshold } else { threshold.min(period - 1) };
    (clamped != ipvs_sysctl_default("sync_threshold")).then_some(clamped)
}

fn ipvs_sysctl_default(name: &str) -> i64 {
    setting_named(name).map_or(0, |setting| setting.default)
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
    let has_routed_vips = document.routed().next().is_some();
    let both_roles = has_routed_vips || document.named_sets().next().is_some();
    let daemon = ipvs.sync.as_ref().map(|sync| SyncDaemon {
        role: if roles.has_tenure { SyncRole::Master } else { SyncRole::Backup },
        interface: sync.interface.clone(),
        sync_id: sync.id.into(),
        max_length: sync.maxlen.unwrap_or_default(),
        group: Some(sync.group),
        port: sync.port,
        ttl: sync.ttl,
    });
    let mut sysctls = ipvs.sysctls.effective();
    // Implied sysctls never override a value from the document.
    sysctls.extend(implied_sysctls(document).into_iter().map(|(name, _)| (name, 1)));
    if both_roles && ipvs.sync.is_some() {
        // A director that runs the backup daemon would forward nothing.
        sysctls.insert("backup_only", 0);
    }
    if has_routed_vips {
        let sync = [("sync_threshold", 0)].into_iter().chain(TIMED_SYNC_SYSCTLS);
        for (name, value) in ROUTED_SYSCTLS.into_iter().chain(sync.filter(|_| ipvs.sync.is_some()))
        {
            sysctls.insert(name, ipvs.sysctls.values.get(name).copied().unwrap_or(value));
        }
    }
    let keep_connections = ipvs.connections.are_kept();
    let sets_timing = TIMED_SYNC_SYSCTLS.iter().any(|(name, _)| sysctls.contains_key(name));
    if keep_connections && ipvs.sync.is_some() && !sets_timing {
        sysctls.extend(TIMED_SYNC_SYSCTLS);
    }
    // Accept mid-stream packets of connections that started on another director.
    let hashes_tcp =
        || document.services.iter().any(|it| it.is_tcp() && it.scheduler == Scheduler::Mh);
    let sloppy: &[&str] = match ipvs.connections {
        Connections::Keep if ipvs.sync.is_none() => &["sloppy_tcp", "sloppy_sctp"],
        Connections::Auto if hashes_tcp() => &["sloppy_tcp"],
        Connections::Keep | Connections::Auto | Connections::Drop => &[],
    };
    for name in sloppy {
        sysctls.entry(name).or_insert(1);
    }
    // If the server sends first after a failover, the router's "fragmentation needed" finds no entry yet.
    if !sloppy.is_empty() && sysctls.get("sloppy_tcp") == Some(&1) {
        sysctls.entry("schedule_icmp").or_insert(1);
    }
    // The kernel would give a client that reuses a closed port the real server of its old entry. After a drain or a
    // failure, that is not where the next director's hash sends it. With conntrack, rescheduling would drop the SYN.
    let has_conntrack =
        sysctls.get("conntrack") == Some(&1) || document.services.iter().any(|it| it.source_nat);
    if !sloppy.is_empty() && ipvs.sync.is_none() && !has_conntrack {
        sysctls.entry("conn_reuse_mode").or_insert(RESCHEDULE_AFTER_FIN);
    }
    if let Some(threshold) = sync_threshold(keep_connections && ipvs.sync.is_some(), &sysctls) {
        sysctls.entry("sync_threshold").or_insert(threshold);
    }
    let excluded = roles.excluded_addresses(document);
    let mut marks = mark_rules(document);
    marks.retain(|rule| rule.addresses.is_disjoint(&excluded));
    let mut conntrack = conntrack_rules(document);
    conntrack.notrack.retain(|address| !excluded.contains(address));
    conntrack.source_nat.retain(|rule| !excluded.contains(&rule.address));
    let responder_groups =
        document.held().filter(|vip| vip.attach == Attach::Responder && !roles.excludes(vip));
    let addresses: BTreeSet<IpAddr> = responder_groups.flat_map(Vip::served).collect();
    let ipvs_sysctls = sysctls
        .into_iter()
        .map(|(name, value)| (Sysctl(format!("net/ipv4/vs/{name}")), Want::Exactly(value)));
    let local_vips =
        addresses.iter().copied().chain(document.routed().flat_map(Vip::served)).collect();
    let arp_settings = arp_sysctls(&local_vips).map(|(name, min)| (name, Want::AtLeast(min)));
    let timeouts =
        timeouts.into_iter().filter_map(|(kind, duration)| Some((kind, seconds(duration?))));
    DirectorSettings {
        globals: WantedGlobals { timeouts: timeouts.collect(), daemon, both_roles },
        sysctls: ipvs_sysctls.chain(arp_settings).collect(),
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
