//! Parsing and formatting of durations, names, lists and timestamps.

use std::fmt::Display;
use std::time::Duration;

use jiff::civil::date;

/// Units of duration text, largest first, with their length in milliseconds.
const UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Formats a duration in the largest unit that gives a whole number: `1h`, `90s`, `500ms`. Zero is `0s`.
///
/// Truncates to milliseconds, which is the finest resolution in the document.
#[must_use]
pub fn duration(value: Duration) -> String {
    let millis = value.as_millis();
    if millis == 0 {
        return "0s".to_owned();
    }
    let (unit, unit_ms) = UNITS
        .into_iter()
        .find(|&(_, unit_ms)| millis.is_multiple_of(u128::from(unit_ms)))
        .expect("every whole number divides by one");
    format!("{}{unit}", millis / u128::from(unit_ms))
}

/// Maximum number of names or addresses that one line lists.
const MAX_LISTED: usize = 5;

/// Lists the first few items, and counts the others.
pub(crate) fn summarize(items: impl IntoIterator<Item = impl Display>) -> String {
    summarize_after(MAX_LISTED, items)
}

/// Lists the first `limit` items, and counts the others.
pub(crate) fn summarize_after(
    limit: usize,
    items: impl IntoIterator<Item = impl Display>,
) -> String {
    let mut items = items.into_iter();
    let listed: Vec<String> = items.by_ref().take(limit).map(|it| it.to_string()).collect();
    match items.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

/// Maximum length in bytes of a message that may quote input.
const MAX_MESSAGE_LEN: usize = 2048;

/// Shortens a message that may quote input of any size. Removes the middle, because the cause often follows the quote.
#[must_use]
pub fn shorten_message(message: String) -> String {
    const ELLIPSIS: &str = "…";
    if message.len() <= MAX_MESSAGE_LEN {
        return message;
    }
    let kept_len = (MAX_MESSAGE_LEN - ELLIPSIS.len()) / 2;
    let start = &message[..message.floor_char_boundary(kept_len)];
    let end = &message[message.ceil_char_boundary(message.len() - kept_len)..];
    [start, ELLIPSIS, end].concat()
}

/// Parses a whole number directly followed by `ms`, `s`, `m` or `h`, without whitespace.
///
/// Returns `None` for any other text, and for more than `u64::MAX` milliseconds.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().ok()?;
    let (_, unit_ms) = UNITS.into_iter().find(|&(name, _)| name == unit)?;
    number.checked_mul(unit_ms).map(Duration::from_millis)
}

/// Whether `text` is a valid name for a node, fleet or document object: 1 to 63 characters of `[a-z0-9-]`.
#[must_use]
pub fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=63).contains(&text.len()) && text.chars().all(is_allowed)
}

/// Formats Unix milliseconds as `2026-03-01T12:00:00Z`. Saturates at the end of the year 9999.
#[must_use]
pub fn time(unix_ms: u64) -> String {
    // A `Timestamp` ends before 9999-12-31T23:59:59Z, which marks a certificate that never expires.
    let epoch = date(1970, 1, 1).at(0, 0, 0, 0);
    format!("{:.0}Z", epoch.saturating_add(Duration::from_millis(unix_ms)))
}

/// Escapes all control characters except `kept`, so that the text cannot control a terminal or forge a line. The
/// escapes are valid in JSON and YAML strings.
#[must_use]
pub fn printable(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !character.is_control() || kept.contains(&character) => escaped.push(character),
            '\n' => escaped += "\\n",
            _ => escaped += &format!("\\u{:04x}", u32::from(character)),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_in_utc() {
        // As `date -u -d @SECONDS +%FT%TZ` prints them.
        #[rustfmt::skip]
        let cases = [
            (0,                     "1970-01-01T00:00:00Z"),
            (951_782_399_999,       "2000-02-28T23:59:59Z"),
            (951_782_400_000,       "2000-02-29T00:00:00Z"),
            (951_868_800_000,       "2000-03-01T00:00:00Z"),
            (1_709_210_096_789,     "2024-02-29T12:34:56Z"),
            (1_767_225_599_000,     "2025-12-31T23:59:59Z"),
            (4_107_542_400_000,     "2100-03-01T00:00:00Z"),
            (253_402_300_799_000,   "9999-12-31T23:59:59Z"),
        ];
        for (unix_ms, text) in cases {
            assert_eq!(time(unix_ms), text);
        }
        assert_eq!(time(u64::MAX), "9999-12-31T23:59:59Z");
    }

    #[test]
    fn names_allow_only_lowercase_digits_and_dashes() {
        #[rustfmt::skip]
        let cases = [("a", true), ("lvs-1", true), ("0", true), ("", false), ("A", false), ("a_b", false), ("a.b", false), ("\u{e4}", false)];
        for (text, is_valid) in cases {
            assert_eq!(is_name(text), is_valid, "{text:?}");
        }
        assert!(is_name(&"a".repeat(63)));
        assert!(!is_name(&"a".repeat(64)));
    }

    #[test]
    fn durations_parse_and_format_in_largest_whole_unit() {
        #[rustfmt::skip]
        let cases = [
            // input       milliseconds       formatted
            ("0s",         Some(0),           "0s"),
            ("500ms",      Some(500),         "500ms"),
            ("1000ms",     Some(1000),        "1s"),
            ("50s",        Some(50_000),      "50s"),
            ("90s",        Some(90_000),      "90s"),
            ("60s",        Some(60_000),      "1m"),
            ("2m",         Some(120_000),     "2m"),
            ("744h",       Some(2_678_400_000), "744h"),
            ("",           None,              ""),
            ("5",          None,              ""),
            ("s",          None,              ""),
            ("5 s",        None,              ""),
            (" 5s",        None,              ""),
            ("-5s",        None,              ""),
            ("1.5s",       None,              ""),
            ("1m30s",      None,              ""),
            ("5S",         None,              ""),
            ("5124095576030h", Some(18_446_744_073_708_000_000), "5124095576030h"),
            ("5124095576031h", None,       ""),
        ];
        for (text, millis, formatted) in cases {
            let parsed = parse_duration(text);
            assert_eq!(parsed, millis.map(Duration::from_millis), "{text:?}");
            if let Some(parsed) = parsed {
                assert_eq!(duration(parsed), formatted, "{text:?}");
            }
        }
    }

    #[test]
    fn long_message_loses_its_middle() {
        let longest = "x".repeat(MAX_MESSAGE_LEN);
        assert_eq!(shorten_message(longest.clone()), longest);
        let shortened = shorten_message(format!("`{}` is invalid", "é".repeat(100_000)));
        assert!(shortened.len() <= MAX_MESSAGE_LEN);
        assert!(shortened.starts_with("`éé") && shortened.ends_with("éé` is invalid"));
    }
}
