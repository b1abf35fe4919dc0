//! A table as lines that `ipvsadm -R` and `lvsctl ipvs restore` read.
//!
//! As `ipvsadm -Sn` (1.31) prints it, and with what that leaves out: thresholds, masks of services without persistence, and the third flag of `sh`
//! and `mh`. Marks are unsigned: ipvsadm prints those from 2^31 on as negative numbers, and does not read them back.

use lvsmesh_core::plan::ServiceSpec;
use lvsmesh_proto::v1::{IpvsDestination, IpvsService, ListIpvsResponse};

use super::sort_order::{compare_destinations, compare_services, sorted};
use super::{endpoint, mask, scheduler_flags};

/// Most that `ipvsadm -R` takes: weight, threshold, seconds of persistence.
const MOST_WEIGHT: u32 = 65_535;
const MOST_CONNECTIONS: u32 = i32::MAX.cast_unsigned();
const MOST_PERSISTENCE: u32 = 31 * 24 * 3600;

/// A table as text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// One line for each service and real server. What `ipvsadm -R` refuses comes last, because it stops there.
    pub text: String,
    /// What the lines cannot say.
    pub unsaid: Vec<String>,
    /// What `ipvsadm -R` refuses, and why.
    pub refused: Vec<String>,
}

/// Saves all services, or only those that lvsmesh did not make.
pub fn save(table: &ListIpvsResponse, only_foreign: bool) -> Saved {
    let (mut saved, mut last) = (Saved::default(), String::new());
    let services = sorted(&table.services, compare_services);
    for service in services.into_iter().filter(|service| !(only_foreign && service.owned)) {
        let name = name(service);
        let beyond = beyond_service(service);
        let to = if beyond.is_some() { &mut last } else { &mut saved.text };
        *to += &format!("-A {name} {}\n", settings(service));
        saved.refused.extend(beyond.iter().map(|why| format!("{name}: {why}")));
        for destination in sorted(&service.destinations, compare_destinations) {
            let real = endpoint(&destination.address, destination.port);
            match way(destination) {
                Ok(way) => {
                    let why = beyond_destination(destination);
                    let is_last = beyond.is_some() || why.is_some();
                    let to = if is_last { &mut last } else { &mut saved.text };
                    *to += &format!("-a {name} -r {real} {way}\n");
                    saved.refused.extend(why.map(|why| format!("{real} of {name}: {why}")));
                }
                Err(reason) => saved.unsaid.push(format!("{real} of {name}: {reason}")),
            }
        }
    }
    saved.text += &last;
    saved
}

/// Why ipvsadm would not add a service that the kernel has.
fn beyond_service(service: &IpvsService) -> Option<String> {
    let persists = service.flags & ServiceSpec::PERSISTENT != 0;
    if persists && !(1..=MOST_PERSISTENCE).contains(&service.timeout) {
        return Some(format!("-p {} is not between 1 and {MOST_PERSISTENCE}", service.timeout));
    }
    (service.mark == 0 && service.port == 0 && !persists)
        .then(|| "port 0 (all ports) needs -p".to_owned())
}

fn beyond_destination(destination: &IpvsDestination) -> Option<String> {
    let IpvsDestination { weight, upper_threshold, lower_threshold, .. } = destination;
    let limits = [
        ("-w", weight, MOST_WEIGHT),
        ("-x", upper_threshold, MOST_CONNECTIONS),
        ("-y", lower_threshold, MOST_CONNECTIONS),
    ];
    let (option, value, most) = limits.into_iter().find(|(_, value, most)| *value > most)?;
    Some(format!("{option} {value} is above {most}"))
}

/// `-t 192.0.2.1:80`, `-f 8 -6`.
fn name(service: &IpvsService) -> String {
    let option = match (service.mark, service.protocol) {
        (0, 17) => "-u",
        (0, 132) => "--sctp-service",
        (0, _) => "-t",
        (mark, _) => {
            return format!("-f {mark}{}", if service.ipv6 { " -6" } else { "" });
        }
    };
    format!("{option} {}", endpoint(&service.address, service.port))
}

fn settings(service: &IpvsService) -> String {
    let mut text = format!("-s {}", service.scheduler);
    if service.flags & ServiceSpec::PERSISTENT != 0 {
        text += &format!(" -p {}", service.timeout);
    }
    if let Some(mask) = mask(service) {
        text += &format!(" -M {mask}");
    }
    if !service.engine.is_empty() {
        text += &format!(" --pe {}", service.engine);
    }
    // The kernel looks at it for UDP only, and ipvsadm refuses it elsewhere.
    let udp = service.mark != 0 || service.protocol == 17;
    if udp && service.flags & ServiceSpec::ONE_PACKET != 0 {
        text += " -o";
    }
    let flags = scheduler_flags(&service.scheduler, service.flags);
    if !flags.is_empty() {
        text += &format!(" -b {}", flags.join(","));
    }
    text
}

/// `-g -w 1 -x 1000 -y 800`; or why there are no words for it.
fn way(destination: &IpvsDestination) -> Result<String, String> {
    let method = match destination.method {
        0 => "-m",
        // The kernel finds out by itself that an address is its own.
        1 | 3 => "-g",
        2 => "-i",
        _ => return Err("ipvsadm has no option for its forwarding method".to_owned()),
    };
    let mut text = format!("{method} -w {}", destination.weight);
    if destination.method == 2 {
        text += &tunnel(destination)?;
    }
    if destination.upper_threshold != 0 {
        text += &format!(" -x {}", destination.upper_threshold);
    }
    if destination.lower_threshold != 0 {
        text += &format!(" -y {}", destination.lower_threshold);
    }
    Ok(text)
}

fn tunnel(destination: &IpvsDestination) -> Result<String, String> {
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
