//! Keys that map to one field of the model. Their declaration also gives their default and feature level, and reads,
//! writes, validates and compares them.

use super::compare::Difference;
use super::object_declarations::{Key, Object};
use super::read::{At, Map};
use super::scalars::Field;
use super::validation_error::Faults;
use super::validation_rules::Findings;
use super::value::Value;
use crate::version::OLDEST;

/// Declares the keys of a map. `=> FIELD` binds a key to a field of the model, and methods of [`Setting`] may follow.
/// The braces list the fields that are handled by hand, with a placeholder if their type has no default. So a new field
/// does not compile until it is in one of the two places.
macro_rules! settings {
    (
        $object:ident $(= $name:literal)?, $settings:ident: $model:ident { $($other:ident $(= $blank:expr)?),* }
        $($key:expr $(=> $field:ident $(.$option:ident($($argument:expr)?))*)?;)*
    ) => {
        pub(crate) const $object: $crate::document::grammar::Object = $crate::document::grammar::Object {
            name: [$($name,)? stringify!($model)][0],
            keys: &[$($key),*],
            planned: &[],
        };

        pub(crate) const $settings: $crate::document::grammar::simple_fields::Settings<$model> = {
            use $crate::document::grammar::simple_fields::{Setting, Settings};
            Settings {
                object: &$object,
                blank: || $model { $($other: settings!(@blank $($blank)?),)* $($($field: Default::default(),)?)* },
                bound: &[$($(
                    Setting::<$model>::new($key, |it| &it.$field, |it| &mut it.$field)$(.$option($($argument)?))*,
                )?)*],
            }
        };
    };
    (@blank) => { Default::default() };
    (@blank $blank:expr) => { $blank };
}
pub(crate) use settings;

pub(crate) struct Setting<T> {
    pub(crate) key: Key,
    /// The first feature level that knows the key, if it is newer than its map.
    pub(crate) level: u32,
    omits_default: bool,
    applies: fn(&T) -> bool,
    get: fn(&T) -> &dyn Field,
    get_mut: fn(&mut T) -> &mut dyn Field,
}

impl<T> Setting<T> {
    pub(crate) const fn new(
        key: Key,
        get: fn(&T) -> &dyn Field,
        get_mut: fn(&mut T) -> &mut dyn Field,
    ) -> Self {
        Self { key, level: OLDEST, omits_default: false, applies: |_| true, get, get_mut }
    }

    /// Older releases do not know the key, and behave as its default does.
    pub(crate) const fn since(self, level: u32) -> Self {
        Self { level, ..self.omit_default() }
    }

    pub(crate) const fn omit_default(self) -> Self {
        Self { omits_default: true, ..self }
    }

    pub(crate) const fn write_if(self, applies: fn(&T) -> bool) -> Self {
        Self { applies, ..self }
    }

    /// The key's documented default, if that is a literal.
    fn default(&self) -> Option<Value> {
        let text = self.key.default.strip_prefix('`')?.strip_suffix('`')?;
        Some(
            text.parse()
                .map(Value::Bool)
                .or_else(|_| text.parse().map(Value::Integer))
                .unwrap_or_else(|_| text.into()),
        )
    }

    pub(crate) fn is_default(&self, model: &T) -> bool {
        (self.get)(model).write() == self.default()
    }

    pub(crate) fn shown(&self, model: &T) -> String {
        (self.get)(model).shown()
    }

    pub(crate) fn reset(&self, model: &mut T) {
        self.set(model, self.default());
    }

    pub(crate) fn copy(&self, from: &T, to: &mut T) {
        self.set(to, (self.get)(from).write());
    }

    fn set(&self, model: &mut T, value: Option<Value>) {
        let field = (self.get_mut)(model);
        match value {
            Some(value) => field.read(
                At { path: String::new(), value: &value },
                &mut Faults::default(),
                self.key.kind,
            ),
            None => field.clear(),
        }
    }
}

pub(crate) struct Settings<T: 'static> {
    pub(crate) object: &'static Object,
    pub(crate) blank: fn() -> T,
    pub(crate) bound: &'static [Setting<T>],
}

impl<T> Settings<T> {
    /// The other fields have their placeholders.
    pub(crate) fn read(&self, map: &mut Map<'_, '_>) -> T {
        let mut model = (self.blank)();
        for setting @ Setting { key, get_mut, .. } in self.bound {
            let read =
                |at: At<'_>, faults: &mut Faults| get_mut(&mut model).read(at, faults, key.kind);
            let found = if key.required {
                map.required(key.name, read)
            } else {
                map.optional(key.name, read)
            };
            if found.is_none() {
                setting.reset(&mut model);
            }
        }
        model
    }

    /// Writes the whole map. `others` are the values of the unbound keys, in their order.
    pub(crate) fn write(
        &self,
        model: &T,
        others: impl IntoIterator<Item = Option<Value>>,
    ) -> Value {
        let mut others = others.into_iter();
        let entries = self.object.names().filter_map(|name| {
            let value = match self.bound.iter().find(|it| it.key.name == name) {
                Some(it) if !(it.applies)(model) || (it.omits_default && it.is_default(model)) => {
                    None
                }
                Some(it) => (it.get)(model).write(),
                None => others.next().flatten(),
            };
            Some((name.to_owned(), value?))
        });
        Value::Map(entries.collect())
    }

    /// Checks the ranges of numbers and durations.
    pub(crate) fn validate(&self, path: &str, model: &T, found: &mut Findings) {
        for Setting { key, get, .. } in self.bound {
            get(model).validate(&format!("{path}.{}", key.name), key.kind, found);
        }
    }

    pub(crate) fn differences(&self, prefix: &str, old: &T, new: &T, difference: &mut Difference) {
        for it in self.bound {
            difference.field(&format!("{prefix}{}", it.key.name), it.shown(old), it.shown(new));
        }
    }

    /// The same for some keys, separated by spaces. The history of released versions has its changes in that order.
    pub(crate) fn compare(
        &self,
        prefix: &str,
        keys: &str,
        (old, new): (&T, &T),
        difference: &mut Difference,
    ) {
        for key in keys.split(' ') {
            let it = self.bound.iter().find(|it| it.key.name == key).expect("the key is bound");
            difference.field(&format!("{prefix}{key}"), it.shown(old), it.shown(new));
        }
    }

    /// The settings that `model` uses and a reader of that feature level does not know.
    pub(crate) fn beyond(&self, level: u32, model: &T) -> Vec<&'static Setting<T>> {
        self.bound.iter().filter(|it| it.level > level && !it.is_default(model)).collect()
    }
}
