//! What people are told by mail, so that a tired one can read it on a phone: first whether the services still run, then what happened.
//!
//! *In*: events that are told together, and the state as it is now. *Out*: a subject and a text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;

use crate::events::{Event, Kind};
use crate::kernel_planner::{ServiceView, explain};
use crate::model::text;
use crate::service_health::{Facts, Holding, Level, Reason};
use crate::state::State;

/// Things that a subject names at most.
const HEADLINES: usize = 3;
/// Lines about what happened, and real servers in one of them.
const LINES: usize = 100;
const NAMED: usize = 100;
/// Lines about services.
const SERVICES: usize = 20;

/// A message without its envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailText {
    /// One line.
    pub subject: String,
    /// Lines that end with `\n`.
    pub text: String,
}

/// A letter about these events, of which there is at least one. `lost`: how many came before them and are no longer kept.
#[must_use]
pub fn letter(state: &State, facts: &Facts, events: &[&Event], lost: u64) -> MailText {
    let views = explain(state);
    let headlines = headlines(state, facts, &views, events);
    let subject = format!("{}: {}", state.fleet(), headlines.join(", "));
    let mut text = standing(state, facts, &views);
    if !text.is_empty() {
        text.push('\n');
    }
    text += "What happened:\n";
    if lost > 0 {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{lost} earlier events are no longer kept, and are missing from this message"
        );
    }
    text += &told(events);
    text += "\nRun `lvsctl status` for details.\n";
    MailText { subject, text }
}

/// The worst first.
fn headlines(
    state: &State,
    facts: &Facts,
    views: &[ServiceView],
    events: &[&Event],
) -> Vec<String> {
    // How each thing was at the end.
    let mut servers: BTreeMap<[&str; 3], bool> = BTreeMap::new();
    let mut nodes: BTreeMap<&str, bool> = BTreeMap::new();
    let (mut pools, mut rest) = (BTreeSet::new(), BTreeSet::new());
    let mut holder = None;
    let mut routes = BTreeMap::new();
    for event in events {
        let server = [event.pool.as_str(), &event.real_server, &event.node];
        match event.kind {
            Kind::VipsMoved => holder = Some(format!("VIPs on {}", event.node)),
            Kind::VipsLost => holder = Some("no director holds the VIPs".to_owned()),
            Kind::RealServerDown => _ = servers.insert(server, false),
            Kind::RealServerUp => _ = servers.insert(server, true),
            Kind::NodeLost => _ = nodes.insert(&event.node, false),
            Kind::NodeBack => _ = nodes.insert(&event.node, true),
            Kind::PoolShort | Kind::PoolBack => _ = pools.insert(event.pool.as_str()),
            Kind::Drained => _ = rest.insert(format!("{} drained", event.real_server)),
            Kind::Undrained => _ = rest.insert(format!("{} back in service", event.real_server)),
            Kind::DriftRepaired => _ = rest.insert(format!("drift reverted on {}", event.node)),
            Kind::CertificateEnds => {
                _ = rest.insert(format!("certificate expiring on {}", event.node));
            }
            Kind::OnTrial => _ = rest.insert("a change awaits confirmation".to_owned()),
            Kind::Confirmed => _ = rest.insert("a change confirmed".to_owned()),
            Kind::TakenBack => _ = rest.insert("a change was ROLLED BACK".to_owned()),
            Kind::NoQuorum => _ = rest.insert("quorum was lost".to_owned()),
            Kind::SourceFailed => {
                _ = rest.insert(format!("discovery for {} is failing", event.pool));
            }
            Kind::SourceBack => {
                _ = rest.insert(format!("discovery for {} recovered", event.pool));
            }
            Kind::PublishingFailed => _ = rest.insert("publishing is failing".to_owned()),
            Kind::PublishingBack => _ = rest.insert("publishing recovered".to_owned()),
            Kind::NotificationFailed => _ = rest.insert("notifications are failing".to_owned()),
            Kind::NotificationBack => _ = rest.insert("notifications recovered".to_owned()),
            Kind::RouteReady => _ = routes.insert((&event.node, &event.target), "is ready"),
            Kind::RouteSpare => _ = routes.insert((&event.node, &event.target), "is spare"),
            Kind::RouteWithdrawn => _ = routes.insert((&event.node, &event.target), "is withdrawn"),
            Kind::StateDiverged => _ = rest.insert(format!("{} has DIVERGED", event.node)),
            Kind::PathFailed => {
                _ = rest.insert(format!("the data path of {} FAILS", event.service));
            }
            Kind::PathRecovered => {
                _ = rest.insert(format!("the data path of {} has recovered", event.service));
            }
            Kind::TrackingFailed => _ = rest.insert(format!("tracking FAILS on {}", event.node)),
            Kind::TrackingRecovered => {
                rest.insert(format!("tracking passes on {}", event.node));
            }
            Kind::StateRepaired => _ = rest.insert(format!("{} was repaired", event.node)),
            Kind::LocalChangeDropped => _ = rest.insert("a local change was dropped".to_owned()),
            Kind::DirectorsDisagree => {
                rest.insert("directors disagree on health check results".to_owned());
            }
            Kind::DirectorsAgree => {
                rest.insert("directors agree on health check results again".to_owned());
            }
        }
    }
    rest.extend(routes.into_iter().map(|((node, _), state)| format!("director {node} {state}")));
    let services = state.document().services.iter();
    let touched: BTreeSet<&str> = services
        .filter(|service| pools.contains(service.pool.as_str()))
        .map(|service| service.name.as_str())
        .collect();
    let touched = |view: &&ServiceView| touched.contains(view.name.as_str());
    let (down, up): (Vec<&ServiceView>, Vec<&ServiceView>) =
        views.iter().filter(touched).partition(|view| facts.verdict(view).level() == Level::Down);
    let (spared, down): (Vec<&ServiceView>, Vec<&ServiceView>) =
        down.into_iter().partition(|view| !facts.verdict(view).is_outage());
    let service = |views: Vec<&ServiceView>, one: &str, many: &str| match views.as_slice() {
        [] => None,
        [view] => Some(format!("service {} {one}", view.name)),
        views => Some(format!("{} services {many}", views.len())),
    };
    let server = |up: bool, how: &str| {
        let mut those = servers.iter().filter(|(_, is_up)| **is_up == up).map(|(name, _)| name);
        match (those.next(), those.count()) {
            (None, _) => None,
            (Some([_, "", node]), 0) => Some(format!("real server {node} {how}")),
            (Some([_, at, _]), 0) => Some(format!("real server {at} {how}")),
            (Some(_), more) => Some(format!("{} real servers {how}", more + 1)),
        }
    };
    let node = |back: bool, how: &str| {
        let mut those = nodes.iter().filter(|(_, is_back)| **is_back == back).map(|(name, _)| name);
        match (those.next(), those.count()) {
            (None, _) => None,
            (Some(name), 0) => Some(format!("node {name} {how}")),
            (Some(_), more) => Some(format!("{} nodes {how}", more + 1)),
        }
    };
    let parts = [
        service(down, "is DOWN", "are DOWN"),
        service(spared, "is on its sorry pool", "are on their sorry pools"),
        holder,
        server(false, "down"),
        node(false, "lost"),
        service(up, "has recovered", "have recovered"),
        server(true, "up again"),
        node(true, "back"),
    ];
    parts.into_iter().flatten().chain(rest).take(HEADLINES).collect()
}

/// Whether the services run.
fn standing(state: &State, facts: &Facts, views: &[ServiceView]) -> String {
    let known = state.events().reported_state();
    let mut lines = Vec::new();
    let held = state.document().held().next().is_some();
    let unheld = facts.holding == Holding::Nobody;
    if unheld && held {
        let which = if facts.routed.is_empty() { "all" } else { "their" };
        lines.push(format!("No director holds the VIPs: {which} services are unreachable."));
    } else if !known.holder.is_empty() && held {
        lines.push(format!("{} holds the VIPs.", known.holder));
    }
    let mut services: Vec<(u8, String)> = Vec::new();
    for view in views.iter().filter(|view| !unheld || facts.routed.contains_key(&view.vip)) {
        let (name, ready, total) = (&view.name, view.ready(), view.real_servers.len());
        services.push(match facts.verdict(view).0.first() {
            Some(Reason::Sorry { pool, .. }) => {
                (1, format!("Service {name} is on its sorry pool {pool}."))
            }
            Some(it) if it.level() == Level::Down => (0, format!("Service {name} is DOWN: {it}.")),
            Some(it) if it.level() == Level::Unknown => {
                (1, format!("Service {name} may be down: {it}."))
            }
            Some(_) | None if ready < total => {
                (2, format!("Service {name} is served by {ready} of {total} real servers."))
            }
            Some(it) => (2, format!("Service {name} is up, but {it}.")),
            None => (3, format!("Service {name} is up.")),
        });
    }
    services.sort_by_key(|(well, _)| *well);
    let more = services.len().saturating_sub(SERVICES);
    let worst = services.get(SERVICES).map(|(well, _)| *well);
    lines.extend(services.into_iter().take(SERVICES).map(|(_, line)| line));
    match worst {
        None => {}
        Some(3) => lines.push(format!("{more} more services are up.")),
        Some(_) => lines.push(format!("{more} more services.")),
    }
    let silent: Vec<&str> = known
        .silent
        .iter()
        .filter_map(|id| state.member(*id))
        .map(|member| member.name.as_str())
        .collect();
    if !silent.is_empty() {
        lines.push(format!("Unreachable: {}.", silent.join(", ")));
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

/// What happened, with the time of each thing. Real servers that failed alike share a line.
fn told(events: &[&Event]) -> String {
    let mut lines: Vec<(u64, String, Vec<&str>)> = Vec::new();
    let mut alike: BTreeMap<(Kind, &str, &str), usize> = BTreeMap::new();
    for event in events {
        let reason = bare(&event.reason, &event.real_server);
        let server = matches!(event.kind, Kind::RealServerDown | Kind::RealServerUp);
        if server && !event.pool.is_empty() {
            let key = (event.kind, event.pool.as_str(), reason);
            if let Some(line) = alike.get(&key).and_then(|&place| lines.get_mut(place)) {
                line.2.push(&event.real_server);
                continue;
            }
            alike.insert(key, lines.len());
        }
        let shown = Event { reason: reason.to_owned(), ..(**event).clone() };
        lines.push((event.unix_ms, shown.to_string(), vec![&event.real_server]));
    }
    let mut text = String::new();
    let mut day = String::new();
    let more = lines.len().saturating_sub(LINES);
    for (unix_ms, line, servers) in lines.into_iter().take(LINES) {
        let time = text::time(unix_ms);
        let (date, time) = time.split_once('T').unwrap_or((&time, ""));
        if date != day {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{date}, UTC");
            date.clone_into(&mut day);
        }
        let _ = match servers.as_slice() {
            [] | [_] => writeln!(text, "{} {line}", time.trim_end_matches('Z')),
            [first, ..] => {
                let all = line.replacen(&format!("real server {first}"), &many(servers.len()), 1);
                let all = all.replacen(" is ", " are ", 1);
                let named = servers.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
                let rest = match servers.len().saturating_sub(NAMED) {
                    0 => String::new(),
                    rest => format!(" and {rest} more"),
                };
                writeln!(text, "{} {all}\n  {named}{rest}", time.trim_end_matches('Z'))
            }
        };
    }
    if more > 0 {
        let _ = writeln!(text, "and {more} more: lvsctl events -n 0 lists them");
    }
    text
}

/// A check's fault without where it asked, if it says so: that is in the line already, and different for each real server.
fn bare<'a>(reason: &'a str, real_server: &str) -> &'a str {
    let address = real_server.parse::<SocketAddr>().map(|at| at.ip().to_string());
    let Ok(address) = address else { return reason };
    let Some((_, rest)) = reason.split_once(&address) else { return reason };
    // What is left of the port.
    rest.split_once(' ').map_or(reason, |(_, rest)| rest)
}

fn many(count: usize) -> String {
    format!("{count} real servers")
}

// Names of earlier releases.
#[doc(hidden)]
pub use MailText as Letter;

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;
    use crate::command::{Apply, Candidate, Command, HealthChange};
    use crate::events::Fact;
    use crate::model::{
        Check, CheckKind, Document, Fleet, NodeId, Pool, RealServer, Role, Service, Sorry, Vip,
    };

    /// Two directors, and a service each on pools `web`, of so many real servers, and `api`, of one with a spare.
    fn fleet(servers: u8) -> State {
        let candidate = |name: &str, last: u8| {
            let address = IpAddr::from([192, 0, 2, last]);
            let [grpc, lease] = [7400, 7401].map(|port| (address, port).into());
            let (roles, addresses) = ([Role::Director].into(), vec![address]);
            Candidate { name: name.into(), roles, addresses, grpc, lease }
        };
        let at = |last, port| RealServer::new(IpAddr::from([10, 0, 0, last]), port, 1);
        let checked = |name: &str, servers| Pool {
            checks: vec![Check::new(CheckKind::Tcp)],
            ..Pool::new(name, servers)
        };
        let api = Pool { sorry: Some(Sorry::new("spare")), ..checked("api", vec![at(200, 81)]) };
        let document = Document {
            fleet: Fleet { name: "blue".into(), ..Fleet::default() },
            vips: vec![Vip::new("web", "eth0", 51, vec![IpAddr::from([192, 0, 2, 100])])],
            pools: vec![
                checked("web", (1..=servers).map(|last| at(last, 80)).collect()),
                api,
                Pool::new("spare", vec![at(201, 81)]),
            ],
            services: vec![
                Service::new("web", "web", 80, "web"),
                Service::new("api", "web", 81, "api"),
            ],
        };
        let (author, message) = (String::new(), String::new());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        let mut state = State::init("blue", candidate("lvs-1", 1));
        let held = Fact::Holds { node: NodeId(1), why: String::new() };
        for command in [
            Command::Admit(candidate("lvs-2", 2)),
            Command::Apply(apply),
            Command::Seen(vec![held]),
        ] {
            state.apply(state.applied() + 1, command);
        }
        state
    }

    /// What is told of these commands, ten seconds apart.
    fn told(state: &mut State, commands: Vec<Command>) -> String {
        let before = state.events().reported_state().last;
        for (step, command) in (0..).zip(commands) {
            state.apply_at(state.applied() + 1, 1_709_251_190_000 + step * 10_000, command);
        }
        let events: Vec<&Event> = state.events().after(before).collect();
        let MailText { subject, text } = letter(state, &Facts::recorded(state), &events, 0);
        format!("{subject}\n\n{text}")
    }

    /// As checks say it, with where they asked.
    fn health(pool: &str, last: impl IntoIterator<Item = u8>, fault: Option<&str>) -> Command {
        let port = if pool == "api" { 81 } else { 80 };
        let change = |last| HealthChange {
            pool: pool.into(),
            real_server: (IpAddr::from([10, 0, 0, last]), port).into(),
            fault: fault.map(|fault| format!("connecting to 10.0.0.{last}:{port}: {fault}").into()),
        };
        Command::Health(last.into_iter().map(change).collect())
    }

    #[test]
    fn a_failover_is_told_with_what_it_means() {
        let why = "lvs-1 is unreachable".to_owned();
        let moved = Fact::Holds { node: NodeId(2), why };
        let commands =
            vec![Command::Seen(vec![moved]), Command::Seen(vec![Fact::Silent(NodeId(1))])];
        insta::assert_snapshot!(told(&mut fleet(2), commands), @r"
        blue: VIPs on lvs-2, node lvs-1 lost

        lvs-2 holds the VIPs.
        Service web is up.
        Service api is up.
        Unreachable: lvs-1.

        What happened:
        2024-02-29, UTC
        23:59:50 the VIPs moved from lvs-1 to lvs-2: lvs-1 is unreachable
        2024-03-01, UTC
        00:00:00 node lvs-1 is unreachable

        Run `lvsctl status` for details.
        ");
    }

    #[test]
    fn a_failed_rack_is_one_line_and_a_list() {
        let mut state = fleet(5);
        let failed = health("web", 1..=4, Some("no response within 3s"));
        insta::assert_snapshot!(told(&mut state, vec![failed]), @r"
        blue: 4 real servers down

        lvs-1 holds the VIPs.
        Service web is served by 1 of 5 real servers.
        Service api is up.

        What happened:
        2024-02-29, UTC
        23:59:50 4 real servers of pool web are down: no response within 3s
          10.0.0.1:80, 10.0.0.2:80, 10.0.0.3:80, 10.0.0.4:80

        Run `lvsctl status` for details.
        ");
        let last = health("web", [5], Some("Connection refused"));
        let spare = health("api", [200], Some("Connection refused"));
        insta::assert_snapshot!(told(&mut state, vec![last, spare]), @r"
        blue: service web is DOWN, service api is on its sorry pool, 2 real servers down

        lvs-1 holds the VIPs.
        Service web is DOWN: no real server gets traffic.
        Service api is on its sorry pool spare.

        What happened:
        2024-02-29, UTC
        23:59:50 real server 10.0.0.5:80 of pool web is down: Connection refused
        23:59:50 pool web is below its quorum: no real server accepts new connections
        2024-03-01, UTC
        00:00:00 real server 10.0.0.200:81 of pool api is down: Connection refused
        00:00:00 pool api is below its quorum: no real server accepts new connections; using sorry pool spare

        Run `lvsctl status` for details.
        ");
        let back = vec![health("web", 1..=5, None), health("api", [200], None)];
        insta::assert_snapshot!(told(&mut state, back), @r"
        blue: 2 services have recovered, 6 real servers up again

        lvs-1 holds the VIPs.
        Service web is up.
        Service api is up.

        What happened:
        2024-02-29, UTC
        23:59:50 5 real servers of pool web are up
          10.0.0.1:80, 10.0.0.2:80, 10.0.0.3:80, 10.0.0.4:80, 10.0.0.5:80
        23:59:50 pool web has recovered
        2024-03-01, UTC
        00:00:00 real server 10.0.0.200:81 of pool api is up
        00:00:00 pool api has recovered

        Run `lvsctl status` for details.
        ");
    }
}
