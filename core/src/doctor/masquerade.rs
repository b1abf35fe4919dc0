//! Doctor check for `masquerade` on a link whose VIP is a host address.
//!
//! The kernel masquerades to the link's address whose prefix contains the next hop, or else to its first address
//! (`inet_select_addr`). A route for the VIP's subnet does not change that choice.

use std::net::IpAddr;

use ipnet::IpNet;

use super::addressing::OwnInterface;
use super::finding::{Check, Finding};
use super::ruleset::{Packet, Ruleset};
use crate::kernel_target::Interfaces;
use crate::model::{Attach, Document, Vip};

/// A VIP group with a subnet for which `masquerade` would choose an address outside that subnet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasqueradeTrap {
    group: String,
    attach: Attach,
    /// The kernel's name of the group's interface.
    interface: String,
    vip: IpNet,
    /// Whether a route of the document has its gateway in the subnet, so that all its traffic is affected.
    has_gateway: bool,
}

impl MasqueradeTrap {
    /// Returns at most one for each of `groups`, whatever the firewall's rules are.
    #[must_use]
    pub fn find<'a>(
        document: &Document,
        groups: impl Iterator<Item = &'a Vip>,
        interfaces: &[OwnInterface],
        mapping: &Interfaces,
    ) -> Vec<Self> {
        let routes = || document.vips.iter().flat_map(|group| &group.routes);
        let has_gateway =
            |vip: &IpNet| routes().filter_map(|route| route.via).any(|via| vip.contains(&via));
        let find_in = |group: &Vip| {
            let link = interfaces.iter().find(|it| it.names.contains(&group.interface))?;
            let own = || link.addresses.iter().map(IpNet::addr).filter(IpAddr::is_ipv4);
            let chooses_other_address = match group.attach {
                Attach::Address => !group.keep_prefix && own().next().is_some(),
                Attach::Responder => true,
                Attach::Routed => false,
            };
            let with_prefix =
                |address: IpAddr| IpNet::new(address, *group.prefixes.get(&address)?).ok();
            let vip = group
                .served()
                .filter(|address| chooses_other_address && address.is_ipv4())
                .filter_map(with_prefix)
                .filter(|vip| vip.prefix_len() < vip.max_prefix_len())
                .filter(|vip| !own().any(|address| vip.contains(&address)))
                .min_by_key(|vip| !has_gateway(vip))?;
            Some(Self {
                group: group.name.clone(),
                attach: group.attach,
                interface: mapping.local(&group.interface).to_owned(),
                vip,
                has_gateway: has_gateway(&vip),
            })
        };
        groups.filter_map(find_in).collect()
    }

    fn to_finding(&self) -> Finding {
        let Self { group, attach, interface, vip, has_gateway } = self;
        let address = vip.addr();
        let problem = format!(
            "`masquerade` on {interface} does not use {address} of vips/{group}, because the interface does not have it with the prefix /{}: packets to or through {} get another source address",
            vip.prefix_len(),
            vip.trunc()
        );
        let keys = if *attach == Attach::Address { "" } else { "`attach: address` and " };
        let remedy = format!(
            "set {keys}`keep_prefix: true` in the group, or replace `masquerade` with `snat to {address}`"
        );
        match has_gateway {
            true => Finding::warning(Check::Firewall, problem, remedy),
            false => Finding::note(Check::Firewall, problem, remedy),
        }
    }
}

/// Reports the traps on whose interface a rule may masquerade, unless another one translates to an address in the VIP's
/// subnet. `listings` has the output of `nft list ruleset` and of `iptables-save`.
#[must_use]
pub fn check_masquerade(traps: &[MasqueradeTrap], listings: &[String]) -> Vec<Finding> {
    let ruleset = Ruleset::parse(listings);
    let applies = |trap: &&MasqueradeTrap| {
        let packet = Packet { output_interface: Some(&trap.interface), ..Packet::default() };
        let sources = ruleset.translated_sources(&packet);
        sources.contains(&None) && !sources.iter().flatten().any(|it| trap.vip.contains(it))
    };
    traps.iter().filter(applies).map(MasqueradeTrap::to_finding).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::doctor::Severity;
    use crate::model::VipRoute;

    const MASQUERADE: &str = "oifname \"eth1\" masquerade";

    fn public_group() -> Vip {
        let vip = [203, 0, 113, 5].into();
        let via = Some([203, 0, 113, 1].into());
        let mut group = Vip::new("wan", "eth1", 52, vec![vip]);
        group.attach = Attach::Address;
        group.prefixes.insert(vip, 29);
        group.routes.push(VipRoute { via, ..VipRoute::new("0.0.0.0/0".parse().unwrap()) });
        group
    }

    fn nft(rules: &str) -> String {
        format!(
            "table ip nat {{\nchain c {{\ntype nat hook postrouting priority srcnat; policy accept;\n{rules}\n}}\n}}\n"
        )
    }

    fn findings(group: Vip, own: &str, listing: &str) -> Vec<Finding> {
        let own: Vec<IpNet> = own.split_whitespace().map(|it| it.parse().unwrap()).collect();
        let mapping = Interfaces::default();
        let link = OwnInterface::new("eth1", true, &own, &mapping, &BTreeSet::new());
        let document = Document { vips: vec![group], ..Document::default() };
        let traps = MasqueradeTrap::find(&document, document.vips.iter(), &[link], &mapping);
        check_masquerade(&traps, &[listing.to_owned()])
    }

    #[test]
    fn trap_needs_a_host_vip_and_another_address_to_choose() {
        for (attach, keep_prefix, own, remedy) in [
            (Attach::Address, false, "10.255.0.1/24", Some("set `keep_prefix: true`")),
            (Attach::Address, true, "10.255.0.1/24", None),
            (Attach::Address, false, "10.255.0.1/24 203.0.113.2/29", None),
            (Attach::Address, false, "2001:db8::1/64", None),
            (Attach::Responder, false, "", Some("set `attach: address` and `keep_prefix")),
            (Attach::Responder, false, "203.0.113.2/29", None),
        ] {
            let found =
                findings(Vip { attach, keep_prefix, ..public_group() }, own, &nft(MASQUERADE));
            assert_eq!(found.len(), usize::from(remedy.is_some()), "{attach:?} {own}");
            assert!(found.iter().zip(remedy).all(|(it, remedy)| it.remedy.starts_with(remedy)));
        }
    }

    #[test]
    fn trap_needs_a_masquerade_rule_for_the_interface_and_no_snat_to_the_subnet() {
        let iptables = |rules: &str| format!("*nat\n:POSTROUTING ACCEPT [0:0]\n{rules}\nCOMMIT\n");
        let masquerade = "-A POSTROUTING -o eth1 -j MASQUERADE";
        let snat = "-A POSTROUTING -o eth1 -j SNAT --to-source 203.0.113.5";
        for (listing, expected) in [
            (nft("ip saddr 192.0.2.0/24 counter packets 0 bytes 0 masquerade random"), 1),
            (nft(""), 0),
            (nft("masquerade").replace("table ip nat", "table inet lvsmesh_conntrack"), 0),
            (nft("oifname \"eth2\" masquerade"), 0),
            (nft(MASQUERADE).replace("table ip ", "table ip6 "), 0),
            (nft(&format!("snat to 203.0.113.5\n{MASQUERADE}")), 0),
            (nft(&format!("tcp dport 25 snat ip to 198.51.100.1\n{MASQUERADE}")), 1),
            (iptables(masquerade), 1),
            (iptables(&format!("{snat}\n{masquerade}")), 0),
        ] {
            assert_eq!(
                findings(public_group(), "10.255.0.1/24", &listing).len(),
                expected,
                "{listing}"
            );
        }
    }

    #[test]
    fn trap_is_only_a_note_unless_a_gateway_is_in_the_subnet() {
        let severity = |group| findings(group, "10.255.0.1/24", &nft(MASQUERADE))[0].severity;
        assert_eq!(severity(public_group()), Severity::Warning);
        assert_eq!(severity(Vip { routes: Vec::new(), ..public_group() }), Severity::Note);
    }
}
