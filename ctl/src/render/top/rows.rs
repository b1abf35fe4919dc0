//! The table of `lvsctl top`: directors, then services with their real servers.

use crate::render::service_health::Verdict;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use lvsmesh_core::command::Announcement;
use lvsmesh_core::service_health::Level;
use lvsmesh_proto::v1::{RealServerStatus, ServiceStatus, Traffic, WatchTrafficResponse};

/// What rows are sorted by, after what is wrong.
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

    const fn of(self, traffic: &Traffic) -> u64 {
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

    /// The next one, or the one before; after the last comes the first.
    pub(super) fn beside(self, by: isize) -> Self {
        let count = Self::ALL.len();
        let place = Self::ALL.iter().position(|it| *it == self).unwrap_or_default();
        let next = (place + count).saturating_add_signed(by) % count;
        Self::ALL[next]
    }
}

/// One line of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// 0: nobody is served; 1: something is wrong; above that all is well.
    pub(super) rank: u8,
    name: String,
    state: String,
    /// `None`: there are no figures.
    traffic: Option<Traffic>,
}

impl Row {
    /// Beside the others.
    pub(super) fn line(&self, all: &[Self]) -> String {
        let Self { name, state, traffic, .. } = self;
        let (names, states) = widths(all);
        let figures = traffic.map_or_else(String::new, |traffic| {
            Column::ALL.iter().map(|it| format!("{:>11}", short(it.of(&traffic)))).collect()
        });
        format!("{name:<names$}  {state:<states$}{figures}")
    }
}

/// Above the rows. A star marks the column by which they are sorted.
pub(super) fn heading(rows: &[Row], sorted: Option<Column>) -> String {
    let (names, states) = widths(rows);
    let column = |it: &Column| {
        let star = if Some(*it) == sorted { "*" } else { "" };
        format!("{:>11}", format!("{star}{}", it.heading()))
    };
    let columns: String = Column::ALL.iter().map(column).collect();
    format!("{:<names$}  {:<states$}{columns}", "", "")
}

/// Of names and states. A long reason is told above the table.
fn widths(rows: &[Row]) -> (usize, usize) {
    let widest = |text: fn(&Row) -> &str| rows.iter().map(|row| text(row).chars().count()).max();
    let names = widest(|row| &row.name).unwrap_or_default();
    (names.max(12), widest(|row| &row.state).unwrap_or_default())
}

/// Directors, then each service with its real servers; as many of these as there is room for, those in trouble first.
pub(super) fn tree(
    seen: &WatchTrafficResponse,
    sort: Column,
    reverse: bool,
    room: Option<usize>,
) -> Vec<Row> {
    let directors = directors(seen);
    let mut services = services(seen);
    services.sort_by_key(|(row, _)| key(row, sort, reverse));
    for (_, real_servers) in &mut services {
        real_servers.sort_by_key(|row| key(row, sort, reverse));
    }
    let lines = |most: usize| {
        let of =
            |(_, all): &(Row, Vec<Row>)| 1 + all.len().min(most) + usize::from(all.len() > most);
        directors.len() + services.iter().map(of).sum::<usize>()
    };
    let longest = services.iter().map(|(_, all)| all.len()).max().unwrap_or_default();
    let most = match room {
        None => longest,
        Some(room) => (1..=longest).take_while(|most| lines(*most) <= room).last().unwrap_or(0),
    };
    let mut rows = directors;
    for (service, real_servers) in services {
        let more = real_servers.len().saturating_sub(most);
        rows.push(service);
        rows.extend(real_servers.into_iter().take(most));
        if more > 0 {
            let name = format!("  and {more} more");
            rows.push(Row { rank: 3, name, state: String::new(), traffic: None });
        }
    }
    rows
}

/// Real servers alone, of all services.
pub(super) fn list(seen: &WatchTrafficResponse, sort: Column, reverse: bool) -> Vec<Row> {
    let named = services(seen).into_iter().flat_map(|(service, all)| {
        // Without where it listens.
        let whose = service.name.split(' ').next().unwrap_or_default().to_owned();
        let name = move |row: Row| Row { name: format!("{whose} {}", row.name.trim()), ..row };
        all.into_iter().map(name)
    });
    let mut rows: Vec<Row> = named.collect();
    rows.sort_by_key(|row| key(row, sort, reverse));
    rows
}

/// What is wrong comes first, whatever the order of the rest.
fn key(row: &Row, sort: Column, reverse: bool) -> (u8, Reverse<u64>) {
    let figure = row.traffic.as_ref().map_or(0, |traffic| sort.of(traffic));
    (row.rank, Reverse(if reverse { u64::MAX - figure } else { figure }))
}

fn directors(seen: &WatchTrafficResponse) -> Vec<Row> {
    let vips = seen.status.iter().flat_map(|status| &status.vips);
    let holders: Vec<&str> =
        vips.clone().filter(|vip| vip.routed.is_none()).map(|vip| vip.holder.as_str()).collect();
    let routes: Vec<_> = vips.flat_map(|vip| &vip.routed).flat_map(|it| &it.directors).collect();
    let row = |it: &lvsmesh_proto::v1::DirectorTraffic| {
        let own = routes.iter().filter(|route| route.director == it.director);
        let worst = own.map(|route| route.route().unwrap_or_default().effective()).min();
        let (rank, state) = match it.unread.is_empty() {
            false => (1, "unavailable"),
            true if worst == Some(Announcement::Withdrawn) => (1, "! withdrawn"),
            true if worst == Some(Announcement::Spare) => (1, "! spare"),
            true if holders.contains(&it.director.as_str()) => (2, "▲ holds the VIPs"),
            true if worst.is_some() => (2, "▲ announces"),
            true => (2, "ready"),
        };
        let traffic = it.traffic.filter(|_| it.unread.is_empty());
        Row { rank, name: it.director.clone(), state: state.to_owned(), traffic }
    };
    seen.directors.iter().map(row).collect()
}

fn services(seen: &WatchTrafficResponse) -> Vec<(Row, Vec<Row>)> {
    let services = seen.status.iter().flat_map(|status| &status.services);
    let row = |(service, traffic): (&ServiceStatus, &lvsmesh_proto::v1::ServiceTraffic)| {
        let known: BTreeMap<&str, Traffic> = traffic
            .real_servers
            .iter()
            .map(|it| (it.address.as_str(), it.traffic.unwrap_or_default()))
            .collect();
        // Of pools that stand in for the service's own only what is in use.
        let behind = service.sorry.iter().flat_map(|sorry| &sorry.real_servers);
        let behind = behind.filter(|it| it.serving);
        let real_servers =
            service.real_servers.iter().chain(behind).map(|it| real_server(it, &known));
        let serve = format!("{} of {} serving", service.ready, service.total);
        let verdict = Verdict::of(service, seen.status.as_ref().map_or(&[], |status| &status.vips));
        let (rank, state) = match verdict.level {
            Level::Down => (0, format!("✕ {verdict}")),
            Level::Unknown => (0, format!("? {verdict}")),
            Level::Degraded => (1, format!("! {serve}")),
            Level::Serving => (2, format!("● {serve}")),
        };
        let name = format!("{}  {}", service.name, service.listens.join(", "));
        (Row { rank, name, state, traffic: traffic.traffic }, real_servers.collect())
    };
    services.zip(&seen.services).map(row).collect()
}

fn real_server(it: &RealServerStatus, known: &BTreeMap<&str, Traffic>) -> Row {
    let (rank, sign) = match it.state.as_str() {
        "down" => (1, "✕"),
        "drains" => (2, "◐"),
        "serves" => (3, "●"),
        _ => (4, "○"),
    };
    let node = if it.node.is_empty() { String::new() } else { format!(" {}", it.node) };
    let weight =
        if it.state == "serves" { format!(", weight {}", it.weight) } else { String::new() };
    Row {
        rank,
        name: format!("  {}{node}", it.address),
        state: format!("{sign} {}{weight}", it.state),
        traffic: known.get(it.address.as_str()).copied(),
    }
}

/// `1234`, `12.3k`, `4.5M`.
pub(super) fn short(number: u64) -> String {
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
