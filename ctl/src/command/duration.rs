//! How long something is to last.

use std::time::Duration;

use lvsmesh_core::model::text;

/// With days, which no duration of the document has.
pub(super) fn span(text: &str) -> Result<Duration, &'static str> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u64>().ok());
    let span = match days {
        Some(days) => days.checked_mul(24 * 3600).map(Duration::from_secs),
        None => text::parse_duration(text),
    };
    let wrong = "expected a number with a unit, such as 90m, 2h or 7d";
    span.filter(|span| !span.is_zero()).ok_or(wrong)
}
