//! A generated keepalived configuration, and the destinations that show its effect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::network::{Link, Subnet, director_host};

#[derive(Debug, Default)]
pub(super) struct Configuration {
    pub(super) instances: Vec<Instance>,
    /// The names of the instances in each sync group.
    pub(super) sync_groups: Vec<Vec<String>>,
    pub(super) gateways: BTreeSet<(Link, IpAddr)>,
    /// The destinations whose routes are compared.
    pub(super) lookups: BTreeMap<IpAddr, Lookup>,
}

#[derive(Debug, Default)]
pub(super) struct Lookup {
    /// Further arguments of `ip route get`, which select a rule.
    pub(super) selectors: String,
    /// Text of a route or rule that ties with another one for this destination.
    pub(super) tie: Option<String>,
}

#[derive(Debug)]
pub(super) struct Instance {
    /// From 1. It is also the VRID.
    pub(super) number: u8,
    pub(super) link: Link,
    pub(super) is_ipv6: bool,
    pub(super) preferred_director: usize,
    /// Whether the instance or its sync group tracks the link that fails.
    pub(super) follows_failing_link: bool,
    pub(super) has_virtual_mac: bool,
    /// The name in `use_vmac`.
    pub(super) device: Option<String>,
    pub(super) is_unicast: bool,
    pub(super) has_advert_source: bool,
    /// Other statements, which are the same on both directors.
    pub(super) settings: Vec<String>,
    /// The advertised addresses, and then the excluded ones.
    pub(super) addresses: Vec<VirtualAddress>,
    pub(super) routes: Vec<String>,
    pub(super) rules: Vec<String>,
}

#[derive(Debug)]
pub(super) struct VirtualAddress {
    pub(super) address: IpAddr,
    pub(super) prefix: Option<u8>,
    pub(super) link: Link,
    pub(super) subnet: Subnet,
    pub(super) is_excluded: bool,
    /// The words after the address.
    pub(super) options: String,
}

impl VirtualAddress {
    pub(super) fn is_in_own_subnet(&self) -> bool {
        self.subnet == self.link.own_subnet(self.address.is_ipv6())
    }
}

impl Configuration {
    /// Returns the `keepalived.conf` of the director with this index.
    pub(super) fn file(&self, director: usize) -> String {
        // Without it, keepalived refuses the name of a device that it has yet to create.
        let mut text = block("global_defs", ["dynamic_interfaces".to_owned()]);
        for (index, members) in self.sync_groups.iter().enumerate() {
            text += &block(&format!("vrrp_sync_group g{index}"), [block("group", members.clone())]);
        }
        text.extend(self.instances.iter().map(|instance| instance.block(director)));
        text
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = (&Instance, &VirtualAddress)> {
        self.instances.iter().flat_map(|it| it.addresses.iter().map(move |address| (it, address)))
    }

    pub(super) fn find_vip(&self, address: IpAddr) -> Option<(&Instance, &VirtualAddress)> {
        self.addresses().find(|(_, it)| it.address == address)
    }
}

impl Instance {
    pub(super) fn name(&self) -> String {
        format!("i{}", self.number)
    }

    fn block(&self, director: usize) -> String {
        let priority = if director == self.preferred_director { 150 } else { 100 };
        let mut lines = vec![
            format!("interface {}", self.link.name),
            format!("virtual_router_id {}", self.number),
            format!("priority {priority}"),
        ];
        lines.extend(self.settings.iter().cloned());
        let own_address =
            |director| self.link.own_subnet(self.is_ipv6).host(director_host(director));
        if self.has_advert_source {
            let keyword = if self.is_unicast { "unicast_src_ip" } else { "mcast_src_ip" };
            lines.push(format!("{keyword} {}", own_address(director)));
        }
        if self.is_unicast {
            lines.push(block("unicast_peer", [own_address(1 - director).to_string()]));
        }
        for (keyword, is_excluded) in
            [("virtual_ipaddress", false), ("virtual_ipaddress_excluded", true)]
        {
            let listed = self.addresses.iter().filter(|it| it.is_excluded == is_excluded);
            let line = |it: &VirtualAddress| {
                let prefix = it.prefix.map_or_default(|length| format!("/{length}"));
                format!("{}{prefix}{}", it.address, it.options)
            };
            lines.push(block(keyword, listed.map(line)));
        }
        lines.push(block("virtual_routes", self.routes.clone()));
        lines.push(block("virtual_rules", self.rules.clone()));
        block(&format!("vrrp_instance {}", self.name()), lines)
    }
}

/// Formats a block of statements, or nothing if there are none.
pub(super) fn block(header: &str, statements: impl IntoIterator<Item = String>) -> String {
    let mut body = String::new();
    for statement in statements {
        body.extend(statement.lines().flat_map(|line| ["    ", line, "\n"]));
    }
    if body.is_empty() { body } else { format!("{header} {{\n{body}}}\n") }
}
