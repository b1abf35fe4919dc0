//! Checks wire and disk compatibility: no RPC, field or enum value of a release has changed.
//! Names are not on the wire, so an internal field may be renamed. So may an internal message, in that file too.
//!
//! `tests/upgrade/protos` lists the released definitions, one per line. With `LVSMESH_RECORD=1`, the test rewrites that
//! file from this tree. Do so when making a release, and name the release in `tests/upgrade/previous`.

use std::collections::BTreeSet;
use std::path::Path;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

const INTERNAL: &str = "lvsmesh.internal.";

/// Returns one line for every RPC, field and enum value.
fn schema_lines(descriptors: &[u8]) -> BTreeSet<String> {
    let files = FileDescriptorSet::decode(descriptors).expect("they were compiled").file;
    let mut lines = BTreeSet::new();
    for file in files {
        let package = file.package();
        for message in &file.message_type {
            collect_message_lines(package, message, &mut lines);
        }
        for values in &file.enum_type {
            collect_enum_lines(package, values, &mut lines);
        }
        for service in &file.service {
            for call in &service.method {
                let stream = |streams: bool| if streams { "stream " } else { "" };
                lines.insert(format!(
                    "{package}.{}/{}: {}{} to {}{}",
                    service.name(),
                    call.name(),
                    stream(call.client_streaming()),
                    call.input_type(),
                    stream(call.server_streaming()),
                    call.output_type()
                ));
            }
        }
    }
    lines
}

fn collect_message_lines(scope: &str, message: &DescriptorProto, lines: &mut BTreeSet<String>) {
    let name = format!("{scope}.{}", message.name());
    for field in &message.field {
        let is_named_type = matches!(field.r#type(), Type::Message | Type::Enum);
        let scalar = format!("{:?}", field.r#type()).to_lowercase();
        let kind = if is_named_type { field.type_name() } else { &scalar };
        let repeated = if field.label() == Label::Repeated { "repeated " } else { "" };
        let presence = if field.proto3_optional() { "optional " } else { "" };
        lines.insert(format!(
            "{name} {} = {repeated}{presence}{kind} {}",
            field.number(),
            field.name()
        ));
    }
    for nested in &message.nested_type {
        collect_message_lines(&name, nested, lines);
    }
    for values in &message.enum_type {
        collect_enum_lines(&name, values, lines);
    }
}

fn collect_enum_lines(scope: &str, values: &EnumDescriptorProto, lines: &mut BTreeSet<String>) {
    for value in &values.value {
        lines.insert(format!("{scope}.{} {} = {}", values.name(), value.number(), value.name()));
    }
}

/// Removes the name of an internal field.
fn wire_form(line: &str) -> String {
    let is_internal_field = line.starts_with(INTERNAL) && line.contains(" = ");
    line.rsplit_once(' ')
        .filter(|_| is_internal_field)
        .map_or(line, |(rest, _name)| rest)
        .to_owned()
}

#[test]
fn no_released_call_field_or_value_has_changed() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/upgrade/protos");
    let current = schema_lines(lvsmesh_proto::DESCRIPTORS);
    if std::env::var_os("LVSMESH_RECORD").is_some() {
        let text: String = current.iter().map(|line| format!("{line}\n")).collect();
        std::fs::write(&file, text).unwrap();
        return;
    }
    let released = std::fs::read_to_string(&file).unwrap();
    assert!(released.lines().count() > 300, "{} is not whole", file.display());
    let current: BTreeSet<String> = current.iter().map(|line| wire_form(line)).collect();
    let broken: Vec<&str> =
        released.lines().filter(|line| !current.contains(&wire_form(line))).collect();
    assert!(
        broken.is_empty(),
        "released agents, clients and disks have these, and this tree has them no more:\n{}",
        broken.join("\n")
    );
}
