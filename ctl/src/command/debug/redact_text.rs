//! What must not leave the fleet: it is found in the document and in what people wrote, and taken out of every text.

use std::collections::BTreeSet;

use lvsmesh_core::document::Value;
use regex_lite::Regex;

/// Stands in the place of a secret.
pub(super) const GONE: &str = "***";

/// Whatever is shorter tells nothing, and would take words out of every line.
const SHORTEST: usize = 4;

/// What is told of it, for whoever attaches the bundle somewhere.
pub(super) const LEFT_OUT: &str = "\
VRRP passwords, values of headers, payloads and expected replies of health checks, names and addresses
of mail accounts, URL paths and queries, join tokens, keys, values after `token=`,
`password=` and the like, and the messages given for changes, drains and overrides.
No files were collected: not agent.toml, not keys, and not files that the document refers to.";

/// Keys of the document that may have a secret, below the key that their object stands at; beside each `user`.
const HIDDEN: &[(&str, &str)] = &[
    ("auth", "pass"),
    ("headers", "value"),
    ("check", "payload"),
    ("check", "reply"),
    ("check", "body"),
    ("check", "digest"),
    ("mail", "to"),
    ("mail", "from"),
];

fn is_hidden(at: &str, key: &str) -> bool {
    key == "user" || HIDDEN.contains(&(at, key))
}

/// Keys that have a URL, or what stands behind its host; beside each `url`.
const URLS: &[(&str, &str)] = &[("check", "path"), ("etcd", "endpoints")];

fn has_url(at: &str, key: &str) -> bool {
    key == "url" || URLS.contains(&(at, key))
}

/// What is known to be secret, and how secrets look that nobody knows.
#[derive(Debug)]
pub(super) struct Secrets {
    /// The longest first: one may be part of another.
    known: Vec<String>,
    forms: Vec<(Regex, &'static str)>,
}

impl Secrets {
    /// Takes the secrets out of the document. What people wrote is known by the rest.
    pub(super) fn take(document: &mut Value) -> Self {
        let mut known = BTreeSet::new();
        hide(document, "", &mut known);
        known.retain(|text| text.len() >= SHORTEST);
        // As other programs' messages quote it.
        let quoted = known.iter().map(|text| format!("{text:?}"));
        let quoted: Vec<String> = quoted.map(|text| text[1..text.len() - 1].to_owned()).collect();
        known.extend(quoted);
        let mut known: Vec<String> = known.into_iter().collect();
        known.sort_by_key(|text| std::cmp::Reverse(text.len()));
        Self { known, forms: forms() }
    }

    /// The text without them.
    pub(super) fn out_of(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in self.known.iter().filter(|secret| !secret.is_empty()) {
            text = without(&text, secret);
        }
        for (form, instead) in &self.forms {
            text = form.replace_all(&text, *instead).into_owned();
        }
        text
    }
}

fn hide(value: &mut Value, at: &str, known: &mut BTreeSet<String>) {
    match value {
        Value::Map(entries) => {
            for (key, value) in entries {
                if is_hidden(at, key) {
                    take(value, known);
                } else if has_url(at, key) {
                    cut(value, known);
                } else {
                    hide(value, key, known);
                }
            }
        }
        Value::List(values) => values.iter_mut().for_each(|value| hide(value, at, known)),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Text(_) => {}
    }
}

fn take(value: &mut Value, known: &mut BTreeSet<String>) {
    match value {
        Value::Text(text) => _ = known.insert(std::mem::replace(text, GONE.to_owned())),
        Value::List(values) => values.iter_mut().for_each(|value| take(value, known)),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Map(_) => {}
    }
}

/// Keeps scheme and host of a URL, or a path without its query.
fn cut(value: &mut Value, known: &mut BTreeSet<String>) {
    match value {
        Value::Text(text) => {
            let (scheme, rest) = match text.split_once("://") {
                Some((scheme, rest)) => (format!("{scheme}://"), rest),
                None => (String::new(), text.as_str()),
            };
            let path = rest.find(if scheme.is_empty() { '?' } else { '/' });
            let (host, behind) = rest.split_at(path.unwrap_or(rest.len()));
            let (user, host) = host.rsplit_once('@').unwrap_or(("", host));
            let told = if behind.len() > 1 { GONE } else { "" };
            let shown = format!("{scheme}{host}{told}");
            known.extend([user, behind].map(ToOwned::to_owned));
            *text = shown;
        }
        Value::List(values) => values.iter_mut().for_each(|value| cut(value, known)),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Map(_) => {}
    }
}

/// Whole words alone: `1111` is no part of port 11112.
fn without(text: &str, secret: &str) -> String {
    let is_word = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
    let begins = is_word(secret.chars().next());
    let ends = is_word(secret.chars().next_back());
    let (mut left, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.find(secret) {
        let (before, found) = rest.split_at(at);
        let after = &found[secret.len()..];
        left += before;
        let inside = (begins && is_word(left.chars().next_back()))
            || (ends && is_word(after.chars().next()));
        if inside {
            // On behind its first character: it may begin again within itself.
            let next = found.chars().next().map_or(0, char::len_utf8);
            left += &found[..next];
            rest = &found[next..];
        } else {
            left += GONE;
            rest = after;
        }
    }
    left + rest
}

/// How secrets look, and what is left of them.
fn forms() -> Vec<(Regex, &'static str)> {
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
    .filter_map(|(form, instead)| Some((Regex::new(form).ok()?, instead)))
    .collect()
}

#[cfg(test)]
mod tests {
    use lvsmesh_common::text::{self, Text};
    use lvsmesh_core::document::objects;

    use super::*;

    fn tree(text: &str) -> Value {
        text::yaml(&Text::decode(text.into()).unwrap()).unwrap()
    }

    #[test]
    fn every_form_can_be_used() {
        assert_eq!(forms().len(), 6);
    }

    #[test]
    fn each_key_of_the_document_is_known_to_have_secrets_or_none() {
        /// Keys with text that tells nothing to strangers. A new key needs a line here or above, and thought.
        const SHOWN: &str = "
            RealServer: address port weight upper_threshold lower_threshold forwarding tunnel
            DnsSource: name record port weight servers interval
            ConsulSource: service datacenter tags token_file verify ca_file cert_file key_file
            EtcdSource: prefix password_file verify ca_file cert_file key_file
            KubernetesSource: service namespace port token_file ca_file verify cert_file key_file
            NacosSource: service group namespace clusters password_file verify ca_file cert_file key_file interval
            Pool: name real_servers discovery check min_healthy sorry quorum hysteresis on_failure new_servers slow_start
            Vip: name addresses excluded interface attach preference garp vrrp arbiters unnumbered probe routes rules routed
            VipRoute: to via interface source metric table blackhole
            VipRule: priority from to fwmark interface table
            Garp: repeat refresh interval
            Vrrp: vrid version advert_interval priority auth checksum coexist peers unicast_peers virtual_mac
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
            Ipvs: timeouts sync sysctls connections
            IpvsTimeouts: tcp tcp_fin udp
            IpvsSync: interface id group port ttl maxlen
            IpvsSysctls: profile values
            IpvsSysctl: name value
            Tunnel: kind port checksum
            Header: name value_file
            Check: kind port only through by source fwmark interval timeout retries delay_before_retry rise host verify method http2 headers status command dynamic file name record helo service
            Routed: directors unserved warm_up
            Document: fleet vips pools services
            Service: name vip addresses port protocol fwmark ports scheduler flags one_packet forwarding tunnel gateway persistence persistence_netmask persistence_prefix persistence_engine pool probe passive_check
        ";
        let places = [
            ("Auth", "auth"),
            ("Header", "headers"),
            ("Check", "check"),
            ("Mail", "mail"),
            ("EtcdSource", "etcd"),
        ];
        for object in objects() {
            let line = SHOWN
                .lines()
                .map(str::trim)
                .find_map(|line| line.split_once(':').filter(|(name, _)| *name == object.name));
            let shown: Vec<&str> =
                line.map(|(_, keys)| keys.split(' ').collect()).unwrap_or_default();
            let place = places.iter().find(|(name, _)| *name == object.name);
            let place = place.map_or("", |(_, at)| *at);
            for key in object.names() {
                let hidden = is_hidden(place, key) || has_url(place, key);
                assert!(
                    hidden != shown.contains(&key),
                    "{}.{key}: may it have a secret?",
                    object.name
                );
            }
        }
    }

    #[test]
    fn secrets_are_found_wherever_they_were_written() {
        let mut document = tree(
            "vips: [{name: web, vrrp: {auth: {pass: '1111'}}}]\n\
             pools:\n\
             - {name: web, check: {kind: http, path: '/up?key=abcd', headers: [{name: X-Key, value: h3ader}]}}\n\
             - {name: mail, discovery: {http: {url: 'https://ann:pa55@example.org:8443/list?t=0ken'}}}\n",
        );
        let secrets = Secrets::take(&mut document);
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
            assert_eq!(secrets.out_of(text), expected);
        }
    }
}
