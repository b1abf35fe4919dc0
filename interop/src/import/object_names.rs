//! Derives valid, unique document names from the names in an imported configuration.

use std::collections::BTreeMap;

use lvsmesh_core::document::limits;

/// Lowercases `text` and replaces each run of non-alphanumeric characters with one dash. The result may be empty.
pub(super) fn sanitize(text: &str) -> String {
    let mut name = String::new();
    for c in text.chars() {
        if c.is_ascii_alphanumeric() {
            name.push(c.to_ascii_lowercase());
        } else if !name.is_empty() && !name.ends_with('-') {
            name.push('-');
        }
        if name.len() >= *limits::NAME.end() {
            break;
        }
    }
    name.trim_end_matches('-').to_owned()
}

/// Names in use, each with the last suffix that was tried for it.
pub(super) type UsedNames = BTreeMap<String, u32>;

/// Sanitizes `text`, adds a numeric suffix if the name is in use, and records it. Uses `fallback` for an empty name.
pub(super) fn unique_name(text: &str, fallback: &str, used_names: &mut UsedNames) -> String {
    let base = sanitize(text);
    let base = if base.is_empty() { fallback.to_owned() } else { base };
    let mut name = base.clone();
    let mut count = used_names.get(&base).copied().unwrap_or(1);
    while used_names.contains_key(&name) {
        count += 1;
        let suffix = format!("-{count}");
        let max_base_len = limits::NAME.end().saturating_sub(suffix.len());
        let truncated: String = base.chars().take(max_base_len).collect();
        name = format!("{}{suffix}", truncated.trim_end_matches('-'));
    }
    used_names.insert(name.clone(), 1);
    used_names.insert(base, count);
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_are_valid_and_unique() {
        #[rustfmt::skip]
        let cases = [
            ("VI_1", "vi-1"), ("LVS_DEVEL", "lvs-devel"), ("__x__y__", "x-y"), ("192.168.3.100", "192-168-3-100"),
            ("fe80::1", "fe80-1"), ("\u{1f600}", ""), ("", ""),
        ];
        for (text, expected) in cases {
            assert_eq!(sanitize(text), expected, "{text}");
        }
        let long = "a".repeat(100);
        let mut used_names = UsedNames::new();
        for text in ["a", "A", "", "", &long, &long] {
            let name = unique_name(text, "vip", &mut used_names);
            assert!(lvsmesh_core::model::text::is_name(&name), "{name}");
        }
        let lengths: Vec<_> = used_names.keys().map(String::len).collect();
        assert_eq!(used_names.len(), 6, "{lengths:?}");
    }

    #[test]
    fn suffix_search_resumes_after_the_last_suffix_tried() {
        let mut used_names = UsedNames::new();
        assert_eq!(
            ["a", "a-3", "a", "a"].map(|text| unique_name(text, "", &mut used_names)),
            ["a", "a-3", "a-2", "a-4"]
        );
        used_names.remove("a-2");
        assert_eq!(unique_name("a", "", &mut used_names), "a-5");
    }
}
