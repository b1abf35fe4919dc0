//! The table of `lvsctl top`: directors, then services with their real servers.

use crate::render::service_health::ServiceHealth;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use lvsmesh_core::command::Announcement;
use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::internal::status::RealServerState;
use lvsmesh_proto::v1::{RealServerStatus, ServiceStatus, Traffic, WatchTrafficResponse};

/// A traffic column. Rows are sorted by severity first, and then by the selected column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Column {
    #[default]
    Connections,
    PacketsIn,
    PacketsOut,
    BytesIn,
    BytesOut,
    Active,
    Inactive,
}

impl Column {
    const ALL: [Self; 7] = [
        Self::Connections,
        Self::Active,
        Self::PacketsIn,
        Self::PacketsOut,
        Self::BytesIn,
        Self::BytesOut,
        Self::Inactive,
    ];

    const fn heading(self) -> &'static str {
        match self {
            Self::Connections => "CONN/S",
            Self::PacketsIn => "PKT/S IN",
            Self::PacketsOut => "PKT/S OUT",
            Self::BytesIn => "B/S IN",
            Self::BytesOut => "B/S OUT",
            Self::Active => "ACTIVE",
            Self::Inactive => "INACTIVE",
        }
    }

    const fn value(self, traffic: &Traffic) -> u64 {
        match self {
            Self::Connections => traffic.connections_per_second,
            Self::PacketsIn => traffic.packets_in_per_second,
            Self::PacketsOut => traffic.packets_out_per_second,
            Self::BytesIn => traffic.bytes_in_per_second,
            Self::BytesOut => traffic.bytes_out_per_second,
            Self::Active => traffic.active,
            Self::Inactive => traffic.inactive,
        }
    }

    /// Returns the column `offset` positions away, wrapping around.
    pub(super) fn shifted(self, offset: isize) -> Self {
        let count = Self::ALL.len();
        let index = Self::ALL.iter().position(|it| *it == self).unwrap_or_default();
        let next = (index + count).saturating_add_signed(offset) % count;
        Self::ALL[next]
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// Severity for sorting and colour: 0 is an outage, 1 is a problem, and higher values are healthy.
    pub(super) health_rank: u8,
    name: String,
    state: String,
    /// `None` if no traffic data is available.
    traffic: Option<Traffic>,
}

impl Row {
    pub(super) fn format_line(&self, widths: Widths) -> String {
        let Self { name, state, traffic, .. } = self;
        let Widths { name: name_width, state: state_width } = widths;
        let values: String = traffic.map_or_default(|traffic| {
            Column::ALL.iter().map(|it| format!("{:>11}", format_si(it.value(&traffic)))).collect()
        });
        format!("{name:<name_width$}  {state:<state_width$}{values}")
    }
}

/// Formats the heading line. A star marks the sort column.
pub(super) fn heading_line(widths: Widths, sort_column: Option<Column>) -> String {
    let Widths { name: name_width, state: state_width } = widths;
    let column = |it: &Column| {
        let star = if Some(*it) == sort_column { "*" } else { "" };
        format!("{:>11}", format!("{star}{}", it.heading()))
    };
    let columns: String = Column::ALL.iter().map(column).collect();
    format!("{:<name_width$}  {:<state_width$}{columns}", "", "")
}

/// The widths of the name and state columns. Long reasons are shown above the table instead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Widths {
    name: usize,
    state: usize,
}

pub(super) fn column_widths(rows: &[Row]) -> Widths {
    let widest = |text: fn(&Row) -> &str| rows.iter().map(|row| text(row).chars().count()).max();
    let name_width = widest(|row| &row.name).unwrap_or_default();
    Widths { name: name_width.max(12), state: widest(|row| &row.state).unwrap_or_default() }
}

/// Returns the directors, then each service with as many real servers as fit in `max_rows`. Rows with problems come
/// first.
pub(super) fn tree_rows(
    sample: &WatchTrafficResponse,
    sort: Column,
    reverse: bool,
    max_rows: Option<usize>,
) -> Vec<Row> {
    let directors = director_rows(sample);
    let mut services = service_rows(sample);
    services.sort_by_key(|(row, _)| sort_key(row, sort, reverse));
    for (_, real_servers) in &mut services {
        real_servers.sort_by_key(|row| sort_key(row, sort, reverse));
    }
    let line_count = |per_service: usize| {
        let service_lines = |(_, all): &(Row, Vec<Row>)| {
            1 + all.len().min(per_service) + usize::from(all.len() > per_service)
        };
        directors.len() + services.iter().map(service_lines).sum::<usize>()
    };
    let longest = services.iter().map(|(_, all)| all.len()).max().unwrap_or_default();
    let per_service = match max_rows {
        None => longest,
        Some(max_rows) => (1..=longest)
            .take_while(|per_service| line_count(*per_service) <= max_rows)
            .last()
            .unwrap_or(0),
    };
    let mut rows = directors;
    for (service, real_servers) in services {
        let hidden = real_servers.len().saturating_sub(per_service);
        rows.push(service);
        rows.extend(real_servers.into_iter().take(per_service));
        if hidden > 0 {
            let name = format!("  and {hidden} more");
            rows.push(Row { health_rank: 3, name, state: String::new(), traffic: None });
        }
    }
    rows
}

/// Returns the real servers of all services as one sorted list.
pub(super) fn list_rows(sample: &WatchTrafficResponse, sort: Column, reverse: bool) -> Vec<Row> {
    let named = service_rows(sample).into_iter().flat_map(|(service, all)| {
        // Strip the listen addresses from the service's label.
        let service_name = service.name.split(' ').next().unwrap_or_default().to_owned();
        let with_prefix =
            move |row: Row| Row { name: format!("{service_name} {}", row.name.trim()), ..row };
        all.into_iter().map(with_prefix)
    });
    let mut rows: Vec<Row> = named.collect();
    rows.sort_by_key(|row| sort_key(row, sort, reverse));
    rows
}

/// Returns the key that orders rows by severity, then by the `sort` column. `reverse` affects only the column.
fn sort_key(row: &Row, sort: Column, reverse: bool) -> (u8, Reverse<u64>) {
    let value = row.traffic.as_ref().map_or(0, |traffic| sort.value(traffic));
    (row.health_rank, Reverse(if reverse { u64::MAX - value } else { value }))
}

fn director_rows(sample: &WatchTrafficResponse) -> Vec<Row> {
    let vips = sample.status.iter().flat_map(|status| &status.vips);
    let holders: Vec<&str> =
        vips.clone().filter(|vip| vip.routed.is_none()).map(|vip| vip.holder.as_str()).collect();
    let routes: Vec<_> = vips.flat_map(|vip| &vip.routed).flat_map(|it| &it.directors).collect();
    // Floating IPs work on a kernel without IPVS.
    let needs_no_table = |director: &String| {
        let nodes = sample.status.iter().flat_map(|status| &status.nodes);
        let is_reachable = nodes.filter(|node| node.reachable).any(|node| node.name == *director);
        is_reachable && sample.services.is_empty()
    };
    let row = |it: &lvsmesh_proto::v1::DirectorTraffic| {
        let own_routes = routes.iter().filter(|route| route.director == it.director);
        let worst = own_routes.map(|route| route.route().unwrap_or_default().effective()).min();
        let (health_rank, state) = match it.unread.is_empty() || needs_no_table(&it.director) {
            false => (1, "unavailable"),
            true if worst == Some(Announcement::Withdrawn) => (1, "! withdrawn"),
            true if worst == Some(Announcement::Spare) => (1, "! spare"),
            true if holders.contains(&it.director.as_str()) => {
                let holds_all = holders.iter().all(|holder| *holder == it.director);
                (2, if holds_all { "▲ holds the VIPs" } else { "▲ holds VIPs" })
            }
            true if worst.is_some() => (2, "▲ announces"),
            true => (2, "ready"),
        };
        let traffic = it.traffic.filter(|_| it.unread.is_empty());
        Row { health_rank, name: it.director.clone(), state: state.to_owned(), traffic }
    };
    sample.directors.iter().map(row).collect()
}

fn service_rows(sample: &WatchTrafficResponse) -> Vec<(Row, Vec<Row>)> {
    let services = sample.status.iter().flat_map(|status| &status.services);
    let row = |(service, traffic): (&ServiceStatus, &lvsmesh_proto::v1::ServiceTraffic)| {
        let traffic_by_address: BTreeMap<&str, Traffic> = traffic
            .real_servers
            .iter()
            .map(|it| (it.address.as_str(), it.traffic.unwrap_or_default()))
            .collect();
        // Show real servers of sorry pools only while they serve.
        let sorry_servers = service.sorry.iter().flat_map(|sorry| &sorry.real_servers);
        let sorry_servers = sorry_servers.filter(|it| it.serving);
        let real_servers = service.real_servers.iter().chain(sorry_servers);
        let real_servers = real_servers.map(|it| real_server_row(it, &traffic_by_address));
        let serving_count = format!("{} of {} serving", service.ready, service.total);
        let verdict = ServiceHealth::for_service(service);
        let (health_rank, state) = match verdict.severity {
            Level::Down => (0, format!("✕ {verdict}")),
            Level::Unknown => (0, format!("? {verdict}")),
            Level::Degraded => (1, format!("! {serving_count}")),
            Level::Serving => (2, format!("● {serving_count}")),
        };
        let name = format!("{}  {}", service.name, service.listens.join(", "));
        (Row { health_rank, name, state, traffic: traffic.traffic }, real_servers.collect())
    };
    services.zip(&sample.services).map(row).collect()
}

fn real_server_row(status: &RealServerStatus, traffic_by_address: &BTreeMap<&str, Traffic>) -> Row {
    let (health_rank, sign) = match status.serving_state() {
        Some(RealServerState::Down) => (1, "✕"),
        Some(RealServerState::Drained | RealServerState::Suspect) => (2, "◐"),
        Some(RealServerState::Serving) => (3, "●"),
        Some(RealServerState::Idle | RealServerState::Standby) | None => (4, "○"),
    };
    let node = if status.node.is_empty() { String::new() } else { format!(" {}", status.node) };
    let weight = if status.serving_state() == Some(RealServerState::Serving) {
        format!(", weight {}", status.weight)
    } else {
        String::new()
    };
    Row {
        health_rank,
        name: format!("  {}{node}", status.address),
        state: format!("{sign} {}{weight}", status.state),
        traffic: traffic_by_address.get(status.address.as_str()).copied(),
    }
}

/// Formats a number compactly, such as `1234`, `12.3k` or `4.5M`.
pub(super) fn format_si(number: u64) -> String {
    let units = [(1_000_000_000_000, 'T'), (1_000_000_000, 'G'), (1_000_000, 'M'), (1_000, 'k')];
    let unit = units.into_iter().find(|(size, _)| number >= *size && number >= 10_000);
    unit.map_or_else(
        || number.to_string(),
        |(size, letter)| match number / size {
            whole @ 0..100 => format!("{whole}.{}{letter}", number % size * 10 / size),
            whole => format!("{whole}{letter}"),
        },
    )
}
