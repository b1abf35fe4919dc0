//! Certificates for HTTPS connections to discovery sources, registries and webhooks.

/// PEM files on the directors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CAs to trust; `None`: the machine's.
    pub ca_file: Option<String>,
    /// A client certificate, with its chain.
    pub cert_file: Option<String>,
    /// Its private key.
    pub key_file: Option<String>,
}

impl TlsFiles {
    /// Each file that is named, with its key in the document.
    pub fn files(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let Self { ca_file, cert_file, key_file } = self;
        let all = [("ca_file", ca_file), ("cert_file", cert_file), ("key_file", key_file)];
        all.into_iter().filter_map(|(key, file)| Some((key, file.as_deref()?)))
    }
}
