//! A test CA for one fleet. It issues each agent and operator a certificate with its identity.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};

#[derive(Debug)]
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    fleet: String,
}

/// Paths of the PEM files for a certificate, its key and its CA.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    pub ca: PathBuf,
    pub cert: PathBuf,
    /// The private key, readable only by the owner.
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Creates a directory like the one that `lvsctl operator create --pem` writes.
    pub fn copy_to(&self, directory: &Path) {
        std::fs::create_dir(directory).expect("the directory is new");
        for (file, name) in [(&self.ca, "ca.pem"), (&self.cert, "cert.pem"), (&self.key, "key.pem")]
        {
            std::fs::copy(file, directory.join(name)).expect("there is room");
        }
    }
}

impl CertificateAuthority {
    /// Creates a CA with a new key.
    #[must_use]
    pub fn new(fleet: &str) -> Self {
        let key = KeyPair::generate().expect("a P-256 key needs only randomness");
        let mut params = CertificateParams::new(Vec::new()).expect("no names cannot be wrong ones");
        params
            .distinguished_name
            .push(DnType::CommonName, format!("{fleet} certificate authority"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pem = params.self_signed(&key).expect("the authority's own key signs").pem();
        Self { issuer: Issuer::new(params, key), pem, fleet: fleet.to_owned() }
    }

    /// Issues a node certificate, valid for both server and client authentication.
    #[must_use]
    pub fn issue_node(&self, directory: &Path, name: &str) -> CertificateFiles {
        self.issue(directory, "node", name, None, None)
    }

    /// Issues a node certificate that expires after `lifetime`.
    #[must_use]
    pub fn issue_node_with_lifetime(
        &self,
        directory: &Path,
        name: &str,
        lifetime: Duration,
    ) -> CertificateFiles {
        self.issue(directory, "node", name, Some(lifetime), None)
    }

    #[must_use]
    pub fn issue_operator(&self, directory: &Path, name: &str) -> CertificateFiles {
        self.issue(directory, "operator", name, None, Some("lvsmesh:role/admin"))
    }

    #[must_use]
    pub fn issue_viewer(&self, directory: &Path, name: &str) -> CertificateFiles {
        self.issue(directory, "operator", name, None, Some("lvsmesh:role/viewer"))
    }

    #[must_use]
    pub fn issue_with_role(&self, directory: &Path, name: &str, role: &str) -> CertificateFiles {
        self.issue(directory, "operator", name, None, Some(&format!("lvsmesh:role/{role}")))
    }

    fn issue(
        &self,
        directory: &Path,
        kind: &str,
        name: &str,
        lifetime: Option<Duration>,
        role_uri: Option<&str>,
    ) -> CertificateFiles {
        let key = KeyPair::generate().expect("a P-256 key needs only randomness");
        let mut params =
            CertificateParams::new(vec!["lvsmesh".to_owned()]).expect("a plain host name");
        let identity = format!("spiffe://{}/{kind}/{name}", self.fleet);
        for uri in std::iter::once(identity.as_str()).chain(role_uri) {
            let uri = Ia5String::try_from(uri).expect("names are ASCII");
            params.subject_alt_names.push(SanType::URI(uri));
        }
        // If the name is an IP address, add it as a SAN for clients that connect by address.
        params.subject_alt_names.extend(name.parse().map(SanType::IpAddress));
        params.distinguished_name.push(DnType::CommonName, name);
        if let Some(lifetime) = lifetime {
            params.not_after = (SystemTime::now() + lifetime).into();
        }
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer).expect("the authority's key signs");
        let write = |suffix: &str, text: &str| {
            let file = directory.join(format!("{name}{suffix}.pem"));
            std::fs::write(&file, text)
                .unwrap_or_else(|error| panic!("write {}: {error}", file.display()));
            file
        };
        let files = CertificateFiles {
            ca: write("-ca", &self.pem),
            cert: write("", &certificate.pem()),
            key: write("-key", &key.serialize_pem()),
        };
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(&files.key, private).expect("the owner of a file sets its mode");
        files
    }
}
