//! Generates the conversion from each message of `desired.proto` to a document's value tree.
//!
//! A field is the key of the same name, and is absent at its default. `_ms` marks a duration. `NO_QUORUM_VRRP_FALLBACK`
//! is the keyword `vrrp-fallback`.

use protox::prost_reflect::{FieldDescriptor, FileDescriptor, Kind};

/// Required keys for which the default is a value.
const ALWAYS_PRESENT: [&str; 4] = ["Vip.addresses", "Mail.to", "Auth.pass", "IpvsSysctl.value"];

pub(crate) fn generate(file: &FileDescriptor) -> String {
    let mut code = String::new();
    for message in file.messages() {
        let entry = |it: FieldDescriptor| {
            format!("({:?}, {}),\n", it.name().trim_end_matches("_ms"), field(&it))
        };
        let (name, entries) = (message.name(), message.fields().map(entry).collect::<String>());
        code += &format!("impl ToValue for v1::{name} {{\n");
        code += &format!("fn to_value(&self) -> Value {{ map_value(vec![\n{entries}]) }}\n}}\n");
    }
    code
}

/// Returns the expression for a field's `Option<Value>`.
fn field(field: &FieldDescriptor) -> String {
    let (name, message, mut value) = (field.name(), field.parent_message(), item(field));
    if field.is_list() {
        value = format!("Value::List(it.iter().map(|it| {value}).collect())");
    }
    let capitalized = |word: &str| word[..1].to_uppercase() + &word[1..];
    let oneof =
        field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional());
    match (format!("{}.{name}", message.name()).as_str(), oneof) {
        ("Pool.real_servers" | "Pool.check", _) => format!("pool_{name}(self)"),
        ("Pool.more_checks", _) => "None".to_owned(),
        (_, Some(oneof)) => {
            let (module, oneof) = (message.name().to_lowercase(), oneof.name());
            let variant = format!("v1::{module}::{}::{}", capitalized(oneof), capitalized(name));
            format!(
                "if let Some({variant}(it)) = &self.{oneof} {{ Some({value}) }} else {{ None }}"
            )
        }
        (path, _) if ALWAYS_PRESENT.contains(&path) => {
            format!("{{ let it = &self.{name}; Some({value}) }}")
        }
        _ if field.supports_presence() => format!("self.{name}.as_ref().map(|it| {value})"),
        _ => format!("non_default(&self.{name}).map(|it| {value})"),
    }
}

/// Returns the expression that converts `it`, a reference to one value of the field.
fn item(field: &FieldDescriptor) -> String {
    let kind = field.kind();
    if let Some(values) = kind.as_enum() {
        let prefix = values.default_value().name().trim_end_matches("UNSPECIFIED").len();
        let known = values.values().filter(|it| it.number() != 0);
        let keywords =
            known.map(|it| (it.number(), it.name()[prefix..].to_lowercase().replace('_', "-")));
        return format!("keyword(*it, &{:?})", keywords.collect::<Vec<_>>());
    }
    let expression = match () {
        () if kind.as_message().is_some() => "it.to_value()",
        () if kind == Kind::String => "it.as_str().into()",
        () if kind == Kind::Bool => "Value::Bool(*it)",
        () if field.name().ends_with("_ms") => "text::duration(Duration::from_millis(*it)).into()",
        () => "Value::Integer((*it).into())",
    };
    expression.to_owned()
}
