//! Documents for the reference deployment and its variations.

use std::net::{Ipv4Addr, Ipv6Addr};

pub const FLEET: &str = "lab";
/// The address that clients use.
pub const VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 100);
/// The VIP in a lab with IPv6.
pub const VIP_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 3, 0, 0, 0, 0, 0, 0x100);
/// Name and address of the first director.
pub const LVS_1: (&str, Ipv4Addr) = ("lvs-1", Ipv4Addr::new(192, 168, 3, 101));
/// Name and address of the second director, which is also a real server.
pub const LVS_2: (&str, Ipv4Addr) = ("lvs-2", Ipv4Addr::new(192, 168, 3, 102));
/// Name and address of a third director, which the reference deployment does not have.
pub const LVS_3: (&str, Ipv4Addr) = ("lvs-3", Ipv4Addr::new(192, 168, 3, 103));
/// Name and address of a real server.
pub const RS_1: (&str, Ipv4Addr) = ("rs-1", Ipv4Addr::new(192, 168, 3, 3));
/// The client, which is not part of the fleet. It sends requests and runs lvsctl.
pub const CLIENT: (&str, Ipv4Addr) = ("client", Ipv4Addr::new(192, 168, 3, 10));

/// Each forwarding method, and the port of its service and real servers in [`Document::every_forwarding`].
pub const FORWARDED_PORTS: [(&str, u16); 3] = [("dr", 81), ("nat", 82), ("tunnel", 83)];

/// The parts of a document that tests vary.
#[derive(Clone, Debug)]
pub struct Document {
    /// Comma-separated addresses of the VIP group.
    pub addresses: String,
    /// VRRP version: 2 (with PASS 1111) or 3.
    pub vrrp_version: u8,
    /// The VIP group's `attach` mode. Most tests look for the VIP on the holder's interface, which requires `address`.
    pub attach: &'static str,
    /// Advert interval with a unit, such as `1s`.
    pub advert_interval: &'static str,
    /// Extra keys of the VIP group, inserted after `interface`. Each starts on a new line, indented by four spaces.
    pub extra_vip_keys: String,
    /// Extra keys of the group's `vrrp`, such as `, coexist: contest`.
    pub extra_vrrp_keys: String,
    /// Additional VIP groups, as YAML list items indented by two spaces.
    pub extra_vip_groups: String,
    /// Extra keys of `fleet`, such as `, ipvs: { connections: keep }`. Unless they set `no_quorum`, it is `strict`.
    pub extra_fleet_keys: String,
    /// Pools and services, as YAML.
    pub pools_and_services: String,
}

impl Document {
    /// Returns a document with one VIP and no services, which works on a kernel without IPVS.
    #[must_use]
    pub fn vip_only() -> Self {
        Self {
            addresses: VIP.to_string(),
            vrrp_version: 2,
            attach: "address",
            advert_interval: "1s",
            extra_vip_keys: String::new(),
            extra_vrrp_keys: String::new(),
            extra_vip_groups: String::new(),
            extra_fleet_keys: String::new(),
            pools_and_services: String::new(),
        }
    }

    /// Returns the reference deployment's document, whose health check detects a dead web server in about a second.
    /// `persistence` includes its unit.
    #[must_use]
    pub fn reference(persistence: &str) -> Self {
        let pools_and_services = format!(
            r"pools:
  - name: web
    real_servers:
      - {{ address: {rs}, port: 80, weight: 3 }}
      - {{ address: {both}, port: 80, weight: 3 }}
    check: {{ kind: tcp, interval: 500ms, timeout: 1s, retries: 1, delay_before_retry: 200ms }}
services:
  - {{ name: web, vip: web, port: 80, protocol: tcp, scheduler: wlc, forwarding: dr, persistence: {persistence}, pool: web }}
",
            rs = RS_1.1,
            both = LVS_2.1,
        );
        Self { pools_and_services, ..Self::vip_only() }
    }

    /// Returns a document with the services of [`FORWARDED_PORTS`], each on the same real servers. The NAT service's
    /// gateway is the group `inside`.
    #[must_use]
    pub fn every_forwarding(real_servers: &[Ipv4Addr]) -> Self {
        let (mut pools, mut services) = (String::new(), String::new());
        for (method, port) in FORWARDED_PORTS {
            let servers =
                real_servers.iter().map(|it| format!("{{ address: {it}, port: {port} }}"));
            let servers = Vec::from_iter(servers).join(", ");
            let gateway = if method == "nat" { ", gateway: inside" } else { "" };
            pools += &format!("  - {{ name: {method}, check: none, real_servers: [{servers}] }}\n");
            services += &format!(
                "  - {{ name: {method}, vip: web, port: {port}, pool: {method}, scheduler: rr,
      forwarding: {method}{gateway} }}\n"
            );
        }
        Self {
            extra_vip_groups:
                "  - { name: inside, addresses: [192.168.3.200], interface: eth0, vrrp: { vrid: 52 } }\n"
                    .into(),
            pools_and_services: format!("pools:\n{pools}services:\n{services}"),
            ..Self::vip_only()
        }
    }

    #[must_use]
    pub fn to_yaml(&self) -> String {
        let Self {
            addresses,
            vrrp_version,
            attach,
            advert_interval,
            extra_vip_keys,
            extra_vrrp_keys,
            extra_vip_groups,
            extra_fleet_keys,
            pools_and_services,
        } = self;
        let auth = if *vrrp_version == 2 { ", auth: { pass: \"1111\" }" } else { "" };
        let policy =
            if extra_fleet_keys.contains("no_quorum") { "" } else { ", no_quorum: strict" };
        format!(
            r"fleet: {{ name: {FLEET}{policy}{extra_fleet_keys} }}
vips:
  - name: web
    addresses: [{addresses}]
    interface: eth0{extra_vip_keys}
    attach: {attach}
    preference: [{}, {}]
    vrrp: {{ vrid: 51, version: {vrrp_version}, advert_interval: {advert_interval}, priority: 200{auth}{extra_vrrp_keys} }}
{extra_vip_groups}{pools_and_services}",
            LVS_1.0, LVS_2.0
        )
    }
}

/// The network of the addresses in [`many_groups`]. A client needs a route to it on `eth0`.
pub const GROUP_NETWORK: &str = "198.51.100.0/24";

/// Returns the address of the group with this number in [`many_groups`], starting at 1.
#[must_use]
pub const fn group_address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(198, 51, 100, number)
}

/// Returns a document with `count` VIP groups of one address on `eth0`, which use the `attach_modes` in rotation.
#[must_use]
pub fn many_groups(count: u8, attach_modes: &[&str], no_quorum: &str) -> String {
    let group = |(number, attach): (u8, &&str)| {
        let address = group_address(number);
        let keys = format!("interface: eth0, attach: {attach}, vrrp: {{ vrid: {number} }}");
        format!("  - {{ name: g{number}, addresses: [{address}], {keys} }}\n")
    };
    let groups: String = (1..=count).zip(attach_modes.iter().cycle()).map(group).collect();
    format!("fleet: {{ name: {FLEET}, no_quorum: {no_quorum} }}\nvips:\n{groups}")
}
