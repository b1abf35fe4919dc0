//! Parts of an answer, picked as kubectl does: `jsonpath={.services[*].name}`.

use serde_json::Value;

use crate::error::{Exit, Failure};

/// Text, and in braces what is to stand there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JsonPath(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Picked(serde_json_path::JsonPath),
}

impl JsonPath {
    /// Reads what stands behind `jsonpath=`.
    pub(crate) fn read(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('{') {
            let (path, after) =
                after.split_once('}').ok_or_else(|| format!("`{{{after}` has no closing brace"))?;
            if !before.is_empty() {
                pieces.push(Piece::Text(before.to_owned()));
            }
            pieces.push(match path.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
                Some(text) => Piece::Text(text.replace(r"\n", "\n").replace(r"\t", "\t")),
                None => Piece::Picked(query(path)?),
            });
            rest = after;
        }
        if !rest.is_empty() {
            pieces.push(Piece::Text(rest.to_owned()));
        }
        match pieces.iter().any(|piece| matches!(piece, Piece::Picked(_))) {
            true => Ok(Self(pieces)),
            false => {
                Err("it selects nothing: expected a path in braces, such as {.revision}".into())
            }
        }
    }

    /// What it picks from an answer that was written as JSON.
    pub(crate) fn of(&self, json: &str) -> Result<String, Failure> {
        let failed =
            |error| Failure::new(Exit::Failed, format!("cannot parse the response: {error}"));
        let answer: Value = serde_json::from_str(json).map_err(failed)?;
        let mut text = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Text(own) => text += own,
                Piece::Picked(path) => {
                    let picked: Vec<String> = path.query(&answer).into_iter().map(shown).collect();
                    text += &picked.join(" ");
                }
            }
        }
        if !text.ends_with('\n') {
            text.push('\n');
        }
        Ok(text)
    }
}

/// kubectl leaves out the `$` of RFC 9535.
fn query(path: &str) -> Result<serde_json_path::JsonPath, String> {
    let rest = path.strip_prefix('$').unwrap_or(path);
    let parsed = serde_json_path::JsonPath::parse(&format!("${rest}")).ok();
    parsed.filter(|_| !rest.is_empty()).ok_or_else(|| {
        format!("invalid path `{{{path}}}`: expected JSONPath such as {{.services[*].name}}; range is not supported")
    })
}

fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            value.to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_an_answer_are_picked_as_kubectl_does() {
        let json = r#"{"revision": 7, "nodes": [{"name": "a", "up": true}, {"name": "b"}]}"#;
        let picked = |path: &str| JsonPath::read(path).unwrap().of(json).unwrap();
        #[rustfmt::skip]
        let cases = [
            ("{.revision}",                             "7\n"),
            ("{$.nodes[*].name}",                       "a b\n"),
            ("{.nodes[-1].name}",                       "b\n"),
            ("{.nodes[*].up}",                          "true\n"),
            (r#"{.nodes[?(@.name=="a")].up}"#,          "true\n"),
            ("{.nodes[1]}",                             "{\"name\":\"b\"}\n"),
            ("{.nothing.there[0]}",                     "\n"),
            (r#"at {.revision}{"\n"}{.nodes[0].name}"#, "at 7\na\n"),
        ];
        for (path, expected) in cases {
            assert_eq!(picked(path), expected, "{path}");
        }
        for wrong in
            ["", ".revision", "{.revision", "{revision}", "{.nodes[x]}", "{range .nodes[*]}", "{}"]
        {
            assert!(JsonPath::read(wrong).is_err(), "{wrong}");
        }
    }
}
