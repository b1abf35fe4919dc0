//! Rules for every key: a list has a limit, a string is not empty, and a number or duration is in its declared range.
//! Also, the `host` of an encrypted check is a name that TLS allows.
//! Stored documents may break them, so they apply only to what a change adds, and never to the log.

use std::collections::BTreeMap;

use super::grammar::out_of_range_message;
use super::pool::check_path;
use super::{DOCUMENT, Fault, Key, Kind, Object, Value, encode};
use crate::model::{Check, Document, text};

/// The keys for which an empty string is a value.
const MAY_BE_EMPTY: [&str; 2] = ["Header.value", "Check.reply"];

/// The keys that accept zero although their range starts above it. It disables `Garp.refresh`, and stored documents
/// may have it for the others.
const MAY_BE_ZERO: [&str; 3] = ["Garp.refresh", "Tunnel.port", "VipRule.fwmark"];

/// By map and key: each fault, and by how many items the document breaks the rule there.
type Violations = BTreeMap<(&'static str, &'static str), Vec<(Fault, usize)>>;

/// Returns the violations of `document`, for each key where `current` has fewer.
#[must_use]
pub fn added_violations(document: &Document, current: &Document) -> Vec<Fault> {
    let mut found = violations(document);
    if !found.is_empty() {
        let stored = violations(current);
        let excess =
            |all: &Vec<(Fault, usize)>| all.iter().map(|(_, excess)| excess).sum::<usize>();
        found.retain(|key, all| excess(all) > stored.get(key).map_or(0, excess));
    }
    found.into_values().flatten().map(|(fault, _)| fault).collect()
}

fn violations(document: &Document) -> Violations {
    let mut found = Violations::new();
    check_map(&DOCUMENT, &encode(document), &String::new, &mut found);
    check_server_names(document, &mut found);
    found
}

/// A check with a name that TLS does not allow could never run.
fn check_server_names(document: &Document, found: &mut Violations) {
    for (pool_index, pool) in document.pools.iter().enumerate() {
        for (index, check) in pool.checks.iter().enumerate() {
            let Some(host) = check.host.as_deref() else { continue };
            if check.kind.is_encrypted() && !Check::is_server_name(host) {
                let fault = Fault {
                    path: format!("pools[{pool_index}].{}.host", check_path(&pool.checks, index)),
                    message: format!("invalid TLS server name {host:?}"),
                    hint: Some("use an address, or a name such as `www.example.org`".to_owned()),
                };
                found.entry(("Check", "host")).or_default().push((fault, 1));
            }
        }
    }
}

/// `prefix` is called only for a fault, because a document can have a million values.
fn check_map(object: &Object, value: &Value, prefix: &dyn Fn() -> String, found: &mut Violations) {
    let Value::Map(entries) = value else { return };
    for (name, value) in entries {
        if let Some(key) = object.keys.iter().find(|key| key.name == name) {
            check_value((object.name, key), value, &|| prefix() + name, found);
        }
    }
}

fn check_value(
    (map, key): (&'static str, &Key),
    value: &Value,
    path: &dyn Fn() -> String,
    found: &mut Violations,
) {
    let mut report = |message: String, excess: usize| {
        let fault = Fault { path: path(), message, hint: None };
        found.entry((map, key.name)).or_default().push((fault, excess));
    };
    if let Value::List(items) = value {
        if let Some(excess @ 1..) = items.len().checked_sub(key.max_items) {
            report(format!("{} items: expected at most {}", items.len(), key.max_items), excess);
        }
        for (index, item) in items.iter().enumerate() {
            check_value((map, key), item, &|| format!("{}[{index}]", path()), found);
        }
    } else if let Some(object) = key.kind.object() {
        check_map(object, value, &|| path() + ".", found);
    } else if *value == Value::from("") && !MAY_BE_EMPTY.contains(&&*format!("{map}.{}", key.name))
    {
        report("must not be empty".to_owned(), 1);
    } else if let Some(message) = range_violation(key.kind, value)
        && !(is_zero(value) && MAY_BE_ZERO.contains(&&*format!("{map}.{}", key.name)))
    {
        report(message, 1);
    }
}

/// Returns the error message if `value`, which may be an item of a list, is outside the range of `kind`.
fn range_violation(kind: Kind, value: &Value) -> Option<String> {
    match (kind, value) {
        (Kind::List(item) | Kind::OneOrList(item), _) => range_violation(*item, value),
        (Kind::Number(range), Value::Integer(number)) => {
            let is_in_range = u64::try_from(*number).is_ok_and(|it| range.contains(&it));
            (!is_in_range).then(|| out_of_range_message(number, range.start(), range.end()))
        }
        (Kind::Duration(range), Value::Text(written)) => {
            let duration = text::parse_duration(written).filter(|it| !range.contains(it))?;
            let [duration, min, max] = [duration, *range.start(), *range.end()].map(text::duration);
            Some(out_of_range_message(duration, min, max))
        }
        _ => None,
    }
}

fn is_zero(value: &Value) -> bool {
    *value == Value::Integer(0) || *value == Value::from("0s")
}
