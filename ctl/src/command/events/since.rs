//! Parser for `--since`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::model::text;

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

/// Parses an RFC 3339 time without fractions. The zone, the seconds, or all but the date may be omitted.
fn parse_time(argument: &str) -> Option<u64> {
    let (date, clock) = argument.split_once(['T', ' ']).unwrap_or((argument, "00:00"));
    let (clock, zone) = clock.split_at(clock.find(['Z', '+', '-']).unwrap_or(clock.len()));
    let local_ms = parse_date(date)? + parse_clock(clock)?;
    match zone.split_at_checked(1) {
        None | Some(("Z", "")) => Some(local_ms),
        Some(("+", offset)) => Some(local_ms.saturating_sub(parse_clock(offset)?)),
        Some(("-", offset)) => Some(local_ms + parse_clock(offset)?),
        Some(_) => None,
    }
}

/// Converts `YYYY-MM-DD` to Unix milliseconds.
fn parse_date(date: &str) -> Option<u64> {
    let [year @ 1970..=9999, month @ 1..=12, day @ 1..=31] = parse_numbers(date, '-')?[..] else {
        return None;
    };
    // Count years from March, so that the leap day comes last.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    let unix_ms = (days - 719_469) * 86_400_000;
    // Reject a day that the month does not have.
    text::time(unix_ms).starts_with(date).then_some(unix_ms)
}

/// Converts `HH:MM` or `HH:MM:SS` to milliseconds.
fn parse_clock(clock: &str) -> Option<u64> {
    let (hour, minute, second) = match parse_numbers(clock, ':')?[..] {
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    (hour < 24 && minute < 60 && second < 60).then(|| ((hour * 60 + minute) * 60 + second) * 1000)
}

fn parse_numbers(list: &str, separator: char) -> Option<Vec<u64>> {
    list.split(separator).map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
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
