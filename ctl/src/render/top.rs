//! What the fleet carries: a screen that changes, or a page.

mod graph;
mod rows;

use std::collections::VecDeque;

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::{Event, Traffic, WatchTrafficResponse};
use serde::Serialize;

use super::{status, time};
use lvsmesh_proto::json::Timed;
use rows::{Column, Row};

/// So many figures are remembered for the graph; no terminal is wider.
const REMEMBERED: usize = 500;
/// So much of what is wrong is shown; `lvsctl status` has all.
const CONCERNS: usize = 5;

/// What somebody looks at, and what they have seen so far.
#[derive(Debug, Default)]
pub(crate) struct View {
    seen: Option<Box<WatchTrafficResponse>>,
    /// No agent answers.
    silent: bool,
    sort: Column,
    reverse: bool,
    /// Real servers of all services in one list.
    list: bool,
    first: usize,
    /// When, and how many new connections a second there were.
    rates: VecDeque<(u64, u64)>,
    /// Times at which the VIPs moved, and to whom.
    moves: Vec<Event>,
}

impl View {
    /// Takes new figures, or takes note that there are none.
    pub(crate) fn see(&mut self, seen: Option<Box<WatchTrafficResponse>>) {
        self.silent = seen.is_none();
        let Some(seen) = seen else { return };
        if self.rates.len() == REMEMBERED {
            self.rates.pop_front();
        }
        self.rates.push_back((seen.unix_ms, total(&seen).connections_per_second));
        let moves = seen.events.iter().filter(|event| event.kind.starts_with("vips-"));
        for event in moves {
            // Another agent begins with events that are known.
            if self.moves.last().is_none_or(|last| last.number < event.number) {
                self.moves.push(event.clone());
            }
        }
        let old = self.moves.len().saturating_sub(REMEMBERED);
        drop(self.moves.drain(..old));
        self.seen = Some(seen);
    }

    pub(crate) fn sort(&mut self, by: isize) {
        self.sort = self.sort.beside(by);
    }

    pub(crate) fn reverse(&mut self) {
        self.reverse = !self.reverse;
    }

    pub(crate) fn list(&mut self) {
        (self.list, self.first) = (!self.list, 0);
    }

    pub(crate) fn scroll(&mut self, by: isize) {
        self.first = self.first.saturating_add_signed(by);
    }

    /// Lines that fit into a terminal of that size.
    pub(crate) fn screen(&mut self, width: usize, height: usize, colours: bool) -> Vec<String> {
        let paint = |line: &Line| line.painted(width, colours);
        let Some(seen) = &self.seen else {
            return vec![cut("connecting to the fleet", width)];
        };
        let mut lines = head(seen, CONCERNS);
        if self.silent {
            lines.insert(0, Line::bad("no agent is reachable; showing the last data".to_owned()));
        }
        lines.extend(
            self.moves
                .last()
                .map(|event| Line::plain(format!("▲ {}  {}", time(event.unix_ms), event.text))),
        );
        lines.extend(graph::lines(&self.rates, &self.moves, width).into_iter().map(Line::plain));
        lines.push(Line::plain(String::new()));
        let keys = "q quit   < > sort by   R reverse   t list or tree   ↑ ↓ scroll";
        let room = height.saturating_sub(lines.len() + 2);
        let rows = match self.list {
            true => rows::list(seen, self.sort, self.reverse),
            false => rows::tree(seen, self.sort, self.reverse, Some(room)),
        };
        self.first = self.first.min(rows.len().saturating_sub(room));
        lines.push(Line::head(rows::heading(&rows, Some(self.sort))));
        let shown = rows.iter().skip(self.first).take(room);
        lines.extend(shown.map(|row| Line::row(row, &rows)));
        let mut text: Vec<String> = lines.iter().map(paint).collect();
        text.truncate(height.saturating_sub(1));
        text.resize(height.saturating_sub(1), String::new());
        text.push(paint(&Line::soft(keys.to_owned())));
        text
    }
}

/// All of it, for a pipe or a file.
pub(crate) fn page(seen: &WatchTrafficResponse) -> String {
    let rows = rows::tree(seen, Column::default(), false, None);
    let mut lines = head(seen, usize::MAX);
    lines.push(Line::plain(String::new()));
    lines.push(Line::head(rows::heading(&rows, None)));
    lines.extend(rows.iter().map(|row| Line::row(row, &rows)));
    lines.iter().map(|line| format!("{}\n", cut(&line.text, usize::MAX).trim_end())).collect()
}

/// Whether it serves, and what is wrong.
fn head(seen: &WatchTrafficResponse, most: usize) -> Vec<Line> {
    let status = seen.status.clone().unwrap_or_default();
    let of = |weight: &str| status.concerns.iter().filter(|it| it.weight == weight).count();
    let (outages, troubles) = (of("outage"), of("trouble"));
    let serves = match outages {
        0 if status.vips.is_empty() && status.services.is_empty() => "no services yet",
        0 => "serving",
        _ => "NOT ALL SERVICES ARE UP",
    };
    let to_do = match outages + troubles {
        0 => "nothing to do".to_owned(),
        1 => "1 warning".to_owned(),
        count => format!("{count} warnings"),
    };
    let said = format!(
        "{}: {serves}, {to_do}   (seen by {} at {})",
        status.fleet,
        status.answered_by,
        time(seen.unix_ms)
    );
    let mut lines = vec![if outages == 0 { Line::plain(said) } else { Line::bad(said) }];
    let wrong = status.concerns.iter().filter(|it| it.weight != "note");
    for concern in wrong.take(most) {
        let sign = if concern.weight == "outage" { "✕" } else { "!" };
        let text = format!("{sign} {}  `{}`", concern.what, concern.command);
        lines.push(if concern.weight == "outage" { Line::bad(text) } else { Line::odd(text) });
    }
    if outages + troubles > most {
        lines.push(Line::odd(format!("  and {} more: `lvsctl status`", outages + troubles - most)));
    }
    lines
}

fn total(seen: &WatchTrafficResponse) -> Traffic {
    let mut sum = Traffic::default();
    for traffic in seen.services.iter().filter_map(|service| service.traffic.as_ref()) {
        sum.connections_per_second += traffic.connections_per_second;
    }
    sum
}

/// A line, and how it looks.
struct Line {
    text: String,
    colour: &'static str,
}

impl Line {
    fn plain(text: String) -> Self {
        Self { text, colour: "" }
    }

    fn head(text: String) -> Self {
        Self { text, colour: "7" }
    }

    fn soft(text: String) -> Self {
        Self { text, colour: "2" }
    }

    fn odd(text: String) -> Self {
        Self { text, colour: "33" }
    }

    fn bad(text: String) -> Self {
        Self { text, colour: "31;1" }
    }

    fn row(row: &Row, all: &[Row]) -> Self {
        let text = row.line(all);
        match row.rank {
            0 => Self::bad(text),
            1 => Self::odd(text),
            _ => Self::plain(text),
        }
    }

    fn painted(&self, width: usize, colours: bool) -> String {
        let text = cut(&self.text, width);
        match self.colour {
            "" => text,
            _ if !colours => text,
            colour => format!("\x1b[{colour}m{text}\x1b[0m"),
        }
    }
}

/// No longer than the terminal is wide, and without what a terminal would obey.
fn cut(text: &str, width: usize) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(width).collect()
}

/// One sample.
#[derive(Debug, Serialize)]
pub(crate) struct Json<'a> {
    unix_ms: u64,
    status: Option<v1::StatusResponse>,
    services: &'a [v1::ServiceTraffic],
    directors: &'a [v1::DirectorTraffic],
    events: Vec<Timed<Event>>,
}

pub(crate) fn json(seen: &WatchTrafficResponse) -> Json<'_> {
    Json {
        unix_ms: seen.unix_ms,
        status: seen.status.as_ref().map(status::json),
        services: &seen.services,
        directors: &seen.directors,
        events: seen.events.iter().map(Event::timed).collect(),
    }
}

#[cfg(test)]
mod tests;
