//! Sparkline of new connections per second, with marks for failovers.

use std::collections::VecDeque;

use lvsmesh_core::events::Kind;
use lvsmesh_proto::v1::Event;

use super::rows::format_si;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const LABEL_WIDTH: usize = 16;

/// Renders the graph of new connections per second, newest on the right. `rates` has `(Unix time in ms, rate)` pairs,
/// oldest first. Returns no lines for fewer than two samples.
pub(super) fn render_graph(
    rates: &VecDeque<(u64, u64)>,
    failovers: &[Event],
    width: usize,
) -> Vec<String> {
    let graph_width = width.saturating_sub(LABEL_WIDTH).min(rates.len());
    let visible: Vec<(u64, u64)> = rates.iter().copied().skip(rates.len() - graph_width).collect();
    let [(start_ms, _), .., (_, current_rate)] = visible.as_slice() else { return Vec::new() };
    let max_rate = visible.iter().map(|(_, rate)| *rate).max().unwrap_or_default().max(1);
    let bar = |(_, rate): &(u64, u64)| {
        // Scale to 0..=7, relative to the highest rate.
        let height = usize::try_from(rate * 7 / max_rate).unwrap_or_default();
        BARS[height.min(7)]
    };
    let bars: String = visible.iter().map(bar).collect();
    let mut lines =
        vec![format!("{:<LABEL_WIDTH$}{bars}", format!("{} conn/s", format_si(*current_rate)))];
    let mut marks = vec![' '; graph_width];
    for event in failovers.iter().filter(|event| event.unix_ms >= *start_ms) {
        let index = visible
            .partition_point(|(sample_ms, _)| *sample_ms < event.unix_ms)
            .min(graph_width - 1);
        let lost = event.event_kind() == Some(Kind::VipsLost);
        let set = if event.failover_set.is_empty() {
            String::new()
        } else {
            format!("{}: ", event.failover_set)
        };
        let label =
            if lost { format!("✕ {set}nobody") } else { format!("▲ {set}{}", event.node) };
        for (mark, letter) in marks.iter_mut().skip(index).zip(label.chars()) {
            *mark = letter;
        }
    }
    let marks = marks.into_iter().collect::<String>();
    if !marks.trim().is_empty() {
        lines.push(format!("{:<LABEL_WIDTH$}{}", "failovers", marks.trim_end()));
    }
    lines
}
