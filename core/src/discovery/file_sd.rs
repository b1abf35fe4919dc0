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

use super::warnings::Warnings;
use crate::document::reading::{At, Faults, list, nearest, string};
use crate::document::{Fault, Value};
use crate::model::{RealServer, keyword_enum};

/// Maximum number of real servers in one file, which is more than a fleet document can list.
const MAX_REAL_SERVERS: usize = 500_000;

const WEIGHT_RANGE: RangeInclusive<u32> = 0..=65_535;

/// The real servers that a discovery source returned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    /// The discovered real servers. The `file_sd` parser sorts them by address and removes duplicates.
    pub real_servers: Vec<RealServer>,
    /// Real servers that the registry reports as unhealthy.
    pub unhealthy: BTreeSet<SocketAddr>,
    /// Real servers that the registry lists in maintenance mode.
    pub in_maintenance: BTreeSet<SocketAddr>,
    /// Warnings about the first 100 items that were skipped.
    pub ignored: Vec<String>,
    /// The number of skipped items beyond those in `ignored`.
    pub more_ignored: usize,
}

impl Targets {
    #[must_use]
    pub fn with_warnings(self, warnings: Warnings) -> Self {
        Self { ignored: warnings.kept, more_ignored: warnings.omitted, ..self }
    }

    #[must_use]
    pub fn warnings(&self) -> Warnings {
        Warnings { kept: self.ignored.clone(), omitted: self.more_ignored }
    }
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
    let mut target_list = TargetList::default();
    for group in list_items(At { path: String::new(), value: tree })? {
        target_list.add_group(group);
    }
    target_list.finish()
}

/// Collects the real servers of target groups one group at a time, so that a parser need not build the whole tree.
#[derive(Debug, Default)]
pub struct TargetList {
    weights: BTreeMap<SocketAddr, u32>,
    warnings: Warnings,
    group_count: usize,
    first_fault: Option<Fault>,
}

impl TargetList {
    /// Adds the next group. Does nothing after a fault.
    pub fn add_group(&mut self, group: &Value) {
        if self.first_fault.is_none() {
            let path = format!("[{}]", self.group_count);
            self.group_count += 1;
            self.first_fault = self.read_group(&At { path, value: group }).err();
        }
    }

    #[must_use]
    pub const fn has_failed(&self) -> bool {
        self.first_fault.is_some()
    }

    /// Returns the real servers of all groups.
    ///
    /// # Errors
    ///
    /// Returns the first error in the groups.
    pub fn finish(self) -> Result<Targets, Fault> {
        if let Some(fault) = self.first_fault {
            return Err(fault);
        }
        let count = self.weights.len();
        if count > MAX_REAL_SERVERS {
            let message = format!("{count} real servers exceed the limit of {MAX_REAL_SERVERS}");
            return Err(fault("", message));
        }
        let real_server =
            |(at, weight): (SocketAddr, u32)| RealServer::new(at.ip(), at.port(), weight);
        let real_servers = self.weights.into_iter().map(real_server).collect();
        Ok(Targets { real_servers, ..Targets::default() }.with_warnings(self.warnings))
    }

    fn read_group(&mut self, at: &At<'_>) -> Result<(), Fault> {
        let group = Group::open(at, &mut self.warnings)?;
        let Some(targets) = &group.targets else {
            return Err(fault(&format!("{}.targets", at.path), "is missing"));
        };
        let addresses = read_addresses(targets, &mut self.warnings)?;
        let weight = group.weight()?;
        for (position, address) in addresses {
            if let Some(other) = self.weights.insert(address, weight).filter(|it| *it != weight) {
                let message = format!("{address} is listed with two weights, {weight} and {other}");
                return Err(fault(&format!("{}.targets[{position}]", at.path), message));
            }
        }
        Ok(())
    }
}

keyword_enum!(
    /// A key of a target group.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum GroupKey {
        Targets = "targets",
        Labels = "labels",
        Weight = "weight",
    }
);

impl GroupKey {
    /// Returns the key that `spelling` names, or is a slight misspelling of.
    #[must_use]
    pub fn nearest(spelling: &str) -> Option<Self> {
        Self::named(spelling).or_else(|| Self::named(nearest(spelling, Self::ALL.map(Self::name))?))
    }
}

/// The values of a target group's keys.
#[derive(Default)]
struct Group<'a> {
    targets: Option<At<'a>>,
    labels: Option<At<'a>>,
    weight: Option<At<'a>>,
}

impl<'a> Group<'a> {
    fn open(at: &At<'a>, warnings: &mut Warnings) -> Result<Self, Fault> {
        let Value::Map(entries) = at.value else {
            return Err(fault(&at.path, "expected a map with `targets`"));
        };
        let exact_counts = GroupKey::ALL
            .map(|key| entries.iter().filter(|(spelling, _)| spelling == key.name()).count());
        let mut group = Self::default();
        for (spelling, value) in entries {
            let path = || format!("{}.{spelling}", at.path);
            // A misspelled key counts only if the right one is absent.
            let key = GroupKey::nearest(spelling)
                .filter(|key| key.name() == spelling || exact_counts[*key as usize] == 0);
            let field = match key {
                Some(key) if exact_counts[key as usize] > 1 => {
                    return Err(fault(&path(), "duplicate key"));
                }
                Some(GroupKey::Targets) => &mut group.targets,
                Some(GroupKey::Labels) => &mut group.labels,
                Some(GroupKey::Weight) => &mut group.weight,
                None => {
                    warnings.add(|| {
                        format!("{}: unknown key: expected `targets`, `labels` or `weight`", path())
                    });
                    continue;
                }
            };
            *field = Some(At { path: path(), value });
        }
        Ok(group)
    }

    fn weight(self) -> Result<u32, Fault> {
        let label = self.labels.as_ref().map(find_weight_label).transpose()?.flatten();
        let Some(at) = label.or(self.weight) else { return Ok(1) };
        parse_weight(at.value).map_err(|reason| fault(&at.path, reason.to_string()))
    }
}

fn fault(path: &str, message: impl Into<String>) -> Fault {
    Fault { path: path.to_owned(), message: message.into(), hint: None }
}

/// Runs one of the document's readers, for its wording of a wrong type.
fn read_strictly<T>(read: impl FnOnce(&mut Faults) -> T) -> Result<T, Fault> {
    let mut faults = Faults::default();
    let value = read(&mut faults);
    faults.0.into_iter().next().map_or(Ok(value), Err)
}

fn list_items(at: At<'_>) -> Result<Vec<&Value>, Fault> {
    read_strictly(|faults| list(at, faults, |item, _| item.value))
}

/// Returns each address in a group's `targets` with its position. Skips host names with a warning.
fn read_addresses(
    targets: &At<'_>,
    warnings: &mut Warnings,
) -> Result<Vec<(usize, SocketAddr)>, Fault> {
    let mut addresses = Vec::new();
    if *targets.value == Value::Null {
        return Ok(addresses);
    }
    let items = list_items(At { path: targets.path.clone(), value: targets.value })?;
    for (position, value) in items.into_iter().enumerate() {
        let path = format!("{}[{position}]", targets.path);
        let text = read_strictly(|faults| string(At { path: path.clone(), value }, faults))?;
        if let Some(address) = parse_address(&text) {
            addresses.push((position, address));
        } else if is_host_name_target(text.trim()) {
            warnings.add(|| format!("{path}: `{text}` is a host name, not an address"));
        } else {
            return Err(fault(&path, format!("`{text}` is not ADDRESS:PORT")));
        }
    }
    Ok(addresses)
}

/// Whether `value` is allowed in `targets`. Any other value fails the whole list.
#[must_use]
pub fn is_target(value: &Value) -> bool {
    matches!(value, Value::Text(text) if parse_address(text).is_some() || is_host_name_target(text.trim()))
}

fn parse_address(target: &str) -> Option<SocketAddr> {
    target.trim().parse().ok().filter(|address: &SocketAddr| address.port() != 0)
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

/// Whether the label can set the weight. All other labels are unused.
#[must_use]
pub fn is_weight_label(name: &str) -> bool {
    name.eq_ignore_ascii_case("weight")
}

/// Finds the `weight` label, falling back to a case-insensitive match.
fn find_weight_label<'a>(labels: &At<'a>) -> Result<Option<At<'a>>, Fault> {
    let entries = match labels.value {
        Value::Null => return Ok(None),
        Value::Map(entries) => entries,
        Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Text(_) | Value::List(_) => {
            return Err(fault(&labels.path, "expected a map of labels"));
        }
    };
    // Of duplicate keys the last one wins, as in most JSON parsers.
    let mut reversed = entries.iter().rev();
    let exact = reversed.clone().find(|(key, _)| key == "weight");
    let label = exact.or_else(|| reversed.find(|(key, _)| is_weight_label(key)));
    Ok(label.map(|(key, value)| At { path: format!("{}.{key}", labels.path), value }))
}

#[derive(Debug, thiserror::Error)]
#[error("{description} is not a whole number from {} to {}", WEIGHT_RANGE.start(), WEIGHT_RANGE.end())]
struct InvalidWeight {
    description: String,
}

fn parse_weight(value: &Value) -> Result<u32, InvalidWeight> {
    let (parsed, description) = match value {
        Value::Null => return Ok(1),
        Value::Integer(number) => (u32::try_from(*number).ok(), format!("`{number}`")),
        Value::Float(number) => (parse_whole_number(&number.to_string()), format!("`{number}`")),
        Value::Text(text) => (parse_whole_number(text.trim()), format!("`{text}`")),
        Value::Bool(_) | Value::List(_) | Value::Map(_) => (None, value.describe()),
    };
    parsed.filter(|weight| WEIGHT_RANGE.contains(weight)).ok_or(InvalidWeight { description })
}

/// Parses `9` or `9.0`, as generators write it that compute with floats.
fn parse_whole_number(text: &str) -> Option<u32> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    whole.parse().ok().filter(|_| fraction.bytes().all(|digit| digit == b'0'))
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
            (map([one_target(), ("weight", Value::Float(0.0))]),                           "10.0.0.1:80 0"),
            (map([one_target(), ("weight", Value::Float(9.0))]),                           "10.0.0.1:80 9"),
            (map([one_target(), ("labels", weight("weight", text("9.0")))]),               "10.0.0.1:80 9"),
            (map([one_target(), ("weight", text("0")), ("labels", weight("weight", text("3")))]), "10.0.0.1:80 3"),
        ];
        for (group, expected) in cases {
            assert_eq!(parse_group(group.clone()).as_deref(), Ok(expected), "{group:?}");
        }
    }

    #[test]
    fn unknown_key_is_skipped_with_warning() {
        let one_target = || ("targets", Value::List(vec![text("10.0.0.1:80")]));
        assert_eq!(
            parse_group(map([one_target(), ("source", text("cmdb"))])).unwrap(),
            "10.0.0.1:80 1; [0].source: unknown key: expected `targets`, `labels` or `weight`"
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
            (labels(map([("weight", text("70000"))])),                      "[0].labels.weight: `70000` is not a whole number from 0 to 65535"),
            (labels(map([("Weight", text("high"))])),                       "[0].labels.Weight: `high` is not a whole number from 0 to 65535"),
            (map([("targets", Value::Null), ("weight", Value::Float(0.5))]), "[0].weight: `0.5` is not a whole number from 0 to 65535"),
        ];
        for (group, expected) in cases {
            assert_eq!(parse_group(group.clone()).unwrap_err(), expected, "{group:?}");
        }
    }

    #[test]
    fn only_the_first_warnings_are_kept_and_all_are_counted() {
        let host_names = (0..1000).map(|number| format!("web-{number}:80").into());
        let group = map([("targets", Value::List(host_names.collect())), ("rack", text("a"))]);
        let found = targets(&Value::List(vec![group.clone(), group])).unwrap();
        assert_eq!((found.ignored.len(), found.more_ignored), (100, 1902));
        assert_eq!(found.ignored[1], "[0].targets[0]: `web-0:80` is a host name, not an address");
    }

    #[test]
    fn limit_of_real_servers_is_exact() {
        let list_of = |count: u32| {
            let target = |number| format!("{}:80", std::net::Ipv4Addr::from_bits(number)).into();
            let group = map([("targets", Value::List((0..count).map(target).collect()))]);
            targets(&Value::List(vec![group])).map(|found| found.real_servers.len())
        };
        assert_eq!(list_of(500_000), Ok(500_000));
        let refused = list_of(500_001).unwrap_err();
        assert_eq!(refused.to_string(), "500001 real servers exceed the limit of 500000");
    }
}
