//! From typed values to a tree: keys in their object's order.

use std::net::IpAddr;
use std::time::Duration;

use super::object_declarations::Object;
use super::value::Value;
use crate::model::text;

/// A map of the object's keys, in their order; a key without a value is left out.
pub(crate) fn object<const N: usize>(object: &Object, values: [Option<Value>; N]) -> Value {
    debug_assert_eq!(object.keys.len(), N, "{}", object.name);
    let entries = object.names().zip(values);
    Value::Map(entries.filter_map(|(key, value)| Some((key.to_owned(), value?))).collect())
}

pub(crate) fn values<T>(items: &[T], write: impl Fn(&T) -> Value) -> Value {
    Value::List(items.iter().map(write).collect())
}

pub(crate) fn span(span: Duration) -> Value {
    text::duration(span).into()
}

pub(crate) fn addresses(addresses: &[IpAddr]) -> Value {
    values(addresses, |address| address.to_string().into())
}
