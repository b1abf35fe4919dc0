//! Parser for `--since`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use crate::command::duration::parse_duration_with_days;

/// Parses a duration before now, or a time. Returns Unix milliseconds.
pub(super) fn parse(argument: &str) -> Result<u64, &'static str> {
    parse_at(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(), argument).ok_or(
        "expected a duration such as 90m, 2h or 7d, or a time such as 2026-03-01, 2026-03-01T12:00 or \
         2026-03-01T12:00:00+01:00",
    )
}

fn parse_at(now: Duration, argument: &str) -> Option<u64> {
    match parse_duration_with_days(argument) {
        Ok(duration) => u64::try_from(now.saturating_sub(duration).as_millis()).ok(),
        Err(_) => parse_time(argument),
    }
}

/// Parses an RFC 3339 time. The offset, the seconds, or all but the date may be omitted.
fn parse_time(argument: &str) -> Option<u64> {
    // Reject a zone name such as `[Europe/Paris]`, which would be ignored.
    let pieces = Pieces::parse(argument).ok().filter(|it| it.time_zone_annotation().is_none())?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let time = pieces.to_numeric_offset().unwrap_or(Offset::UTC).to_timestamp(local).ok()?;
    Some(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::text;

    use super::*;

    #[test]
    fn since_is_a_duration_before_now_or_a_time() {
        let now = Duration::from_secs(1_709_210_096);
        #[rustfmt::skip]
        let cases = [
            ("90m",                         Some("2024-02-29T11:04:56Z")),
            ("2d",                          Some("2024-02-27T12:34:56Z")),
            ("99999d",                      Some("1970-01-01T00:00:00Z")),
            ("1970-01-01",                  Some("1970-01-01T00:00:00Z")),
            ("2024-02-29T12:34:56Z",        Some("2024-02-29T12:34:56Z")),
            ("2100-03-01 07:05",            Some("2100-03-01T07:05:00Z")),
            ("2024-01-01T00:30:00+01:00",   Some("2023-12-31T23:30:00Z")),
            ("2024-12-31T23:00-05:30",      Some("2025-01-01T04:30:00Z")),
            ("1970-01-01T00:00+01:00",      Some("1970-01-01T00:00:00Z")),
            ("2024-02-29T12:00[CET]",       None),
            ("2023-02-29",                  None),
            ("2024-13-01",                  None),
            ("2024-02-29T24:00",            None),
            ("2024-02-29T12:00Z1",          None),
            ("12:00",                       None),
            ("10",                          None),
            ("",                            None),
        ];
        for (argument, expected) in cases {
            assert_eq!(parse_at(now, argument).map(text::time).as_deref(), expected, "{argument}");
        }
    }
}
