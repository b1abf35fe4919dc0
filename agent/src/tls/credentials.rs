//! Mutual TLS from files.
//!
//! *In*: the PEM files that `agent.toml` names, again whenever they change. *Out*: what servers and clients of this process show and whom they trust.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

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
use super::member_verifier::{MemberKeys, Verifier};
pub use super::peer_identity::SERVER_NAME;
use super::peer_identity::{Peer, PeerError, PeerKind, San, names};
use crate::config::TlsFiles;

/// gRPC goes over HTTP/2.
pub(crate) const ALPN: &[u8] = b"h2";

/// Why the files that `agent.toml` names cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read tls.{key} {}", path.display())]
    Read {
        /// Its key in `agent.toml`.
        key: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// There is no certificate in it.
    #[error("tls.cert {} contains no PEM certificate", path.display())]
    Empty { path: PathBuf },
    /// It names nobody.
    #[error("tls.cert {} is not a valid node certificate", path.display())]
    Peer {
        path: PathBuf,
        #[source]
        source: PeerError,
    },
    /// It names another node.
    #[error("tls.cert {} belongs to {found}, but agent.toml names this node `{name}`", path.display())]
    OtherName {
        path: PathBuf,
        /// Whose it is.
        found: Peer,
        /// `name` in `agent.toml`.
        name: String,
    },
    /// It names another fleet.
    #[error("tls.cert {} is for fleet `{found}`, but this node is in fleet `{fleet}`", path.display())]
    OtherFleet {
        path: PathBuf,
        /// Its fleet.
        found: String,
        /// The node's.
        fleet: String,
    },
    /// Other agents would refuse it as a server's.
    #[error("tls.cert {} lacks the DNS name `{SERVER_NAME}`, which other agents verify", path.display())]
    ServerName { path: PathBuf },
    /// Other agents could not connect to this one.
    #[error("tls.cert {} is not valid as a server certificate: its extended key usage lacks `serverAuth`", path.display())]
    Purpose { path: PathBuf },
    /// Certificate, key and authority do not match.
    #[error("tls.ca, tls.cert and tls.key do not match: {reason}")]
    Unusable {
        /// In the TLS library's words.
        reason: String,
    },
}

/// What one end of a connection needs: its certificate, its key, and whom it trusts. Clones share it, and all have it anew once it was renewed.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// What the certificate says this node is.
    pub own: Peer,
    files: TlsFiles,
    origin: Origin,
    members: MemberKeys,
    current: watch::Sender<Arc<Material>>,
}

/// Who makes the certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// People, who name the files in `agent.toml`.
    People,
    /// The fleet, which machines without a certificate may ask for one.
    Fleet,
}

/// What was made of the files.
#[derive(Debug)]
struct Material {
    /// Of the files' contents.
    digest: [u8; 32],
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    ending: Expiry,
    shown: Arc<CertificateInfo>,
    /// Whether its extensions let a server use the certificate.
    serves: bool,
}

impl Credentials {
    /// Reads the files, and refuses those with which no connection would ever succeed. A certificate that is out of date is not refused here:
    /// its peers will refuse it, but the lease and the forwarding table do not depend on it.
    ///
    /// # Errors
    ///
    /// If a file cannot be read, the three do not go together, or the certificate is not that of a node of this name.
    pub fn load(files: &TlsFiles, name: &str) -> Result<Self, TlsError> {
        Self::of(Origin::People, files, name)
    }

    /// The same for files that the fleet has given this node. Whoever connects may do without a certificate; what they may call then is decided later.
    ///
    /// # Errors
    ///
    /// As [`Self::load`].
    pub fn given(files: &TlsFiles, name: &str) -> Result<Self, TlsError> {
        Self::of(Origin::Fleet, files, name)
    }

    fn of(origin: Origin, files: &TlsFiles, name: &str) -> Result<Self, TlsError> {
        let members = MemberKeys::default();
        let (own, material) = Contents::read(files)?.check(files, name, origin, &members)?;
        let current = watch::Sender::new(Arc::new(material));
        Ok(Self { own, files: files.clone(), origin, members, current })
    }

    /// Takes the keys of the current members, whose certificates are accepted whatever the wall clock says. Only a fleet with its own CA records keys.
    pub fn know_members(&self, doors: &JoinTokens) {
        self.members.replace(doors.keys().map(|(_, key)| *key).collect());
    }

    /// Reads the files again. Connections that are open stay as they are; new ones are made with what is there now. Returns whether anything is new.
    ///
    /// # Errors
    ///
    /// As [`Self::load`], and if the certificate is another fleet's; then what was read before stands.
    pub fn renew(&self) -> Result<bool, TlsError> {
        let contents = Contents::read(&self.files)?;
        if contents.digest() == self.current.borrow().digest {
            return Ok(false);
        }
        let (own, material) =
            contents.check(&self.files, &self.own.name, self.origin, &self.members)?;
        if own.fleet != self.own.fleet {
            let (path, fleet) = (self.files.cert.clone(), self.own.fleet.clone());
            return Err(TlsError::OtherFleet { path, found: own.fleet, fleet });
        }
        self.current.send_replace(Arc::new(material));
        Ok(true)
    }

    /// Refuses a certificate of another fleet than the node's.
    ///
    /// # Errors
    ///
    /// If it is one.
    pub fn check_fleet(&self, fleet: &str) -> Result<(), TlsError> {
        match self.own.fleet == fleet {
            true => Ok(()),
            false => Err(TlsError::OtherFleet {
                path: self.files.cert.clone(),
                found: self.own.fleet.clone(),
                fleet: fleet.to_owned(),
            }),
        }
    }

    /// Refuses a certificate that is good for clients only, with which no other agent could connect to this one.
    ///
    /// # Errors
    ///
    /// If it is one.
    pub fn check_purpose(&self) -> Result<(), TlsError> {
        match self.current.borrow().serves {
            true => Ok(()),
            false => Err(TlsError::Purpose { path: self.files.cert.clone() }),
        }
    }

    /// Which of the files ends first, and when.
    #[must_use]
    pub fn ending(&self) -> Expiry {
        self.current.borrow().ending
    }

    /// What the files say.
    #[must_use]
    pub fn shown(&self) -> Arc<CertificateInfo> {
        Arc::clone(&self.current.borrow().shown)
    }

    /// What to tell people about the end of the certificates at that moment, if it is near.
    #[must_use]
    pub fn finding(&self, now: SystemTime) -> Option<Finding> {
        self.ending().finding(now, self.origin == Origin::Fleet)
    }

    /// The same in one line.
    #[must_use]
    pub fn warning(&self, now: SystemTime) -> Option<String> {
        self.finding(now).map(|finding| finding.to_string())
    }

    /// For the next connection that is accepted: a client's certificate has to be one that the fleet's authority signed.
    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.borrow().server)
    }

    /// For the next connection that is made.
    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.current.borrow().client)
    }
}

/// The three files as they are.
struct Contents {
    ca: Vec<u8>,
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl Contents {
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
        let each = [&self.ca, &self.cert, &self.key].map(Sha256::digest);
        Sha256::digest(each.concat()).into()
    }

    fn check(
        &self,
        files: &TlsFiles,
        name: &str,
        origin: Origin,
        members: &MemberKeys,
    ) -> Result<(Peer, Material), TlsError> {
        let own = own(&self.cert, name, &files.cert)?;
        let unusable = |reason: String| TlsError::Unusable { reason: explained(reason) };
        let text = |error: rustls::Error| unusable(error.to_string());
        let authorities = certificates(&self.ca).map_err(unusable)?;
        let chain = certificates(&self.cert).map_err(unusable)?;
        let key = PrivateKeyDer::from_pem_slice(&self.key)
            .map_err(|error| unusable(format!("tls.key contains no private key: {error}")))?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        let roots = Arc::new(roots);

        let verifier = WebPkiClientVerifier::builder(Arc::clone(&roots));
        let verifier = match origin {
            Origin::People => verifier,
            Origin::Fleet => verifier.allow_unauthenticated(),
        };
        let verifier = verifier
            .build()
            .map_err(|error| unusable(format!("tls.ca contains no CA certificate: {error}")))?;
        let mut server = ServerConfig::builder()
            .with_client_cert_verifier(Arc::new(Verifier {
                inner: verifier,
                members: members.clone(),
            }))
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(text)?;
        server.alpn_protocols = vec![ALPN.to_vec()];
        let inner: Arc<dyn ServerCertVerifier> = WebPkiServerVerifier::builder(roots)
            .build()
            .map_err(|error| unusable(format!("tls.ca contains no CA certificate: {error}")))?;
        let mut client = ClientConfig::builder()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier {
                inner,
                members: members.clone(),
            }))
            .with_client_auth_cert(chain.clone(), key)
            .map_err(text)?;
        client.alpn_protocols = vec![ALPN.to_vec()];
        let material = Material {
            digest: self.digest(),
            server: Arc::new(server),
            client: Arc::new(client),
            ending: Expiry::of(&chain, &authorities),
            shown: Arc::new(CertificateInfo::of(&chain, &authorities)),
            serves: chain.first().is_none_or(|leaf| serves(leaf)),
        };
        Ok((own, material))
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    read.map_err(|error| error.to_string())
}

/// Some words of the TLS library, in people's.
fn explained(reason: String) -> String {
    if reason.contains("UnsupportedCertVersion") {
        return "a certificate is X.509 version 1; issue it as version 3, with extensions".into();
    }
    reason
}

/// Whether a server may show this certificate (RFC 5280, 4.2.1.12): whatever it does not say is allowed.
fn serves(der: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return true };
    let usage = certificate.extended_key_usage().ok().flatten();
    usage.is_none_or(|usage| usage.value.any || usage.value.server_auth)
}

fn own(cert: &[u8], name: &str, path: &Path) -> Result<Peer, TlsError> {
    let pem = Pem::iter_from_buffer(cert)
        .filter_map(Result::ok)
        .find(|pem| pem.label == "CERTIFICATE")
        .ok_or_else(|| TlsError::Empty { path: path.to_owned() })?;
    let refused = |source| TlsError::Peer { path: path.to_owned(), source };
    let own = Peer::from_der(&pem.contents).map_err(refused)?;
    if own.kind != PeerKind::Node || own.name != name {
        return Err(TlsError::OtherName {
            path: path.to_owned(),
            found: own,
            name: name.to_owned(),
        });
    }
    let server = names(&pem.contents)
        .map_err(refused)?
        .iter()
        .any(|name| matches!(name, San::Dns(dns) if dns == SERVER_NAME));
    match server {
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

    /// A certificate authority in a directory of its own.
    pub(crate) struct Authority {
        dir: TempDir,
        issuer: Issuer<'static, KeyPair>,
    }

    impl Authority {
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
            self.issue_for(file, uris, dns, &[])
        }

        fn issue_for(
            &self,
            file: &str,
            uris: &[&str],
            dns: &[&str],
            purposes: &[rcgen::ExtendedKeyUsagePurpose],
        ) -> TlsFiles {
            let text = |text: &&str| Ia5String::try_from(*text).unwrap();
            let mut params = CertificateParams::default();
            params.subject_alt_names = uris
                .iter()
                .map(|uri| SanType::URI(text(uri)))
                .chain(dns.iter().map(|dns| SanType::DnsName(text(dns))))
                .collect();
            params.extended_key_usages = purposes.to_vec();
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &self.issuer).unwrap();
            let path = |suffix: &str| self.dir.path().join(format!("{file}.{suffix}"));
            std::fs::write(path("pem"), certificate.pem()).unwrap();
            std::fs::write(path("key"), key.serialize_pem()).unwrap();
            TlsFiles { ca: self.dir.path().join("ca.pem"), cert: path("pem"), key: path("key") }
        }

        pub(crate) fn node(&self, fleet: &str, name: &str) -> TlsFiles {
            self.issue(name, &[&format!("spiffe://{fleet}/node/{name}")], &[SERVER_NAME])
        }
    }

    #[test]
    fn a_nodes_certificate_is_taken_under_its_own_name_alone() {
        let authority = Authority::new();
        let files = authority.node("web", "lvs-1");
        let credentials = Credentials::load(&files, "lvs-1").unwrap();

        assert_eq!(credentials.own.to_string(), "node/lvs-1");
        credentials.check_fleet("web").unwrap();
        let error = credentials.check_fleet("mail").unwrap_err();
        assert!(matches!(error, TlsError::OtherFleet { .. }), "{error}");
        let error = Credentials::load(&files, "lvs-2").unwrap_err();
        assert!(matches!(error, TlsError::OtherName { .. }), "{error}");
    }

    #[test]
    fn a_certificate_that_no_peer_would_take_is_refused_at_the_start() {
        let authority = Authority::new();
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
        for (why, uris, dns) in cases {
            let files = authority.issue("case", uris, dns);
            assert!(Credentials::load(&files, "lvs-1").is_err(), "{why}");
        }
        let files = authority.issue("case", &[node, "https://example.com/"], &[SERVER_NAME]);
        Credentials::load(&files, "lvs-1").unwrap();
    }

    #[test]
    fn files_that_do_not_go_together_are_refused() {
        let authority = Authority::new();
        let good = authority.node("web", "lvs-1");
        let other = authority.node("web", "lvs-2");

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
    fn renewed_files_are_taken_over_if_they_are_as_good() {
        let authority = Authority::new();
        let files = authority.node("web", "lvs-1");
        let credentials = Credentials::load(&files, "lvs-1").unwrap();
        let before = credentials.client();
        assert!(!credentials.renew().unwrap(), "nothing is new");

        // The certificate is there and its key is not yet.
        let fresh = authority.node("web", "fresh");
        let key = std::fs::read(&files.key).unwrap();
        let next = authority.issue("next", &["spiffe://web/node/lvs-1"], &[SERVER_NAME]);
        std::fs::copy(&next.cert, &files.cert).unwrap();
        let error = credentials.renew().unwrap_err();
        assert!(matches!(error, TlsError::Unusable { .. }), "{error}");
        assert!(Arc::ptr_eq(&before, &credentials.client()), "what was read before stands");
        std::fs::copy(&next.key, &files.key).unwrap();
        assert_ne!(std::fs::read(&files.key).unwrap(), key);
        assert!(credentials.clone().renew().unwrap());
        assert!(!Arc::ptr_eq(&before, &credentials.client()), "every clone has it");

        std::fs::copy(&fresh.cert, &files.cert).unwrap();
        std::fs::copy(&fresh.key, &files.key).unwrap();
        let error = credentials.renew().unwrap_err();
        assert!(matches!(error, TlsError::OtherName { .. }), "{error}");
    }

    #[test]
    fn a_certificate_for_clients_alone_is_named() {
        let authority = Authority::new();
        let uri = "spiffe://web/node/lvs-1";
        let files = authority.issue_for(
            "client",
            &[uri],
            &[SERVER_NAME],
            &[rcgen::ExtendedKeyUsagePurpose::ClientAuth],
        );
        let credentials = Credentials::load(&files, "lvs-1").unwrap();
        let error = credentials.check_purpose().unwrap_err();
        assert!(error.to_string().contains("serverAuth"), "{error}");
        let files = authority.node("web", "lvs-1");
        Credentials::load(&files, "lvs-1").unwrap().check_purpose().unwrap();
    }
}
