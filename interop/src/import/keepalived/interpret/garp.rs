//! Parses gratuitous ARP settings.

use std::time::Duration;

use lvsmesh_core::document::limits;
use lvsmesh_core::model::{Garp, text};

use super::value;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// The gratuitous ARP settings of `global_defs` or of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GarpSettings {
    repeat_count: Option<u32>,
    second_burst_delay: Option<Duration>,
    refresh_interval: Option<Duration>,
    packet_interval: Option<Duration>,
}

impl GarpSettings {
    /// Applies `node` if it is a gratuitous ARP statement, with or without the `vrrp_` prefix.
    pub(super) fn apply_statement(&mut self, node: &Node, outcomes: &mut Outcomes) {
        let keyword = node.keyword();
        match keyword.trim_prefix("vrrp_") {
            "garp_master_repeat" => {
                self.repeat_count = value::parse_number(node, 1, u32::MAX, outcomes);
            }
            "garp_master_delay" => self.second_burst_delay = value::parse_timer(node, outcomes),
            "garp_master_refresh" => {
                let duration = value::parse_timer(node, outcomes);
                self.refresh_interval = duration.map(|duration| match duration {
                    Duration::ZERO => duration,
                    _ => clamp_and_report(node, duration, &limits::GARP_REFRESH, outcomes),
                });
            }
            "garp_interval" | "gna_interval" => {
                let duration = value::parse_timer(node, outcomes);
                let clamped =
                    duration.map(|it| clamp_and_report(node, it, &limits::GARP_INTERVAL, outcomes));
                self.packet_interval = self.packet_interval.max(clamped);
            }
            _ => {}
        }
    }

    /// Converts the settings to the document's. Unset values get lvsmesh's defaults, which send more announcements.
    pub(super) fn into_garp(self) -> Garp {
        let default = Garp::default();
        // keepalived sends a second burst after the delay.
        let bursts =
            if self.second_burst_delay.is_some_and(|delay| delay.is_zero()) { 1 } else { 2 };
        let max_repeat = u32::try_from(*limits::GARP_REPEAT.end()).unwrap_or(u32::MAX);
        let repeat = self.repeat_count.map(|repeat| repeat.saturating_mul(bursts).min(max_repeat));
        Garp {
            repeat: repeat.and_then(|repeat| repeat.try_into().ok()).unwrap_or(default.repeat),
            refresh: self.refresh_interval.unwrap_or(default.refresh),
            interval: self.packet_interval.unwrap_or(default.interval),
        }
    }
}

fn clamp_and_report(
    node: &Node,
    original: Duration,
    range: &std::ops::RangeInclusive<Duration>,
    outcomes: &mut Outcomes,
) -> Duration {
    let clamped = original.clamp(*range.start(), *range.end());
    if original != clamped {
        let [original, clamped] = [original, clamped].map(text::duration);
        outcomes.mark_changed(node.id, format!("{original} was changed to {clamped}"));
    }
    clamped
}
