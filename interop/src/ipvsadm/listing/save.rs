//! Formats a table as rules for `ipvsadm -R` and `lvsctl ipvs restore`.
//!
//! The format is that of `ipvsadm -Sn` (1.31), plus settings that it omits: thresholds, netmasks of services without
//! persistence, and the third flag of `sh` and `mh`. Marks are unsigned, because ipvsadm cannot parse the negative
//! numbers that it prints for marks from 2^31.

use lvsmesh_core::kernel_diff::ServiceSpec;
use lvsmesh_proto::v1::{IpvsDestination, IpvsService, ListIpvsResponse};

use super::sort_order::{compare_destinations, compare_services, merge_sort};
use super::{format_endpoint, format_persistence_mask, scheduler_flag_names};

/// The limits of `ipvsadm -R` for a weight, a connection threshold and a persistence timeout.
const MAX_WEIGHT: u32 = 65_535;
const MAX_THRESHOLD: u32 = i32::MAX.cast_unsigned();
const MAX_PERSISTENCE_SECS: u32 = 31 * 24 * 3600;

/// An IPVS table saved as ipvsadm rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// One rule per service and real server. Rules that `ipvsadm -R` rejects come last, because it stops at the first.
    pub text: String,
    /// The real servers that no ipvsadm rule can express, each with the reason.
    pub unsaid: Vec<String>,
    /// The rules that `ipvsadm -R` would reject, each with the reason.
    pub refused: Vec<String>,
}

/// Formats all services as rules. With `only_foreign`, omits the services that lvsmesh owns.
pub fn save(table: &ListIpvsResponse, only_foreign: bool) -> Saved {
    let (mut saved, mut rejected_rules) = (Saved::default(), String::new());
    let services = merge_sort(&table.services, compare_services);
    for service in services.into_iter().filter(|service| !(only_foreign && service.owned)) {
        let selector = format_service_selector(service);
        let service_error = service_rejection_reason(service);
        let output = if service_error.is_some() { &mut rejected_rules } else { &mut saved.text };
        *output += &format!("-A {selector} {}\n", format_service_options(service));
        saved.refused.extend(service_error.iter().map(|error| format!("{selector}: {error}")));
        for destination in merge_sort(&service.destinations, compare_destinations) {
            let real_server = format_endpoint(&destination.address, destination.port);
            match format_destination_options(destination) {
                Ok(options) => {
                    let error = destination_rejection_reason(destination);
                    let is_rejected = service_error.is_some() || error.is_some();
                    let output = if is_rejected { &mut rejected_rules } else { &mut saved.text };
                    *output += &format!("-a {selector} -r {real_server} {options}\n");
                    saved
                        .refused
                        .extend(error.map(|error| format!("{real_server} of {selector}: {error}")));
                }
                Err(reason) => saved.unsaid.push(format!("{real_server} of {selector}: {reason}")),
            }
        }
    }
    saved.text += &rejected_rules;
    saved
}

/// Returns the reason why ipvsadm would reject a service that the kernel accepts, if any.
fn service_rejection_reason(service: &IpvsService) -> Option<String> {
    let is_persistent = service.flags & ServiceSpec::PERSISTENT != 0;
    if is_persistent && !(1..=MAX_PERSISTENCE_SECS).contains(&service.timeout) {
        return Some(format!("-p {} is not between 1 and {MAX_PERSISTENCE_SECS}", service.timeout));
    }
    (service.mark == 0 && service.port == 0 && !is_persistent)
        .then(|| "port 0 (all ports) needs -p".to_owned())
}

fn destination_rejection_reason(destination: &IpvsDestination) -> Option<String> {
    let IpvsDestination { weight, upper_threshold, lower_threshold, .. } = destination;
    let limits = [
        ("-w", weight, MAX_WEIGHT),
        ("-x", upper_threshold, MAX_THRESHOLD),
        ("-y", lower_threshold, MAX_THRESHOLD),
    ];
    let (option, value, max) = limits.into_iter().find(|(_, value, max)| *value > max)?;
    Some(format!("{option} {value} is above {max}"))
}

/// Formats the options that identify a service, such as `-t 192.0.2.1:80` or `-f 8 -6`.
fn format_service_selector(service: &IpvsService) -> String {
    let option = match (service.mark, service.protocol) {
        (0, 17) => "-u",
        (0, 132) => "--sctp-service",
        (0, _) => "-t",
        (mark, _) => {
            return format!("-f {mark}{}", if service.ipv6 { " -6" } else { "" });
        }
    };
    format!("{option} {}", format_endpoint(&service.address, service.port))
}

fn format_service_options(service: &IpvsService) -> String {
    let mut text = format!("-s {}", service.scheduler);
    if service.flags & ServiceSpec::PERSISTENT != 0 {
        text += &format!(" -p {}", service.timeout);
    }
    if let Some(mask) = format_persistence_mask(service) {
        text += &format!(" -M {mask}");
    }
    if !service.engine.is_empty() {
        text += &format!(" --pe {}", service.engine);
    }
    // The kernel uses one-packet scheduling only for UDP, and ipvsadm rejects `-o` for other protocols.
    let may_be_udp = service.mark != 0 || service.protocol == 17;
    if may_be_udp && service.flags & ServiceSpec::ONE_PACKET != 0 {
        text += " -o";
    }
    let flags = scheduler_flag_names(&service.scheduler, service.flags);
    if !flags.is_empty() {
        text += &format!(" -b {}", flags.join(","));
    }
    text
}

/// Formats a real server's options, such as `-g -w 1 -x 1000 -y 800`. Fails if ipvsadm cannot express them.
fn format_destination_options(destination: &IpvsDestination) -> Result<String, String> {
    let method = match destination.method {
        0 => "-m",
        // The local method is saved as `-g`, because the kernel detects local addresses itself.
        1 | 3 => "-g",
        2 => "-i",
        _ => return Err("ipvsadm has no option for its forwarding method".to_owned()),
    };
    let mut text = format!("{method} -w {}", destination.weight);
    if destination.method == 2 {
        text += &format_tunnel_options(destination)?;
    }
    if destination.upper_threshold != 0 {
        text += &format!(" -x {}", destination.upper_threshold);
    }
    if destination.lower_threshold != 0 {
        text += &format!(" -y {}", destination.lower_threshold);
    }
    Ok(text)
}

fn format_tunnel_options(destination: &IpvsDestination) -> Result<String, String> {
    let checksum = match destination.tunnel_flags {
        flags if flags & 1 != 0 => "--tun-csum",
        flags if flags & 2 != 0 => "--tun-remcsum",
        _ => "--tun-nocsum",
    };
    match destination.tunnel_type {
        0 => Ok(" --tun-type ipip".to_owned()),
        1 => Ok(format!(" --tun-type gue --tun-port {} {checksum}", destination.tunnel_port)),
        2 => Ok(format!(" --tun-type gre {checksum}")),
        other => Err(format!("ipvsadm has no option for its tunnel type, {other}")),
    }
}
