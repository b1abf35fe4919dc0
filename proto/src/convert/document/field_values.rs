//! What the wire's fields are in a document's tree; what the wire cannot tell from a default (0, empty text, an enum's zero) is left out.

use std::time::Duration;

use lvsmesh_core::document::Value;
use lvsmesh_core::model::text;

pub(super) fn map<const N: usize>(entries: [(&str, Option<Value>); N]) -> Value {
    let filled = entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Value::Map(filled.collect())
}

pub(super) fn values<T>(items: &[T], tree: impl Fn(&T) -> Value) -> Value {
    Value::List(items.iter().map(tree).collect())
}

pub(super) fn texts(items: &[String]) -> Value {
    values(items, |text| text.as_str().into())
}

pub(super) fn filled(text: &str) -> Option<Value> {
    (!text.is_empty()).then(|| text.into())
}

pub(super) fn number(number: u32) -> Option<Value> {
    (number != 0).then(|| number.into())
}

pub(super) fn span(millis: u64) -> Option<Value> {
    (millis != 0).then(|| text::duration(Duration::from_millis(millis)).into())
}

/// The document's word for an enum's value: `NO_QUORUM_VRRP_FALLBACK` is `vrrp-fallback`. A number that this version does not know stays
/// one, to be refused as such.
pub(super) fn word<E: TryFrom<i32>>(
    number: i32,
    prefix: &str,
    name: impl Fn(&E) -> &'static str,
) -> Option<Value> {
    if number == 0 {
        return None;
    }
    let Ok(known) = E::try_from(number) else { return Some(Value::Integer(number.into())) };
    let name = name(&known);
    let word = name.strip_prefix(prefix).unwrap_or(name);
    Some(word.to_ascii_lowercase().replace('_', "-").into())
}

pub(super) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
