//! A document becomes the keepalived.conf of one director, for version 2.2.7 and later.

mod check;
mod scripts;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::{
    Auth, Check, Checksum, Document, Encapsulation, Failback, Forwarding, Garp, Listen, Mail,
    MailTls, NewServers, OnFailure, Peers, Pool, PoolSource, Protocol, RealServer, SchedulerFlag,
    Service, TunnelChecksum, Vip, VipRoute, VrrpVersion,
};

use lvsmesh_core::kernel_planner::Interfaces;

use super::Exported;
use crate::agent_config::AgentFile;
use writer::{Writer, quoted, seconds};

/// What a document does not say.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// The directors' addresses, by name; empty without a running fleet.
    pub directors: BTreeMap<String, Vec<IpAddr>>,
    /// The director's scripts and tracking.
    pub agent: AgentFile,
}

/// The configuration of that director; `None`: of the one that is preferred most.
pub fn export(document: &Document, node: Option<&str>, known: &Known) -> Exported {
    let node = node.or_else(|| {
        document.vips.iter().flat_map(|vip| &vip.preference).next().map(String::as_str)
    });
    let node = node
        .or(known.agent.name.as_deref())
        .or_else(|| known.directors.keys().next().map(String::as_str));
    let others = known.directors.iter().filter(|(name, _)| Some(name.as_str()) != node);
    let others: Option<Vec<&[IpAddr]>> = (!known.directors.is_empty())
        .then(|| others.map(|(_, addresses)| addresses.as_slice()).collect());
    let mut out = Writer::for_agent(known.agent.clone());
    out.globals(document, node);
    out.definitions(document);
    for vip in document.routed() {
        out.note(format!("VIP group {}: keepalived has no routed VIPs; its virtual servers are exported, but you must add and announce its addresses, and set the IPVS sysctls", vip.name));
    }
    for vip in Interfaces(known.agent.interfaces.clone())
        .vips(&document.vips)
        .iter()
        .filter(|vip| !vip.is_routed())
    {
        let mut vip = vip.clone();
        if let Peers::Unicast(listed) = &mut vip.vrrp.peers {
            listed.retain(|peer| {
                !known
                    .directors
                    .iter()
                    .any(|(name, own)| Some(name.as_str()) == node && own.contains(peer))
            });
        }
        out.instance(document, &vip, node, others.as_deref());
    }
    for service in &document.services {
        let (Some(vip), Some(pool)) = (document.vip(&service.vip), document.pool(&service.pool))
        else {
            continue;
        };
        match &service.listen {
            Listen::Port { protocol, port } => {
                for address in service.served(vip) {
                    let head = match port {
                        0 => format!("virtual_server {address}"),
                        port => format!("virtual_server {address} {port}"),
                    };
                    out.service(document, &head, Some(*protocol), address.is_ipv6(), service, pool);
                }
            }
            Listen::Mark { mark, marking } => {
                if marking.is_some() {
                    out.note(format!(
                        "service {}: keepalived does not mark packets; add firewall rules for that",
                        service.name
                    ));
                }
                // One for each IP version, as in the kernel.
                let versions: BTreeSet<bool> =
                    service.served(vip).map(|address| address.is_ipv6()).collect();
                let head = format!("virtual_server fwmark {mark}");
                for ipv6 in versions {
                    out.service(document, &head, None, ipv6, service, pool);
                }
            }
        }
    }
    for vip in document.vips.iter().filter(|vip| vip.unnumbered) {
        out.note(format!("VIP group {}: keepalived needs an address on {}; add one, or list the VIPs in another vrrp_instance with `dev`", vip.name, vip.interface));
    }
    for vip in document.vips.iter().filter(|vip| !vip.arbiters.is_empty()) {
        out.note(format!("VIP group {}: keepalived has no arbiters", vip.name));
    }
    let pools = document.pools.iter();
    let checks = pools.flat_map(|pool| pool.checks.iter().map(move |check| (pool, check)));
    for (pool, check) in checks {
        out.check_notes(&pool.name, check);
    }
    for pool in &document.pools {
        if pool.slow_start.is_some() {
            out.note(format!("pool {}: keepalived has no slow start", pool.name));
        }
        if pool.min_healthy > 0 {
            out.note(format!("pool {}: keepalived has no min_healthy", pool.name));
        }
        let behind = pool.sorry_pool().and_then(|name| document.pool(name));
        let Some(behind) = behind else { continue };
        if matches!(&behind.source, PoolSource::Listed(listed) if listed.len() > 1) {
            out.note(format!(
                "pool {}: keepalived supports one sorry server; using the first of pool {}",
                pool.name, behind.name
            ));
        }
        if !behind.checks.is_empty() {
            out.note(format!(
                "pool {}: keepalived does not health-check sorry servers",
                behind.name
            ));
        }
        if behind.sorry_pool().is_some() {
            out.note(format!(
                "pool {}: keepalived has no fallback for a sorry server",
                behind.name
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
        Exported { text: text + "\n", notes: self.notes }
    }

    fn globals(&mut self, document: &Document, node: Option<&str>) {
        self.block("global_defs", |out| {
            if let Some(node) = node {
                out.line(format_args!("router_id {node}"));
            }
            out.script_globals();
            let pace = document.vips.iter().map(|vip| vip.garp.interval).max();
            if let Some(pace) = pace.filter(|pace| !pace.is_zero()) {
                out.line(format_args!("vrrp_garp_interval {}", seconds(pace)));
                out.line(format_args!("vrrp_gna_interval {}", seconds(pace)));
            }
            if let Some(mail) = &document.fleet.notifications.mail {
                out.mail(mail);
            }
            if !document.fleet.notifications.webhooks.is_empty() {
                out.note("webhooks: keepalived has none; use its notify scripts".to_owned());
            }
            let ipvs = &document.fleet.ipvs;
            let timeouts = [
                ("tcp", ipvs.timeouts.tcp),
                ("tcpfin", ipvs.timeouts.tcp_fin),
                ("udp", ipvs.timeouts.udp),
            ];
            let said: Vec<String> = timeouts
                .into_iter()
                .filter_map(|(word, span)| Some(format!("{word} {}", span?.as_secs())))
                .collect();
            if !said.is_empty() {
                out.line(format_args!("lvs_timeouts {}", said.join(" ")));
            }
            if let Some(sync) = &ipvs.sync {
                let lvsmesh_core::model::Sync { interface, id, group, port, ttl, maxlen } = sync;
                let instance = document.held().next().map(|vip| quoted(out.instance_name(&vip.name)));
                let inst = instance.map(|name| format!(" inst {name}")).unwrap_or_default();
                let maxlen = maxlen.map(|length| format!(" maxlen {length}")).unwrap_or_default();
                out.line(format_args!(
                    "lvs_sync_daemon {interface}{inst} id {id}{maxlen} port {port} ttl {ttl} group {group}"
                ));
            }
        });
    }

    fn mail(&mut self, mail: &Mail) {
        self.block("notification_email", |out| mail.to.iter().for_each(|to| out.line(to)));
        self.line(format_args!("notification_email_from {}", mail.from));
        self.line(format_args!("smtp_server {} {}", mail.server, mail.port()));
        if let Some(helo) = &mail.helo {
            self.line(format_args!("smtp_helo_name {helo}"));
        }
        self.line(format_args!("smtp_connect_timeout {}", mail.timeout.as_secs()));
        // Of every change, as here.
        self.line("smtp_alert true");
        if mail.tls != MailTls::None {
            self.note("mail: keepalived supports neither TLS nor authentication".to_owned());
        }
    }

    fn instance(
        &mut self,
        document: &Document,
        vip: &Vip,
        node: Option<&str>,
        others: Option<&[&[IpAddr]]>,
    ) {
        let rank = vip.preference.iter().position(|name| Some(name.as_str()) == node);
        let rank = rank.unwrap_or(vip.preference.len());
        let step = u8::try_from(rank).unwrap_or(u8::MAX);
        let (vrrp, name) = (&vip.vrrp, quoted(self.instance_name(&vip.name)));
        let priority =
            self.agent.track.priority.unwrap_or(vrrp.priority.saturating_sub(step).max(1));
        if vrrp.checksum == Checksum::Plain && vrrp.version == VrrpVersion::V3 {
            self.note(format!("VIP group {}: with keepalived 2.2.8 or later, add v3_checksum_as_v2 to its vrrp_instance", vip.name));
        }
        self.block(format_args!("vrrp_instance {name}"), |out| {
            out.line("state BACKUP");
            match document.fleet.failback {
                Failback::Never => out.line("nopreempt"),
                Failback::Delayed(delay) => {
                    // `preempt_delay`: 0 to 1000 (keepalived.conf(5)).
                    let seconds = delay.as_secs().clamp(1, 1000);
                    out.line(format_args!("preempt_delay {seconds}"));
                }
                Failback::Immediate => {}
            }
            out.line(format_args!("interface {}", vip.interface));
            out.line(format_args!("virtual_router_id {}", vrrp.vrid));
            out.line(format_args!("priority {priority}"));
            out.line(format_args!("version {}", vrrp.version.number()));
            out.line(format_args!("advert_int {}", seconds(vrrp.advert_interval)));
            if let Some(Auth::Pass(pass)) = &vrrp.auth {
                out.block("authentication", |out| {
                    out.line("auth_type PASS");
                    out.line(format_args!("auth_pass {}", quoted(pass)));
                });
            }
            out.announcements(vip, others);
            if vrrp.virtual_mac {
                out.line("use_vmac");
                if vrrp.peers != Peers::Multicast {
                    out.line("vmac_xmit_base");
                }
            }
            if !vip.routes.is_empty() {
                // keepalived warns of a route that it cannot track for want of an interface.
                let untracked =
                    |route: &VipRoute| if route.interface.is_none() { " no_track" } else { "" };
                out.block("virtual_routes", |out| {
                    vip.routes
                        .iter()
                        .for_each(|it| out.line(format_args!("{it}{}", untracked(it))));
                });
            }
            if !vip.rules.is_empty() {
                out.block("virtual_rules", |out| vip.rules.iter().for_each(|it| out.line(it)));
            }
            out.instance_scripts(&vip.name, priority);
            // keepalived's adverts name addresses of one IP version.
            let (named, unnamed): (Vec<IpAddr>, Vec<IpAddr>) =
                vip.addresses.iter().partition(|it| {
                    vip.advertised().contains(it) && it.is_ipv6() == vip.is_ipv6_only()
                });
            for (word, addresses) in
                [("virtual_ipaddress", named), ("virtual_ipaddress_excluded", unnamed)]
            {
                if addresses.is_empty() {
                    continue;
                }
                out.block(word, |out| {
                    for address in addresses {
                        let whole = if address.is_ipv4() { 32 } else { 128 };
                        let prefix = vip.prefixes.get(&address).unwrap_or(&whole);
                        out.line(format_args!("{address}/{prefix}"));
                    }
                });
            }
        });
    }

    /// To whom and how often an instance says where its addresses are.
    fn announcements(&mut self, vip: &Vip, others: Option<&[&[IpAddr]]>) {
        if let Peers::Unicast(listed) = &vip.vrrp.peers {
            if others.is_none() {
                self.note(format!(
                    "VIP group {}: add the addresses of the other directors to unicast_peer, but not this one's",
                    vip.name
                ));
            }
            let nearest =
                others.into_iter().flatten().filter_map(|addresses| nearest(addresses, vip));
            let peers: BTreeSet<IpAddr> = nearest.chain(listed.iter().copied()).collect();
            // keepalived refuses an empty list.
            if !peers.is_empty() || others.is_none() {
                self.block("unicast_peer", |out| peers.iter().for_each(|peer| out.line(peer)));
            }
        }
        let (garp, default) = (vip.garp, Garp::default());
        if (garp.repeat, garp.refresh) != (default.repeat, default.refresh) {
            self.line(format_args!("garp_master_repeat {}", garp.repeat));
            self.line("garp_master_delay 0");
            self.line(format_args!("garp_master_refresh {}", seconds(garp.refresh)));
        }
    }

    fn service(
        &mut self,
        document: &Document,
        head: &str,
        protocol: Option<Protocol>,
        ipv6: bool,
        service: &Service,
        pool: &Pool,
    ) {
        let listed = match &pool.source {
            PoolSource::Listed(listed) if !listed.is_empty() => listed,
            PoolSource::Listed(_) | PoolSource::Discovery(_) => {
                self.note(format!(
                    "service {}: its real servers come from service discovery, but keepalived needs a static list",
                    service.name
                ));
                return;
            }
        };
        if service.gateway.is_some() {
            self.note(format!("service {}: `gateway` is not exported; route the real servers' replies through the director yourself", service.name));
        }
        // As `notify.script` names it.
        let key = match (head.split(' ').collect::<Vec<_>>().as_slice(), protocol) {
            ([_, address, port @ ..], Some(protocol)) => {
                format!("[{address}]:{}:{}", protocol.name(), port.first().unwrap_or(&"0"))
            }
            (words, _) => format!("FWM {}", words.last().unwrap_or(&"")),
        };
        self.block(head, |out| {
            out.line(format_args!("lvs_sched {}", service.scheduler.name()));
            for flag in &service.flags {
                out.line(SchedulerFlag::name(*flag));
            }
            out.line(format_args!("lvs_method {}", method(service.forwarding)));
            if let Some(protocol) = protocol {
                out.line(format_args!("protocol {}", protocol.name().to_uppercase()));
            } else if ipv6 {
                out.line("ip_family inet6");
            }
            out.persistence(service, ipv6);
            if service.one_packet {
                out.line("ops");
            }
            let interval = pool.checks.first().map(|check| check.interval);
            if let Some(interval) = interval {
                out.line(format_args!("delay_loop {}", seconds(interval)));
            }
            if pool.on_failure == OnFailure::Drain {
                out.line("inhibit_on_failure");
            }
            if pool.new_servers == NewServers::Down {
                out.line("alpha");
            }
            out.sorry(document, pool, ipv6);
            out.server_scripts("quorum", &key, None);
            for real_server in listed {
                out.real_server(real_server, &pool.checks, &key);
            }
        });
    }

    /// The first real server of that IP version that stands in for a pool: keepalived has one, and takes it for well.
    fn sorry(&mut self, document: &Document, pool: &Pool, ipv6: bool) {
        let Some(sorry) = &pool.sorry else { return };
        self.line(format_args!("quorum {}", sorry.quorum));
        if sorry.hysteresis > 0 {
            self.line(format_args!("hysteresis {}", sorry.hysteresis));
        }
        let Some(stand_in) = &sorry.pool else { return };
        let listed = document.pool(stand_in).and_then(|pool| match &pool.source {
            PoolSource::Listed(listed) => listed.iter().find(|it| it.address.is_ipv6() == ipv6),
            PoolSource::Discovery(_) => None,
        });
        let Some(RealServer { address, port, forwarding, .. }) = listed else {
            let version = if ipv6 { "IPv6" } else { "IPv4" };
            self.note(format!(
                "pool {}: no sorry server, because pool {} has no {version} real server",
                pool.name, stand_in
            ));
            return;
        };
        let port = if *port == 0 { String::new() } else { format!(" {port}") };
        self.line(format_args!("sorry_server {address}{port}"));
        if let Some(forwarding) = forwarding {
            self.line(format_args!("sorry_server_lvs_method {}", method(*forwarding)));
        }
    }

    fn persistence(&mut self, service: &Service, ipv6: bool) {
        let persistence = &service.persistence;
        if persistence.timeout.is_zero() {
            return;
        }
        self.line(format_args!("persistence_timeout {}", persistence.timeout.as_secs()));
        if ipv6 && persistence.prefix != 128 {
            self.line(format_args!("persistence_granularity {}", persistence.prefix));
        } else if !ipv6 && persistence.netmask != std::net::Ipv4Addr::BROADCAST {
            self.line(format_args!("persistence_granularity {}", persistence.netmask));
        }
        if let Some(engine) = persistence.engine {
            self.line(format_args!("persistence_engine {}", engine.name()));
        }
    }

    fn real_server(&mut self, real_server: &RealServer, checks: &[Check], service: &str) {
        let at = real_server.socket_addr();
        let RealServer { address, port, weight, upper_threshold, lower_threshold, forwarding } =
            real_server;
        let port = if *port == 0 { String::new() } else { format!(" {port}") };
        self.block(format_args!("real_server {address}{port}"), |out| {
            out.line(format_args!("weight {weight}"));
            if let Some(forwarding) = forwarding {
                out.line(format_args!("lvs_method {}", method(*forwarding)));
            }
            for (word, threshold) in
                [("uthreshold", upper_threshold), ("lthreshold", lower_threshold)]
            {
                if *threshold != 0 {
                    out.line(format_args!("{word} {threshold}"));
                }
            }
            let usual = checks.first().map(|check| check.interval).unwrap_or_default();
            out.server_scripts("notify", service, Some(at));
            for check in checks.iter().filter(|check| check.is_for(at)) {
                out.check(check, at, usual);
            }
        });
    }
}

/// The address of a director that is most likely on the group's link: the one that shares the longest prefix with a VIP.
fn nearest(addresses: &[IpAddr], vip: &Vip) -> Option<IpAddr> {
    let distance = |own: IpAddr, vip: IpAddr| match (own, vip) {
        (IpAddr::V4(own), IpAddr::V4(vip)) => Some(u128::from(own.to_bits() ^ vip.to_bits())),
        (IpAddr::V6(own), IpAddr::V6(vip)) => Some(own.to_bits() ^ vip.to_bits()),
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => None,
    };
    let usable = addresses.iter().filter(|own| own.is_ipv6() == vip.is_ipv6_only());
    usable.copied().min_by_key(|own| vip.served().filter_map(|it| distance(*own, it)).min())
}

/// keepalived's word for a method.
fn method(forwarding: Forwarding) -> String {
    let word = |checksum: TunnelChecksum| match checksum {
        TunnelChecksum::None => "nocsum",
        TunnelChecksum::Csum => "csum",
        TunnelChecksum::Remcsum => "remcsum",
    };
    match forwarding {
        Forwarding::Dr => "DR".to_owned(),
        Forwarding::Nat => "NAT".to_owned(),
        Forwarding::Tunnel(Encapsulation::Ipip) => "TUN".to_owned(),
        Forwarding::Tunnel(Encapsulation::Gue { port, checksum }) => {
            format!("TUN type gue port {port} {}", word(checksum))
        }
        Forwarding::Tunnel(Encapsulation::Gre { checksum }) => {
            format!("TUN type gre {}", word(checksum))
        }
    }
}
