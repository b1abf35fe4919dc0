//! Combines at random what the import accepts. Each instance has its own addresses, gateways and tables, so that the
//! result does not depend on which instance becomes master first.

mod routing;

use super::configuration::{Configuration, Instance, Lookup, VirtualAddress, block};
use super::network::{BARE_LINK, FAILING_LINK, NUMBERED_LINKS, Subnet, VIP_LINKS};
use crate::random::Random;

pub const INSTANCES_PER_RUN: u8 = 13;

struct Generator<'a> {
    random: &'a mut Random,
    configuration: Configuration,
    /// A virtual MAC changes sysctls of the whole machine, so half of the runs have none.
    allows_virtual_macs: bool,
    /// Whether the table `main` has a default route for IPv4, and for IPv6.
    has_default_route: [bool; 2],
}

pub(super) fn generate(random: &mut Random) -> Configuration {
    let mut generator = Generator {
        allows_virtual_macs: random.below(2) == 0,
        random,
        configuration: Configuration::default(),
        has_default_route: [false; 2],
    };
    let mut numbers = 1..=INSTANCES_PER_RUN;
    while !numbers.is_empty() {
        let size = generator.random.pick(&[1, 1, 1, 1, 2, 3]);
        generator.add_unit(&Vec::from_iter(numbers.by_ref().take(size)));
    }
    generator.configuration
}

/// Returns the first of the eight host numbers that an instance has in each subnet.
const fn first_host(instance: &Instance) -> u8 {
    120 + 8 * instance.number
}

impl Generator<'_> {
    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    /// Adds one instance, or a sync group of several.
    fn add_unit(&mut self, numbers: &[u8]) {
        let preferred_director = usize::from(self.one_in(5));
        let mut members = Vec::new();
        for &number in numbers {
            let mut instance = self.new_instance(number, preferred_director);
            self.add_addresses(&mut instance);
            self.add_routes_and_rules(&mut instance);
            if self.one_in(5) {
                let weight = if numbers.len() == 1 && self.one_in(2) { " weight -60" } else { "" };
                let item = format!("{}{weight}", FAILING_LINK.name);
                instance.settings.push(block("track_interface", [item]));
                instance.follows_failing_link = true;
            }
            members.push(instance);
        }
        if members.iter().any(|it| it.follows_failing_link) {
            members.iter_mut().for_each(|it| it.follows_failing_link = true);
        }
        if members.len() > 1 {
            self.configuration.sync_groups.push(members.iter().map(Instance::name).collect());
        }
        self.configuration.instances.extend(members);
    }

    fn new_instance(&mut self, number: u8, preferred_director: usize) -> Instance {
        let is_ipv6 = self.one_in(3);
        let link = self.random.pick(if is_ipv6 { &VIP_LINKS[..] } else { &NUMBERED_LINKS[..] });
        let is_unicast = link != BARE_LINK && self.one_in(4);
        let has_virtual_mac = self.allows_virtual_macs && self.one_in(3);
        let device = (has_virtual_mac && self.one_in(2)).then(|| format!("gw{number}"));
        // keepalived's own backup rejects IPv6 unicast adverts unless they have a source of global scope.
        let has_advert_source =
            if is_ipv6 { is_unicast } else { self.one_in(if is_unicast { 2 } else { 6 }) };
        let mut settings = Vec::new();
        if is_ipv6 || self.one_in(3) {
            settings.push("version 3".to_owned());
            settings.push(format!("advert_int {}", self.random.pick(&["1", "0.8"])));
        } else if self.one_in(2) {
            let lines = ["auth_type PASS".to_owned(), format!("auth_pass secret{number}")];
            settings.push(block("authentication", lines));
        }
        if has_virtual_mac {
            settings.push(format!("use_vmac {}", device.as_deref().unwrap_or_default()));
            if is_unicast || self.one_in(3) {
                settings.push("vmac_xmit_base".to_owned());
            }
        }
        Instance {
            number,
            link,
            is_ipv6,
            preferred_director,
            follows_failing_link: false,
            has_virtual_mac,
            device,
            is_unicast,
            has_advert_source,
            settings,
            addresses: Vec::new(),
            routes: Vec::new(),
            rules: Vec::new(),
        }
    }

    fn add_addresses(&mut self, instance: &mut Instance) {
        // keepalived refuses an instance of version 3 that advertises no address.
        let needs_address = instance.settings.iter().any(|it| it == "version 3");
        let advertised =
            if !needs_address && self.one_in(12) { 0 } else { self.random.pick(&[1, 1, 2, 3]) };
        let excluded = if advertised == 0 { 1 } else { self.random.pick(&[0, 0, 1, 2]) };
        for index in 0..advertised + excluded {
            let is_excluded = index >= advertised;
            let address = if index == 0 && !is_excluded && instance.is_ipv6 && self.one_in(3) {
                let subnet = Subnet::V6([0xfe80, 0, 0]);
                let address = subnet.host(instance.number);
                let (link, options) = (instance.link, String::new());
                VirtualAddress { address, prefix: Some(64), link, subnet, is_excluded, options }
            } else {
                self.new_address(instance, index, is_excluded)
            };
            instance.addresses.push(address);
        }
    }

    fn new_address(&mut self, instance: &Instance, index: u8, is_excluded: bool) -> VirtualAddress {
        let is_ipv6 = instance.is_ipv6 != (is_excluded && index > 0 && self.one_in(3));
        let link = if self.one_in(3) { self.random.pick(&VIP_LINKS) } else { instance.link };
        let is_inside = link != BARE_LINK && self.one_in(2);
        let subnet = match is_inside {
            true => link.own_subnet(is_ipv6),
            false => link.outside_subnet(is_ipv6, instance.number),
        };
        let prefix = match self.random.below(6) {
            0 => None,
            1 if !is_ipv6 => Some(29),
            _ => Some(subnet.prefix_len()),
        };
        let mut options = String::new();
        if link != instance.link {
            options += &format!(" dev {}", link.name);
        } else if self.one_in(3) {
            options += &format!(" dev {}", instance.device.as_deref().unwrap_or(link.name));
        }
        if !is_ipv6 && !instance.has_virtual_mac && self.one_in(4) {
            options += &format!(" label {}:{}", link.name, instance.number);
        }
        let address = subnet.host(first_host(instance) + 1 + index);
        // The VIP itself, a host in its /29, and one that is only in its /24.
        for destination in [address, subnet.host(first_host(instance) + 6), subnet.host(99)] {
            self.configuration.lookups.insert(destination, Lookup::default());
        }
        VirtualAddress { address, prefix, link, subnet, is_excluded, options }
    }
}
