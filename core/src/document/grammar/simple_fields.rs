//! Keys that map to one field of the model and do not depend on other keys. Their declaration also reads, writes, validates and compares them,
//! and gives their feature level.

use std::time::Duration;

use super::compare::Difference;
use super::object_declarations::{Key, Kind, Object};
use super::read::{At, Map, boolean, duration, number};
use super::validation_error::Faults;
use super::validation_rules::Findings;
use super::value::Value;
use super::write::span;
use crate::model::text;
use crate::version::OLDEST;

/// Declares the keys of a map. `=> FIELD since LEVEL` binds a key to a field of the model. The braces list the fields that are handled by hand,
/// so a new field does not compile until it is in one of the two places.
macro_rules! settings {
    ($object:ident, $settings:ident: $model:ident { $($other:ident),* } $($key:expr $(=> $field:ident since $level:literal)?;)*) => {
        pub(crate) const $object: Object = Object { name: stringify!($model), keys: &[$($key),*], planned: &[] };

        pub(crate) const $settings: Settings<$model> = Settings(&[$($(Setting {
            key: $key,
            level: $level,
            get: |model| &model.$field,
            get_mut: |model| &mut model.$field,
            copy: |from, to| to.$field.clone_from(&from.$field),
        },)?)*]);

        const _: fn(&$model) = |$model { $($other: _,)* $($($field: _,)?)* }| ();
    };
}
pub(crate) use settings;

/// The type of a bound field. Its `Default` is the key's default.
pub(crate) trait Field {
    fn read(&mut self, at: At<'_>, faults: &mut Faults, kind: Kind);
    /// `None` if no value stands for it.
    fn write(&self) -> Option<Value>;
    fn is_default(&self) -> bool;
    fn validate(&self, _path: &str, _kind: Kind, _found: &mut Findings) {}
    fn shown(&self) -> String;
}

pub(crate) struct Setting<T> {
    pub(crate) key: Key,
    /// The first feature level that knows the key.
    pub(crate) level: u32,
    pub(crate) get: fn(&T) -> &dyn Field,
    pub(crate) get_mut: fn(&mut T) -> &mut dyn Field,
    pub(crate) copy: fn(&T, &mut T),
}

pub(crate) struct Settings<T: 'static>(pub(crate) &'static [Setting<T>]);

impl<T> Settings<T> {
    pub(crate) fn read(&self, map: &mut Map<'_, '_>, model: &mut T) {
        for Setting { key, get_mut, .. } in self.0 {
            map.optional(key.name, |at, faults| get_mut(model).read(at, faults, key.kind));
        }
    }

    /// Writes the whole map. `others` are the values of the unbound keys, in their order.
    pub(crate) fn write(
        &self,
        object: &Object,
        model: &T,
        others: impl IntoIterator<Item = Option<Value>>,
    ) -> Value {
        let mut others = others.into_iter();
        let entries = object.names().filter_map(|name| {
            let value = match self.0.iter().find(|it| it.key.name == name) {
                // Older releases do not know the key, and behave as its default does.
                Some(it) if it.level > OLDEST && (it.get)(model).is_default() => None,
                Some(it) => (it.get)(model).write(),
                None => others.next().flatten(),
            };
            Some((name.to_owned(), value?))
        });
        Value::Map(entries.collect())
    }

    pub(crate) fn validate(&self, path: &str, model: &T, found: &mut Findings) {
        for Setting { key, get, .. } in self.0 {
            get(model).validate(&format!("{path}.{}", key.name), key.kind, found);
        }
    }

    pub(crate) fn differences(&self, old: &T, new: &T, difference: &mut Difference) {
        for Setting { key, get, .. } in self.0 {
            difference.field(key.name, get(old).shown(), get(new).shown());
        }
    }

    /// The settings that `model` uses and a reader of that feature level does not know.
    pub(crate) fn beyond(&self, level: u32, model: &T) -> Vec<&'static Setting<T>> {
        self.0.iter().filter(|it| it.level > level && !(it.get)(model).is_default()).collect()
    }
}

impl Field for bool {
    fn read(&mut self, at: At<'_>, faults: &mut Faults, _: Kind) {
        *self = boolean(at, faults);
    }

    fn write(&self) -> Option<Value> {
        Some(Value::Bool(*self))
    }

    fn is_default(&self) -> bool {
        !self
    }

    fn shown(&self) -> String {
        self.to_string()
    }
}

impl Field for u32 {
    fn read(&mut self, at: At<'_>, faults: &mut Faults, kind: Kind) {
        let all = 0..=Self::MAX.into();
        *self = number(if let Kind::Number(range) = kind { range } else { &all })(at, faults);
    }

    fn write(&self) -> Option<Value> {
        Some((*self).into())
    }

    fn is_default(&self) -> bool {
        *self == 0
    }

    fn validate(&self, path: &str, kind: Kind, found: &mut Findings) {
        if let Kind::Number(range) = kind {
            found.within(path, (*self).into(), range);
        }
    }

    fn shown(&self) -> String {
        self.to_string()
    }
}

impl Field for Option<Duration> {
    fn read(&mut self, at: At<'_>, faults: &mut Faults, _: Kind) {
        *self = Some(duration(at, faults));
    }

    fn write(&self) -> Option<Value> {
        self.map(span)
    }

    fn is_default(&self) -> bool {
        self.is_none()
    }

    fn validate(&self, path: &str, kind: Kind, found: &mut Findings) {
        if let (Some(span), Kind::Duration(range)) = (self, kind) {
            found.span(path, *span, range);
        }
    }

    fn shown(&self) -> String {
        self.map(text::duration).unwrap_or_default()
    }
}

/// Implements [`Field`] for enums, each with its `Words`.
macro_rules! enum_fields {
    ($($type:ty: $words:ident),*) => {$(
        impl Field for $type {
            fn read(&mut self, at: At<'_>, faults: &mut Faults, _: Kind) {
                *self = word(at, faults, &$words).unwrap_or_default();
            }

            fn write(&self) -> Option<Value> {
                Some(self.name().into())
            }

            fn is_default(&self) -> bool {
                *self == Self::default()
            }

            fn shown(&self) -> String {
                self.name().to_owned()
            }
        }
    )*};
}
pub(crate) use enum_fields;
