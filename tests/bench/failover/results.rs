//! The result table and its thresholds.

use std::time::Duration;

use crate::Event;
use crate::stress::StressResult;

/// Result of one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measurement {
    pub(crate) downtime: Duration,
    pub(crate) lost_datagrams: u64,
    pub(crate) double_answers: usize,
    /// Notify script calls on both directors. They are counted only for pauses.
    pub(crate) script_calls: Option<usize>,
}

/// One row of the result table.
pub(crate) struct Row {
    label: String,
    rounds: Vec<Measurement>,
}

impl Row {
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self { label: what.into(), rounds: Vec::new() }
    }

    pub(crate) fn add_round(&mut self, round: Measurement) {
        println!(
            "  {}: dark {:.1} ms, lost {}, twice {}, scripts {}",
            self.label,
            as_millis(round.downtime),
            round.lost_datagrams,
            round.double_answers,
            format_count(round.script_calls)
        );
        self.rounds.push(round);
    }

    fn median_downtime_ms(&self) -> f64 {
        let mut downtimes: Vec<_> = self.rounds.iter().map(|round| round.downtime).collect();
        downtimes.sort();
        let middle = downtimes.len() / 2;
        // With an even count, average the two middle values.
        let lower = if downtimes.len().is_multiple_of(2) {
            downtimes[middle - 1]
        } else {
            downtimes[middle]
        };
        as_millis(lower + downtimes[middle]) / 2.0
    }

    fn max_downtime_ms(&self) -> f64 {
        self.rounds.iter().map(|round| as_millis(round.downtime)).fold(0.0, f64::max)
    }

    fn median_lost_datagrams(&self) -> u64 {
        let mut lost: Vec<_> = self.rounds.iter().map(|round| round.lost_datagrams).collect();
        lost.sort_unstable();
        lost[lost.len() / 2]
    }

    fn total_double_answers(&self) -> usize {
        self.rounds.iter().map(|round| round.double_answers).sum()
    }

    fn total_script_calls(&self) -> Option<usize> {
        self.rounds.iter().map(|round| round.script_calls).sum()
    }
}

fn as_millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

fn format_count(count: Option<usize>) -> String {
    count.map_or_else(|| "-".to_owned(), |count| count.to_string())
}

/// The rows of one case.
pub(crate) struct Comparison {
    pub(crate) event: Event,
    /// Maximum ratio of this build's downtime to keepalived's.
    pub(crate) max_ratio: Option<f64>,
    pub(crate) keepalived: Row,
    /// This build, and then the baseline if there is one.
    pub(crate) releases: Vec<Row>,
}

pub(crate) fn print_table(comparisons: &[Comparison]) {
    println!(
        "{:64}{:>12}{:>10}{:>8}{:>8}{:>9}",
        "", "dark, ms", "longest", "lost", "twice", "scripts"
    );
    for row in comparisons.iter().flat_map(|it| [&it.keepalived].into_iter().chain(&it.releases)) {
        let (median, longest) = (row.median_downtime_ms(), row.max_downtime_ms());
        println!(
            "{:64}{median:>12.1}{longest:>10.1}{:>8}{:>8}{:>9}",
            row.label,
            row.median_lost_datagrams(),
            row.total_double_answers(),
            format_count(row.total_script_calls())
        );
    }
}

/// Prints each threshold and returns whether this build meets all. Downtime ratios must be within their limits, and no
/// request may be answered twice. Planned events must lose no datagram, and a pause of all nodes must run no script.
/// Failover after a kill must take at most half as long as after a silent failure. Each run under load must pass
/// [`StressResult::passed`].
pub(crate) fn check_thresholds(
    comparisons: &[Comparison],
    under_load: &[StressResult],
    pair: bool,
) -> bool {
    let mut passed = true;
    let mut check = |label: String, is_met: bool| {
        println!("{} {label}", if is_met { "met   " } else { "MISSED" });
        passed &= is_met;
    };
    for Comparison { event, max_ratio, keepalived, releases } in comparisons {
        let row = &releases[0];
        let label = &row.label;
        let ratio_to = |other: &Row| row.median_downtime_ms() / other.median_downtime_ms();
        for other in [keepalived].into_iter().chain(&releases[1..]) {
            println!("       {label} / {}: {:.3}", other.label, ratio_to(other));
        }
        if let Some(max) = *max_ratio {
            let ratio = ratio_to(keepalived);
            check(
                format!("{label} / {}: {ratio:.3}, at most {max}", keepalived.label),
                ratio <= max,
            );
        }
        let has_overlap = row.total_double_answers() > 0;
        check(
            format!("{label}: overlap {}", if has_overlap { "seen" } else { "none" }),
            !has_overlap,
        );
        if matches!(event, Event::Stopped | Event::Moved | Event::Restarted) {
            let max = row.rounds.iter().map(|round| round.lost_datagrams).max().unwrap_or(0);
            check(format!("{label}: at most {max} lost in a round, allowed 0"), max == 0);
        }
        if let (Event::AllPaused, Some(calls)) = (event, row.total_script_calls()) {
            check(format!("{label}: {calls} script calls, allowed 0"), calls == 0);
        }
    }
    // The first case of each event has the default profile.
    let downtime_ms = |event: Event| {
        let comparison = comparisons.iter().find(|it| it.event == event)?;
        Some(comparison.releases[0].median_downtime_ms())
    };
    if let (Some(killed), Some(silent)) = (downtime_ms(Event::Killed), downtime_ms(Event::Silent))
        && !pair
    {
        let ratio = killed / silent;
        check(format!("killed / silent: {ratio:.3}, at most 0.5"), ratio <= 0.5);
    }
    for result in under_load {
        check(result.summary(), result.passed());
    }
    passed
}
