//! A client that knows only the protos is told what each field means.

use std::collections::BTreeSet;

use prost::Message as _;
use prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};

/// Fields of a message without a comment. `path` is where the message stands in its file, as descriptors number it.
fn silent(
    message: &DescriptorProto,
    name: &str,
    path: &[i32],
    said: &BTreeSet<&[i32]>,
) -> Vec<String> {
    const FIELD: i32 = 2;
    const NESTED: i32 = 3;
    let at = |kind: i32, index: usize| {
        let mut at = path.to_vec();
        at.extend([kind, i32::try_from(index).expect("a message has few fields")]);
        at
    };
    let fields = message.field.iter().enumerate();
    let mut silent: Vec<String> = fields
        .filter(|(index, _)| !said.contains(at(FIELD, *index).as_slice()))
        .map(|(_, field)| format!("{name}.{}", field.name()))
        .collect();
    for (index, nested) in message.nested_type.iter().enumerate() {
        let name = format!("{name}.{}", nested.name());
        silent.extend(self::silent(nested, &name, &at(NESTED, index), said));
    }
    silent
}

fn all_silent(file: &FileDescriptorProto) -> Vec<String> {
    const MESSAGE: i32 = 4;
    let locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let commented = locations.filter(|location| !location.leading_comments().trim().is_empty());
    let said: BTreeSet<&[i32]> = commented.map(|location| location.path.as_slice()).collect();
    let messages = (0..).zip(&file.message_type);
    messages
        .flat_map(|(index, message)| silent(message, message.name(), &[MESSAGE, index], &said))
        .collect()
}

#[test]
fn every_field_that_operators_see_has_a_comment() {
    let files = FileDescriptorSet::decode(lvsmesh_proto::DESCRIPTORS).expect("they were compiled");
    let public: Vec<_> = files.file.iter().filter(|file| file.package() == "lvsmesh.v1").collect();
    let fields = public.iter().flat_map(|file| &file.message_type).map(|it| it.field.len());
    assert!(fields.sum::<usize>() > 400, "the protos are not whole");
    let silent: Vec<String> = public.into_iter().flat_map(all_silent).collect();
    assert_eq!(silent, [""; 0], "say units, limits, the default, and what it means to be empty");
}
