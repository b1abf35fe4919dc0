//! What differs between two objects, in words.

use std::collections::{BTreeMap, BTreeSet};

use super::change_summary_line::{Change, Detail, Effect};

/// What differs in one object.
#[derive(Default)]
pub(crate) struct Difference(pub(crate) Vec<String>);

impl Difference {
    pub(crate) fn field(&mut self, name: &str, old: impl ToString, new: impl ToString) {
        let (old, new) = (old.to_string(), new.to_string());
        if old != new {
            let shown = |value: String| if value.is_empty() { "none".to_owned() } else { value };
            self.0.push(format!("{name} {} -> {}", shown(old), shown(new)));
        }
    }

    /// Values that left and came, then a change of order alone.
    pub(crate) fn list<T: Ord>(
        &mut self,
        name: &str,
        old: &[T],
        new: &[T],
        show: impl Fn(&T) -> String,
    ) {
        let before = self.0.len();
        let (had, has): (BTreeSet<&T>, BTreeSet<&T>) = (old.iter().collect(), new.iter().collect());
        for gone in old.iter().filter(|value| !has.contains(value)) {
            self.0.push(format!("{name} {} removed", show(gone)));
        }
        for come in new.iter().filter(|value| !had.contains(value)) {
            self.0.push(format!("{name} {} added", show(come)));
        }
        if before == self.0.len() && old != new {
            self.0.push(format!("{name} order changed"));
        }
    }

    pub(crate) fn into_line(self, list: &str, name: Option<&str>, lines: &mut Vec<String>) {
        if !self.0.is_empty() {
            let effect = Effect::Modified(self.0.iter().map(|text| Detail(text)).collect());
            lines.push(Change { list, name, effect }.to_string());
        }
    }
}

pub(crate) fn by_name<T: PartialEq>(
    kind: &str,
    old: &[T],
    new: &[T],
    name: impl Fn(&T) -> &String,
    differ: impl Fn(&T, &T, &mut Difference),
    lines: &mut Vec<String>,
) {
    let before = lines.len();
    let line = |name: Option<&str>, effect| Change { list: kind, name, effect }.to_string();
    let had: BTreeMap<&String, &T> = old.iter().map(|object| (name(object), object)).collect();
    let has: BTreeSet<&String> = new.iter().map(&name).collect();
    for gone in old.iter().filter(|object| !has.contains(name(object))) {
        lines.push(line(Some(name(gone)), Effect::Removed));
    }
    for object in new {
        let Some(&was) = had.get(name(object)) else {
            lines.push(line(Some(name(object)), Effect::Added));
            continue;
        };
        if was == object {
            continue;
        }
        let mut difference = Difference::default();
        differ(was, object, &mut difference);
        difference.into_line(kind, Some(name(object)), lines);
    }
    if before == lines.len() && old != new {
        lines.push(line(None, Effect::Modified(vec![Detail("order changed")])));
    }
}

pub(crate) fn names(values: &[impl ToString]) -> String {
    let values: Vec<_> = values.iter().map(ToString::to_string).collect();
    format!("[{}]", values.join(", "))
}
