//! What several sources have alike.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::document::grammar::Findings;

/// Bytes of a path (`PATH_MAX` less the terminator).
pub const FILE_PATH: RangeInclusive<usize> = 1..=4095;

/// Bytes of a name, a tag or a prefix.
const ASKED: RangeInclusive<usize> = 1..=255;

/// Bytes of a URL.
const URL: RangeInclusive<usize> = 1..=2000;

/// How often a source is asked that does not call by itself.
pub(super) const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);

pub(in crate::document) fn file_path(path: &str, file: &str, found: &mut Findings) {
    if !FILE_PATH.contains(&file.len()) {
        found.length(path, file.len(), "bytes", &FILE_PATH);
    } else if !file.starts_with('/') || file.contains('\0') {
        found.add(path.to_owned(), format!("{file:?} is not an absolute path"));
    }
}

/// `url`, `token_file` and `verify` of whoever is asked or told something over HTTP.
pub(in crate::document) fn page(
    path: &str,
    asked: &str,
    token_file: Option<&str>,
    verify: bool,
    found: &mut Findings,
) {
    let url = format!("{path}.url");
    address(&url, asked, "token_file", found);
    if let Some(file) = token_file {
        file_path(&format!("{path}.token_file"), file, found);
    }
    if !verify && !asked.starts_with("https:") {
        found.add(format!("{path}.verify"), "only valid with `https` URLs").about([url]);
    }
}

/// `user` and `password_file`: both or none.
pub(super) fn login(path: &str, name: Option<&str>, file: Option<&str>, found: &mut Findings) {
    let (user, password) = (format!("{path}.user"), format!("{path}.password_file"));
    match (name, file) {
        (None, None) => {}
        (Some(name), Some(file)) => {
            asked_for(&user, name, found);
            file_path(&password, file, found);
        }
        (Some(_), None) => {
            found.add(password, "is missing").hint("`user` requires it").about([user]);
        }
        (None, Some(_)) => {
            found.add(user, "is missing").hint("`password_file` requires it").about([password]);
        }
    }
}

/// A URL. `secrets`: the key that names a file for what does not belong into it.
pub(super) fn address(path: &str, asked: &str, secrets: &str, found: &mut Findings) {
    if !URL.contains(&asked.len()) {
        found.length(path, asked.len(), "bytes", &URL);
    } else if !is_url(asked) {
        // It may have a password.
        found.add(path.to_owned(), "invalid URL").hint(format!(
            "use `http://HOST/PATH` or `https://HOST:PORT/PATH`; put credentials in the file named by `{secrets}`"
        ));
    }
}

/// Text that goes into a question: not empty, and in one line.
pub(in crate::document) fn asked_for(path: &str, text: &str, found: &mut Findings) {
    if !ASKED.contains(&text.len()) {
        found.length(path, text.len(), "bytes", &ASKED);
    } else if text.chars().any(char::is_control) {
        found.add(path.to_owned(), format!("{text:?} contains control characters"));
    }
}

/// Whether the text is an `http` or `https` URL with a host and without a password.
#[must_use]
pub fn is_url(text: &str) -> bool {
    let Ok(url) = text.parse::<http::Uri>() else { return false };
    let named =
        url.authority().is_some_and(|at| !at.as_str().contains('@') && !at.host().is_empty());
    named && matches!(url.scheme_str(), Some("http" | "https"))
}
