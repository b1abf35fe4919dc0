//! Replaces the secrets of a document by placeholders, and finds placeholders.

use std::collections::BTreeMap;

use super::{PLACEHOLDER, PLACEHOLDER_START, Sensitivity, sensitivity};
use crate::document::{DOCUMENT, Fault, Object, Value, decode_committed, encode};
use crate::model::{Document, Pool, PoolSource};

/// The place of a sensitive text in a document.
struct Place<'a> {
    /// The path of the key: `pools[0].check.path`.
    path: &'a str,
    /// The key with the names of the maps around it, instead of their positions: `pools/web/check/path`.
    named_path: &'a str,
    sensitivity: Sensitivity,
}

/// Identifies a secret across versions of a document, without depending on its value: its named path, and the text that
/// is shown for it.
type SecretId = (String, String);

/// Calls `visit` with each text of a sensitive key in an encoded document.
pub fn for_each_sensitive_text(tree: &mut Value, mut visit: impl FnMut(Sensitivity, &mut String)) {
    walk(&DOCUMENT, tree, "", "", &mut |place, text| visit(place.sensitivity, text));
}

/// Replaces the secrets of an encoded document by placeholders. Returns whether it had any.
pub fn redact_tree(tree: &mut Value) -> bool {
    let mut is_redacted = false;
    for_each_secret(tree, |(_, shown), text| {
        *text = shown;
        is_redacted = true;
    });
    is_redacted
}

/// Whether the document has a secret, or a placeholder for one.
#[must_use]
pub fn has_secrets(document: &Document) -> bool {
    redact_tree(&mut encode_for_search(document))
}

/// Returns the document with placeholders for its secrets.
#[must_use]
pub fn redact_document(document: &Document) -> Document {
    with_secrets_of(document, &Document::default())
}

/// Returns `document` with the secrets that `current` has at the same places, and with placeholders at the others.
///
/// The result does not depend on the secrets of `document`, so comparing it with `current` confirms no guess.
#[must_use]
pub fn with_secrets_of(document: &Document, current: &Document) -> Document {
    if !has_secrets(document) {
        return document.clone();
    }
    let mut known = BTreeMap::new();
    for_each_secret(&mut encode_for_search(current), |id, text| {
        known.insert(id, std::mem::take(text));
    });
    let mut tree = encode(document);
    for_each_secret(&mut tree, |id, text| *text = known.remove(&id).unwrap_or(id.1));
    decode_committed(&tree).expect("only free text of an encoded document has changed")
}

/// Returns a fault for each placeholder. A document that has one must not be applied or exported.
#[must_use]
pub fn placeholder_faults(document: &Document) -> Vec<Fault> {
    let mut faults = Vec::new();
    walk(&DOCUMENT, &mut encode_for_search(document), "", "", &mut |place, text| {
        if place.sensitivity.has_placeholder(text) {
            faults.push(Fault {
                path: place.path.to_owned(),
                message: format!("has the placeholder `{PLACEHOLDER}` instead of its secret"),
                hint: Some("write the secret, or get the document as an editor".to_owned()),
            });
        }
    });
    faults
}

/// Encodes a document without its services and listed real servers, which are its bulk and have no sensitive keys.
fn encode_for_search(document: &Document) -> Value {
    let without_servers = |pool: &Pool| match pool.source {
        PoolSource::Listed(_) => Pool { source: PoolSource::Listed(Vec::new()), ..pool.clone() },
        PoolSource::Discovery(_) => pool.clone(),
    };
    encode(&Document {
        fleet: document.fleet.clone(),
        vips: document.vips.clone(),
        pools: document.pools.iter().map(without_servers).collect(),
        services: Vec::new(),
    })
}

/// Visits each text that has a secret. Placeholders are numbered where they would make list items equal, as two
/// webhooks at one host, because no item may be listed twice.
fn for_each_secret(tree: &mut Value, mut visit: impl FnMut(SecretId, &mut String)) {
    let mut counts: BTreeMap<SecretId, usize> = BTreeMap::new();
    walk(&DOCUMENT, tree, "", "", &mut |place, text| {
        let Some(mut shown) = place.sensitivity.redact(text, PLACEHOLDER) else { return };
        let count = counts.entry((place.named_path.to_owned(), shown.clone())).or_default();
        *count += 1;
        if *count > 1 {
            shown.truncate(shown.len() - PLACEHOLDER.len());
            shown = format!("{shown}{PLACEHOLDER_START}-{count})");
        }
        visit((place.named_path.to_owned(), shown), text);
    });
}

/// Visits the sensitive texts in a map of the kind `object`, or in a list of such maps.
fn walk(
    object: &Object,
    value: &mut Value,
    path: &str,
    named_path: &str,
    visit: &mut dyn FnMut(&Place<'_>, &mut String),
) {
    if let Value::List(items) = value {
        for (index, item) in items.iter_mut().enumerate() {
            walk(object, item, &format!("{path}[{index}]"), named_path, visit);
        }
    }
    let Value::Map(entries) = value else { return };
    let named_path = match entries.iter().find(|(key, _)| key == "name") {
        Some((_, Value::Text(name))) => format!("{named_path}/{name}"),
        Some(_) | None => named_path.to_owned(),
    };
    for (name, value) in entries {
        let key = object.keys.iter().find(|key| key.name == name);
        let paths = || {
            let separator = if path.is_empty() { "" } else { "." };
            (format!("{path}{separator}{name}"), format!("{named_path}/{name}"))
        };
        if let Some(nested) = key.and_then(|key| key.kind.object()) {
            let (path, named_path) = paths();
            walk(nested, value, &path, &named_path, visit);
        } else if let Some(sensitivity) = sensitivity(object.name, name) {
            let (path, named_path) = paths();
            let place = Place { path: &path, named_path: &named_path, sensitivity };
            let items = if let Value::List(items) = value {
                items.as_mut_slice()
            } else {
                std::slice::from_mut(value)
            };
            for item in items {
                if let Value::Text(text) = item {
                    visit(&place, text);
                }
            }
        }
    }
}
