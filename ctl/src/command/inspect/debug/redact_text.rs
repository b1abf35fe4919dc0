//! Finds the secrets in the document, and redacts them and common secret patterns from any text.

use std::collections::BTreeSet;

use lvsmesh_core::document::Value;
use lvsmesh_core::document::secrets::{
    PLACEHOLDER, Sensitivity, for_each_sensitive_text, redact_tree,
};
use regex::bytes::{Regex, RegexBuilder};

pub(super) const REDACTED: &str = "***";

/// Minimum length of a secret that is redacted from free text. Shorter ones reveal little and would match ordinary
/// words.
const MIN_SECRET_LEN: usize = 4;

/// Description of the redacted data, for the bundle's manifest.
pub(super) const REDACTION_NOTICE: &str = "\
VRRP passwords, values of headers, payloads and expected replies of health checks, names and addresses
of mail accounts, URL paths and queries, join tokens, keys, values after `token=`,
`password=` and the like, and the messages given for changes, drains and overrides.
No files were collected: not agent.toml, not keys, and not files that the document refers to.";

/// Redacts the secrets found in the document, and text that matches common secret patterns.
#[derive(Debug)]
pub(super) struct Redactor {
    /// Secret values from the document, longest first because one may contain another.
    known_secrets: Vec<String>,
    patterns_and_replacements: Vec<(Regex, &'static str)>,
}

impl Redactor {
    /// Redacts `document` in place, and returns a redactor that removes the same secrets from other text.
    pub(super) fn extract_secrets(document: &mut Value) -> Self {
        let mut known = BTreeSet::new();
        for_each_sensitive_text(document, |sensitivity, text| match sensitivity {
            Sensitivity::Private => _ = known.insert(std::mem::replace(text, REDACTED.to_owned())),
            Sensitivity::Secret | Sensitivity::SecretQuery | Sensitivity::SecretPath => {
                known.extend(sensitivity.secret_part(text).map(ToOwned::to_owned));
            }
        });
        redact_tree(document);
        known.retain(|text| !text.contains(PLACEHOLDER));
        known.retain(|text| text.len() >= MIN_SECRET_LEN);
        // Also match the escaped form that appears in other programs' messages.
        let quoted = known.iter().map(|text| format!("{text:?}"));
        let quoted: Vec<String> = quoted.map(|text| text[1..text.len() - 1].to_owned()).collect();
        known.extend(quoted);
        let mut known_secrets: Vec<String> = known.into_iter().collect();
        known_secrets.sort_by_key(|text| std::cmp::Reverse(text.len()));
        Self { known_secrets, patterns_and_replacements: secret_patterns() }
    }

    pub(super) fn redact(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in self.known_secrets.iter().filter(|secret| !secret.is_empty()) {
            text = redact_word(&text, secret);
        }
        let mut bytes = text.into_bytes();
        for (pattern, replacement) in &self.patterns_and_replacements {
            bytes = pattern.replace_all(&bytes, replacement.as_bytes()).into_owned();
        }
        String::from_utf8_lossy_owned(bytes)
    }
}

/// Redacts whole-word occurrences of `secret`. For example, `1111` does not match in port 11112.
fn redact_word(text: &str, secret: &str) -> String {
    let is_word = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
    let starts_with_word = is_word(secret.chars().next());
    let ends_with_word = is_word(secret.chars().next_back());
    let (mut output, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(index) = rest.find(secret) {
        let (before, found) = rest.split_at(index);
        let after = &found[secret.len()..];
        output += before;
        let is_inside_word = (starts_with_word && is_word(output.chars().next_back()))
            || (ends_with_word && is_word(after.chars().next()));
        if is_inside_word {
            // Advance by one character only, because matches may overlap.
            let next = found.chars().next().map_or(0, char::len_utf8);
            output += &found[..next];
            rest = &found[next..];
        } else {
            output += REDACTED;
            rest = after;
        }
    }
    output + rest
}

/// Returns regular expressions for common secret formats, each with its replacement.
fn secret_patterns() -> Vec<(Regex, &'static str)> {
    [
        (
            r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*PRIVATE KEY-----|$)",
            "***",
        ),
        (r"(?i)\blvsmesh-[a-z2-7]{8}-[a-z2-7]{20,}-[a-z2-7]+", "lvsmesh-***"),
        (r#"(?i)\b(https?://)(?:[^/\s"'`<>@]*@)?([^/\s"'`<>?#,;)]+)[/?#](?:\(secret[-0-9]*\)|[^\s"'`<>,;)]+)"#, "$1$2/***"),
        (r#"(?i)\b(https?://)[^/\s"'`<>@]*@"#, "$1"),
        (
            r#"(?i)\b([a-z_-]*(?:password|passwd|passphrase|secret|token|api[_-]?key|authorization))("? *[=:] *"?)(?:(?:bearer|basic) +)?[^\s",;&]+"#,
            "$1$2***",
        ),
        (r"(?i)\b(bearer|basic) +[a-z0-9+/._~=-]{6,}", "$1 ***"),
    ]
    .into_iter()
    .filter_map(|(pattern, replacement)| {
        Some((RegexBuilder::new(pattern).unicode(false).build().ok()?, replacement))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use lvsmesh_common::text::{self, Text};

    use super::*;

    fn parse_yaml(text: &str) -> Value {
        text::yaml(&Text::decode(text.into()).unwrap()).unwrap()
    }

    #[test]
    fn all_secret_patterns_compile() {
        assert_eq!(secret_patterns().len(), 6);
    }

    #[test]
    fn secrets_are_redacted_from_document_and_free_text() {
        let mut document = parse_yaml(
            "vips: [{name: web, vrrp: {auth: {pass: '1111'}}}]\n\
             pools:\n\
             - {name: web, check: {kind: http, path: '/up?key=abcd', headers: [{name: X-Key, value: h3ader}]}}\n\
             - {name: mail, discovery: {http: {url: 'https://example.org:8443/list?t=0ken'}}}\n",
        );
        let secrets = Redactor::extract_secrets(&mut document);
        let written = format!("{document:?}");
        for secret in ["1111", "abcd", "h3ader", "0ken"] {
            assert!(!written.contains(secret), "{secret}: {written}");
        }
        assert!(
            written.contains("/up?(secret)")
                && written.contains("https://example.org:8443/(secret)")
        );

        #[rustfmt::skip]
        let cases = [
            ("pass 1111 on port 11112 of rs-1",              "pass *** on port 11112 of rs-1"),
            ("GET https://a:b@example.net/x/y?z=1: 500",     "GET https://example.net/*** 500"),
            ("http://192.0.2.1:8500 is unreachable",        "http://192.0.2.1:8500 is unreachable"),
            ("join lvsmesh-aqcd2mzw-fvpgjx3hqtsk5iwyo2ubn7r4ce-6zgxk3tqvw2hdn5yprb7ecms4ajulfoi", "join lvsmesh-***"),
            ("Authorization: Bearer abc.def",                "Authorization: ***"),
            ("run with --password=hunter2 now",              "run with --password=*** now"),
            ("-----BEGIN PRIVATE KEY-----\nMIG\n-----END PRIVATE KEY-----\nx", "***\nx"),
            ("node lvs-1 of lvsmesh is well",                "node lvs-1 of lvsmesh is well"),
        ];
        for (text, expected) in cases {
            assert_eq!(secrets.redact(text), expected);
        }
    }
}
