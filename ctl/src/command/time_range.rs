//! The options `--since` and `--until`.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::Time;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};

use super::duration::parse_duration_with_days;
use crate::error::Failure;
use crate::render;

/// Limits a listing to a period. Both ends are in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct TimeRange {
    /// Show only what happened since a duration ago (2h, 7d), a local time (03:12, yesterday, "yesterday 23:00"), or
    /// a date in UTC (2026-03-01T12:00).
    #[arg(long, value_name = "WHEN", value_parser = parse, allow_hyphen_values = true)]
    pub(super) since: Option<u64>,

    /// Show only what happened until then; the forms are those of --since.
    #[arg(long, value_name = "WHEN", value_parser = parse, allow_hyphen_values = true, conflicts_with = "watch")]
    pub(super) until: Option<u64>,
}

impl TimeRange {
    pub(super) fn check(self) -> Result<(), Failure> {
        let Some((since, until)) =
            self.since.zip(self.until).filter(|(since, until)| since > until)
        else {
            return Ok(());
        };
        let message =
            format!("--since {} is after --until {}", render::time(since), render::time(until));
        Err(Failure::usage(message).with_hint("a time of day means today; try \"yesterday 23:00\""))
    }

    pub(super) const fn is_limited(self) -> bool {
        self.since.is_some() || self.until.is_some()
    }

    /// Whether the period includes this time. It includes all of its last second, because output shows whole seconds.
    pub(super) fn contains(self, unix_ms: u64) -> bool {
        self.since.is_none_or(|since| since <= unix_ms)
            && self.until.is_none_or(|until| unix_ms / 1000 <= until / 1000)
    }

    /// Returns ` since TIME until TIME` for messages, without the ends that are open.
    pub(super) fn message_suffix(self) -> String {
        let ends = [("since", self.since), ("until", self.until)].into_iter();
        ends.filter_map(|(word, end)| Some(format!(" {word} {}", render::time(end?)))).collect()
    }
}

fn parse(argument: &str) -> Result<u64, &'static str> {
    let time = parse_at(Timestamp::now(), &TimeZone::system(), argument).ok_or(
        "expected a duration such as 90m or 7d, a local time such as 03:12, today or \"yesterday 23:00\", or a date \
         such as 2026-03-01, 2026-03-01T12:00 or 2026-03-01T12:00:00+01:00",
    )?;
    Ok(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

fn parse_at(now: Timestamp, zone: &TimeZone, argument: &str) -> Option<Timestamp> {
    parse_age(argument)
        .map(|age| now.checked_sub(age).unwrap_or(Timestamp::UNIX_EPOCH))
        .or_else(|| parse_local_time(now, zone, argument))
        .or_else(|| parse_date(argument))
}

/// Parses `now`, `2h`, `-2h` or `2h ago`.
fn parse_age(argument: &str) -> Option<Duration> {
    if argument == "now" {
        return Some(Duration::ZERO);
    }
    let duration = argument.strip_prefix('-').or_else(|| argument.strip_suffix(" ago"));
    parse_duration_with_days(duration.unwrap_or(argument)).ok()
}

/// Parses `today` or `yesterday`, a time of day, or both.
fn parse_local_time(now: Timestamp, zone: &TimeZone, argument: &str) -> Option<Timestamp> {
    let (day, time) = match argument.split_once(' ') {
        Some(day_and_time) => day_and_time,
        None if argument.contains(':') => ("today", argument),
        None => (argument, "00:00"),
    };
    let today = zone.to_datetime(now).date();
    let date = match day {
        "today" => today,
        "yesterday" => today.yesterday().ok()?,
        _ => return None,
    };
    let time = Time::strptime("%H:%M:%S", time).or_else(|_| Time::strptime("%H:%M", time)).ok()?;
    zone.to_timestamp(date.to_datetime(time)).ok()
}

/// Parses an RFC 3339 time. The seconds, or all but the date, may be omitted. Without an offset it is in UTC, like the
/// times in the output.
fn parse_date(argument: &str) -> Option<Timestamp> {
    // Reject a zone name such as `[Europe/Paris]`, which would be ignored.
    let pieces = Pieces::parse(argument).ok().filter(|it| it.time_zone_annotation().is_none())?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    pieces.to_numeric_offset().unwrap_or(Offset::UTC).to_timestamp(local).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_a_duration_before_now_a_local_time_or_a_date() {
        // Half past midnight on 1 April in Paris, a day after the clocks went forward.
        let now = "2024-03-31T22:30:00Z".parse().unwrap();
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        #[rustfmt::skip]
        let cases = [
            ("now",                         Some("2024-03-31T22:30:00Z")),
            ("90m",                         Some("2024-03-31T21:00:00Z")),
            ("-90m",                        Some("2024-03-31T21:00:00Z")),
            ("2d ago",                      Some("2024-03-29T22:30:00Z")),
            ("99999999d",                   Some("1970-01-01T00:00:00Z")),
            ("00:12",                       Some("2024-03-31T22:12:00Z")),
            ("3:12:05",                     Some("2024-04-01T01:12:05Z")),
            ("today",                       Some("2024-03-31T22:00:00Z")),
            ("yesterday",                   Some("2024-03-30T23:00:00Z")),
            ("yesterday 23:00",             Some("2024-03-31T21:00:00Z")),
            ("1970-01-01",                  Some("1970-01-01T00:00:00Z")),
            ("2024-02-29T12:34:56Z",        Some("2024-02-29T12:34:56Z")),
            ("2100-03-01 07:05",            Some("2100-03-01T07:05:00Z")),
            ("2024-01-01T00:30:00+01:00",   Some("2023-12-31T23:30:00Z")),
            ("2024-12-31T23:00-05:30",      Some("2025-01-01T04:30:00Z")),
            ("2024-02-29T12:00[CET]",       None),
            ("2023-02-29",                  None),
            ("2024-13-01",                  None),
            ("2024-02-29T24:00",            None),
            ("2024-02-29T12:00Z1",          None),
            ("24:00",                       None),
            ("12:00Z",                      None),
            ("10",                          None),
            ("",                            None),
        ];
        for (argument, expected) in cases {
            let parsed = parse_at(now, &zone, argument).map(|it| it.to_string());
            assert_eq!(parsed.as_deref(), expected, "{argument}");
        }
        assert_eq!(parse("99999d"), Ok(0));
    }

    #[test]
    fn range_includes_both_ends_and_must_not_be_reversed() {
        let range = TimeRange { since: Some(2000), until: Some(5000) };
        assert_eq!(
            [1999, 2000, 5999, 6000].map(|it| range.contains(it)),
            [false, true, true, false]
        );
        assert!(range.check().is_ok());
        assert!(TimeRange { since: Some(5001), ..range }.check().is_err());
    }
}
