//! Reads typed values from a tree, checking keys, types and keywords.
//!
//! Reading continues after a fault. An unparsable value is replaced by a placeholder, so that the rest is read and
//! validated too. Placeholders never escape, because the document is then rejected.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::object_declarations::{Enumeration, Object};
use super::validation_error::{Faults, nearest};
use super::validation_rules::out_of_range_message;
use super::value::Value;
use crate::document::secrets::describe_value;
use crate::model::{Keywords, text};

/// A value together with its path in the tree.
#[derive(Debug)]
pub struct At<'a> {
    /// Path of the value: `services[0].port`; empty for the root.
    pub path: String,
    pub value: &'a Value,
}

/// A reader for one map, which records faults as keys are read.
#[derive(Debug)]
pub struct Map<'a, 'f> {
    pub(crate) path: String,
    entries: &'a [(String, Value)],
    /// Whether the value is a map. If not, the type error is already reported and missing keys are not.
    is_map: bool,
    object: &'static Object,
    pub(crate) faults: &'f mut Faults,
}

impl<'a, 'f> Map<'a, 'f> {
    /// Starts reading a map. Reports a value that is not a map, and each unknown, unsupported or duplicate key.
    pub fn open(at: At<'a>, object: &'static Object, faults: &'f mut Faults) -> Self {
        let Value::Map(entries) = at.value else {
            report_wrong_type(&at, "a map", faults);
            return Self { path: at.path, entries: &[], is_map: false, object, faults };
        };
        let map = Self { path: at.path, entries, is_map: true, object, faults };
        let mut seen = BTreeSet::new();
        for (key, _) in entries {
            let path = map.key_path(key);
            if !seen.insert(key) {
                map.faults.add(&path, "duplicate key");
            } else if object.planned.contains(&key.as_str()) {
                map.faults.hint(&path, format!("`{key}` is not supported yet"), "remove it");
            } else if !object.has_key(key) {
                let hint = spelling_hint(key, &object.names().collect::<Vec<_>>());
                map.faults.hint(&path, "unknown key", hint);
            }
        }
        map
    }

    pub(crate) fn key_path(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// Reads an optional key; `None` if it is absent.
    pub fn optional<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(At<'a>, &mut Faults) -> T,
    ) -> Option<T> {
        debug_assert!(self.object.has_key(key), "{} has no key {key}", self.object.name);
        let (_, value) = self.entries.iter().find(|(other, _)| other == key)?;
        let at = At { path: self.key_path(key), value };
        Some(read(at, self.faults))
    }

    pub(crate) fn required<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(At<'a>, &mut Faults) -> T,
    ) -> Option<T> {
        let value = self.optional(key, read);
        if value.is_none() && self.is_map {
            let path = self.key_path(key);
            self.faults.add(&path, "is missing");
        }
        value
    }

    pub(crate) fn contains_key(&self, key: &'static str) -> bool {
        debug_assert!(self.object.has_key(key), "{} has no key {key}", self.object.name);
        self.entries.iter().any(|(other, _)| other == key)
    }

    /// Reports a key that parses but is not allowed here, or not with this value.
    pub(crate) fn reject_key(&mut self, key: &str, message: &str, hint: &str) {
        let path = self.key_path(key);
        self.faults.hint(&path, message, hint);
    }

    pub(crate) fn report_missing(&mut self, key: &str, hint: &str) {
        if self.is_map {
            let path = self.key_path(key);
            self.faults.hint(&path, "is missing", hint);
        }
    }

    /// Reads an optional list; empty if the key is absent.
    pub fn list<T>(
        &mut self,
        key: &'static str,
        item: impl FnMut(At<'a>, &mut Faults) -> T,
    ) -> Vec<T> {
        self.optional(key, |at, faults| list(at, faults, item)).unwrap_or_default()
    }

    /// Reads an optional keyword; `None` if the key is absent or invalid.
    pub(crate) fn optional_keyword<T: Copy>(
        &mut self,
        key: &'static str,
        keywords: &'static Keywords<T>,
    ) -> Option<T> {
        self.optional(key, |at, faults| read_keyword(at, faults, keywords)).flatten()
    }
}

impl<T: Copy + Sync + std::fmt::Debug> Enumeration for Keywords<T> {
    fn values(&self) -> Vec<&'static str> {
        self.all.iter().copied().map(self.name).collect()
    }
}

/// Reads every item of a list. Reports a fault and returns no items if the value is not a list.
pub fn list<'a, T>(
    at: At<'a>,
    faults: &mut Faults,
    mut item: impl FnMut(At<'a>, &mut Faults) -> T,
) -> Vec<T> {
    let Value::List(values) = at.value else {
        if let Value::Text(_) = at.value {
            let found = describe_value(&at.path, at.value);
            faults.hint(&at.path, format!("expected a list, found {found}"), "put it in [ ]");
        } else {
            report_wrong_type(&at, "a list", faults);
        }
        return Vec::new();
    };
    let at = |index| format!("{}[{index}]", at.path);
    let values = values.iter().enumerate();
    values.map(|(index, value)| item(At { path: at(index), value }, faults)).collect()
}

pub(crate) fn read_keyword<T: Copy>(
    at: At<'_>,
    faults: &mut Faults,
    keywords: &'static Keywords<T>,
) -> Option<T> {
    let Value::Text(input) = at.value else {
        report_wrong_type(&at, &format!("a {}", keywords.noun), faults);
        return None;
    };
    let found = keywords.all.iter().copied().find(|&word| (keywords.name)(word) == input);
    if found.is_none() {
        let all = keywords.all.iter().copied().map(keywords.name).collect::<Vec<_>>();
        let hint = spelling_hint(input, &all);
        faults.hint(&at.path, format!("invalid {} {input:?}", keywords.noun), hint);
    }
    found
}

/// Returns a hint such as `did you mean "wlc"?`, or a list of all candidates if none is close.
pub(crate) fn spelling_hint(input: &str, candidates: &[&'static str]) -> String {
    match (nearest(input, candidates.iter().copied()), candidates) {
        (Some(closest), _) => format!("did you mean {closest:?}?"),
        (None, [only]) => format!("expected `{only}`"),
        (None, _) => format!("expected one of `{}`", candidates.join("`, `")),
    }
}

/// Reads a string. Reports a fault and returns an empty string for any other type.
pub fn string(at: At<'_>, faults: &mut Faults) -> String {
    match at.value {
        Value::Text(text) => text.clone(),
        Value::Integer(_) | Value::Float(_) | Value::Bool(_) => {
            let message =
                format!("expected a string, found {}", describe_value(&at.path, at.value));
            faults.hint(&at.path, message, "put it in quotes");
            String::new()
        }
        Value::Null | Value::List(_) | Value::Map(_) => {
            report_wrong_type(&at, "text", faults);
            String::new()
        }
    }
}

/// Returns `read` for a key whose empty string would vanish from the model, so that no later check could find it.
pub(crate) fn non_empty<T>(
    read: impl Fn(At<'_>, &mut Faults) -> T,
) -> impl Fn(At<'_>, &mut Faults) -> T {
    move |at, faults| {
        if *at.value == Value::from("") {
            faults.add(&at.path, "must not be empty");
        }
        read(at, faults)
    }
}

/// Returns a reader for an integer that fits `T`. `range` is not enforced; it only appears in the overflow message.
pub(crate) fn number<T: TryFrom<i128> + Default>(
    range: &RangeInclusive<u64>,
) -> impl FnOnce(At<'_>, &mut Faults) -> T + use<'_, T> {
    move |at, faults| {
        let Value::Integer(number) = *at.value else {
            report_not_integer(&at, faults);
            return T::default();
        };
        T::try_from(number).unwrap_or_else(|_| {
            faults.add(&at.path, out_of_range_message(number, range.start(), range.end()));
            T::default()
        })
    }
}

/// Reads a number (`80`, as an integer or a string) or a range (`8000-8099`). `singular` and `plural` name the value in
/// error messages.
pub(crate) fn read_range(
    at: At<'_>,
    faults: &mut Faults,
    [singular, plural]: [&str; 2],
    allowed: &RangeInclusive<u16>,
    examples: &str,
) -> Option<(u16, u16)> {
    let text = match at.value {
        Value::Integer(number) => number.to_string(),
        Value::Text(text) => text.clone(),
        Value::Null | Value::Bool(_) | Value::Float(_) | Value::List(_) | Value::Map(_) => {
            report_wrong_type(&at, &format!("a {singular} or a range of {plural}"), faults);
            return None;
        }
    };
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    let parsed = first.trim().parse().ok().zip(last.trim().parse().ok());
    let range = parsed
        .filter(|(first, last)| allowed.contains(first) && allowed.contains(last) && first <= last);
    if range.is_none() {
        let (min, max) = (allowed.start(), allowed.end());
        let hint = format!("use {examples} with the lower one first; {plural} are {min} to {max}");
        faults.hint(&at.path, format!("invalid {singular} or range of {plural} {text:?}"), hint);
    }
    range
}

/// Reads a boolean. Reports a fault and returns `false` for any other type.
pub fn boolean(at: At<'_>, faults: &mut Faults) -> bool {
    let Value::Bool(value) = *at.value else {
        report_wrong_type(&at, "`true` or `false`", faults);
        return false;
    };
    value
}

/// Reports a value that is not an integer, with a hint on how to write it.
fn report_not_integer(at: &At<'_>, faults: &mut Faults) {
    if let Value::Text(text) = at.value
        && let Ok(number) = text.parse::<u64>()
    {
        if text.len() > 1 && text.starts_with('0') {
            // Some programs read it as octal.
            faults.hint(&at.path, format!("{text} has a leading zero"), format!("write {number}"));
        } else {
            let message = format!("expected an integer, found {}", at.value.describe());
            faults.hint(&at.path, message, "remove the quotes");
        }
    } else if let Value::Float(number) = at.value
        && number.fract() == 0.0
    {
        let message = format!("{number:?} has a decimal point");
        faults.hint(&at.path, message, format!("write {number}"));
    } else {
        report_wrong_type(at, "an integer", faults);
    }
}

pub(crate) fn integer(at: At<'_>, faults: &mut Faults) -> Option<i64> {
    let Value::Integer(number) = *at.value else {
        report_not_integer(&at, faults);
        return None;
    };
    let parsed = i64::try_from(number).ok();
    if parsed.is_none() {
        faults.add(&at.path, format!("{number} is too large"));
    }
    parsed
}

pub(crate) fn duration(at: At<'_>, faults: &mut Faults) -> Duration {
    const FORMAT_HINT: &str = "use an integer and a unit (ms, s, m, h), such as `6s` or `500ms`";
    match at.value {
        Value::Text(input) => text::parse_duration(input).unwrap_or_else(|| {
            faults.hint(&at.path, format!("{input:?} is not a duration"), FORMAT_HINT);
            Duration::ZERO
        }),
        Value::Integer(number) => {
            faults.hint(&at.path, format!("{number} has no unit"), FORMAT_HINT);
            Duration::ZERO
        }
        Value::Null | Value::Bool(_) | Value::Float(_) | Value::List(_) | Value::Map(_) => {
            report_wrong_type(&at, "a duration", faults);
            Duration::ZERO
        }
    }
}

/// Placeholder for an unparsable address.
pub(crate) const PLACEHOLDER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

pub(crate) fn address(at: At<'_>, faults: &mut Faults) -> IpAddr {
    let Value::Text(input) = at.value else {
        report_wrong_type(&at, "an IP address", faults);
        return PLACEHOLDER_ADDRESS;
    };
    input.parse().unwrap_or_else(|_| {
        let message = format!("{input:?} is not an IP address");
        let is_address_before = |separator| {
            input
                .split_once(separator)
                .is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok())
        };
        if is_address_before('/') {
            faults.hint(&at.path, message, "remove the prefix length");
        } else if input.parse::<SocketAddr>().is_ok() {
            faults.hint(&at.path, message, "remove the port: this key takes only an IP address");
        } else {
            faults.add(&at.path, message);
        }
        PLACEHOLDER_ADDRESS
    })
}

pub(crate) fn report_wrong_type(at: &At<'_>, expected: &str, faults: &mut Faults) {
    let message = format!("expected {expected}, found {}", describe_value(&at.path, at.value));
    if matches!(at.value, Value::Null) && !at.path.is_empty() {
        faults.hint(&at.path, message, "remove the key, or give it a value");
    } else {
        faults.add(&at.path, message);
    }
}

/// Reads a network such as `10.1.0.0/16`, or a single address.
pub(crate) fn network(at: At<'_>, faults: &mut Faults) -> Option<ipnet::IpNet> {
    let path = at.path.clone();
    let input = string(at, faults);
    let address = || input.parse::<IpAddr>().map(ipnet::IpNet::from);
    let parsed =
        input.parse::<ipnet::IpNet>().map(|network| network.trunc()).or_else(|_| address());
    if parsed.is_err() && !input.is_empty() {
        let hint = "use CIDR notation, such as `10.1.0.0/16`";
        faults.hint(&path, format!("invalid network {input:?}"), hint);
    }
    parsed.ok()
}
