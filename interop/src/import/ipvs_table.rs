//! Converts an IPVS table to a draft, and to the form of a `ListIpvs` response.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::kernel_diff::{Destination, Method, ServiceKey, ServiceSpec, Table};
use lvsmesh_core::model::{
    Encapsulation, Engine, Fleet, Forwarding, Listen, NoQuorum, Persistence, Pool, RealServer,
    Scheduler, SchedulerFlag, Service, TunnelChecksum,
};
use lvsmesh_proto::v1;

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
    let fleet = Fleet { no_quorum: NoQuorum::Auto, ..Fleet::default() };
    Draft { fleet, groups: Vec::new(), entries }
}

fn row_to_entry(row: &ServiceRow, outcomes: &mut Outcomes) -> Option<Entry> {
    let ServiceRow { key, spec, line_number, destinations } = row;
    let (address, listen) = match *key {
        ServiceKey::Address { protocol, address, port } => {
            (Some(address), Listen::Port { protocol, port })
        }
        ServiceKey::Mark { mark, .. } => (None, Listen::Mark { mark, marking: None }),
    };
    let ipv6 = match *key {
        ServiceKey::Address { address, .. } => address.is_ipv6(),
        ServiceKey::Mark { ipv6, .. } => ipv6,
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
    let engine = match &spec.engine {
        None => None,
        Some(name) => match Engine::ALL.into_iter().find(|engine| engine.name() == name) {
            Some(engine) => Some(engine),
            None => {
                skip_service(row, &format!("unknown persistence engine `{name}`"), outcomes);
                return None;
            }
        },
    };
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

/// Converts a table to the response that an agent would return for it.
pub(crate) fn to_list_response(table: &Table) -> v1::ListIpvsResponse {
    let services = table.iter().map(|(key, service)| {
        let identity = match *key {
            ServiceKey::Address { protocol, address, port } => v1::IpvsService {
                protocol: protocol.number().into(),
                address: address.to_string(),
                port: port.into(),
                ipv6: address.is_ipv6(),
                ..Default::default()
            },
            ServiceKey::Mark { ipv6, mark } => v1::IpvsService { mark, ipv6, ..Default::default() },
        };
        let spec = &service.spec;
        v1::IpvsService {
            scheduler: spec.scheduler.clone(),
            flags: spec.flags,
            timeout: spec.timeout,
            netmask: spec.netmask,
            engine: spec.engine.clone().unwrap_or_default(),
            destinations: service.destinations.iter().map(destination_to_proto).collect(),
            ..identity
        }
    });
    v1::ListIpvsResponse { services: services.collect(), ..Default::default() }
}

fn destination_to_proto(
    (socket_addr, destination): (&SocketAddr, &Destination),
) -> v1::IpvsDestination {
    let checksum_flags = |checksum: TunnelChecksum| match checksum {
        TunnelChecksum::None => 0,
        TunnelChecksum::Csum => 1,
        TunnelChecksum::Remcsum => 2,
    };
    let (method, tunnel_type, tunnel_port, tunnel_flags) = match destination.method {
        Method::Masq => (0, 0, 0, 0),
        Method::Local => (1, 0, 0, 0),
        Method::Tunnel(Encapsulation::Ipip) => (2, 0, 0, 0),
        Method::Tunnel(Encapsulation::Gue { port, checksum }) => {
            (2, 1, port.into(), checksum_flags(checksum))
        }
        Method::Tunnel(Encapsulation::Gre { checksum }) => (2, 2, 0, checksum_flags(checksum)),
        Method::Route => (3, 0, 0, 0),
        Method::Bypass => (4, 0, 0, 0),
    };
    v1::IpvsDestination {
        address: socket_addr.ip().to_string(),
        port: socket_addr.port().into(),
        method,
        weight: destination.weight,
        upper_threshold: destination.upper,
        lower_threshold: destination.lower,
        tunnel_type,
        tunnel_port,
        tunnel_flags,
        ..Default::default()
    }
}
