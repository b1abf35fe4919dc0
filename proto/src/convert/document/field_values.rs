//! Converts protobuf fields to values of a document tree. Protobuf defaults (0, the empty string, enum value 0) become
//! `None`, because they are indistinguishable from unset fields.

use std::time::Duration;

use lvsmesh_core::document::Value;
use lvsmesh_core::model::text;

pub(super) fn map_value<const N: usize>(entries: [(&str, Option<Value>); N]) -> Value {
    let present = entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Value::Map(present.collect())
}

pub(super) fn list_value<T>(items: &[T], convert: impl Fn(&T) -> Value) -> Value {
    Value::List(items.iter().map(convert).collect())
}

pub(super) fn string_list(items: &[String]) -> Value {
    list_value(items, |text| text.as_str().into())
}

pub(super) fn string_if_non_empty(text: &str) -> Option<Value> {
    (!text.is_empty()).then(|| text.into())
}

pub(super) fn number_if_non_zero(number: u32) -> Option<Value> {
    (number != 0).then(|| number.into())
}

pub(super) fn duration_if_non_zero(millis: u64) -> Option<Value> {
    (millis != 0).then(|| text::duration(Duration::from_millis(millis)).into())
}

/// Returns the document keyword for an enum value: `NO_QUORUM_VRRP_FALLBACK` becomes `vrrp-fallback`. An unknown value
/// stays a number, so that validation rejects it.
pub(super) fn enum_keyword<E: TryFrom<i32>>(
    number: i32,
    prefix: &str,
    name: impl Fn(&E) -> &'static str,
) -> Option<Value> {
    if number == 0 {
        return None;
    }
    let Ok(variant) = E::try_from(number) else { return Some(Value::Integer(number.into())) };
    let name = name(&variant);
    let keyword = name.strip_prefix(prefix).unwrap_or(name);
    Some(keyword.to_ascii_lowercase().replace('_', "-").into())
}

pub(super) fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
