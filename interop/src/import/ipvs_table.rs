//! Converts an IPVS table to a draft.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::kernel_diff::{Destination, Method, ServiceKey, ServiceSpec};
use lvsmesh_core::model::{
    Connections, Engine, Fleet, Forwarding, Listen, NoQuorum, Persistence, Pool, RealServer,
    Scheduler, SchedulerFlag, Service,
};

use super::intermediate_model::{Draft, Entry};
use super::statement_results::Outcomes;

/// One IPVS service, with the line numbers of its own rule and of its real servers' rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceRow {
    pub key: ServiceKey,
    pub spec: ServiceSpec,
    pub line_number: usize,
    pub destinations: Vec<(SocketAddr, Destination, usize)>,
}

/// Builds a draft from the supported services, and reports the others.
pub(crate) fn build_draft(rows: &[ServiceRow], outcomes: &mut Outcomes) -> Draft {
    let entries = rows.iter().filter_map(|row| row_to_entry(row, outcomes)).collect();
    // A director with such a table keeps serving when the others fail.
    let mut fleet = Fleet { no_quorum: NoQuorum::Auto, ..Fleet::default() };
    fleet.ipvs.connections = Connections::Auto;
    Draft { fleet, groups: Vec::new(), entries }
}

fn row_to_entry(row: &ServiceRow, outcomes: &mut Outcomes) -> Option<Entry> {
    let ServiceRow { key, spec, line_number, destinations } = row;
    let (address, ipv6, listen) = match *key {
        ServiceKey::Address { protocol, address, port } => {
            (Some(address), address.is_ipv6(), Listen::Port { protocol, port })
        }
        ServiceKey::Mark { ipv6, mark } => (None, ipv6, Listen::Mark { mark, marking: None }),
    };
    let matches_name = |scheduler: &Scheduler| scheduler.name() == spec.scheduler;
    let Some(scheduler) = Scheduler::ALL.into_iter().find(matches_name) else {
        let reason = match spec.scheduler.as_str() {
            "twos" => "lvsmesh does not offer the scheduler `twos`: use wlc".to_owned(),
            other => format!("unknown scheduler `{other}`"),
        };
        skip_service(row, &reason, outcomes);
        return None;
    };
    let engine = Engine::ALL.into_iter().find(|it| spec.engine.as_deref() == Some(it.name()));
    if let (Some(name), None) = (&spec.engine, engine) {
        skip_service(row, &format!("unknown persistence engine `{name}`"), outcomes);
        return None;
    }
    let persistence = if spec.flags & ServiceSpec::PERSISTENT == 0 {
        Persistence::default()
    } else {
        let mut persistence = Persistence {
            timeout: Duration::from_secs(spec.timeout.into()),
            engine,
            ..Persistence::default()
        };
        if ipv6 {
            persistence.prefix = u8::try_from(spec.netmask).unwrap_or(128);
        } else {
            persistence.netmask = spec.netmask.into();
        }
        persistence
    };
    let mut real_servers = Vec::new();
    let mut origins = Vec::new();
    let methods: Vec<Option<Forwarding>> = destinations
        .iter()
        .map(|(_, destination, _)| method_to_forwarding(destination.method))
        .collect();
    let service_forwarding = methods.iter().flatten().next().copied().unwrap_or_default();
    for ((socket_addr, destination, origin), method) in destinations.iter().zip(methods) {
        let Some(method) = method else {
            let reason = format!("unknown forwarding method {}", destination.method);
            outcomes.mark_unsupported(*origin, reason);
            continue;
        };
        real_servers.push(RealServer {
            address: socket_addr.ip(),
            port: socket_addr.port(),
            weight: destination.weight,
            upper_threshold: destination.upper,
            lower_threshold: destination.lower,
            forwarding: (method != service_forwarding).then_some(method),
        });
        origins.push(*origin);
    }
    let flags: BTreeSet<SchedulerFlag> = SchedulerFlag::ALL
        .into_iter()
        .filter(|flag| flag.is_valid_for(scheduler) && spec.flags & flag.bit() != 0)
        .collect();
    let service = Service {
        listen,
        scheduler,
        flags,
        one_packet: spec.flags & ServiceSpec::ONE_PACKET != 0,
        forwarding: service_forwarding,
        persistence,
        ..Service::new("", "", 0, "")
    };
    let pool = Pool::new("", real_servers);
    let (origin, listen) = (*line_number, *line_number);
    Some(Entry { address, ipv6, service, pool, origin, listen, real_servers: origins, sorry: None })
}

fn skip_service(row: &ServiceRow, reason: &str, outcomes: &mut Outcomes) {
    outcomes.mark_unsupported(row.line_number, reason);
    for (_, _, origin) in &row.destinations {
        outcomes.mark_unsupported(*origin, format!("its service was skipped: {reason}"));
    }
}

const fn method_to_forwarding(method: Method) -> Option<Forwarding> {
    match method {
        Method::Masq => Some(Forwarding::Nat),
        Method::Tunnel(encapsulation) => Some(Forwarding::Tunnel(encapsulation)),
        Method::Route => Some(Forwarding::Dr),
        Method::Local | Method::Bypass => None,
    }
}
