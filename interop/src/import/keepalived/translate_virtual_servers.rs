//! Virtual servers become services and pools.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::document::{faults, limits};
use lvsmesh_core::model::{
    self, Document, Engine, Fleet, Forwarding, Header, HeaderValue, NewServers, OnFailure,
    Persistence, Pool, Protocol, RealServer, Scheduler, SchedulerFlag, Service, Sorry, text,
};

use super::interpret::{Check, Director, InheritedFlag, Listen, Netmask, Real, Virtual};
use super::source_positions::Places;
use crate::import::intermediate_model::Entry;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

/// keepalived's default for a persistent service, keepalived.conf(5).
const PERSISTENCE: Duration = Duration::from_secs(360);
/// What a document takes.
const MOST_CHECKS: usize = *limits::CHECKS.end();

/// One service for each address and mark of a virtual server.
pub(super) fn entries(server: &Virtual, outcomes: &mut Outcomes) -> Vec<Entry> {
    let settings = settings(server, outcomes);
    let listens = server.listens.iter();
    listens.map(|&(listen, at)| entry(server, listen, at, &settings, outcomes)).collect()
}

/// What the services of a virtual server share.
fn settings(server: &Virtual, outcomes: &mut Outcomes) -> Service {
    let scheduler = server.scheduler.unwrap_or(Scheduler::Wlc);
    let forwarding = match server.forwarding {
        Some((forwarding, _)) => forwarding,
        None => {
            outcomes.changed(server.origin, "no forwarding method: using NAT, as keepalived does");
            Forwarding::Nat
        }
    };
    let mut flags = BTreeSet::new();
    for (name, origin) in &server.flags {
        match flag(name, scheduler) {
            Some(flag) => {
                flags.insert(flag);
            }
            None => {
                let why = format!("not a flag of scheduler {}: skipped", scheduler.name());
                outcomes.changed(*origin, why);
            }
        }
    }
    Service { scheduler, flags, forwarding, ..Service::new("", "", 0, "") }
}

/// The flag by a scheduler's own name for its bit.
fn flag(name: &str, scheduler: Scheduler) -> Option<SchedulerFlag> {
    let named = SchedulerFlag::ALL.into_iter().find(|flag| flag.name() == name)?;
    SchedulerFlag::ALL.into_iter().find(|flag| {
        let numbered = name.starts_with("flag-") && flag.bit() == named.bit();
        flag.is_valid_for(scheduler) && (*flag == named || numbered)
    })
}

fn entry(
    server: &Virtual,
    listen: Listen,
    at: usize,
    settings: &Service,
    outcomes: &mut Outcomes,
) -> Entry {
    let mut service = settings.clone();
    let (address, port, ipv6) = match listen {
        Listen::Address(address, port) => {
            let protocol = server.protocol.unwrap_or_else(|| {
                outcomes.changed(server.origin, "no protocol: using UDP, as keepalived 2 does");
                Protocol::Udp
            });
            service.listen = model::Listen::Port { protocol, port };
            (Some(address), Some(port), address.is_ipv6())
        }
        Listen::Mark(mark, family) => {
            service.listen = model::Listen::Mark { mark, marking: None };
            // As keepalived finds it: real servers of another family are reached through tunnels only.
            let of_first = || server.reals.first().is_some_and(|real| real.address.is_ipv6());
            (None, None, family.or(server.ipv6).unwrap_or_else(of_first))
        }
    };
    service.one_packet = server.one_packet.is_some();
    if let (Some(origin), Some(_)) = (server.one_packet, port)
        && server.protocol.is_some_and(|protocol| protocol != Protocol::Udp)
    {
        service.one_packet = false;
        outcomes.changed(origin, "one-packet scheduling requires UDP: skipped");
    }
    service.persistence = persistence(server, port, outcomes);
    let real_servers: Vec<RealServer> =
        server.reals.iter().map(|real| real_server(real, port, &service, outcomes)).collect();
    let checks = checks(server, &real_servers, outcomes);
    let sorry = sorry_server(server, port, ipv6, &service, outcomes);
    let sorry_pool = quorum(server, sorry.as_ref(), &real_servers, outcomes);
    let mut pool = Pool { checks, sorry: sorry_pool, ..Pool::new("", real_servers) };
    if wanted(&server.inhibit, &pool, outcomes) {
        pool.on_failure = OnFailure::Drain;
    }
    if wanted(&server.alpha, &pool, outcomes) {
        pool.new_servers = NewServers::Down;
    }
    Entry {
        address,
        ipv6,
        service,
        pool,
        origin: server.origin,
        listen: at,
        real_servers: server.reals.iter().map(|real| real.origin).collect(),
        sorry: sorry.zip(server.sorry.as_ref().map(|real| real.origin)),
    }
}

/// The sorry server, if the fleet can have it.
fn sorry_server(
    server: &Virtual,
    port: Option<u16>,
    ipv6: bool,
    service: &Service,
    outcomes: &mut Outcomes,
) -> Option<RealServer> {
    let real = server.sorry.as_ref()?;
    if real.address.is_ipv6() != ipv6 {
        outcomes.unsupported(real.origin, "its IP version differs from the virtual server's");
        return None;
    }
    if real.address.is_loopback() {
        let why = "a loopback address refers to a different machine on each director: create a pool with the directors' own addresses, and set it as `pools[].sorry`";
        outcomes.unsupported(real.origin, why);
        return None;
    }
    Some(real_server(real, port, service, outcomes))
}

/// What must be up, within the bounds that keepalived sets itself, and what serves otherwise.
fn quorum(
    server: &Virtual,
    sorry: Option<&RealServer>,
    real_servers: &[RealServer],
    outcomes: &mut Outcomes,
) -> Option<Sorry> {
    if sorry.is_none() && server.quorum.is_none() && server.hysteresis.is_none() {
        return None;
    }
    let mut at_most = |asked: Option<(u32, usize)>, most: u32, default: u32| {
        let Some((asked, origin)) = asked else { return default };
        if asked > most {
            outcomes.changed(origin, format!("{asked} was limited to {most}, as in keepalived"));
        }
        asked.min(most)
    };
    let all: u64 = real_servers.iter().map(|real| u64::from(real.weight)).sum();
    let all = u32::try_from(all).unwrap_or(u32::MAX).clamp(1, i32::MAX.unsigned_abs());
    let quorum = at_most(server.quorum, all, 1);
    let hysteresis = at_most(server.hysteresis, quorum - 1, 0);
    // Until the pool has a name; several files are compared by it.
    let named = |it: &RealServer| format!("{} by {}", it.socket_addr(), service_method(server, it));
    let pool = sorry.map(named);
    Some(Sorry { pool, quorum, hysteresis })
}

/// How packets reach the sorry server.
fn service_method(server: &Virtual, sorry: &RealServer) -> &'static str {
    let own = sorry.forwarding.or(server.forwarding.map(|(forwarding, _)| forwarding));
    own.unwrap_or(Forwarding::Nat).name()
}

fn persistence(server: &Virtual, port: Option<u16>, outcomes: &mut Outcomes) -> Persistence {
    let mut found = Persistence::default();
    if let Some((name, origin)) = &server.engine {
        found.engine = Engine::ALL.into_iter().find(|engine| engine.name() == name);
        if found.engine.is_none() {
            outcomes.unsupported(*origin, format!("unknown persistence engine `{name}`"));
        }
    }
    match server.netmask {
        Some((Netmask::V4(bits), _)) => found.netmask = bits.into(),
        Some((Netmask::V6(prefix), _)) => found.prefix = prefix,
        None => {}
    }
    found.timeout = server.persistence.unwrap_or_default();
    if found.timeout.is_zero() && port == Some(0) {
        outcomes.changed(
            server.origin,
            "a service on all ports needs persistence: using keepalived's default of 360 s",
        );
        found.timeout = PERSISTENCE;
    }
    if found.timeout.is_zero() && server.netmask.is_some() && server.persistence.is_none() {
        found.timeout = PERSISTENCE;
    }
    if found.timeout.is_zero() {
        // Nothing rests on persistence that is off.
        if let Some((_, origin)) = server.netmask {
            outcomes.changed(origin, "skipped: it has no effect while persistence is off");
        }
        if let Some((_, origin)) = &server.engine {
            outcomes.changed(*origin, "skipped: it has no effect while persistence is off");
        }
        return Persistence::default();
    }
    found
}

fn real_server(
    real: &Real,
    port: Option<u16>,
    service: &Service,
    outcomes: &mut Outcomes,
) -> RealServer {
    let own = real.forwarding.map(|(forwarding, _)| forwarding);
    let forwarding = own.unwrap_or(service.forwarding);
    let mut chosen = real.port.or(port).unwrap_or_default();
    if let Some(port) = port.filter(|port| forwarding.keeps_ports() && *port != chosen) {
        outcomes.changed(
            real.origin,
            format!("only NAT translates ports: packets reach the real server on port {port}, so that port is used"),
        );
        chosen = port;
    }
    RealServer {
        address: real.address,
        port: chosen,
        weight: real.weight,
        upper_threshold: real.upper.unwrap_or_default(),
        lower_threshold: real.lower.unwrap_or_default(),
        forwarding: own.filter(|own| *own != service.forwarding),
    }
}

/// What a pool does for all its real servers if one of them wants it.
fn wanted(wish: &InheritedFlag, pool: &Pool, outcomes: &mut Outcomes) -> bool {
    for origin in &wish.origins {
        if pool.checks.is_empty() {
            outcomes.set(
                *origin,
                Outcome::Idle,
                "no real server has a health check that this applies to",
            );
        } else if !wish.everywhere {
            outcomes.differs(
                *origin,
                "`alpha` and `inhibit_on_failure` apply to every real server of a pool",
            );
        }
    }
    !wish.origins.is_empty() && !pool.checks.is_empty()
}

/// The checks of a pool. One that not all its real servers have names those that do.
fn checks(
    server: &Virtual,
    real_servers: &[RealServer],
    outcomes: &mut Outcomes,
) -> Vec<model::Check> {
    let mut chosen: Vec<model::Check> = Vec::new();
    let mut places: BTreeMap<model::Check, usize> = BTreeMap::new();
    for (real, made) in server.reals.iter().zip(real_servers) {
        let portless = made.port == 0;
        let mut own: Vec<model::Check> = Vec::new();
        for check in &real.checks {
            let Some(made) = translate_check(check, real, made, outcomes) else { continue };
            if made.kind.has_port() && made.port.is_none() && portless {
                outcomes.unsupported(
                    check.origin,
                    "a health check needs a port (connect_port): skipped",
                );
            } else if own.contains(&made) {
                outcomes.set(check.origin, Outcome::Idle, "duplicate of another health check");
            } else if own.len() == MOST_CHECKS {
                let why = format!("a real server has at most {MOST_CHECKS} health checks: skipped");
                outcomes.unsupported(check.origin, why);
            } else {
                own.push(made);
            }
        }
        for check in own {
            let place = *places.entry(check.clone()).or_insert(chosen.len());
            if place == chosen.len() {
                chosen.push(check);
            }
            chosen[place].only.push(made.socket_addr());
        }
    }
    for check in chosen.iter_mut().filter(|check| check.only.len() == real_servers.len()) {
        check.only.clear();
    }
    chosen
}

/// `None`: a document cannot have such a check, which is then said.
fn translate_check(
    check: &Check,
    real: &Real,
    made: &RealServer,
    outcomes: &mut Outcomes,
) -> Option<model::Check> {
    let mut settings = check.settings.clone();
    for (what, span, range) in [
        ("delay_loop", &mut settings.interval, limits::INTERVAL),
        ("connect_timeout", &mut settings.timeout, limits::TIMEOUT),
        ("delay_before_retry", &mut settings.delay_before_retry, limits::RETRY_DELAY),
    ] {
        let fits = (*span).clamp(*range.start(), *range.end());
        if fits != *span {
            let [had, fits] = [*span, fits].map(text::duration);
            outcomes.changed(check.origin, format!("{what} {had} was changed to {fits}"));
        }
        *span = fits;
    }
    let most = u32::try_from(*limits::RETRIES.end()).unwrap_or(u32::MAX);
    if settings.retries > most {
        outcomes.changed(check.origin, format!("retry {} was limited to {most}", settings.retries));
        settings.retries = most;
    }
    // A port that is not said is the real server's as keepalived knows it, which need not be where packets reach it.
    let port = settings.port.or(real.port).filter(|port| *port != made.port);
    settings.port = port.filter(|_| settings.kind.has_port());
    // keepalived adds no port to `virtualhost`.
    let usual = if settings.kind.is_encrypted() { 443 } else { 80 };
    if let (Some(host), Some(page)) = (&settings.host, &mut settings.page)
        && settings.port.unwrap_or(made.port) != usual
    {
        page.headers
            .push(Header { name: "Host".to_owned(), value: HeaderValue::Text(host.clone()) });
    }
    let pool = Pool { checks: vec![settings.clone()], ..Pool::new("", vec![]) };
    let faults = faults(&Document { pools: vec![pool], ..Document::default() });
    let own = faults.iter().find_map(|it| Some((it.path.strip_prefix("pools[0].check.")?, it)));
    if let Some((key, fault)) = own {
        outcomes.wrong(check.origin, format!("skipped: `{key}`: {}", fault.message));
        return None;
    }
    Some(settings)
}

/// What the directors say about IPVS as a whole.
pub(super) fn fleet(directors: &[Director], places: &Places, outcomes: &mut Outcomes) -> Fleet {
    let mut fleet = Fleet::default();
    let mut timeouts = directors.iter().filter_map(|director| director.timeouts);
    if let Some(first) = timeouts.next() {
        let span = |seconds: Option<u32>| {
            seconds.filter(|seconds| *seconds > 0).map(|it| Duration::from_secs(it.into()))
        };
        fleet.ipvs.timeouts = model::Timeouts {
            tcp: span(first.tcp),
            tcp_fin: span(first.tcp_fin),
            udp: span(first.udp),
        };
        let limit = &limits::IPVS_TIMEOUT;
        for span in [
            &mut fleet.ipvs.timeouts.tcp,
            &mut fleet.ipvs.timeouts.tcp_fin,
            &mut fleet.ipvs.timeouts.udp,
        ] {
            if let Some(long) = span.filter(|span| !limit.contains(span)) {
                let (long, most) = (text::duration(long), text::duration(*limit.end()));
                outcomes.changed(first.origin, format!("{long} was limited to {most}"));
                *span = Some(*limit.end());
            }
        }
        for other in timeouts {
            if (other.tcp, other.tcp_fin, other.udp) != (first.tcp, first.tcp_fin, first.udp) {
                let first = places.name(first.origin);
                outcomes.changed(
                    other.origin,
                    format!("these timeouts differ from those at {first}; using the latter"),
                );
            }
        }
    }
    // What the first one says of mail, and where.
    let mut mailed: Option<(Option<model::Mail>, usize)> = None;
    for director in directors {
        let mut mail = director.letters.mail(outcomes);
        let Some(origin) = director.letters.origin() else { continue };
        let Some((first, there)) = &mailed else {
            mailed = Some((mail, origin));
            continue;
        };
        if let (Some(mail), Some(first)) = (&mut mail, first) {
            // Each director may have an address of its own to send from.
            mail.from.clone_from(&first.from);
            mail.helo.clone_from(&first.helo);
        }
        if mail != *first {
            let first = places.name(*there);
            outcomes.changed(
                origin,
                format!("the mail settings differ from those at {first}, which are used"),
            );
        }
    }
    fleet.notifications.mail = mailed.and_then(|(mail, _)| mail);
    let mut syncs = directors
        .iter()
        .filter_map(|director| Some((director.sync.as_ref()?, director.instances.first())));
    if let Some((first, instance)) = syncs.next() {
        let id =
            first.id.or(instance.map(|instance| instance.vrrp.vrid.into())).unwrap_or_default();
        let made = model::Sync {
            interface: first.interface.clone(),
            id: u8::try_from(id).unwrap_or_else(|_| {
                outcomes
                    .changed(first.origin, format!("id {id} was changed to 0: expected 0 to 255"));
                0
            }),
            group: first.group.filter(IpAddr::is_multicast).unwrap_or(model::Sync::GROUP),
            port: first.port.filter(|port| *port > 0).unwrap_or(model::Sync::PORT),
            ttl: first.ttl.filter(|ttl| *ttl > 0).unwrap_or(1),
            maxlen: first
                .max_length
                .and_then(|length| u16::try_from(length).ok())
                .filter(|length| limits::SYNC_MAXLEN.contains(&(*length).into())),
        };
        fleet.ipvs.sync = Some(made);
        for (other, _) in syncs {
            if (&other.interface, other.id) != (&first.interface, first.id) {
                let first = places.name(first.origin);
                outcomes.changed(
                    other.origin,
                    format!("these timeouts differ from those at {first}; using the latter"),
                );
            }
        }
    }
    fleet
}
