//! Parses the health checks of real servers.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::document::limits;
use lvsmesh_core::model::{self, CheckKind, Exchange, Lookup, RecordType};

use super::check_targets::{report_connect_addresses, split_hosts};
use super::http_check::{InheritedHosts, parse_http_checks};
use super::track::{self, TopLevelBlocks};
use super::{script, value};
use crate::agent_config::Entry;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

const SUPPORTED_CHECKERS: [&str; 9] = [
    "FILE_CHECK",
    "HTTP_GET",
    "SSL_GET",
    "SMTP_CHECK",
    "DNS_CHECK",
    "TCP_CHECK",
    "UDP_CHECK",
    "PING_CHECK",
    "MISC_CHECK",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Check {
    /// The settings as keepalived applies them. Durations may still be outside the document's limits.
    pub settings: model::Check,
    /// The script of a `MISC_CHECK`, with this real server's literal arguments. Its name is stored in `settings` once
    /// all files are read.
    pub script: Option<Entry>,
    /// The address of `bindto`, and its statement ID. `settings.source` is set once all files are read.
    pub source_address: Option<(IpAddr, usize)>,
    /// The `track_file` name and the weight of a `FILE_CHECK`.
    pub(super) track_file: Option<(String, Option<i32>)>,
    pub statement_id: usize,
}

/// Health check timing. An unset value is inherited from the enclosing block, or else from keepalived's defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Timing {
    interval: Option<Duration>,
    timeout: Option<Duration>,
    retries: Option<u32>,
    delay_before_retry: Option<Duration>,
}

impl Timing {
    pub(super) const KEYWORDS: [&str; 6] = [
        "delay_loop",
        "connect_timeout",
        "misc_timeout",
        "retry",
        "nb_get_retry",
        "delay_before_retry",
    ];

    pub(super) fn apply_statement(&mut self, node: &Node, outcomes: &mut Outcomes) {
        match node.keyword() {
            "delay_loop" => self.interval = value::parse_timer(node, outcomes).or(self.interval),
            "connect_timeout" | "misc_timeout" => {
                self.timeout = value::parse_timer(node, outcomes).or(self.timeout);
            }
            "retry" | "nb_get_retry" => {
                self.retries = value::parse_number(node, 0, u32::MAX, outcomes).or(self.retries);
            }
            "delay_before_retry" => {
                self.delay_before_retry =
                    value::parse_timer(node, outcomes).or(self.delay_before_retry);
            }
            _ => {}
        }
    }

    pub(super) fn inherit_from(self, parent: Self) -> Self {
        Self {
            interval: self.interval.or(parent.interval),
            timeout: self.timeout.or(parent.timeout),
            retries: self.retries.or(parent.retries),
            delay_before_retry: self.delay_before_retry.or(parent.delay_before_retry),
        }
    }

    /// Applies the timing to `check`. Unset values get the defaults for its kind from keepalived.conf(5).
    fn apply_to_check(self, check: model::Check) -> model::Check {
        let interval = self.interval.unwrap_or(Duration::from_mins(1));
        let (retries, delay_before_retry) = if check.kind == CheckKind::Dns {
            (3, interval)
        } else if check.kind == CheckKind::Command {
            (0, Duration::from_secs(1))
        } else if check.kind.is_http() {
            (1, Duration::from_secs(3))
        } else {
            (1, Duration::from_secs(1))
        };
        let default_timeout = match check.kind == CheckKind::Command {
            true => interval.min(*limits::TIMEOUT.end()),
            false => Duration::from_secs(5),
        };
        model::Check {
            interval,
            timeout: self.timeout.unwrap_or(default_timeout),
            retries: self.retries.unwrap_or(retries),
            delay_before_retry: self.delay_before_retry.unwrap_or(delay_before_retry),
            ..check
        }
    }
}

/// Parses the checks of a real server, all of which must pass. `inherited` is the timing of the enclosing blocks.
pub(super) fn parse_checks(
    real_server: &Node,
    inherited: Timing,
    hosts: InheritedHosts<'_>,
    outcomes: &mut Outcomes,
) -> Vec<Check> {
    let mut checks = Vec::new();
    report_connect_addresses(real_server, outcomes);
    let checkers =
        real_server.children.iter().filter(|node| SUPPORTED_CHECKERS.contains(&node.keyword()));
    for block in checkers.flat_map(split_hosts) {
        let block: &Node = &block;
        if outcomes.get(block.id).is_some_and(|(outcome, _)| outcome.is_loss()) {
            continue;
        }
        if block.keyword() == "FILE_CHECK" {
            checks.push(parse_file_check(block, outcomes));
            continue;
        }
        let mut timing = Timing::default();
        let (mut port, mut fwmark) = (None, None);
        for node in &block.children {
            match node.keyword() {
                "connect_port" if block.keyword() == "PING_CHECK" => {
                    outcomes.mark_not_needed(node.id, "a ping has no port");
                }
                "fwmark" if block.keyword() == "PING_CHECK" => {
                    outcomes.mark_unsupported(node.id, "pings are sent without a firewall mark");
                }
                "fwmark" => fwmark = value::parse_number(node, 1, u32::MAX, outcomes),
                "connect_port" => port = value::parse_number(node, 1, u16::MAX, outcomes),
                _ => timing.apply_statement(node, outcomes),
            }
        }
        let timing = timing.inherit_from(inherited);
        let script = (block.keyword() == "MISC_CHECK")
            .then(|| script::parse_block_script(block, "misc_path", outcomes))
            .flatten();
        let source_address = parse_source_address(block, outcomes);
        let build_check = |(settings, statement_id): (model::Check, usize)| Check {
            script: script.clone(),
            source_address,
            track_file: None,
            settings: model::Check { port, fwmark, ..timing.apply_to_check(settings) },
            statement_id,
        };
        let parsed = match block.keyword() {
            "MISC_CHECK" => {
                script.iter().map(|_| parse_misc_check(block, &checks, outcomes)).collect()
            }
            _ => parse_checker_block(block, hosts, outcomes),
        };
        checks.extend(parsed.into_iter().map(build_check));
    }
    checks
}

/// Parses the `bindto` of a checker block. Returns its address and statement ID.
fn parse_source_address(block: &Node, outcomes: &mut Outcomes) -> Option<(IpAddr, usize)> {
    let mut source = None;
    let statements =
        block.children.iter().filter(|node| matches!(node.keyword(), "bindto" | "bind_to"));
    for node in statements {
        let text = node.value(1).unwrap_or_default();
        match text.parse::<IpAddr>() {
            Ok(_) if block.keyword() == "PING_CHECK" => {
                outcomes
                    .mark_unsupported(node.id, "pings come from the address that routing selects");
            }
            Ok(address) if address.is_unspecified() => {
                outcomes.mark_not_needed(node.id, "routing selects the address by default");
            }
            Ok(IpAddr::V6(address)) if address.is_unicast_link_local() => {
                outcomes.mark_unsupported(node.id, "a link-local address needs `bind_if`");
            }
            Ok(address) if !address.is_multicast() => source = Some((address, node.id)),
            Ok(_) | Err(_) => outcomes.mark_invalid(
                node.id,
                format!("invalid address `{text}`: expected a unicast IP address"),
            ),
        }
    }
    source
}

/// Parses the protocol-specific settings of a checker block. Returns each resulting check with its statement ID.
fn parse_checker_block(
    block: &Node,
    hosts: InheritedHosts<'_>,
    outcomes: &mut Outcomes,
) -> Vec<(model::Check, usize)> {
    let settings = match block.keyword() {
        "HTTP_GET" => return parse_http_checks(CheckKind::Http, block, hosts, outcomes),
        "SSL_GET" => return parse_http_checks(CheckKind::Https, block, hosts, outcomes),
        "SMTP_CHECK" => {
            let helo_node = block.child("helo_name");
            let helo = helo_node.and_then(|node| node.value(1)).map(str::to_owned);
            model::Check { helo, ..model::Check::new(CheckKind::Smtp) }
        }
        "DNS_CHECK" => model::Check {
            lookup: Some(parse_dns_lookup(block, outcomes)),
            ..model::Check::new(CheckKind::Dns)
        },
        "UDP_CHECK" => model::Check {
            exchange: Some(parse_udp_exchange(block, outcomes)),
            ..model::Check::new(CheckKind::Udp)
        },
        "PING_CHECK" => model::Check::new(CheckKind::Ping),
        _ => model::Check::new(CheckKind::Tcp),
    };
    vec![(settings, block.id)]
}

/// Parses a `FILE_CHECK` into a check that polls the file every second, whereas keepalived reacts to change events.
fn parse_file_check(block: &Node, outcomes: &mut Outcomes) -> Check {
    let name = block.child("track_file").and_then(|node| node.value(1)).unwrap_or_default();
    let weight = block.child("weight").and_then(|node| track::parse_weight(node, outcomes));
    let settings = model::Check {
        interval: Duration::from_secs(1),
        retries: 0,
        ..model::Check::new(CheckKind::File)
    };
    Check {
        settings,
        script: None,
        source_address: None,
        track_file: Some((name.to_owned(), weight)),
        statement_id: block.id,
    }
}

impl Check {
    /// Resolves the default script user and the `track_file` reference. Returns whether the check can be imported.
    pub(super) fn resolve_references(
        &mut self,
        blocks: &TopLevelBlocks<'_>,
        outcomes: &mut Outcomes,
    ) -> bool {
        self.script =
            self.script.take().map(|it| script::with_default_user(it, blocks.script_user));
        let Some((name, weight)) = &self.track_file else { return true };
        match blocks.resolve_track_file(name, *weight, outcomes) {
            Some((path, 0)) => self.settings.file = Some(path),
            Some(_) => outcomes.mark_unsupported(self.statement_id, "a file check is imported only with `weight 0`: a file cannot change a weight, but a `command` check with `dynamic` can"),
            None => outcomes.mark_invalid(self.statement_id, format!("no valid track_file `{name}`")),
        }
        self.settings.file.is_some()
    }
}

fn parse_misc_check(
    block: &Node,
    earlier_checks: &[Check],
    outcomes: &mut Outcomes,
) -> (model::Check, usize) {
    let mut dynamic = block.children.iter().find(|node| node.keyword() == "misc_dynamic");
    if let Some(duplicate) =
        dynamic.take_if(|_| earlier_checks.iter().any(|check| check.settings.dynamic))
    {
        outcomes.mark_unsupported(
            duplicate.id,
            "only one health check can set the weight: this one fails on any non-zero exit status",
        );
    }
    let check =
        model::Check { dynamic: dynamic.is_some(), ..model::Check::new(CheckKind::Command) };
    (check, block.id)
}

fn parse_dns_lookup(block: &Node, outcomes: &mut Outcomes) -> Lookup {
    let mut lookup = Lookup::default();
    for node in &block.children {
        let value = node.value(1).unwrap_or_default();
        match node.keyword() {
            "name" => value.clone_into(&mut lookup.name),
            "type" => {
                let matches_name = |record: &RecordType| record.name().eq_ignore_ascii_case(value);
                match RecordType::ALL.into_iter().find(matches_name) {
                    Some(record) => lookup.record = record,
                    None => {
                        let note = format!("unknown record type `{value}`: using SOA");
                        outcomes.mark_invalid(node.id, note);
                    }
                }
            }
            _ => {}
        }
    }
    lookup
}

fn parse_udp_exchange(block: &Node, outcomes: &mut Outcomes) -> Exchange {
    let mut exchange = Exchange::default();
    let mut min_reply_len: usize = 0;
    for node in &block.children {
        match node.keyword() {
            "payload" => exchange.payload = join_hex_words(&node.words[1..]),
            "require_reply" => exchange.reply = Some(join_hex_words(&node.words[1..])),
            "min_reply_length" => {
                min_reply_len = value::parse_number(node, 0, 255, outcomes).unwrap_or(0);
            }
            _ => {}
        }
    }
    if let Some(reply) = &mut exchange.reply {
        let missing = min_reply_len.saturating_sub(reply.len().saturating_sub(2) / 2);
        if missing > 0 {
            let digits = reply.strip_prefix("0x").unwrap_or_default();
            *reply = format!("0x{digits}{}", "XX".repeat(missing));
        }
    }
    exchange
}

/// Joins words of hex digits into one `0x` string. Digits pair up within a word, and an unpaired last digit is a byte.
fn join_hex_words(words: &[String]) -> String {
    if words.is_empty() {
        return String::new();
    }
    let mut text = "0x".to_owned();
    for word in words {
        let paired_len = word.len() / 2 * 2;
        let (pairs, unpaired) = word.split_at_checked(paired_len).unwrap_or((word, ""));
        text += pairs;
        if !unpaired.is_empty() {
            text += "0";
            text += unpaired;
        }
    }
    text
}
