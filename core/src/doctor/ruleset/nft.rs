//! Reads the output of `nft list ruleset`.

use super::condition::{Condition, Field};
use super::{
    Action, BaseChain, Family, Hook, Lister, Rule, Table, parse_source_translation,
    parse_translation, tokenize,
};

const PUNCTUATION: [char; 4] = ['{', '}', ',', ';'];
/// Tokens after a field that make it part of a larger expression, or compare it in another way than for equality.
const OPERATORS: [&str; 13] =
    [".", "&", "|", "^", "<<", ">>", "<", ">", "<=", ">=", "!", "map", "set"];
/// Headers whose fields exist only in packets of that protocol.
const TRANSPORT_HEADERS: [&str; 7] = ["tcp", "udp", "sctp", "icmp", "icmpv6", "igmp", "esp"];

type Tokens<'a> = &'a [&'a str];

pub(super) fn parse(listing: &str) -> Vec<Table> {
    let mut tokens = Vec::new();
    for line in listing.lines() {
        tokens.extend(tokenize(line, &PUNCTUATION));
        tokens.push(";");
    }
    statements(&tokens).filter_map(parse_table).collect()
}

/// Splits at the semicolons outside of braces.
fn statements(tokens: Tokens<'_>) -> impl Iterator<Item = Tokens<'_>> {
    let mut depth = 0_usize;
    tokens.split(move |token| {
        match *token {
            "{" => depth += 1,
            "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && *token == ";"
    })
}

fn parse_table(tokens: Tokens<'_>) -> Option<Table> {
    let ["table", family, name, "{", body @ .., "}"] = tokens else { return None };
    let family = match *family {
        "ip" => Family::Ipv4,
        "ip6" => Family::Ipv6,
        "inet" => Family::Both,
        _ => return None,
    };
    let mut table = Table::new(name, family, Lister::Nft);
    for statement in statements(body) {
        match statement {
            ["flags", flags @ ..] if flags.contains(&"dormant") => return None,
            ["chain", name, "{", body @ .., "}"] => add_chain(&mut table, name, body),
            _ => {}
        }
    }
    Some(table)
}

fn add_chain(table: &mut Table, name: &str, body: Tokens<'_>) {
    let (mut rules, mut attachment, mut drops_by_default) = (Vec::new(), None, false);
    for statement in statements(body) {
        match statement {
            ["type", kind, "hook", hook, "priority", priority @ ..] => {
                attachment = parse_hook(kind, hook).map(|hook| (hook, parse_priority(priority)));
            }
            ["policy", policy] => drops_by_default = *policy == "drop",
            rule => rules.extend(parse_rule(rule)),
        }
    }
    if let Some((hook, priority)) = attachment {
        let name = name.to_owned();
        table.base_chains.push(BaseChain { name, hook, priority, drops_by_default });
    }
    table.chains.insert(name.to_owned(), rules);
}

fn parse_hook(kind: &str, hook: &str) -> Option<Hook> {
    match (kind, hook) {
        ("filter", "prerouting") => Some(Hook::Prerouting),
        ("nat", "prerouting") => Some(Hook::DestinationNat),
        ("filter", "input") => Some(Hook::Input),
        ("filter", "forward") => Some(Hook::Forward),
        _ => None,
    }
}

/// Ignores an offset as in `filter + 10`, because `nft` prints a name only for a priority within 10 of it.
fn parse_priority(tokens: Tokens<'_>) -> i32 {
    match tokens.first().copied().unwrap_or_default() {
        "srcnat" => 100,
        other => other.parse().unwrap_or(0),
    }
}

/// Returns one rule for each verdict of the statement.
fn parse_rule(mut tokens: Tokens<'_>) -> Vec<Rule> {
    let mut conditions = Vec::new();
    loop {
        if let Some(action) = parse_action(tokens) {
            return vec![Rule { conditions, action }];
        }
        if let Some(rest) = skip_side_effect(tokens) {
            tokens = rest;
            continue;
        }
        conditions.extend(tokens.first().copied().and_then(header_condition));
        let Some((field, rest)) = parse_field(tokens) else { break };
        if let ["vmap", "{", elements @ ..] = rest {
            return parse_verdict_map(&conditions, field, elements);
        }
        let Some((condition, rest)) = parse_comparison(field, rest) else { break };
        conditions.push(condition);
        tokens = rest;
    }
    // The rest is not understood, so any of its verdicts may apply.
    conditions.push(Condition::unknown(tokens));
    conditions.extend(find_state_condition(tokens));
    let actions = (0..tokens.len()).filter_map(|start| parse_action(&tokens[start..]));
    actions.map(|action| Rule { conditions: conditions.clone(), action }).collect()
}

/// Finds a comparison of the connection state behind an expression that is not understood.
fn find_state_condition(tokens: Tokens<'_>) -> Option<Condition> {
    let is_start =
        |words: Tokens<'_>| matches!(words, [before, "ct", "state"] if !OPERATORS.contains(before));
    let start = tokens.windows(3).position(is_start)?;
    let is_top_level = tokens[..=start].iter().all(|token| !matches!(*token, "{" | "#"));
    let (condition, _) = parse_comparison(Field::State, &tokens[start + 3..])?;
    is_top_level.then_some(condition)
}

fn parse_action(tokens: Tokens<'_>) -> Option<Action> {
    Some(match tokens {
        ["accept", ..] => Action::Accept,
        ["drop" | "reject", ..] => Action::Drop,
        ["return", ..] => Action::Return,
        ["jump", chain, ..] => Action::Jump((*chain).to_owned()),
        ["goto", chain, ..] => Action::Goto((*chain).to_owned()),
        // A map translates only the packets that it has a key for.
        ["dnat" | "redirect", rest @ ..] if rest.contains(&"map") => Action::Unknown,
        ["dnat", "to", target, ..] | ["dnat", "ip" | "ip6", "to", target, ..] => {
            parse_translation(target)
        }
        ["dnat", "ip" | "ip6", ..] | ["redirect", ..] => Action::Translate(None),
        ["masquerade", ..] => Action::TranslateSource(None),
        ["snat", "to", target, ..] | ["snat", "ip", "to", target, ..] => {
            parse_source_translation(target)?
        }
        ["notrack", ..] => Action::Untrack,
        ["vmap", map, ..] if map.starts_with('@') => Action::Unknown,
        // The last two are how different versions print an extension of iptables.
        ["queue" | "synproxy", ..] | ["xt", "target", ..] | ["#", ..] => Action::Unknown,
        _ => return None,
    })
}

/// Skips a counter, the assignment of a mark, a `log` statement or one of its options.
fn skip_side_effect(tokens: Tokens<'_>) -> Option<Tokens<'_>> {
    match tokens {
        ["counter", "packets", _, "bytes", _, rest @ ..]
        | ["counter", "name", _, rest @ ..]
        | ["prefix" | "level" | "group", _, rest @ ..]
        | ["counter" | "log", rest @ ..] => Some(rest),
        ["ct" | "meta", "mark", "set", value @ ..] => skip_mark_value(value),
        _ => None,
    }
}

/// Skips a value such as `ct mark | 0x2000`. Returns `None` for other forms, such as a map.
fn skip_mark_value(tokens: Tokens<'_>) -> Option<Tokens<'_>> {
    let rest = match tokens {
        ["ct" | "meta", "mark", rest @ ..] => rest,
        [number, rest @ ..] if number.starts_with(|it: char| it.is_ascii_digit()) => rest,
        _ => return None,
    };
    match rest {
        ["|" | "&" | "^" | "<<" | ">>", operand @ ..] => skip_mark_value(operand),
        ["map", ..] => None,
        _ => Some(rest),
    }
}

/// Returns the condition that a reference to a field of `header` implies.
fn header_condition(header: &str) -> Option<Condition> {
    match header {
        "ip" => Some(Condition::equals(Field::Family, "ipv4")),
        "ip6" => Some(Condition::equals(Field::Family, "ipv6")),
        _ => {
            TRANSPORT_HEADERS.contains(&header).then(|| Condition::equals(Field::Protocol, header))
        }
    }
}

fn parse_field(tokens: Tokens<'_>) -> Option<(Field, Tokens<'_>)> {
    let (field, length) = match tokens {
        ["iif" | "iifname", ..] => (Field::InputInterface, 1),
        ["oif" | "oifname", ..] => (Field::OutputInterface, 1),
        ["meta", "nfproto", ..] => (Field::Family, 2),
        ["meta", "l4proto", ..] | ["ip", "protocol", ..] | ["ip6", "nexthdr", ..] => {
            (Field::Protocol, 2)
        }
        ["ip" | "ip6", "saddr", ..] => (Field::Source, 2),
        ["ip" | "ip6", "daddr", ..] => (Field::Destination, 2),
        ["tcp" | "udp" | "sctp" | "th", "sport", ..] => (Field::SourcePort, 2),
        ["tcp" | "udp" | "sctp" | "th", "dport", ..] => (Field::DestinationPort, 2),
        ["fib", "daddr", "type", ..] => (Field::DestinationType, 3),
        ["ct", "state" | "status", ..] => (Field::State, 2),
        _ => return None,
    };
    Some((field, &tokens[length..]))
}

/// Parses what follows a field: a value, a list or an anonymous set, possibly negated.
fn parse_comparison(field: Field, tokens: Tokens<'_>) -> Option<(Condition, Tokens<'_>)> {
    let (is_negated, tokens) = match tokens {
        ["!=", rest @ ..] => (true, rest),
        ["==", rest @ ..] | rest => (false, rest),
    };
    let (list, rest) = match tokens {
        [] | ["vmap", ..] => return None,
        [operator, ..] if OPERATORS.contains(operator) => return None,
        ["{", set @ ..] => {
            let end = set.iter().position(|token| *token == "}")?;
            (&set[..end], &set[end + 1..])
        }
        [_, more @ ..] => {
            let commas = more.as_chunks::<2>().0.iter().take_while(|pair| pair[0] == ",").count();
            // The negation of a list of flags compares them as one number.
            if is_negated && commas > 0 {
                return None;
            }
            tokens.split_at(1 + 2 * commas)
        }
    };
    // The value goes on, as in `new | established` or in flags with a mask.
    if matches!(rest, ["|" | "/", ..]) {
        return None;
    }
    let values: Vec<&str> = elements(list).filter_map(|it| it.first().copied()).collect();
    Some((Condition::new(field, &values, is_negated), rest))
}

/// Splits the elements of a set or a map, which may span lines.
fn elements(tokens: Tokens<'_>) -> impl Iterator<Item = Tokens<'_>> {
    tokens.split(|token| matches!(*token, "," | ";"))
}

fn parse_verdict_map(conditions: &[Condition], field: Field, tokens: Tokens<'_>) -> Vec<Rule> {
    let to_rule = |element: Tokens<'_>| {
        let colon = element.iter().position(|token| *token == ":")?;
        let key = match element[0] {
            "*" => Condition::unknown(&[]),
            value => Condition::equals(field, value),
        };
        let action = parse_action(&element[colon + 1..])?;
        Some(Rule { conditions: [conditions, &[key]].concat(), action })
    };
    elements(tokens).filter_map(to_rule).collect()
}
