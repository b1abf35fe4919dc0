//! Imports a live IPVS table that an agent read from the kernel.

use std::net::SocketAddr;
use std::sync::Arc;

use lvsmesh_core::kernel_diff::{Destination, Method, ServiceKey, ServiceSpec};
use lvsmesh_core::model::{Encapsulation, Protocol, TunnelChecksum};
use lvsmesh_proto::v1;

use super::Import;
use super::behaviour_differences::standby_remark;
use super::build_document::{ImportSettings, assemble};
use super::ipvs_table::{ServiceRow, build_draft};
use super::report::{Outcome, Place, Report};
use super::statement_results::Outcomes;
use crate::ipvsadm::listing::save;

/// Imports a node's IPVS table. The report has one line for each equivalent ipvsadm rule.
pub fn import(table: &v1::ListIpvsResponse, settings: &ImportSettings) -> Import {
    let file: Arc<str> = table.node.as_str().into();
    let mut outcomes = Outcomes::default();
    let mut report = Report::default();
    let mut rows = Vec::new();
    let mut lines: Vec<String> = vec![String::new()];
    let mut service_lines = Vec::new();
    for service in &table.services {
        let origin = lines.len();
        service_lines.push(origin);
        lines.push(format_rule(service, None));
        let mut destinations = Vec::new();
        for destination in &service.destinations {
            destinations.push(lines.len());
            lines.push(format_rule(service, Some(destination)));
        }
        match service_to_row(service, origin, &destinations) {
            Ok(row) => rows.push(row),
            Err(reason) => {
                for line in [origin].into_iter().chain(destinations) {
                    outcomes.mark_unsupported(line, reason.clone());
                }
            }
        }
    }
    let document =
        assemble(build_draft(&rows, &mut outcomes), settings, &mut outcomes, &mut report);
    report.prepend_remarks(standby_remark(&document));
    for number in service_lines {
        if let Some((_, cause)) = outcomes.get(number).filter(|(outcome, _)| outcome.is_loss()) {
            report.add_line_error(&Place::new(&file, number), &lines[number], cause);
        }
    }
    for (number, line) in lines.into_iter().enumerate().skip(1) {
        let (outcome, note) = outcomes.get(number).unwrap_or((Outcome::Taken, ""));
        report.add(Place::new(&file, number), line, outcome, note);
    }
    Import { document, report, agents: Vec::new() }
}

/// Formats the ipvsadm rule that adds `service`, or that adds `destination` to it.
fn format_rule(service: &v1::IpvsService, destination: Option<&v1::IpvsDestination>) -> String {
    let service = v1::IpvsService {
        destinations: destination.cloned().into_iter().collect(),
        ..service.clone()
    };
    let table = v1::ListIpvsResponse { services: vec![service], ..Default::default() };
    let saved = save(&table, false);
    let mut lines = saved.text.lines().map(str::to_owned);
    let first = lines.next().unwrap_or_default();
    match destination {
        None => first,
        Some(_) => lines.next().or_else(|| saved.unsaid.into_iter().next()).unwrap_or_default(),
    }
}

/// Converts a service. `line_number` and `destination_lines` are line numbers in the report. Errors are one line long.
pub(super) fn service_to_row(
    service: &v1::IpvsService,
    line_number: usize,
    destination_lines: &[usize],
) -> Result<ServiceRow, String> {
    let key = parse_service_key(service)?;
    let spec = ServiceSpec {
        scheduler: service.scheduler.clone(),
        flags: service.flags,
        timeout: service.timeout,
        netmask: service.netmask,
        engine: (!service.engine.is_empty()).then(|| service.engine.clone()),
    };
    let mut destinations = Vec::new();
    for (destination, &line) in service.destinations.iter().zip(destination_lines) {
        let (socket_addr, parsed) = parse_destination(destination)?;
        destinations.push((socket_addr, parsed, line));
    }
    Ok(ServiceRow { key, spec, line_number, destinations })
}

fn parse_service_key(service: &v1::IpvsService) -> Result<ServiceKey, String> {
    if service.mark != 0 {
        return Ok(ServiceKey::Mark { ipv6: service.ipv6, mark: service.mark });
    }
    let matches_number = |protocol: &Protocol| u32::from(protocol.number()) == service.protocol;
    let protocol = Protocol::ALL
        .into_iter()
        .find(matches_number)
        .ok_or_else(|| format!("unknown protocol {}", service.protocol))?;
    let text = &service.address;
    let address = text.parse().map_err(|_| format!("invalid address `{text}`"))?;
    Ok(ServiceKey::Address { protocol, address, port: checked_port(service.port)? })
}

fn checked_port(number: u32) -> Result<u16, String> {
    u16::try_from(number).map_err(|_| format!("invalid port {number}"))
}

fn parse_destination(
    destination: &v1::IpvsDestination,
) -> Result<(SocketAddr, Destination), String> {
    let text = &destination.address;
    let address = text.parse().map_err(|_| format!("invalid address `{text}`"))?;
    let method = match destination.method {
        0 => Method::Masq,
        1 => Method::Local,
        2 => Method::Tunnel(parse_encapsulation(destination)?),
        3 => Method::Route,
        4 => Method::Bypass,
        other => return Err(format!("unknown forwarding method {other}")),
    };
    let parsed = Destination {
        weight: destination.weight,
        method,
        upper: destination.upper_threshold,
        lower: destination.lower_threshold,
    };
    Ok((SocketAddr::new(address, checked_port(destination.port)?), parsed))
}

fn parse_encapsulation(destination: &v1::IpvsDestination) -> Result<Encapsulation, String> {
    let checksum = match destination.tunnel_flags {
        0 => TunnelChecksum::None,
        1 => TunnelChecksum::Csum,
        2 => TunnelChecksum::Remcsum,
        other => return Err(format!("unknown tunnel flags {other:#x}")),
    };
    match destination.tunnel_type {
        0 => Ok(Encapsulation::Ipip),
        1 => Ok(Encapsulation::Gue { port: checked_port(destination.tunnel_port)?, checksum }),
        2 => Ok(Encapsulation::Gre { checksum }),
        other => Err(format!("unknown tunnel type {other}")),
    }
}

#[cfg(test)]
mod tests;
