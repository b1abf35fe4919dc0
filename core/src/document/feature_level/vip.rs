//! Levels of the keys of VIP groups and their services.

use super::key_levels::{Need, Needs, as_old_as_its_parent};
use crate::document::{service, vip, vrrp};
use crate::model::{
    Attach, Auth, Checksum, Coexist, Encapsulation, Engine, Forwarding, Garp, Listen, Marking,
    Peers, Persistence, PortRange, Protocol, Routed, Scheduler, SchedulerFlag, Service,
    TunnelChecksum, Unserved, Vip, VipRoute, VipRule, VrrpVersion,
};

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
    if group.addresses.is_empty() {
        needs.add(5, format!("{path}.addresses"), "[]");
    }
    needs.0.sort_by_key(|need| need.level);
    needs.0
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
