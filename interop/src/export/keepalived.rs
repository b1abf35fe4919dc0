//! Exports a document as one director's keepalived.conf, for keepalived 2.2.7 and later.

mod check;
mod failover_sets;
mod preemption;
mod scripts;
mod unnumbered;
mod vip_keys;
mod virtual_routers;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZero;

use lvsmesh_core::model::{
    AllowedDirectors, Auth, Check, Checksum, Document, Encapsulation, Forwarding, Garp, Listen,
    Mail, MailTls, NewServers, OnFailure, Peers, Pool, PoolIndex, PoolSource, Protocol, RealServer,
    SchedulerFlag, Service, SetName, TunnelChecksum, Vip, VipIndex, VipRoute, VrrpVersion,
};

use super::Exported;
use super::firewall_notes::{notrack_note, source_nat_note};
use crate::agent_config::AgentFile;
use writer::{Writer, format_seconds, quote_if_needed};

/// Inputs of an export that are not in the document.
#[derive(Clone, Debug, Default)]
pub struct ExportContext {
    /// The directors' addresses, by name; empty without a running fleet.
    pub directors: BTreeMap<String, Vec<IpAddr>>,
    /// The director's `agent.toml`, which has its scripts and tracking.
    pub agent: AgentFile,
    /// The interfaces on which every director has an IPv4 address, as the document names them. The first is the best
    /// for adverts. Empty without a running fleet.
    pub numbered_interfaces: Vec<String>,
}

/// Returns the director to export for if none is named: the most preferred one.
#[must_use]
pub fn default_director<'a>(document: &'a Document, context: &'a ExportContext) -> Option<&'a str> {
    let preferred = document.vips.iter().flat_map(|vip| &vip.preference).next();
    preferred
        .or(context.agent.name.as_ref())
        .or_else(|| document.held().flat_map(|vip| &vip.directors).next())
        .or_else(|| context.directors.keys().next())
        .map(String::as_str)
}

/// Exports the keepalived.conf of director `node`, or else of [`default_director`].
pub fn export(document: &Document, node: Option<&str>, context: &ExportContext) -> Exported {
    let node = node.or_else(|| default_director(document, context));
    let other_directors = context.directors.iter().filter(|(name, _)| Some(name.as_str()) != node);
    let other_directors: Option<Vec<&[IpAddr]>> = (!context.directors.is_empty())
        .then(|| other_directors.map(|(_, addresses)| addresses.as_slice()).collect());
    let other_directors = other_directors.as_deref();
    let mut out = Writer::for_agent(context.agent.clone());
    out.source_candidates.clone_from(&context.agent.checks.source_addresses);
    out.source_candidates
        .extend(node.and_then(|name| context.directors.get(name)).into_iter().flatten());
    // This copy has one VIP group for each `vrrp_instance`.
    let mut instances =
        Document { vips: out.plan_instances(document, context), ..document.clone() };
    if let Some(sync) = &mut instances.fleet.ipvs.sync
        && let Some(local) = context.agent.interfaces.get(&sync.interface)
    {
        sync.interface.clone_from(local);
    }
    out.write_global_defs(&instances, node);
    out.write_track_definitions(document);
    for vip in document.routed() {
        out.add_note(format!("VIP group {}: keepalived has no routed VIPs; its virtual servers are exported, but you must add and announce its addresses, and set the IPVS sysctls", vip.name));
    }
    let own_addresses = node.and_then(|node| context.directors.get(node));
    let own_addresses = own_addresses.map_or_default(Vec::as_slice);
    let allowed = AllowedDirectors::new(document);
    let is_excluded = |set: &SetName| node.is_some_and(|node| !allowed.allows(set, node));
    // The default set comes first, which is how an import recognizes it.
    for set in document.failover_sets() {
        let vips = instances.groups_in(set);
        if is_excluded(set) {
            for vip in document.groups_in(set) {
                out.add_note(format!(
                    "VIP group {}: omitted with its services, because `directors` excludes this director",
                    vip.name
                ));
            }
            continue;
        }
        out.write_sync_group(&instances, set);
        out.add_fault_notes(document, set);
        let order = failover_sets::preference(document, set);
        for mut vip in vips.cloned() {
            if let Peers::Unicast(entries) = &mut vip.vrrp.peers {
                entries.retain(|peer| !own_addresses.contains(peer));
            }
            let source = out.select_advert_source(&mut vip, own_addresses);
            out.write_vrrp_instance(document, &vip, &order, node, source, other_directors);
        }
    }
    let (groups, pool_index) = (VipIndex::new(document), PoolIndex::new(document));
    for service in &document.services {
        let (Some(vip), Some(pool)) = (groups.get(&service.vip), pool_index.get(&service.pool))
        else {
            continue;
        };
        if !vip.is_routed() && is_excluded(&vip.failover_set) {
            continue;
        }
        match &service.listen {
            Listen::Port { protocol, port } => {
                for address in service.served(vip) {
                    let header = match port {
                        0 => format!("virtual_server {address}"),
                        port => format!("virtual_server {address} {port}"),
                    };
                    out.write_virtual_server(
                        document,
                        &header,
                        Some(*protocol),
                        address.is_ipv6(),
                        service,
                        pool,
                    );
                }
            }
            Listen::Mark { mark, marking } => {
                if marking.is_some() {
                    out.add_note(format!(
                        "service {}: keepalived does not mark packets; add firewall rules for that",
                        service.name
                    ));
                }
                // One virtual server per address family, as in the kernel.
                let families: BTreeSet<bool> =
                    service.served(vip).map(|address| address.is_ipv6()).collect();
                let header = format!("virtual_server fwmark {mark}");
                for ipv6 in families {
                    out.write_virtual_server(document, &header, None, ipv6, service, pool);
                }
            }
        }
    }
    if let Some(note) = notrack_note(document) {
        out.add_note(note);
    }
    for vip in &document.vips {
        out.add_vip_notes(vip);
    }
    let pools = document.pools.iter();
    let checks = pools.flat_map(|pool| pool.checks.iter().map(move |check| (pool, check)));
    for (pool, check) in checks {
        out.add_check_notes(&pool.name, check);
    }
    for pool in &document.pools {
        if pool.slow_start.is_some() {
            out.add_note(format!("pool {}: keepalived has no slow start", pool.name));
        }
        if pool.min_healthy > 0 {
            out.add_note(format!("pool {}: keepalived has no min_healthy", pool.name));
        }
        let sorry_pool = pool.sorry_pool().and_then(|name| pool_index.get(name));
        let Some(sorry_pool) = sorry_pool else { continue };
        if matches!(&sorry_pool.source, PoolSource::Listed(entries) if entries.len() > 1) {
            out.add_note(format!(
                "pool {}: keepalived supports one sorry server; using the first of pool {}",
                pool.name, sorry_pool.name
            ));
        }
        if !sorry_pool.checks.is_empty() {
            out.add_note(format!(
                "pool {}: keepalived does not health-check sorry servers",
                sorry_pool.name
            ));
        }
        if sorry_pool.sorry_pool().is_some() {
            out.add_note(format!(
                "pool {}: keepalived has no fallback for a sorry server",
                sorry_pool.name
            ));
        }
    }
    out.finish()
}

impl Writer {
    fn finish(self) -> Exported {
        let mut text = "# Written by lvsctl export keepalived.\n".to_owned();
        for note in &self.notes {
            text += &format!("# {note}\n");
        }
        text += "\n";
        text += self.text.trim_end();
        Exported { text: text + "\n", notes: self.notes, omitted_services: self.omitted_services }
    }

    fn write_global_defs(&mut self, document: &Document, node: Option<&str>) {
        self.write_block("global_defs", |out| {
            out.write_optional("router_id", node);
            out.write_script_globals();
            let garp_interval = document.vips.iter().map(|vip| vip.garp.interval).max();
            if let Some(garp_interval) = garp_interval.filter(|garp_interval| !garp_interval.is_zero()) {
                out.write_line(format_args!("vrrp_garp_interval {}", format_seconds(garp_interval)));
                out.write_line(format_args!("vrrp_gna_interval {}", format_seconds(garp_interval)));
            }
            if let Some(mail) = &document.fleet.notifications.mail {
                out.write_mail_settings(mail);
            }
            if !document.fleet.notifications.webhooks.is_empty() {
                out.add_note("webhooks: keepalived has none; use its notify scripts".to_owned());
            }
            let ipvs = &document.fleet.ipvs;
            let timeouts = [
                ("tcp", ipvs.timeouts.tcp),
                ("tcpfin", ipvs.timeouts.tcp_fin),
                ("udp", ipvs.timeouts.udp),
            ];
            let timeout_args: Vec<String> = timeouts
                .into_iter()
                .filter_map(|(keyword, timeout)| Some(format!("{keyword} {}", timeout?.as_secs())))
                .collect();
            if !timeout_args.is_empty() {
                out.write_line(format_args!("lvs_timeouts {}", timeout_args.join(" ")));
            }
            if let Some(sync) = &ipvs.sync {
                let lvsmesh_core::model::Sync { interface, id, group, port, ttl, maxlen } = sync;
                // Without `inst`, keepalived runs the master and the backup daemon, as named sets need.
                let vip = document.held().next().filter(|vip| {
                    let allows = |node| AllowedDirectors::new(document).allows(&vip.failover_set, node);
                    !document.has_named_sets() && node.is_none_or(allows)
                });
                let instance = vip.map(|vip| quote_if_needed(out.instance_name(&vip.name)));
                let instance_arg = instance.map_or_default(|name| format!(" inst {name}"));
                let maxlen = maxlen.map_or_default(|length| format!(" maxlen {length}"));
                out.write_line(format_args!(
                    "lvs_sync_daemon {interface}{instance_arg} id {id}{maxlen} port {port} ttl {ttl} group {group}"
                ));
            }
        });
    }

    fn write_mail_settings(&mut self, mail: &Mail) {
        self.write_list("notification_email", &mail.to);
        self.write_line(format_args!("notification_email_from {}", mail.from));
        self.write_line(format_args!("smtp_server {} {}", mail.server, mail.port()));
        self.write_optional("smtp_helo_name", mail.helo.as_ref());
        self.write_line(format_args!("smtp_connect_timeout {}", mail.timeout.as_secs()));
        // lvsmesh sends mail for every state change, so keepalived should too.
        self.write_line("smtp_alert true");
        if mail.tls != MailTls::None {
            self.add_note("mail: keepalived supports neither TLS nor authentication".to_owned());
        }
    }

    /// Returns the entry of `vrrp.sources` that is among `own_addresses`, and makes the other entries unicast peers.
    fn select_advert_source(&mut self, vip: &mut Vip, own_addresses: &[IpAddr]) -> Option<IpAddr> {
        let sources = &vip.vrrp.sources;
        let source = sources.iter().copied().find(|source| own_addresses.contains(source));
        if source.is_none() && !sources.is_empty() {
            let listed: Vec<String> = sources.iter().map(ToString::to_string).collect();
            let peers = if vip.vrrp.peers == Peers::Multicast {
                ""
            } else {
                ", and list only the others in unicast_peer"
            };
            self.add_note(format!(
                "VIP group {}: set {} to this director's address among {}{peers}",
                vip.name,
                source_keyword(&vip.vrrp.peers),
                listed.join(", ")
            ));
        }
        if let (Peers::Unicast(peers), Some(_)) = (&mut vip.vrrp.peers, source) {
            peers.extend(sources.iter().copied().filter(|other| !own_addresses.contains(other)));
        }
        source
    }

    fn write_vrrp_instance(
        &mut self,
        document: &Document,
        vip: &Vip,
        order: &[&str],
        node: Option<&str>,
        source: Option<IpAddr>,
        other_directors: Option<&[&[IpAddr]]>,
    ) {
        let (vrrp, name) = (&vip.vrrp, quote_if_needed(self.instance_name(&vip.name)));
        let priority = self.instance_priority(document, vip, order, node);
        if vrrp.checksum == Checksum::Plain && vrrp.version == VrrpVersion::V3 {
            self.add_note(format!("VIP group {}: with keepalived 2.2.8 or later, add v3_checksum_as_v2 to its vrrp_instance", vip.name));
        }
        self.write_block(format_args!("vrrp_instance {name}"), |out| {
            out.write_line("state BACKUP");
            out.write_preemption(document, &vip.failover_set);
            out.write_line(format_args!("interface {}", vip.interface));
            out.write_line(format_args!("virtual_router_id {}", vrrp.vrid));
            out.write_line(format_args!("priority {priority}"));
            out.write_line(format_args!("version {}", vrrp.version.number()));
            out.write_line(format_args!("advert_int {}", format_seconds(vrrp.advert_interval)));
            if let Some(auth) = &vrrp.auth {
                let Auth::Pass(pass) = auth;
                out.write_block("authentication", |out| {
                    out.write_line("auth_type PASS");
                    out.write_literal("auth_pass", pass);
                });
            }
            out.write_optional(source_keyword(&vrrp.peers), source);
            out.write_peers_and_garp(vip, other_directors);
            if vrrp.virtual_mac {
                out.write_line("use_vmac");
                if vrrp.peers != Peers::Multicast {
                    out.write_line("vmac_xmit_base");
                }
            }
            if !vip.routes.is_empty() {
                // keepalived warns about a route that it cannot track because the route has no interface.
                let no_track_suffix =
                    |route: &VipRoute| if route.interface.is_none() { " no_track" } else { "" };
                let routes = vip.routes.iter().map(|it| format!("{it}{}", no_track_suffix(it)));
                out.write_list("virtual_routes", routes);
            }
            if !vip.rules.is_empty() {
                out.write_list("virtual_rules", &vip.rules);
            }
            out.write_instance_scripts(document, vip, priority);
            // keepalived's adverts list addresses of only one family.
            let (advertised, excluded): (Vec<IpAddr>, Vec<IpAddr>) =
                vip.addresses.iter().partition(|it| {
                    vip.advertised().contains(it) && it.is_ipv6() == vip.is_ipv6_only()
                });
            for (keyword, addresses) in
                [("virtual_ipaddress", advertised), ("virtual_ipaddress_excluded", excluded)]
            {
                if addresses.is_empty() {
                    continue;
                }
                out.write_block(keyword, |out| {
                    for address in addresses {
                        let host_prefix_len = if address.is_ipv4() { 32 } else { 128 };
                        let prefix = vip.prefixes.get(&address).unwrap_or(&host_prefix_len);
                        let mut label = vip.label(address);
                        if label.take_if(|label| quote_if_needed(label) != **label).is_some() {
                            out.add_note(format!(
                                "the label of {address} is omitted: keepalived cannot read it"
                            ));
                        }
                        let label = label.map(|label| format!(" label {label}"));
                        let label = label.unwrap_or_default();
                        let devices = out.address_devices.remove(&(vip.name.clone(), address));
                        for device in devices.unwrap_or_else(|| vec![vip.interface.clone()]) {
                            let device =
                                (device != vip.interface).then(|| format!(" dev {device}"));
                            let device = device.unwrap_or_default();
                            out.write_line(format_args!("{address}/{prefix}{device}{label}"));
                        }
                    }
                });
            }
        });
    }

    fn write_peers_and_garp(&mut self, vip: &Vip, other_directors: Option<&[&[IpAddr]]>) {
        if let Peers::Unicast(configured_peers) = &vip.vrrp.peers {
            if other_directors.is_none() {
                self.add_note(format!(
                    "VIP group {}: add the addresses of the other directors to unicast_peer, but not this one's",
                    vip.name
                ));
            }
            let director_peers = other_directors
                .into_iter()
                .flatten()
                .filter_map(|addresses| nearest_address(addresses, vip));
            let peers: BTreeSet<IpAddr> =
                director_peers.chain(configured_peers.iter().copied()).collect();
            // keepalived refuses an empty list.
            if !peers.is_empty() || other_directors.is_none() {
                self.write_list("unicast_peer", &peers);
            }
        }
        let (garp, default) = (vip.garp, Garp::default());
        if (garp.repeat, garp.refresh) != (default.repeat, default.refresh) {
            self.write_line(format_args!("garp_master_repeat {}", garp.repeat));
            self.write_line("garp_master_delay 0");
            self.write_line(format_args!("garp_master_refresh {}", format_seconds(garp.refresh)));
        }
    }

    fn write_virtual_server(
        &mut self,
        document: &Document,
        header: &str,
        protocol: Option<Protocol>,
        ipv6: bool,
        service: &Service,
        pool: &Pool,
    ) {
        let real_servers = match &pool.source {
            PoolSource::Listed(real_servers) if !real_servers.is_empty() => real_servers,
            PoolSource::Listed(_) | PoolSource::Discovery(_) => {
                self.add_note(format!(
                    "service {}: its real servers come from service discovery, but keepalived needs a static list",
                    service.name
                ));
                self.omitted_services.insert(service.name.clone());
                return;
            }
        };
        if service.gateway.is_some() {
            self.add_note(format!("service {}: `gateway` is not exported; route the real servers' replies through the director yourself", service.name));
        }
        if service.source_nat {
            self.add_note(source_nat_note(service));
        }
        // The name of the service in `notify.script` entries.
        let service_key = match (header.split(' ').collect::<Vec<_>>().as_slice(), protocol) {
            ([_, address, port @ ..], Some(protocol)) => {
                format!("[{address}]:{}:{}", protocol.name(), port.first().unwrap_or(&"0"))
            }
            (words, _) => format!("FWM {}", words.last().unwrap_or(&"")),
        };
        self.write_block(header, |out| {
            out.write_line(format_args!("lvs_sched {}", service.scheduler.name()));
            for flag in &service.flags {
                out.write_line(SchedulerFlag::name(*flag));
            }
            out.write_line(format_args!("lvs_method {}", format_lvs_method(service.forwarding)));
            if let Some(protocol) = protocol {
                out.write_line(format_args!("protocol {}", protocol.name().to_uppercase()));
            } else if ipv6 {
                out.write_line("ip_family inet6");
            }
            out.write_persistence(service, ipv6);
            if service.one_packet {
                out.write_line("ops");
            }
            let interval = pool.checks.first().map(|check| check.interval);
            out.write_optional("delay_loop", interval.map(format_seconds));
            if pool.on_failure == OnFailure::Drain {
                out.write_line("inhibit_on_failure");
            }
            if pool.new_servers == NewServers::Down {
                out.write_line("alpha");
            }
            if out.agent_file.notify.down_at_stop.contains(&service_key) {
                out.write_line("omega");
            }
            out.write_quorum_and_sorry_server(document, service, pool, ipv6);
            out.write_server_scripts("quorum", &service_key, None);
            for real_server in real_servers {
                out.write_real_server(service, real_server, &pool.checks, &service_key);
            }
        });
    }

    /// Writes a pool's quorum and sorry server. keepalived supports one sorry server and does not health-check it, so
    /// this uses the sorry pool's first real server of the given family.
    fn write_quorum_and_sorry_server(
        &mut self,
        document: &Document,
        service: &Service,
        pool: &Pool,
        ipv6: bool,
    ) {
        let Some(sorry) = &pool.sorry else { return };
        self.write_line(format_args!("quorum {}", sorry.quorum));
        if sorry.hysteresis > 0 {
            self.write_line(format_args!("hysteresis {}", sorry.hysteresis));
        }
        let Some(sorry_pool_name) = &sorry.pool else { return };
        let listed = document.pool(sorry_pool_name).and_then(|pool| match &pool.source {
            PoolSource::Listed(listed) => listed.iter().find(|it| it.address.is_ipv6() == ipv6),
            PoolSource::Discovery(_) => None,
        });
        let Some(server) = listed else {
            let family = if ipv6 { "IPv6" } else { "IPv4" };
            self.add_note(format!(
                "pool {}: no sorry server, because pool {} has no {family} real server",
                pool.name, sorry_pool_name
            ));
            return;
        };
        let destination = format_destination(service.destination(server.socket_addr()));
        self.write_line(format_args!("sorry_server {destination}"));
        self.write_optional("sorry_server_lvs_method", server.forwarding.map(format_lvs_method));
    }

    fn write_persistence(&mut self, service: &Service, ipv6: bool) {
        let persistence = &service.persistence;
        if persistence.timeout.is_zero() {
            return;
        }
        self.write_line(format_args!("persistence_timeout {}", persistence.timeout.as_secs()));
        if ipv6 && persistence.prefix != 128 {
            self.write_line(format_args!("persistence_granularity {}", persistence.prefix));
        } else if !ipv6 && persistence.netmask != std::net::Ipv4Addr::BROADCAST {
            self.write_line(format_args!("persistence_granularity {}", persistence.netmask));
        }
        self.write_optional("persistence_engine", persistence.engine.map(|engine| engine.name()));
    }

    fn write_real_server(
        &mut self,
        service: &Service,
        real_server: &RealServer,
        checks: &[Check],
        service_key: &str,
    ) {
        let socket_addr = real_server.socket_addr();
        let destination = service.destination(socket_addr);
        let RealServer { weight, upper_threshold, lower_threshold, forwarding, .. } = real_server;
        self.write_block(format_args!("real_server {}", format_destination(destination)), |out| {
            out.write_line(format_args!("weight {weight}"));
            out.write_optional("lvs_method", forwarding.map(format_lvs_method));
            out.write_optional("uthreshold", NonZero::new(*upper_threshold));
            out.write_optional("lthreshold", NonZero::new(*lower_threshold));
            let default_interval = checks.first().map_or_default(|check| check.interval);
            out.write_server_scripts("notify", service_key, Some(destination));
            for check in checks.iter().filter(|check| check.is_for(socket_addr)) {
                out.write_check(check, socket_addr, default_interval);
            }
        });
    }
}

/// Formats the address of a real server, and its port unless that is 0.
fn format_destination(destination: SocketAddr) -> String {
    match destination.port() {
        0 => destination.ip().to_string(),
        port => format!("{} {port}", destination.ip()),
    }
}

/// Returns the usual keyword for the adverts' source address. keepalived treats both alike.
const fn source_keyword(peers: &Peers) -> &'static str {
    match peers {
        Peers::Multicast => "mcast_src_ip",
        Peers::Unicast(_) => "unicast_src_ip",
    }
}

/// Returns the address that shares the longest prefix with a VIP, and so is most likely on the VIP group's link.
fn nearest_address(addresses: &[IpAddr], vip: &Vip) -> Option<IpAddr> {
    let distance = |address: IpAddr, vip: IpAddr| match (address, vip) {
        (IpAddr::V4(address), IpAddr::V4(vip)) => {
            Some(u128::from(address.to_bits() ^ vip.to_bits()))
        }
        (IpAddr::V6(address), IpAddr::V6(vip)) => Some(address.to_bits() ^ vip.to_bits()),
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => None,
    };
    let same_family = addresses.iter().filter(|address| address.is_ipv6() == vip.is_ipv6_only());
    same_family
        .copied()
        .min_by_key(|address| vip.served().filter_map(|it| distance(*address, it)).min())
}

fn format_lvs_method(forwarding: Forwarding) -> String {
    let checksum_keyword = |checksum: TunnelChecksum| match checksum {
        TunnelChecksum::None => "nocsum",
        TunnelChecksum::Csum => "csum",
        TunnelChecksum::Remcsum => "remcsum",
    };
    match forwarding {
        Forwarding::Dr => "DR".to_owned(),
        Forwarding::Nat => "NAT".to_owned(),
        Forwarding::Tunnel(Encapsulation::Ipip) => "TUN".to_owned(),
        Forwarding::Tunnel(Encapsulation::Gue { port, checksum }) => {
            format!("TUN type gue port {port} {}", checksum_keyword(checksum))
        }
        Forwarding::Tunnel(Encapsulation::Gre { checksum }) => {
            format!("TUN type gre {}", checksum_keyword(checksum))
        }
    }
}
