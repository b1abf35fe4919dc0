//! Names that other programs gave become names of ours.

use std::collections::BTreeMap;

use lvsmesh_core::document::limits;

/// The nearest name of ours: lower case, everything else than letters and digits becomes one dash. Empty if nothing is left.
pub(super) fn of(text: &str) -> String {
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
pub(super) type Taken = BTreeMap<String, u32>;

/// The same, made different from every name in `taken`, which it then joins.
pub(super) fn unique(text: &str, fallback: &str, taken: &mut Taken) -> String {
    let base = of(text);
    let base = if base.is_empty() { fallback.to_owned() } else { base };
    let mut name = base.clone();
    let mut count = taken.get(&base).copied().unwrap_or(1);
    while taken.contains_key(&name) {
        count += 1;
        let suffix = format!("-{count}");
        let room = limits::NAME.end().saturating_sub(suffix.len());
        let short: String = base.chars().take(room).collect();
        name = format!("{}{suffix}", short.trim_end_matches('-'));
    }
    taken.insert(name.clone(), 1);
    taken.insert(base, count);
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_made_legal_and_unique() {
        #[rustfmt::skip]
        let cases = [
            ("VI_1", "vi-1"), ("LVS_DEVEL", "lvs-devel"), ("__x__y__", "x-y"), ("192.168.3.100", "192-168-3-100"),
            ("fe80::1", "fe80-1"), ("\u{1f600}", ""), ("", ""),
        ];
        for (text, expected) in cases {
            assert_eq!(of(text), expected, "{text}");
        }
        let long = "a".repeat(100);
        let mut taken = Taken::new();
        for text in ["a", "A", "", "", &long, &long] {
            let name = unique(text, "vip", &mut taken);
            assert!(lvsmesh_core::model::text::is_name(&name), "{name}");
        }
        let shown: Vec<_> = taken.keys().map(String::len).collect();
        assert_eq!(taken.len(), 6, "{shown:?}");
    }

    #[test]
    fn the_search_for_a_suffix_continues_where_it_ended() {
        let mut taken = Taken::new();
        assert_eq!(
            ["a", "a-3", "a", "a"].map(|text| unique(text, "", &mut taken)),
            ["a", "a-3", "a-2", "a-4"]
        );
        taken.remove("a-2");
        assert_eq!(unique("a", "", &mut taken), "a-5");
    }
}
