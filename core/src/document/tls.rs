//! The `ca_file`, `cert_file` and `key_file` keys of every HTTPS client.

use super::discovery::validate_file_path;
use super::grammar::{Findings, Map, Value, string};
use crate::model::TlsFiles;

pub(super) fn read(map: &mut Map<'_, '_>) -> TlsFiles {
    TlsFiles {
        ca_file: map.optional("ca_file", string),
        cert_file: map.optional("cert_file", string),
        key_file: map.optional("key_file", string),
    }
}

pub(super) fn write(tls: &TlsFiles) -> [Option<Value>; 3] {
    [&tls.ca_file, &tls.cert_file, &tls.key_file].map(|file| file.as_deref().map(Into::into))
}

pub(super) fn validate(
    path: &str,
    tls: &TlsFiles,
    https: bool,
    verify: bool,
    findings: &mut Findings,
) {
    let key_path = |key: &str| format!("{path}.{key}");
    for (key, file) in tls.files() {
        validate_file_path(&key_path(key), file, findings);
        if !https {
            findings.add(key_path(key), "only valid with `https` URLs");
        } else if key == "ca_file" && !verify {
            findings
                .add(key_path(key), "has no effect with `verify: false`")
                .depends_on([key_path("verify")]);
        }
    }
    let (missing, present) = match (&tls.cert_file, &tls.key_file) {
        (Some(_), None) => ("key_file", "cert_file"),
        (None, Some(_)) => ("cert_file", "key_file"),
        (Some(_), Some(_)) | (None, None) => return,
    };
    let hint = "a client certificate needs `cert_file` and `key_file`";
    findings.add(key_path(missing), "is missing").hint(hint).depends_on([key_path(present)]);
}

/// Formats the TLS settings as a suffix for the one-line description of an endpoint.
pub(super) fn describe(tls: &TlsFiles, verify: bool) -> String {
    let describe_file = |(key, file): (&str, &str)| match key {
        "ca_file" => format!(" trusting {file}"),
        _ => format!(" with {key} {file}"),
    };
    let files: String = tls.files().map(describe_file).collect();
    files + if verify { "" } else { " unverified" }
}
