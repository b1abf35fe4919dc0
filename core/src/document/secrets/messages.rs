//! Redacts text that quotes a document: change lines and revision messages as any release has stored them, and errors.

use super::{PLACEHOLDER, PLACEHOLDER_START, SENSITIVE_KEYS, Sensitivity, wholly_secret_keys};
use crate::document::fleet_settings::FLEET;
use crate::document::pool::POOL;
use crate::document::{Change, Effect, Value};
use crate::model::Registry;

/// Separates the old value from the new one in a change line.
const ARROW: &str = " -> ";

/// What a change line says about a setting or a list item whose values it does not compare.
const VERBS: [&str; 3] = ["added", "removed", "changed"];

/// The keys of maps and lists that are easily mistaken for the secret inside them, as in `auth: PASSWORD`.
const KEYS_AROUND_SECRETS: [&str; 2] = ["auth", "headers"];

/// Redacts the credentials, path and query of each URL in a text.
#[must_use]
pub fn redact_urls(text: &str) -> String {
    redact_words(text, |word| {
        let (scheme, rest) = word.split_once("://")?;
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if path.strip_prefix('/').is_some_and(|it| it.starts_with(PLACEHOLDER_START)) {
            return None;
        }
        let host = authority.rsplit('@').next()?;
        let url = format!("{scheme}://{host}{path}");
        Some(Sensitivity::SecretPath.redact(&url, PLACEHOLDER).unwrap_or(url))
    })
}

/// Returns the description of a registry for messages, without secrets.
#[must_use]
pub fn registry_name(registry: &Registry) -> String {
    redact_urls(&registry.description())
}

/// Replaces each word for which `redact` has a result. Punctuation after a word is no part of it.
fn redact_words(text: &str, redact: impl Fn(&str) -> Option<String>) -> String {
    let words = text.split(' ').map(|word| {
        let (bare, punctuation) =
            word.split_at(word.trim_end_matches([',', ':', ';', ']', '"', '`']).len());
        redact(bare).map_or_else(|| word.to_owned(), |shown| shown + punctuation)
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Redacts a line of a change summary. A changed secret remains a detail of the line.
#[must_use]
pub fn redact_change(line: &str) -> String {
    let line = redact_users(line);
    let Some(Change { effect: Effect::Modified(_), .. }) = Change::parse(&line) else {
        return line;
    };
    let Some((object, details)) = line.split_once(": ") else { return line };
    let mut pieces = details.split("; ").peekable();
    let mut shown = Vec::new();
    while let Some(piece) = pieces.next() {
        let (key, values) = piece.split_once(' ').unwrap_or((piece, ""));
        let Some(sensitivity) = sensitivity_of_detail(key).filter(|_| !VERBS.contains(&values))
        else {
            shown.push(piece.to_owned());
            continue;
        };
        // The values are not quoted, and may contain the separator.
        let mut values = values.to_owned();
        while let Some(rest) = pieces.next_if(|it| !values.contains(ARROW) || !is_detail(it)) {
            values = format!("{values}; {rest}");
        }
        shown.push(format!("{key} {}", redact_values(sensitivity, &values)));
    }
    redact_urls(&format!("{object}: {}", shown.join("; ")))
}

/// Looks up a key such as `check[1].body`. URLs are left out, because they are recognized by their form.
fn sensitivity_of_detail(key: &str) -> Option<Sensitivity> {
    let mut segments = key.rsplit('.');
    let (key, map) = (segments.next()?, segments.next()?.split('[').next()?);
    let declared = SENSITIVE_KEYS.iter().find(|it| it.0.eq_ignore_ascii_case(map) && it.1 == key);
    declared
        .map(|it| it.2)
        .filter(|it| matches!(it, Sensitivity::Secret | Sensitivity::SecretQuery))
}

/// Whether a piece of a line has the form of a detail about a pool or the fleet.
fn is_detail(piece: &str) -> bool {
    let key = piece.split([' ', '.', '[']).next().unwrap_or_default();
    POOL.names().chain(FLEET.names()).any(|name| name == key)
        && (piece.contains(ARROW) || VERBS.iter().any(|verb| piece.ends_with(verb)))
}

/// Redacts `OLD -> NEW`.
fn redact_values(sensitivity: Sensitivity, values: &str) -> String {
    if sensitivity == Sensitivity::SecretQuery {
        let redact =
            |path| sensitivity.redact(path, PLACEHOLDER).unwrap_or_else(|| path.to_owned());
        return values.split(ARROW).map(redact).collect::<Vec<_>>().join(ARROW);
    }
    let [added, removed, changed] = VERBS;
    let verb = if values.starts_with("none -> ") {
        added
    } else if values.ends_with(" -> none") {
        removed
    } else {
        changed
    };
    verb.to_owned()
}

/// Redacts the user in each ` as USER with the password in FILE`, which describes a registry.
fn redact_users(line: &str) -> String {
    const BEFORE: &str = " as ";
    const AFTER: &str = " with the password in ";
    let parts = line.split_inclusive(AFTER).map(|part| match part.split_once(BEFORE) {
        Some((public, _)) if part.ends_with(AFTER) => {
            format!("{public}{BEFORE}{PLACEHOLDER}{AFTER}")
        }
        Some(_) | None => part.to_owned(),
    });
    parts.collect()
}

/// Redacts the default message of `lvsctl pool set` and the like: `set KEY=VALUE... of OBJECT`. Its values are not
/// quoted, so all that follows the start of the first secret is omitted, up to the object.
#[must_use]
pub fn redact_revision_message(message: &str) -> String {
    if !message.starts_with("set ") || !message.contains('=') {
        return message.to_owned();
    }
    let message = redact_urls(message);
    let queries = message.find('?').map(|index| index + 1);
    let values = wholly_secret_keys().filter_map(|key| start_of_value(&message, key));
    let Some(start) = values.chain(queries).min() else { return message };
    let (public, rest) = message.split_at(start);
    let object = rest.rfind(" of ").map(|index| &rest[index..]).filter(|it| names_object(it));
    format!("{public}{PLACEHOLDER}{}", object.unwrap_or_default())
}

/// Returns the position after the first `KEY=` or `KEY:`. The key may be in quotes.
fn start_of_value(text: &str, key: &str) -> Option<usize> {
    text.match_indices(key).find_map(|(index, _)| {
        let is_word_start = !text[..index].ends_with(|c: char| c.is_alphanumeric() || c == '_');
        let after_key = text[index + key.len()..].trim_start_matches(['"', '\'', ' ']);
        let value = after_key.strip_prefix(['=', ':']).filter(|_| is_word_start)?;
        Some(text.len() - value.len())
    })
}

/// Whether the end of a message names its object. A message that was cut short ends within its values instead.
fn names_object(end: &str) -> bool {
    let mut names =
        [" of pool ", " of VIP group "].into_iter().filter_map(|it| end.strip_prefix(it));
    end == " of the fleet" || names.any(|name| !name.contains(' '))
}

/// Describes a value of the wrong type at `path` for an error message, without a secret that it may be.
pub(in crate::document) fn describe_value(path: &str, value: &Value) -> String {
    let key = path.rsplit('.').next().and_then(|it| it.split('[').next()).unwrap_or_default();
    let is_secret = wholly_secret_keys().chain(KEYS_AROUND_SECRETS).any(|name| name == key);
    match value {
        Value::Text(_) if is_secret => "a string".to_owned(),
        Value::Integer(_) | Value::Float(_) if is_secret => "a number".to_owned(),
        Value::Text(text) => Value::Text(redact_urls(text)).describe(),
        Value::Null
        | Value::Bool(_)
        | Value::Integer(_)
        | Value::Float(_)
        | Value::List(_)
        | Value::Map(_) => value.describe(),
    }
}
