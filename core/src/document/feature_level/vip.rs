//! Levels of the keys of VIP groups and their services.

use super::key_levels::{Needs, as_old_as_its_parent};
use crate::document::service::SETTINGS;
use crate::model::{
    Attach, Auth, Checksum, Coexist, Encapsulation, Engine, Forwarding, Garp, Listen, Marking,
    Peers, Persistence, PortRange, Protocol, Routed, Scheduler, SchedulerFlag, Service,
    TunnelChecksum, Unserved, Vip, VipRoute, VipRule, Vrrp, VrrpVersion,
};
use crate::version::OLDEST;

pub(super) fn collect_service_key_levels(index: usize, service: &Service, needs: &mut Needs) {
    for setting in SETTINGS.settings_used_above_level(OLDEST, service) {
        needs.add(
            setting.level,
            format!("services[{index}].{}", setting.key.name),
            setting.display_value(service),
        );
    }
    if let Some(address) = service.addresses.first() {
        needs.add(3, format!("services[{index}].addresses"), address);
    }
}

/// Returns the level 4 keys that a VIP group uses, each with a value.
pub(super) fn level_4_keys(vip: &Vip) -> Vec<(&'static str, String)> {
    let Vip {
        prefixes,
        unnumbered,
        routes,
        rules,
        vrrp,
        attach,
        routed: _,
        // Level 5.
        probe: _,
        // Level 6.
        labels: _,
        failover_set: _,
        directors: _,
        name: _,
        addresses: _,
        excluded: _,
        interface: _,
        preference: _,
        garp: _,
        arbiters: _,
    } = vip;
    let Vrrp {
        virtual_mac,
        // Level 6.
        sources: _,
        vrid: _,
        version: _,
        advert_interval: _,
        priority: _,
        auth: _,
        checksum: _,
        coexist: _,
        peers: _,
    } = vrrp;
    let routed = match attach {
        Attach::Routed => Some(attach.name().to_owned()),
        Attach::Address | Attach::Responder => None,
    };
    let keys = [
        ("attach", routed),
        ("addresses", prefixes.keys().next().map(|address| vip.format_address(*address))),
        ("vrrp.virtual_mac", virtual_mac.then(|| true.to_string())),
        ("unnumbered", unnumbered.then(|| true.to_string())),
        ("routes", routes.first().map(ToString::to_string)),
        ("rules", rules.first().map(ToString::to_string)),
    ];
    keys.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Returns the level 6 keys that a VIP group uses, each with a value.
pub(super) fn level_6_keys(vip: &Vip) -> impl Iterator<Item = (&'static str, String)> {
    let source = vip.vrrp.sources.first().map(|source| ("vrrp.sources", source.to_string()));
    let label = vip.labels.first().map(|(_, label)| ("labels", label.clone()));
    let set =
        (!vip.failover_set.is_default()).then(|| ("failover_set", vip.failover_set.to_string()));
    let director = vip.directors.first().map(|name| ("directors", name.clone()));
    [source, label, set, director].into_iter().flatten()
}

as_old_as_its_parent! {
    VipRoute => VipRoute { to: _, via: _, interface: _, source: _, metric: _, table: _, blackhole: _ },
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
