//! Limits and validation shared by the discovery sources.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::document::grammar::Findings;

/// Valid path lengths in bytes (`PATH_MAX` minus the terminator).
pub(crate) const FILE_PATH: RangeInclusive<usize> = 1..=4095;

/// Valid lengths in bytes of a name, tag or prefix that is sent to a registry.
const IDENTIFIER_LEN: RangeInclusive<usize> = 1..=255;

const URL_LEN: RangeInclusive<usize> = 1..=2000;

pub(super) const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(in crate::document) fn validate_file_path(path: &str, file: &str, findings: &mut Findings) {
    if !FILE_PATH.contains(&file.len()) {
        findings.report_length(path, file.len(), "bytes", &FILE_PATH);
    } else if !file.starts_with('/') || file.contains('\0') {
        findings.add(path.to_owned(), format!("{file:?} is not an absolute path"));
    }
}

/// Validates the `url`, `token_file` and `verify` keys of an HTTP endpoint.
pub(in crate::document) fn validate_http_endpoint(
    path: &str,
    url: &str,
    token_file: Option<&str>,
    verify: bool,
    findings: &mut Findings,
) {
    let url_path = format!("{path}.url");
    validate_url(&url_path, url, "token_file", findings);
    if let Some(file) = token_file {
        validate_file_path(&format!("{path}.token_file"), file, findings);
    }
    if !verify && !url.starts_with("https:") {
        findings
            .add(format!("{path}.verify"), "only valid with `https` URLs")
            .depends_on([url_path]);
    }
}

/// Validates `user` and `password_file`, which must be set together.
pub(super) fn validate_credentials(
    path: &str,
    name: Option<&str>,
    file: Option<&str>,
    findings: &mut Findings,
) {
    let (user_path, password_path) = (format!("{path}.user"), format!("{path}.password_file"));
    match (name, file) {
        (None, None) => {}
        (Some(name), Some(file)) => {
            validate_identifier(&user_path, name, findings);
            validate_file_path(&password_path, file, findings);
        }
        (Some(_), None) => {
            findings
                .add(password_path, "is missing")
                .hint("`user` requires it")
                .depends_on([user_path]);
        }
        (None, Some(_)) => {
            findings
                .add(user_path, "is missing")
                .hint("`password_file` requires it")
                .depends_on([password_path]);
        }
    }
}

/// Validates an HTTP(S) URL. The hint suggests `credentials_key` as the place for credentials.
pub(super) fn validate_url(path: &str, url: &str, credentials_key: &str, findings: &mut Findings) {
    if !URL_LEN.contains(&url.len()) {
        findings.report_length(path, url.len(), "bytes", &URL_LEN);
    } else if !is_url(url) {
        // Do not echo the URL, because it may contain a password.
        findings.add(path.to_owned(), "invalid URL").hint(format!(
            "use `http://HOST/PATH` or `https://HOST:PORT/PATH`; put credentials in the file named by `{credentials_key}`"
        ));
    }
}

/// Validates the length of a name, tag or prefix for a registry request, and rejects control characters.
pub(super) fn validate_identifier(path: &str, text: &str, findings: &mut Findings) {
    if !IDENTIFIER_LEN.contains(&text.len()) {
        findings.report_length(path, text.len(), "bytes", &IDENTIFIER_LEN);
    } else if text.chars().any(char::is_control) {
        let is_user = path.ends_with(".user");
        let subject = if is_user { "the name".to_owned() } else { format!("{text:?}") };
        findings.add(path.to_owned(), format!("{subject} contains control characters"));
    }
}

/// Validates the Consul tags of the map at `path`.
pub(in crate::document) fn validate_tags(path: &str, tags: &[String], findings: &mut Findings) {
    let mut seen = BTreeSet::new();
    for (index, tag) in tags.iter().enumerate() {
        let path = format!("{path}.tags[{index}]");
        validate_identifier(&path, tag, findings);
        if !seen.insert(tag) {
            findings.add(path, format!("{tag:?} is listed twice"));
        }
    }
}

/// Whether the text is an `http` or `https` URL with a host and without a password.
#[must_use]
pub fn is_url(text: &str) -> bool {
    let Ok(url) = text.parse::<http::Uri>() else { return false };
    let has_plain_host = url
        .authority()
        .is_some_and(|authority| !authority.as_str().contains('@') && !authority.host().is_empty());
    has_plain_host && matches!(url.scheme_str(), Some("http" | "https"))
}
