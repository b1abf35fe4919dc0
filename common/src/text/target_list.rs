//! Parses discovery results in `file_sd` format without building their tree.
//!
//! A wrong URL can return any JSON, whose tree would be many times its size. Only one target group is in memory at a
//! time, and of that only the values that [`TargetList`] reads. After the first fault, only the syntax is checked.

use lvsmesh_core::discovery::{GroupKey, TargetList, Targets, is_target, is_weight_label, targets};
use lvsmesh_core::document::{Fault, Value};
use serde::de::{
    Deserialize, DeserializeSeed as _, Deserializer, IgnoredAny, MapAccess, SeqAccess,
};

use super::value_reader::{Contents, ValueReader};
use super::yaml::{MAX_ALIAS_VALUES, deserialize_json, deserialize_yaml};
use super::{SyntaxError, Text};

/// Why a text is not a target list.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetListError {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error("{0}")]
    Invalid(Fault),
}

impl TargetListError {
    /// Formats the error with the name of the file, URL or key that the text came from.
    #[must_use]
    pub fn format_for_file(&self, name: &str) -> String {
        match self {
            Self::Syntax(error) => error.format_for_file(name),
            Self::Invalid(fault) => format!("{name}: {fault}"),
        }
    }
}

/// Parses a JSON list of target groups.
///
/// # Errors
///
/// Returns a syntax error, or else the first fault.
pub fn from_json(text: &Text) -> Result<Targets, TargetListError> {
    deserialize_json::<Root>(text)?.into_list()
}

/// Like [`from_json`], but also accepts a single group.
///
/// # Errors
///
/// Returns a syntax error, or else the first fault.
pub fn from_json_list_or_group(text: &Text) -> Result<Targets, TargetListError> {
    let Root { value, mut groups } = deserialize_json(text)?;
    if !matches!(value, Value::List(_)) {
        groups.add_group(&value);
    }
    groups.finish().map_err(TargetListError::Invalid)
}

/// Parses a YAML list of target groups.
///
/// # Errors
///
/// Returns a syntax error, or else the first fault.
pub fn from_yaml(text: &Text) -> Result<Targets, TargetListError> {
    let root = deserialize_yaml(text, MAX_ALIAS_VALUES)?;
    root.unwrap_or(Root { value: Value::Null, groups: TargetList::default() }).into_list()
}

/// The top-level value. If it is a list, its items are in `groups` instead.
struct Root {
    value: Value,
    groups: TargetList,
}

impl Root {
    fn into_list(self) -> Result<Targets, TargetListError> {
        let is_list = matches!(self.value, Value::List(_));
        let result = if is_list { self.groups.finish() } else { targets(&self.value) };
        result.map_err(TargetListError::Invalid)
    }
}

impl<'de> Deserialize<'de> for Root {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut groups = TargetList::default();
        let value = ValueReader(Groups(&mut groups)).deserialize(deserializer)?;
        Ok(Self { value, groups })
    }
}

/// Passes each item of a list to the target list. Reads a map as a single group.
struct Groups<'a>(&'a mut TargetList);

impl Contents for Groups<'_> {
    fn list<'de, A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<Value>, A::Error> {
        while let Some(group) = items.next_element_seed(ValueReader(Group))? {
            self.0.add_group(&group);
            if self.0.has_failed() {
                return OnlyType.list(items);
            }
        }
        Ok(Vec::new())
    }

    fn map<'de, A: MapAccess<'de>>(self, entries: A) -> Result<Vec<(String, Value)>, A::Error> {
        Group.map(entries)
    }
}

/// Keeps all keys of a group, and the values of those that are known.
struct Group;

impl Contents for Group {
    fn map<'de, A: MapAccess<'de>>(self, mut entries: A) -> Result<Vec<(String, Value)>, A::Error> {
        let mut group = Vec::new();
        while let Some(key) = entries.next_key::<String>()? {
            let value = match GroupKey::nearest(&key) {
                Some(GroupKey::Targets) => entries.next_value_seed(ValueReader(TargetItems))?,
                Some(GroupKey::Labels) => entries.next_value_seed(ValueReader(WeightLabels))?,
                Some(GroupKey::Weight) => entries.next_value_seed(ValueReader(OnlyType))?,
                None => entries.next_value().map(|IgnoredAny| Value::Null)?,
            };
            group.push((key, value));
        }
        Ok(group)
    }
}

/// Keeps the items of `targets` up to the first invalid one.
struct TargetItems;

impl Contents for TargetItems {
    fn list<'de, A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<Value>, A::Error> {
        let mut kept = Vec::new();
        while let Some(item) = items.next_element_seed(ValueReader(OnlyType))? {
            let is_valid = is_target(&item);
            kept.push(item);
            if !is_valid {
                return OnlyType.list(items).map(|_| kept);
            }
        }
        Ok(kept)
    }
}

/// Keeps the labels that can set the weight.
struct WeightLabels;

impl Contents for WeightLabels {
    fn map<'de, A: MapAccess<'de>>(self, mut entries: A) -> Result<Vec<(String, Value)>, A::Error> {
        let mut kept = Vec::new();
        while let Some(name) = entries.next_key::<String>()? {
            if is_weight_label(&name) {
                kept.push((name, entries.next_value_seed(ValueReader(OnlyType))?));
            } else {
                entries.next_value::<IgnoredAny>()?;
            }
        }
        Ok(kept)
    }
}

/// Keeps nothing of a list or map where a scalar belongs.
struct OnlyType;

impl Contents for OnlyType {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::text::{json, yaml};

    /// Generates JSON from the words of the format, so that it is often a valid list and often almost one.
    fn json_text() -> impl Strategy<Value = String> {
        let list = |items: Vec<String>| format!("[{}]", items.join(", "));
        let map = |entries: Vec<(&str, String)>| {
            let entries: Vec<_> =
                entries.iter().map(|(key, value)| format!("{key:?}: {value}")).collect();
            format!("{{{}}}", entries.join(", "))
        };
        let keys =
            select(&["targets", "Targets", "labels", "label", "weight", "Weight", "rack"][..]);
        let target = select(&[r#""10.0.0.1:80""#, r#""10.0.0.2:80""#, r#""web:80""#][..])
            .prop_map(String::from);
        let scalar =
            select(&["null", "true", "3", "7.5", r#""4""#, r#""web""#][..]).prop_map(String::from);
        let nested_keys = keys.clone();
        let any_value =
            prop_oneof![scalar, target.clone()].prop_recursive(3, 12, 3, move |inner| {
                prop_oneof![
                    prop::collection::vec(inner.clone(), 0..3).prop_map(list),
                    prop::collection::vec((nested_keys.clone(), inner), 0..3).prop_map(map),
                ]
            });
        let group = (
            prop::collection::vec(target, 0..3),
            prop::collection::vec((keys, any_value.clone()), 0..3),
        );
        let group = group.prop_map(move |(targets, mut entries)| {
            entries.push(("targets", list(targets)));
            map(entries)
        });
        let item = prop_oneof![4 => group, 1 => any_value.clone()];
        prop_oneof![4 => prop::collection::vec(item, 0..3).prop_map(list), 1 => any_value]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn result_is_that_of_the_whole_tree(text in json_text()) {
            let text = Text::decode(text.into_bytes()).unwrap();
            let from_tree = |tree: Value| targets(&tree).map_err(TargetListError::Invalid);
            prop_assert_eq!(from_json(&text), from_tree(json(&text).unwrap()));
            prop_assert_eq!(from_yaml(&text), from_tree(yaml(&text).unwrap()));
        }
    }

    #[test]
    fn unused_values_and_everything_after_a_fault_are_dropped() {
        let text = r#"{"hosts": [1, 2], "targets": ["web:80", [1], 2], "labels": {"rack": "a", "weight": [1]}}"#;
        let kept = r#"{"hosts": null, "targets": ["web:80", []], "labels": {"weight": []}}"#;
        let [text, kept] = [text, kept].map(|it| Text::decode(it.into()).unwrap());
        assert_eq!(deserialize_json::<Root>(&text).unwrap().value, json(&kept).unwrap());
    }

    #[test]
    fn yaml_aliases_may_refer_to_dropped_values() {
        let text = "- labels: {all: &all [10.0.0.1:80], heavy: &heavy {weight: 3}}\n  targets: []\n\
                    - targets: *all\n  labels: {<<: *heavy}\n";
        let text = Text::decode(text.into()).unwrap();
        let found = from_yaml(&text).unwrap();
        assert_eq!(found.real_servers[0].weight, 3);
        assert_eq!(Ok(found), targets(&yaml(&text).unwrap()));
    }
}
