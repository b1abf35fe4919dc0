//! Checks the ports of a pool's real servers against a service that uses the pool.

use std::collections::BTreeSet;

use crate::document::discovery;
use crate::document::grammar::Findings;
use crate::model::{Forwarding, Listen, Pool, PoolSource, RealServer, Service};

/// Validates the pool at `index`. `dependencies` are the paths of the service's keys that the rules read.
pub(super) fn validate(
    service: &Service,
    pool: &Pool,
    index: usize,
    dependencies: &[String],
    findings: &mut Findings,
) {
    let mut report = |path: String, message: String, hint: &str| {
        findings.add(path, message).hint(hint).depends_on(dependencies.iter().cloned());
    };
    match &pool.source {
        PoolSource::Listed(listed) => {
            let path = |server| format!("pools[{index}].real_servers[{server}].port");
            for (position, server) in listed.iter().enumerate() {
                if let Some(message) = mismatch(service, server.port, service.forwarding_to(server))
                {
                    let hint = "omit it to use the service's, because only `forwarding: nat` translates ports";
                    report(path(position), message, hint);
                }
            }
            for position in listed_twice(service, listed) {
                let destination = service.destination(listed[position].socket_addr());
                let message = format!(
                    "0 stands for {destination} in service `{}`, which the pool also lists",
                    service.name
                );
                report(path(position), message, "remove one of the two");
            }
        }
        PoolSource::Discovery(source) => {
            // Other ports are known only after discovery. Real servers with a mismatched port are then left out of the
            // IPVS table.
            if let Some((key, port)) = discovery::fixed_port(source)
                && let Some(message) = mismatch(service, port, service.forwarding)
            {
                let path = format!("pools[{index}].discovery.{key}");
                report(path, message, "only `forwarding: nat` translates ports");
            }
        }
    }
}

/// Returns why `service` cannot forward to `port`. Only NAT translates ports, but a firewall mark allows any port.
fn mismatch(service: &Service, port: u16, forwarding: Forwarding) -> Option<String> {
    let Listen::Port { port: service_port, .. } = service.listen else { return None };
    let name = &service.name;
    (forwarding.keeps_ports() && port != 0 && port != service_port).then(|| match service_port {
        0 => format!("{port} is a single port, but service `{name}` matches all ports"),
        _ => format!("{port} is not the port of service `{name}` ({service_port})"),
    })
}

/// Returns the positions of the real servers with port 0 whose address is also listed with the service's port.
fn listed_twice(service: &Service, listed: &[RealServer]) -> Vec<usize> {
    if service.port() == 0 || listed.iter().all(|it| it.port != 0) {
        return Vec::new();
    }
    let with_port = listed.iter().filter(|it| it.port == service.port());
    let with_port: BTreeSet<_> = with_port.map(|it| it.address).collect();
    let is_twice = |server: &RealServer| server.port == 0 && with_port.contains(&server.address);
    (0..listed.len()).filter(|position| is_twice(&listed[*position])).collect()
}
