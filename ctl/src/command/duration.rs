//! Parser for duration arguments.

use std::time::Duration;

use lvsmesh_core::model::text;

pub(super) fn parse_deadline(text: &str) -> Result<Duration, &'static str> {
    text::parse_duration(text).ok_or("expected a number with a unit, such as 90s or 10m")
}

/// Like [`parse_duration_with_days`], but also accepts zero, which needs no unit.
pub(super) fn parse_duration_or_zero(text: &str) -> Result<Duration, &'static str> {
    if text == "0" || text::parse_duration(text) == Some(Duration::ZERO) {
        return Ok(Duration::ZERO);
    }
    parse_duration_with_days(text)
}

/// Parses a non-zero duration. Unlike durations in the document, it may be given in days.
pub(super) fn parse_duration_with_days(text: &str) -> Result<Duration, &'static str> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u64>().ok());
    let duration = match days {
        Some(days) => days.checked_mul(24 * 3600).map(Duration::from_secs),
        None => text::parse_duration(text),
    };
    let error = "expected a number with a unit, such as 90m, 2h or 7d";
    duration.filter(|duration| !duration.is_zero()).ok_or(error)
}
