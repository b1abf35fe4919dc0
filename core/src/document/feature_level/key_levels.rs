//! Types and a macro that record the feature level of keys.

use crate::document::grammar::simple_fields::Settings;
use crate::version::OLDEST;

/// A key or value that requires a minimum feature level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// Path of the key: `pools[0].slow_start`.
    pub path: String,
    /// The key's value, as written in the document.
    pub word: String,
    /// The first feature level that supports the key.
    pub level: u32,
}

/// The keys of one document that need a minimum feature level.
#[derive(Debug, Default)]
pub(super) struct Needs(pub(super) Vec<Need>);

impl Needs {
    pub(super) fn add(&mut self, level: u32, path: impl Into<String>, value: impl ToString) {
        self.0.push(Need { path: path.into(), word: value.to_string(), level });
    }

    /// Records the keys of `model` whose declarations have a level.
    pub(super) fn add_settings<T>(&mut self, path: &str, settings: &Settings<T>, model: &T) {
        for setting in settings.settings_used_above_level(OLDEST, model) {
            self.add(setting.level, format!("{path}.{}", setting.key.name), setting.example(model));
        }
    }

    /// Records that each TLS file key in `files` needs feature level 4.
    pub(super) fn add_tls_files<'a>(
        &mut self,
        path: &str,
        files: impl Iterator<Item = (&'static str, &'a str)>,
    ) {
        files.for_each(|(key, file)| self.add(4, format!("{path}.{key}"), file));
    }
}

/// Asserts at compile time that a type has gained no field or variant since the release that added its key. The
/// patterns must be exhaustive.
///
/// If a pattern stops compiling, do not extend it. Handle the type in its file's function, and give the new field or
/// variant a level.
macro_rules! as_old_as_its_parent {
    ($($type:ty => $pattern:pat,)*) => {
        $(const _: fn(&$type) = |value| match value {
            $pattern => {}
        };)*
    };
}

pub(super) use as_old_as_its_parent;
