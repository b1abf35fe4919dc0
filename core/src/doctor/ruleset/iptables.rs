//! Reads the output of `iptables-save` and `ip6tables-save`.

use super::condition::{Condition, Field};
use super::{
    Action, BaseChain, Family, Hook, Lister, Rule, Table, parse_source_translation,
    parse_translation, tokenize,
};

/// Match extensions that test nothing but their options.
const PLAIN_MATCHES: [&str; 10] = [
    "tcp",
    "udp",
    "sctp",
    "multiport",
    "iprange",
    "state",
    "conntrack",
    "comment",
    "nfacct",
    "addrtype",
];
/// Targets after which the packet goes on to the next rule.
const NON_TERMINATING_TARGETS: [&str; 13] = [
    "LOG", "NFLOG", "MARK", "CONNMARK", "TCPMSS", "DSCP", "TOS", "TTL", "HL", "CLASSIFY",
    "CHECKSUM", "SET", "CT",
];

pub(super) fn parse(listing: &str) -> Vec<Table> {
    let header = listing.lines().find(|line| line.starts_with("# Generated")).unwrap_or_default();
    let family = if header.contains("ip6tables") { Family::Ipv6 } else { Family::Ipv4 };
    let lister = if header.contains("nf_tables") { Lister::IptablesNft } else { Lister::Iptables };
    let mut tables = Vec::new();
    for line in listing.lines() {
        if let Some(name) = line.strip_prefix('*') {
            tables.push(Table::new(name, family, lister));
        } else if let Some(table) = tables.last_mut() {
            add_line(table, &tokenize(line, &[]));
        }
    }
    tables
}

fn add_line(table: &mut Table, tokens: &[&str]) {
    match tokens {
        ["-A", chain, rule @ ..] => {
            table.chains.entry((*chain).to_owned()).or_default().extend(parse_rule(rule));
        }
        [declaration, policy, ..] => {
            let Some(name) = declaration.strip_prefix(':') else { return };
            table.chains.entry(name.to_owned()).or_default();
            let hook = match (name, table.name == "nat") {
                ("PREROUTING", true) => Hook::DestinationNat,
                ("PREROUTING", false) => Hook::Prerouting,
                ("INPUT", false) => Hook::Input,
                ("FORWARD", false) => Hook::Forward,
                _ => return,
            };
            let (name, drops_by_default) = (name.to_owned(), *policy == "DROP");
            table.base_chains.push(BaseChain { name, hook, priority: 0, drops_by_default });
        }
        _ => {}
    }
}

/// Returns `None` for a rule that has no effect on the packet's way.
fn parse_rule(mut tokens: &[&str]) -> Option<Rule> {
    let mut conditions = Vec::new();
    loop {
        let is_negated = tokens.first() == Some(&"!");
        tokens = &tokens[usize::from(is_negated)..];
        let [option, value, rest @ ..] = tokens else { return None };
        match (*option, field_of(option)) {
            ("-j", _) => return Some(Rule { conditions, action: parse_target(value, rest)? }),
            ("-g", _) => {
                return Some(Rule { conditions, action: Action::Goto((*value).to_owned()) });
            }
            ("--comment" | "--nfacct-name", _) => {}
            ("-m", _) if PLAIN_MATCHES.contains(value) => {}
            (_, Some(field)) => {
                let values: Vec<&str> = value.split(',').collect();
                conditions.push(Condition::new(field, &values, is_negated));
            }
            (_, None) => {
                // The number of its arguments is not known.
                conditions.push(Condition::unknown(&[option]));
                tokens = &tokens[1..];
                continue;
            }
        }
        tokens = rest;
    }
}

fn field_of(option: &str) -> Option<Field> {
    Some(match option {
        "-p" => Field::Protocol,
        "-s" | "--src-range" => Field::Source,
        "-d" | "--dst-range" => Field::Destination,
        "--sport" | "--sports" => Field::SourcePort,
        "--dport" | "--dports" => Field::DestinationPort,
        "--dst-type" => Field::DestinationType,
        "-i" => Field::InputInterface,
        "-o" => Field::OutputInterface,
        "--state" | "--ctstate" => Field::State,
        _ => return None,
    })
}

fn parse_target(target: &str, options: &[&str]) -> Option<Action> {
    Some(match target {
        "ACCEPT" => Action::Accept,
        "DROP" | "REJECT" => Action::Drop,
        "DNAT" | "REDIRECT" => match options {
            ["--to-destination", target, ..] => parse_translation(target),
            _ => Action::Translate(None),
        },
        "MASQUERADE" => Action::TranslateSource(None),
        "SNAT" => parse_source_translation(options.get(1)?)?,
        "RETURN" => Action::Return,
        "NOTRACK" => Action::Untrack,
        "CT" if options.contains(&"--notrack") => Action::Untrack,
        _ if NON_TERMINATING_TARGETS.contains(&target) => return None,
        // Any other extension is like a chain that is not listed.
        chain => Action::Jump(chain.to_owned()),
    })
}
