//! Rules for every key: a list has a limit, and a string is not empty. Released versions stored documents that break
//! them, so they apply only to what a change adds, and never to the log.

use std::collections::BTreeMap;

use super::{DOCUMENT, Fault, Key, Object, Value, encode};
use crate::model::Document;

/// The keys for which an empty string is a value.
const MAY_BE_EMPTY: [&str; 2] = ["Header.value", "Check.reply"];

/// By map and key: each fault, and by how many items the document breaks the rule there.
type Violations = BTreeMap<(&'static str, &'static str), Vec<(Fault, usize)>>;

/// Returns the oversized lists and empty strings of `document`, for each key where `current` has less of that.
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
    found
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
        found
            .entry((map, key.name))
            .or_default()
            .push((Fault { path: path(), message, hint: None }, excess));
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
    }
}
