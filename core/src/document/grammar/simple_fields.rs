//! Keys that map to one field of the model. One declaration defines a key's default and feature level, and how it is
//! read, written, validated and diffed.

use super::compare::Difference;
use super::object_declarations::{Key, Kind, Object};
use super::read::{At, Map};
use super::scalars::Field;
use super::validation_error::Faults;
use super::validation_rules::Findings;
use super::value::Value;
use crate::version::OLDEST_CLIENT;

/// Declares the keys of a document map. `=> FIELD` binds a key to a model field, optionally followed by [`Setting`]
/// method calls. The braces list the fields that are read by hand, with a placeholder if the type has no default. A new
/// field does not compile until it is bound or listed.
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

/// Binds one document key to a field of the model `T`.
pub(crate) struct Setting<T> {
    pub(crate) key: Key,
    /// The first feature level that supports the key, but at least [`OLDEST_CLIENT`].
    pub(crate) level: u32,
    writes_default: fn(&T) -> bool,
    is_appended: bool,
    should_write: fn(&T) -> bool,
    get: fn(&T) -> &dyn Field,
    get_mut: fn(&mut T) -> &mut dyn Field,
}

impl<T> Setting<T> {
    pub(crate) const fn new(
        key: Key,
        get: fn(&T) -> &dyn Field,
        get_mut: fn(&mut T) -> &mut dyn Field,
    ) -> Self {
        Self {
            key,
            level: OLDEST_CLIENT,
            writes_default: |_| true,
            is_appended: false,
            should_write: |_| true,
            get,
            get_mut,
        }
    }

    /// Marks a key that agents and clients below this feature level lack.
    pub(crate) const fn since(self, level: u32) -> Self {
        Self { level, ..self.appended() }
    }

    /// Marks a key that is newer than its map. It is omitted at its default, and its changes are listed last.
    pub(crate) const fn appended(self) -> Self {
        Self { is_appended: true, ..self.omit_default() }
    }

    pub(crate) const fn omit_default(self) -> Self {
        self.write_default_if(|_| false)
    }

    pub(crate) const fn write_default_if(self, writes_default: fn(&T) -> bool) -> Self {
        Self { writes_default, ..self }
    }

    pub(crate) const fn write_if(self, should_write: fn(&T) -> bool) -> Self {
        Self { should_write, ..self }
    }

    pub(crate) fn is_default(&self, model: &T) -> bool {
        (self.get)(model).write() == self.key.default_value()
    }

    pub(crate) fn display_value(&self, model: &T) -> String {
        (self.get)(model).display_value()
    }

    pub(crate) fn reset_to_default(&self, model: &mut T) {
        self.set_field(model, self.key.default_value());
    }

    fn diff(&self, prefix: &str, (old, new): (&T, &T), difference: &mut Difference) {
        let name = format!("{prefix}{}", self.key.name);
        difference.compare_field(&name, self.display_value(old), self.display_value(new));
    }

    fn set_field(&self, model: &mut T, value: Option<Value>) {
        let field = (self.get_mut)(model);
        let Some(value) = value else { return field.clear() };
        let at = At { path: String::new(), value: &value };
        field.read(at, &mut Faults::default(), self.key.kind);
    }
}

/// The keys of one document map, and their bindings to the fields of the model `T`.
pub(crate) struct Settings<T: 'static> {
    pub(crate) object: &'static Object,
    /// Builds a model whose fields hold placeholders.
    pub(crate) blank: fn() -> T,
    /// The keys that map directly to a model field.
    pub(crate) bound: &'static [Setting<T>],
}

impl<T> Settings<T> {
    /// Builds a model from the keys that map directly to a field. Other fields keep their placeholders.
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
                setting.reset_to_default(&mut model);
            }
        }
        model
    }

    /// Reads a map whose keys are all bound.
    pub(crate) fn read_map(&self, at: At<'_>, faults: &mut Faults) -> T {
        self.read(&mut Map::open(at, self.object, faults))
    }

    /// Encodes the model as a map. `unbound` yields, in order, the values of keys that map to no single field.
    pub(crate) fn write(
        &self,
        model: &T,
        unbound: impl IntoIterator<Item = Option<Value>>,
    ) -> Value {
        let mut unbound = unbound.into_iter();
        let entries = self.object.names().filter_map(|name| {
            let value = match self.bound.iter().find(|setting| setting.key.name == name) {
                Some(setting)
                    if !(setting.should_write)(model)
                        || (!(setting.writes_default)(model) && setting.is_default(model)) =>
                {
                    None
                }
                Some(setting) => {
                    let empty =
                        matches!(setting.key.kind, Kind::List(_)).then(|| Value::List(Vec::new()));
                    (setting.get)(model).write().or(empty)
                }
                None => unbound.next().flatten(),
            };
            Some((name.to_owned(), value?))
        });
        Value::Map(entries.collect())
    }

    /// Checks the ranges of numbers and durations, so that decoding reports them together with the other faults. A map
    /// need not call this: `change_rules` enforces every declared range.
    pub(crate) fn validate(&self, path: &str, model: &T, findings: &mut Findings) {
        for Setting { key, get, .. } in self.bound {
            get(model).validate(&format!("{path}.{}", key.name), key.kind, findings);
        }
    }

    pub(crate) fn diff_bound_keys(
        &self,
        prefix: &str,
        old: &T,
        new: &T,
        difference: &mut Difference,
    ) {
        for setting in self.bound {
            setting.diff(prefix, (old, new), difference);
        }
    }

    /// Diffs only the space-separated `keys`, in that order, which the stored history of changes has.
    pub(crate) fn diff_keys(
        &self,
        prefix: &str,
        keys: &str,
        (old, new): (&T, &T),
        difference: &mut Difference,
    ) {
        for key in keys.split(' ') {
            let setting = self
                .bound
                .iter()
                .find(|setting| setting.key.name == key)
                .expect("the key is bound");
            setting.diff(prefix, (old, new), difference);
        }
    }

    /// Diffs the appended keys, in the order of their declaration. It follows the calls of [`Self::diff_keys`].
    pub(crate) fn diff_appended_keys(
        &self,
        prefix: &str,
        models: (&T, &T),
        difference: &mut Difference,
    ) {
        for setting in self.bound.iter().filter(|it| it.is_appended) {
            setting.diff(prefix, models, difference);
        }
    }
}
