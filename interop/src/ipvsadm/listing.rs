//! Formats IPVS tables byte for byte as ipvsadm 1.31 does with `-n`, including trailing spaces.

mod connections;
mod counter_format;
mod save;
mod sort_order;
pub mod timeouts_and_sync_daemon;

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use lvsmesh_core::kernel_diff::ServiceSpec;
use lvsmesh_proto::v1::{IpvsDestination, IpvsService, IpvsStatistics, ListIpvsResponse};

pub use connections::connections;
pub use save::{Saved, save};
pub use sort_order::in_order;

use counter_format::format_counter;
use sort_order::{compare_destinations, compare_services, merge_sort};

/// `IP_VS_SVC_F_SCHED1` to `3` of `<linux/ip_vs.h>`. Their effect depends on the scheduler.
const SCHEDULER_FLAGS: [u32; 3] = [0x8, 0x10, 0x20];

/// Selects the columns of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// `ipvsadm -Ln`.
    Table,
    /// The columns of `Thresholds`, `PersistentConnections` and `Tunnels`, and a label on foreign services.
    Wide,
    /// `ipvsadm -Ln --thresholds`.
    Thresholds,
    /// `ipvsadm -Ln --persistent-conn`.
    PersistentConnections,
    /// `ipvsadm -Ln --tun-info`.
    Tunnels,
    /// `ipvsadm -Ln --stats`; with `--exact` if `exact`.
    Statistics { exact: bool },
    /// `ipvsadm -Ln --rate`; with `--exact` if `exact`.
    Rates { exact: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowKind {
    Service,
    RealServer,
}

impl View {
    const fn headings(self) -> &'static str {
        match self {
            Self::Table => {
                "Prot LocalAddress:Port Scheduler Flags\n  \
                 -> RemoteAddress:Port           Forward Weight ActiveConn InActConn\n"
            }
            Self::Wide => {
                "Prot LocalAddress:Port Scheduler Flags\n  \
                 -> RemoteAddress:Port           Forward TunnelInfo    Weight Uthreshold Lthreshold PersistConn ActiveConn InActConn\n"
            }
            Self::Thresholds => {
                "Prot LocalAddress:Port            Uthreshold Lthreshold ActiveConn InActConn \n  \
                 -> RemoteAddress:Port\n"
            }
            Self::PersistentConnections => {
                "Prot LocalAddress:Port            Weight    PersistConn ActiveConn InActConn \n  \
                 -> RemoteAddress:Port\n"
            }
            Self::Tunnels => {
                "Prot LocalAddress:Port Scheduler Flags\n  \
                 -> RemoteAddress:Port           Forward TunnelInfo    Weight ActiveConn InActConn\n"
            }
            Self::Statistics { .. } => {
                "Prot LocalAddress:Port               Conns   InPkts  OutPkts  InBytes OutBytes\n  \
                 -> RemoteAddress:Port\n"
            }
            Self::Rates { .. } => {
                "Prot LocalAddress:Port                 CPS    InPPS   OutPPS    InBPS   OutBPS\n  \
                 -> RemoteAddress:Port\n"
            }
        }
    }

    /// Formats the counter columns, or returns `None` if the view has none. ipvsadm never rounds the connection and
    /// packet rates of real servers.
    fn format_counters(self, statistics: Option<&IpvsStatistics>, row: RowKind) -> Option<String> {
        let statistics = statistics.copied().unwrap_or_default();
        let exact_columns =
            if row == RowKind::RealServer && matches!(self, Self::Rates { .. }) { 3 } else { 0 };
        let (numbers, exact) = match self {
            Self::Statistics { exact } => (
                [
                    statistics.connections,
                    statistics.packets_in,
                    statistics.packets_out,
                    statistics.bytes_in,
                    statistics.bytes_out,
                ],
                exact,
            ),
            Self::Rates { exact } => (
                [
                    statistics.connections_per_second,
                    statistics.packets_in_per_second,
                    statistics.packets_out_per_second,
                    statistics.bytes_in_per_second,
                    statistics.bytes_out_per_second,
                ],
                exact,
            ),
            Self::Table
            | Self::Wide
            | Self::Thresholds
            | Self::PersistentConnections
            | Self::Tunnels => return None,
        };
        let format_column = |(column, number): (usize, u64)| {
            format_counter(number, exact || column < exact_columns)
        };
        Some(numbers.into_iter().enumerate().map(format_column).collect())
    }
}

/// Formats the table as `ipvsadm -Ln` does, with the columns of `view`.
pub fn listing(table: &ListIpvsResponse, view: View) -> String {
    let mut text = format!(
        "IP Virtual Server version {} (size={})\n{}",
        table.version,
        table.connection_table_size,
        view.headings()
    );
    for service in merge_sort(&table.services, compare_services) {
        text += &format_service_line(service, view);
        for destination in merge_sort(&service.destinations, compare_destinations) {
            text += &format_destination_line(destination, view);
        }
    }
    text
}

fn format_service_line(service: &IpvsService, view: View) -> String {
    let (protocol, name) = if service.mark == 0 {
        let protocol = match service.protocol {
            6 => "TCP ",
            17 => "UDP ",
            132 => "SCTP",
            _ => "??? ",
        };
        (protocol, format_endpoint(&service.address, service.port))
    } else {
        // ipvsadm prints marks as signed numbers.
        let family = if service.ipv6 { " IPv6" } else { "" };
        ("FWM ", format!("{}{family}", service.mark.cast_signed()))
    };
    match view.format_counters(service.statistics.as_ref(), RowKind::Service) {
        Some(counters) => format!("{protocol} {name:<28}{counters}\n"),
        None => {
            let foreign = if view == View::Wide && !service.owned { " (foreign)" } else { "" };
            format!("{protocol} {name} {}{foreign}\n", format_service_settings(service))
        }
    }
}

/// Formats a service's scheduler, flags and persistence, such as `wlc persistent 50 mask 255.255.255.0`.
fn format_service_settings(service: &IpvsService) -> String {
    let mut text = service.scheduler.clone();
    if SCHEDULER_FLAGS.iter().any(|flag| service.flags & flag != 0) {
        let mut flags = scheduler_flag_names(&service.scheduler, service.flags);
        // ipvsadm does not list the third flag of `sh` and `mh`.
        flags.retain(|name| {
            *name != "flag-3" || !["sh", "mh"].contains(&service.scheduler.as_str())
        });
        text += &format!(" ({})", flags.join(","));
    }
    if service.flags & ServiceSpec::PERSISTENT != 0 {
        text += &format!(" persistent {}", service.timeout);
        if let Some(mask) = format_persistence_mask(service) {
            text += &format!(" mask {mask}");
        }
        if !service.engine.is_empty() {
            text += &format!(" pe {}", service.engine);
        }
    }
    if service.flags & ServiceSpec::ONE_PACKET != 0 {
        text += " ops";
    }
    text
}

/// Formats the persistence netmask or prefix length. Returns `None` if it covers a single client address.
fn format_persistence_mask(service: &IpvsService) -> Option<String> {
    match service.ipv6 {
        true => (service.netmask != 128).then(|| service.netmask.to_string()),
        false => (service.netmask != u32::MAX).then(|| Ipv4Addr::from(service.netmask).to_string()),
    }
}

fn scheduler_flag_names(scheduler: &str, flags: u32) -> Vec<&'static str> {
    let names = match scheduler {
        "sh" => ["sh-fallback", "sh-port", "flag-3"],
        "mh" => ["mh-fallback", "mh-port", "flag-3"],
        _ => ["flag-1", "flag-2", "flag-3"],
    };
    let set = SCHEDULER_FLAGS.iter().zip(names).filter(|(flag, _)| flags & **flag != 0);
    set.map(|(_, name)| name).collect()
}

fn format_destination_line(destination: &IpvsDestination, view: View) -> String {
    let method = match destination.method {
        0 => "Masq",
        1 => "Local",
        2 => "Tunnel",
        3 => "Route",
        4 => "Bypass",
        _ => "????",
    };
    let mut text = format!("  -> {:<28}", format_endpoint(&destination.address, destination.port));
    let IpvsDestination { weight, upper_threshold, lower_threshold, persistent, .. } = destination;
    // Writing to a String does not fail.
    let _ = match view {
        View::Table => write!(text, " {method:<7} {weight:<6}"),
        View::Wide => write!(
            text,
            " {method:<7} {:<13} {weight:<6} {upper_threshold:<10} {lower_threshold:<10} {persistent:<11}",
            format_tunnel_info(destination)
        ),
        View::Thresholds => write!(text, " {upper_threshold:<10} {lower_threshold:<10}"),
        View::PersistentConnections => write!(text, " {weight:<9} {persistent:<11}"),
        View::Tunnels => {
            write!(text, " {method:<7} {:<13} {weight:<6}", format_tunnel_info(destination))
        }
        View::Statistics { .. } | View::Rates { .. } => Ok(()),
    };
    match view.format_counters(destination.statistics.as_ref(), RowKind::RealServer) {
        Some(counters) => text + &counters + "\n",
        None => {
            let IpvsDestination { active, inactive, .. } = destination;
            text + &format!(" {active:<10} {inactive:<10}\n")
        }
    }
}

/// Formats the TunnelInfo column, such as `n/a`, `ipip`, `gue:6080:r+c` or `gre:-c`.
fn format_tunnel_info(destination: &IpvsDestination) -> String {
    // IP_VS_TUNNEL_ENCAP_FLAG_*
    let checksum = match destination.tunnel_flags {
        flags if flags & 1 != 0 => "+c",
        flags if flags & 2 != 0 => "r+c",
        _ => "-c",
    };
    match (destination.method, destination.tunnel_type) {
        (2, 0) => "ipip".to_owned(),
        (2, 1) => format!("gue:{}:{checksum}", destination.tunnel_port),
        (2, 2) => format!("gre:{checksum}"),
        (2, other) => format!("??? ({other})"),
        _ => "n/a".to_owned(),
    }
}

fn format_endpoint(address: &str, port: u32) -> String {
    match address.parse() {
        Ok(IpAddr::V6(address)) => format!("[{}]:{port}", format_ipv6(address)),
        Ok(IpAddr::V4(_)) | Err(_) => format!("{address}:{port}"),
    }
}

/// Formats like `inet_ntop`: an address in `::/96` ends in a dotted quad, like a mapped one (RFC 4291 §2.5.5).
fn format_ipv6(address: Ipv6Addr) -> String {
    match address.segments() {
        [0, 0, 0, 0, 0, 0, high, low] if high != 0 => {
            format!("::{}", Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)))
        }
        _ => address.to_string(),
    }
}

#[cfg(test)]
mod tests;
