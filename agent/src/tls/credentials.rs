//! Mutual TLS credentials.
//!
//! Builds this process's rustls server and client configurations from the PEM files named in `agent.toml`, and rebuilds
//! them when the files change.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use lvsmesh_common::tls::{crypto_provider, member_client_config, server_config};
use lvsmesh_core::doctor::Finding;
use lvsmesh_core::pki::join_tokens::JoinTokens;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::certificate_info::CertificateInfo;
use super::expiry::Expiry;
use super::member_verifier::{MemberKeys, MemberVerifier};
pub(crate) use super::peer_identity::SERVER_NAME;
use super::peer_identity::{Peer, PeerError, PeerKind, San, subject_alt_names};
use crate::config::TlsFiles;

/// The ALPN protocol ID of HTTP/2, which gRPC requires.
pub(crate) const ALPN: &[u8] = b"h2";

/// Why the TLS files named in `agent.toml` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read tls.{key} {}", path.display())]
    Read {
        /// The file's key under `tls` in `agent.toml`.
        key: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("tls.cert {} contains no PEM certificate", path.display())]
    Empty { path: PathBuf },
    /// The certificate contains no valid identity.
    #[error("tls.cert {} is not a valid node certificate", path.display())]
    Peer {
        path: PathBuf,
        #[source]
        source: PeerError,
    },
    /// The certificate belongs to another node or to an operator.
    #[error("tls.cert {} belongs to {found}, but agent.toml names this node `{name}`", path.display())]
    OtherName { path: PathBuf, found: Peer, name: String },
    #[error("tls.cert {} is for fleet `{found}`, but this node is in fleet `{fleet}`", path.display())]
    OtherFleet { path: PathBuf, found: String, fleet: String },
    #[error("tls.cert {} lacks the DNS name `{SERVER_NAME}`, which other agents verify", path.display())]
    ServerName { path: PathBuf },
    #[error("tls.cert {} is not valid as a server certificate: its extended key usage lacks `serverAuth`", path.display())]
    Purpose { path: PathBuf },
    #[error("tls.ca, tls.cert and tls.key do not match: {reason}")]
    Unusable {
        /// The error message from rustls.
        reason: String,
    },
}

/// A node's certificate, private key and trusted CAs. Clones share them, so a reload affects all clones.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// This node's identity, from its certificate.
    pub own: Peer,
    files: TlsFiles,
    ca_kind: CaKind,
    member_keys: MemberKeys,
    loaded_tls: watch::Sender<Arc<LoadedTls>>,
}

/// The kind of CA that issues the certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CaKind {
    /// An external CA. The administrator names the files in `agent.toml`.
    External,
    /// The built-in CA. Clients without a certificate may connect to request one.
    BuiltIn,
}

/// TLS configurations and metadata built from the files.
#[derive(Debug)]
struct LoadedTls {
    /// Digest of the files' contents, to detect changes.
    digest: [u8; 32],
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    expiry: Expiry,
    certificate_info: Arc<CertificateInfo>,
    /// Whether the certificate's extended key usage allows server authentication.
    allows_server_auth: bool,
}

impl Credentials {
    /// Loads credentials from an external CA, and rejects files with which no connection could succeed. An expired
    /// certificate is accepted: peers will reject it, but the lease and the IPVS table do not depend on it.
    ///
    /// # Errors
    ///
    /// If a file cannot be read, the files do not match, or the certificate does not belong to node `name`.
    pub fn load(files: &TlsFiles, name: &str) -> Result<Self, TlsError> {
        Self::load_for_ca_kind(CaKind::External, files, name)
    }

    /// Like [`Self::load`], for files issued by the built-in CA. Client certificates are optional, and each request is
    /// authorized later.
    ///
    /// # Errors
    ///
    /// As [`Self::load`].
    pub(crate) fn load_issued_by_built_in_ca(
        files: &TlsFiles,
        name: &str,
    ) -> Result<Self, TlsError> {
        Self::load_for_ca_kind(CaKind::BuiltIn, files, name)
    }

    fn load_for_ca_kind(ca_kind: CaKind, files: &TlsFiles, name: &str) -> Result<Self, TlsError> {
        let member_keys = MemberKeys::default();
        let (own, loaded) =
            PemContents::read(files)?.validate_and_load(files, name, ca_kind, &member_keys)?;
        let loaded_tls = watch::Sender::new(Arc::new(loaded));
        Ok(Self { own, files: files.clone(), ca_kind, member_keys, loaded_tls })
    }

    /// Sets the keys of the current members, whose certificates are accepted regardless of the wall clock. Only a fleet
    /// with the built-in CA records keys.
    pub(crate) fn set_member_keys(&self, join_tokens: &JoinTokens) {
        self.member_keys.replace(join_tokens.keys().map(|(_, key)| *key).collect());
    }

    /// Reloads the files and returns whether they changed. Only new connections use the new credentials.
    ///
    /// # Errors
    ///
    /// As [`Self::load`], or if the certificate belongs to another fleet. The previous credentials then stay in use.
    pub fn renew(&self) -> Result<bool, TlsError> {
        let contents = PemContents::read(&self.files)?;
        if contents.digest() == self.loaded_tls.borrow().digest {
            return Ok(false);
        }
        let Self { files, ca_kind, member_keys, .. } = self;
        let (own, loaded) =
            contents.validate_and_load(files, &self.own.name, *ca_kind, member_keys)?;
        if own.fleet != self.own.fleet {
            let (path, fleet) = (self.files.cert.clone(), self.own.fleet.clone());
            return Err(TlsError::OtherFleet { path, found: own.fleet, fleet });
        }
        self.loaded_tls.send_replace(Arc::new(loaded));
        Ok(true)
    }

    /// Checks that the certificate belongs to `fleet`.
    ///
    /// # Errors
    ///
    /// If it belongs to another fleet.
    pub(crate) fn check_fleet(&self, fleet: &str) -> Result<(), TlsError> {
        match self.own.fleet == fleet {
            true => Ok(()),
            false => Err(TlsError::OtherFleet {
                path: self.files.cert.clone(),
                found: self.own.fleet.clone(),
                fleet: fleet.to_owned(),
            }),
        }
    }

    /// Checks that the certificate allows server authentication, without which other agents cannot connect to this one.
    ///
    /// # Errors
    ///
    /// If the certificate is valid only for clients.
    pub(crate) fn check_purpose(&self) -> Result<(), TlsError> {
        match self.loaded_tls.borrow().allows_server_auth {
            true => Ok(()),
            false => Err(TlsError::Purpose { path: self.files.cert.clone() }),
        }
    }

    /// Returns the expiry of the certificate that expires first.
    #[must_use]
    pub fn expiry(&self) -> Expiry {
        self.loaded_tls.borrow().expiry
    }

    /// Returns a summary of the certificate and the trusted CAs.
    #[must_use]
    pub(crate) fn certificate_info(&self) -> Arc<CertificateInfo> {
        Arc::clone(&self.loaded_tls.borrow().certificate_info)
    }

    /// Returns a doctor finding if a certificate expires soon, has expired or is not valid yet.
    #[must_use]
    pub fn finding(&self, now: SystemTime) -> Option<Finding> {
        self.expiry().finding(now, self.ca_kind == CaKind::BuiltIn)
    }

    /// Returns [`Self::finding`] as one line of text.
    #[must_use]
    pub fn warning(&self, now: SystemTime) -> Option<String> {
        self.finding(now).map(|finding| finding.to_string())
    }

    /// Returns the current configuration for incoming connections. Client certificates must be signed by the fleet's
    /// CA.
    pub(crate) fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.loaded_tls.borrow().server)
    }

    /// Returns the current configuration for outgoing connections.
    pub(crate) fn client_config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.loaded_tls.borrow().client)
    }
}

/// Raw contents of the three PEM files.
struct PemContents {
    ca: Vec<u8>,
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl PemContents {
    fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let read = |key, path: &PathBuf| {
            std::fs::read(path).map_err(|source| TlsError::Read { key, path: path.clone(), source })
        };
        Ok(Self {
            ca: read("ca", &files.ca)?,
            cert: read("cert", &files.cert)?,
            key: read("key", &files.key)?,
        })
    }

    fn digest(&self) -> [u8; 32] {
        let digests = [&self.ca, &self.cert, &self.key].map(Sha256::digest);
        Sha256::digest(digests.concat()).into()
    }

    fn validate_and_load(
        &self,
        files: &TlsFiles,
        name: &str,
        ca_kind: CaKind,
        members: &MemberKeys,
    ) -> Result<(Peer, LoadedTls), TlsError> {
        let own = parse_own_identity(&self.cert, name, &files.cert)?;
        let unusable = |reason: String| TlsError::Unusable { reason: explain_tls_error(reason) };
        let rustls_error = |error: rustls::Error| unusable(error.to_string());
        let authorities = parse_certificates(&self.ca).map_err(unusable)?;
        let chain = parse_certificates(&self.cert).map_err(unusable)?;
        let key = PrivateKeyDer::from_pem_slice(&self.key)
            .map_err(|error| unusable(format!("tls.key contains no private key: {error}")))?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        let roots = Arc::new(roots);

        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), crypto_provider());
        let verifier = match ca_kind {
            CaKind::External => verifier,
            CaKind::BuiltIn => verifier.allow_unauthenticated(),
        };
        let verifier = verifier
            .build()
            .map_err(|error| unusable(format!("tls.ca contains no CA certificate: {error}")))?;
        let verifier = MemberVerifier { inner: verifier, members: members.clone() };
        let mut server = server_config()
            .with_client_cert_verifier(Arc::new(verifier))
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(rustls_error)?;
        server.alpn_protocols = vec![ALPN.to_vec(), b"http/1.1".to_vec()];
        let inner: Arc<dyn ServerCertVerifier> =
            WebPkiServerVerifier::builder_with_provider(roots, crypto_provider())
                .build()
                .map_err(|error| unusable(format!("tls.ca contains no CA certificate: {error}")))?;
        let verifier = MemberVerifier { inner, members: members.clone() };
        let mut client = member_client_config()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(chain.clone(), key)
            .map_err(rustls_error)?;
        client.alpn_protocols = vec![ALPN.to_vec()];
        let loaded = LoadedTls {
            digest: self.digest(),
            server: Arc::new(server),
            client: Arc::new(client),
            expiry: Expiry::earliest(&chain, &authorities),
            certificate_info: Arc::new(CertificateInfo::from_der(&chain, &authorities)),
            allows_server_auth: chain.first().is_none_or(|leaf| allows_server_auth(leaf)),
        };
        Ok((own, loaded))
    }
}

fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    parsed.map_err(|error| error.to_string())
}

/// Replaces a cryptic rustls error message with an actionable one.
fn explain_tls_error(reason: String) -> String {
    if reason.contains("UnsupportedCertVersion") {
        return "a certificate is X.509 version 1; issue it as version 3, with extensions".into();
    }
    reason
}

/// Whether the certificate allows server authentication (RFC 5280, 4.2.1.12). A certificate without an extended key
/// usage allows every purpose.
fn allows_server_auth(der: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return true };
    let usage = certificate.extended_key_usage().ok().flatten();
    usage.is_none_or(|usage| usage.value.any || usage.value.server_auth)
}

fn parse_own_identity(cert: &[u8], name: &str, path: &Path) -> Result<Peer, TlsError> {
    let pem = Pem::iter_from_buffer(cert)
        .filter_map(Result::ok)
        .find(|pem| pem.label == "CERTIFICATE")
        .ok_or_else(|| TlsError::Empty { path: path.to_owned() })?;
    let peer_error = |source| TlsError::Peer { path: path.to_owned(), source };
    let own = Peer::from_der(&pem.contents).map_err(peer_error)?;
    if own.kind != PeerKind::Node || own.name != name {
        return Err(TlsError::OtherName {
            path: path.to_owned(),
            found: own,
            name: name.to_owned(),
        });
    }
    let has_server_name = subject_alt_names(&pem.contents)
        .map_err(peer_error)?
        .iter()
        .any(|name| matches!(name, San::Dns(dns) if dns == SERVER_NAME));
    match has_server_name {
        true => Ok(own),
        false => Err(TlsError::ServerName { path: path.to_owned() }),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rcgen::string::Ia5String;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
    use tempfile::TempDir;

    use super::*;

    /// A test CA in a temporary directory.
    pub(crate) struct TestCa {
        dir: TempDir,
        issuer: Issuer<'static, KeyPair>,
    }

    impl TestCa {
        pub(crate) fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap();
            std::fs::write(dir.path().join("ca.pem"), certificate.pem()).unwrap();
            Self { dir, issuer: Issuer::new(params, key) }
        }

        pub(crate) fn issue(&self, file: &str, uris: &[&str], dns: &[&str]) -> TlsFiles {
            self.issue_with_purposes(file, uris, dns, &[])
        }

        fn issue_with_purposes(
            &self,
            file: &str,
            uris: &[&str],
            dns: &[&str],
            purposes: &[rcgen::ExtendedKeyUsagePurpose],
        ) -> TlsFiles {
            let ia5 = |ia5: &&str| Ia5String::try_from(*ia5).unwrap();
            let mut params = CertificateParams::default();
            params.subject_alt_names = uris
                .iter()
                .map(|uri| SanType::URI(ia5(uri)))
                .chain(dns.iter().map(|dns| SanType::DnsName(ia5(dns))))
                .collect();
            params.extended_key_usages = purposes.to_vec();
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &self.issuer).unwrap();
            let path = |suffix: &str| self.dir.path().join(format!("{file}.{suffix}"));
            std::fs::write(path("pem"), certificate.pem()).unwrap();
            std::fs::write(path("key"), key.serialize_pem()).unwrap();
            TlsFiles { ca: self.dir.path().join("ca.pem"), cert: path("pem"), key: path("key") }
        }

        pub(crate) fn issue_node(&self, fleet: &str, name: &str) -> TlsFiles {
            self.issue(name, &[&format!("spiffe://{fleet}/node/{name}")], &[SERVER_NAME])
        }
    }

    #[test]
    fn certificate_must_match_node_name_and_fleet() {
        let authority = TestCa::new();
        let files = authority.issue_node("web", "lvs-1");
        let credentials = Credentials::load(&files, "lvs-1").unwrap();

        assert_eq!(credentials.own.to_string(), "node/lvs-1");
        credentials.check_fleet("web").unwrap();
        let error = credentials.check_fleet("mail").unwrap_err();
        assert!(matches!(error, TlsError::OtherFleet { .. }), "{error}");
        let error = Credentials::load(&files, "lvs-2").unwrap_err();
        assert!(matches!(error, TlsError::OtherName { .. }), "{error}");
    }

    #[test]
    fn certificate_with_invalid_sans_is_rejected_on_load() {
        let authority = TestCa::new();
        let node = "spiffe://web/node/lvs-1";
        #[rustfmt::skip]
        let cases: [(&str, &[&str], &[&str]); 6] = [
            // why                    URIs                                          DNS names
            ("an operator's",         &["spiffe://web/operator/lvs-1"],             &[SERVER_NAME]),
            ("names nobody",          &[],                                          &[SERVER_NAME]),
            ("names two",             &[node, "spiffe://web/node/lvs-2"],           &[SERVER_NAME]),
            ("another path",          &["spiffe://web/ns/x/node/lvs-1"],            &[SERVER_NAME]),
            ("no fleet",              &["spiffe:///node/lvs-1"],                    &[SERVER_NAME]),
            ("no server",             &[node],                                      &["lvs-1"]),
        ];
        for (case, uris, dns) in cases {
            let files = authority.issue("case", uris, dns);
            assert!(Credentials::load(&files, "lvs-1").is_err(), "{case}");
        }
        let files = authority.issue("case", &[node, "https://example.com/"], &[SERVER_NAME]);
        Credentials::load(&files, "lvs-1").unwrap();
    }

    #[test]
    fn mismatched_or_missing_files_are_rejected() {
        let authority = TestCa::new();
        let good = authority.issue_node("web", "lvs-1");
        let other = authority.issue_node("web", "lvs-2");

        let files = TlsFiles { key: other.key, ..good.clone() };
        let error = Credentials::load(&files, "lvs-1").unwrap_err();
        assert!(matches!(error, TlsError::Unusable { .. }), "{error}");

        let files = TlsFiles { cert: good.key.clone(), ..good.clone() };
        let error = Credentials::load(&files, "lvs-1").unwrap_err();
        assert!(matches!(error, TlsError::Empty { .. }), "{error}");

        let files = TlsFiles { ca: "/nonexistent/ca.pem".into(), ..good };
        let error = Credentials::load(&files, "lvs-1").unwrap_err();
        assert!(matches!(error, TlsError::Read { key: "ca", .. }), "{error}");
    }

    #[test]
    fn renewed_files_are_reloaded_only_if_valid() {
        let authority = TestCa::new();
        let files = authority.issue_node("web", "lvs-1");
        let credentials = Credentials::load(&files, "lvs-1").unwrap();
        let before = credentials.client_config();
        assert!(!credentials.renew().unwrap(), "nothing is new");

        // The new certificate has been written, but its key has not.
        let fresh = authority.issue_node("web", "fresh");
        let key = std::fs::read(&files.key).unwrap();
        let next = authority.issue("next", &["spiffe://web/node/lvs-1"], &[SERVER_NAME]);
        std::fs::copy(&next.cert, &files.cert).unwrap();
        let error = credentials.renew().unwrap_err();
        assert!(matches!(error, TlsError::Unusable { .. }), "{error}");
        assert!(Arc::ptr_eq(&before, &credentials.client_config()), "what was read before stands");
        std::fs::copy(&next.key, &files.key).unwrap();
        assert_ne!(std::fs::read(&files.key).unwrap(), key);
        assert!(credentials.clone().renew().unwrap());
        assert!(!Arc::ptr_eq(&before, &credentials.client_config()), "every clone has it");

        std::fs::copy(&fresh.cert, &files.cert).unwrap();
        std::fs::copy(&fresh.key, &files.key).unwrap();
        let error = credentials.renew().unwrap_err();
        assert!(matches!(error, TlsError::OtherName { .. }), "{error}");
    }

    #[test]
    fn client_only_certificate_is_rejected_as_server_certificate() {
        let authority = TestCa::new();
        let uri = "spiffe://web/node/lvs-1";
        let files = authority.issue_with_purposes(
            "client",
            &[uri],
            &[SERVER_NAME],
            &[rcgen::ExtendedKeyUsagePurpose::ClientAuth],
        );
        let credentials = Credentials::load(&files, "lvs-1").unwrap();
        let error = credentials.check_purpose().unwrap_err();
        assert!(error.to_string().contains("serverAuth"), "{error}");
        let files = authority.issue_node("web", "lvs-1");
        Credentials::load(&files, "lvs-1").unwrap().check_purpose().unwrap();
    }
}
