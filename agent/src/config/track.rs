//! `track`: programs that say whether this director should hold the VIPs.

use std::time::Duration;

use lvsmesh_core::model::text::parse_duration;

use super::checks::{self, Checks};
use super::section::{Section, text};

/// What keepalived has in `vrrp_script` and `track_script`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Track {
    /// The programs, and whom they run as.
    pub programs: Checks,
    /// Between two runs of a program.
    pub interval: Duration,
    /// A run that takes longer has failed.
    pub timeout: Duration,
    /// A program counts as failing after so many failures in a row, at least 1.
    pub fall: u32,
    /// And as passing after so many successes, at least 1.
    pub rise: u32,
}

/// `None` after a fault.
pub(super) fn read(mut section: Section<'_>) -> Option<Track> {
    let interval = section.or("interval", "1s", span);
    let timeout = section.or("timeout", "3s", span);
    let fall = section.optional("fall", count).unwrap_or(2);
    let rise = section.optional("rise", count).unwrap_or(2);
    let programs = checks::read(section);
    Some(Track { programs, interval: interval?, timeout: timeout?, fall, rise })
}

fn span(value: toml::Value) -> Result<Duration, String> {
    let text = text(value)?;
    let allowed = Duration::from_millis(100)..=Duration::from_secs(3600);
    let span = parse_duration(&text).filter(|span| allowed.contains(span));
    span.ok_or_else(|| format!("`{text}` is not a duration from 100ms to 1h; write 2s or 500ms"))
}

fn count(value: toml::Value) -> Result<u32, String> {
    let count = value.as_integer().and_then(|count| u32::try_from(count).ok());
    let count = count.filter(|count| (1..=100).contains(count));
    count.ok_or_else(|| format!("expected a number from 1 to 100, found {value}"))
}
