//! Output of `lvsctl top`: an interactive screen, or a plain report.

mod graph;
mod rows;

use std::collections::VecDeque;

use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::{Event, WatchTrafficResponse};
use serde::Serialize;

use super::{counted, time};
use lvsmesh_proto::json::Timed;
use rows::{Column, Row};

/// Number of samples kept for the graph. It exceeds any likely terminal width, so the graph can fill the screen.
const MAX_SAMPLES: usize = 500;
/// Maximum number of problems on the screen. `lvsctl status` lists all of them.
const MAX_SHOWN_PROBLEMS: usize = 5;

/// State of the interactive screen: display settings and sample history.
#[derive(Debug, Default)]
pub(crate) struct View {
    latest_sample: Option<Box<WatchTrafficResponse>>,
    is_disconnected: bool,
    sort_column: Column,
    is_sort_reversed: bool,
    /// Whether to show the real servers of all services in one list instead of a tree.
    is_list_mode: bool,
    scroll_offset: usize,
    /// Samples of `(Unix time in ms, new connections per second)`, oldest first.
    connection_rates: VecDeque<(u64, u64)>,
    /// Events in which the VIPs moved or were lost.
    failovers: Vec<Event>,
}

impl View {
    /// Adds a sample. `None` marks the view as disconnected.
    pub(crate) fn update(&mut self, sample: Option<Box<WatchTrafficResponse>>) {
        self.is_disconnected = sample.is_none();
        let Some(sample) = sample else { return };
        if self.connection_rates.len() == MAX_SAMPLES {
            self.connection_rates.pop_front();
        }
        self.connection_rates.push_back((sample.unix_ms, sum_connection_rates(&sample)));
        let failovers = sample.events.iter().filter(|event| event.kind.starts_with("vips-"));
        for event in failovers {
            // After a reconnect, the new agent repeats earlier events.
            if self.failovers.last().is_none_or(|last| last.number < event.number) {
                self.failovers.push(event.clone());
            }
        }
        let excess = self.failovers.len().saturating_sub(MAX_SAMPLES);
        drop(self.failovers.drain(..excess));
        self.latest_sample = Some(sample);
    }

    pub(crate) fn shift_sort_column(&mut self, offset: isize) {
        self.sort_column = self.sort_column.shifted(offset);
    }

    pub(crate) fn toggle_sort_order(&mut self) {
        self.is_sort_reversed = !self.is_sort_reversed;
    }

    pub(crate) fn toggle_list_mode(&mut self) {
        (self.is_list_mode, self.scroll_offset) = (!self.is_list_mode, 0);
    }

    pub(crate) fn scroll(&mut self, offset: isize) {
        self.scroll_offset = self.scroll_offset.saturating_add_signed(offset);
    }

    /// Renders the lines of one frame for a terminal of the given size.
    pub(crate) fn render_frame(
        &mut self,
        width: usize,
        height: usize,
        colours: bool,
    ) -> Vec<String> {
        let paint = |line: &StyledLine| line.render(width, colours);
        let Some(sample) = &self.latest_sample else {
            return vec![sanitize_and_truncate("connecting to the fleet", width)];
        };
        let mut lines = header_lines(sample, MAX_SHOWN_PROBLEMS);
        if self.is_disconnected {
            let notice = "STALE: no agent is reachable; showing the last data";
            lines.insert(0, StyledLine::error(notice.to_owned()));
        }
        if let Some(event) = self.failovers.last() {
            lines.push(StyledLine::plain(format!("▲ {}  {}", time(event.unix_ms), event.text)));
        }
        let graph = graph::render_graph(&self.connection_rates, &self.failovers, width);
        lines.extend(graph.into_iter().map(StyledLine::plain));
        lines.push(StyledLine::plain(String::new()));
        let key_help = "q quit   < > sort by   R reverse   t list or tree   ↑ ↓ scroll";
        let max_rows = height.saturating_sub(lines.len() + 2);
        let rows = match self.is_list_mode {
            true => rows::list_rows(sample, self.sort_column, self.is_sort_reversed),
            false => {
                rows::tree_rows(sample, self.sort_column, self.is_sort_reversed, Some(max_rows))
            }
        };
        self.scroll_offset = self.scroll_offset.min(rows.len().saturating_sub(max_rows));
        let widths = rows::column_widths(&rows);
        lines.push(StyledLine::heading(rows::heading_line(widths, Some(self.sort_column))));
        let visible = rows.iter().skip(self.scroll_offset).take(max_rows);
        lines.extend(visible.map(|row| StyledLine::for_row(row, widths)));
        let mut text: Vec<String> = lines.iter().map(paint).collect();
        text.truncate(height.saturating_sub(1));
        text.resize(height.saturating_sub(1), String::new());
        text.push(paint(&StyledLine::dimmed(key_help.to_owned())));
        text
    }
}

/// Renders a complete sample as plain text, for a pipe or a file.
pub(crate) fn render_plain_text(sample: &WatchTrafficResponse) -> String {
    let rows = rows::tree_rows(sample, Column::default(), false, None);
    let mut lines = header_lines(sample, usize::MAX);
    lines.push(StyledLine::plain(String::new()));
    let widths = rows::column_widths(&rows);
    lines.push(StyledLine::heading(rows::heading_line(widths, None)));
    lines.extend(rows.iter().map(|row| StyledLine::for_row(row, widths)));
    lines
        .iter()
        .map(|line| format!("{}\n", sanitize_and_truncate(&line.text, usize::MAX).trim_end()))
        .collect()
}

/// Returns the summary line, and up to `max_concerns` problems.
fn header_lines(sample: &WatchTrafficResponse, max_concerns: usize) -> Vec<StyledLine> {
    let status = sample.status.clone().unwrap_or_default();
    let count_concerns = |severity: Severity| {
        status.concerns.iter().filter(|it| it.severity() == Some(severity)).count()
    };
    let (outages, troubles) = (count_concerns(Severity::Outage), count_concerns(Severity::Trouble));
    let (state, style): (String, fn(String) -> StyledLine) =
        match status.summary.as_ref().map_or("", |it| it.state.as_str()) {
            "serving" => ("serving".into(), StyledLine::plain),
            "empty" => ("no services yet".into(), StyledLine::plain),
            state @ "degraded" => (state.to_uppercase(), StyledLine::warning),
            state => (state.to_uppercase(), StyledLine::error),
        };
    let warning_count = match outages + troubles {
        0 => "nothing to do".to_owned(),
        count => counted(count, "warning"),
    };
    let summary = format!(
        "{}: {state}, {warning_count}   (seen by {} at {})",
        status.fleet,
        status.answered_by,
        time(sample.unix_ms)
    );
    let mut lines = vec![style(summary)];
    let problems = status.concerns.iter().filter(|it| it.severity() != Some(Severity::Note));
    for concern in problems.take(max_concerns) {
        let is_outage = concern.severity() == Some(Severity::Outage);
        let sign = if is_outage { "✕" } else { "!" };
        let text = format!("{sign} {}  `{}`", concern.what, concern.command);
        lines.push(if is_outage { StyledLine::error(text) } else { StyledLine::warning(text) });
    }
    if outages + troubles > max_concerns {
        let more = outages + troubles - max_concerns;
        lines.push(StyledLine::warning(format!("  and {more} more: `lvsctl status`")));
    }
    lines
}

fn sum_connection_rates(sample: &WatchTrafficResponse) -> u64 {
    let traffic = sample.services.iter().filter_map(|service| service.traffic.as_ref());
    traffic.map(|it| it.connections_per_second).sum()
}

/// A line of text with its ANSI SGR colour parameters.
struct StyledLine {
    text: String,
    colour: &'static str,
}

impl StyledLine {
    fn plain(text: String) -> Self {
        Self { text, colour: "" }
    }

    fn heading(text: String) -> Self {
        Self { text, colour: "7" }
    }

    fn dimmed(text: String) -> Self {
        Self { text, colour: "2" }
    }

    fn warning(text: String) -> Self {
        Self { text, colour: "33" }
    }

    fn error(text: String) -> Self {
        Self { text, colour: "31;1" }
    }

    fn for_row(row: &Row, widths: rows::Widths) -> Self {
        let text = row.format_line(widths);
        match row.health_rank {
            0 => Self::error(text),
            1 => Self::warning(text),
            _ => Self::plain(text),
        }
    }

    fn render(&self, width: usize, colours: bool) -> String {
        let text = sanitize_and_truncate(&self.text, width);
        match self.colour {
            "" => text,
            _ if !colours => text,
            colour => format!("\x1b[{colour}m{text}\x1b[0m"),
        }
    }
}

/// Truncates `text` to `width` characters, and replaces control characters with spaces.
fn sanitize_and_truncate(text: &str, width: usize) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(width).collect()
}

/// JSON and YAML output of one sample.
#[derive(Debug, Serialize)]
pub(crate) struct Json<'a> {
    unix_ms: u64,
    status: Option<v1::StatusResponse>,
    services: &'a [v1::ServiceTraffic],
    directors: &'a [v1::DirectorTraffic],
    events: Vec<Timed<Event>>,
}

pub(crate) fn json(sample: &WatchTrafficResponse) -> Json<'_> {
    Json {
        unix_ms: sample.unix_ms,
        status: sample.status.clone(),
        services: &sample.services,
        directors: &sample.directors,
        events: sample.events.iter().map(Event::timed).collect(),
    }
}

#[cfg(test)]
mod tests;
