//! Serializes core's `Value` tree. Core itself is format-independent.

use lvsmesh_core::document::Value;
use serde::ser::{Serialize, SerializeMap as _, Serializer};

/// A `Serialize` adapter for a `Value`, which preserves the order of map keys.
#[derive(Debug)]
pub struct Tree<'a>(pub &'a Value);

/// Serializes a value as YAML that ends in a newline.
///
/// # Errors
///
/// Fails if the serializer fails.
pub fn yaml(value: &impl Serialize) -> Result<String, serde_saphyr::ser::Error> {
    serde_saphyr::to_string(value).map(|text| if text.ends_with('\n') { text } else { text + "\n" })
}

impl Serialize for Tree<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Null => serializer.serialize_unit(),
            Value::Bool(value) => serializer.serialize_bool(*value),
            Value::Integer(value) => match (i64::try_from(*value), u64::try_from(*value)) {
                (Ok(value), _) => serializer.serialize_i64(value),
                (Err(_), Ok(value)) => serializer.serialize_u64(value),
                (Err(_), Err(_)) => serializer.serialize_i128(*value),
            },
            Value::Float(value) => serializer.serialize_f64(*value),
            Value::Text(value) => serializer.serialize_str(value),
            Value::List(items) => serializer.collect_seq(items.iter().map(Tree)),
            Value::Map(entries) => {
                let mut map = serializer.serialize_map(Some(entries.len()))?;
                for (key, value) in entries {
                    map.serialize_entry(key, &Tree(value))?;
                }
                map.end()
            }
        }
    }
}
