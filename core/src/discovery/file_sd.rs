//! Parses discovery files in Prometheus `file_sd` format.
//!
//! ```json
//! [{"targets": ["10.0.0.1:80", "[2001:db8::1]:80"], "labels": {"weight": "3"}}]
//! ```
//!
//! A target is an IP address and port. Host names are not resolved. A weight applies to all targets of its group, and
//! other labels are ignored. Generators differ, so parsing is lenient: it accepts `null` for an empty list or map,
//! `weight` next to `labels`, and slightly misspelled keys. Unknown keys are skipped with a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use crate::document::reading::{At, Faults, list, nearest, string};
use crate::document::{Fault, Value};
use crate::model::RealServer;

/// Maximum number of real servers in one file, which is more than a fleet document can list.
const MAX_REAL_SERVERS: usize = 500_000;

const WEIGHT_RANGE: RangeInclusive<u32> = 0..=65_535;

const GROUP_KEYS: [&str; 3] = ["targets", "labels", "weight"];

/// The real servers that a discovery source returned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    /// The discovered real servers. The `file_sd` parser sorts them by address and removes duplicates.
    pub real_servers: Vec<RealServer>,
    /// Real servers that the registry reports as unhealthy.
    pub unhealthy: BTreeSet<SocketAddr>,
    /// One warning for each item that was skipped.
    pub ignored: Vec<String>,
}

/// Parses a list of `file_sd` target groups.
///
/// # Errors
///
/// Returns the first error in the input.
pub fn targets(tree: &Value) -> Result<Targets, Fault> {
    // The document can name any file, so do not quote the file's content in the status.
    let redacted = Value::Text("…".to_owned());
    let tree = if matches!(tree, Value::Text(_)) { &redacted } else { tree };
    let mut faults = Faults::default();
    let mut ignored = Vec::new();
    let groups = list(At { path: String::new(), value: tree }, &mut faults, |at, faults| {
        Group::parse(&at, faults, &mut ignored)
    });
    let mut found: BTreeMap<SocketAddr, u32> = BTreeMap::new();
    for (index, group) in groups.into_iter().enumerate() {
        for (position, address) in group.targets.into_iter().enumerate() {
            let Some(address) = address else { continue };
            let weight = group.weight;
            if let Some(other) = found.insert(address, weight).filter(|other| *other != weight) {
                let message = format!("{address} is listed with two weights, {weight} and {other}");
                faults.add(&format!("[{index}].targets[{position}]"), message);
            }
        }
    }
    if found.len() > MAX_REAL_SERVERS {
        faults.add(
            "",
            format!("{} real servers exceed the limit of {MAX_REAL_SERVERS}", found.len()),
        );
    }
    match faults.0.into_iter().next() {
        Some(fault) => Err(fault),
        None => Ok(Targets {
            real_servers: found
                .into_iter()
                .map(|(at, weight)| RealServer::new(at.ip(), at.port(), weight))
                .collect(),
            unhealthy: BTreeSet::new(),
            ignored,
        }),
    }
}

struct Group {
    /// `None` for a target that is invalid or a host name.
    targets: Vec<Option<SocketAddr>>,
    weight: u32,
}

impl Group {
    fn parse(at: &At<'_>, faults: &mut Faults, ignored: &mut Vec<String>) -> Self {
        let mut group = Self { targets: Vec::new(), weight: 1 };
        let Value::Map(entries) = at.value else {
            faults.add(&at.path, "expected a map with `targets`");
            return group;
        };
        let has_key = |key: &str| entries.iter().any(|(other, _)| other == key);
        let (mut targets, mut labels, mut group_weight) = (None, None, None);
        for (key, value) in entries {
            let path = format!("{}.{key}", at.path);
            let exact = GROUP_KEYS.into_iter().find(|known| known == key);
            if exact.is_some() && entries.iter().filter(|(other, _)| other == key).count() > 1 {
                faults.add(&path, "duplicate key");
            }
            match exact.or_else(|| nearest(key, GROUP_KEYS).filter(|known| !has_key(known))) {
                Some("targets") => targets = Some(At { path, value }),
                Some("labels") => labels = Some(At { path, value }),
                Some("weight") => group_weight = Some(At { path, value }),
                Some(_) | None => {
                    ignored.push(format!(
                        "{path}: unknown key: expected `targets`, `labels` or `weight`"
                    ));
                }
            }
        }
        match targets {
            None => faults.add(&format!("{}.targets", at.path), "is missing"),
            Some(At { value: Value::Null, .. }) => {}
            Some(at) => {
                group.targets = list(at, faults, |at, faults| parse_target(at, faults, ignored));
            }
        }
        let label = labels.and_then(|at| find_weight_label(&at, faults));
        if let Some(at) = label.or(group_weight) {
            match parse_weight(at.value) {
                Ok(weight) => group.weight = weight,
                Err(reason) if at.path.ends_with(".labels.weight") => {
                    faults.add(&at.path, reason.to_string());
                }
                // Earlier releases ignored these spellings, so an invalid value must not fail the whole file.
                Err(reason) => ignored.push(format!("{}: {reason}", at.path)),
            }
        }
        group
    }
}

fn parse_target(at: At<'_>, faults: &mut Faults, ignored: &mut Vec<String>) -> Option<SocketAddr> {
    let Value::Text(text) = at.value else {
        string(at, faults);
        return None;
    };
    let address = text.trim().parse().ok().filter(|address: &SocketAddr| address.port() != 0);
    if address.is_none() && is_host_name_target(text.trim()) {
        ignored.push(format!("{}: `{text}` is a host name, not an address", at.path));
    } else if address.is_none() {
        faults.add(&at.path, format!("`{text}` is not ADDRESS:PORT"));
    }
    address
}

/// Returns whether `target` has the form `HOST:PORT`, which Prometheus accepts.
fn is_host_name_target(target: &str) -> bool {
    target.split_once(':').is_some_and(|(host, port)| {
        let is_host_char = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        port.parse::<u16>().is_ok()
            && host.chars().all(is_host_char)
            && host.chars().any(char::is_alphabetic)
    })
}

/// Finds the `weight` label, falling back to a case-insensitive match.
fn find_weight_label<'a>(labels: &At<'a>, faults: &mut Faults) -> Option<At<'a>> {
    let entries = match labels.value {
        Value::Null => return None,
        Value::Map(entries) => entries,
        Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Text(_) | Value::List(_) => {
            faults.add(&labels.path, "expected a map of labels");
            return None;
        }
    };
    // Of duplicate keys the last one wins, as in most JSON parsers.
    let mut reversed = entries.iter().rev();
    let exact = reversed.clone().find(|(key, _)| key == "weight");
    let (key, value) =
        exact.or_else(|| reversed.find(|(key, _)| key.eq_ignore_ascii_case("weight")))?;
    Some(At { path: format!("{}.{key}", labels.path), value })
}

#[derive(Debug, thiserror::Error)]
#[error("`{description}` is not a number from {} to {}", WEIGHT_RANGE.start(), WEIGHT_RANGE.end())]
struct InvalidWeight {
    description: String,
}

fn parse_weight(value: &Value) -> Result<u32, InvalidWeight> {
    let (parsed, description) = match value {
        Value::Null => return Ok(1),
        Value::Integer(number) => (u32::try_from(*number).ok(), number.to_string()),
        Value::Text(text) => (text.trim().parse().ok(), text.clone()),
        Value::Bool(_) | Value::Float(_) | Value::List(_) | Value::Map(_) => {
            (None, value.describe())
        }
    };
    parsed.filter(|weight| WEIGHT_RANGE.contains(weight)).ok_or(InvalidWeight { description })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Value {
        text.into()
    }

    fn map<const N: usize>(entries: [(&str, Value); N]) -> Value {
        Value::Map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    }

    fn parse_group(group: Value) -> Result<String, String> {
        let found = targets(&Value::List(vec![group])).map_err(|fault| fault.to_string())?;
        let servers = found.real_servers.iter();
        let servers: Vec<_> =
            servers.map(|server| format!("{} {}", server.socket_addr(), server.weight)).collect();
        Ok([servers, found.ignored].concat().join("; "))
    }

    #[test]
    fn null_values_and_alternative_spellings_are_accepted() {
        let one_target = || ("targets", Value::List(vec![text("10.0.0.1:80")]));
        let weight = |key, value| map([(key, value)]);
        #[rustfmt::skip]
        let cases = [
            (map([one_target()]),                                                          "10.0.0.1:80 1"),
            (map([("targets", Value::List(vec![text(" [2001:db8::1]:80 ")]))]),     "[2001:db8::1]:80 1"),
            (map([("Targets", Value::List(vec![text("10.0.0.1:80")]))]),            "10.0.0.1:80 1"),
            (map([("targets", Value::Null)]),                                       ""),
            (map([one_target(), ("labels", Value::Null)]),                                 "10.0.0.1:80 1"),
            (map([one_target(), ("labels", weight("rack", Value::Integer(3)))]),           "10.0.0.1:80 1"),
            (map([one_target(), ("labels", weight("height", Value::Integer(3)))]),         "10.0.0.1:80 1"),
            (map([one_target(), ("labels", weight("weight", Value::Integer(3)))]),         "10.0.0.1:80 3"),
            (map([one_target(), ("labels", weight("Weight", text("3")))]),                 "10.0.0.1:80 3"),
            (map([one_target(), ("label", weight("weight", text("3")))]),                  "10.0.0.1:80 3"),
            (map([one_target(), ("weight", text("0"))]),                                   "10.0.0.1:80 0"),
            (map([one_target(), ("weight", text("0")), ("labels", weight("weight", text("3")))]), "10.0.0.1:80 3"),
        ];
        for (group, expected) in cases {
            assert_eq!(parse_group(group.clone()).as_deref(), Ok(expected), "{group:?}");
        }
    }

    #[test]
    fn unknown_key_and_invalid_group_weight_are_skipped_with_warning() {
        let one_target = || ("targets", Value::List(vec![text("10.0.0.1:80")]));
        assert_eq!(
            parse_group(map([one_target(), ("source", text("cmdb")), ("weight", text("high"))]))
                .unwrap(),
            "10.0.0.1:80 1; [0].source: unknown key: expected `targets`, `labels` or `weight`; [0].weight: `high` is not a number from 0 to 65535"
        );
    }

    #[test]
    fn malformed_group_is_rejected() {
        let labels = |value| map([("targets", Value::List(vec![])), ("labels", value)]);
        #[rustfmt::skip]
        let cases = [
            (text("10.0.0.1:80"),                                           "[0]: expected a map with `targets`"),
            (map([]),                                                       "[0].targets: is missing"),
            (map([("targets", Value::Null), ("targets", Value::Null)]),     "[0].targets: duplicate key"),
            (map([("targets", text("10.0.0.1:80"))]),                       "[0].targets: expected a list, found the string \"10.0.0.1:80\"; put it in [ ]"),
            (map([("targets", Value::List(vec![Value::Integer(80)]))]),     "[0].targets[0]: expected a string, found the number 80; put it in quotes"),
            (labels(text("weight=3")),                                      "[0].labels: expected a map of labels"),
            (labels(map([("weight", text("70000"))])),                      "[0].labels.weight: `70000` is not a number from 0 to 65535"),
        ];
        for (group, expected) in cases {
            assert_eq!(parse_group(group.clone()).unwrap_err(), expected, "{group:?}");
        }
    }
}
