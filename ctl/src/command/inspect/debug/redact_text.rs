//! Finds the secrets in the document, and redacts them and common secret patterns from any text.

use std::collections::BTreeSet;

use lvsmesh_core::document::Value;
use regex_lite::Regex;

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

/// Document keys that may hold a secret, as `(parent key, key)`. Every `user` key is secret too.
const SECRET_KEYS: &[(&str, &str)] = &[
    ("auth", "pass"),
    ("headers", "value"),
    ("check", "payload"),
    ("check", "reply"),
    ("check", "body"),
    ("check", "digest"),
    ("mail", "to"),
    ("mail", "from"),
];

fn is_secret_key(parent_key: &str, key: &str) -> bool {
    key == "user" || SECRET_KEYS.contains(&(parent_key, key))
}

/// Document keys that hold a URL or a URL path, as `(parent key, key)`, in addition to every `url` key.
const URL_KEYS: &[(&str, &str)] = &[("check", "path"), ("etcd", "endpoints")];

fn is_url_key(parent_key: &str, key: &str) -> bool {
    key == "url" || URL_KEYS.contains(&(parent_key, key))
}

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
        redact_tree(document, "", &mut known);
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
        for (pattern, replacement) in &self.patterns_and_replacements {
            text = pattern.replace_all(&text, *replacement).into_owned();
        }
        text
    }
}

fn redact_tree(value: &mut Value, parent_key: &str, known: &mut BTreeSet<String>) {
    match value {
        Value::Map(entries) => {
            for (key, value) in entries {
                if is_secret_key(parent_key, key) {
                    redact_value(value, known);
                } else if is_url_key(parent_key, key) {
                    redact_url(value, known);
                } else {
                    redact_tree(value, key, known);
                }
            }
        }
        Value::List(values) => {
            values.iter_mut().for_each(|value| redact_tree(value, parent_key, known));
        }
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Text(_) => {}
    }
}

fn redact_value(value: &mut Value, known: &mut BTreeSet<String>) {
    match value {
        Value::Text(text) => _ = known.insert(std::mem::replace(text, REDACTED.to_owned())),
        Value::List(values) => values.iter_mut().for_each(|value| redact_value(value, known)),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Map(_) => {}
    }
}

/// Reduces a URL to its scheme and host, or a path to the part before its query.
fn redact_url(value: &mut Value, known: &mut BTreeSet<String>) {
    match value {
        Value::Text(text) => {
            let (scheme, rest) = match text.split_once("://") {
                Some((scheme, rest)) => (format!("{scheme}://"), rest),
                None => (String::new(), text.as_str()),
            };
            let path = rest.find(if scheme.is_empty() { '?' } else { '/' });
            let (host, tail) = rest.split_at(path.unwrap_or(rest.len()));
            let (user, host) = host.rsplit_once('@').unwrap_or(("", host));
            let marker = if tail.len() > 1 { REDACTED } else { "" };
            let redacted = format!("{scheme}{host}{marker}");
            known.extend([user, tail].map(ToOwned::to_owned));
            *text = redacted;
        }
        Value::List(values) => values.iter_mut().for_each(|value| redact_url(value, known)),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Map(_) => {}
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
        (r#"(?i)\b(https?://)(?:[^/\s"'`<>@]*@)?([^/\s"'`<>?#,;)]+)[/?#][^\s"'`<>,;)]+"#, "$1$2/***"),
        (r#"(?i)\b(https?://)[^/\s"'`<>@]*@"#, "$1"),
        (
            r#"(?i)\b([a-z_-]*(?:password|passwd|passphrase|secret|token|api[_-]?key|authorization))("? *[=:] *"?)(?:(?:bearer|basic) +)?[^\s",;&]+"#,
            "$1$2***",
        ),
        (r"(?i)\b(bearer|basic) +[a-z0-9+/._~=-]{6,}", "$1 ***"),
    ]
    .into_iter()
    .filter_map(|(pattern, replacement)| Some((Regex::new(pattern).ok()?, replacement)))
    .collect()
}

#[cfg(test)]
mod tests {
    use lvsmesh_common::text::{self, Text};
    use lvsmesh_core::document::objects;

    use super::*;

    fn parse_yaml(text: &str) -> Value {
        text::yaml(&Text::decode(text.into()).unwrap()).unwrap()
    }

    #[test]
    fn all_secret_patterns_compile() {
        assert_eq!(secret_patterns().len(), 6);
    }

    #[test]
    fn every_document_key_is_classified_as_secret_or_public() {
        /// Keys that hold no secrets. Review each new key, and add it here or to `SECRET_KEYS` or `URL_KEYS`.
        const PUBLIC_KEYS: &str = "
            RealServer: address port weight upper_threshold lower_threshold forwarding tunnel
            DnsSource: name record port weight servers interval
            ConsulSource: service datacenter tags token_file verify ca_file cert_file key_file
            EtcdSource: prefix password_file verify ca_file cert_file key_file
            KubernetesSource: service namespace port token_file ca_file verify cert_file key_file
            NacosSource: service group namespace clusters password_file verify ca_file cert_file key_file interval
            Pool: name real_servers discovery check min_healthy sorry quorum hysteresis on_failure new_servers slow_start suspect
            Vip: name addresses excluded interface attach preference garp vrrp arbiters unnumbered probe routes rules routed labels failover_set directors trial keep_prefix
            AddressLabel: address label
            VipRoute: to via interface source metric table blackhole onlink
            VipRule: priority from to fwmark interface table
            Garp: repeat refresh interval
            Vrrp: vrid version advert_interval priority auth checksum coexist peers unicast_peers virtual_mac sources interface
            Auth:
            Notifications: mail webhooks
            Mail: server tls verify password_file helo timeout
            Webhook: token_file verify ca_file cert_file key_file format url_file
            Fleet: name no_quorum failback ipvs failback_delay notifications publish
            Publication: consul dns etcd services ttl
            ConsulAgent: tags token_file verify ca_file cert_file key_file
            DnsZone: zone server key_file
            Discovery: file dns http consul etcd kubernetes nacos push hold_back drain
            FileSource: path interval
            HttpSource: token_file verify ca_file cert_file key_file interval
            Ipvs: timeouts sync sysctls connections notrack ip_forward
            IpvsTimeouts: tcp tcp_fin udp
            IpvsSync: interface id group port ttl maxlen
            IpvsSysctls: profile values
            IpvsSysctl: name value
            Tunnel: kind port checksum
            Header: name value_file
            Check: kind port only through by source fwmark interval timeout retries delay_before_retry rise host verify method http2 headers status command dynamic file name record helo service
            Routed: directors unserved warm_up
            Document: fleet vips pools services
            Service: name vip addresses port protocol fwmark ports scheduler flags one_packet forwarding tunnel gateway source_nat persistence persistence_netmask persistence_prefix persistence_engine pool probe passive_check
        ";
        let parent_keys = [
            ("Auth", "auth"),
            ("Header", "headers"),
            ("Check", "check"),
            ("Mail", "mail"),
            ("EtcdSource", "etcd"),
        ];
        for object in objects() {
            let line = PUBLIC_KEYS
                .lines()
                .map(str::trim)
                .find_map(|line| line.split_once(':').filter(|(name, _)| *name == object.name));
            let public_keys: Vec<&str> =
                line.map(|(_, keys)| keys.split(' ').collect()).unwrap_or_default();
            let parent_key = parent_keys.iter().find(|(name, _)| *name == object.name);
            let parent_key = parent_key.map_or("", |(_, at)| *at);
            for key in object.names() {
                let is_redacted = is_secret_key(parent_key, key) || is_url_key(parent_key, key);
                assert!(
                    is_redacted != public_keys.contains(&key),
                    "{}.{key}: may it have a secret?",
                    object.name
                );
            }
        }
    }

    #[test]
    fn secrets_are_redacted_from_document_and_free_text() {
        let mut document = parse_yaml(
            "vips: [{name: web, vrrp: {auth: {pass: '1111'}}}]\n\
             pools:\n\
             - {name: web, check: {kind: http, path: '/up?key=abcd', headers: [{name: X-Key, value: h3ader}]}}\n\
             - {name: mail, discovery: {http: {url: 'https://ann:pa55@example.org:8443/list?t=0ken'}}}\n",
        );
        let secrets = Redactor::extract_secrets(&mut document);
        let written = format!("{document:?}");
        for secret in ["1111", "abcd", "h3ader", "ann", "pa55", "0ken"] {
            assert!(!written.contains(secret), "{secret}: {written}");
        }
        assert!(written.contains("/up***") && written.contains("https://example.org:8443***"));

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
