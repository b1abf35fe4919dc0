//! Checks that every field of the public API has a comment.

use std::collections::BTreeSet;

use prost::Message as _;
use prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};

/// Returns the fields of `message` that have no comment. `path` is the message's `SourceCodeInfo` path in its file.
fn undocumented_fields(
    message: &DescriptorProto,
    name: &str,
    path: &[i32],
    documented_paths: &BTreeSet<&[i32]>,
) -> Vec<String> {
    const FIELD_TAG: i32 = 2;
    const NESTED_TYPE_TAG: i32 = 3;
    let child_path = |tag: i32, index: usize| {
        let mut child_path = path.to_vec();
        child_path.extend([tag, i32::try_from(index).expect("a message has few fields")]);
        child_path
    };
    let fields = message.field.iter().enumerate();
    let mut undocumented: Vec<String> = fields
        .filter(|(index, _)| !documented_paths.contains(child_path(FIELD_TAG, *index).as_slice()))
        .map(|(_, field)| format!("{name}.{}", field.name()))
        .collect();
    for (index, nested) in message.nested_type.iter().enumerate() {
        // The compiler generates the entry type of a map, which therefore has no comments.
        if nested.options.as_ref().is_some_and(|options| options.map_entry()) {
            continue;
        }
        let name = format!("{name}.{}", nested.name());
        undocumented.extend(undocumented_fields(
            nested,
            &name,
            &child_path(NESTED_TYPE_TAG, index),
            documented_paths,
        ));
    }
    undocumented
}

fn undocumented_fields_in_file(file: &FileDescriptorProto) -> Vec<String> {
    const MESSAGE_TYPE_TAG: i32 = 4;
    let locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let commented = locations.filter(|location| !location.leading_comments().trim().is_empty());
    let documented_paths: BTreeSet<&[i32]> =
        commented.map(|location| location.path.as_slice()).collect();
    let messages = (0..).zip(&file.message_type);
    messages
        .flat_map(|(index, message)| {
            undocumented_fields(
                message,
                message.name(),
                &[MESSAGE_TYPE_TAG, index],
                &documented_paths,
            )
        })
        .collect()
}

#[test]
fn every_public_field_has_a_comment() {
    let files = FileDescriptorSet::decode(lvsmesh_proto::DESCRIPTORS).expect("they were compiled");
    let public: Vec<_> = files.file.iter().filter(|file| file.package() == "lvsmesh.v1").collect();
    let fields = public.iter().flat_map(|file| &file.message_type).map(|it| it.field.len());
    assert!(fields.sum::<usize>() > 400, "the protos are not whole");
    let undocumented: Vec<String> =
        public.into_iter().flat_map(undocumented_fields_in_file).collect();
    assert_eq!(
        undocumented, [""; 0],
        "say units, limits, the default, and what it means to be empty"
    );
}
