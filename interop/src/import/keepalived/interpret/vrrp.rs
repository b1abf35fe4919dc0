//! Parses `vrrp_instance` blocks.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::document::limits;
use lvsmesh_core::model::{
    Checksum, Garp, Peers, SetName, Vip, VipRoute, VipRule, Vrrp, VrrpVersion,
};

use super::routing::{RoutingLine, RuleCounter};
use super::track::Tracking;
use super::{authentication, election, garp, inherited_flags, routing, takeover, value};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Defaults for VRRP instances, from `global_defs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct InstanceDefaults {
    pub(super) version: Option<VrrpVersion>,
    pub(super) checksum: Checksum,
    pub(super) interface: Option<String>,
    pub(super) garp: garp::GarpSettings,
    /// The statement ID of `vrrp_strict`.
    pub(super) strict_statement_id: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VrrpInstance {
    pub name: String,
    pub interface: String,
    /// VRRP settings, with this director's own priority.
    pub vrrp: Vrrp,
    pub addresses: Vec<VirtualAddress>,
    pub garp: Garp,
    /// Delay before the instance preempts a master of lower priority. `None` if it never preempts.
    pub preempt_delay: Option<Duration>,
    /// Whether the instance has `state MASTER` or priority 255.
    pub starts_as_master: bool,
    pub tracking: Tracking,
    /// The default set until the files of all directors are merged.
    pub failover_set: SetName,
    pub routes: Vec<RoutingLine<VipRoute>>,
    pub rules: Vec<RoutingLine<VipRule>>,
    /// The address in `mcast_src_ip` or `unicast_src_ip`, and its statement ID.
    pub advert_source: Option<(IpAddr, usize)>,
    pub statement_id: usize,
}

impl VrrpInstance {
    pub(crate) fn is_ipv6(&self) -> bool {
        self.addresses.first().is_some_and(|it| it.address.is_ipv6())
    }

    /// Returns the first address on the instance's own interface, or else its first address.
    pub(crate) fn main_address(&self) -> Option<IpAddr> {
        self.addresses.iter().min_by_key(|it| it.interface.is_some()).map(|it| it.address)
    }

    /// Returns the directors' own addresses that the instance names.
    pub(crate) fn advert_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let source = self.advert_source.map(|(address, _)| address);
        self.vrrp.peers.listed().iter().copied().chain(source)
    }

    /// Returns the interfaces whose addresses are all excluded. Their VIP groups must still advertise one.
    pub(crate) fn excluded_only_interfaces(&self) -> BTreeSet<&String> {
        let interfaces = |is_excluded: bool| -> BTreeSet<&String> {
            let lines = self.addresses.iter().filter(|it| it.is_excluded == is_excluded);
            lines.map(|it| it.interface.as_ref().unwrap_or(&self.interface)).collect()
        };
        &interfaces(true) - &interfaces(false)
    }

    /// Whether the instance has addresses on other interfaces, and their groups can be one virtual router on its own.
    pub(crate) fn shares_advert_link(&self) -> bool {
        let advertised = self.addresses.iter().filter(|it| !it.is_excluded).count();
        self.addresses.iter().any(|it| it.interface.is_some())
            && !self.vrrp.virtual_mac
            && advertised + self.excluded_only_interfaces().len()
                <= limits::max_advertised(self.is_ipv6())
    }

    /// Returns the name and statement ID of the instance's sync group, or its own if it is in none.
    pub(crate) fn unit(&self) -> (&str, usize) {
        match &self.tracking.sync_group {
            Some((name, id)) => (name.as_str(), *id),
            None => (self.name.as_str(), self.statement_id),
        }
    }

    /// Returns the kind, name and weight of the instance's own interface and of each item that it tracks.
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = (&str, &str, Option<i32>)> {
        let items = self.tracking.items.iter();
        std::iter::once(("track_interface", self.interface.as_str(), None))
            .chain(items.map(|item| (item.kind, item.name.as_str(), item.entry.weight)))
    }
}

/// One line of `virtual_ipaddress` or `virtual_ipaddress_excluded`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VirtualAddress {
    pub address: IpAddr,
    /// The prefix length, or `None` for a host address.
    pub prefix: Option<u8>,
    /// Whether the address brings a route to its subnet. `noprefixroute` clears it.
    pub has_prefix_route: bool,
    /// The address's interface, if it differs from the instance's.
    pub interface: Option<String>,
    /// Whether adverts omit the address.
    pub is_excluded: bool,
    pub label: Option<String>,
    /// Whether the instance fails with the address's interface. `no_track` clears it.
    pub is_tracked: bool,
    pub statement_id: usize,
}

/// Parses a `vrrp_instance` block. Reports the reason and returns `None` if it yields no VIP group.
pub(super) fn parse_instance(
    block: &Node,
    defaults: &InstanceDefaults,
    rule_counter: &mut RuleCounter,
    outcomes: &mut Outcomes,
) -> Option<VrrpInstance> {
    let Some(name) = block.value(1) else {
        outcomes.mark_invalid(block.id, "an instance needs a name");
        return None;
    };
    // Parse `interface` first, because it may appear after the addresses that are compared with it.
    let interface = match block.child("interface") {
        Some(node) => value::parse_interface(node, outcomes),
        None => defaults.interface.clone(),
    };
    let mut version = defaults.version;
    let (mut vrid, mut interval) = (None, None);
    let mut checksum = defaults.checksum;
    let mut addresses = Vec::new();
    let mut garp = defaults.garp;
    let (mut advert_source, virtual_mac) = (None, block.child("use_vmac").is_some());
    for node in &block.children {
        match node.keyword() {
            "virtual_router_id" => vrid = value::parse_number(node, 1u8, 255, outcomes),
            "advert_int" => {
                interval = value::parse_timer(node, outcomes).map(|duration| (duration, node.id));
            }
            "version" => version = value::parse_vrrp_version(node, outcomes),
            "v3_checksum_as_v2" => checksum = parse_checksum(node),
            keyword if keyword.starts_with("garp_") => garp.apply_statement(node, outcomes),
            "mcast_src_ip" | "unicast_src_ip" => {
                if let Some(address) = value::parse_address(node, outcomes)
                    && let Some((_, earlier)) = advert_source.replace((address, node.id))
                {
                    outcomes.mark_changed(earlier, "a later line sets the source address");
                }
            }
            "virtual_ipaddress" | "virtual_ipaddress_excluded" => {
                let excluded = node.keyword() == "virtual_ipaddress_excluded";
                let interface = interface.as_deref();
                addresses.extend(node.children.iter().filter_map(|line| {
                    parse_virtual_address(line, interface, excluded, virtual_mac, outcomes)
                }));
            }
            _ => {}
        }
    }
    let mut address_lists =
        block.children.iter().filter(|node| node.keyword().starts_with("virtual_ipaddress"));
    if addresses.is_empty() && address_lists.any(|list| !list.children.is_empty()) {
        outcomes.mark_unsupported(block.id, "no usable address");
        return None;
    }
    let Some(vrid) = vrid else {
        outcomes.mark_invalid(block.id, "no virtual_router_id");
        return None;
    };
    let Some(interface) = interface else {
        outcomes.mark_invalid(block.id, "no interface, and no default_interface");
        return None;
    };
    // The first advertised address determines the address family, as in keepalived.
    addresses.sort_by_key(|it| it.is_excluded);
    let is_ipv6 =
        addresses.first().is_some_and(|address: &VirtualAddress| address.address.is_ipv6());
    let mut advertised = addresses.iter().filter(|it| !it.is_excluded);
    let family = advertised.next().map(|it| it.address.is_ipv6());
    for ignored in advertised.filter(|it| Some(it.address.is_ipv6()) != family) {
        let note = "keepalived ignores an address of the other family here, but lvsmesh serves it";
        outcomes.mark_behaviour_change(ignored.statement_id, note);
    }
    let version = if is_ipv6 { VrrpVersion::V3 } else { version.unwrap_or_default() };
    let advert_interval = interval.map_or(Duration::from_secs(1), |(duration, id)| {
        let adjusted = fit_advert_interval(duration, version);
        if adjusted != duration {
            let [original, adjusted] = [duration, adjusted].map(lvsmesh_core::model::text::duration);
            let version = version.number();
            let note = format!(
                "{original} is not a valid advert interval in VRRP version {version}: using {adjusted}"
            );
            outcomes.mark_changed(id, note);
        }
        adjusted
    });
    let strict_statement_id = match block.child("strict_mode") {
        Some(node) => inherited_flags::is_on(node).then_some(node.id),
        None => defaults.strict_statement_id,
    };
    let is_strict = strict_statement_id.is_some();
    let (auth, uses_ah) = authentication::parse(block, version, is_strict, outcomes);
    let election::Election { priority, preempt_delay, starts_as_master } =
        election::parse(block, is_strict, uses_ah, outcomes);
    // Strict mode resets `accept` in version 2.
    let accepts = priority == election::OWNER_PRIORITY
        || (version == VrrpVersion::V3 && block.child("accept").is_some());
    if let Some(id) = strict_statement_id.filter(|_| !accepts && !addresses.is_empty()) {
        let note = "keepalived drops packets to the VIPs of a strict instance unless it has version 3 and `accept`, \
                    but the holder accepts them: use a firewall to close its own ports";
        outcomes.mark_behaviour_change(id, note);
    }
    if let Some(node) = block.child("version").filter(|it| it.value(1) == Some("2"))
        && is_ipv6
        && !is_strict
    {
        takeover::report_obstacle(node.id, "the fleet uses only version 3 for IPv6", outcomes);
    }
    let peers = parse_peers(block, is_ipv6, outcomes);
    let routes = routing::parse_routes(block, outcomes);
    let rules = routing::parse_rules(block, rule_counter, outcomes);
    let vrrp = Vrrp {
        version,
        advert_interval,
        priority,
        auth,
        checksum,
        peers,
        virtual_mac,
        ..Vrrp::new(vrid)
    };
    if let Some(node) = block
        .child("use_vmac")
        .filter(|node| !is_strict && node.words.iter().any(|keyword| keyword.contains(':')))
    {
        outcomes.mark_behaviour_change(node.id, "a custom MAC address is not supported: the standard VRRP virtual MAC (RFC 9568) is used");
    }
    Some(VrrpInstance {
        name: name.to_owned(),
        interface,
        vrrp,
        addresses,
        garp: garp.into_garp(),
        preempt_delay,
        starts_as_master,
        tracking: Tracking::default(),
        failover_set: SetName::DEFAULT,
        routes,
        rules,
        advert_source,
        statement_id: block.id,
    })
}

/// Parses `v3_checksum_as_v2 [BOOL]`.
pub(super) fn parse_checksum(node: &Node) -> Checksum {
    if inherited_flags::is_on(node) { Checksum::Plain } else { Checksum::default() }
}

/// Parses an instance's `unicast_peer { ADDRESS [min_ttl N] [max_ttl N] ... }` blocks, which add up.
fn parse_peers(block: &Node, is_ipv6: bool, outcomes: &mut Outcomes) -> Peers {
    let mut peers = Vec::new();
    let lists = block.children.iter().filter(|node| node.keyword() == "unicast_peer");
    for line in lists.flat_map(|list| &list.children) {
        match line.keyword().parse::<IpAddr>() {
            Ok(peer) if peer.is_multicast() || peer.is_unspecified() || peer.is_loopback() => {
                let note = format!("{peer} is not the unicast address of another machine");
                outcomes.mark_invalid(line.id, note);
            }
            Ok(peer) if peer.is_ipv6() != is_ipv6 => {
                outcomes.mark_changed(line.id, "adverts cannot reach a peer of the other family");
            }
            Ok(peer) if peers.contains(&peer) => {}
            Ok(peer) => {
                peers.push(peer);
                if line.words.len() > 1 {
                    outcomes.mark_changed(line.id, "this peer's TTL limits are ignored");
                }
            }
            Err(_) => {
                outcomes.mark_invalid(line.id, format!("invalid address `{}`", line.keyword()));
            }
        }
    }
    if !peers.is_empty() {
        return Peers::Unicast(peers);
    }
    if let Some(node) = block.child("unicast_fault_no_peer") {
        let note = "without peers, keepalived never serves this instance, but the fleet serves it with multicast";
        outcomes.mark_behaviour_change(node.id, note);
    } else if let Some(node) = block.child("unicast_peer") {
        outcomes.mark_corrected(node.id, "without peers, keepalived uses multicast");
    }
    Peers::Multicast
}

/// Clamps `interval` and rounds it to the nearest advert interval that the VRRP version can encode.
fn fit_advert_interval(interval: Duration, version: VrrpVersion) -> Duration {
    let (range, step) = match version {
        VrrpVersion::V2 => (limits::ADVERT_V2, limits::ADVERT_STEP_V2),
        VrrpVersion::V3 => (limits::ADVERT_V3, limits::ADVERT_STEP_V3),
    };
    let interval = interval.clamp(*range.start(), *range.end());
    let steps = (interval + step / 2).as_millis() / step.as_millis();
    step * u32::try_from(steps).unwrap_or(1).max(1)
}

/// Parses `IPADDR[/MASK] [brd ..] [dev ..] [scope ..] [label ..] ...`.
fn parse_virtual_address(
    line: &Node,
    interface: Option<&str>,
    is_excluded: bool,
    has_virtual_mac: bool,
    outcomes: &mut Outcomes,
) -> Option<VirtualAddress> {
    let (text, prefix) = match line.keyword().split_once('/') {
        Some((text, prefix)) => (text, Some(prefix)),
        None => (line.keyword(), None),
    };
    let Ok(address) = text.parse::<IpAddr>() else {
        outcomes.mark_invalid(line.id, format!("invalid address `{text}`"));
        return None;
    };
    let mut notes = Vec::new();
    let host_prefix_len = if address.is_ipv4() { 32 } else { 128 };
    let prefix = prefix.map_or(Some(host_prefix_len), |it| it.parse::<u8>().ok());
    let Some(prefix) = prefix.filter(|it| *it <= host_prefix_len) else {
        let note = format!("invalid prefix length: expected 0 to {host_prefix_len}");
        outcomes.mark_invalid(line.id, note);
        return None;
    };
    let prefix = Some(prefix).filter(|prefix| (1..host_prefix_len).contains(prefix));
    let (mut other_interface, mut label, mut is_tracked) = (None, None, true);
    let mut has_prefix_route = true;
    let mut has_vmac_option = false;
    let mut lost_options = Vec::new();
    let mut words = line.words.iter().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "dev" => {
                other_interface = words.next().cloned();
            }
            // lvsmesh adds every IPv6 address with `preferred_lft 0` and `nodad` anyway.
            "preferred_lft"
                if address.is_ipv6() && words.clone().next().is_some_and(|it| it == "0") =>
            {
                words.next();
            }
            "nodad" if address.is_ipv6() => {}
            "no_track" => is_tracked = false,
            "label" => label = words.next().cloned(),
            "noprefixroute" => has_prefix_route = false,
            "use_vmac" => has_vmac_option = true,
            "brd" | "broadcast" | "scope" | "peer" | "preferred_lft" | "track_group" => {
                let value = words.next().map_or("", String::as_str);
                match is_harmless_option(word, value, address) {
                    true => notes.push(format!("{word} {value} is ignored")),
                    false => lost_options.push(format!("{word} {value}")),
                }
            }
            other => lost_options.push(other.to_owned()),
        }
    }
    if !has_prefix_route && prefix.is_some() {
        notes.push("imported without its prefix length, because of `noprefixroute`".to_owned());
    }
    let mut other_interface = other_interface.filter(|name| Some(name.as_str()) != interface);
    let loses_virtual_mac = has_vmac_option && (!has_virtual_mac || other_interface.is_some());
    if loses_virtual_mac {
        notes.push(
            "an address's `use_vmac` is not supported: the holder answers with its own MAC address"
                .to_owned(),
        );
    }
    notes.extend(lost_options.iter().map(|it| format!("an address's `{it}` is not supported")));
    // No ARP request arrives on these devices. The kernel answers for their addresses on the other interfaces.
    let hidden_device = other_interface.take_if(|name| ["lo", "tunl0"].contains(&name.as_str()));
    if let Some(name) = &hidden_device {
        notes.push(format!(
            "imported onto the instance's interface instead of {name}, and announced there even if `arp_ignore` hid it"
        ));
    }
    if let Some(name) = &other_interface {
        notes.push(format!("imported into a VIP group on interface {name}"));
    }
    let untracked_interface = other_interface.as_ref().filter(|_| !is_tracked);
    if let Some(name) = untracked_interface {
        notes.push(format!(
            "despite `no_track`, a director on which {name} is down counts as worse: if the link is down on \
             standbys, `lvsctl failover` and failback refuse, and the status is DEGRADED. Keep it up on all directors"
        ));
    }
    let uses_virtual_mac = has_virtual_mac && other_interface.is_none();
    if let Some(reason) =
        label.as_deref().and_then(|label| label_fault(label, address, uses_virtual_mac))
    {
        notes.extend(label.take().map(|label| format!("label {label} is ignored: {reason}")));
    }
    let is_only_gateway =
        uses_virtual_mac && matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
    if is_only_gateway {
        notes.push(format!(
            "with a virtual MAC, {address} works only as a next hop: programs such as radvd cannot bind it, and \
             connections to it fail. If they need it, set `vrrp.virtual_mac: false` and `attach: address`"
        ));
    }
    let loses_option = loses_virtual_mac || !lost_options.is_empty();
    if loses_option || hidden_device.is_some() || is_only_gateway || untracked_interface.is_some() {
        outcomes.mark_behaviour_change(line.id, notes.join("; "));
    } else if !notes.is_empty() {
        outcomes.mark_changed(line.id, notes.join("; "));
    }
    Some(VirtualAddress {
        address,
        prefix,
        has_prefix_route,
        interface: other_interface,
        is_excluded,
        label,
        is_tracked,
        statement_id: line.id,
    })
}

/// Whether an address behaves the same without this option.
fn is_harmless_option(option: &str, value: &str, address: IpAddr) -> bool {
    match option {
        "brd" | "broadcast" => true,
        // The scope of an IPv6 address follows from the address.
        "scope" => address.is_ipv6() || routing::GLOBAL_SCOPE.contains(&value),
        // keepalived applies it only to IPv6.
        "preferred_lft" => address.is_ipv4(),
        _ => false,
    }
}

/// Returns why an address cannot have this label.
fn label_fault(label: &str, address: IpAddr, uses_virtual_mac: bool) -> Option<&'static str> {
    if address.is_ipv6() {
        Some("Linux labels only IPv4 addresses")
    } else if label.len() > Vip::MAX_LABEL_LEN {
        Some("it is longer than 15 bytes, so keepalived skips the whole address")
    } else if label.is_empty() || label.chars().any(|c| c.is_whitespace() || c.is_control()) {
        Some("expected 1 to 15 bytes without spaces or control characters")
    } else if uses_virtual_mac {
        Some("with a virtual MAC, the address is on `lo` of every director")
    } else {
        None
    }
}
