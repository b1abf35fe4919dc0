//! Certificates for HTTPS connections to discovery sources, registries and webhooks.

/// Paths of PEM files on the directors, for a private CA and a client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CAs to trust; `None` uses the system's.
    pub ca_file: Option<String>,
    /// A client certificate, with its chain.
    pub cert_file: Option<String>,
    /// The client certificate's private key.
    pub key_file: Option<String>,
}

impl TlsFiles {
    /// Returns the document key and path of each configured file.
    pub fn files(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let Self { ca_file, cert_file, key_file } = self;
        let all = [("ca_file", ca_file), ("cert_file", cert_file), ("key_file", key_file)];
        all.into_iter().filter_map(|(key, file)| Some((key, file.as_deref()?)))
    }
}
