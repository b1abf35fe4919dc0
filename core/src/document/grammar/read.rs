//! From a tree to typed values: keys, types, words.
//!
//! Reading never stops at a fault: a value that cannot be read is stood in for, so that everything else is read and checked too. The stand-in
//! is never seen, because the document is then refused.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::object_declarations::{Enumeration, Object};
use super::validation_error::{Faults, nearest};
use super::validation_rules::outside;
use super::value::Value;
use crate::model::text;

/// A value and where it stands.
#[derive(Debug)]
pub struct At<'a> {
    /// `services[0].port`; empty for the whole.
    pub path: String,
    /// The value.
    pub value: &'a Value,
}

/// A map that is being read.
#[derive(Debug)]
pub struct Map<'a, 'f> {
    pub(crate) path: String,
    entries: &'a [(String, Value)],
    /// Whether it is a map at all; otherwise that is reported already and missing keys are not.
    open: bool,
    object: &'static Object,
    pub(crate) faults: &'f mut Faults,
}

impl<'a, 'f> Map<'a, 'f> {
    /// Reports what is no map, and each key that is unknown, not supported yet, or there twice.
    pub fn open(at: At<'a>, object: &'static Object, faults: &'f mut Faults) -> Self {
        let Value::Map(entries) = at.value else {
            wrong_type(&at, "a map", faults);
            return Self { path: at.path, entries: &[], open: false, object, faults };
        };
        let map = Self { path: at.path, entries, open: true, object, faults };
        for (index, (key, _)) in entries.iter().enumerate() {
            let path = map.path(key);
            if entries[..index].iter().any(|(other, _)| other == key) {
                map.faults.add(&path, "duplicate key");
            } else if object.planned.contains(&key.as_str()) {
                map.faults.hint(&path, format!("`{key}` is not supported yet"), "remove it");
            } else if !object.has(key) {
                map.faults.hint(
                    &path,
                    "unknown key",
                    suggest(key, &object.names().collect::<Vec<_>>()),
                );
            }
        }
        map
    }

    pub(crate) fn path(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// The value of a key that may be left out.
    pub fn optional<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(At<'a>, &mut Faults) -> T,
    ) -> Option<T> {
        debug_assert!(self.object.has(key), "{} has no key {key}", self.object.name);
        let (_, value) = self.entries.iter().find(|(other, _)| other == key)?;
        let at = At { path: self.path(key), value };
        Some(read(at, self.faults))
    }

    pub(crate) fn required<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(At<'a>, &mut Faults) -> T,
    ) -> Option<T> {
        let value = self.optional(key, read);
        if value.is_none() && self.open {
            let path = self.path(key);
            self.faults.add(&path, "is missing");
        }
        value
    }

    /// Whether the key is there, with whatever value.
    pub(crate) fn has(&self, key: &'static str) -> bool {
        debug_assert!(self.object.has(key), "{} has no key {key}", self.object.name);
        self.entries.iter().any(|(other, _)| other == key)
    }

    /// Reports a key that can be read and must not be there, or not so.
    pub(crate) fn refuse(&mut self, key: &str, message: &str, hint: &str) {
        let path = self.path(key);
        self.faults.hint(&path, message, hint);
    }

    pub(crate) fn refuse_at(&mut self, path: &str, message: &str, hint: &str) {
        self.faults.hint(path, message, hint);
    }

    pub(crate) fn missing(&mut self, key: &str, hint: &str) {
        if self.open {
            let path = self.path(key);
            self.faults.hint(&path, "is missing", hint);
        }
    }

    /// A list that may be left out.
    pub fn list<T>(
        &mut self,
        key: &'static str,
        item: impl FnMut(At<'a>, &mut Faults) -> T,
    ) -> Vec<T> {
        self.optional(key, |at, faults| list(at, faults, item)).unwrap_or_default()
    }

    /// A word that may be left out; `None` too if it cannot be read.
    pub(crate) fn word<T: Copy>(
        &mut self,
        key: &'static str,
        words: &'static Words<T>,
    ) -> Option<T> {
        self.optional(key, |at, faults| word(at, faults, words)).flatten()
    }
}

/// The words that a key takes.
#[derive(Debug)]
pub(crate) struct Words<T: 'static> {
    /// What one is called: `no NOUN "wlcc"`.
    pub(crate) noun: &'static str,
    pub(crate) all: &'static [T],
    pub(crate) name: fn(T) -> &'static str,
    /// Words that are refused by name until what they ask for is built.
    pub(crate) planned: &'static [&'static str],
}

impl<T: Copy + Sync + std::fmt::Debug> Enumeration for Words<T> {
    fn values(&self) -> Vec<&'static str> {
        self.all.iter().copied().map(self.name).collect()
    }
}

/// Every item of a list; none if it is no list.
pub fn list<'a, T>(
    at: At<'a>,
    faults: &mut Faults,
    mut item: impl FnMut(At<'a>, &mut Faults) -> T,
) -> Vec<T> {
    let Value::List(values) = at.value else {
        if let Value::Text(_) = at.value {
            let found = at.value.describe();
            faults.hint(&at.path, format!("expected a list, found {found}"), "put it in [ ]");
        } else {
            wrong_type(&at, "a list", faults);
        }
        return Vec::new();
    };
    let at = |index| format!("{}[{index}]", at.path);
    values
        .iter()
        .enumerate()
        .map(|(index, value)| item(At { path: at(index), value }, faults))
        .collect()
}

pub(crate) fn word<T: Copy>(
    at: At<'_>,
    faults: &mut Faults,
    words: &'static Words<T>,
) -> Option<T> {
    let names = || words.all.iter().map(|&word| (words.name)(word));
    let Value::Text(given) = at.value else {
        wrong_type(&at, &format!("a {}", words.noun), faults);
        return None;
    };
    let found = words.all.iter().copied().find(|&word| (words.name)(word) == given);
    if found.is_none() && words.planned.contains(&given.as_str()) {
        let key = at.path.rsplit('.').next().unwrap_or_default();
        let usable: Vec<_> = names().map(|name| format!("`{name}`")).collect();
        faults.hint(
            &at.path,
            format!("{key} `{given}` is not supported yet"),
            format!("use {}", usable.join(" or ")),
        );
    } else if found.is_none() {
        let all: Vec<_> = names().collect();
        faults.hint(&at.path, format!("invalid {} {given:?}", words.noun), suggest(given, &all));
    }
    found
}

/// `did you mean "wlc"?`, or all that there is.
pub(crate) fn suggest(given: &str, all: &[&'static str]) -> String {
    nearest(given, all.iter().copied()).map_or_else(
        || match all {
            [only] => format!("expected `{only}`"),
            _ => format!("expected one of `{}`", all.join("`, `")),
        },
        |meant| format!("did you mean {meant:?}?"),
    )
}

/// Text; empty if it is none.
pub fn string(at: At<'_>, faults: &mut Faults) -> String {
    match at.value {
        Value::Text(text) => text.clone(),
        Value::Integer(_) | Value::Float(_) | Value::Bool(_) => {
            faults.hint(
                &at.path,
                format!("expected a string, found {}", at.value.describe()),
                "put it in quotes",
            );
            String::new()
        }
        Value::Null | Value::List(_) | Value::Map(_) => {
            wrong_type(&at, "text", faults);
            String::new()
        }
    }
}

/// As [`string`], without repeating the value in a fault.
pub(crate) fn secret(at: At<'_>, faults: &mut Faults) -> String {
    if let Value::Text(text) = at.value {
        return text.clone();
    }
    faults.hint(&at.path, "expected a string", "put it in quotes");
    String::new()
}

/// Reads a whole number that fits its type; `range` is what the fault says if it does not.
pub(crate) fn number<T: TryFrom<i128> + Default>(
    range: &RangeInclusive<u64>,
) -> impl FnOnce(At<'_>, &mut Faults) -> T + use<'_, T> {
    move |at, faults| {
        let Value::Integer(number) = *at.value else {
            not_whole(&at, faults);
            return T::default();
        };
        T::try_from(number).unwrap_or_else(|_| {
            faults.add(&at.path, outside(number, range.start(), range.end()));
            T::default()
        })
    }
}

/// One of some numbers, or several that follow one another: `80` as a number or as text, `8000-8099`. `noun`: what one is called, and what several are.
pub(crate) fn range(
    at: At<'_>,
    faults: &mut Faults,
    [one, several]: [&str; 2],
    possible: &RangeInclusive<u16>,
    examples: &str,
) -> Option<(u16, u16)> {
    let text = match at.value {
        Value::Integer(number) => number.to_string(),
        Value::Text(text) => text.clone(),
        Value::Null | Value::Bool(_) | Value::Float(_) | Value::List(_) | Value::Map(_) => {
            wrong_type(&at, &format!("a {one} or a range of {several}"), faults);
            return None;
        }
    };
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    let read = first.trim().parse().ok().zip(last.trim().parse().ok());
    let range = read.filter(|(first, last)| {
        possible.contains(first) && possible.contains(last) && first <= last
    });
    if range.is_none() {
        let (least, most) = (possible.start(), possible.end());
        faults.hint(
            &at.path,
            format!("invalid {one} or range of {several} {text:?}"),
            format!("use {examples} with the lower one first; {several} are {least} to {most}"),
        );
    }
    range
}

/// A truth value; false if it is none.
pub fn boolean(at: At<'_>, faults: &mut Faults) -> bool {
    match at.value {
        Value::Bool(value) => *value,
        Value::Null
        | Value::Integer(_)
        | Value::Float(_)
        | Value::Text(_)
        | Value::List(_)
        | Value::Map(_) => {
            wrong_type(&at, "`true` or `false`", faults);
            false
        }
    }
}

/// Says what a number is written like that should be a whole one.
fn not_whole(at: &At<'_>, faults: &mut Faults) {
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
        wrong_type(at, "an integer", faults);
    }
}

pub(crate) fn integer(at: At<'_>, faults: &mut Faults) -> Option<i64> {
    let Value::Integer(number) = *at.value else {
        not_whole(&at, faults);
        return None;
    };
    let read = i64::try_from(number).ok();
    if read.is_none() {
        faults.add(&at.path, format!("{number} is too large"));
    }
    read
}

pub(crate) fn duration(at: At<'_>, faults: &mut Faults) -> Duration {
    const HOW: &str = "use an integer and a unit (ms, s, m, h), such as `6s` or `500ms`";
    match at.value {
        Value::Text(given) => text::parse_duration(given).unwrap_or_else(|| {
            faults.hint(&at.path, format!("{given:?} is not a duration"), HOW);
            Duration::ZERO
        }),
        Value::Integer(number) => {
            faults.hint(&at.path, format!("{number} has no unit"), HOW);
            Duration::ZERO
        }
        Value::Null | Value::Bool(_) | Value::Float(_) | Value::List(_) | Value::Map(_) => {
            wrong_type(&at, "a duration", faults);
            Duration::ZERO
        }
    }
}

/// Stands in for an address that cannot be read.
pub(crate) const NO_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

pub(crate) fn address(at: At<'_>, faults: &mut Faults) -> IpAddr {
    let Value::Text(given) = at.value else {
        wrong_type(&at, "an IP address", faults);
        return NO_ADDRESS;
    };
    given.parse().unwrap_or_else(|_| {
        let message = format!("{given:?} is not an IP address");
        let bare = |separator| {
            given
                .split_once(separator)
                .is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok())
        };
        if bare('/') {
            faults.hint(&at.path, message, "remove the prefix length");
        } else if given.parse::<SocketAddr>().is_ok() {
            faults.hint(&at.path, message, "remove the port: this key takes only an IP address");
        } else {
            faults.add(&at.path, message);
        }
        NO_ADDRESS
    })
}

pub(crate) fn wrong_type(at: &At<'_>, expected: &str, faults: &mut Faults) {
    let message = format!("expected {expected}, found {}", at.value.describe());
    if matches!(at.value, Value::Null) && !at.path.is_empty() {
        faults.hint(&at.path, message, "remove the key, or give it a value");
    } else {
        faults.add(&at.path, message);
    }
}

/// `10.1.0.0/16`, or a single address.
pub(crate) fn network(at: At<'_>, faults: &mut Faults) -> Option<ipnet::IpNet> {
    let path = at.path.clone();
    let given = string(at, faults);
    let address = || given.parse::<IpAddr>().map(ipnet::IpNet::from);
    let read = given.parse::<ipnet::IpNet>().map(|network| network.trunc()).or_else(|_| address());
    if read.is_err() && !given.is_empty() {
        let hint = "use CIDR notation, such as `10.1.0.0/16`";
        faults.hint(&path, format!("invalid network {given:?}"), hint);
    }
    read.ok()
}
