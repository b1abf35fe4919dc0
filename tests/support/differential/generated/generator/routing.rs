//! Generates an instance's routes and rules, each with a destination that shows its effect.

use std::net::IpAddr;

use super::super::configuration::{Instance, Lookup};
use super::super::network::{FAILING_LINK, Link, NUMBERED_LINKS, Subnet};
use super::Generator;

/// The blocks of [remote subnets](Subnet::remote), one for each purpose.
#[derive(Clone, Copy)]
enum Block {
    PlainRoute,
    OtherRoute,
    TiedRoutes,
    DefaultRoute,
    UnnumberedRule,
    NumberedRule,
    TiedRules,
    OnLinkGateway,
}

fn remote(block: Block, is_ipv6: bool, instance: &Instance) -> Subnet {
    Subnet::remote(is_ipv6, block as u8, instance.number)
}

impl Generator<'_> {
    pub(super) fn add_routes_and_rules(&mut self, instance: &mut Instance) {
        let is_ipv6 = instance.is_ipv6;
        if self.one_in(2) {
            let to = self.look_up(Block::PlainRoute, instance, Lookup::default());
            let (next_hop, metric) =
                (self.next_hop(instance), self.random.pick(&["", " metric 50"]));
            instance.routes.push(format!("{to} {next_hop}{metric}"));
        }
        if self.one_in(4) {
            self.add_other_route(instance);
        }
        if self.one_in(4)
            && !std::mem::replace(&mut self.has_default_route[usize::from(is_ipv6)], true)
        {
            self.look_up(Block::DefaultRoute, instance, Lookup::default());
            let next_hop = self.next_hop(instance);
            instance.routes.push(format!("default {next_hop}"));
        }
        if self.one_in(8) {
            self.add_tied_routes(instance);
        }
        if self.one_in(2) {
            self.add_unnumbered_rule(instance);
        }
        if self.one_in(4) {
            self.add_numbered_rule(instance);
        }
        if self.one_in(8) {
            self.add_tied_rules(instance);
        }
    }

    /// Adds a destination in the instance's subnet of `block`, and returns that subnet.
    fn look_up(&mut self, block: Block, instance: &Instance, lookup: Lookup) -> Subnet {
        let subnet = remote(block, instance.is_ipv6, instance);
        self.configuration.lookups.insert(subnet.host(1), lookup);
        subnet
    }

    fn gateway(&mut self, link: Link, subnet: Subnet, host: u8) -> IpAddr {
        self.configuration.gateways.insert((link, subnet.host(host)));
        subnet.host(host)
    }

    /// Returns two gateways of the instance in one of the machines' own subnets, in random order.
    fn two_gateways(&mut self, instance: &Instance) -> [IpAddr; 2] {
        let link = self.random.pick(&NUMBERED_LINKS);
        let subnet = link.own_subnet(instance.is_ipv6);
        let hosts = self.random.pick(&[[20, 40], [40, 20]]);
        hosts.map(|host| self.gateway(link, subnet, host + instance.number))
    }

    /// Returns `via` with a gateway in the subnet of a VIP or of the machines, and perhaps `dev` and `src`.
    fn next_hop(&mut self, instance: &Instance) -> String {
        let vip = instance.addresses.iter().find(|it| {
            it.address.is_ipv6() == instance.is_ipv6
                && it.prefix == Some(it.subnet.prefix_len())
                && !matches!(it.subnet, Subnet::V6([0xfe80, ..]))
        });
        let Some(vip) = vip.filter(|_| !self.one_in(4)) else {
            return format!("via {}", self.two_gateways(instance)[0]);
        };
        let mut text = format!("via {}", self.gateway(vip.link, vip.subnet, 20 + instance.number));
        // With a virtual MAC, the VIP's subnet is on keepalived's own device.
        let is_on_device = instance.has_virtual_mac && vip.link == instance.link;
        let device = if is_on_device { instance.device.as_deref() } else { Some(vip.link.name) };
        if let Some(device) = device.filter(|_| !self.one_in(3)) {
            text += &format!(" dev {device}");
        }
        if self.one_in(4) {
            text += &format!(" src {}", vip.address);
        }
        text
    }

    fn add_other_route(&mut self, instance: &mut Instance) {
        let to = self.look_up(Block::OtherRoute, instance, Lookup::default());
        let link = self.random.pick(&NUMBERED_LINKS);
        let route = match self.random.below(6) {
            0 => format!("blackhole {to}"),
            1 => format!("{to} dev {}", link.name),
            2 => {
                let subnet = remote(Block::OnLinkGateway, instance.is_ipv6, instance);
                format!("{to} via {} dev {} onlink", self.gateway(link, subnet, 1), link.name)
            }
            3 => format!("{}/{} dev {}", to.host(9), to.prefix_len(), link.name),
            _ => {
                let subnet = FAILING_LINK.own_subnet(instance.is_ipv6);
                let gateway = self.gateway(FAILING_LINK, subnet, 20 + instance.number);
                let is_tracked = self.one_in(2);
                instance.follows_failing_link |= is_tracked;
                let option = if is_tracked { "" } else { " no_track" };
                format!("{to} via {gateway} dev {}{option}", FAILING_LINK.name)
            }
        };
        instance.routes.push(route);
    }

    fn add_tied_routes(&mut self, instance: &mut Instance) {
        let to = remote(Block::TiedRoutes, instance.is_ipv6, instance);
        let tie = Some(format!("{to} via"));
        self.look_up(Block::TiedRoutes, instance, Lookup { tie, ..Lookup::default() });
        let [first, second] = self.two_gateways(instance);
        let mode = self.random.pick(&["", "", "add "]);
        instance.routes.extend([format!("{to} via {first}"), format!("{mode}{to} via {second}")]);
    }

    /// Adds a rule without a priority. Half of them cover the destinations of all instances.
    fn add_unnumbered_rule(&mut self, instance: &mut Instance) {
        let own = self.look_up(Block::UnnumberedRule, instance, Lookup::default());
        let all = Subnet::remote(instance.is_ipv6, Block::UnnumberedRule as u8, 0).host(0);
        let all = format!("{all}/{}", if instance.is_ipv6 { 32 } else { 16 });
        let (table, [gateway, _]) = (100 + instance.number, self.two_gateways(instance));
        instance.routes.push(format!("{all} via {gateway} table {table}"));
        let to = if self.one_in(2) { all } else { own.to_string() };
        instance.rules.push(format!("to {to} table {table}"));
    }

    fn add_numbered_rule(&mut self, instance: &mut Instance) {
        let link = self.random.pick(&[NUMBERED_LINKS[1], NUMBERED_LINKS[2], FAILING_LINK]);
        let source = link.own_subnet(instance.is_ipv6).host(60 + instance.number);
        let forwarded = format!("from {source} iif {}", link.name);
        let (selector, selectors) = match self.random.below(3) {
            0 => (format!("fwmark {}", instance.number), format!("mark {}", instance.number)),
            1 => (format!("from {source}"), forwarded),
            _ => {
                let option = self.random.pick(&["", " no_track"]);
                instance.follows_failing_link |= link == FAILING_LINK && option.is_empty();
                (format!("iif {}{option}", link.name), forwarded)
            }
        };
        let to = self.look_up(Block::NumberedRule, instance, Lookup { selectors, tie: None });
        let (table, next_hop) = (120 + instance.number, self.next_hop(instance));
        instance.routes.push(format!("default {next_hop} table {table}"));
        let priority = self.random.pick(&[100, 200, 20_000]);
        instance.rules.push(format!("to {to} {selector} table {table} priority {priority}"));
    }

    fn add_tied_rules(&mut self, instance: &mut Instance) {
        let to = remote(Block::TiedRules, instance.is_ipv6, instance);
        let tie = Some(format!("to {to} table"));
        self.look_up(Block::TiedRules, instance, Lookup { tie, ..Lookup::default() });
        let tables = self.random.pick(&[[140, 160], [160, 140]]).map(|it| it + instance.number);
        for (table, gateway) in tables.into_iter().zip(self.two_gateways(instance)) {
            instance.routes.push(format!("{to} via {gateway} table {table}"));
            instance.rules.push(format!("to {to} table {table} priority 300"));
        }
    }
}
