//! Tells whether a rule has read a value that failed to parse, in a time that does not depend on the number of faults.

use std::collections::BTreeSet;

use super::validation_error::Fault;

/// The paths of a document's parse errors.
#[derive(Debug, Default)]
pub(super) struct UnparsedPaths(BTreeSet<String>);

impl UnparsedPaths {
    pub(super) fn new(parse_faults: &[Fault]) -> Self {
        let mut paths = BTreeSet::new();
        for Fault { path, .. } in parse_faults {
            paths.insert(path.clone());
            paths.extend(with_any_last_index(path));
        }
        Self(paths)
    }

    /// Whether the value at `path`, or a list or map around it, failed to parse. The last index of `path` may be `*`,
    /// which stands for every item of that list.
    pub(super) fn covers(&self, path: &str) -> bool {
        let outer_paths = path.match_indices(['.', '[']).map(|(end, _)| &path[..end]);
        !self.0.is_empty()
            && ["", path].into_iter().chain(outer_paths).any(|it| self.0.contains(it))
    }
}

/// Converts `pools[3].name` to `pools[*].name`.
fn with_any_last_index(path: &str) -> Option<String> {
    let (list, rest) = path.rsplit_once('[')?;
    let (_, inner) = rest.split_once(']')?;
    Some(format!("{list}[*]{inner}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_covers_its_own_and_nested_paths() {
        #[rustfmt::skip]
        let cases = [
            ("",                     "services[0].port",     true),
            ("services",             "services[0].port",     true),
            ("services[0]",          "services[0].port",     true),
            ("services[0].port",     "services[0].port",     true),
            ("services[1]",          "services[10].port",    false),
            ("services[0].po",       "services[0].port",     false),
            ("services[0].port",     "services[0]",          false),
            ("pools",                "pools[*].name",        true),
            ("pools[7]",             "pools[*].name",        true),
            ("pools[7].name",        "pools[*].name",        true),
            ("pools[7].check[0]",    "pools[*].name",        false),
            ("vips[1].directors[2]", "vips[1].directors[*]", true),
            ("vips[2].directors[2]", "vips[1].directors[*]", false),
        ];
        for (unparsed, path, expected) in cases {
            let fault = Fault { path: unparsed.to_owned(), message: String::new(), hint: None };
            assert_eq!(
                UnparsedPaths::new(&[fault]).covers(path),
                expected,
                "{unparsed:?} {path:?}"
            );
        }
    }
}
