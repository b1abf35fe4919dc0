//! Deserializes core's `Value` tree, or only the parts of it that the caller needs.

use std::fmt;

use lvsmesh_core::document::Value;
use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

/// Decides what is kept of a list or a map. By default that is its type and none of its contents.
pub(super) trait Contents: Sized {
    fn list<'de, A: SeqAccess<'de>>(self, items: A) -> Result<Vec<Value>, A::Error> {
        IgnoredAny.visit_seq(items).map(|_| Vec::new())
    }

    fn map<'de, A: MapAccess<'de>>(self, entries: A) -> Result<Vec<(String, Value)>, A::Error> {
        IgnoredAny.visit_map(entries).map(|_| Vec::new())
    }
}

/// Keeps all contents, including duplicate keys.
struct Everything;

impl Contents for Everything {
    fn list<'de, A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<Value>, A::Error> {
        let mut list = Vec::new();
        while let Some(WholeTree(item)) = items.next_element()? {
            list.push(item);
        }
        Ok(list)
    }

    fn map<'de, A: MapAccess<'de>>(self, mut entries: A) -> Result<Vec<(String, Value)>, A::Error> {
        let mut map = Vec::new();
        while let Some((key, WholeTree(value))) = entries.next_entry()? {
            map.push((key, value));
        }
        Ok(map)
    }
}

pub(super) struct WholeTree(pub(super) Value);

impl<'de> Deserialize<'de> for WholeTree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ValueReader(Everything).deserialize(deserializer).map(Self)
    }
}

/// Reads one value. A scalar is always kept.
pub(super) struct ValueReader<C>(pub(super) C);

impl<'de, C: Contents> DeserializeSeed<'de> for ValueReader<C> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, C: Contents> Visitor<'de> for ValueReader<C> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Value, D::Error> {
        inner.deserialize_any(self)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Integer(value.into()))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Integer(value.into()))
    }

    fn visit_i128<E: de::Error>(self, value: i128) -> Result<Value, E> {
        Ok(Value::Integer(value))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Value, E> {
        Ok(Value::Float(value))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        Ok(Value::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Value, A::Error> {
        self.0.list(items).map(Value::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Value, A::Error> {
        self.0.map(entries).map(Value::Map)
    }
}
