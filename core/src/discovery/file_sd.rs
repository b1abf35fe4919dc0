//! What a discovery file says, in the form of Prometheus' `file_sd`.
//!
//! ```json
//! [{"targets": ["10.0.0.1:80", "[2001:db8::1]:80"], "labels": {"weight": "3"}}]
//! ```
//!
//! A target is an address with a port: the file says where real servers are, not how to find out. A weight is for all targets of its group;
//! other labels are for other readers. Programs write these files, each in its own way, so what is meant is taken: `null` for a list or map
//! that was never filled, a weight beside the labels, a key that is nearly right. What means nothing here is passed over by name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use crate::document::reading::{At, Faults, list, nearest, string};
use crate::document::{Fault, Value};
use crate::model::RealServer;

/// Most real servers of one file: more than a document can list.
const MOST: usize = 500_000;

const WEIGHT: RangeInclusive<u32> = 0..=65_535;

const KEYS: [&str; 3] = ["targets", "labels", "weight"];

/// A file's real servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    /// By address, each once.
    pub real_servers: Vec<RealServer>,
    /// Those of them that a registry reports as unhealthy.
    pub unhealthy: BTreeSet<SocketAddr>,
    /// What was passed over, a line for each.
    pub ignored: Vec<String>,
}

/// Reads the groups of a file.
///
/// # Errors
///
/// What is wrong first.
pub fn targets(tree: &Value) -> Result<Targets, Fault> {
    // Any file may be named, and what it says is not for everybody who reads the status.
    let unquoted = Value::Text("…".to_owned());
    let tree = if matches!(tree, Value::Text(_)) { &unquoted } else { tree };
    let mut faults = Faults::default();
    let mut ignored = Vec::new();
    let groups = list(At { path: String::new(), value: tree }, &mut faults, |at, faults| {
        Group::read(&at, faults, &mut ignored)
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
    if found.len() > MOST {
        faults.add("", format!("{} real servers exceed the limit of {MOST}", found.len()));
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
    /// `None` for one that cannot be read, which is a fault.
    targets: Vec<Option<SocketAddr>>,
    weight: u32,
}

impl Group {
    fn read(at: &At<'_>, faults: &mut Faults, ignored: &mut Vec<String>) -> Self {
        let mut group = Self { targets: Vec::new(), weight: 1 };
        let Value::Map(entries) = at.value else {
            faults.add(&at.path, "expected a map with `targets`");
            return group;
        };
        let has = |key: &str| entries.iter().any(|(other, _)| other == key);
        let (mut targets, mut labels, mut beside) = (None, None, None);
        for (key, value) in entries {
            let path = format!("{}.{key}", at.path);
            let exact = KEYS.into_iter().find(|known| known == key);
            if exact.is_some() && entries.iter().filter(|(other, _)| other == key).count() > 1 {
                faults.add(&path, "duplicate key");
            }
            match exact.or_else(|| nearest(key, KEYS).filter(|known| !has(known))) {
                Some("targets") => targets = Some(At { path, value }),
                Some("labels") => labels = Some(At { path, value }),
                Some("weight") => beside = Some(At { path, value }),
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
            Some(at) => group.targets = list(at, faults, |at, faults| target(at, faults, ignored)),
        }
        let label = labels.and_then(|at| weight_label(&at, faults));
        if let Some(at) = label.or(beside) {
            match weight(at.value) {
                Ok(weight) => group.weight = weight,
                Err(why) if at.path.ends_with(".labels.weight") => faults.add(&at.path, why),
                // Other spellings did not count once, and must not empty a pool now.
                Err(why) => ignored.push(format!("{}: {why}", at.path)),
            }
        }
        group
    }
}

fn target(at: At<'_>, faults: &mut Faults, ignored: &mut Vec<String>) -> Option<SocketAddr> {
    let Value::Text(given) = at.value else {
        string(at, faults);
        return None;
    };
    let address = given.trim().parse().ok().filter(|address: &SocketAddr| address.port() != 0);
    if address.is_none() && names_a_host(given.trim()) {
        ignored.push(format!("{}: `{given}` is a host name, not an address", at.path));
    } else if address.is_none() {
        faults.add(&at.path, format!("`{given}` is not ADDRESS:PORT"));
    }
    address
}

/// Prometheus takes `HOST:PORT` too.
fn names_a_host(target: &str) -> bool {
    target.split_once(':').is_some_and(|(host, port)| {
        let legal = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        port.parse::<u16>().is_ok()
            && host.chars().all(legal)
            && host.chars().any(char::is_alphabetic)
    })
}

/// The label `weight`, or one that differs from it by capitals only.
fn weight_label<'a>(labels: &At<'a>, faults: &mut Faults) -> Option<At<'a>> {
    let entries = match labels.value {
        Value::Null => return None,
        Value::Map(entries) => entries,
        Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Text(_) | Value::List(_) => {
            faults.add(&labels.path, "expected a map of labels");
            return None;
        }
    };
    // Of two alike the last one counts, as in most readers of JSON.
    let mut last = entries.iter().rev();
    let exact = last.clone().find(|(key, _)| key == "weight");
    let (key, value) =
        exact.or_else(|| last.find(|(key, _)| key.eq_ignore_ascii_case("weight")))?;
    Some(At { path: format!("{}.{key}", labels.path), value })
}

fn weight(value: &Value) -> Result<u32, String> {
    let (read, shown) = match value {
        Value::Null => return Ok(1),
        Value::Integer(number) => (u32::try_from(*number).ok(), number.to_string()),
        Value::Text(text) => (text.trim().parse().ok(), text.clone()),
        Value::Bool(_) | Value::Float(_) | Value::List(_) | Value::Map(_) => {
            (None, value.describe())
        }
    };
    read.filter(|weight| WEIGHT.contains(weight)).ok_or_else(|| {
        format!("`{shown}` is not a number from {} to {}", WEIGHT.start(), WEIGHT.end())
    })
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

    fn read(group: Value) -> Result<String, String> {
        let found = targets(&Value::List(vec![group])).map_err(|fault| fault.to_string())?;
        let servers = found.real_servers.iter();
        let servers: Vec<_> =
            servers.map(|server| format!("{} {}", server.socket_addr(), server.weight)).collect();
        Ok([servers, found.ignored].concat().join("; "))
    }

    #[test]
    fn what_is_meant_is_taken() {
        let one = || ("targets", Value::List(vec![text("10.0.0.1:80")]));
        let weight = |key, value| map([(key, value)]);
        #[rustfmt::skip]
        let cases = [
            (map([one()]),                                                          "10.0.0.1:80 1"),
            (map([("targets", Value::List(vec![text(" [2001:db8::1]:80 ")]))]),     "[2001:db8::1]:80 1"),
            (map([("Targets", Value::List(vec![text("10.0.0.1:80")]))]),            "10.0.0.1:80 1"),
            (map([("targets", Value::Null)]),                                       ""),
            (map([one(), ("labels", Value::Null)]),                                 "10.0.0.1:80 1"),
            (map([one(), ("labels", weight("rack", Value::Integer(3)))]),           "10.0.0.1:80 1"),
            (map([one(), ("labels", weight("height", Value::Integer(3)))]),         "10.0.0.1:80 1"),
            (map([one(), ("labels", weight("weight", Value::Integer(3)))]),         "10.0.0.1:80 3"),
            (map([one(), ("labels", weight("Weight", text("3")))]),                 "10.0.0.1:80 3"),
            (map([one(), ("label", weight("weight", text("3")))]),                  "10.0.0.1:80 3"),
            (map([one(), ("weight", text("0"))]),                                   "10.0.0.1:80 0"),
            (map([one(), ("weight", text("0")), ("labels", weight("weight", text("3")))]), "10.0.0.1:80 3"),
        ];
        for (group, expected) in cases {
            assert_eq!(read(group.clone()).as_deref(), Ok(expected), "{group:?}");
        }
    }

    #[test]
    fn what_means_nothing_is_passed_over_by_name() {
        let one = || ("targets", Value::List(vec![text("10.0.0.1:80")]));
        assert_eq!(
            read(map([one(), ("source", text("cmdb")), ("weight", text("high"))])).unwrap(),
            "10.0.0.1:80 1; [0].source: unknown key: expected `targets`, `labels` or `weight`; [0].weight: `high` is not a number from 0 to 65535"
        );
    }

    #[test]
    fn what_cannot_be_read_is_refused() {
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
            assert_eq!(read(group.clone()).unwrap_err(), expected, "{group:?}");
        }
    }
}
