//! Human-readable diffs between objects.

use std::collections::{BTreeMap, BTreeSet};

use super::change_summary_line::{Change, Detail, Effect};

/// Descriptions of one object's changed settings, such as `scheduler wlc -> rr`.
#[derive(Default)]
pub(crate) struct Difference(pub(crate) Vec<String>);

impl Difference {
    pub(crate) fn compare_field(&mut self, name: &str, old: impl ToString, new: impl ToString) {
        let (old, new) = (old.to_string(), new.to_string());
        if old != new {
            let or_none = |value: String| if value.is_empty() { "none".to_owned() } else { value };
            self.0.push(format!("{name} {} -> {}", or_none(old), or_none(new)));
        }
    }

    /// Like [`Self::compare_field`], for the texts that `show` makes of the two values.
    pub(crate) fn compare_by<T>(&mut self, name: &str, old: T, new: T, show: impl Fn(T) -> String) {
        self.compare_field(name, show(old), show(new));
    }

    /// Records removed and added items, or a reordering if nothing else changed.
    pub(crate) fn compare_list<T: Ord>(
        &mut self,
        name: &str,
        old: &[T],
        new: &[T],
        show: impl Fn(&T) -> String,
    ) {
        let initial_len = self.0.len();
        let (old_items, new_items): (BTreeSet<&T>, BTreeSet<&T>) =
            (old.iter().collect(), new.iter().collect());
        for removed in old.iter().filter(|value| !new_items.contains(value)) {
            self.0.push(format!("{name} {} removed", show(removed)));
        }
        for added in new.iter().filter(|value| !old_items.contains(value)) {
            self.0.push(format!("{name} {} added", show(added)));
        }
        if initial_len == self.0.len() && old != new {
            self.0.push(format!("{name} order changed"));
        }
    }

    pub(crate) fn append_summary_line(
        self,
        list: &str,
        name: Option<&str>,
        lines: &mut Vec<String>,
    ) {
        if !self.0.is_empty() {
            let effect = Effect::Modified(self.0.iter().map(|text| Detail(text)).collect());
            lines.push(Change { list, name, effect }.to_string());
        }
    }
}

pub(crate) fn diff_named_objects<T: PartialEq>(
    list_key: &str,
    old: &[T],
    new: &[T],
    name: impl Fn(&T) -> &String,
    diff_object: impl Fn(&T, &T, &mut Difference),
    lines: &mut Vec<String>,
) {
    let initial_len = lines.len();
    let line = |name: Option<&str>, effect| Change { list: list_key, name, effect }.to_string();
    let old_by_name: BTreeMap<&String, &T> =
        old.iter().map(|object| (name(object), object)).collect();
    let new_names: BTreeSet<&String> = new.iter().map(&name).collect();
    for removed in old.iter().filter(|object| !new_names.contains(name(object))) {
        lines.push(line(Some(name(removed)), Effect::Removed));
    }
    for object in new {
        let Some(&previous) = old_by_name.get(name(object)) else {
            lines.push(line(Some(name(object)), Effect::Added));
            continue;
        };
        if previous == object {
            continue;
        }
        let mut difference = Difference::default();
        diff_object(previous, object, &mut difference);
        difference.append_summary_line(list_key, Some(name(object)), lines);
    }
    if initial_len == lines.len() && old != new {
        lines.push(line(None, Effect::Modified(vec![Detail("order changed")])));
    }
}

pub(crate) fn format_list(values: &[impl ToString]) -> String {
    let values: Vec<_> = values.iter().map(ToString::to_string).collect();
    format!("[{}]", values.join(", "))
}

/// Formats ` LABEL VALUE` for a one-line description, or nothing if there is no value.
pub(crate) fn optional_clause(label: &str, value: Option<&str>) -> String {
    value.map_or_default(|value| format!(" {label} {value}"))
}

/// Formats ` LABEL [VALUES]` for a one-line description, or nothing if there are no values.
pub(crate) fn list_clause(label: &str, values: &[impl ToString]) -> String {
    if values.is_empty() { String::new() } else { format!(" {label} {}", format_list(values)) }
}
