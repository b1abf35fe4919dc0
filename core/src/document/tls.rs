//! `ca_file`, `cert_file` and `key_file`, of everything that uses HTTPS.

use super::discovery::file_path;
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

pub(super) fn rules(path: &str, tls: &TlsFiles, https: bool, verify: bool, found: &mut Findings) {
    let at = |key: &str| format!("{path}.{key}");
    for (key, file) in tls.files() {
        file_path(&at(key), file, found);
        if !https {
            found.add(at(key), "only valid with `https` URLs");
        } else if key == "ca_file" && !verify {
            found.add(at(key), "has no effect with `verify: false`").about([at("verify")]);
        }
    }
    let (missing, given) = match (&tls.cert_file, &tls.key_file) {
        (Some(_), None) => ("key_file", "cert_file"),
        (None, Some(_)) => ("cert_file", "key_file"),
        (Some(_), Some(_)) | (None, None) => return,
    };
    let hint = "a client certificate needs `cert_file` and `key_file`";
    found.add(at(missing), "is missing").hint(hint).about([at(given)]);
}

/// For the end of a line that describes their owner.
pub(super) fn told(tls: &TlsFiles) -> String {
    let words = |(key, file): (&str, &str)| match key {
        "ca_file" => format!(" trusting {file}"),
        _ => format!(" with {key} {file}"),
    };
    tls.files().map(words).collect()
}
