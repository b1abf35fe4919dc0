//! Writes typed values to a tree, with keys in schema order.

use std::net::IpAddr;
use std::time::Duration;

use super::object_declarations::Object;
use super::value::Value;
use crate::model::text;

/// Builds a map from the object's keys and `values`, in order. Keys without a value are omitted.
pub(crate) fn write_object<const N: usize>(object: &Object, values: [Option<Value>; N]) -> Value {
    debug_assert_eq!(object.keys.len(), N, "{}", object.name);
    let entries = object.names().zip(values);
    Value::Map(entries.filter_map(|(key, value)| Some((key.to_owned(), value?))).collect())
}

pub(crate) fn write_list<T>(items: &[T], write: impl Fn(&T) -> Value) -> Value {
    Value::List(items.iter().map(write).collect())
}

pub(crate) fn write_duration(span: Duration) -> Value {
    text::duration(span).into()
}

pub(crate) fn write_addresses(addresses: &[IpAddr]) -> Value {
    write_list(addresses, |address| address.to_string().into())
}
