//! The certificate that browsers see: one from files, or one that this machine makes and keeps, so that whoever has said once that it is right is not asked
//! again. It is none of the fleet's: those last days, and their authority would have to be trusted for every site in the world.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest as _, Sha256};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::node::private_file;

/// Browsers take certificates of up to 825 days.
const LIFETIME: Duration = Duration::from_secs(800 * 24 * 60 * 60);
/// One that ends sooner is replaced.
const LEFT: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Files are read again after this, as something renews them.
const AGAIN: Duration = Duration::from_secs(10);

/// Why browsers cannot be shown a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file cannot be read or written.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// `read`, `write`.
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// They hold something else, or do not go together.
    #[error("cannot use page.cert {} and page.key: {reason}", path.display())]
    Unusable { path: PathBuf, reason: String },
    /// None can be made.
    #[error("cannot create a certificate for the web UI")]
    Make(#[source] rcgen::Error),
}

/// Certificate and key, as PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// What is shown to browsers.
#[derive(Debug)]
pub struct UiCertificate {
    files: Pair,
    /// By which the machine is reached, if it makes the certificate itself.
    made_for: Option<Vec<String>>,
    read: Mutex<(Instant, Material)>,
}

#[derive(Clone, Debug)]
struct Material {
    leaf: CertificateDer<'static>,
    config: Arc<ServerConfig>,
    fingerprint: String,
}

impl UiCertificate {
    /// The certificate in these files of somebody else's.
    ///
    /// # Errors
    ///
    /// If they cannot be used.
    pub fn given(files: Pair) -> Result<Self, CertificateError> {
        let read = Mutex::new((Instant::now(), Material::read(&files)?));
        Ok(Self { files, made_for: None, read })
    }

    /// One that this machine keeps in that directory, for itself under these names and addresses; a new one if there is none, or it is about to end.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub fn own(dir: &Path, names: Vec<String>) -> Result<Self, CertificateError> {
        let files = Pair { cert: dir.join("cert.pem"), key: dir.join("key.pem") };
        let known = Material::read(&files).ok().filter(|known| known.is_good_for(&names));
        let material = match known {
            Some(known) => known,
            None => make(&files, &names)?,
        };
        Ok(Self { files, made_for: Some(names), read: Mutex::new((Instant::now(), material)) })
    }

    /// SHA-256 of the certificate, as browsers show it; `None`: it is from files, and browsers judge it themselves.
    #[must_use]
    pub fn fingerprint(&self) -> Option<String> {
        let read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        self.made_for.as_ref().map(|_| read.1.fingerprint.clone())
    }

    /// For the next connection. Files that were replaced are read again; as long as they cannot be used, what was there before is shown.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        if read.0.elapsed() >= AGAIN {
            read.0 = Instant::now();
            let again = match &self.made_for {
                Some(names) if !read.1.is_good_for(names) => make(&self.files, names),
                Some(_) => Ok(read.1.clone()),
                None => Material::read(&self.files),
            };
            match again {
                Ok(material) => read.1 = material,
                Err(error) => {
                    tracing::warn!(%error, "cannot reload the web UI certificate; keeping the previous one");
                }
            }
        }
        Arc::clone(&read.1.config)
    }
}

impl Material {
    fn read(files: &Pair) -> Result<Self, CertificateError> {
        let read = |path: &PathBuf| {
            let failed =
                |source| CertificateError::Io { doing: "read", path: path.clone(), source };
            std::fs::read(path).map_err(failed)
        };
        Self::of(&read(&files.cert)?, &read(&files.key)?)
            .map_err(|reason| CertificateError::Unusable { path: files.cert.clone(), reason })
    }

    fn of(cert: &[u8], key: &[u8]) -> Result<Self, String> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(cert).collect();
        let chain = chain.map_err(|error| error.to_string())?;
        let leaf = chain.first().ok_or("the file contains no PEM certificate")?.clone();
        let digest = Sha256::digest(&leaf);
        let fingerprint = digest.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>();
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| error.to_string())?;
        let mut config = ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(|error| error.to_string())?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self { config: Arc::new(config), fingerprint: fingerprint.join(":"), leaf })
    }

    /// Whether it names all of these, and does not end soon.
    fn is_good_for(&self, names: &[String]) -> bool {
        let Ok((_, leaf)) = X509Certificate::from_der(&self.leaf) else { return false };
        let unix = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let end = u64::try_from(leaf.validity().not_after.timestamp()).unwrap_or_default();
        let alternatives = leaf.subject_alternative_name().ok().flatten();
        let known: Vec<String> = alternatives
            .iter()
            .flat_map(|all| &all.value.general_names)
            .filter_map(|name| {
                if let GeneralName::DNSName(name) = name {
                    return Some((*name).to_owned());
                }
                let GeneralName::IPAddress(bytes) = name else { return None };
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                address.ok().map(|address| address.to_string())
            })
            .collect();
        unix + LEFT < Duration::from_secs(end) && names.iter().all(|name| known.contains(name))
    }
}

fn make(files: &Pair, names: &[String]) -> Result<Material, CertificateError> {
    let key = KeyPair::generate().map_err(CertificateError::Make)?;
    let mut params = CertificateParams::default();
    for name in names {
        params.subject_alt_names.push(match name.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(name.as_str().try_into().map_err(CertificateError::Make)?),
        });
    }
    let subject = names.first().map_or("lvsmesh", String::as_str);
    params.distinguished_name.push(DnType::CommonName, format!("lvsmesh page of {subject}"));
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let now = SystemTime::now();
    params.not_before = (now - Duration::from_secs(3600)).into();
    params.not_after = (now + LIFETIME).into();
    let cert = params.self_signed(&key).map_err(CertificateError::Make)?.pem();
    let key = key.serialize_pem();
    for (path, text) in [(&files.key, &key), (&files.cert, &cert)] {
        let failed = |source| CertificateError::Io { doing: "write", path: path.clone(), source };
        private_file::write(path, text).map_err(failed)?;
    }
    Material::of(cert.as_bytes(), key.as_bytes())
        .map_err(|reason| CertificateError::Unusable { path: files.cert.clone(), reason })
}

// Names of earlier releases.
#[doc(hidden)]
pub use {CertificateError as BrowsersError, UiCertificate as Shown};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_see_the_same_certificate_until_the_machine_is_called_otherwise() {
        let dir = tempfile::tempdir().unwrap();
        let own = |names: &[&str]| {
            let names = names.iter().map(|&name| name.to_owned()).collect();
            UiCertificate::own(dir.path(), names).unwrap().fingerprint().unwrap()
        };
        let first = own(&["lvs-1", "192.0.2.1", "2001:db8::1"]);
        assert_eq!(first.len(), 32 * 3 - 1, "{first}");
        assert_eq!(own(&["192.0.2.1", "2001:db8::1"]), first);
        assert_ne!(own(&["lvs-1", "192.0.2.7"]), first);
    }

    #[test]
    fn files_of_others_are_taken_as_they_are_or_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let made = UiCertificate::own(dir.path(), vec!["lvs-1".into()]).unwrap();
        assert_eq!(UiCertificate::given(made.files.clone()).unwrap().fingerprint(), None);
        let mixed = Pair { cert: made.files.key.clone(), key: made.files.key.clone() };
        let error = UiCertificate::given(mixed).unwrap_err().to_string();
        assert!(error.contains("key.pem") && error.contains("no PEM certificate"), "{error}");
        let none = Pair { cert: dir.path().join("none"), ..made.files };
        assert!(UiCertificate::given(none).unwrap_err().to_string().starts_with("cannot read"));
    }
}
