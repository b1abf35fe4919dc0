//! The JSON Schema of the document, from the declarations of its keys. It covers names, types and ranges; `lvsctl lint`
//! checks the rest.

use lvsmesh_core::document::{DOCUMENT, Key, Kind, NO_CHECK, Object, objects};
use lvsmesh_core::model::text;
use serde_json::{Map, Value, json};

/// Renders the schema file. It uses draft 7, which editors support best.
pub(crate) fn render_schema() -> String {
    let definitions: Map<String, Value> =
        objects().skip(1).map(|object| (object.name.to_owned(), object_schema(object))).collect();
    let mut schema = object_schema(&DOCUMENT);
    schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    schema["title"] = json!("lvsmesh document");
    schema["definitions"] = definitions.into();
    format!("{schema:#}\n")
}

fn object_schema(object: &Object) -> Value {
    let keys = object.keys.iter().flat_map(|key| std::iter::once(key).chain(key.alternative));
    let properties: Map<String, Value> =
        keys.map(|key| (key.name.to_owned(), property_schema(key))).collect();
    let mut schema =
        json!({ "type": "object", "properties": properties, "additionalProperties": false });
    let required: Vec<&str> =
        object.keys.iter().filter(|key| key.required).map(|key| key.name).collect();
    if !required.is_empty() {
        schema["required"] = required.into();
    }
    schema
}

fn property_schema(key: &Key) -> Value {
    let mut sentences = vec![key.description.to_owned()];
    if let Kind::Duration(range) = key.kind {
        let [min, max] = [range.start(), range.end()].map(|limit| text::duration(*limit));
        sentences.push(format!("{min} to {max}"));
    }
    if key.default.starts_with("required") {
        sentences.push(key.default.replacen('r', "R", 1));
    } else if !key.default.is_empty() {
        sentences.push(format!("Default: {}", key.default));
    }
    let mut schema = value_schema(key.kind);
    schema["description"] = sentences.join(". ").into();
    schema
}

fn value_schema(kind: Kind) -> Value {
    match kind {
        Kind::Boolean => json!({ "type": "boolean" }),
        Kind::Integer => json!({ "type": "integer", "minimum": 0 }),
        Kind::Number(range) => {
            json!({ "type": "integer", "minimum": range.start(), "maximum": range.end() })
        }
        Kind::Range => json!({ "type": ["integer", "string"] }),
        Kind::Duration(_) => json!({ "type": "string", "pattern": "^[0-9]+(ms|s|m|h)$" }),
        Kind::Text(_) => json!({ "type": "string" }),
        Kind::Name => json!({ "type": "string", "pattern": "^[a-z0-9-]{1,63}$" }),
        Kind::SecretFile => json!({ "type": "string", "pattern": "^/" }),
        Kind::Word(words) => json!({ "enum": words.values() }),
        // Draft 7 ignores the siblings of `$ref`, such as a description.
        Kind::Map(object) => {
            json!({ "allOf": [{ "$ref": format!("#/definitions/{}", object.name) }] })
        }
        Kind::List(item) => json!({ "type": "array", "items": value_schema(*item) }),
        Kind::OneOrList(item) => {
            json!({ "anyOf": [value_schema(*item), value_schema(Kind::List(item)), { "const": NO_CHECK }] })
        }
    }
}
