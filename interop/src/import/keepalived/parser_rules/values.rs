//! The invalid values that keepalived skips or replaces. Any other one stays, and is later reported as a loss.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use lvsmesh_core::model::Statuses;

use super::correction::Correction;
use crate::import::keepalived::keywords::Context;
use crate::import::keepalived::syntax_tree::Node;

/// The forwarding methods of keepalived and its forks.
const FORWARDING_METHODS: [&str; 5] = ["NAT", "DR", "TUN", "FNAT", "SNAT"];

/// Keywords for which keepalived accepts any text after a whole number, as in `weight 3;`.
const LENIENT_INTEGERS: [&str; 10] = [
    "weight",
    "rise",
    "fall",
    "connect_port",
    "nb_get_retry",
    "misc_timeout",
    "uthreshold",
    "lthreshold",
    "quorum",
    "hysteresis",
];

pub(super) fn find_correction(node: &Node, context: Context) -> Option<Correction> {
    let Some(value) = node.value(1) else { return skip_empty_http_check(node) };
    let number = value.parse::<f64>().ok();
    let is_zero = number == Some(0.0);
    let is_outside = |range: RangeInclusive<f64>| number.is_some_and(|it| !range.contains(&it));
    let skip_if = |is_invalid: bool, expected: &str| {
        let note =
            || format!("invalid value `{value}`: expected {expected}; keepalived skips it too");
        is_invalid.then(|| Correction::skip(note()))
    };
    let is_server = matches!(context, Context::VirtualServer | Context::RealServer);
    match node.keyword() {
        _ if node.words.iter().any(|word| word.contains("${")) => None,
        "script" | "misc_path" if node.words.len() > 2 => {
            let note = "keepalived drops the arguments, because they are not quoted together with the program";
            Some(Correction::truncate(node, 2, note))
        }
        "virtual_server" | "real_server" | "sorry_server" | "connect_ip" | "bindto" => {
            strip_address_suffix(node, 1)
        }
        "unicast_src_ip" | "mcast_src_ip" | "mcast_dst_ip" => strip_address_suffix(node, 1),
        "priority" if is_outside(1.0..=255.0) => Some(Correction::replace_word(node, 1, "100")),
        "priority" if value.parse::<u8>().is_err() => {
            Some(Correction::replace_word(node, 1, "100").depending_on_version())
        }
        "advert_int" => skip_if(is_outside(0.01..=255.0), "0.01 to 255"),
        "preempt_delay" => skip_if(is_outside(0.0..=1000.0), "0 to 1000"),
        "version" | "vrrp_version" => skip_if(is_outside(2.0..=3.0), "2 or 3"),
        "auth_type" => skip_if(!["PASS", "AH"].contains(&value), "PASS or AH"),
        "digest" => skip_if(
            value.len() != 32 || !value.chars().all(|c| c.is_ascii_hexdigit()),
            "32 hexadecimal digits",
        ),
        "name" if context == Context::Dns => skip_if(
            value.get(1..2) == Some(".") || value.contains(".."),
            "no empty label, and a first label of several characters",
        ),
        "status_code" => skip_invalid_statuses(node),
        "strict_mode" => {
            skip_if(!["on", "off", "yes", "no", "true", "false"].contains(&value), "on or off")
        }
        "lb_kind" | "lvs_method" if !FORWARDING_METHODS.contains(&value) => {
            Some(Correction::skip(format!(
                "unknown forwarding method `{value}`: expected NAT, DR or TUN; keepalived skips it too"
            )))
        }
        "delay_loop" | "connect_timeout" => skip_if(is_zero, "more than 0"),
        "retry" if is_server => skip_if(is_zero, "more than 0"),
        "weight" if is_zero => skip_if(context == Context::VirtualServer, "more than 0"),
        "quorum" if is_zero && is_server => Some(Correction::replace_word(node, 1, "1")),
        "rise" | "fall" | "timeout" | "garp_master_repeat" | "vrrp_garp_master_repeat"
            if is_zero =>
        {
            Some(Correction::replace_word(node, 1, "1"))
        }
        // Since version 2.3 these are decimal numbers, and text after them changes their scale.
        "interval" | "timeout" if number.is_none() => {
            strip_number_suffix(node, 1).map(Correction::depending_on_version)
        }
        "misc_timeout" if number.is_some() => None,
        keyword if keyword == "retry" || LENIENT_INTEGERS.contains(&keyword) => {
            strip_number_suffix(node, 1)
        }
        _ => None,
    }
}

fn skip_empty_http_check(node: &Node) -> Option<Correction> {
    let lacks_path = |url: &Node| url.has_block && url.child("path").is_none();
    let mut urls = node.children.iter().filter(|it| it.keyword() == "url");
    let is_empty = match node.keyword() {
        "url" => lacks_path(node),
        "HTTP_GET" | "SSL_GET" => urls.all(lacks_path),
        _ => false,
    };
    is_empty.then(|| Correction::skip("it has no `path` to ask for, so keepalived skips it too"))
}

/// Parses a word of `status_code`, such as `200` or `200-299`.
pub(in crate::import::keepalived) fn parse_status_range(word: &str) -> Option<Statuses> {
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    let range = Statuses { first: first.parse().ok()?, last: last.parse().ok()? };
    (100 <= range.first && range.first <= range.last && range.last <= 599).then_some(range)
}

fn skip_invalid_statuses(node: &Node) -> Option<Correction> {
    let invalid = node.words[1..].iter().find(|word| parse_status_range(word).is_none())?;
    let note = format!(
        "invalid status `{invalid}`: expected a value such as `200` or `200-299`; keepalived skips it too"
    );
    Some(Correction::retain_values(node, |word| parse_status_range(word).is_some(), note))
}

/// Corrects `NAME weight N` in a tracking list.
pub(super) fn correct_tracking_weight(line: &Node) -> Option<Correction> {
    if line.value(2)?.parse::<i64>().is_ok_and(|weight| weight.unsigned_abs() > 254) {
        return Some(Correction::truncate(line, 1, "keepalived ignores a weight beyond ±254"));
    }
    strip_number_suffix(line, 2)
}

/// Removes a prefix length or the end of a range from the word at `index`, where a single address is expected.
pub(super) fn strip_address_suffix(node: &Node, index: usize) -> Option<Correction> {
    let (address, _) = node.value(index)?.split_once(['/', '-'])?;
    address.parse::<IpAddr>().is_ok().then(|| Correction::replace_word(node, index, address))
}

fn strip_number_suffix(node: &Node, index: usize) -> Option<Correction> {
    let word = node.value(index)?;
    let (end, _) = word.char_indices().skip(1).find(|(_, c)| !c.is_ascii_digit())?;
    word[..end].parse::<i64>().is_ok().then(|| Correction::replace_word(node, index, &word[..end]))
}
