//! Converts messages to the value tree that the equivalent YAML file would produce. `proto/build/to_value.rs` generates
//! the conversion of each message.

use std::time::Duration;

use lvsmesh_core::document::Value;
use lvsmesh_core::model::text;
use lvsmesh_core::time::millis;

use crate::v1;

pub(super) trait ToValue {
    fn to_value(&self) -> Value;
}

include!(concat!(env!("OUT_DIR"), "/to_value.rs"));

/// A default value cannot be told from an unset field.
fn non_default<T: Default + PartialEq>(value: &T) -> Option<&T> {
    (*value != T::default()).then_some(value)
}

/// Returns the document keyword for an enum value. An unknown value stays a number, so that validation rejects it.
fn keyword(number: i32, keywords: &[(i32, &str)]) -> Value {
    let known = keywords.iter().find(|(known, _)| *known == number);
    known.map_or(Value::Integer(number.into()), |(_, keyword)| (*keyword).into())
}

fn map_value(entries: Vec<(&str, Option<Value>)>) -> Value {
    let present = entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Value::Map(present.collect())
}

/// Protobuf cannot distinguish an empty list from an absent one.
fn pool_real_servers(wire: &v1::Pool) -> Option<Value> {
    let has_static_list = wire.discovery.is_none() || !wire.real_servers.is_empty();
    has_static_list.then(|| Value::List(wire.real_servers.iter().map(ToValue::to_value).collect()))
}

/// Merges `check` and `more_checks`.
fn pool_check(wire: &v1::Pool) -> Option<Value> {
    let mut checks = wire.check.iter().chain(&wire.more_checks).map(ToValue::to_value);
    if wire.more_checks.is_empty() { checks.next() } else { Some(Value::List(checks.collect())) }
}

pub(super) fn to_millis(duration: Duration) -> u64 {
    millis(duration)
}
