//! Checks of real servers.

use std::time::Duration;

use lvsmesh_core::document::limits;
use lvsmesh_core::model::{self, CheckKind, Exchange, Lookup, RecordType};

use super::http_check::page_checks;
use super::track::{self, Blocks};
use super::{script, value};
use crate::agent_config::Entry;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

/// Checks that a document can have.
const CHECKS: [&str; 9] = [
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

/// One check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Check {
    /// As keepalived takes it: a document may not allow such spans.
    pub settings: model::Check,
    /// Of a `MISC_CHECK`, with the real server's own arguments. The settings get its name when all files are read.
    pub script: Option<Entry>,
    /// Of a `FILE_CHECK`: the name of its `track_file`, and its own weight.
    pub(super) file: Option<(String, Option<i32>)>,
    /// The statement that it comes from.
    pub origin: usize,
}

/// When a check is done; what is not said comes from the level above, and at last from keepalived's own defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Timing {
    interval: Option<Duration>,
    timeout: Option<Duration>,
    retries: Option<u32>,
    delay_before_retry: Option<Duration>,
}

impl Timing {
    /// Where its values stand.
    pub(super) const KEYWORDS: [&str; 6] = [
        "delay_loop",
        "connect_timeout",
        "misc_timeout",
        "retry",
        "nb_get_retry",
        "delay_before_retry",
    ];

    pub(super) fn take(&mut self, node: &Node, outcomes: &mut Outcomes) {
        match node.keyword() {
            "delay_loop" => self.interval = value::timer(node, outcomes).or(self.interval),
            "connect_timeout" | "misc_timeout" => {
                self.timeout = value::timer(node, outcomes).or(self.timeout);
            }
            "retry" | "nb_get_retry" => {
                self.retries = value::number(node, 0, u32::MAX, outcomes).or(self.retries);
            }
            "delay_before_retry" => {
                self.delay_before_retry = value::timer(node, outcomes).or(self.delay_before_retry);
            }
            _ => {}
        }
    }

    pub(super) fn over(self, above: Self) -> Self {
        Self {
            interval: self.interval.or(above.interval),
            timeout: self.timeout.or(above.timeout),
            retries: self.retries.or(above.retries),
            delay_before_retry: self.delay_before_retry.or(above.delay_before_retry),
        }
    }

    /// With keepalived's defaults for that check, keepalived.conf(5).
    fn on(self, check: model::Check) -> model::Check {
        let interval = self.interval.unwrap_or(Duration::from_secs(60));
        let (retries, delay_before_retry) = if check.kind == CheckKind::Dns {
            (3, interval)
        } else if check.kind == CheckKind::Command {
            (0, Duration::from_secs(1))
        } else if check.kind.is_http() {
            (1, Duration::from_secs(3))
        } else {
            (1, Duration::from_secs(1))
        };
        let usual_timeout = match check.kind == CheckKind::Command {
            true => interval.min(*limits::TIMEOUT.end()),
            false => Duration::from_secs(5),
        };
        model::Check {
            interval,
            timeout: self.timeout.unwrap_or(usual_timeout),
            retries: self.retries.unwrap_or(retries),
            delay_before_retry: self.delay_before_retry.unwrap_or(delay_before_retry),
            ..check
        }
    }
}

/// The checks of a real server, all of which must pass. `above`: what the servers around it say of timing, and of the name that pages are asked for by.
pub(super) fn checks(
    real_server: &Node,
    above: Timing,
    host: Option<&str>,
    outcomes: &mut Outcomes,
) -> Vec<Check> {
    let mut found = Vec::new();
    for block in real_server.children.iter().filter(|node| CHECKS.contains(&node.keyword())) {
        if block.keyword() == "FILE_CHECK" {
            found.push(file(block, outcomes));
            continue;
        }
        let mut timing = Timing::default();
        let (mut port, mut fwmark) = (None, None);
        for node in &block.children {
            match node.keyword() {
                "connect_port" if block.keyword() == "PING_CHECK" => {
                    outcomes.set(node.id, Outcome::Idle, "a ping has no source port");
                }
                "fwmark" if block.keyword() == "PING_CHECK" => {
                    outcomes.set(
                        node.id,
                        Outcome::Unsupported,
                        "pings are sent without a firewall mark",
                    );
                }
                "fwmark" => fwmark = value::number(node, 1, u32::MAX, outcomes),
                "connect_port" => port = value::number(node, 1, u16::MAX, outcomes),
                _ => timing.take(node, outcomes),
            }
        }
        let timing = timing.over(above);
        let script = (block.keyword() == "MISC_CHECK")
            .then(|| script::of_block(block, "misc_path", outcomes))
            .flatten();
        let settled = |(settings, origin): (model::Check, usize)| Check {
            script: script.clone(),
            file: None,
            settings: model::Check { port, fwmark, ..timing.on(settings) },
            origin,
        };
        let asked = match block.keyword() {
            "MISC_CHECK" => script.iter().map(|_| command(block, &found, outcomes)).collect(),
            _ => asked(block, host, outcomes),
        };
        found.extend(asked.into_iter().map(settled));
    }
    found
}

/// What a block asks for, each with the statement that says so.
fn asked(block: &Node, host: Option<&str>, outcomes: &mut Outcomes) -> Vec<(model::Check, usize)> {
    let settings = match block.keyword() {
        "HTTP_GET" => return page_checks(CheckKind::Http, block, host, outcomes),
        "SSL_GET" => return page_checks(CheckKind::Https, block, host, outcomes),
        "SMTP_CHECK" => {
            let named = block.children.iter().find(|node| node.keyword() == "helo_name");
            let helo = named.and_then(|node| node.value(1)).map(str::to_owned);
            model::Check { helo, ..model::Check::new(CheckKind::Smtp) }
        }
        "DNS_CHECK" => model::Check {
            lookup: Some(lookup(block, outcomes)),
            ..model::Check::new(CheckKind::Dns)
        },
        "UDP_CHECK" => model::Check {
            exchange: Some(exchange(block, outcomes)),
            ..model::Check::new(CheckKind::Udp)
        },
        "PING_CHECK" => model::Check::new(CheckKind::Ping),
        _ => model::Check::new(CheckKind::Tcp),
    };
    vec![(settings, block.id)]
}

/// keepalived gets an event when the file changes.
fn file(block: &Node, outcomes: &mut Outcomes) -> Check {
    let name = block.child("track_file").and_then(|node| node.value(1)).unwrap_or_default();
    let weight = block.child("weight").and_then(|node| track::weight(node, outcomes));
    let settings = model::Check {
        interval: Duration::from_secs(1),
        retries: 0,
        ..model::Check::new(CheckKind::File)
    };
    Check { settings, script: None, file: Some((name.to_owned(), weight)), origin: block.id }
}

impl Check {
    /// Fills in what other blocks say. Returns whether the check can be had.
    pub(super) fn complete(&mut self, blocks: &Blocks<'_>, outcomes: &mut Outcomes) -> bool {
        self.script =
            self.script.take().map(|it| script::with_default_user(it, blocks.script_user));
        let Some((name, weight)) = &self.file else { return true };
        match blocks.file(name, *weight, outcomes) {
            Some((path, 0)) => self.settings.file = Some(path),
            Some(_) => outcomes.unsupported(self.origin, "a file check is imported only with `weight 0`: a file cannot change a weight, but a `command` check with `dynamic` can"),
            None => outcomes.wrong(self.origin, format!("no valid track_file `{name}`")),
        }
        self.settings.file.is_some()
    }
}

fn command(block: &Node, earlier: &[Check], outcomes: &mut Outcomes) -> (model::Check, usize) {
    let mut dynamic = block.children.iter().find(|node| node.keyword() == "misc_dynamic");
    if let Some(second) = dynamic.take_if(|_| earlier.iter().any(|check| check.settings.dynamic)) {
        outcomes.unsupported(
            second.id,
            "only one health check can set the weight: this one fails on any non-zero exit status",
        );
    }
    let check =
        model::Check { dynamic: dynamic.is_some(), ..model::Check::new(CheckKind::Command) };
    (check, block.id)
}

fn lookup(block: &Node, outcomes: &mut Outcomes) -> Lookup {
    let mut found = Lookup::default();
    for node in &block.children {
        let value = node.value(1).unwrap_or_default();
        match node.keyword() {
            "name" => value.clone_into(&mut found.name),
            "type" => {
                let named = |record: &RecordType| record.name().eq_ignore_ascii_case(value);
                match RecordType::ALL.into_iter().find(named) {
                    Some(record) => found.record = record,
                    None => {
                        outcomes
                            .wrong(node.id, format!("unknown record type `{value}`: using SOA"));
                    }
                }
            }
            _ => {}
        }
    }
    found
}

fn exchange(block: &Node, outcomes: &mut Outcomes) -> Exchange {
    let mut found = Exchange::default();
    let mut least: usize = 0;
    for node in &block.children {
        match node.keyword() {
            "payload" => found.payload = digits(&node.words[1..]),
            "require_reply" => found.reply = Some(digits(&node.words[1..])),
            "min_reply_length" => least = value::number(node, 0, 255, outcomes).unwrap_or(0),
            _ => {}
        }
    }
    if let Some(reply) = &mut found.reply {
        let missing = least.saturating_sub(reply.len().saturating_sub(2) / 2);
        if missing > 0 {
            let digits = reply.strip_prefix("0x").unwrap_or_default();
            *reply = format!("0x{digits}{}", "XX".repeat(missing));
        }
    }
    found
}

/// Bytes in hexadecimal: in each word, digits belong together in pairs, and a last one that is alone is a byte.
fn digits(words: &[String]) -> String {
    if words.is_empty() {
        return String::new();
    }
    let mut text = "0x".to_owned();
    for word in words {
        let whole = word.len() / 2 * 2;
        let (pairs, alone) = word.split_at_checked(whole).unwrap_or((word, ""));
        text += pairs;
        if !alone.is_empty() {
            text += "0";
            text += alone;
        }
    }
    text
}
