//! Two directors and a witness, with a VIP group of each kind.

use std::net::Ipv4Addr;

use super::{Downtime, ManagedSite, Operation, REQUEST_INTERVAL, Setup};
use crate::document::{CLIENT, LVS_1, LVS_2, RS_1};
use crate::machine::Machine;
use crate::probe::{Echo, Prober};

/// The replies of the group `routes` reach the client only by that group's rule and route.
const DOCUMENT: &str = "fleet: { name: lab }
vips:
  - { name: address, addresses: [192.168.3.100], interface: eth0, attach: address, vrrp: { vrid: 51 } }
  - { name: responder, addresses: [192.168.3.99], interface: eth0, attach: responder, vrrp: { vrid: 52 } }
  - { name: virtual-mac, addresses: [192.168.3.98], interface: eth0, vrrp: { vrid: 53, virtual_mac: true } }
  - name: routes
    addresses: [192.168.3.97]
    interface: eth0
    vrrp: { vrid: 54 }
    routes: [{ to: 198.51.100.0/24, via: 192.168.3.10, table: 100 }]
    rules: [{ priority: 100, to: 198.51.100.0/24, table: 100 }]
";

/// The last octets of the VIPs in [`DOCUMENT`].
const VIPS: [u8; 4] = [100, 99, 98, 97];

/// Prints whatever of a holder a machine has.
const LIST_HOLDER_OBJECTS: &str = "ip -o address show dev eth0 to 192.168.3.96/30; \
    ip -o address show dev eth0 to 192.168.3.100; ip -o link show up type macvlan; \
    ip route show table all 198.51.100.0/24; ip rule show priority 100";

#[derive(Debug)]
pub struct ManagedDirectors {
    vip_probers: [Prober; 4],
    _echo_servers: [Echo; 2],
    managed: ManagedSite,
}

impl ManagedDirectors {
    /// Starts the fleet, and a client of each VIP.
    #[must_use]
    pub fn start(setup: Setup) -> Self {
        let managed = ManagedSite::start(setup, &[LVS_1, LVS_2, RS_1]);
        let lab = &managed.site.lab;
        lab.run_on(
            CLIENT.0,
            "ip address add 198.51.100.1 dev lo; ip route add 192.168.3.97 dev eth0 src 198.51.100.1",
        );
        managed.apply(DOCUMENT);
        let client = lab.node(CLIENT.0);
        Self {
            vip_probers: VIPS.map(|last| {
                Prober::start_with_interval(
                    REQUEST_INTERVAL,
                    client,
                    Ipv4Addr::new(192, 168, 3, last),
                )
            }),
            _echo_servers: [LVS_1, LVS_2].map(|(name, _)| Echo::start(lab.node(name))),
            managed,
        }
    }

    /// Returns the names of the holder and of the standby, once the fleet is whole.
    #[must_use]
    pub fn holder_and_standby(&self) -> (&'static str, &'static str) {
        self.machine(LVS_1.0).retry_until_ok(
            "test $(lvsctl node list | grep -c ' converged$') = 3; lvsctl status | grep ' standby '",
        );
        let status = self.machine(LVS_1.0).run_ok("lvsctl status");
        if status.contains("lvs-1 serves") { (LVS_1.0, LVS_2.0) } else { (LVS_2.0, LVS_1.0) }
    }

    #[must_use]
    pub fn machine(&self, name: &str) -> &Machine {
        self.managed.site.machine(name)
    }

    /// Performs `operation` on these directors at once. Panics if any VIP stays down.
    #[must_use]
    pub fn measure(&self, names: &[&str], operation: Operation) -> Downtime {
        let lab = &self.managed.site.lab;
        let probe = |name: &&str| {
            Prober::start_with_interval(
                REQUEST_INTERVAL,
                lab.node(CLIENT.0),
                lab.node(name).address,
            )
        };
        let own_addresses: Vec<Prober> = names.iter().map(probe).collect();
        self.managed.measure(names, operation, || {
            let probers = own_addresses.iter().chain(&self.vip_probers);
            probers.map(|it| it.replies().iter().map(|reply| reply.at).collect()).collect()
        })
    }

    /// Whether a manager has taken over a virtual MAC's device, and sent DHCP requests from it.
    #[must_use]
    pub fn has_dhcp_from_virtual_mac(&self) -> bool {
        self.managed.dhcp_server.output().contains("00:00:5e:00:01:")
    }

    /// Lists a director's VIPs on `eth0`, its virtual MAC devices that are up, and the group's route and rule.
    #[must_use]
    pub fn holder_objects(&self, name: &str) -> String {
        self.machine(name).run_ok(LIST_HOLDER_OBJECTS)
    }
}
