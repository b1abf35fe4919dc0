//! How a key's level is stated.

/// A key or value that not every release knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// The key: `pools[0].slow_start`.
    pub path: String,
    /// Its value, as it is written.
    pub word: String,
    /// The first feature level that knows it.
    pub level: u32,
}

/// Those of one document.
#[derive(Debug, Default)]
pub(super) struct Needs(pub(super) Vec<Need>);

impl Needs {
    pub(super) fn add(&mut self, level: u32, path: impl Into<String>, word: impl ToString) {
        self.0.push(Need { path: path.into(), word: word.to_string(), level });
    }

    /// For [`crate::model::TlsFiles::files`].
    pub(super) fn of_tls<'a>(
        &mut self,
        path: &str,
        files: impl Iterator<Item = (&'static str, &'a str)>,
    ) {
        files.for_each(|(key, file)| self.add(4, format!("{path}.{key}"), file));
    }
}

/// States that these fields or variants of a type came in the same release as the key that holds the type. The patterns must be exhaustive.
///
/// If the compiler sent you here, do not extend the pattern: move the type to its file's function, and give what is new a level.
macro_rules! as_old_as_its_parent {
    ($($type:ty => $pattern:pat,)*) => {
        $(const _: fn(&$type) = |value| match value {
            $pattern => {}
        };)*
    };
}

pub(super) use as_old_as_its_parent;
