//! Translates parsed virtual servers into services and pools, and global settings into fleet settings.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::document::limits;
use lvsmesh_core::model::{
    self, Engine, Fleet, Forwarding, NewServers, OnFailure, Persistence, Pool, Protocol,
    RealServer, Scheduler, SchedulerFlag, Service, Sorry, text,
};

use super::interpret::{
    DirectorConfig, InheritedFlag, Listen, Netmask, RealServerConfig, VirtualServerConfig,
};
use super::source_positions::SourcePositions;
use super::translate_checks::translate_checks;
use crate::import::intermediate_model::Entry;
use crate::import::statement_results::Outcomes;

/// keepalived's default persistence timeout (keepalived.conf(5)).
const DEFAULT_PERSISTENCE_TIMEOUT: Duration = Duration::from_mins(6);

/// Returns one entry for each address and firewall mark of a virtual server.
pub(super) fn build_entries(server: &VirtualServerConfig, outcomes: &mut Outcomes) -> Vec<Entry> {
    let template = service_template(server, outcomes);
    let listens = server.listen_targets.iter();
    listens.map(|&(listen, id)| build_entry(server, listen, id, &template, outcomes)).collect()
}

/// Returns the settings that all services of a virtual server share.
fn service_template(server: &VirtualServerConfig, outcomes: &mut Outcomes) -> Service {
    let scheduler = server.scheduler.unwrap_or(Scheduler::Wlc);
    let forwarding = server.forwarding.unwrap_or_else(|| {
        let note = "no forwarding method: using NAT, as keepalived does";
        outcomes.mark_changed(server.statement_id, note);
        Forwarding::Nat
    });
    let mut flags = BTreeSet::new();
    for (name, origin) in &server.scheduler_flags {
        if let Some(flag) = find_scheduler_flag(name, scheduler) {
            flags.insert(flag);
        } else {
            let reason = format!("not a flag of scheduler {}: skipped", scheduler.name());
            outcomes.mark_changed(*origin, reason);
        }
    }
    Service {
        scheduler,
        flags,
        forwarding,
        source_nat: server.source_nat,
        ..Service::new("", "", 0, "")
    }
}

/// Returns the flag of `scheduler` that `name` refers to, either by its own name or as `flag-N`.
fn find_scheduler_flag(name: &str, scheduler: Scheduler) -> Option<SchedulerFlag> {
    let named_flag = SchedulerFlag::named(name)?;
    SchedulerFlag::ALL.into_iter().find(|flag| {
        let matches_by_number = name.starts_with("flag-") && flag.bit() == named_flag.bit();
        flag.is_valid_for(scheduler) && (*flag == named_flag || matches_by_number)
    })
}

fn build_entry(
    server: &VirtualServerConfig,
    listen: Listen,
    listen_origin: usize,
    template: &Service,
    outcomes: &mut Outcomes,
) -> Entry {
    let mut service = template.clone();
    let (address, port, ipv6) = match listen {
        Listen::Address(address, port) => {
            let protocol = server.protocol.unwrap_or_else(|| {
                let note = "no protocol: using UDP, as keepalived 2 does";
                outcomes.mark_changed(server.statement_id, note);
                Protocol::Udp
            });
            service.listen = model::Listen::Port { protocol, port };
            (Some(address), Some(port), address.is_ipv6())
        }
        Listen::Mark(mark, family) => {
            service.listen = model::Listen::Mark { mark, marking: None };
            // As in keepalived, default to the first real server's family: only tunnels can reach another family.
            let first_is_ipv6 =
                || server.real_servers.first().is_some_and(|config| config.address.is_ipv6());
            (None, None, family.or(server.ipv6).unwrap_or_else(first_is_ipv6))
        }
    };
    service.one_packet = server.one_packet_statement_id.is_some();
    if let (Some(origin), Some(_)) = (server.one_packet_statement_id, port)
        && server.protocol.is_some_and(|protocol| protocol != Protocol::Udp)
    {
        service.one_packet = false;
        outcomes.mark_changed(origin, "one-packet scheduling requires UDP: skipped");
    }
    if let Some(origin) = server.one_packet_statement_id.filter(|_| server.source_nat) {
        service.one_packet = false;
        let note = "one-packet scheduling does not work with source NAT: skipped";
        outcomes.mark_unsupported(origin, note);
    }
    service.persistence = translate_persistence(server, port, outcomes);
    let real_servers: Vec<RealServer> = server
        .real_servers
        .iter()
        .map(|config| translate_real_server(config, port, &service, outcomes))
        .collect();
    let checks = translate_checks(server, &real_servers, outcomes);
    let sorry = translate_sorry_server(server, port, ipv6, &service, outcomes);
    let sorry_pool = translate_quorum(server, sorry.as_ref(), &real_servers, outcomes);
    let mut pool = Pool { checks, sorry: sorry_pool, ..Pool::new("", real_servers) };
    if resolve_pool_flag(&server.inhibit_on_failure, &pool, outcomes) {
        pool.on_failure = OnFailure::Drain;
        if let Some(difference) = inhibit_difference(&service) {
            for origin in &server.inhibit_on_failure.enabling_statement_ids {
                outcomes.mark_behaviour_change(*origin, difference);
            }
        }
    }
    if resolve_pool_flag(&server.alpha, &pool, outcomes) {
        pool.new_servers = NewServers::Down;
    }
    Entry {
        address,
        ipv6,
        service,
        pool,
        origin: server.statement_id,
        listen: listen_origin,
        real_servers: server.real_servers.iter().map(|config| config.statement_id).collect(),
        sorry: sorry.zip(server.sorry_server.as_ref().map(|config| config.statement_id)),
    }
}

/// Names the clients that keepalived's `inhibit_on_failure` leaves on a failed server, and `on_failure: drain` does not.
fn inhibit_difference(service: &Service) -> Option<&'static str> {
    let is_persistent = !service.persistence.timeout.is_zero();
    if service.is_udp() {
        (is_persistent || !service.one_packet).then_some(
            "UDP flows leave a server that fails its check: to take one out gently, use `lvsctl drain`",
        )
    } else if service.scheduler == Scheduler::Dh {
        Some(
            "with `dh`, a server that fails its check loses its connections: to take one out gently, use `lvsctl drain`",
        )
    } else {
        is_persistent.then_some(
            "persistent clients leave a server that fails its check, or is drained: to keep them there, set \
             `expire_quiescent_template` to 0 in `fleet.ipvs.sysctls.values`",
        )
    }
}

/// Translates the sorry server. Reports it and returns `None` if IPVS cannot forward to it.
fn translate_sorry_server(
    server: &VirtualServerConfig,
    port: Option<u16>,
    ipv6: bool,
    service: &Service,
    outcomes: &mut Outcomes,
) -> Option<RealServer> {
    let config = server.sorry_server.as_ref()?;
    if config.address.is_ipv6() != ipv6 {
        let note = "its IP version differs from the virtual server's";
        outcomes.mark_unsupported(config.statement_id, note);
        return None;
    }
    let mut sorry = translate_real_server(config, port, service, outcomes);
    if sorry.address.is_loopback() && service.forwarding_to(&sorry) == Forwarding::Nat {
        let problem =
            "IPVS drops packets that NAT would send to a loopback address, also under keepalived";
        if sorry.port != port.unwrap_or_default() {
            let reason = format!(
                "{problem}: serve the page on the virtual server's port, and set `sorry_server_lvs_method DR`"
            );
            outcomes.mark_unsupported(config.statement_id, reason);
            return None;
        }
        let note = format!(
            "{problem}: using direct routing, so the director's server must listen on the VIP"
        );
        outcomes.mark_changed(config.statement_id, note);
        sorry.forwarding = (service.forwarding != Forwarding::Dr).then_some(Forwarding::Dr);
    }
    Some(sorry)
}

/// Translates the quorum and hysteresis, clamped as in keepalived, into the pool's sorry settings.
fn translate_quorum(
    server: &VirtualServerConfig,
    sorry: Option<&RealServer>,
    real_servers: &[RealServer],
    outcomes: &mut Outcomes,
) -> Option<Sorry> {
    if sorry.is_none() && server.quorum.is_none() && server.hysteresis.is_none() {
        return None;
    }
    let mut clamp_and_report = |configured: Option<(u32, usize)>, max: u32, default: u32| {
        let Some((configured, origin)) = configured else { return default };
        if configured > max {
            let note = format!("{configured} was limited to {max}, as in keepalived");
            outcomes.mark_changed(origin, note);
        }
        configured.min(max)
    };
    let total_weight: u64 =
        real_servers.iter().map(|real_server| u64::from(real_server.weight)).sum();
    let total_weight =
        u32::try_from(total_weight).unwrap_or(u32::MAX).clamp(1, i32::MAX.unsigned_abs());
    let quorum = clamp_and_report(server.quorum, total_weight, 1);
    let hysteresis = clamp_and_report(server.hysteresis, quorum - 1, 0);
    // A placeholder until the sorry pool is named. Merging compares it between the directors' files.
    let placeholder_name =
        |it: &RealServer| format!("{} by {}", it.socket_addr(), sorry_forwarding_name(server, it));
    let pool = sorry.map(placeholder_name);
    Some(Sorry { pool, quorum, hysteresis })
}

fn sorry_forwarding_name(server: &VirtualServerConfig, sorry: &RealServer) -> &'static str {
    sorry.forwarding.or(server.forwarding).unwrap_or(Forwarding::Nat).name()
}

fn translate_persistence(
    server: &VirtualServerConfig,
    port: Option<u16>,
    outcomes: &mut Outcomes,
) -> Persistence {
    let mut persistence = Persistence::default();
    if let Some((name, origin)) = &server.persistence_engine {
        persistence.engine = Engine::named(name);
        if persistence.engine.is_none() {
            outcomes.mark_unsupported(*origin, format!("unknown persistence engine `{name}`"));
        }
    }
    match server.persistence_netmask {
        Some((Netmask::V4(bits), _)) => persistence.netmask = bits.into(),
        Some((Netmask::V6(prefix), _)) => persistence.prefix = prefix,
        None => {}
    }
    persistence.timeout = server.persistence_timeout.unwrap_or_default();
    if persistence.timeout.is_zero() && port == Some(0) {
        let note = "a service on all ports needs persistence: using keepalived's default of 360 s";
        outcomes.mark_changed(server.statement_id, note);
        persistence.timeout = DEFAULT_PERSISTENCE_TIMEOUT;
    }
    if persistence.timeout.is_zero()
        && server.persistence_netmask.is_some()
        && server.persistence_timeout.is_none()
    {
        persistence.timeout = DEFAULT_PERSISTENCE_TIMEOUT;
    }
    if persistence.timeout.is_zero() {
        // The granularity and the engine have no effect without persistence.
        if let Some((_, origin)) = server.persistence_netmask {
            outcomes.mark_changed(origin, "skipped: it has no effect while persistence is off");
        }
        if let Some((_, origin)) = &server.persistence_engine {
            outcomes.mark_changed(*origin, "skipped: it has no effect while persistence is off");
        }
        return Persistence::default();
    }
    persistence
}

fn translate_real_server(
    config: &RealServerConfig,
    port: Option<u16>,
    service: &Service,
    outcomes: &mut Outcomes,
) -> RealServer {
    let forwarding = config.forwarding.unwrap_or(service.forwarding);
    let mut effective_port = config.port.or(port).unwrap_or_default();
    if let Some(port) = port.filter(|port| forwarding.keeps_ports() && *port != effective_port) {
        outcomes.mark_changed(
            config.statement_id,
            format!("only NAT translates ports: packets reach the real server on port {port}, so that port is used"),
        );
        effective_port = port;
    }
    RealServer {
        address: config.address,
        port: effective_port,
        weight: config.weight,
        upper_threshold: config.upper_threshold.unwrap_or_default(),
        lower_threshold: config.lower_threshold.unwrap_or_default(),
        forwarding: config.forwarding.filter(|configured| *configured != service.forwarding),
    }
}

/// Whether to enable `flag` for the whole pool: true if the pool has health checks and any real server has the flag.
/// Reports a flag that has no effect or that only some real servers have.
fn resolve_pool_flag(flag: &InheritedFlag, pool: &Pool, outcomes: &mut Outcomes) -> bool {
    for origin in &flag.enabling_statement_ids {
        if pool.checks.is_empty() {
            outcomes
                .mark_not_needed(*origin, "no real server has a health check that this applies to");
        } else if !flag.is_on_for_all_real_servers {
            let note = "`alpha` and `inhibit_on_failure` apply to every real server of a pool";
            outcomes.mark_behaviour_change(*origin, note);
        }
    }
    !flag.enabling_statement_ids.is_empty() && !pool.checks.is_empty()
}

/// Merges the directors' IPVS timeouts, mail settings and sync daemon into the fleet settings. The first file wins.
pub(super) fn build_fleet_settings(
    directors: &[DirectorConfig],
    positions: &SourcePositions,
    outcomes: &mut Outcomes,
) -> Fleet {
    let mut fleet = Fleet::default();
    fleet.ipvs.connections = model::Connections::Auto;
    let mut timeouts = directors.iter().filter_map(|director| director.ipvs_timeouts);
    if let Some(first) = timeouts.next() {
        let limit = &limits::IPVS_TIMEOUT;
        let translate = |seconds: Option<u32>| {
            let timeout = Duration::from_secs(seconds.filter(|seconds| *seconds > 0)?.into());
            if limit.contains(&timeout) {
                return Some(timeout);
            }
            let (too_long, max) = (text::duration(timeout), text::duration(*limit.end()));
            outcomes.mark_changed(first.statement_id, format!("{too_long} was limited to {max}"));
            Some(*limit.end())
        };
        let [tcp, tcp_fin, udp] = [first.tcp, first.tcp_fin, first.udp].map(translate);
        fleet.ipvs.timeouts = model::Timeouts { tcp, tcp_fin, udp };
        for other in timeouts {
            if (other.tcp, other.tcp_fin, other.udp) != (first.tcp, first.tcp_fin, first.udp) {
                let first = positions.describe(first.statement_id);
                let note = format!("these timeouts differ from those at {first}; using the latter");
                outcomes.mark_changed(other.statement_id, note);
            }
        }
    }
    // The first director's mail settings and their statement ID.
    let mut first_mail: Option<(Option<model::Mail>, usize)> = None;
    for director in directors {
        let mut mail = director.mail_settings.to_mail(outcomes);
        let Some(origin) = director.mail_settings.statement_id() else { continue };
        let Some((first, first_origin)) = &first_mail else {
            first_mail = Some((mail, origin));
            continue;
        };
        if let (Some(mail), Some(first)) = (&mut mail, first) {
            // The sender address and HELO name may differ between directors.
            mail.from.clone_from(&first.from);
            mail.helo.clone_from(&first.helo);
        }
        if mail != *first {
            let first = positions.describe(*first_origin);
            let note = format!("the mail settings differ from those at {first}, which are used");
            outcomes.mark_changed(origin, note);
        }
    }
    fleet.notifications.mail = first_mail.and_then(|(mail, _)| mail);
    let mut sync_daemons = directors.iter().filter_map(|director| director.sync_daemon.as_ref());
    if let Some(first) = sync_daemons.next() {
        let id = first.sync_id.unwrap_or_default();
        let sync = model::Sync {
            interface: first.interface.clone(),
            id: u8::try_from(id).unwrap_or_else(|_| {
                let note = format!("id {id} was changed to 0: expected 0 to 255");
                outcomes.mark_changed(first.statement_id, note);
                0
            }),
            group: first.multicast_group.filter(IpAddr::is_multicast).unwrap_or(model::Sync::GROUP),
            port: first.port.filter(|port| *port > 0).unwrap_or(model::Sync::PORT),
            ttl: first.ttl.filter(|ttl| *ttl > 0).unwrap_or(1),
            maxlen: first
                .max_packet_len
                .and_then(|length| u16::try_from(length).ok())
                .filter(|length| limits::SYNC_MAXLEN.contains(&(*length).into())),
        };
        fleet.ipvs.sync = Some(sync);
        for other in sync_daemons.filter(|other| other.sync_id != first.sync_id) {
            let first = positions.describe(first.statement_id);
            let note = format!("the ID differs from that at {first}; using the latter");
            outcomes.mark_changed(other.statement_id, note);
        }
    }
    fleet
}
