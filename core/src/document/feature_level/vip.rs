//! Levels of the keys of VIP groups and their services.

use std::collections::BTreeSet;

use super::key_levels::{Need, Needs, as_old_as_its_parent};
use crate::document::grammar::is_link_local;
use crate::document::{routes_and_rules, service, vip, vrrp};
use crate::model::{
    Attach, Auth, Checksum, Coexist, Encapsulation, Engine, Forwarding, Garp, Listen, Marking,
    Peers, Persistence, PortRange, Protocol, Routed, Scheduler, SchedulerFlag, Service,
    TunnelChecksum, Unserved, Vip, VipRule, VrrpVersion,
};
use crate::model::{Document, NoQuorum};
use crate::version::Feature;

pub(super) fn collect_service_key_levels(index: usize, service: &Service, needs: &mut Needs) {
    needs.add_settings(&format!("services[{index}]"), &service::SETTINGS, service);
    if let Some(address) = service.addresses.first() {
        needs.add(3, format!("services[{index}].addresses"), address);
    }
}

/// Returns the keys of the VIP group at `path` that have a level, the oldest first.
pub(super) fn group_needs(path: &str, group: &Vip) -> Vec<Need> {
    let mut needs = Needs::default();
    match group.attach {
        Attach::Routed => needs.add(4, format!("{path}.attach"), group.attach.name()),
        Attach::Address | Attach::Responder => {}
    }
    if let Some(address) = group.prefixes.keys().next() {
        needs.add(4, format!("{path}.addresses"), group.format_address(*address));
    }
    needs.add_settings(&format!("{path}.vrrp"), &vrrp::SETTINGS, &group.vrrp);
    needs.add_settings(path, &vip::SETTINGS, group);
    for (index, route) in group.routes.iter().enumerate() {
        let path = format!("{path}.routes[{index}]");
        needs.add_settings(&path, &routes_and_rules::ROUTE_SETTINGS, route);
    }
    if group.addresses.is_empty() {
        needs.add(5, format!("{path}.addresses"), "[]");
    }
    // Older releases allow a link-local address only before the other addresses of an IPv6-only group.
    let exempt_count = usize::from(group.is_ipv6_only() && group.addresses.len() > 1);
    if let Some(address) = group.addresses.iter().skip(exempt_count).find(|it| is_link_local(**it))
    {
        needs.add(Feature::LinkLocalGateways.level(), format!("{path}.addresses"), address);
    }
    needs.0.sort_by_key(|need| need.level);
    needs.0
}

/// Records each link-local address that an earlier group has too, on another interface.
pub(super) fn collect_shared_address_levels(groups: &[Vip], needs: &mut Needs) {
    let mut seen = BTreeSet::new();
    for (index, group) in groups.iter().enumerate() {
        let link_local = group.addresses.iter().filter(|it| is_link_local(**it));
        for address in link_local.filter(|it| !seen.insert(**it)) {
            needs.add(
                Feature::LinkLocalGateways.level(),
                format!("vips[{index}].addresses"),
                address,
            );
        }
    }
}

/// Records each group without probes that a standby may take over without a lease. An older agent would not wait for
/// three adverts.
pub(super) fn collect_unprobed_fallback_levels(document: &Document, needs: &mut Needs) {
    if !matches!(document.fleet.no_quorum, NoQuorum::Auto | NoQuorum::VrrpFallback) {
        return;
    }
    for (index, _) in document.vips.iter().enumerate().filter(|(_, group)| !group.probe) {
        needs.add(Feature::UnprobedFallback.level(), format!("vips[{index}].probe"), "false");
    }
}

as_old_as_its_parent! {
    VipRule => VipRule { priority: _, from: _, to: _, fwmark: _, interface: _, table: _ },
    Routed => Routed { directors: _, unserved: _, warm_up: _ },
    Unserved => Unserved::Announce | Unserved::Withdraw,
    Garp => Garp { repeat: _, refresh: _, interval: _ },
    VrrpVersion => VrrpVersion::V2 | VrrpVersion::V3,
    Auth => Auth::Pass(_),
    Checksum => Checksum::Pseudo | Checksum::Plain,
    Coexist => Coexist::Yield | Coexist::Contest,
    Peers => Peers::Multicast | Peers::Unicast(_),
    Listen => Listen::Port { protocol: _, port: _ } | Listen::Mark { mark: _, marking: _ },
    Marking => Marking { protocol: _, ports: _ },
    PortRange => PortRange { first: _, last: _ },
    Protocol => Protocol::Tcp | Protocol::Udp | Protocol::Sctp,
    Scheduler => Scheduler::Rr | Scheduler::Wrr | Scheduler::Lc | Scheduler::Wlc | Scheduler::Lblc
        | Scheduler::Lblcr | Scheduler::Dh | Scheduler::Sh | Scheduler::Mh | Scheduler::Sed
        | Scheduler::Nq | Scheduler::Fo | Scheduler::Ovf,
    SchedulerFlag => SchedulerFlag::ShFallback | SchedulerFlag::ShPort | SchedulerFlag::MhFallback | SchedulerFlag::MhPort | SchedulerFlag::Flag1
        | SchedulerFlag::Flag2 | SchedulerFlag::Flag3,
    Persistence => Persistence { timeout: _, netmask: _, prefix: _, engine: _ },
    Engine => Engine::Sip,
    Forwarding => Forwarding::Dr | Forwarding::Nat | Forwarding::Tunnel(_),
    Encapsulation => Encapsulation::Ipip | Encapsulation::Gue { port: _, checksum: _ } | Encapsulation::Gre { checksum: _ },
    TunnelChecksum => TunnelChecksum::None | TunnelChecksum::Csum | TunnelChecksum::Remcsum,
}
