//! kubectl-style JSONPath output, such as `jsonpath={.services[*].name}`.

use serde_json::Value;

use crate::error::Failure;

/// A template of literal text and JSONPath queries in braces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JsonPath(Vec<Segment>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Segment {
    Text(String),
    Query(serde_json_path::JsonPath),
}

impl JsonPath {
    /// Parses the template that follows `jsonpath=`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut segments = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('{') {
            let (path, after) =
                after.split_once('}').ok_or_else(|| format!("`{{{after}` has no closing brace"))?;
            if !before.is_empty() {
                segments.push(Segment::Text(before.to_owned()));
            }
            segments.push(match path.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
                Some(text) => Segment::Text(text.replace(r"\n", "\n").replace(r"\t", "\t")),
                None => Segment::Query(parse_query(path)?),
            });
            rest = after;
        }
        if !rest.is_empty() {
            segments.push(Segment::Text(rest.to_owned()));
        }
        match segments.iter().any(|segment| matches!(segment, Segment::Query(_))) {
            true => Ok(Self(segments)),
            false => {
                Err("it selects nothing: expected a path in braces, such as {.revision}".into())
            }
        }
    }

    /// Evaluates the template against a JSON text.
    pub(crate) fn evaluate(&self, json: &str) -> Result<String, Failure> {
        let parse_error = |error| Failure::failed(format!("cannot parse the response: {error}"));
        let root: Value = serde_json::from_str(json).map_err(parse_error)?;
        let mut text = String::new();
        for segment in &self.0 {
            match segment {
                Segment::Text(literal) => text += literal,
                Segment::Query(path) => {
                    let matches: Vec<String> =
                        path.query(&root).into_iter().map(format_value).collect();
                    text += &matches.join(" ");
                }
            }
        }
        if !text.ends_with('\n') {
            text.push('\n');
        }
        Ok(text)
    }
}

/// Parses an RFC 9535 query. The leading `$` is optional, as in kubectl.
fn parse_query(path: &str) -> Result<serde_json_path::JsonPath, String> {
    let rest = path.trim_prefix('$');
    let parsed = serde_json_path::JsonPath::parse(&format!("${rest}")).ok();
    parsed.filter(|_| !rest.is_empty()).ok_or_else(|| {
        format!("invalid path `{{{path}}}`: expected JSONPath such as {{.services[*].name}}; range is not supported")
    })
}

fn format_value(value: &Value) -> String {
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
    fn jsonpath_selects_fields_like_kubectl() {
        let json = r#"{"revision": 7, "nodes": [{"name": "a", "up": true}, {"name": "b"}]}"#;
        let select = |path: &str| JsonPath::parse(path).unwrap().evaluate(json).unwrap();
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
            assert_eq!(select(path), expected, "{path}");
        }
        for invalid in
            ["", ".revision", "{.revision", "{revision}", "{.nodes[x]}", "{range .nodes[*]}", "{}"]
        {
            assert!(JsonPath::parse(invalid).is_err(), "{invalid}");
        }
    }
}
