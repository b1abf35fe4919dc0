//! A mutator for the project's protobuf messages, driven by their descriptors.
//!
//! Byte mutations rarely keep nested message lengths consistent, so they mostly test prost. This mutator keeps the
//! encoding valid.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use libfuzzer_sys::fuzzer_mutate;
use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document;
use lvsmesh_proto::{DESCRIPTORS, v1};
use prost::Message as _;
use prost::encoding::{decode_varint, encode_varint};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};

/// The fields of each message, by its full name.
static SCHEMA: LazyLock<BTreeMap<String, Vec<FieldDescriptorProto>>> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(DESCRIPTORS).expect("the descriptors decode").file;
    let mut left: Vec<(String, DescriptorProto)> = Vec::new();
    for file in files {
        let scope = format!(".{}", file.package());
        left.extend(file.message_type.into_iter().map(|message| (scope.clone(), message)));
    }
    let mut schema = BTreeMap::new();
    while let Some((scope, message)) = left.pop() {
        let name = format!("{scope}.{}", message.name());
        left.extend(message.nested_type.into_iter().map(|nested| (name.clone(), nested)));
        schema.insert(name, message.field);
    }
    schema
});

/// Encoded example documents, because random fields would almost never form a valid document.
static DOCUMENTS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples");
    let files = std::fs::read_dir(directory).expect("the examples can be listed");
    let mut paths: Vec<_> = files.map(|file| file.expect("it can be listed").path()).collect();
    paths.sort();
    let encode = |path| {
        let text = Text::decode(std::fs::read(path).ok()?).ok()?;
        let document = document::decode(&text::yaml(&text).ok()?).ok()?;
        Some(v1::Document::from(&document).encode_to_vec())
    };
    paths.into_iter().filter_map(encode).collect()
});

const NUMBERS: [u64; 12] =
    [0, 1, 2, 3, 4, 80, 255, 1000, 65_535, u32::MAX as u64, i64::MAX as u64, u64::MAX];
const STRINGS: [&str; 6] =
    ["", "a", "192.0.2.1", "192.0.2.1:80", "2001:db8::1", "[2001:db8::1]:80"];

#[derive(Clone)]
enum Value {
    Varint(u64),
    Bytes(Vec<u8>),
}

/// A field number and its value.
type Field = (u64, Value);

pub struct Mutator {
    random: u64,
    /// Strings from the input, with their field names. Reusing them makes references to nodes, pools and real servers
    /// resolve.
    strings: Vec<(&'static str, Vec<u8>)>,
}

impl Mutator {
    pub fn new(seed: u32) -> Self {
        Self { random: seed.into(), strings: Vec::new() }
    }

    /// Returns a pseudo-random number below `limit`.
    pub fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) as usize % limit
    }

    /// Collects the strings of a message for later mutations.
    pub fn learn(&mut self, name: &str, message: &[u8]) {
        for (number, value) in parse(message) {
            let (Some(field), Value::Bytes(bytes)) = (describe(name, number), value) else {
                continue;
            };
            match field.r#type() {
                Type::Message => self.learn(field.type_name(), &bytes),
                Type::String => self.strings.push((field.name(), bytes)),
                _ => {}
            }
        }
    }

    /// Adds, removes, duplicates or changes one field, at any depth, of a message of type `name`.
    pub fn mutate(&mut self, name: &str, message: &[u8]) -> Vec<u8> {
        let mut fields = parse(message);
        if fields.is_empty() || self.below(5) == 0 {
            let schema = &SCHEMA[name];
            if !schema.is_empty() {
                let field = &schema[self.below(schema.len())];
                fields.extend(self.generate(field, 3));
            }
            return write(&fields);
        }
        let at = self.below(fields.len());
        match (self.below(12), describe(name, fields[at].0)) {
            (0, _) | (_, None) => drop(fields.remove(at)),
            (1, _) => fields.insert(at, fields[at].clone()),
            (choice, Some(field)) => match &mut fields[at].1 {
                Value::Bytes(bytes) if field.r#type() == Type::Message => {
                    *bytes = self.mutate(field.type_name(), bytes);
                }
                Value::Bytes(bytes) if choice < 6 => {
                    let (size, most) = (bytes.len(), bytes.len() + 16);
                    bytes.resize(most, 0);
                    let size = fuzzer_mutate(bytes, size, most);
                    bytes.truncate(size);
                }
                Value::Varint(number) if choice < 4 => *number = number.wrapping_add(1),
                Value::Varint(number) if choice < 6 => *number = number.wrapping_sub(1),
                _ => drop(fields.splice(at..=at, self.generate(field, 3))),
            },
        }
        write(&fields)
    }

    /// Generates a message of type `name` with most fields set, and one field of each `oneof`.
    pub fn message(&mut self, name: &str, depth: usize) -> Vec<u8> {
        if name == ".lvsmesh.v1.Document" {
            return DOCUMENTS[self.below(DOCUMENTS.len())].clone();
        }
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for field in &SCHEMA[name] {
            groups.entry(field.oneof_index.ok_or(field.number())).or_default().push(field);
        }
        let mut fields = Vec::new();
        for group in groups.values() {
            let field = group[self.below(group.len())];
            // Skip `level`, because a random feature level would only get the message rejected.
            if field.name() != "level" && self.below(8) != 0 {
                fields.extend(self.generate(field, depth));
            }
        }
        write(&fields)
    }

    fn generate(&mut self, field: &FieldDescriptorProto, depth: usize) -> Option<Field> {
        let value = match field.r#type() {
            Type::Message => Value::Bytes(self.message(field.type_name(), depth.checked_sub(1)?)),
            Type::String => Value::Bytes(self.string(field.name())),
            Type::Bytes => Value::Bytes(vec![self.below(3) as u8; 16 * self.below(3)]),
            Type::Bool => Value::Varint(self.below(2) as u64),
            Type::Enum => Value::Varint(self.below(6) as u64),
            _ if self.below(2) == 0 => Value::Varint(self.below(5) as u64),
            _ => Value::Varint(NUMBERS[self.below(NUMBERS.len())]),
        };
        Some((field.number() as u64, value))
    }

    fn string(&mut self, field: &str) -> Vec<u8> {
        // A field such as `pool` usually refers to a `name`.
        let wanted = if self.below(3) == 0 { "name" } else { field };
        let known: Vec<usize> =
            (0..self.strings.len()).filter(|at| self.strings[*at].0 == wanted).collect();
        if known.is_empty() || self.below(4) == 0 {
            return STRINGS[self.below(STRINGS.len())].into();
        }
        let at = known[self.below(known.len())];
        self.strings[at].1.clone()
    }
}

fn describe(message: &str, number: u64) -> Option<&'static FieldDescriptorProto> {
    SCHEMA[message].iter().find(|field| field.number() as u64 == number)
}

/// Parses a message's fields, stopping at the first malformed or fixed-width field.
fn parse(mut bytes: &[u8]) -> Vec<Field> {
    let next = || {
        let (key, number) = (decode_varint(&mut bytes).ok()?, decode_varint(&mut bytes).ok()?);
        let value = match key & 7 {
            0 => Value::Varint(number),
            2 => Value::Bytes(bytes.split_off(..usize::try_from(number).ok()?)?.to_vec()),
            _ => return None,
        };
        Some((key >> 3, value))
    };
    std::iter::from_fn(next).collect()
}

fn write(fields: &[Field]) -> Vec<u8> {
    let mut out = Vec::new();
    for (number, value) in fields {
        match value {
            Value::Varint(value) => {
                encode_varint(number << 3, &mut out);
                encode_varint(*value, &mut out);
            }
            Value::Bytes(bytes) => {
                encode_varint(number << 3 | 2, &mut out);
                encode_varint(bytes.len() as u64, &mut out);
                out.extend(bytes);
            }
        }
    }
    out
}

/// Stores a mutated input in libFuzzer's buffer and returns its size; keeps the old input of `size` bytes if the new
/// one is too long.
pub fn store(new: &[u8], data: &mut [u8], size: usize, max_size: usize) -> usize {
    if new.len() > max_size {
        return size.min(max_size);
    }
    data[..new.len()].copy_from_slice(new);
    new.len()
}
