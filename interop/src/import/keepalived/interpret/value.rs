//! Parses the values of statements. Functions that take `outcomes` report an invalid value there and return `None`.

use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use lvsmesh_core::model::VrrpVersion;

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Returns the statement's first value.
pub(super) fn required<'a>(node: &'a Node, outcomes: &mut Outcomes) -> Option<&'a str> {
    let text = node.value(1);
    if text.is_none() {
        outcomes.mark_invalid(node.id, "missing value");
    }
    text
}

pub(super) fn parse_number<T>(node: &Node, min: T, max: T, outcomes: &mut Outcomes) -> Option<T>
where
    T: FromStr + PartialOrd + std::fmt::Display,
{
    let text = required(node, outcomes)?;
    match text.parse::<T>() {
        Ok(value) if value >= min && value <= max => Some(value),
        Ok(_) | Err(_) => {
            outcomes
                .mark_invalid(node.id, format!("invalid number `{text}`: expected {min} to {max}"));
            None
        }
    }
}

pub(super) fn parse_next<'a, T: FromStr>(
    words: &mut impl Iterator<Item = &'a String>,
) -> Option<T> {
    words.next()?.parse().ok()
}

/// Parses decimal seconds. The document has whole milliseconds, so a finer value is rounded and reported.
pub(super) fn parse_timer(node: &Node, outcomes: &mut Outcomes) -> Option<Duration> {
    let text = required(node, outcomes)?;
    let Some((duration, is_exact)) = parse_seconds(text) else {
        outcomes.mark_invalid(node.id, format!("invalid number of seconds `{text}`"));
        return None;
    };
    if !is_exact {
        let duration = lvsmesh_core::model::text::duration(duration);
        outcomes.mark_changed(node.id, format!("rounded to {duration}"));
    }
    Some(duration)
}

/// Parses decimal seconds, rounded to milliseconds. Also returns whether the result is exact.
pub(super) fn parse_seconds(text: &str) -> Option<(Duration, bool)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_all_digits = |text: &str| text.chars().all(|c| c.is_ascii_digit());
    if text == "." || text.is_empty() || !is_all_digits(whole) || !is_all_digits(fraction) {
        return None;
    }
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    if whole > 1_000_000_000 {
        return None;
    }
    let mut millis = 0u64;
    for (position, digit) in fraction.chars().enumerate().take(4) {
        let digit = u64::from(digit.to_digit(10)?);
        match position {
            0..3 => millis += digit * [100, 10, 1][position],
            _ => millis += u64::from(digit >= 5),
        }
    }
    let is_exact = fraction.chars().skip(3).all(|c| c == '0');
    Some((Duration::from_millis(whole * 1000 + millis), is_exact))
}

/// Parses the statement's first value as an interface name. The kernel accepts almost any name, but unusual characters
/// such as `=` or typographic quotes are treated as typos.
pub(super) fn parse_interface(node: &Node, outcomes: &mut Outcomes) -> Option<String> {
    let name = required(node, outcomes)?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-@+".contains(c);
    if name.chars().all(is_allowed) {
        return Some(name.to_owned());
    }
    outcomes.mark_invalid(node.id, format!("invalid interface name `{name}`"));
    None
}

pub(super) fn parse_address(node: &Node, outcomes: &mut Outcomes) -> Option<IpAddr> {
    let text = node.value(1).unwrap_or_default();
    let address = text.parse().ok();
    if address.is_none() {
        outcomes.mark_invalid(node.id, format!("invalid address `{text}`"));
    }
    address
}

pub(super) fn parse_vrrp_version(node: &Node, outcomes: &mut Outcomes) -> Option<VrrpVersion> {
    match node.value(1) {
        Some("2") => Some(VrrpVersion::V2),
        Some("3") => Some(VrrpVersion::V3),
        other => {
            let note = format!("invalid version `{}`: expected 2 or 3", other.unwrap_or_default());
            outcomes.mark_invalid(node.id, note);
            None
        }
    }
}

/// Expands an address or range to at most 4096 addresses: `10.0.0.1-10`, `10.0.0.250-10.0.1.5`, `10.0.0.8/29`, or the
/// IPv6 equivalents. The end of a short IPv6 range is hexadecimal.
pub(super) fn expand_address_range(text: &str) -> Result<Vec<IpAddr>, String> {
    const MAX_ADDRESSES: u128 = 4096;
    if let Ok(address) = text.parse() {
        return Ok(vec![address]);
    }
    let (first, last) = if let Some((base, bits)) = text.split_once('/') {
        let base: IpAddr = base.parse().map_err(|_| format!("invalid address `{base}`"))?;
        let (number, width) = address_bits_and_width(base);
        let bits: u32 = bits
            .parse()
            .ok()
            .filter(|bits| *bits <= width)
            .ok_or_else(|| format!("invalid prefix length `{bits}`"))?;
        let host_mask = 1u128.checked_shl(width - bits).map_or(u128::MAX, |size| size - 1);
        ((base, number & !host_mask), number | host_mask)
    } else if let Some((base, end)) = text.split_once('-') {
        let base: IpAddr = base.parse().map_err(|_| format!("invalid address `{base}`"))?;
        let number = address_bits_and_width(base).0;
        let last = match (end.parse::<IpAddr>(), base) {
            (Ok(end), _) if end.is_ipv4() == base.is_ipv4() => address_bits_and_width(end).0,
            (Err(_), IpAddr::V4(_)) => {
                let end: u8 = end.parse().map_err(|_| format!("invalid end of range `{end}`"))?;
                (number & !0xff) | u128::from(end)
            }
            (Err(_), IpAddr::V6(_)) => {
                let end = u16::from_str_radix(end, 16).map_err(|_| {
                    format!("invalid end of range `{end}`: expected a hexadecimal group")
                })?;
                (number & !0xffff) | u128::from(end)
            }
            (Ok(_), _) => return Err(format!("`{text}` mixes address families")),
        };
        ((base, number), last)
    } else {
        return Err(format!("invalid address or range `{text}`"));
    };
    let (base, first) = first;
    if last < first {
        return Err(format!("`{text}` ends before it begins"));
    }
    if last - first >= MAX_ADDRESSES {
        return Err(format!("`{text}` is more than {MAX_ADDRESSES} addresses"));
    }
    Ok((first..=last).filter_map(|number| address_from_bits(number, base)).collect())
}

fn address_bits_and_width(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(v4) => (u128::from(v4.to_bits()), 32),
        IpAddr::V6(v6) => (v6.to_bits(), 128),
    }
}

fn address_from_bits(number: u128, same_family_as: IpAddr) -> Option<IpAddr> {
    match same_family_as {
        IpAddr::V4(_) => u32::try_from(number).ok().map(|bits| IpAddr::V4(bits.into())),
        IpAddr::V6(_) => Some(IpAddr::V6(number.into())),
    }
}

/// Parses an optional port, which defaults to 0. Reports an invalid port and returns `None`.
pub(super) fn parse_port(text: Option<&str>, id: usize, outcomes: &mut Outcomes) -> Option<u16> {
    let Some(text) = text else { return Some(0) };
    let port = text.parse().ok();
    if port.is_none() {
        outcomes.mark_invalid(id, format!("invalid port `{text}`"));
    }
    port
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_seconds_are_rounded_to_milliseconds() {
        #[rustfmt::skip]
        let cases = [
            ("3",        Some((3000, true))),
            ("2.71828",  Some((2718, false))),
            ("0.5",      Some((500, true))),
            (".25",      Some((250, true))),
            ("1.",       Some((1000, true))),
            ("0.0006",   Some((1, false))),
            ("",         None),
            (".",        None),
            ("-1",       None),
            ("1e3",      None),
            ("9999999999", None),
        ];
        for (text, expected) in cases {
            let expected = expected.map(|(millis, exact)| (Duration::from_millis(millis), exact));
            assert_eq!(parse_seconds(text), expected, "{text:?}");
        }
    }

    #[test]
    fn address_ranges_are_expanded_or_rejected() {
        let expand_to_string = |text: &str| {
            expand_address_range(text).map_or_else(
                |error| error,
                |addresses| addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
            )
        };
        #[rustfmt::skip]
        let cases = [
            ("10.0.0.1",               "10.0.0.1"),
            ("10.0.0.3-5",             "10.0.0.3 10.0.0.4 10.0.0.5"),
            ("10.0.0.255-10.0.1.0",    "10.0.0.255 10.0.1.0"),
            ("10.0.0.9/31",            "10.0.0.8 10.0.0.9"),
            ("ae00::9-a",              "ae00::9 ae00::a"),
            ("10.0.0.5-3",             "`10.0.0.5-3` ends before it begins"),
            ("10.0.0.5-300",           "invalid end of range `300`"),
            ("10.0.0.0/8",             "`10.0.0.0/8` is more than 4096 addresses"),
            ("::/0",                   "`::/0` is more than 4096 addresses"),
            ("10.0.0.1/33",            "invalid prefix length `33`"),
            ("10.0.0.1-::1",           "`10.0.0.1-::1` mixes address families"),
            ("www",                    "invalid address or range `www`"),
        ];
        for (text, expected) in cases {
            assert_eq!(expand_to_string(text), expected, "{text}");
        }
    }
}
