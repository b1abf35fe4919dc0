//! What a director needs of its machine beside the table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::ipvs_table::key;
use crate::model::OnFailure;
use crate::model::ipvs::setting_named;
use crate::model::{Attach, Connections, Document, Listen, PortRange, Vip};
use crate::plan::firewall_marks::{MarkRule, Marks};
use crate::plan::ipvs_settings::{SyncDaemon, SyncRole, Timeout, WantedGlobals};
use crate::plan::{DirectorSide, RealServerSide, Sysctl, Want, arp_sysctls};
use crate::state::State;

/// The router may move a connection to another director at any packet, and sends its ICMP errors to any of them.
const ROUTED_SYSCTLS: [(&str, i64); 3] =
    [("sloppy_tcp", 1), ("sloppy_sctp", 1), ("schedule_icmp", 1)];

/// Each connection is synchronized at once, and again every 10 s while it has traffic. `backup_only` would stop a director that runs both daemons.
const ROUTED_SYNC_SYSCTLS: [(&str, i64); 4] =
    [("sync_threshold", 0), ("sync_period", 0), ("sync_refresh_period", 10), ("backup_only", 0)];

/// Switches of IPVS that are turned on so that clients leave a dead real server, each with what else it does. A value in the document wins.
#[must_use]
pub fn implied_sysctls(document: &Document) -> Vec<(&'static str, &'static str)> {
    let drains =
        |pool: &str| document.pool(pool).is_some_and(|pool| pool.on_failure == OnFailure::Drain);
    let udp = document.services.iter().any(|it| it.is_udp() && !it.one_packet);
    let sticky =
        document.services.iter().any(|it| !it.persistence.timeout.is_zero() && drains(&it.pool));
    let all = [
        (
            udp,
            "expire_nodest_conn",
            "so that UDP flows leave a dead real server; it also ends TCP connections to a removed real server at their next packet",
        ),
        (
            sticky,
            "expire_quiescent_template",
            "so that persistent clients leave a failed real server; they also leave a drained one",
        ),
    ];
    let given = document.fleet.ipvs.sysctls.effective();
    all.into_iter()
        .filter(|(needed, name, _)| *needed && !given.contains_key(name))
        .map(|(_, name, why)| (name, why))
        .collect()
}

/// What a director needs beside the table, whose own realserver side is `own`.
pub(super) fn director_side(
    state: &State,
    holding: bool,
    own: &RealServerSide,
    routing: &BTreeMap<Sysctl, Want>,
) -> DirectorSide {
    let mut director = of_document(state.document(), holding);
    for vip in state.document().routed() {
        let addresses = vip.served().filter(|address| !own.addresses.contains(address));
        let mut table: BTreeMap<_, _> =
            addresses.map(|address| (address, BTreeSet::new())).collect();
        for service in state.document().services.iter().filter(|it| it.vip == vip.name) {
            for address in service.served(vip) {
                table.entry(address).and_modify(|keys| _ = keys.insert(key(service, address)));
            }
        }
        director.routed.insert(vip.name.clone(), table);
    }
    director.sysctls.extend(routing.iter().map(|(name, want)| (name.clone(), *want)));
    if !holding {
        // A way back through an address of one's own leads nowhere: such a node has it while it holds, when it needs no way back.
        for route in &own.paths.routes {
            director.addresses.remove(&route.gateway);
        }
    }
    director
}

/// After how many packets a connection is told first, unless the document names it; `None`: the kernel's own.
///
/// To keep connections, it is the second packet: that establishes a TCP connection, and at the first the kernel tells nothing (`ip_vs_sync_conn_needed`). The
/// kernel wants the number to be below `sync_period` (`proc_do_sync_threshold`).
fn sync_threshold(keeps: bool, sysctls: &BTreeMap<&'static str, i64>) -> Option<i64> {
    let threshold = if keeps { 2 } else { default("sync_threshold") };
    let period = sysctls.get("sync_period").copied().unwrap_or_else(|| default("sync_period"));
    let lowered = if period == 0 { threshold } else { threshold.min(period - 1) };
    (lowered != default("sync_threshold")).then_some(lowered)
}

/// What the kernel starts with.
fn default(name: &str) -> i64 {
    setting_named(name).map_or(0, |setting| setting.default)
}

/// The same, as far as the document alone says it. The daemon's role follows the holder: whoever holds tells, the others take in.
fn of_document(document: &Document, holding: bool) -> DirectorSide {
    let ipvs = &document.fleet.ipvs;
    let seconds = |span: Duration| u32::try_from(span.as_secs()).unwrap_or(u32::MAX);
    let timeouts = [
        (Timeout::Tcp, ipvs.timeouts.tcp),
        (Timeout::TcpFin, ipvs.timeouts.tcp_fin),
        (Timeout::Udp, ipvs.timeouts.udp),
    ];
    let daemon = ipvs.sync.as_ref().map(|sync| SyncDaemon {
        role: if holding { SyncRole::Master } else { SyncRole::Backup },
        interface: sync.interface.clone(),
        sync_id: sync.id.into(),
        max_length: sync.maxlen.unwrap_or_default(),
        group: Some(sync.group),
        port: sync.port,
        ttl: sync.ttl,
    });
    let mut sysctls = ipvs.sysctls.effective();
    // What the operator names wins.
    sysctls.extend(implied_sysctls(document).into_iter().map(|(name, _)| (name, 1)));
    let routed = document.routed().next().is_some();
    if routed {
        for (name, value) in
            ROUTED_SYSCTLS.iter().chain(ipvs.sync.iter().flat_map(|_| &ROUTED_SYNC_SYSCTLS))
        {
            sysctls.insert(name, *ipvs.sysctls.values.get(name).unwrap_or(value));
        }
    }
    let keeps = ipvs.connections == Connections::Keep;
    if keeps && ipvs.sync.is_none() {
        // A connection that began elsewhere is taken in the middle.
        for name in ["sloppy_tcp", "sloppy_sctp"] {
            sysctls.entry(name).or_insert(1);
        }
    }
    if let Some(threshold) = sync_threshold(keeps && ipvs.sync.is_some(), &sysctls) {
        sysctls.entry("sync_threshold").or_insert(threshold);
    }
    let answered = document.vips.iter().filter(|vip| vip.attach == Attach::Responder);
    let addresses: BTreeSet<IpAddr> = answered.flat_map(Vip::served).collect();
    let ipvs_sysctls = sysctls
        .into_iter()
        .map(|(name, value)| (Sysctl(format!("net/ipv4/vs/{name}")), Want::Exactly(value)));
    let local = addresses.iter().copied().chain(document.routed().flat_map(Vip::served)).collect();
    let quiet = arp_sysctls(&local).map(|(name, least)| (name, Want::AtLeast(least)));
    DirectorSide {
        globals: WantedGlobals {
            timeouts: timeouts
                .into_iter()
                .filter_map(|(which, span)| Some((which, seconds(span?))))
                .collect(),
            daemon,
            both_roles: routed,
        },
        sysctls: ipvs_sysctls.chain(quiet).collect(),
        marks: marks(document),
        addresses,
        routed: BTreeMap::new(),
    }
}

/// A rule for each service that has its ports marked and each IP version of the addresses that it listens on.
fn marks(document: &Document) -> Marks {
    let mut marks = Marks::new();
    for service in &document.services {
        let Listen::Mark { mark, marking: Some(marking) } = &service.listen else { continue };
        let Some(vip) = document.vip(&service.vip) else { continue };
        for ipv6 in [false, true] {
            let addresses: BTreeSet<IpAddr> =
                service.served(vip).filter(|address| address.is_ipv6() == ipv6).collect();
            if !addresses.is_empty() {
                let ports = joined(&marking.ports);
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

/// The same ports in as few ranges as possible: nftables joins what touches, and is to be found as it was written.
fn joined(ports: &[PortRange]) -> BTreeSet<PortRange> {
    let sorted: BTreeSet<PortRange> = ports.iter().copied().collect();
    let mut joined: Vec<PortRange> = Vec::new();
    for range in sorted {
        match joined.last_mut() {
            Some(last) if last.last.checked_add(1) == Some(range.first) => last.last = range.last,
            Some(_) | None => joined.push(range),
        }
    }
    joined.into_iter().collect()
}
