//! Composes the subject and body of a notification from a batch of events and the current state.
//!
//! The text is meant to be skimmed on a phone: service status comes first, then the events.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;

use super::missing_holder;
use crate::events::{Event, Kind};
use crate::kernel_target::{ServiceView, explain};
use crate::model::SetName;
use crate::model::text;
use crate::script_output::without_script_output;
use crate::state::State;
use crate::verdict::service_health::{Facts, Holding, Level, Reason};

/// Maximum number of items in the subject.
const MAX_HEADLINES: usize = 3;
const MAX_EVENT_LINES: usize = 100;
const MAX_SERVERS_PER_LINE: usize = 100;
const MAX_SERVICE_LINES: usize = 20;

/// Subject and body of a notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailText {
    pub subject: String,
    /// The body. Each line ends with `\n`.
    pub text: String,
}

/// Composes the notification for `events`, which must not be empty. `dropped_count` is the number of earlier events
/// that are no longer retained.
#[must_use]
pub fn compose_mail(
    state: &State,
    facts: &Facts,
    events: &[&Event],
    dropped_count: u64,
) -> MailText {
    let views = explain(state);
    let headlines = subject_items(state, facts, &views, events);
    let subject = format!("{}: {}", state.fleet(), headlines.join(", "));
    let mut text = format_status(state, facts, &views);
    if !text.is_empty() {
        text.push('\n');
    }
    text += "What happened:\n";
    if dropped_count > 0 {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{dropped_count} earlier events are no longer kept, and are missing from this message"
        );
    }
    text += &format_events(events);
    text += "\nRun `lvsctl status` for details.\n";
    MailText { subject, text }
}

/// Returns the items of the subject line, most severe first.
fn subject_items(
    state: &State,
    facts: &Facts,
    views: &[ServiceView],
    events: &[&Event],
) -> Vec<String> {
    // Track the final state of each real server, node and route.
    let mut servers: BTreeMap<[&str; 3], bool> = BTreeMap::new();
    let mut nodes: BTreeMap<&str, bool> = BTreeMap::new();
    let (mut pools, mut other_headlines) = (BTreeSet::new(), BTreeSet::new());
    let mut holders = BTreeMap::new();
    let mut routes = BTreeMap::new();
    let mut add_headline = |headline: String| _ = other_headlines.insert(headline);
    for event in events {
        let Event { node, pool, real_server, service, target, .. } = event;
        if let Some(removal) = event.describe_removal() {
            add_headline(removal);
            continue;
        }
        let server = [pool.as_str(), real_server, node];
        match event.kind {
            Kind::VipsMoved | Kind::VipsLost => _ = holders.insert(event.holder_set(), *event),
            Kind::RealServerDown => _ = servers.insert(server, false),
            Kind::RealServerUp => _ = servers.insert(server, true),
            Kind::RealServerSuspect
            | Kind::RealServerCleared
            | Kind::ServersChanged
            | Kind::NodeForgotten => {}
            Kind::NodeLost => _ = nodes.insert(node, false),
            Kind::NodeBack => _ = nodes.insert(node, true),
            Kind::NodeReplaced => {
                nodes.remove(node.as_str());
                add_headline(format!("{node} was replaced"));
            }
            Kind::PoolShort | Kind::PoolBack => _ = pools.insert(pool.as_str()),
            Kind::Drained => add_headline(format!("{real_server} drained")),
            Kind::Undrained => add_headline(format!("{real_server} back in service")),
            Kind::DirectorDrained => add_headline(format!("{node} drained")),
            Kind::DirectorUndrained => add_headline(format!("{node} back in service")),
            Kind::TrialVipMoved => {
                let server = if node.is_empty() { "NOBODY" } else { node };
                add_headline(format!("{server} serves VIPs on trial"));
            }
            Kind::HolderMissing | Kind::HolderMissingEnded => {
                add_headline(missing_holder::headline(event));
            }
            Kind::DriftRepaired => add_headline(format!("drift reverted on {node}")),
            Kind::CertificateEnds => add_headline(format!("certificate expiring on {node}")),
            Kind::Pending => add_headline("a change awaits confirmation".to_owned()),
            Kind::Confirmed => add_headline("a change confirmed".to_owned()),
            Kind::TakenBack => add_headline("a change was ROLLED BACK".to_owned()),
            Kind::NoQuorum => add_headline("quorum was lost".to_owned()),
            Kind::SourceFailed => add_headline(format!("discovery for {pool} is failing")),
            Kind::SourceBack => add_headline(format!("discovery for {pool} recovered")),
            Kind::PublishingFailed => add_headline("publishing is failing".to_owned()),
            Kind::PublishingBack => add_headline("publishing recovered".to_owned()),
            Kind::NotificationFailed => add_headline("notifications are failing".to_owned()),
            Kind::NotificationBack => add_headline("notifications recovered".to_owned()),
            Kind::RouteReady => _ = routes.insert((node, target), "is ready"),
            Kind::RouteSpare => _ = routes.insert((node, target), "is spare"),
            Kind::RouteWithdrawn => _ = routes.insert((node, target), "is withdrawn"),
            Kind::StateDiverged => add_headline(format!("{node} has DIVERGED")),
            Kind::AddressConflict => add_headline(format!("address CONFLICT in {target}")),
            Kind::AddressConflictEnded => {
                add_headline(format!("the conflict in {target} has ended"));
            }
            Kind::PathFailed => add_headline(format!("the data path of {service} FAILS")),
            Kind::PathRecovered => {
                add_headline(format!("the data path of {service} has recovered"));
            }
            Kind::TrackingFailed => add_headline(format!("tracking FAILS on {node}")),
            Kind::TrackingRecovered => add_headline(format!("tracking passes on {node}")),
            Kind::StateRepaired => add_headline(format!("{node} was repaired")),
            Kind::LocalChangeDropped => add_headline("a local change was dropped".to_owned()),
            Kind::DirectorsDisagree => {
                add_headline("directors disagree on health check results".to_owned());
            }
            Kind::DirectorsAgree => {
                add_headline("directors agree on health check results again".to_owned());
            }
        }
    }
    other_headlines
        .extend(routes.into_iter().map(|((node, _), state)| format!("director {node} {state}")));
    let services = state.document().services.iter();
    let affected: BTreeSet<&str> = services
        .filter(|service| pools.contains(service.pool.as_str()))
        .map(|service| service.name.as_str())
        .collect();
    let affected = |view: &&ServiceView| affected.contains(view.name.as_str());
    let (down, up): (Vec<&ServiceView>, Vec<&ServiceView>) =
        views.iter().filter(affected).partition(|view| facts.verdict(view).level() == Level::Down);
    let (on_sorry_pool, down): (Vec<&ServiceView>, Vec<&ServiceView>) =
        down.into_iter().partition(|view| !facts.verdict(view).is_outage());
    let service = |views: Vec<&ServiceView>, singular: &str, plural: &str| match views.as_slice() {
        [] => None,
        [view] => Some(format!("service {} {singular}", view.name)),
        views => Some(format!("{} services {plural}", views.len())),
    };
    let server = |up: bool, state_text: &str| {
        let mut matching = servers.iter().filter(|(_, is_up)| **is_up == up).map(|(name, _)| name);
        match (matching.next(), matching.count()) {
            (None, _) => None,
            (Some([_, "", node]), 0) => Some(format!("real server {node} {state_text}")),
            (Some([_, address, _]), 0) => Some(format!("real server {address} {state_text}")),
            (Some(_), more) => Some(format!("{} real servers {state_text}", more + 1)),
        }
    };
    let node = |back: bool, state_text: &str| {
        let mut matching =
            nodes.iter().filter(|(_, is_back)| **is_back == back).map(|(name, _)| name);
        match (matching.next(), matching.count()) {
            (None, _) => None,
            (Some(name), 0) => Some(format!("node {name} {state_text}")),
            (Some(_), more) => Some(format!("{} nodes {state_text}", more + 1)),
        }
    };
    let outages = [
        service(down, "is DOWN", "are DOWN"),
        service(on_sorry_pool, "is on its sorry pool", "are on their sorry pools"),
    ];
    let mut holders: Vec<&Event> = holders.into_values().collect();
    holders.sort_by_key(|event| event.kind != Kind::VipsLost);
    let parts = [
        server(false, "down"),
        node(false, "lost"),
        service(up, "has recovered", "have recovered"),
        server(true, "up again"),
        node(true, "back"),
    ];
    let items = outages.into_iter().flatten().chain(holders.into_iter().map(holder_headline));
    items.chain(parts.into_iter().flatten()).chain(other_headlines).take(MAX_HEADLINES).collect()
}

fn holder_headline(event: &Event) -> String {
    match (event.kind == Kind::VipsMoved, event.failover_set.as_str()) {
        (true, "") => format!("VIPs on {}", event.node),
        (true, set) => format!("set {set} on {}", event.node),
        (false, _) => Event { reason: String::new(), ..event.clone() }.to_string(),
    }
}

/// Returns one line about the holder of each failover set.
fn holder_lines(state: &State, facts: &Facts) -> Vec<String> {
    let (document, known) = (state.document(), state.events().reported_state());
    let line = |set: &SetName| {
        let (vips, services) = if document.has_named_sets() {
            (format!("failover set {set}"), "its")
        } else {
            ("the VIPs".to_owned(), if facts.routed.is_empty() { "all" } else { "their" })
        };
        match facts.holding_of(&document.groups_in(set).next()?.name) {
            Holding::Nobody => {
                Some(format!("No director holds {vips}: {services} services are unreachable."))
            }
            Holding::Unknown => Some(format!("No reachable director holds {vips}.")),
            Holding::Foreign => Some(format!("Another VRRP router has {vips}.")),
            Holding::By(_) => {
                let holder = known.last_holder(set);
                (!holder.is_empty()).then(|| format!("{holder} holds {vips}."))
            }
        }
    };
    document.failover_sets().into_iter().filter_map(line).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ServiceRank {
    Down,
    SorryOrUnknown,
    Degraded,
    Up,
}

/// Formats the current status: the holder, each service, and unreachable nodes.
fn format_status(state: &State, facts: &Facts, views: &[ServiceView]) -> String {
    let known = state.events().reported_state();
    let mut lines = holder_lines(state, facts);
    let mut services: Vec<(ServiceRank, String)> = Vec::new();
    for view in views.iter().filter(|view| facts.of_group(&view.vip) != Some(Reason::NoHolder)) {
        let (name, ready, total) = (&view.name, view.ready(), view.real_servers.len());
        services.push(match facts.verdict(view).0.first() {
            Some(Reason::Sorry { pool, .. }) => (
                ServiceRank::SorryOrUnknown,
                format!("Service {name} is on its sorry pool {pool}."),
            ),
            Some(it) if it.level() == Level::Down => {
                (ServiceRank::Down, format!("Service {name} is DOWN: {it}."))
            }
            Some(it) if it.level() == Level::Unknown => {
                (ServiceRank::SorryOrUnknown, format!("Service {name} may be down: {it}."))
            }
            Some(_) | None if ready < total => (
                ServiceRank::Degraded,
                format!("Service {name} is served by {ready} of {total} real servers."),
            ),
            Some(it) => (ServiceRank::Degraded, format!("Service {name} is up, but {it}.")),
            None => (ServiceRank::Up, format!("Service {name} is up.")),
        });
    }
    services.sort_by_key(|(rank, _)| *rank);
    let more = services.len().saturating_sub(MAX_SERVICE_LINES);
    let worst_omitted = services.get(MAX_SERVICE_LINES).map(|(rank, _)| *rank);
    lines.extend(services.into_iter().take(MAX_SERVICE_LINES).map(|(_, line)| line));
    match worst_omitted {
        None => {}
        Some(ServiceRank::Up) => lines.push(format!("{more} more services are up.")),
        Some(_) => lines.push(format!("{more} more services.")),
    }
    let silent = known.silent.iter().filter_map(|id| state.member(*id));
    let unreachable: Vec<&str> = silent.map(|member| member.name.as_str()).collect();
    if !unreachable.is_empty() {
        lines.push(format!("Unreachable: {}.", unreachable.join(", ")));
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

struct EventLine<'a> {
    event: Event,
    servers: Vec<&'a str>,
}

/// Formats the events with timestamps. Real servers of one pool with the same event and reason share a line.
fn format_events(events: &[&Event]) -> String {
    let mut lines: Vec<EventLine<'_>> = Vec::new();
    let mut line_index_by_key: BTreeMap<(Kind, &str, &str), usize> = BTreeMap::new();
    for event in events {
        let reason = strip_server_address(&event.reason, &event.real_server);
        let is_server_event = matches!(event.kind, Kind::RealServerDown | Kind::RealServerUp);
        if is_server_event && !event.pool.is_empty() {
            let key = (event.kind, event.pool.as_str(), reason);
            if let Some(line) = line_index_by_key.get(&key).and_then(|&index| lines.get_mut(index))
            {
                line.servers.push(&event.real_server);
                continue;
            }
            line_index_by_key.insert(key, lines.len());
        }
        let stripped = Event { reason: reason.to_owned(), ..(**event).clone() };
        lines.push(EventLine { event: stripped, servers: vec![event.real_server.as_str()] });
    }
    let mut text = String::new();
    let mut day = String::new();
    let more = lines.len().saturating_sub(MAX_EVENT_LINES);
    for EventLine { event, servers } in lines.into_iter().take(MAX_EVENT_LINES) {
        let time = text::time(event.unix_ms);
        let (date, time) = time.split_once('T').unwrap_or((&time, ""));
        if date != day {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{date}, UTC");
            date.clone_into(&mut day);
        }
        let _ = match servers.as_slice() {
            [] | [_] => writeln!(text, "{} {event}", time.trim_end_matches('Z')),
            _ => {
                let summary = event.describe(&format!("{} real servers", servers.len()), "are");
                let server_list = text::summarize_after(MAX_SERVERS_PER_LINE, &servers);
                writeln!(text, "{} {summary}\n  {server_list}", time.trim_end_matches('Z'))
            }
        };
    }
    if more > 0 {
        let _ = writeln!(text, "and {more} more: lvsctl events -n 0 lists them");
    }
    text
}

/// Removes the probed address from a health check error, because the line already names it and it differs for each real
/// server.
fn strip_server_address<'a>(reason: &'a str, real_server: &str) -> &'a str {
    let address = real_server.parse::<SocketAddr>().map(|at| at.ip().to_string());
    let Ok(address) = address else { return reason };
    // A script's output can only be removed later if the status before it remains.
    if without_script_output(reason) != reason {
        return reason;
    }
    let Some((_, rest)) = reason.split_once(&address) else { return reason };
    // Skip the port.
    rest.split_once(' ').map_or(reason, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;
    use crate::command::{Apply, Candidate, Command, HealthChange};
    use crate::events::Fact;
    use crate::model::{
        Check, CheckKind, Document, Fleet, NodeId, Pool, RealServer, Role, Service, Sorry, Vip,
    };

    /// Builds two directors and two services: pool `web` has `servers` real servers, and pool `api` has one and a sorry
    /// pool.
    fn fleet_with_two_services(servers: u8) -> State {
        let candidate = |name: &str, last: u8| {
            let address = IpAddr::from([192, 0, 2, last]);
            let [grpc, lease] = [7400, 7401].map(|port| (address, port).into());
            let (roles, addresses) = ([Role::Director].into(), vec![address]);
            Candidate { name: name.into(), roles, addresses, grpc, lease }
        };
        let real_server = |last, port| RealServer::new(IpAddr::from([10, 0, 0, last]), port, 1);
        let checked_pool = |name: &str, servers| Pool {
            checks: vec![Check::new(CheckKind::Tcp)],
            ..Pool::new(name, servers)
        };
        let api = Pool {
            sorry: Some(Sorry::new("spare")),
            ..checked_pool("api", vec![real_server(200, 81)])
        };
        let document = Document {
            fleet: Fleet { name: "blue".into(), ..Fleet::default() },
            vips: vec![Vip::new("web", "eth0", 51, vec![IpAddr::from([192, 0, 2, 100])])],
            pools: vec![
                checked_pool("web", (1..=servers).map(|last| real_server(last, 80)).collect()),
                api,
                Pool::new("spare", vec![real_server(201, 81)]),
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
            Command::Observed(vec![held]),
        ] {
            state.apply(state.applied() + 1, command);
        }
        state
    }

    /// Applies `commands` ten seconds apart and returns the resulting mail.
    fn mail_after_commands(state: &mut State, commands: Vec<Command>) -> String {
        let before = state.events().reported_state().last;
        for (step, command) in (0..).zip(commands) {
            state.apply_at(state.applied() + 1, 1_709_251_190_000 + step * 10_000, command);
        }
        let events: Vec<&Event> = state.events().after(before).collect();
        let MailText { subject, text } = compose_mail(state, &Facts::recorded(state), &events, 0);
        format!("{subject}\n\n{text}")
    }

    /// Builds a health change whose error includes the probed address, as a health check's error does.
    fn health_command(
        pool: &str,
        last_octets: impl IntoIterator<Item = u8>,
        fault: Option<&str>,
    ) -> Command {
        let port = if pool == "api" { 81 } else { 80 };
        let change = |last_octets| HealthChange {
            pool: pool.into(),
            real_server: (IpAddr::from([10, 0, 0, last_octets]), port).into(),
            fault: fault
                .map(|fault| format!("connecting to 10.0.0.{last_octets}:{port}: {fault}").into()),
        };
        Command::Health(last_octets.into_iter().map(change).collect())
    }

    #[test]
    fn failover_mail_shows_service_status_and_cause() {
        let reason = "lvs-1 is unreachable".to_owned();
        let moved = Fact::Holds { node: NodeId(2), why: reason };
        let commands =
            vec![Command::Observed(vec![moved]), Command::Observed(vec![Fact::Silent(NodeId(1))])];
        insta::assert_snapshot!(mail_after_commands(&mut fleet_with_two_services(2), commands), @r"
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
    fn mail_about_a_removed_component_claims_no_recovery() {
        let source = || crate::events::MonitoredComponent::Source("disc".into());
        let mut state = fleet_with_two_services(2);
        let failure = Fact::Fails { partner: source(), why: "refused".into() };
        mail_after_commands(&mut state, vec![Command::Observed(vec![failure])]);
        let removal = Command::Observed(vec![Fact::Removed(source())]);
        let mail = mail_after_commands(&mut state, vec![removal]);
        assert!(mail.starts_with("blue: discovery for pool disc was removed\n"), "{mail}");
    }

    #[test]
    fn mail_names_the_holder_of_each_failover_set() {
        let mut state = fleet_with_two_services(2);
        let (set, mut document) = (SetName::new("api"), Document::clone(state.document()));
        let vip = Vip::new("api", "eth0", 52, vec![IpAddr::from([192, 0, 2, 110])]);
        document.vips.push(Vip { failover_set: set.clone(), ..vip });
        document.services[1].vip = "api".into();
        document.fleet.no_quorum = crate::model::NoQuorum::Auto;
        let (author, message) = (String::new(), String::new());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        let held = Fact::HoldsSet { set: set.clone(), node: NodeId(2), why: String::new() };
        let mail = mail_after_commands(
            &mut state,
            vec![Command::Apply(apply), Command::Observed(vec![held])],
        );
        let start = "blue: set api on lvs-2\n\nlvs-1 holds failover set default.\nlvs-2 holds failover set api.\n";
        assert!(mail.starts_with(start), "{mail}");
        let lost = Command::Observed(vec![Fact::SetUnheld { set, why: "no carrier".into() }]);
        let mail = mail_after_commands(&mut state, vec![lost]);
        let status = "No director holds failover set api: its services are unreachable.\nService web is up.\n\n";
        assert!(mail.contains(status), "{mail}");
    }

    #[test]
    fn real_servers_with_same_failure_share_one_line() {
        let mut state = fleet_with_two_services(5);
        let failed = health_command("web", 1..=4, Some("no response within 3s"));
        insta::assert_snapshot!(mail_after_commands(&mut state, vec![failed]), @r"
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
        let last = health_command("web", [5], Some("Connection refused"));
        let spare = health_command("api", [200], Some("Connection refused"));
        insta::assert_snapshot!(mail_after_commands(&mut state, vec![last, spare]), @r"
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
        let back = vec![health_command("web", 1..=5, None), health_command("api", [200], None)];
        insta::assert_snapshot!(mail_after_commands(&mut state, back), @r"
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

    #[test]
    fn server_address_in_the_output_of_a_script_is_not_stripped() {
        let reason = "`db`: exit status: 1: 192.0.2.3 refuses hunter2";
        assert_eq!(strip_server_address(reason, "192.0.2.3:80"), reason);
    }
}
