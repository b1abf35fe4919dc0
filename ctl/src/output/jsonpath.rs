//! Parts of an answer, picked as kubectl does: `jsonpath={.services[*].name}`.

use serde_json::Value;

use crate::failure::{Exit, Failure};

/// Text, and in braces what is to stand there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JsonPath(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Picked(Vec<Step>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Key(String),
    /// From the end if it is below 0.
    Index(i64),
    Each,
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
                None => Piece::Picked(steps(path)?),
            });
            rest = after;
        }
        if !rest.is_empty() {
            pieces.push(Piece::Text(rest.to_owned()));
        }
        match pieces.iter().any(|piece| matches!(piece, Piece::Picked(_))) {
            true => Ok(Self(pieces)),
            false => Err("it picks nothing: expected a path in braces, such as {.revision}".into()),
        }
    }

    /// What it picks from an answer that was written as JSON.
    pub(crate) fn of(&self, json: &str) -> Result<String, Failure> {
        let failed = |error| Failure::new(Exit::Failed, format!("cannot read the answer: {error}"));
        let answer: Value = serde_json::from_str(json).map_err(failed)?;
        let mut text = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Text(own) => text += own,
                Piece::Picked(steps) => {
                    let picked: Vec<String> = pick(&answer, steps).into_iter().map(shown).collect();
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

fn steps(path: &str) -> Result<Vec<Step>, String> {
    let wrong = || {
        format!(
            "invalid path `{{{path}}}`: expected keys and indexes, such as {{.services[*].name}} or {{.nodes[0].name}}; range, filters, slices and `..` are not supported"
        )
    };
    let mut steps = Vec::new();
    let mut rest = path.strip_prefix('$').unwrap_or(path);
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix('[') {
            let (place, after) = after.split_once(']').ok_or_else(wrong)?;
            steps.push(match place {
                "*" => Step::Each,
                place => Step::Index(place.parse().map_err(|_| wrong())?),
            });
            rest = after;
        } else {
            let after = rest.strip_prefix('.').ok_or_else(wrong)?;
            let (key, after) = after.split_at(after.find(['.', '[']).unwrap_or(after.len()));
            let plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
            if key.is_empty() || !key.chars().all(plain) {
                return Err(wrong());
            }
            steps.push(Step::Key(key.to_owned()));
            rest = after;
        }
    }
    if steps.is_empty() { Err(wrong()) } else { Ok(steps) }
}

/// What is not there is left out.
fn pick<'a>(answer: &'a Value, steps: &[Step]) -> Vec<&'a Value> {
    steps.iter().fold(vec![answer], |found, step| {
        found.into_iter().flat_map(|value| below(value, step)).collect()
    })
}

fn below<'a>(value: &'a Value, step: &Step) -> Vec<&'a Value> {
    match (step, value) {
        (Step::Key(key), value) => value.get(key).into_iter().collect(),
        (Step::Each, Value::Array(items)) => items.iter().collect(),
        (Step::Each, Value::Object(entries)) => entries.values().collect(),
        (Step::Index(place), Value::Array(items)) => {
            let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
            let place = if *place < 0 { length.saturating_add(*place) } else { *place };
            usize::try_from(place).ok().and_then(|place| items.get(place)).into_iter().collect()
        }
        (Step::Each | Step::Index(_), _) => vec![],
    }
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
            ("{.nodes[1]}",                             "{\"name\":\"b\"}\n"),
            ("{.nothing.there[0]}",                     "\n"),
            (r#"at {.revision}{"\n"}{.nodes[0].name}"#, "at 7\na\n"),
        ];
        for (path, expected) in cases {
            assert_eq!(picked(path), expected, "{path}");
        }
        for wrong in ["", ".revision", "{.revision", "{revision}", "{.nodes[x]}", "{.a..b}", "{}"] {
            assert!(JsonPath::read(wrong).is_err(), "{wrong}");
        }
    }
}
